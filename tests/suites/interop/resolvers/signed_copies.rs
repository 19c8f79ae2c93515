//! Secondaries with signed copies of the zone, and a validating resolver that asks only them.

use std::{net::SocketAddr, path::Path};

use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    command::{RunOptions, run},
    dns::{self, QuestionOptions},
    dns_frontend::{DnsFrontend, ProgramPlace},
    environment::clean_command,
    poll::eventually,
    programs::find_program,
};

use crate::interop::resolvers::{
    expected_answers,
    secondaries::{self, SECRET, dig_at},
    unbound,
};

/// The settings of a server that lets this host transfer its zone with signatures.
pub(crate) fn settings() -> Value {
    json!({"dns_config": {
        "dnssec": {"enabled": true, "sign_transfers": true},
        "keys": {"ns2": format!("hmac-sha256:{SECRET}")},
        "transfers": {"consul": ["key:ns2", "127.0.0.0/8"]},
        "service_ttl": {"*": "1s"}, "node_ttl": "1s",
        "soa": {"refresh": 2, "retry": 1, "expire": 604_800, "min_ttl": 1},
    }})
}

/// The zone as `server` transfers it, if `dnssec-verify` finds every signature valid and the chain of NSEC records
/// complete.
pub(crate) fn verified_zone(server: SocketAddr) -> Result<String, String> {
    let zone = dig_at(server, &["consul", "AXFR", "+onesoa", "+nocmd", "+nostats", "+nocomments", "+noquestion"]);
    if !zone.contains("SOA") {
        return Err(zone);
    }
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("consul.zone");
    std::fs::write(&file, &zone).unwrap();
    let mut verify = clean_command(find_program("dnssec-verify"));
    let ended = run(verify.args(["-o", "consul"]).arg(&file), &RunOptions::default()).unwrap();
    if ended.code == 0 { Ok(zone) } else { Err(format!("{}{}", ended.out(), ended.err())) }
}

/// The zone's KSK, as a trust anchor.
pub(crate) fn trust_anchor(server: SocketAddr) -> String {
    eventually("the zone has keys", || {
        let keys = dig_at(server, &["consul", "DNSKEY", "+short", "+nosplit"]);
        keys.lines().find(|key| key.starts_with("257 ")).map(str::to_owned).ok_or(keys)
    })
}

/// The arguments of a Knot that copies the zone from any of these servers.
pub(crate) fn knot(place: &ProgramPlace<'_>, primaries: &[SocketAddr]) -> Vec<String> {
    let directory = place.directory.display();
    let remote =
        |(at, server): (usize, &SocketAddr)| format!("  - id: u{at}\n    address: {}@{}\n", server.ip(), server.port());
    let remotes: String = primaries.iter().enumerate().map(remote).collect();
    let ids: Vec<String> = (0..primaries.len()).map(|at| format!("u{at}")).collect();
    let text = format!(
        "server:\n  listen: 127.0.0.1@{}\n  rundir: \"{directory}\"\ndatabase:\n  storage: \"{directory}\"\n\
         template:\n  - id: default\n    storage: \"{directory}\"\nlog:\n  - target: stderr\n    any: info\n\
         remote:\n{remotes}acl:\n  - id: all\n    address: 127.0.0.0/8\n    action: [notify, transfer]\n\
         zone:\n  - domain: consul\n    master: [{}]\n    acl: all\n    refresh-min-interval: 2\n    \
         refresh-max-interval: 2\n",
        place.port(),
        ids.join(", "),
    );
    vec!["-c".into(), place.write("knot.conf", &text)]
}

/// A resolver that validates, and asks `secondary` for the zone.
pub(crate) fn validator(unbound: &Path, secondary: SocketAddr, anchor: &str) -> DnsFrontend {
    let more = format!("module-config: \"validator iterator\"\ntrust-anchor: \"consul. DNSKEY {anchor}\"");
    let stub =
        format!("stub-zone:\n name: consul\n stub-addr: {}@{}\n stub-prime: no\n", secondary.ip(), secondary.port());
    DnsFrontend::start(unbound, |place| unbound::arrange_validator(place, &more, &stub))
}

/// The response code and the records that the resolver vouches for.
fn validated(resolver: &DnsFrontend, question: &str) -> Result<String, String> {
    let options = QuestionOptions { edns: Some(1232), authentic: true, ..QuestionOptions::default() };
    let reply = resolver.ask_with(question, &options);
    let mut lines: Vec<String> =
        dns::lines(&reply.answers).iter().map(|line| expected_answers::without_ttl(line)).collect();
    lines.sort();
    let said = [expected_answers::code(&reply)].into_iter().chain(lines).collect::<Vec<_>>().join("; ");
    if reply.metadata.authentic_data { Ok(said) } else { Err(format!("not validated: {said}")) }
}

