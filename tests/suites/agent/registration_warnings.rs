//! Names, addresses and ports that DNS cannot answer as they are meant: they are registered, with a warning for whoever
//! registers them.

use std::fs;

use serde_json::{Value, json};
#[cfg(target_os = "linux")]
use usher_tests::cluster::TestCluster;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    binary::usher,
    command::{RunOptions, run},
    environment::clean_command,
    poll::eventually,
};

const REGISTER: &str = "/v1/agent/service/register";

/// The warnings of a request that succeeds.
fn warnings(agent: &TestAgent, target: &str, body: &Value) -> String {
    let response = agent.put(target, body);
    assert_eq!(response.status, 200, "{body}: {}", response.text());
    response.header("x-usher-warning").unwrap_or_default().to_owned()
}

#[test]
fn an_ipv6_address_in_brackets_is_answered() {
    let agent = AgentBuilder::dev().start();
    let tagged =
        json!({"Name": "db", "Address": "10.0.0.1", "TaggedAddresses": {"lan_ipv6": {"Address": "[fd00::1]"}}});
    for (name, service) in [("web", json!({"Name": "web", "Address": "[fd00::1]"})), ("db", tagged)] {
        assert_eq!(warnings(&agent, REGISTER, &service), "");
        let answers = agent.dns_answers(&format!("{name}.service.consul AAAA"));
        assert_eq!(answers, [format!("{name}.service.consul. 0 AAAA fd00::1")]);
    }
    assert_eq!(agent.get("/v1/catalog/service/web").json()[0]["ServiceAddress"], "[fd00::1]");
}

#[test]
fn callers_of_the_api_and_the_log_are_warned() {
    let agent = AgentBuilder::dev().start();
    let in_catalog = |service: Value| json!({"Node": "n1", "Address": "10.0.0.1", "Service": service});
    let operation = json!({"Verb": "set", "Node": "n1", "Service": {"Service": "d", "Port": 70_000}});
    let tagged = json!({"Name": "b", "TaggedAddresses": {"wan": {"Address": "${PUBLIC_IP}"}}});
    for (target, body, expected) in [
        (REGISTER, json!({"Name": "a", "Address": "https://a.example/"}), "is a URL"),
        (REGISTER, tagged, "template that was not filled in"),
        (REGISTER, json!({"Name": "größe\n"}), r"gr\u{f6}\u{df}e\n"),
        ("/v1/catalog/register", in_catalog(json!({"Service": "c", "Port": 80_800})), "service=c port=80800"),
        ("/v1/catalog/register", json!({"Node": "n2", "Address": "db:5432"}), "node=n2 address=\"db:5432\""),
        ("/v1/txn", json!([{"Service": operation}]), "service=d port=70000"),
    ] {
        let warnings = warnings(&agent, target, &body);
        assert!(warnings.contains(expected), "{body}: {warnings}");
        agent.wait_for_output(expected.split(['\\', '"']).next().unwrap());
    }
    assert_eq!(agent.get("/v1/catalog/service/a").json()[0]["ServiceAddress"], "https://a.example/");
    assert_eq!(warnings(&agent, REGISTER, &json!({"Name": "e", "Address": "db.example", "Port": 65_535})), "");
}

#[test]
#[cfg(target_os = "linux")]
fn a_client_agent_passes_warnings_on() {
    let cluster = TestCluster::loopback().servers(1).clients(1);
    cluster.wait_until_formed();
    let body = json!({"Node": "n1", "Address": "10.0.0.1", "Service": {"Service": "web", "Port": 80_800}});
    let response = eventually("a registration", || cluster["c1"].try_send("PUT", "/v1/catalog/register", &body));
    assert!(response.header("x-usher-warning").is_some_and(|warning| warning.contains("80800")));
}

#[test]
fn commands_print_warnings() {
    let agent = AgentBuilder::dev().start();
    for more in [&[][..], &["-lease=1h", "-exec", usher().to_str().unwrap(), "version"]] {
        let ended = agent.cli(&[&["services", "register", "-name=web", "-meta=dns-label={{ id }}"], more].concat());
        assert_eq!((ended.code, ended.err().matches("is ignored").count()), (0, 1), "{ended:?}");
    }
}

#[test]
fn files_are_named_in_warnings() {
    let directory = tempfile::tempdir().unwrap();
    let services = json!([{"name": "web", "port": 80_800}, {"name": "db", "address": "postgres://db.example"}]);
    let file = directory.path().join("web.json");
    fs::write(&file, json!({"data_dir": "/nowhere", "bind_addr": "127.0.0.1", "services": services}).to_string())
        .unwrap();
    let validated = run(clean_command(usher()).arg("validate").arg(&file), &RunOptions::default()).unwrap();
    assert_eq!(validated.code, 0, "{validated:?}");
    let expected = ["web.json: Service port is not 0 to 65535", "web.json: Service address is a URL"];
    assert!(expected.iter().all(|warning| validated.err().contains(warning)), "{}", validated.err());
    let agent = AgentBuilder::dev().flag(&format!("-config-file={}", file.display())).start();
    for warning in expected {
        agent.wait_for_output(warning);
    }
}

#[test]
fn dots_in_a_name_are_warned_of_only_if_dns_does_not_find_it() {
    for (compat, name, is_found) in [
        ("rfc", "pay.api", true),
        ("rfc", "a.b.c.d.e.f.g.h.i", true),
        ("rfc", "a.b.c.d.e.f.g.h.i.j", false),
        ("consul", "pay.api", false),
    ] {
        let agent = AgentBuilder::dev().config(json!({"dns_config": {"compat": compat}})).start();
        let ended = agent.cli(&["services", "register", &format!("-name={name}")]);
        assert_eq!(ended.err().contains("will not be discoverable"), !is_found, "{compat} {name}: {ended:?}");
        assert_eq!(agent.dns_answers(&format!("{name}.service.consul A")).len(), usize::from(is_found), "{name}");
    }
}
