//! Rounds in each of which one of everything is added under a new name, used, and removed some rounds later.

use std::{
    collections::VecDeque,
    io::Write as _,
    net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket},
    time::Duration,
};

use serde_json::{Value, json};
use socket2::{Domain, Socket, Type};
use usher_tests::{cluster::ClusterHost, dns, poll::within};

use crate::agent::request_text;

/// The number of rounds whose objects exist at a time.
pub(super) const POPULATION: usize = 30;
/// External nodes and keys of a round that nobody asks for. So many fill the servers' tables within ten minutes.
const BULK: u32 = 20;

#[derive(Default)]
pub(super) struct NameChurn {
    rounds: VecDeque<RoundObjects>,
}

/// All that one round has added.
struct RoundObjects {
    number: u32,
    /// Method, target and body of the requests that remove it, to be sent from last to first.
    removals: Vec<(&'static str, String, Value)>,
    /// Blocking queries. Some time out, some are woken by a removal, and the rest are abandoned.
    waiting: Vec<TcpStream>,
}

impl NameChurn {
    /// Adds the objects of a round at one of the hosts in turn, and asks for them at another.
    pub(super) fn add(&mut self, hosts: &[&ClusterHost], number: u32) -> Result<(), String> {
        let mut round = RoundObjects { number, removals: Vec::new(), waiting: Vec::new() };
        let (host, other) = (hosts[number as usize % hosts.len()], hosts[number as usize / 2 % hosts.len()]);
        let result = round.add_token(host).and_then(|token| {
            round.add_services(host, &token)?;
            round.add_keys(host, &token)?;
            round.add_bulk(host)?;
            round
                .wait_for_changes(other, &token)
                .map_err(|error| format!("{}: blocking query: {error}", other.name))?;
            hosts.iter().try_for_each(|host| round.ask(host).map_err(|error| format!("{}: DNS: {error:#}", host.name)))
        });
        self.rounds.push_back(round);
        result
    }

    /// Removes the oldest round if there are too many, and returns the results of its requests.
    pub(super) fn remove_old(&mut self, hosts: &[&ClusterHost]) -> Vec<Result<(), String>> {
        if self.rounds.len() <= POPULATION {
            return Vec::new();
        }
        let Some(round) = self.rounds.pop_front() else { return Vec::new() };
        let host = hosts[round.number as usize % hosts.len()];
        round
            .removals
            .iter()
            .rev()
            .map(|(method, target, body)| host.try_send(method, target, body).map(drop))
            .collect()
    }
}

impl RoundObjects {
    fn name(&self, kind: &str) -> String {
        format!("{kind}-{}", self.number)
    }

    /// The address from which this round's queries come.
    fn source(&self) -> Ipv4Addr {
        Ipv4Addr::from_bits(Ipv4Addr::new(127, 1, 0, 1).to_bits() + self.number)
    }

    fn remove_later(&mut self, method: &'static str, target: String) {
        self.removals.push((method, target, json!({})));
    }

    /// Adds a policy, a role and a token, and returns the token's secret.
    fn add_token(&mut self, host: &ClusterHost) -> Result<String, String> {
        let rules = format!(
            r#"service "{}" {{ policy = "write" }} key_prefix "{}/" {{ policy = "write" }} node_prefix "" {{ policy = "read" }}
               session_prefix "" {{ policy = "write" }}"#,
            self.name("service"),
            self.name("folder"),
        );
        let policy =
            host.try_send("PUT", "/v1/acl/policy", &json!({"Name": self.name("policy"), "Rules": rules}))?.json();
        self.remove_later("DELETE", format!("/v1/acl/policy/{}", text(&policy, "ID")?));
        let role = json!({"Name": self.name("role"), "Policies": [{"ID": policy["ID"]}]});
        let role = host.try_send("PUT", "/v1/acl/role", &role)?.json();
        self.remove_later("DELETE", format!("/v1/acl/role/{}", text(&role, "ID")?));
        let token = host.try_send("PUT", "/v1/acl/token", &json!({"Roles": [{"ID": role["ID"]}]}))?.json();
        self.remove_later("DELETE", format!("/v1/acl/token/{}", text(&token, "AccessorID")?));
        let secret = text(&token, "SecretID")?;
        // The token is refused until the server that answers for this agent has applied it.
        within(Duration::from_secs(10), || host.try_json(&format!("/v1/agent/services?token={secret}")))?;
        Ok(secret)
    }

