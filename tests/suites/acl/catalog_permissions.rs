//! Permissions for changes of the catalog, and the validity of tokens, over the API of agents with access control.

use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    http::{Request, Response},
    poll::eventually,
};

/// The secret of the configured management token, which the agents use, too.
const MANAGEMENT: &str = "11111111-2222-4333-8444-555555555555";

fn builder(datacenter: &str) -> AgentBuilder {
    let tokens = json!({
        "initial_management": MANAGEMENT, "default": MANAGEMENT, "agent": MANAGEMENT, "replication": MANAGEMENT,
    });
    AgentBuilder::dev().config(json!({
        "node_name": format!("server-{datacenter}"), "datacenter": datacenter, "primary_datacenter": "dc1",
        "acl": {"enabled": true, "default_policy": "deny", "enable_token_replication": true, "tokens": tokens},
    }))
}

/// Creates a token with only these rules and returns its secret.
fn token(agent: &TestAgent, rules: &str) -> String {
    let policy = agent.put("/v1/acl/policy", &json!({"Name": "limited", "Rules": rules})).json();
    let token = agent.put("/v1/acl/token", &json!({"Policies": [{"ID": policy["ID"]}]})).json();
    token["SecretID"].as_str().unwrap().to_owned()
}

#[test]
fn a_node_keeps_its_id_and_services_whoever_uses_its_id() {
    const ID: &str = "aaaaaaaa-bbbb-4ccc-8ddd-eeeeeeeeeeee";
    let agent = builder("dc1").start();
    let db = json!({"ID": ID, "Node": "db1", "Address": "10.0.0.1", "Service": {"Service": "db", "Port": 5432}});
    agent.put_ok("/v1/catalog/register", &db);
    let token = token(&agent, "node \"mine\" { policy = \"write\" }\nservice \"mine\" { policy = \"write\" }");
    let send = |path: &str, body: &Value| -> Response {
        let request = Request::new("PUT", &format!("{path}?token={token}")).body(body.to_string());
        agent.http().send(&request).unwrap()
    };
    let renamed = json!({"ID": ID, "Node": "mine", "Address": "10.6.6.6"});
    let other_letters = json!({
        "ID": ID.to_uppercase(), "Node": "db1", "Address": "10.0.0.1", "Service": {"Service": "mine", "Port": 1},
    });
    let agent_check = json!({
        "Node": "db1", "SkipNodeUpdate": true, "Service": {"Service": "mine", "Port": 1},
        "Check": {"CheckID": "serfHealth", "Name": "x", "ServiceID": "mine", "Status": "passing"},
    });
    for (path, body) in [
        ("/v1/catalog/register", renamed.clone()),
        ("/v1/txn", json!([{"Node": {"Verb": "set", "Node": renamed}}])),
        ("/v1/catalog/register", other_letters),
        ("/v1/catalog/register", agent_check),
    ] {
        let refused = send(path, &body);
        assert!(refused.status >= 400 && refused.text().contains("Permission denied"), "{body}: {}", refused.text());
    }
    let known = agent.get("/v1/catalog/service/db").json();
    assert_eq!(
        (&known[0]["Node"], &known[0]["ID"], &known[0]["Address"]),
        (&json!("db1"), &json!(ID), &json!("10.0.0.1"))
    );
    // Changes that need only permission for the service are allowed.
    let own = json!({"Node": "db1", "Address": "10.0.0.1", "Service": {"Service": "mine", "Port": 1}});
    assert_eq!(send("/v1/catalog/register", &own).status, 200);
}

#[test]
fn two_datacenters_may_have_the_same_management_token() {
    let (primary, secondary) = two_datacenters();
    let own = |agent: &TestAgent| -> Result<Vec<Value>, String> {
        let response = agent.http().get("/v1/acl/tokens").map_err(|error| error.to_string())?;
        if response.status != 200 {
            return Err(response.text());
        }
        let tokens = response.json().as_array().cloned().unwrap_or_default();
        Ok(tokens.into_iter().filter(|token| token["Description"] == "Master Token").collect())
    };
    let expected = own(&primary).unwrap();
    assert_eq!(expected.len(), 1);
    // Each datacenter has created a token. The secondary replaces its own by that of the primary.
    eventually("the primary's token alone", || match own(&secondary)? {
        found if found.len() == 1 && found[0]["AccessorID"] == expected[0]["AccessorID"] => Ok(()),
        found => Err(format!("{found:?}")),
    });
    secondary.put_ok("/v1/kv/a", &json!(1));
}

