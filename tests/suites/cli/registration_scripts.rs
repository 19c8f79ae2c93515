//! Scripts can repeat `services register` and `deregister`, learn what has changed, and wait for an instance.

use serde_json::{Value, json};
use usher_tests::agent::{AgentBuilder, TestAgent};

use super::safeguards::{ROOT, run_ok, write};

fn token_for(agent: &TestAgent, services: &[&str]) -> String {
    let rules = String::from_iter(services.iter().map(|name| format!("service {name:?} {{ policy = \"write\" }}\n")));
    agent.put_ok(&format!("/v1/acl/policy?token={ROOT}"), &json!({"Name": services[0], "Rules": rules}));
    let token = agent.put(&format!("/v1/acl/token?token={ROOT}"), &json!({"Policies": [{"Name": services[0]}]}));
    format!("-token={}", token.json()["SecretID"].as_str().unwrap())
}

fn with_acls() -> TestAgent {
    let acl = json!({"enabled": true, "default_policy": "deny", "tokens": {"initial_management": ROOT, "dns": ROOT}});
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
