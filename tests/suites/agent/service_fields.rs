//! A service with every field of the table set, to seeded values, through every way into an agent and out of it.

use std::fs;

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use serde_json::{Map, Value, json};
use usher_model::service::{FieldPresence, SERVICE_FIELDS, ServiceField};
use usher_syntax::schema::key::ValueType;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    binary,
    environment::clean_command,
    poll::eventually,
    process::ChildProcess,
};

/// Fields with their values as the API has them.
struct SampleService(Vec<(&'static ServiceField, Value)>);

fn sample(value_type: ValueType, random: &mut StdRng) -> Value {
    let mut word = || format!("w{}", random.random::<u32>());
    match value_type {
        ValueType::Bool => true.into(),
        ValueType::String => word().into(),
        ValueType::StringList => json!([word(), word()]),
        ValueType::StringMap => json!({word(): word(), "Value": word()}),
        ValueType::Int => random.random_range(2..60_000).into(),
        ValueType::Object(table) => {
            let name = |name: &str| name[..1].to_uppercase() + &name[1..];
            table.effective.iter().map(|key| (name(key.name), sample(key.value_type, random))).collect()
        }
        ValueType::ObjectList(table) => json!([sample(ValueType::Object(table), random)]),
        ValueType::ObjectMap(table) => json!({word(): sample(ValueType::Object(table), random)}),
        other => panic!("no sample of {other:?}"),
    }
}

impl SampleService {
    fn new(random: &mut StdRng) -> Self {
        let mut service = Self(SERVICE_FIELDS.iter().map(|it| (it, sample(it.key.value_type, random))).collect());
        *service.value_mut("port") = service.value_mut("ports")[0]["Port"].clone();
        service
    }

    fn value_mut(&mut self, name: &str) -> &mut Value {
        &mut self.0.iter_mut().find(|(field, _)| field.key.name == name).unwrap().1
    }

    fn text(&self, name: &str) -> &str {
        self.0.iter().find(|(field, _)| field.key.name == name).unwrap().1.as_str().unwrap()
    }

    fn object(&self, name: fn(&'static ServiceField) -> &'static str) -> Map<String, Value> {
        self.0.iter().map(|(field, value)| (name(field).to_owned(), value.clone())).collect()
    }

    fn in_file(&self) -> Value {
        self.object(|field| field.key.name).into()
    }

    fn in_catalog(&self) -> Value {
        self.object(|field| field.api_name).into()
    }

    fn assert_in(&self, reply: &Value, name: impl Fn(&str) -> String, way: &str) {
        for (field, value) in &self.0 {
            assert_eq!(&reply[name(field.api_name)], value, "{} by {way}: {reply}", field.key.name);
        }
    }

    fn assert_in_catalog(&self, agent: &TestAgent, way: &str) {
        let (name, id) = (self.text("name"), self.text("id"));
        let flat =
            eventually(way, || agent.get(&format!("/v1/catalog/service/{name}")).json().get(0).cloned().ok_or(name));
        self.assert_in(&flat, |name| format!("Service{}", if name == "Service" { "Name" } else { name }), way);
        self.assert_in(&agent.get(&format!("/v1/health/service/{name}")).json()[0]["Service"], str::to_owned, way);
        let node = agent.get(&format!("/v1/catalog/node/{}", flat["Node"].as_str().unwrap())).json();
        self.assert_in(&node["Services"][id], str::to_owned, way);
    }

    fn assert_at_agent(&self, agent: &TestAgent, way: &str) {
        self.assert_in(&agent.get(&format!("/v1/agent/service/{}", self.text("id"))).json(), str::to_owned, way);
        self.assert_in_catalog(agent, way);
    }
}

fn seeded() -> StdRng {
    let seed = std::env::var("USHER_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("USHER_TEST_SEED={seed}");
    StdRng::seed_from_u64(seed)
}

#[test]
fn no_field_is_lost_on_any_way() {
    let mut random = seeded();
    let [configured, sent, of_file, external, in_transaction] = [(); 5].map(|()| SampleService::new(&mut random));
    let agent = AgentBuilder::dev().config(json!({"node_name": "first", "service": configured.in_file()})).start();
    agent.put_ok("/v1/agent/service/register", &sent.in_file());
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("service.json");
    fs::write(&file, json!({"service": of_file.in_file()}).to_string()).unwrap();
    agent.cli(&["services", "register", file.to_str().unwrap()]).out();
    agent.put_ok(
        "/v1/catalog/register",
        &json!({"Node": "far", "Address": "10.0.0.1", "Service": external.in_catalog()}),
    );
    agent.put_ok(
        "/v1/txn",
        &json!([{"Service": {"Verb": "set", "Node": "far", "Service": in_transaction.in_catalog()}}]),
    );
    for (service, way) in
        [(&configured, "the configuration"), (&sent, "the agent's API"), (&of_file, "services register")]
    {
        service.assert_at_agent(&agent, way);
    }
    external.assert_in_catalog(&agent, "the catalog's API");
    in_transaction.assert_in_catalog(&agent, "a transaction");

    let [mirror, restored] =
        ["mirror", "restored"].map(|name| AgentBuilder::dev().config(json!({"node_name": name})).start());
    let mut command = clean_command(binary::usher());
    command.args(["follow", &format!("http://127.0.0.1:{}", agent.ports.http)]);
    command.env("USHER_HTTP_ADDR", format!("127.0.0.1:{}", mirror.ports.http));
    let _following = ChildProcess::spawn(&mut command, &mirror.directory().join("following")).unwrap();
    external.assert_in_catalog(&mirror, "follow");

    let snapshot = agent.directory().join("snapshot");
    agent.cli(&["snapshot", "save", snapshot.to_str().unwrap()]).out();
    restored.cli(&["snapshot", "restore", snapshot.to_str().unwrap()]).out();
    external.assert_in_catalog(&restored, "a snapshot");
}

#[test]
fn simple_options_have_flags() {
    let (service, agent) = (SampleService::new(&mut seeded()), AgentBuilder::dev().start());
    let options = SampleService(service.0.into_iter().filter(|(field, _)| field.is_simple_option()).collect());
    let flag = |(field, value): &(&ServiceField, Value)| {
        format!("-{}={}", field.key.name.replace('_', "-"), value.to_string().trim_matches('"'))
    };
    let flags: Vec<String> = options.0.iter().map(flag).collect();
    assert!(flags.len() >= 3, "{flags:?}");
    agent
        .cli(&Vec::from_iter(["services", "register", "-name=web"].into_iter().chain(flags.iter().map(String::as_str))))
        .out();
    options.assert_in(&agent.get("/v1/agent/service/web").json(), str::to_owned, "flags");
}

#[test]
fn the_hash_and_the_catalog_follow_each_optional_field() {
    let (service, agent) = (SampleService::new(&mut seeded()), AgentBuilder::dev().start());
    let hash_with = |definition: &Value| {
        agent.put_ok("/v1/agent/service/register", definition);
        agent.get(&format!("/v1/agent/service/{}", service.text("id"))).json()["ContentHash"].clone()
    };
    for field in SERVICE_FIELDS.iter().filter(|field| field.presence == FieldPresence::IfSet) {
        let mut without = service.in_file();
        without[field.key.name].take();
        assert_ne!(hash_with(&without), hash_with(&service.in_file()), "{}", field.key.name);
        service.assert_in_catalog(&agent, field.key.name);
    }
}

#[test]
fn an_optional_field_is_returned_without_the_others() {
    let (service, agent) = (SampleService::new(&mut seeded()), AgentBuilder::dev().start());
    for (field, value) in service.0.iter().filter(|(field, _)| field.presence == FieldPresence::IfSet) {
        agent.put_ok("/v1/agent/service/register", &json!({"name": "web", field.key.name: value}));
        assert_eq!(&agent.get("/v1/agent/service/web").json()[field.api_name], value, "{}", field.key.name);
    }
}

#[test]
fn draining_changes_no_other_field() {
    let mut service = SampleService::new(&mut seeded());
    let agent = AgentBuilder::dev().start();
    *service.value_mut("draining") = false.into();
    agent.put_ok("/v1/agent/service/register", &service.in_file());
    let mut command = clean_command(binary::usher());
    command.args(["services", "deregister", "-drain=1h", "-id", service.text("id")]);
    command.env("USHER_HTTP_ADDR", format!("127.0.0.1:{}", agent.ports.http));
    let _draining = ChildProcess::spawn(&mut command, &agent.directory().join("draining")).unwrap();
    let drained = eventually("it drains", || {
        let reply = agent.get(&format!("/v1/agent/service/{}", service.text("id"))).json();
        if reply["Draining"] == true { Ok(reply) } else { Err(reply) }
    });
    *service.value_mut("draining") = true.into();
    service.assert_in(&drained, str::to_owned, "draining");
}
