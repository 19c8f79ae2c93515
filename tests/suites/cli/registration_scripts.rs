//! Scripts can repeat `services register` and `deregister`, learn what has changed, and wait for an instance.

use regex::{Captures, Regex};
use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    backends::http::{HttpBackend, HttpBehavior},
    binary::usher,
    cluster::TestCluster,
    command::{RunOptions, run},
    environment::clean_command,
};

use super::safeguards::{ROOT, run_ok, write};

fn token_for(agent: &TestAgent, services: &[&str]) -> String {
    let rules = String::from_iter(services.iter().map(|name| format!("service {name:?} {{ policy = \"write\" }}\n")));
    agent.put_ok(&format!("/v1/acl/policy?token={ROOT}"), &json!({"Name": services[0], "Rules": rules}));
    let token = agent.put(&format!("/v1/acl/token?token={ROOT}"), &json!({"Policies": [{"Name": services[0]}]}));
    format!("-token={}", token.json()["SecretID"].as_str().unwrap())
}

fn with_acls() -> TestAgent {
    let acl =
        json!({"enabled": true, "default_policy": "deny", "tokens": {"initial_management": ROOT, "default": ROOT}});
    AgentBuilder::dev().config(json!({"acl": acl})).start()
}

#[test]
fn json_says_for_each_instance_whether_it_has_changed() {
    for (agent, has_acls) in [(AgentBuilder::dev().start(), false), (with_acls(), true)] {
        let token = if has_acls { token_for(&agent, &["a", "b", "bad"]) } else { "-token=".to_owned() };
        let outcomes = |command: &str, services: Value| {
            write(&agent, "all.json", json!({"services": services}).to_string());
            let ended =
                agent.cli(&Vec::from_iter(format!("services {command} {token} -format=json all.json").split(' ')));
            let outcomes: Vec<Value> = serde_json::from_str(&ended.out()).unwrap();
            assert_eq!(ended.code != 0, outcomes.iter().any(|it| it["Error"].is_string()), "{}", ended.err());
            let describe = |it: &Value| format!("{}={}", it["ID"].as_str().unwrap(), it["Changed"]);
            (ended.code, Vec::from_iter(outcomes.iter().map(describe)).join(" "))
        };
        let b = |ttl: &str| json!({"name": "b", "lease": "1h", "check": {"ttl": ttl}});
        let [a, bad] = [json!({"name": "a", "tags": ["x"]}), json!({"name": "bad", "address": "http://db"})];
        assert_eq!(outcomes("register", json!([a, bad, b("1h")])), (1, "a=true bad=false b=true".into()));
        agent.put_ok(&format!("/v1/agent/check/pass/service:b?token={ROOT}"), &Value::Null);
        assert_eq!(outcomes("register", json!([a, b("1h")])), (0, "a=false b=false".into()));
        assert_eq!(outcomes("register", json!([a, b("2h")])), (0, "a=false b=true".into()));
        assert_eq!(outcomes("deregister -drain=1ms", json!([bad, {"name": "A"}])), (0, "bad=false A=true".into()));
        assert_eq!(outcomes("deregister", json!([a, b("1h")])), (0, "a=false b=true".into()));
    }
}

#[test]
fn a_refusal_to_drain_does_not_keep_the_others_registered() {
    let agent = with_acls();
    write(&agent, "all.json", json!({"services": [{"name": "theirs"}, {"name": "ours"}]}).to_string());
    run_ok(&agent, &format!("services register -token={ROOT} all.json"));
    let ended = agent.cli(&["services", "deregister", &token_for(&agent, &["ours"]), "-drain=1ms", "all.json"]);
    assert_eq!(ended.code, 1);
    let left = agent.get(&format!("/v1/agent/services?token={ROOT}")).json();
    assert_eq!(Vec::from_iter(left.as_object().unwrap().keys()), ["theirs"]);
}

#[test]
fn a_deregistration_on_a_node_can_be_repeated() {
    let agent = AgentBuilder::dev().start();
    agent.put_ok("/v1/catalog/register", &json!({"Node": "far", "Address": "10.0.0.9", "Service": {"Service": "db"}}));
    for changed in [true, false] {
        let printed = run_ok(&agent, "services deregister -node=far -id=db -format=json");
        assert_eq!(serde_json::from_str::<Value>(&printed).unwrap(), json!([{"ID": "db", "Changed": changed}]));
    }
    assert_eq!(agent.cli(&["services", "deregister", "-node=fra", "-id=db"]).code, 1);
}

fn port_of(backend: &HttpBackend) -> String {
    backend.url("").rsplit(':').next().unwrap().to_owned()
}

/// Asserts that a registration is stored, but not ready for this reason.
fn assert_not_ready(agent: &TestAgent, flags: &str, reason: &str) {
    let ended = agent.cli(&Vec::from_iter(format!("services register -wait=2s {flags}").split(' ')));
    assert!(ended.code == 1 && ended.out().starts_with("Registered service: "), "{flags}: {}", ended.err());
    assert!(ended.err().contains(reason), "{flags}: {}", ended.err());
}

