//! Commands that are given an empty variable, a prefix without its slash, or the wrong direction change nothing.

use std::fs;

use serde_json::{Value, json};
use usher_tests::agent::AgentBuilder;

use super::safeguards::{ROOT, assert_refused, run_ok, write};

#[test]
fn kv_commands_erase_only_what_they_name() {
    let agent = AgentBuilder::dev().start();
    for key in ["app", "app/a", "app-staging/a", "db/a", "tmp-1"] {
        run_ok(&agent, &format!("kv put {key} value"));
    }
    write(&agent, "old.json", json!([{"key": "db/a", "value": ""}]).to_string());
    write(&agent, "misspelt.json", json!([{"key": "db/a", "val": "eA=="}]).to_string());
    let cases = [
        ("kv delete -recurse ", "add -force"),
        ("kv delete -recurse /", "add -force"),
        ("kv delete -recurse app", "also covers \"app-staging/\""),
        ("kv delete -recurse app-", "also covers \"app-staging/\""),
        ("kv import -prefix= @old.json", "-prefix"),
        ("kv import @misspelt.json", "missing field `value`"),
    ];
    assert_refused(&agent, || run_ok(&agent, "kv export"), &cases);
    for prefix in ["db", "-force tmp-", "app/"] {
        run_ok(&agent, &format!("kv delete -recurse {prefix}"));
    }
    assert_eq!(agent.get("/v1/kv/?keys").json(), json!(["app", "app-staging/a"]));
    run_ok(&agent, "kv delete -recurse -force /");
    assert_eq!(agent.get("/v1/kv/?keys").json(), json!([]));
}

#[test]
fn an_empty_cluster_is_not_saved_over_a_backup() {
    let (former, empty) = (AgentBuilder::dev().start(), AgentBuilder::dev().start());
    for number in 0..100 {
        former.put_ok("/v1/kv/key", &json!(number));
    }
    let path = former.directory().join("backup.snap");
    let save = format!("snapshot save {}", path.display());
    run_ok(&former, &save);
    run_ok(&former, &save);
    assert_refused(&empty, || fs::read(&path).unwrap(), &[(&save, "the file is unchanged")]);
}

#[test]
fn an_empty_filter_does_not_stand_for_everything() {
    let agent = AgentBuilder::dev().start();
    let state = || ["/v1/agent/checks", "/v1/event/list"].map(|path| agent.get(path).text());
    let cases = [
        ("maint -enable -service=", "-service"),
        ("event -name=restart -node=", "-node"),
        ("event -name=restart -service=", "-service"),
    ];
    assert_refused(&agent, state, &cases);
}

#[test]
fn acl_commands_neither_grant_nor_drop_by_an_empty_value() {
    let acl =
        json!({"enabled": true, "default_policy": "deny", "tokens": {"initial_management": ROOT, "default": ROOT}});
    let agent = AgentBuilder::dev().config(json!({"acl": acl})).start();
    let create = |kind: &str, body: Value| agent.put(&format!("/v1/acl/{kind}"), &body).json();
    create("policy", json!({"Name": "web", "Rules": "operator = \"read\""}));
    create("role", json!({"Name": "admin"}));
    let token = create("token", json!({"Policies": [{"Name": "web"}]}));
    let own = agent.get("/v1/acl/token/self").json();
    let [token, own] = [&token, &own].map(|it| it["AccessorID"].as_str().unwrap());
    write(&agent, "empty.hcl", "\n");
    let state = || ["/v1/acl/tokens", "/v1/acl/policies"].map(|path| agent.get(path).text());
    let cases = [
        ("acl token create -role-id=", "is empty"),
        ("acl policy update -name=web -rules=@empty.hcl", "-no-merge"),
        ("acl policy update -name=web -valid-datacenter=", "-valid-datacenter"),
        ("acl binding-rule update -id=1234 -selector=", "matches every login"),
        (&format!("acl token update -accessor-id={own} -policy-name=web"), "global-management"),
    ];
    assert_refused(&agent, state, &cases);
    run_ok(&agent, &format!("acl token update -id={token} -description=shop"));
    assert_eq!(agent.get(&format!("/v1/acl/token/{token}")).json()["Policies"][0]["Name"], "web");
}

#[test]
fn a_command_for_the_agent_refuses_another_datacenter() {
    let acl = json!({"enabled": true, "tokens": {"initial_management": ROOT, "default": ROOT}});
    let agent = AgentBuilder::dev().config(json!({"acl": acl})).start();
    run_ok(&agent, "services register -datacenter=DC1 -name=web");
    let lines = [
        "services register -datacenter=dc2 -name=db",
        "services register -datacenter=dc2 -name=db -exec true",
        "services drain -datacenter=dc2 -id=web",
        "services deregister -datacenter=dc2 -id=web",
        "services deregister -datacenter=dc2 -id=web -drain=1s",
        "acl set-agent-token -datacenter=dc2 default other",
    ];
    assert_refused(&agent, || agent.get("/v1/agent/services").text(), &lines.map(|line| (line, "use an agent there")));
    run_ok(&agent, "services deregister -datacenter=dc1 -id=web");
}

#[test]
fn a_missing_value_does_not_swallow_the_next_flag() {
    let agent = AgentBuilder::dev().start();
    let cases = [
        ("services register -name=web -tag -check-http=/health", "flag needs an argument: -tag"),
        ("services register -name=web -tag --check-tcp 80", "flag needs an argument: -tag"),
        ("services register -name -exec true", "flag needs an argument: -name"),
    ];
    assert_refused(&agent, || agent.get("/v1/agent/services").text(), &cases);
    run_ok(&agent, "services register -name=web -tag -1 -tag -blue -tag=-port");
    assert_eq!(agent.get("/v1/agent/service/web").json()["Tags"], json!(["-1", "-blue", "-port"]));
}

#[test]
fn files_are_worked_through_after_a_refusal_and_can_be_repeated() {
    let acl =
        json!({"enabled": true, "default_policy": "deny", "tokens": {"initial_management": ROOT, "default": ROOT}});
    let agent = AgentBuilder::dev().config(json!({"acl": acl})).start();
    let identities = json!({"ServiceIdentities": [{"ServiceName": "api"}, {"ServiceName": "web"}]});
    let team = agent.put("/v1/acl/token", &identities).json()["SecretID"].as_str().unwrap().to_owned();
    write(&agent, "all.json", json!({"services": [{"name": "api"}, {"name": "mail"}, {"name": "web"}]}).to_string());
    let run = |command: &str, token: &str| {
        let ended = agent.cli(&["services", command, "-token", token, "all.json"]);
        let ids = agent.get("/v1/agent/services").json();
        assert!(ended.code == 0 || ended.err().contains("service \"mail\""), "{ended:?}");
        (ended.code, Vec::from_iter(ids.as_object().unwrap().keys().cloned()).join(" "))
    };
    assert_eq!(run("register", &team), (1, "api web".to_owned()));
    assert_eq!(run("register", ROOT), (0, "api mail web".to_owned()));
    assert_eq!(run("deregister", &team), (1, "mail".to_owned()));
    assert_eq!(run("deregister", ROOT), (0, String::new()));
    assert_eq!(run("deregister", ROOT), (0, String::new()));
}
