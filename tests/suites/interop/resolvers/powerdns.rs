//! PowerDNS Recursor, which queries the zone's authoritative server label by label.

use usher_tests::{
    agent::AgentBuilder,
    dns_frontend::{DnsFrontend, ProgramPlace},
    programs::find_program,
};

use crate::interop::resolvers::{documented_configs, expected_answers};

fn arrange(place: &ProgramPlace<'_>, zones: &str) -> Vec<String> {
    let text = format!(
        "local-address=127.0.0.1\nlocal-port={port}\nsocket-dir={directory}\ndaemon=no\n\
         disable-syslog=yes\nloglevel=4\n\
         threads=1\nsecurity-poll-suffix=\ndnssec=off\nqname-minimization=yes\n{zones}",
        port = place.port(),
        directory = place.directory.display(),
    );
    place.write("recursor.conf", &text);
    vec![format!("--config-dir={}", place.directory.display())]
}

fn zones(usher: u16) -> String {
    let zones = expected_answers::ZONES.map(|zone| format!("{zone}=127.0.0.1:{usher}")).join(", ");
    format!("forward-zones={zones}\ndont-query=\nserve-rfc1918=no\nminimum-ttl-override=0\n")
}

#[test]
#[ignore = "needs pdns_recursor"]
fn a_forward_zone_answers_as_usher_does() {
    let recursor = find_program("pdns_recursor");
    let agent = expected_answers::agent("consul", AgentBuilder::dev().config(expected_answers::reverse()));
    let recursor = DnsFrontend::start(&recursor, |place| arrange(place, &zones(agent.ports.dns)));
    expected_answers::every_name(&recursor, "consul", &["consul"]);
    expected_answers::every_address(&recursor, "consul");
    expected_answers::news(&agent, &recursor, "consul");
    expected_answers::much(&recursor, "consul");
}

#[test]
#[ignore = "needs pdns_recursor"]
fn what_it_keeps_of_a_name_is_of_one_type() {
    let recursor = find_program("pdns_recursor");
    let agent = expected_answers::kept();
    let recursor = DnsFrontend::start(&recursor, |place| arrange(place, &zones(agent.ports.dns)));
    expected_answers::side_by_side(&recursor);
}

#[test]
#[ignore = "needs pdns_recursor"]
fn the_manual_is_right() {
    let recursor = find_program("pdns_recursor");
    let agent = expected_answers::of_the_manual();
    let settings = documented_configs::with_port("forward-zones=", agent.ports.dns);
    let recursor = DnsFrontend::start(&recursor, |place| arrange(place, &settings));
    expected_answers::is_found(&recursor);
}
