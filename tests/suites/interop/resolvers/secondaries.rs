//! Secondaries that transfer Usher's zones: Knot, NSD, BIND and PowerDNS.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr},
};

use rand::{RngExt as _, rngs::StdRng};
use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    command::{RunOptions, run},
    dns::{QuestionOptions, ask_at, extended_error},
    dns_frontend::{DnsFrontend, ProgramPlace},
    environment::clean_command,
    poll::{MAX_WAIT, eventually},
    programs::find_program,
    seed,
};

use crate::interop::resolvers::{bind, documented_configs};

pub(crate) const SECRET: &str = "bmV2ZXIgdG8gYmUgdG9sZCB0byBhbnlib2R5ISEhISE=";
/// Operations per transaction.
const TOGETHER: usize = 100;

pub(crate) fn knot(place: &ProgramPlace<'_>, usher: u16) -> Vec<String> {
    let directory = place.directory.display();
    let text = format!(
        "server:\n  listen: 127.0.0.1@{port}\n  rundir: \"{directory}\"\ndatabase:\n  storage: \"{directory}\"\n\
         template:\n  - id: default\n    storage: \"{directory}\"\nlog:\n  - target: stderr\n    any: info\n\
         acl:\n  - id: others\n    address: 127.0.0.1\n    action: transfer\n{}",
        // The test reads the copy by a transfer of its own.
        documented_configs::secondary("remote:", usher, SECRET).replace("acl: [usher]", "acl: [usher, others]"),
        port = place.port(),
    );
    vec!["-c".into(), place.write("knot.conf", &text)]
}

fn nsd(place: &ProgramPlace<'_>, usher: u16) -> Vec<String> {
    let directory = place.directory.display();
    let text = format!(
        "server:\n  ip-address: 127.0.0.1@{port}\n  username: \"\"\n  chroot: \"\"\n  \
         zonesdir: \"{directory}\"\n  database: \"\"\n  \
         pidfile: \"\"\n  xfrdfile: \"{directory}/xfrd\"\n  xfrdir: \"{directory}\"\n  \
         zonelistfile: \"{directory}/zones\"\n  \
         server-count: 1\n  verbosity: 2\nremote-control:\n  control-enable: no\n{}    provide-xfr: 127.0.0.1 NOKEY\n",
        documented_configs::secondary("request-xfr:", usher, SECRET),
        port = place.port(),
    );
    vec!["-d".into(), "-c".into(), place.write("nsd.conf", &text)]
}

pub(crate) fn named(place: &ProgramPlace<'_>, usher: u16) -> Vec<String> {
    let text = format!(
        "options {{ {} recursion no; notify no; allow-transfer {{ any; }}; }}; controls {{ }};\n{}",
        bind::options(place, place.port()),
        documented_configs::secondary("type secondary", usher, SECRET),
    );
    bind::arguments(place, &text)
}

fn powerdns(place: &ProgramPlace<'_>, usher: u16) -> Vec<String> {
    let directory = place.directory.display();
    let zone = documented_configs::secondary("zone \"consul\" { type slave", usher, SECRET);
    let zones = place.write("zones.conf", &format!("options {{ directory \"{directory}\"; }};\n{zone}"));
    let text = format!(
        "launch=bind\nbind-config={zones}\nslave=yes\nslave-cycle-interval=1\nlocal-address=127.0.0.1\nlocal-port={}\n\
         socket-dir={directory}\nallow-axfr-ips=127.0.0.0/8\nallow-notify-from=127.0.0.0/8\ndaemon=no\nguardian=no\n\
         cache-ttl=0\nquery-cache-ttl=0\nnegquery-cache-ttl=0\n",
        place.port(),
    );
    place.write("pdns.conf", &text);
    vec![format!("--config-dir={directory}")]
}

/// The name of a program, and the function that writes its configuration and returns its arguments.
type Secondary = (&'static str, fn(&ProgramPlace<'_>, u16) -> Vec<String>);
const SECONDARIES: [Secondary; 4] = [("knotd", knot), ("nsd", nsd), ("named", named), ("pdns_server", powerdns)];