fn register(agent: &TestAgent, node: &str, address: &str, service: &Value) {
    agent.put_ok("/v1/catalog/register", &json!({"Node": node, "Address": address, "Service": service}));
}

#[test]
#[ignore = "needs knotd, named, unbound, dig and dnssec-verify"]
fn a_validating_resolver_believes_secondaries() {
    let [knotd, bind, unbound] = ["knotd", "named", "unbound"].map(find_program);
    let data = tempfile::tempdir().unwrap();
    let builder = AgentBuilder::server(data.path()).config(settings());
    let mut agent = builder.start();
    let meta = json!({"a": "b", "dns-publish": "a"});
    register(&agent, "n1", "10.0.0.1", &json!({"Service": "web", "Port": 80, "Tags": ["v1"], "Meta": meta}));
    register(&agent, "n2", "10.0.0.2", &json!({"Service": "db", "Port": 81, "Address": "db.example"}));
    let usher = SocketAddr::from(([127, 0, 0, 1], agent.ports.dns));
    let anchor = trust_anchor(usher);
    eventually("a signed zone", || match verified_zone(usher)? {
        zone if zone.contains("web.service.consul.") && zone.contains("db.service.consul.") => Ok(()),
        zone => Err(zone),
    });
    let fronts = [
        DnsFrontend::start(&knotd, |place| secondaries::knot(place, agent.ports.dns)),
        DnsFrontend::start(&bind, |place| secondaries::named(place, agent.ports.dns)),
    ];
    let follow = |question: &str, want: &str| {
        for front in &fronts {
            // Each question has a resolver of its own, since one that has asked in vain remembers that.
            eventually(&format!("{front:?}: {question}"), || {
                match validated(&validator(&unbound, front.address, &anchor), question)? {
                    said if said == want => Ok(()),
                    said => Err(said),
                }
            });
        }
    };
    follow("web.service.consul A", "NOERROR; web.service.consul. A 10.0.0.1");
    for front in &fronts {
        let resolver = validator(&unbound, front.address, &anchor);
        for (question, want) in [
            ("web.service.consul SRV", "NOERROR; web.service.consul. SRV 1 1 80 n1.node.dc1.consul."),
            ("v1.web.service.dc1.consul A", "NOERROR; v1.web.service.dc1.consul. A 10.0.0.1"),
            ("_db._tcp.service.consul SRV", "NOERROR; _db._tcp.service.consul. SRV 1 1 81 db.example."),
            ("web.service.consul AAAA", "NOERROR"),
            ("service.consul A", "NOERROR"),
            ("nobody.service.consul A", "NXDOMAIN"),
            ("x.y.z.consul A", "NXDOMAIN"),
            ("*.service.consul A", "NXDOMAIN"),
            ("x.web.service.consul TXT", "NXDOMAIN"),
        ] {
            assert_eq!(validated(&resolver, question).as_deref(), Ok(want), "{front:?}: {question}");
        }
    }
    // A change arrives as a difference, and takes the place of a proof that there is no such name.
    register(&agent, "n3", "10.0.0.3", &json!({"Service": "nobody", "Port": 80}));
    follow("nobody.service.consul A", "NOERROR; nobody.service.consul. A 10.0.0.3");
    agent.put_ok("/v1/catalog/deregister", &json!({"Node": "n1"}));
    follow("web.service.consul A", "NXDOMAIN");
    // Another algorithm brings other keys, beside those that resolvers trust. BIND avoids a primary that has refused a
    // connection for ten minutes, unless that sends a NOTIFY.
    let ports = agent.ports;
    agent.kill();
    let notified = fronts.each_ref().map(|front| front.address.to_string());
    let ed25519 = json!({"dns_config": {"dnssec": {"algorithm": "ed25519"}, "notify": notified}});
    let _agent = builder.config(ed25519).ports(ports).start();
    for front in &fronts {
        eventually(&format!("{front:?} has the new keys"), || match verified_zone(front.address)? {
            zone if zone.contains("DNSKEY\t257 3 15") && zone.contains("DNSKEY\t257 3 13") => Ok(()),
            zone => Err(zone),
        });
    }
    follow("nobody.service.consul A", "NOERROR; nobody.service.consul. A 10.0.0.3");
    follow("web.service.consul A", "NXDOMAIN");
}