#[test]
fn a_wait_rests_on_no_run_from_before_the_registration() {
    let agent = with_acls();
    let (old, new) = (HttpBackend::start(), HttpBackend::start());
    let token = token_for(&agent, &["web"]);
    let flags = |backend| format!("{token} -name=web -port={} -check-http=/ -check-interval=1h", port_of(backend));
    run_ok(&agent, &format!("services register -wait=1m {}", flags(&old)));
    assert_eq!(agent.dns_answers("web.service.consul SRV").len(), 1);
    run_ok(&agent, &format!("services register -wait=1m {}", flags(&old)));
    new.status(503);
    assert_not_ready(&agent, &flags(&new), "503");
    new.status(200);
    run_ok(&agent, &format!("services register -wait=1m {}", flags(&new)));
    new.status(502);
    assert_not_ready(&agent, &flags(&new), "502");

    let mut failures = 0..2;
    new.set_script(move |_| HttpBehavior::Status(if failures.next().is_some() { 503 } else { 200 }, String::new()));
    run_ok(&agent, &format!("services register -wait=1m {}", flags(&new)));
}

#[test]
fn a_wait_needs_a_heartbeat_for_each_definition_and_ends_with_what_keeps_an_instance_out() {
    let agent = AgentBuilder::dev().start();
    let job = "-name=job -check-ttl=1h -check-status=passing";
    assert_not_ready(&agent, job, "has had no heartbeat");
    agent.put_ok("/v1/agent/check/pass/service:job", &Value::Null);
    run_ok(&agent, &format!("services register -wait=1m {job}"));
    assert_not_ready(&agent, &format!("{job} -port=81"), "has had no heartbeat");

    run_ok(&agent, "services register -name=db -id=first");
    run_ok(&agent, "services register -name=db -id=standby -priority=9 -lease=1h -wait=1m");
    run_ok(&agent, "maint -enable -service=first -reason=disk");
    assert_not_ready(&agent, "-name=db -id=first", "in maintenance: disk");
    run_ok(&agent, "services drain -id=standby");
    assert_not_ready(&agent, "-name=db -id=standby -lease=1h", "it drains");
    run_ok(&agent, "services register -name=db -id=leaving -draining -wait=1m");
    assert_not_ready(&agent, "-name=a..b", "DNS cannot return its name");
    run_ok(&agent, "maint -enable");
    assert_not_ready(&agent, "-name=other", "\"_node_maintenance\" of its node");

    let acl = json!({"enabled": true, "default_policy": "deny", "tokens": {"initial_management": ROOT, "default": ROOT, "dns": "anonymous"}});
    let closed = AgentBuilder::dev().config(json!({"acl": acl})).start();
    assert_not_ready(&closed, &format!("-name=web -token={ROOT}"), "acl.tokens.dns");
}

#[test]
fn after_a_wait_the_dns_of_a_client_agent_has_the_definition() {
    let cluster = TestCluster::loopback().servers(1).clients(1);
    cluster.wait_until_formed();
    let (client, backend) = (&cluster["c1"], HttpBackend::start());
    for port in 1..=10 {
        let (port_flag, check) = (format!("-port={port}"), format!("-check-http={}", backend.url(&format!("/{port}"))));
        let ended = client.cli(&["services", "register", "-name=web", &port_flag, &check, "-wait=1m"]);
        assert_eq!(ended.code, 0, "{}", ended.err());
        let answers = client.answers("web.service.consul SRV").unwrap();
        assert!(answers.len() == 1 && answers[0].contains(&format!("1 1 {port} ")), "{answers:?}");
    }
}

#[test]
fn the_script_of_the_manual_can_be_run_twice() {
    let manual = include_str!("../../../docs/registration.md");
    let mut script = manual.split("```sh\n").find(|block| block.starts_with("set -e")).unwrap();
    script = script.split("```").next().unwrap();
    let backends = [9001, 9002, 9003].map(|port| (port.to_string(), HttpBackend::start()));
    let ports = Regex::new("900[1-3]").unwrap();
    let script = ports.replace_all(script, |found: &Captures<'_>| {
        port_of(&backends.iter().find(|(port, _)| *port == found[0]).unwrap().1)
    });
    let agent = AgentBuilder::dev().start();
    for _ in 0..2 {
        let mut shell = clean_command("/bin/sh");
        shell.args(["-c", &script]).env("PATH", usher().parent().unwrap());
        shell.env("CONSUL_HTTP_ADDR", format!("127.0.0.1:{}", agent.ports.http));
        let ended = run(&mut shell, &RunOptions::default()).unwrap();
        assert_eq!(ended.code, 0, "{}", ended.err());
        let count = |name: &str| agent.dns_answers(&format!("{name}.service.consul A")).len();
        assert_eq!(["v2.shop", "finder", "search", "mailer"].map(count), [1, 1, 0, 0]);
    }
}