/// An agent that allows this host to transfer its zone, with and without a key.
fn primary() -> TestAgent {
    let dns = json!({
        "keys": {"ns2": format!("hmac-sha256:{SECRET}")},
        "transfers": {"consul": ["key:ns2", "127.0.0.0/8"]},
        "service_ttl": {"*": "1s"}, "node_ttl": "1s",
        "soa": {"refresh": 2, "retry": 1, "expire": 604_800, "min_ttl": 1},
    });
    AgentBuilder::dev().config(json!({"dns_config": dns})).start()
}

fn dig(port: u16, words: &[&str]) -> String {
    dig_at((Ipv4Addr::LOCALHOST, port).into(), words)
}

pub(crate) fn dig_at(server: SocketAddr, words: &[&str]) -> String {
    let mut dig = clean_command(find_program("dig"));
    dig.arg(format!("@{}", server.ip())).args(["-p", &server.port().to_string(), "+tries=1", "+time=5"]).args(words);
    run(&mut dig, &RunOptions::default()).expect("dig").out()
}

/// All records of a zone as lines, without the SOA.
pub(crate) type ZoneLines = BTreeSet<String>;

fn zone(port: u16) -> (ZoneLines, Option<u32>) {
    zone_at((Ipv4Addr::LOCALHOST, port).into())
}

/// Transfers the zone from a server. Returns the records and the serial.
pub(crate) fn zone_at(server: SocketAddr) -> (ZoneLines, Option<u32>) {
    let said = dig_at(server, &["consul", "AXFR", "+onesoa", "+noall", "+answer"]);
    let lines = said.lines().filter(|line| !line.starts_with(';') && !line.is_empty());
    let lines: BTreeSet<String> = lines.map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    let soa = lines.iter().find(|line| line.contains(" IN SOA ")).cloned();
    let serial = soa.as_ref().and_then(|line| line.split(' ').nth(6)?.parse().ok());
    (lines.into_iter().filter(|line| Some(line) != soa.as_ref()).collect(), serial)
}

/// A random change of a service.
fn change(rng: &mut StdRng) -> Value {
    let (node, id) = (rng.random_range(0..40), rng.random_range(0..200));
    let service = json!({"ID": format!("i{id}"), "Service": format!("s{}", id % 50), "Port": rng.random_range(1..5),
        "Address": if id % 3 == 0 { format!("10.1.{node}.{id}") } else { String::new() },
        "Tags": [format!("t{}", rng.random_range(0..4))], "Meta": {"v": rng.random_range(0..3).to_string()}});
    let operation = |kind: &str, value: Value| json!({kind: value});
    match rng.random_range(0..4) {
        0 => operation("Service", json!({"Verb": "delete", "Node": format!("n{node}"), "Service": service})),
        1 => {
            let status = ["passing", "critical", "warning"][rng.random_range(0..3)];
            let check = json!({"Node": format!("n{node}"), "CheckID": "up", "Name": "up", "Status": status});
            operation("Check", json!({"Verb": "set", "Check": check}))
        }
        _ => operation("Service", json!({"Verb": "set", "Node": format!("n{node}"), "Service": service})),
    }
}

