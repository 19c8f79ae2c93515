//! Knot Resolver, which forwards the zone to Usher by a policy.

use usher_tests::{
    agent::AgentBuilder,
    dns_frontend::{DnsFrontend, ProgramPlace},
    programs::find_program,
};

use crate::interop::resolvers::{documented_configs, expected_answers};

fn arrange(place: &ProgramPlace<'_>, zones: &str) -> Vec<String> {
    let text = format!(
        "net.listen('127.0.0.1', {port}, {{ kind = 'dns' }})
        net.ipv6 = false
        trust_anchors.remove('.')
        cache.size = 10 * MB
        {zones}",
        port = place.port(),
    );
    let file = place.write("kresd.conf", &text);
    vec!["--noninteractive".into(), "--config".into(), file, place.directory.display().to_string()]
}

fn zones(usher: u16) -> String {
    let zones = expected_answers::ZONES.map(|zone| format!("'{zone}'")).join(", ");
    format!(
        "policy.add(policy.suffix(policy.STUB('127.0.0.1@{usher}'), policy.todnames({{ {zones} }})))\ncache.min_ttl(0)\n"
    )
}

#[test]
#[ignore = "needs kresd"]
fn a_stub_answers_as_usher_does() {
    let kresd = find_program("kresd");
    let agent = expected_answers::agent("consul", AgentBuilder::dev().config(expected_answers::reverse()));
    let kresd = DnsFrontend::start(&kresd, |place| arrange(place, &zones(agent.ports.dns)));
    expected_answers::every_name(&kresd, "consul", &["consul"]);
    expected_answers::every_address(&kresd, "consul");
    expected_answers::news(&agent, &kresd, "consul");
    expected_answers::much(&kresd, "consul");
}

#[test]
#[ignore = "needs kresd"]
fn what_it_keeps_of_a_name_is_of_one_type() {
    let kresd = find_program("kresd");
    let agent = expected_answers::kept();
    let kresd = DnsFrontend::start(&kresd, |place| arrange(place, &zones(agent.ports.dns)));
    expected_answers::side_by_side(&kresd);
}

#[test]
#[ignore = "needs kresd"]
fn the_manual_is_right() {
    let kresd = find_program("kresd");
    let agent = expected_answers::of_the_manual();
    let settings = documented_configs::with_port("policy.add", agent.ports.dns);
    let kresd = DnsFrontend::start(&kresd, |place| arrange(place, &settings));
    expected_answers::is_found(&kresd);
}
