//! BIND as a resolver, with Usher as the zone's authoritative server (`static-stub`) or as a forwarder.

use serde_json::json;
use usher_tests::{
    agent::AgentBuilder,
    dns_frontend::{DnsFrontend, ProgramPlace, address_with_port},
    ports::Ports,
    programs::find_program,
};

use crate::interop::resolvers::{documented_configs, expected_answers};

/// Names with a missing parent. BIND queries for the parent alone and then omits its SOA from the response.
const TWO_LABELS_DOWN: [&str; 2] = ["web.service.dc2.consul A", "x.y.consul A"];

/// Options of every BIND in these tests. It queries other servers at `port`.
pub(crate) fn options(place: &ProgramPlace<'_>, port: u16) -> String {
    format!(
        "port {port};
        directory \"{}\";
        pid-file none;
        session-keyfile none;
        lock-file none;
        listen-on port {} {{ {}; }};
        listen-on-v6 {{ none; }};
        allow-query {{ any; }};
        dnssec-validation no;
        empty-zones-enable no;",
        place.directory.display(),
        place.port(),
        place.address.ip(),
    )
}

/// Writes the configuration and returns the arguments: in the foreground, with the log on the output.
pub(crate) fn arguments(place: &ProgramPlace<'_>, text: &str) -> Vec<String> {
    let file = place.write("named.conf", text);
    ["-g", "-4", "-n", "1", "-c", &file].map(str::to_owned).to_vec()
}

/// A resolver that queries all name servers at `port` instead of 53.
pub(crate) fn resolver(place: &ProgramPlace<'_>, port: u16, zones: &str) -> Vec<String> {
    arguments(place, &resolving(place, port, zones))
}

/// The same with DNSSEC validation.
pub(crate) fn validator(place: &ProgramPlace<'_>, port: u16, zones: &str) -> Vec<String> {
    let text = resolving(place, port, zones).replace("dnssec-validation no", "dnssec-validation yes");
    arguments(place, &text)
}

fn resolving(place: &ProgramPlace<'_>, port: u16, zones: &str) -> String {
    format!(
        "options {{
            {}
            recursion yes;
            allow-recursion {{ any; }};
            qname-minimization strict;
        }};
        controls {{ }};
        {zones}",
        options(place, port)
    )
}

#[test]
#[ignore = "needs named"]
fn a_static_stub_answers_as_usher_does() {
    let named = find_program("named");
    // A static-stub zone contains only addresses. BIND queries them at the port configured for DNS.
    let ports = Ports::free();
    let usher = address_with_port(ports.dns);
    let settings = json!({"addresses": {"dns": usher.to_string()}});
    let agent = expected_answers::agent(
        "consul",
        AgentBuilder::dev().config(expected_answers::reverse()).config(settings).ports(ports),
    );
    let stub = |name: &str| format!("zone \"{name}\" {{ type static-stub; server-addresses {{ {usher}; }}; }};\n");
    let zones = expected_answers::ZONES.map(stub).concat();
    let named = DnsFrontend::start(&named, |place| resolver(place, ports.dns, &zones));
    expected_answers::every_name_but(&named, "consul", &["consul"], &TWO_LABELS_DOWN);
    expected_answers::every_address(&named, "consul");
    expected_answers::news(&agent, &named, "consul");
    expected_answers::much(&named, "consul");
}

/// Zones that are forwarded to Usher at this port.
fn forwarded(port: u16) -> String {
    let forward = |name: &str| {
        format!("zone \"{name}\" {{ type forward; forward only; forwarders {{ 127.0.0.1 port {port}; }}; }};\n")
    };
    expected_answers::ZONES.map(forward).concat()
}

#[test]
#[ignore = "needs named"]
fn it_forwards_the_zone() {
    let named = find_program("named");
    let agent = expected_answers::agent("consul", AgentBuilder::dev().config(expected_answers::reverse()));
    let named = DnsFrontend::start(&named, |place| resolver(place, place.port(), &forwarded(agent.ports.dns)));
    expected_answers::every_name(&named, "consul", &["consul"]);
    expected_answers::every_address(&named, "consul");
    expected_answers::news(&agent, &named, "consul");
    expected_answers::much(&named, "consul");
}

#[test]
#[ignore = "needs named"]
fn what_it_keeps_of_a_name_is_of_one_type() {
    let named = find_program("named");
    let agent = expected_answers::kept();
    let named = DnsFrontend::start(&named, |place| resolver(place, place.port(), &forwarded(agent.ports.dns)));
    expected_answers::side_by_side(&named);
}

#[test]
#[ignore = "needs named"]
fn the_manual_is_right() {
    let named = find_program("named");
    let agent = expected_answers::of_the_manual();
    let zones = documented_configs::with_port("zone \"consul\"", agent.ports.dns);
    let named = DnsFrontend::start(&named, |place| resolver(place, place.port(), &zones));
    expected_answers::is_found(&named);
}
