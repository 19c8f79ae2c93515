//! Registration from flags and files, and what the command says about it.

use std::collections::BTreeSet;

use serde_json::json;
use usher_tests::{agent::AgentBuilder, poll::eventually};

use super::safeguards::{assert_refused, run_ok};

#[test]
fn a_single_server_starts_with_both_bootstrap_flags() {
    let directory = tempfile::tempdir().unwrap();
    let agent = AgentBuilder::server(directory.path()).flag("-bootstrap").flag("-bootstrap-expect=1").start();
    assert_eq!(agent.cli(&["services", "register", "-name=web"]).out(), "Registered service: web\n");
}

#[test]
fn repeated_blocks_merge_as_those_of_two_files() {
    let blocks = r#"-hcl=
        service { name = "web" check { ttl = "1h" status = "passing" } check { ttl = "2h" status = "passing" } }
        service { name = "db" meta { a = "1" } meta { b = "2" } }
        services { name = "cache" }
        dns_config { service_ttl { web = "1s" db = "7s" } }
        dns_config { service_ttl { web = "5s" cache = "9s" } }
    "#;
    let agent = AgentBuilder::dev().flag(blocks).start();
    for (service, ttl) in [("web", 5), ("db", 7), ("cache", 9)] {
        let first_ttl = || agent.dns(&format!("{service}.service.consul A")).answers.first().map(|record| record.ttl);
        assert_eq!(eventually(service, || first_ttl().ok_or("no answer")), ttl);
    }
    assert_eq!(agent.get("/v1/agent/checks").json().as_object().unwrap().len(), 2);
    assert_eq!(agent.get("/v1/agent/service/db").json()["Meta"], json!({"a": "1", "b": "2"}));
}

#[test]
fn a_registration_names_what_it_has_replaced_and_kept() {
    let agent = AgentBuilder::dev().start();
    for (flags, message) in [
        ("-port=80 -check-ttl=1h", ""),
        ("-port=80 -check-ttl=1h", ""),
        ("-port=81 -check-ttl=1h", r#"Replaced the instance "web" of "web" (the node's address, port 80)"#),
        ("-port=81", r#"(-replace-checks removes them): ["service:web"]"#),
        ("-port=81 -replace-checks", r#"Removed checks: ["service:web"]"#),
        ("-port=81", ""),
    ] {
        let ended = agent.cli(&format!("services register -name=web {flags}").split(' ').collect::<Vec<_>>());
        assert_eq!((ended.code, ended.out().as_str()), (0, "Registered service: web\n"));
        assert!(
            ended.err().contains(message) && ended.err().is_empty() == message.is_empty(),
            "{flags}: {}",
            ended.err()
        );
    }
}

#[test]
fn an_address_or_port_that_no_client_can_use_is_refused() {
    let agent = AgentBuilder::dev().start();
    let cases = [
        ("services register -name=web -address=10.0.0.1:80", "neither an IP address nor a host name"),
        ("services register -name=web -address=${HOST_IP} -exec true", "a template that was not filled in"),
        ("services register -name=web -address=http://db", "is a URL"),
        ("services register -name=web -tagged-address=lan_ipv4=0.0.0.0:80", "one to listen on"),
        ("services register -name=web -port=-1", "not 0 to 65535"),
    ];
    assert_refused(&agent, || agent.get("/v1/agent/services").text(), &cases);
    run_ok(&agent, "services register -name=web -address=127.0.0.1 -port=0");
}

#[test]
fn dns_returns_no_address_or_port_that_no_client_can_use() {
    let agent = AgentBuilder::dev().start();
    let tagged = |tag: &str, address: &str| json!({tag: {"Address": address}});
    for (node, address, port, tagged) in [
        ("10.0.0.1", "", 80, tagged("lan_ipv6", "::")),
        ("10.0.0.9", "10.0.0.2", 80800, tagged("lan_ipv4", "0.0.0.0")),
        ("10.0.0.3", "", -1, json!({})),
        ("0.0.0.0", "", 81, json!({})),
        ("::", "", 82, json!({})),
    ] {
        let service = json!({"Service": "web", "Address": address, "Port": port, "TaggedAddresses": tagged});
        agent.put_ok("/v1/catalog/register", &json!({"Node": format!("n{port}"), "Address": node, "Service": service}));
    }
    let data = |question: &str, word: usize| {
        let answers = agent.dns_answers(question);
        BTreeSet::from_iter(answers.iter().map(|line| line.split(' ').nth_back(word).unwrap().to_owned()))
    };
    for name in ["web.service.consul", "web.instance.consul"] {
        assert_eq!(json!(data(&format!("{name} SRV"), 1)), json!(["80"]), "{name}");
        assert_eq!(json!(data(&format!("{name} A"), 0)), json!(["10.0.0.1", "10.0.0.2", "10.0.0.3"]), "{name}");
        assert_eq!(json!(data(&format!("{name} AAAA"), 0)), json!([]), "{name}");
    }
    assert_eq!(json!([data("n81.node.consul A", 0), data("n82.node.consul AAAA", 0)]), json!([[], []]));
    assert_eq!(agent.get("/v1/health/service/web?passing").json().as_array().unwrap().len(), 5);
}

#[test]
fn a_short_name_may_have_a_tag() {
    let agent = AgentBuilder::dev().start();
    run_ok(&agent, "services register -name=search -tag=v2 -tag=1.2.3");
    run_ok(&agent, "services register -name=pay.api");
    for (name, is_service) in [("v2.search", true), ("Pay.API", true), ("v2.search.", false), ("v2.research", false)] {
        assert_eq!(agent.cli(&["dns", "explain", "-fail", name]).code == 0, is_service, "{name}");
    }
    assert!(run_ok(&agent, "dns explain 1.2.3.search").contains("1.2.3.search.service.consul"));
    assert!(!run_ok(&agent, "dns explain team.example.search").contains("search.service.consul"));
}

#[test]
fn slips_in_flags_are_explained() {
    let agent = AgentBuilder::dev().start();
    for (flags, code, message) in [
        ("-name=a -tag=v1,blue", 0, "\"v1,blue\" is one tag. For several, repeat -tag.\n"),
        ("-name=b -tag=traefik.http.routers.b.entrypoints=web,websecure", 0, ""),
        ("-exec server -name=c", 1, "Service registration requires -name before -exec."),
    ] {
        let ended = agent.cli(&Vec::from_iter(["services", "register"].into_iter().chain(flags.split(' '))));
        let is_told = ended.err().starts_with(message) && ended.err().is_empty() == message.is_empty();
        assert!(ended.code == code && is_told, "{flags}: {ended:?}");
    }
}