#[test]
#[ignore = "needs dig, knotd, nsd, named and pdns_server"]
fn other_name_servers_follow_ten_thousand_changes() {
    let found = SECONDARIES.map(|(name, write)| (find_program(name), write));
    let mut agent = primary();
    for node in 0..40 {
        agent.put_ok("/v1/catalog/register", &json!({"Node": format!("n{node}"), "Address": format!("10.0.0.{node}")}));
    }
    eventually("a version of the zone", || zone(agent.ports.dns).1.ok_or("none"));
    let usher = agent.ports.dns;
    let fronts: Vec<DnsFrontend> =
        found.iter().map(|(program, write)| DnsFrontend::start(program, |place| write(place, usher))).collect();
    let follow = |expected: &BTreeSet<String>| {
        for front in &fronts {
            eventually(&format!("{front:?} has the zone"), || {
                let (there, serial) = zone(front.address.port());
                let differing: Vec<_> = there.symmetric_difference(expected).take(5).cloned().collect();
                differing.is_empty().ok_or((serial, there.len(), differing))
            });
        }
    };
    follow(&zone(usher).0);
    // Secondaries are notified at once. The refresh interval only matters for lost NOTIFY messages.
    let told: Vec<String> = fronts.iter().map(|front| front.address.to_string()).collect();
    let mut config: Value =
        serde_json::from_slice(&std::fs::read(agent.directory().join("agent.json")).unwrap()).unwrap();
    config["dns_config"]["notify"] = json!(told);
    std::fs::write(agent.directory().join("agent.json"), config.to_string()).unwrap();
    assert_eq!(agent.cli(&["reload"]).code, 0);

    let mut rng = seed::seeded_rng();
    for _ in 0..10_000 / TOGETHER {
        let operations: Vec<Value> = (0..TOGETHER).map(|_| change(&mut rng)).collect();
        agent.put_ok("/v1/txn", &json!(operations));
    }
    // This node is registered last, so a zone that contains it has all changes.
    agent.put_ok("/v1/catalog/register", &json!({"Node": "last", "Address": "10.9.9.9"}));
    let last = eventually("the last change", || {
        let (records, _) = zone(usher);
        if records.contains("last.node.consul. 1 IN A 10.9.9.9") { Ok(records) } else { Err(records.len()) }
    });
    assert!(last.len() > 500, "{}", last.len());
    follow(&last);
    // The secondary answers all names as the primary does.
    let answered = |port| {
        let said = dig(port, &["s1.service.consul", "SRV", "+short", "+tcp"]);
        said.lines().map(str::to_owned).collect::<BTreeSet<_>>()
    };
    let here = answered(usher);
    assert!(!here.is_empty());
    agent.kill();
    for front in &fronts {
        assert_eq!(answered(front.address.port()), here, "{front:?} goes on without the primary");
    }
}

#[test]
#[ignore = "needs dig"]
fn who_may_not_copy_a_zone_is_told_so() {
    let agent = AgentBuilder::dev()
        .config(json!({"dns_config": {
            "keys": {"ns2": format!("hmac-sha256:{SECRET}"), "web": format!("hmac-sha256:{SECRET}")},
            "transfers": {"consul": ["key:ns2"]},
        }}))
        .start();
    let key = |name: &str| format!("hmac-sha256:{name}:{SECRET}");
    let ask = |words: &[&str]| dig(agent.ports.dns, &[words, &["+noidnout"]].concat());
    let zone = eventually("a version of the zone", || {
        let said = ask(&["consul", "AXFR", "-y", &key("ns2")]);
        if said.contains("XFR size") { Ok(said) } else { Err(said) }
    });
    assert!(zone.contains("ns.consul.") && !zone.contains("expected"), "{zone}");
    assert!(ask(&["consul", "AXFR"]).contains("Transfer failed"));
    assert!(ask(&["consul", "AXFR", "-y", &key("web")]).contains("Transfer failed"));
    let options = QuestionOptions { edns: Some(1232), ..QuestionOptions::default() };
    let refused = ask_at((Ipv4Addr::LOCALHOST, agent.ports.dns).into(), "consul AXFR", &options, MAX_WAIT).unwrap();
    assert!(extended_error(&refused).is_some_and(|(_, text)| text.contains("dns_config.transfers")), "{refused:?}");
    // Over UDP an IXFR response has only the SOA, not the changes.
    let newest = ask(&["consul", "IXFR=1", "+notcp", "+noall", "+answer"]);
    assert_eq!(newest.matches(" SOA ").count() + newest.matches("\tSOA\t").count(), 1, "{newest}");
}
