//! Zone transfers in a cluster: all servers return the same versions, and serials only increase.

use std::collections::BTreeMap;

use serde_json::json;
use usher_tests::{cluster::TestCluster, dns_frontend::DnsFrontend, poll::eventually, programs::find_program};

use crate::interop::resolvers::{
    secondaries::{ZoneLines, zone_at},
    signed_copies::{self, verified_zone},
};

const SERVERS: [&str; 3] = ["s1", "s2", "s3"];

/// Transfers the zone from each server and checks that equal serials have equal records. Returns the serials.
fn ask_all(cluster: &TestCluster, seen: &mut BTreeMap<u32, ZoneLines>) -> Vec<Option<u32>> {
    let ask = |name: &str| {
        let (records, serial) = zone_at(cluster[name].dns_address());
        let serial = serial?;
        let first = seen.entry(serial).or_insert_with(|| records.clone());
        assert_eq!(*first, records, "version {serial} at {name} is not that of another server");
        Some(serial)
    };
    SERVERS.map(ask).to_vec()
}

#[test]
#[ignore = "needs dig"]
fn every_server_has_the_same_versions_also_after_a_snapshot_was_restored() {
    let copied = json!({"dns_config": {"transfers": {"consul": ["127.0.0.0/8"]}}});
    let cluster = TestCluster::loopback().with(copied).servers(3).clients(1);
    cluster.wait_until_formed();
    let mut seen = BTreeMap::new();
    let mut until = |line: &str, is_there: bool| {
        eventually(&format!("{line}: {is_there}"), || {
            let serials = ask_all(&cluster, &mut seen);
            let has = |serial: &Option<u32>| serial.is_some_and(|it| seen[&it].contains(line) == is_there);
            let same = serials.windows(2).all(|two| two[0] == two[1]);
            if same && serials.iter().all(has) { serials[0].ok_or(serials) } else { Err(serials) }
        })
    };
    for number in 0..5 {
        cluster["s1"].put("/v1/catalog/register", &json!({"Node": format!("n{number}"), "Address": "10.0.0.1"}));
    }
    let first = until("n4.node.consul. 0 IN A 10.0.0.1", true);
    cluster["c1"].cli_ok(&["snapshot", "save", "a.snap"]);
    cluster["s1"].put("/v1/catalog/register", &json!({"Node": "late", "Address": "10.0.0.2"}));
    let second = until("late.node.consul. 0 IN A 10.0.0.2", true);
    cluster["c1"].cli_ok(&["snapshot", "restore", "a.snap"]);
    let third = until("late.node.consul. 0 IN A 10.0.0.2", false);
    assert!(first < second && second < third, "{first}, {second}, {third}");
}

/// A secondary that has a version from one server gets the changes since then from another. They name the signatures
/// that it has, so all servers have to make the same ones.
#[test]
#[ignore = "needs knotd, dig and dnssec-verify"]
fn a_signed_copy_follows_the_servers_that_are_left() {
    let knotd = find_program("knotd");
    let mut cluster = TestCluster::loopback().with(signed_copies::settings()).servers(3);
    cluster.wait_until_formed();
    for number in 0..20 {
        cluster["s1"].put("/v1/catalog/register", &json!({"Node": format!("n{number}"), "Address": "10.0.0.1"}));
    }
    let mut seen = BTreeMap::new();
    eventually("one version on all servers", || {
        let serials = ask_all(&cluster, &mut seen);
        let has_all = serials[0].is_some_and(|serial| seen[&serial].contains("n19.node.consul. 1 IN A 10.0.0.1"));
        if has_all && serials.windows(2).all(|two| two[0] == two[1]) { Ok(()) } else { Err(serials) }
    });
    let servers = SERVERS.map(|name| cluster[name].dns_address());
    let secondary = DnsFrontend::start(&knotd, |place| signed_copies::knot(place, &servers));
    let follows = |node: &str| {
        eventually(node, || match verified_zone(secondary.address)? {
            zone if zone.contains(&format!("{node}.node.consul.")) => Ok(()),
            zone => Err(zone),
        });
    };
    follows("n19");
    let leader = cluster.wait_for_leader();
    cluster[&leader].kill();
    let others = cluster.running_servers();
    eventually("another leader", || {
        cluster[&others[0]].try_put("/v1/catalog/register", &json!({"Node": "after", "Address": "10.0.0.2"}))
    });
    follows("after");
    let log = secondary.output();
    assert!(log.contains("IXFR, incoming"), "{log}");
    assert!(!log.contains("fallback to AXFR") && !log.contains("AXFR-style"), "every change was a difference: {log}");
}
