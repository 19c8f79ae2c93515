//! Random changes in two datacenters. After each, every spelling of every name at every agent comes to equal a model.

use std::collections::{BTreeMap, BTreeSet};

use hickory_proto::{op::ResponseCode, rr::RData};
use rand::{RngExt as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::{Value, json};
use usher_tests::{
    cluster::{ClusterHost, HostRole, TestCluster},
    poll::eventually,
    seed::seeded_rng,
    size::small_or_full,
};

const MANAGEMENT: &str = "11111111-2222-4333-8444-555555555555";
const DNS_TOKENS: [&str; 2] = ["11111111-2222-4333-8444-00000000000a", "11111111-2222-4333-8444-00000000000b"];
const DATACENTERS: [&str; 2] = ["dc1", "dc2"];
/// The server and the client agent of each datacenter.
const AGENTS: [[&str; 2]; 2] = [["s1", "c1"], ["s2", "c2"]];
/// `web` fails over by the agents' settings, `db` may fail open, and the one instance of `www` is an alias.
const SERVICES: [&str; 3] = ["web", "db", "www"];
/// Instances of a service in a datacenter: as many as an answer without EDNS has.
const SLOTS: u16 = 3;

/// An index into [`DATACENTERS`].
type DatacenterIndex = usize;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NameKind {
    Service(&'static str),
    /// The instances of a service with the tag `blue`.
    Blue(&'static str),
    /// The prepared query `q`.
    Query,
}

#[derive(Clone, Copy, Debug)]
struct ModelName {
    kind: NameKind,
    datacenter: Option<DatacenterIndex>,
}

#[derive(Clone, Debug)]
struct ModelInstance {
    /// Unique, and the last two bytes of its address.
    port: u16,
    alias: Option<ModelName>,
    is_healthy: bool,
    is_blue: bool,
    is_draining: bool,
    priority: u16,
}

#[derive(Clone, Debug)]
struct ModelQuery {
    id: String,
    service: &'static str,
    wants_blue: bool,
    fails_over: bool,
}

#[derive(Debug, Default)]
struct ModelDatacenter {
    instances: BTreeMap<(&'static str, u16), ModelInstance>,
    query: Option<ModelQuery>,
    is_db_open: bool,
}

#[derive(Clone, Debug)]
struct ModelPolicy {
    id: String,
    services: Vec<&'static str>,
    /// `None` for all.
    datacenter: Option<DatacenterIndex>,
}

#[derive(Debug, Default)]
struct ClusterModel {
    datacenters: [ModelDatacenter; 2],
    /// The policy of each of [`DNS_TOKENS`]; none without ACLs.
    policies: Vec<ModelPolicy>,
    /// The index of each agent's token.
    tokens: BTreeMap<&'static str, usize>,
}

/// An agent that is queried.
#[derive(Clone, Copy)]
struct ModelAgent {
    name: &'static str,
    datacenter: DatacenterIndex,
}

impl ModelName {
    fn spellings(self) -> Vec<String> {
        let head = match self.kind {
            NameKind::Service(service) => format!("{service}.service"),
            NameKind::Blue(service) => format!("blue.{service}.service"),
            NameKind::Query => "q.query".to_owned(),
        };
        match self.datacenter.map(|index| DATACENTERS[index]) {
            None => vec![format!("{head}.consul")],
            Some(name) => vec![format!("{head}.{name}.consul"), format!("{head}.{name}.dc.consul").to_uppercase()],
        }
    }
}

impl ClusterModel {
    /// The instances of a service that an agent may read.
    fn visible(&self, agent: ModelAgent, at: DatacenterIndex, service: &str, wants_blue: bool) -> Vec<ModelInstance> {
        let may_read = self
            .policies
            .get(self.tokens[agent.name])
            .is_none_or(|policy| policy.services.contains(&service) && policy.datacenter.is_none_or(|only| only == at));
        let instances = self.datacenters[at].instances.iter().filter(|((name, _), _)| may_read && *name == service);
        instances.map(|(_, instance)| instance.clone()).filter(|instance| instance.is_blue || !wants_blue).collect()
    }

    /// The instances in an SRV answer, and their datacenter. `from` is the one of a name that has none.
    fn instances(&self, agent: ModelAgent, name: ModelName, from: DatacenterIndex) -> (Vec<ModelInstance>, usize) {
        let at = name.datacenter.unwrap_or(from);
        let (service, wants_blue, fails_over) = match (name.kind, &self.datacenters[at].query) {
            (NameKind::Service(service), _) => (service, false, service == "web" && at == agent.datacenter),
            (NameKind::Blue(service), _) => (service, true, service == "web" && at == agent.datacenter),
            (NameKind::Query, Some(query)) => (query.service, query.wants_blue, query.fails_over),
            (NameKind::Query, None) => return (Vec::new(), at),
        };
        let mut here = self.visible(agent, at, service, wants_blue);
        let best_healthy = here.iter().filter(|instance| instance.is_healthy).map(|instance| instance.priority).min();
        let mut there = self.visible(agent, 1 - at, service, wants_blue);
        there.retain(|instance| instance.is_healthy);
        // The lower, the better.
        let fitness = |instance: &ModelInstance, at| match instance.alias {
            Some(alias) if self.addresses(agent, alias, at).is_empty() => 2,
            _ => u8::from(instance.is_draining),
        };
        let best = |all: &[ModelInstance], at| all.iter().filter(|it| it.is_healthy).map(|it| fitness(it, at)).min();
        let fails_open = service == "db" && self.datacenters[at].is_db_open;
        here.retain(|instance| instance.is_healthy || fails_open && Some(instance.priority) >= best_healthy);
        let is_better_there = best(&there, 1 - at).unwrap_or(u8::MAX) < best(&here, at).unwrap_or(u8::MAX);
        let (mut instances, at) = if fails_over && is_better_there { (there, 1 - at) } else { (here, at) };
        let needed = best(&instances, at).or(instances.iter().map(|it| fitness(it, at)).min());
        instances.retain(|instance| Some(fitness(instance, at)) <= needed);
        (instances, at)
    }

    /// The ports of the instances whose addresses an A answer has.
    fn addresses(&self, agent: ModelAgent, name: ModelName, from: DatacenterIndex) -> BTreeSet<u16> {
        let (mut instances, at) = self.instances(agent, name, from);
        let best = instances.iter().map(|instance| instance.priority).min();
        instances.retain(|instance| Some(instance.priority) == best);
        let ports = |instance: &ModelInstance| match instance.alias {
            Some(alias) => self.addresses(agent, alias, at),
            None => BTreeSet::from([instance.port]),
        };
        instances.iter().flat_map(ports).collect()
    }
}

fn agents() -> impl Iterator<Item = ModelAgent> {
    (0..2).flat_map(|datacenter| AGENTS[datacenter].map(|name| ModelAgent { name, datacenter }))
}

fn names() -> impl Iterator<Item = ModelName> {
    let kinds = SERVICES.map(NameKind::Service).into_iter().chain([NameKind::Blue("web"), NameKind::Query]);
    kinds.flat_map(|kind| [None, Some(0), Some(1)].map(|datacenter| ModelName { kind, datacenter }))
}

/// Compares the ports that the records of a response stand for.
fn compare(host: &ClusterHost, question: &str, expected: &BTreeSet<u16>) -> Result<(), String> {
    let reply = host.try_dns(question)?;
    let port_of = |data: &RData| match data {
        RData::A(address) => Some(u16::from_be_bytes([address.octets()[2], address.octets()[3]])),
        RData::SRV(srv) => Some(srv.port),
        _ => None,
    };
    let found: BTreeSet<u16> = reply.answers.iter().filter_map(|record| port_of(&record.data)).collect();
    let expected_code = if expected.is_empty() { ResponseCode::NXDomain } else { ResponseCode::NoError };
    match reply.metadata.response_code {
        code if (code, &found) == (expected_code, expected) => Ok(()),
        code => Err(format!("{} answers {question} with {code} {found:?}, not {expected:?}", host.name)),
    }
}

struct DifferentialRun {
    cluster: TestCluster,
    model: ClusterModel,
    random: StdRng,
    next_port: u16,
}

impl DifferentialRun {
    /// No server has a token that may read the other datacenter for the client agents.
    fn start(has_acl: bool) -> Self {
        let mut run = Self {
            cluster: TestCluster::loopback(),
            model: ClusterModel::default(),
            random: seeded_rng(),
            next_port: 1,
        };
        for (number, agent) in agents().enumerate() {
            let server = AGENTS[agent.datacenter][0];
            let mut settings = json!({
                "datacenter": DATACENTERS[agent.datacenter],
                "dns_config": {"failover": {"web": [DATACENTERS[1 - agent.datacenter]]}},
                "retry_join": (agent.name != server).then(|| [run.cluster.address(server)]),
                "retry_join_wan": (agent.name == "s2").then(|| [run.cluster.address("s1")]),
            });
            run.model.tokens.insert(agent.name, number % 2);
            if has_acl {
                let mut tokens = json!({"dns": DNS_TOKENS[number % 2]});
                tokens["initial_management"] = json!((agent.name == "s1").then_some(MANAGEMENT));
                tokens["replication"] = json!((agent.name == "s2").then_some(MANAGEMENT));
                settings["primary_datacenter"] = "dc1".into();
                settings["acl"] = json!({"enabled": true, "default_policy": "deny", "tokens": tokens});
            }
            let role = if agent.name == server { HostRole::Server { bootstrap_expect: 1 } } else { HostRole::Client };
            run.cluster.add(agent.name, role, settings);
        }
        for secret in DNS_TOKENS.iter().filter(|_| has_acl) {
            let policy = run.send("s1", "PUT", "/v1/acl/policy", &json!({"Name": secret}));
            run.send("s1", "PUT", "/v1/acl/token", &json!({"SecretID": secret, "Policies": [{"Name": secret}]}));
            let id = policy["ID"].as_str().unwrap().to_owned();
            run.model.policies.push(ModelPolicy { id, services: Vec::new(), datacenter: None });
            run.set_policy(run.model.policies.len() - 1, SERVICES.to_vec(), None);
        }
        run
    }

    fn send(&self, host: &str, method: &str, path: &str, body: &Value) -> Value {
        let target = format!("{path}?token={MANAGEMENT}");
        let response = eventually(path, || self.cluster[host].try_send(method, &target, body));
        serde_json::from_str(&response.text()).unwrap_or_default()
    }

    /// Makes a random change, and describes it.
    fn change(&mut self) -> String {
        let at = self.random.random_range(0..2);
        match self.random.random_range(0..if self.model.policies.is_empty() { 8 } else { 11 }) {
            0..6 => self.change_instance(at),
            6 => self.change_query(at),
            7 => {
                let is_open = !self.model.datacenters[at].is_db_open;
                let method = if is_open { "PUT" } else { "DELETE" };
                self.send(AGENTS[at][0], method, "/v1/catalog/fail-open/db", &json!({"Below": 100}));
                self.model.datacenters[at].is_db_open = is_open;
                format!("{method} of the fail-open rule in {}", DATACENTERS[at])
            }
            8 => {
                let agent = *AGENTS[at].choose(&mut self.random).unwrap();
                let token = 1 - self.model.tokens[agent];
                self.send(agent, "PUT", "/v1/agent/token/dns", &json!({"Token": DNS_TOKENS[token]}));
                self.model.tokens.insert(agent, token);
                format!("{agent} gets token {token}")
            }
            _ => {
                let services = SERVICES.into_iter().filter(|_| self.random.random_bool(0.8)).collect();
                let datacenter = *[None, None, Some(0), Some(1)].choose(&mut self.random).unwrap();
                self.set_policy(at, services, datacenter)
            }
        }
    }

    fn change_instance(&mut self, at: DatacenterIndex) -> String {
        let service = *SERVICES.choose(&mut self.random).unwrap();
        let slot = if service == "www" { 0 } else { self.random.random_range(0..SLOTS) };
        let node = format!("{service}-{slot}");
        if self.random.random_bool(0.25) {
            self.send(AGENTS[at][0], "PUT", "/v1/catalog/deregister", &json!({"Node": node}));
            self.model.datacenters[at].instances.remove(&(service, slot));
            return format!("{node} leaves {}", DATACENTERS[at]);
        }
        let targets: Vec<_> = names().filter(|name| name.kind != NameKind::Service("www")).collect();
        let instance = ModelInstance {
            port: self.next_port,
            alias: targets.choose(&mut self.random).copied().filter(|_| service == "www"),
            is_healthy: self.random.random_bool(if service == "www" { 0.9 } else { 0.5 }),
            is_blue: self.random.random_bool(0.5),
            is_draining: self.random.random_bool(0.25),
            priority: self.random.random_range(1..=2),
        };
        self.next_port += 1;
        let [high, low] = instance.port.to_be_bytes();
        let registration = json!({
            "Node": node,
            "Address": format!("10.0.{high}.{low}"),
            "Service": {
                "Service": service,
                "Address": instance.alias.map(|alias| alias.spellings().remove(0)),
                "Port": instance.port,
                "Tags": [if instance.is_blue { "blue" } else { "green" }],
                "Priority": instance.priority,
                "Draining": instance.is_draining,
            },
            "Check": {"Name": "up", "ServiceID": service, "Status": if instance.is_healthy { "passing" } else { "critical" }},
        });
        self.send(AGENTS[at][0], "PUT", "/v1/catalog/register", &registration);
        self.model.datacenters[at].instances.insert((service, slot), instance);
        format!("{registration} in {}", DATACENTERS[at])
    }

    fn change_query(&mut self, at: DatacenterIndex) -> String {
        let service = *SERVICES[..2].choose(&mut self.random).unwrap();
        let wants_blue = self.random.random_bool(0.3);
        let failovers = [Value::Null, json!({"NearestN": 1}), json!({"Datacenters": DATACENTERS})];
        let failover = failovers.choose(&mut self.random).unwrap();
        let tags = Vec::from_iter(wants_blue.then_some("blue"));
        let definition = json!({"Name": "q", "Service": {"Service": service, "Tags": tags, "Failover": failover}});
        let id = match self.model.datacenters[at].query.take() {
            Some(ModelQuery { id, .. }) => {
                self.send(AGENTS[at][0], "PUT", &format!("/v1/query/{id}"), &definition);
                id
            }
            None => self.send(AGENTS[at][0], "POST", "/v1/query", &definition)["ID"].as_str().unwrap().to_owned(),
        };
        self.model.datacenters[at].query =
            Some(ModelQuery { id, service, wants_blue, fails_over: !failover.is_null() });
        format!("{definition} in {}", DATACENTERS[at])
    }

    fn set_policy(&mut self, token: usize, services: Vec<&'static str>, datacenter: Option<DatacenterIndex>) -> String {
        let rules: String = services.iter().map(|name| format!("service {name:?} {{ policy = \"read\" }}\n")).collect();
        let policy = json!({
            "Name": DNS_TOKENS[token],
            "Rules": format!("node_prefix \"\" {{ policy = \"read\" }}\n{rules}"),
            "Datacenters": Vec::from_iter(datacenter.map(|index| DATACENTERS[index])),
        });
        let id = self.model.policies[token].id.clone();
        self.send("s1", "PUT", &format!("/v1/acl/policy/{id}"), &policy);
        self.model.policies[token] = ModelPolicy { id, services, datacenter };
        policy.to_string()
    }

    /// Compares all answers with the model.
    fn check(&self) -> Result<(), String> {
        for (agent, name) in agents().flat_map(|agent| names().map(move |name| (agent, name))) {
            let host = &self.cluster[agent.name];
            let addresses = self.model.addresses(agent, name, agent.datacenter);
            let (instances, _) = self.model.instances(agent, name, agent.datacenter);
            let ports = instances.iter().map(|instance| instance.port).collect();
            for spelling in name.spellings() {
                compare(host, &format!("{spelling} A"), &addresses)?;
                compare(host, &format!("{spelling} SRV"), &ports)?;
            }
        }
        Ok(())
    }

    fn run(mut self) {
        for step in 0..small_or_full(20, 120) {
            let change = self.change();
            eventually(&format!("step {step}, {change}"), || self.check());
        }
    }
}

#[test]
#[ignore = "needs time"]
fn all_agents_follow_the_model() {
    DifferentialRun::start(false).run();
}

#[test]
fn all_agents_follow_the_model_with_acls() {
    DifferentialRun::start(true).run();
}