    /// Adds a service with checks at the agent, one on an external node, and a prepared query.
    fn add_services(&mut self, host: &ClusterHost, token: &str) -> Result<(), String> {
        let (service, node, check) = (self.name("service"), self.name("node"), self.name("check"));
        let url = format!("http://{}:8500/v1/status/leader?{check}", host.address);
        let checks = json!([{"CheckID": check, "TTL": "10m"}, {"HTTP": url, "Interval": "20s", "Status": "passing"}]);
        let meta = json!({self.name("meta"): "value"});
        let local = json!({"Name": service, "Port": 80, "Tags": [self.name("tag")], "Meta": meta, "Checks": checks});
        self.remove_later("PUT", format!("/v1/agent/service/deregister/{service}"));
        host.try_put(&format!("/v1/agent/service/register?token={token}"), &local)?;
        host.try_put(&format!("/v1/agent/check/pass/{check}?note={check}"), &json!({}))?;

        let external = json!({
            "Node": node, "Address": Ipv4Addr::from_bits(Ipv4Addr::new(10, 0, 0, 1).to_bits() + self.number), "NodeMeta": meta,
            "Service": {"Service": self.name("external"), "Port": 80, "Tags": [self.name("tag")]},
            "Check": {"Name": check, "Status": "passing"},
        });
        self.removals.push(("PUT", "/v1/catalog/deregister".to_owned(), json!({"Node": node})));
        host.try_put("/v1/catalog/register", &external)?;

        let query = json!({"Name": self.name("query"), "Service": {"Service": service}});
        let query = host.try_send("POST", "/v1/query", &query)?.json();
        self.remove_later("DELETE", format!("/v1/query/{}", text(&query, "ID")?));
        Ok(())
    }

    /// Adds a key and a lock with its session, and fires an event.
    fn add_keys(&mut self, host: &ClusterHost, token: &str) -> Result<(), String> {
        let folder = self.name("folder");
        self.remove_later("DELETE", format!("/v1/kv/{folder}/lock"));
        self.remove_later("DELETE", format!("/v1/kv/{folder}/key"));
        host.try_put(&format!("/v1/kv/{folder}/key?token={token}"), &json!(folder))?;
        let session = json!({"Name": self.name("session"), "TTL": "10m"});
        let session =
            text(&host.try_send("PUT", &format!("/v1/session/create?token={token}"), &session)?.json(), "ID")?;
        self.remove_later("PUT", format!("/v1/session/destroy/{session}"));
        host.try_put(&format!("/v1/kv/{folder}/lock?acquire={session}&token={token}"), &json!(folder))?;
        host.try_put(&format!("/v1/event/fire/{}", self.name("event")), &json!(folder))
    }

    /// Adds [`BULK`] external nodes with a service each, and as many keys.
    fn add_bulk(&mut self, host: &ClusterHost) -> Result<(), String> {
        (0..BULK).try_for_each(|at| {
            let name = self.name(&format!("bulk-{at}"));
            let address = Ipv4Addr::from_bits(Ipv4Addr::new(10, 128, 0, 1).to_bits() + self.number * BULK + at);
            self.removals.push(("PUT", "/v1/catalog/deregister".to_owned(), json!({"Node": name})));
            host.try_put(
                "/v1/catalog/register",
                &json!({"Node": name, "Address": address, "Service": {"Service": name}}),
            )?;
            self.remove_later("DELETE", format!("/v1/kv/{name}"));
            host.try_put(&format!("/v1/kv/{name}"), &json!(name))
        })
    }

    fn wait_for_changes(&mut self, host: &ClusterHost, token: &str) -> std::io::Result<()> {
        let (service, folder, missing) = (self.name("service"), self.name("folder"), self.name("missing"));
        let index = host.http().get(&format!("/v1/kv/{folder}/?recurse"))?.index().unwrap_or(1);
        for target in [
            format!("/v1/kv/{folder}/?recurse&wait=5m"),
            format!("/v1/kv/{folder}/{missing}?wait=5m"),
            format!("/v1/health/service/{service}?cached&wait=5m"),
            format!("/v1/catalog/service/{missing}?wait=5s"),
        ] {
            let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
            socket.bind(&SocketAddr::from((self.source(), 0)).into())?;
            socket.connect(&SocketAddr::from((host.address, 8500)).into())?;
            let mut stream = TcpStream::from(socket);
            let request = request_text("GET", &format!("{target}&index={index}&token={token}"), "");
            stream.write_all(request.as_bytes())?;
            self.waiting.push(stream);
        }
        Ok(())
    }

    /// Asks DNS for this round's names, and for some that never exist.
    fn ask(&self, host: &ClusterHost) -> anyhow::Result<()> {
        let socket = UdpSocket::bind((self.source(), 0))?;
        socket.set_read_timeout(Some(Duration::from_secs(10)))?;
        let mut questions = vec![
            format!("{}.{}.service.consul A", self.name("tag"), self.name("service")),
            format!("{}.service.consul SRV", self.name("external")),
            format!("{}.node.consul A", self.name("node")),
            format!("{}.query.consul A", self.name("query")),
            format!("{}.service.consul A", self.name("missing")),
            format!("{}.node.consul A", self.name("missing")),
        ];
        questions.extend(
            (0..BULK)
                .map(|at| format!("{}.{}.service.consul A", self.name(&format!("tag-{at}")), self.name("service"))),
        );
        for question in &questions {
            socket.send_to(&dns::query(question, &dns::QuestionOptions::default())?.to_vec()?, host.dns_address())?;
        }
        questions.iter().try_for_each(|_| socket.recv(&mut [0; 512]).map(drop))?;
        Ok(())
    }
}

fn text(object: &Value, field: &str) -> Result<String, String> {
    object[field].as_str().map(str::to_owned).ok_or_else(|| format!("no {field} in {object}"))
}
