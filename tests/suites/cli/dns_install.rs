//! `usher dns install` and `uninstall`, as far as they do not depend on the host. Every command here is a dry run: `hosts`
//! has the tests that change a resolver.

use serde_json::json;
use usher_tests::agent::AgentBuilder;

#[test]
fn the_route_comes_from_the_agent_and_from_flags() {
    let agent = AgentBuilder::dev().config(json!({"domain": "corp", "alt_domain": "other.test"})).start();
    let port = agent.ports.dns;
    let table: [(&[&str], String); 4] = [
        (&[], format!("corp, other.test to 127.0.0.1:{port}")),
        (&["-dns-port=53"], "corp, other.test to 127.0.0.1:53".to_owned()),
        (
            &["-domain=A.", "-domain=a", "-reverse-zone=10.in-addr.arpa"],
            format!("a, 10.in-addr.arpa to 127.0.0.1:{port}"),
        ),
        (&["-domain=a", "-dns-port=1", "-dns-address=::1", "-http-addr=127.0.0.1:1"], "a to [::1]:1".to_owned()),
    ];
    for (flags, route) in table {
        let ended = agent.cli(&[&["dns", "install", "-dry-run"], flags].concat());
        assert!(ended.out().starts_with(&format!("Route: {route}\n")), "{}{}", ended.out(), ended.err());
    }
    let ended = agent.cli(&["dns", "uninstall", "-dry-run"]);
    assert!(ended.code == 0 && ended.out().contains("nothing has been changed"), "{}", ended.err());
}

#[test]
fn bad_input_is_refused_before_any_plan() {
    let agent = AgentBuilder::dev().start();
    let table = [
        ("-domain=.", "is not a domain"),
        ("-domain=../hosts", "is not a domain"),
        ("-domain=a\nserver=192.0.2.1", "is not a domain"),
        ("-reverse-zone=10.0.0.0/8", "such as 10.in-addr.arpa"),
        ("-dns-port=0", "-dns-port"),
        ("-dns-address=0.0.0.0", "not the address of one host"),
        ("-http-addr=127.0.0.1:1", "-domain=consul -dns-port=8600"),
        ("consul", "consul"),
    ];
    for (flag, expected) in table {
        let ended = agent.cli(&["dns", "install", "-dry-run", flag]);
        assert!(ended.code == 1 && ended.out().is_empty() && ended.err().contains(expected), "{flag}: {}", ended.err());
    }
}

#[test]
fn of_a_delegated_domain_only_the_cuts_are_routed() {
    let cuts = json!({"zone_cuts": ["Service.corp.example.", "dc1.corp.example", "10.in-addr.arpa"]});
    let agent = AgentBuilder::dev()
        .config(json!({"domain": "corp.example", "alt_domain": "consul", "dns_config": cuts}))
        .start();
    let output = agent.cli(&["dns", "install", "-dry-run"]).out();
    assert!(output.starts_with("Route: service.corp.example, dc1.corp.example, consul to "), "{output}");
}
