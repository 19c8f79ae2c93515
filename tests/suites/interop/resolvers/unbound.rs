//! Unbound with its strictest settings: QNAME minimization, random letter case, and no names below one that does not
//! exist.

use std::net::Ipv4Addr;

use serde_json::json;
use usher_tests::{
    agent::AgentBuilder,
    backends::dns::DnsBackend,
    dns,
    dns_frontend::{DnsFrontend, ProgramPlace},
    programs::find_program,
};

use crate::interop::resolvers::{documented_configs, expected_answers};

/// Starts Unbound with these zones and additional settings.
fn unbound(more: &str, zones: &str) -> DnsFrontend {
    DnsFrontend::start(&find_program("unbound"), |place| arrange(place, more, zones))
}

/// Writes its configuration and returns its arguments.
pub(crate) fn arrange(place: &ProgramPlace<'_>, more: &str, zones: &str) -> Vec<String> {
    arrange_validator(place, &format!("domain-insecure: consul\n{more}"), zones)
}

/// The same with DNSSEC validation below `consul`.
pub(crate) fn arrange_validator(place: &ProgramPlace<'_>, more: &str, zones: &str) -> Vec<String> {
    let port = place.port();
    let text = format!(
        "server:
            interface: 127.0.0.1
            port: {port}
            do-ip6: no
            do-daemonize: no
            chroot: \"\"
            username: \"\"
            directory: \"{directory}\"
            pidfile: \"\"
            use-syslog: no
            logfile: \"\"
            verbosity: 1
            num-threads: 1
            do-not-query-localhost: no
            domain-insecure: example
            domain-insecure: in-addr.arpa
            domain-insecure: ip6.arpa
            local-zone: 8.b.d.0.1.0.0.2.ip6.arpa. nodefault
            local-zone: 10.in-addr.arpa. nodefault
            qname-minimisation: yes
            qname-minimisation-strict: yes
            harden-below-nxdomain: yes
            harden-referral-path: yes
            use-caps-for-id: yes
            ede: yes
            {more}
        remote-control:
            control-enable: no
{zones}",
        directory = place.directory.display(),
    );
    vec!["-d".into(), "-c".into(), place.write("unbound.conf", &text)]
}

/// Stub zones at Usher's port. All other names go there as well, and are refused, so that no root server is queried.
pub(super) fn only_usher(port: u16) -> String {
    format!("{}forward-zone:\n name: .\n forward-addr: 127.0.0.1@{port}\n", stubs(port))
}

fn stubs(port: u16) -> String {
    let stub = |name: &str| format!("stub-zone:\n name: {name}\n stub-addr: 127.0.0.1@{port}\n stub-prime: no\n");
    expected_answers::ZONES.map(stub).concat()
}

#[test]
#[ignore = "needs unbound"]
fn a_stub_zone_answers_as_usher_does() {
    let agent = expected_answers::agent("consul", AgentBuilder::dev().config(expected_answers::reverse()));
    let unbound = unbound("", &stubs(agent.ports.dns));
    expected_answers::every_name(&unbound, "consul", &["consul"]);
    expected_answers::every_address(&unbound, "consul");
    expected_answers::news(&agent, &unbound, "consul");
    expected_answers::much(&unbound, "consul");
}

#[test]
#[ignore = "needs unbound"]
fn a_forward_zone_answers_as_usher_does() {
    let agent = expected_answers::agent("consul", AgentBuilder::dev().config(expected_answers::reverse()));
    let forward = |name: &str| format!("forward-zone:\n name: {name}\n forward-addr: 127.0.0.1@{}\n", agent.ports.dns);
    let unbound = unbound("", &expected_answers::ZONES.map(forward).concat());
    expected_answers::every_name(&unbound, "consul", &["consul"]);
    expected_answers::every_address(&unbound, "consul");
    expected_answers::news(&agent, &unbound, "consul");
    expected_answers::much(&unbound, "consul");
}

#[test]
#[ignore = "needs unbound"]
fn the_manual_is_right() {
    let agent = expected_answers::of_the_manual();
    let unbound = unbound("", &documented_configs::with_port("stub-zone:", agent.ports.dns));
    expected_answers::is_found(&unbound);
}

/// Unbound asks for an address first, whatever the client asks for, and would follow an alias.
#[test]
#[ignore = "needs unbound"]
fn services_at_external_hosts_have_all_their_records() {
    let world = DnsBackend::start();
    world.set("db.example", &[Ipv4Addr::new(192, 0, 2, 7)]);
    let world_port = world.udp().address().port();
    let resolvers = json!({"dns_config": {"host_resolvers": [format!("127.0.0.1:{world_port}")]}});
    let agent = AgentBuilder::dev().config(resolvers).start();
    for (name, host) in [("orders", "db.example"), ("lost", "nowhere.example")] {
        let service = json!({"Name": name, "Address": host, "Port": 5432, "Meta": {"engine": "postgres", "dns-publish": "engine"}});
        agent.put_ok("/v1/agent/service/register", &service);
    }
    let zones =
        format!("{}forward-zone:\n name: example\n forward-addr: 127.0.0.1@{world_port}\n", stubs(agent.ports.dns));
    let unbound = unbound("", &zones);
    let answers = |question: &str| dns::lines(&unbound.ask(question).answers);
    for _ in 0..2 {
        assert_eq!(answers("orders.service.consul SRV"), ["orders.service.consul. 0 SRV 1 1 5432 db.example."]);
        assert_eq!(answers("orders.service.consul A"), ["orders.service.consul. 0 A 192.0.2.7"]);
        assert_eq!(answers("orders.service.consul TXT"), ["orders.service.consul. 0 TXT \"engine=postgres\""]);
        assert!(answers("orders.service.consul AAAA").is_empty());
    }
    // Unbound finds out about hosts that Usher cannot resolve.
    let lost = unbound.ask("lost.service.consul A");
    assert_eq!(expected_answers::code(&lost), "NXDOMAIN");
    assert_eq!(dns::lines(&lost.answers), ["lost.service.consul. 0 CNAME nowhere.example."]);
}

#[test]
#[ignore = "needs unbound"]
fn a_stub_zone_asked_over_tcp_alone() {
    let agent = expected_answers::agent("consul", AgentBuilder::dev().config(expected_answers::reverse()));
    let unbound = unbound("tcp-upstream: yes", &stubs(agent.ports.dns));
    expected_answers::every_name(&unbound, "consul", &["consul"]);
    expected_answers::news(&agent, &unbound, "consul");
    expected_answers::much(&unbound, "consul");
}

#[test]
#[ignore = "needs unbound"]
fn what_it_keeps_of_a_name_is_of_one_type() {
    let agent = expected_answers::kept();
    let unbound = unbound("", &stubs(agent.ports.dns));
    expected_answers::side_by_side(&unbound);
}