#[test]
fn only_the_primary_datacenter_prunes_policies() {
    use crate::cli::apply::{expect, write};

    let (primary, secondary) = two_datacenters();
    primary.put_ok("/v1/acl/policy", &json!({"Name": "shared"}));
    for (agent, code, line) in
        [(&secondary, 0, "only the primary prunes it"), (&primary, 2, "Delete policy \"shared\"")]
    {
        write(agent, "files/a.hcl", "policy {} fail_open_rule \"a\" { below = 1 }");
        eventually("the policy and a leader", || {
            let applied = agent.cli(&["apply", "files"]);
            (applied.code == 0 && agent.get("/v1/acl/policies").text().contains("shared")).ok_or(applied)
        });
        expect(&agent.cli(&["apply", "-prune", "-dry-run", "files"]), code, &[line]);
    }
    primary.put_ok("/v1/acl/policy", &json!({"Name": "other"}));
    for (agent, policy) in [(&primary, "other"), (&secondary, "shared")] {
        agent.put_ok("/v1/acl/token", &json!({"Local": true, "Policies": [{"Name": policy}]}));
    }
    let kept = ["Keep policy \"other\": the token", "Keep policy \"shared\": the token"];
    expect(&primary.cli(&["apply", "-prune", "files"]), 0, &kept);
}

/// Starts a primary and a secondary datacenter.
fn two_datacenters() -> (TestAgent, TestAgent) {
    let primary = builder("dc1").start();
    let there = json!({"retry_join_wan": [format!("127.0.0.1:{}", primary.ports.serf_wan)]});
    let secondary = builder("dc2").config(there).start();
    (primary, secondary)
}

/// Waits until the agent knows the token, or does not.
fn wait_for_token(agent: &TestAgent, secret: &str, is_known: bool) {
    eventually("the token is replicated", || match agent.get(&format!("/v1/acl/token/self?token={secret}")) {
        response if (response.status == 200) == is_known => Ok(()),
        response => Err(response.text()),
    });
}

#[test]
fn a_restore_in_the_secondary_datacenter_brings_no_revoked_token_back() {
    let (primary, secondary) = two_datacenters();
    let made = primary.put("/v1/acl/token", &json!({})).json();
    let secret = made["SecretID"].as_str().unwrap();
    wait_for_token(&secondary, secret, true);
    let directory = tempfile::tempdir().unwrap();
    let snapshot = directory.path().join("dc2.snap");
    let run = |agent: &TestAgent, words: &[&str]| {
        let finished = agent.cli(words);
        assert_eq!(finished.code, 0, "{finished:?}");
    };
    run(&secondary, &["snapshot", "save", snapshot.to_str().unwrap()]);
    run(&primary, &["acl", "token", "delete", "-id", made["AccessorID"].as_str().unwrap()]);
    wait_for_token(&secondary, secret, false);
    run(&secondary, &["snapshot", "restore", snapshot.to_str().unwrap()]);
    wait_for_token(&secondary, secret, false);
}

#[test]
fn rules_for_one_datacenter_show_nothing_of_another() {
    let (primary, secondary) = two_datacenters();
    let rules = r#"service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }"#;
    primary.put_ok("/v1/acl/policy", &json!({"Name": "here", "Datacenters": ["dc1"], "Rules": rules}));
    let made = primary.put("/v1/acl/token", &json!({"Policies": [{"Name": "here"}]})).json();
    let secret = made["SecretID"].as_str().unwrap();
    wait_for_token(&secondary, secret, true);
    let instance = |name: &str| json!({"Node": "n", "Address": "10.2.0.1", "Service": {"Service": name, "Port": 1}});
    primary.put_ok("/v1/catalog/register", &instance("web"));
    secondary.put_ok("/v1/catalog/register", &instance("payroll"));
    let query = json!({"Name": "pay", "Service": {"Service": "payroll", "Failover": {"Datacenters": ["dc2"]}}});
    assert_eq!(primary.http().send(&Request::new("POST", "/v1/query").body(query.to_string())).unwrap().status, 200);
    let queries = ["payroll.service.dc2.consul A", "pay.query.consul A"];
    for query in queries {
        eventually("the management token sees it", || match primary.dns_answers(query) {
            answers if answers.len() == 1 => Ok(()),
            answers => Err(format!("{answers:?}")),
        });
    }
    primary.put_ok("/v1/agent/token/dns", &json!({"Token": secret}));
    assert_eq!(primary.dns_answers("web.service.consul A").len(), 1);
    for query in queries {
        assert_eq!(primary.dns_answers(query), Vec::<String>::new(), "{query}");
    }
    assert_eq!(primary.get(&format!("/v1/query/pay/execute?token={secret}")).json()["Nodes"], json!([]));
}

#[test]
fn a_datacenter_without_access_control_changes_no_keys_of_another() {
    const KEY: &str = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=";
    let closed = builder("dc1").config(json!({"encrypt": KEY})).start();
    let there = [format!("127.0.0.1:{}", closed.ports.serf_wan)];
    let settings = json!({"node_name": "open", "datacenter": "dc2", "encrypt": KEY, "retry_join_wan": there});
    let open = AgentBuilder::dev().config(settings).start();
    open.wait_for_output("EventMemberJoin: server-dc1.dc1");
    let new = open.cli(&["keygen"]).out().trim().to_owned();
    let refused = open.cli(&["keyring", "-install", &new]);
    assert_ne!(refused.code, 0, "{refused:?}");
    closed.wait_for_output("no server of this cluster has allowed it");
}
