//! Commands with difficult input: line ends in variables and base64, escape sequences in names, and legitimately empty
//! responses.

use std::fs;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::json;
#[cfg(target_os = "linux")]
use usher_tests::cluster::{HostRole, TestCluster};
use usher_tests::{
    agent::AgentBuilder,
    binary::usher,
    command::{RunOptions, run},
    environment::clean_command,
    http::Request,
};

#[test]
fn line_ends_behind_variables_do_not_count() {
    let agent = AgentBuilder::dev().start();
    let mut command = clean_command(usher());
    command.args(["catalog", "services"]).env("CONSUL_HTTP_ADDR", format!("127.0.0.1:{}\r\n", agent.ports.http));
    let ended = run(command.env("CONSUL_HTTP_TOKEN", "11111111-2222-3333-4444-555555555555\n"), &RunOptions::default());
    let ended = ended.unwrap();
    assert_eq!((ended.code, ended.out().trim()), (0, "consul"), "{}", ended.err());
}

#[test]
fn base64_may_have_line_ends() {
    let key = BASE64_STANDARD.encode([7; 32]);
    let agent = AgentBuilder::dev().config(json!({"encrypt": format!("{}\n{}\r\n", &key[..20], &key[20..])})).start();
    let value = BASE64_STANDARD.encode("long");
    let keys = json!([{"key": "a", "flags": 0, "value": format!("{}\n{}\n", &value[..4], &value[4..])}]);
    fs::write(agent.directory().join("keys.json"), keys.to_string()).unwrap();
    let imported = agent.cli(&["kv", "import", "@keys.json"]);
    assert_eq!(imported.code, 0, "{imported:?}");
    assert_eq!(agent.get("/v1/kv/a?raw").text(), "long");
}

#[test]
fn names_and_texts_do_not_control_the_terminal() {
    let agent = AgentBuilder::dev().start();
    let text = "x\u{1b}]0;owned\u{7}";
    let check = json!({"Name": "c", "CheckID": "c", "Status": "critical", "Output": text, "Notes": text});
    let service = json!({"Service": "web", "Tags": [text], "Port": 1, "Meta": {"m": text}});
    let node =
        json!({"Node": "n1", "Address": "10.0.0.1", "NodeMeta": {"m": text}, "Service": service, "Check": check});
    agent.put_ok("/v1/catalog/register", &node);
    let put = Request::new("PUT", "/v1/kv/k%1B%5D0;owned%07").body(text);
    assert_eq!(agent.http().send(&put).unwrap().status, 200);
    for words in [
        &["catalog", "nodes", "-detailed"][..],
        &["catalog", "services", "-tags"],
        &["kv", "get", "-keys"],
        &["kv", "get", "-recurse"],
        &["kv", "get", "-recurse", "-detailed"],
        &["dns", "explain", "web.service.consul"],
    ] {
        let ended = agent.cli(words);
        let told = ended.out() + &ended.err();
        assert!(!told.contains('\u{1b}') && !told.contains('\u{7}'), "{words:?}: {told:?}");
    }
    assert!(agent.cli(&["kv", "get", "-keys"]).out().contains("k\\u001b]0;owned\\u0007"));
    assert_eq!(agent.cli(&["kv", "get", "k\u{1b}]0;owned\u{7}"]).out(), format!("{text}\n"), "a value stays as it is");
}

#[test]
fn commands_know_what_is_meant() {
    let agent = AgentBuilder::dev().start();
    assert_eq!(agent.cli(&["services", "register", "-name=web", "-port=80"]).code, 0);
    let explained = agent.cli(&["dns", "explain", "web"]).out();
    assert!(explained.starts_with("Query:     web.service.consul. A\n"), "{explained}");
    let removed = agent.cli(&["services", "deregister", "-id=wbe"]);
    assert!(removed.code == 0 && removed.err().contains("no service \"wbe\""), "{removed:?}");
    assert_eq!(agent.cli(&["services", "deregister", "-id=web"]).err(), "");
}

#[test]
fn a_client_agent_without_servers_says_so() {
    let directory = tempfile::tempdir().unwrap();
    let builder = AgentBuilder::server(directory.path()).flag("-server=false").flag("-bootstrap-expect=0");
    let agent = builder.config(json!({"performance": {"rpc_hold_timeout": "100ms"}})).spawn();
    agent.wait_for_output("Usher agent running!");
    let registered = agent.cli(&["services", "register", "-name=web"]);
    assert!(registered.err().contains("retry_join"), "{registered:?}");
    agent.wait_for_output("Set the addresses of servers in retry_join (-retry-join)");
}

#[test]
fn the_primary_datacenter_is_shown_as_configured() {
    for (settings, expected) in [(json!({}), "dc1"), (json!({"primary_datacenter": "DC9"}), "dc9")] {
        let agent = AgentBuilder::dev().config(settings).start();
        assert_eq!(agent.get("/v1/agent/self").json()["DebugConfig"]["PrimaryDatacenter"], expected);
    }
}

#[test]
#[cfg(target_os = "linux")]
fn blanks_around_an_address_to_join_do_not_count() {
    let mut cluster = TestCluster::loopback().servers(1);
    let server = cluster.address("s1");
    cluster.add("c1", HostRole::Client, json!({"retry_join": [format!(" {server} \n")]}));
    cluster.wait_until_formed();
}

#[test]
fn definitions_are_read_from_standard_input() {
    let agent = AgentBuilder::dev().start();
    let run = |command: &str, input: &str| agent.cli_with_input(&["services", command, "-"], input);
    assert_eq!(run("register", r#" {"service": {"name": "api"}}"#).out(), "Registered service: api\n");
    assert_eq!(run("register", r#"service { name = "web" }"#).out(), "Registered service: web\n");
    assert_eq!(run("deregister", r#"service { name = "api" }"#).out(), "Deregistered service: api\n");
    for (input, reason) in [("", "has no service definition"), ("{\n,", "standard input:2:")] {
        let refused = run("register", input);
        assert!(refused.code == 1 && refused.err().contains(reason), "{refused:?}");
    }
}
