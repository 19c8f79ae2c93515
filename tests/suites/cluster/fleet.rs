//! Real agents among emulated ones: the benchmarks at a small size, without their timing.

use std::time::Duration;

use serde_json::json;
use usher_emulation::{
    EmulatedDatacenter, autoscaling,
    fleet::{self, FleetSize},
};
use usher_tests::{cluster::TestCluster, dns::code_text, poll::eventually};

#[test]
#[ignore = "needs root"]
fn a_busy_fleet_loses_its_leader_and_no_healthy_service_is_denied() {
    let size = FleetSize {
        hosts: 40,
        name_lists: 4,
        speaks_as_released: false,
        watchers: 20,
        eureka_clients: 20,
        phase: Duration::from_secs(4),
    };
    let report = fleet::run(TestCluster::loopback().with(json!({"log_level": "info"})), size).unwrap();

    assert!(report.recovery.is_some() && report.after_kill.moves > 0, "{report:?}");
    let phases = [&report.steady, &report.after_kill];
    assert!(phases.iter().all(|phase| phase.probes.denials == 0), "{report:?}");
    assert!(report.after_kill.probes.failures < report.after_kill.probes.queries, "{report:?}");
    let total = |count: fn(&fleet::PhaseReport) -> u64| phases.into_iter().map(count).sum::<u64>();
    let work = [total(|it| it.writes), total(|it| it.updates), total(|it| it.responses)];
    assert!(!work.contains(&0), "{report:?}");
}

#[test]
#[ignore = "needs root"]
fn dns_follows_hosts_that_come_and_go_in_a_large_pool() {
    let cluster = TestCluster::loopback().with(json!({"log_level": "info"}));
    let mut phases = Vec::new();
    // Each phase fails unless DNS and the member lists of all real agents follow it.
    autoscaling::run(cluster, 150, Duration::from_secs(3), &mut phases).unwrap();

    assert_eq!(Vec::from_iter(phases.iter().map(|phase| phase.delays.len())), [0, 0, 0, 15, 1, 1, 2]);
    assert!(phases.iter().any(|phase| phase.traffic > 0), "{phases:?}");
}

#[test]
#[ignore = "needs root"]
fn in_a_large_datacenter_only_an_agent_that_is_flooded_has_the_list_of_names() {
    let mut datacenter = EmulatedDatacenter::start(TestCluster::loopback(), |_| json!({}), 150, 0).unwrap();
    let cluster = &mut datacenter.cluster;
    let wait_for_code = |cluster: &TestCluster, agent: &str, service: &str, expected: &str| {
        eventually(expected, || {
            let code = code_text(cluster[agent].try_dns(&format!("{service}.service.consul A"))?.response_code);
            (code == expected).ok_or(code)
        });
    };
    wait_for_code(cluster, "c1", "awaited", "NXDOMAIN");
    wait_for_code(cluster, "c1", "typo", "NXDOMAIN");
    (0..100).for_each(|number| wait_for_code(cluster, "c2", &format!("random-{number}"), "NXDOMAIN"));
    cluster["s1"].register_external("awaited");
    wait_for_code(cluster, "c1", "awaited", "NOERROR");
    wait_for_code(cluster, "c2", "awaited", "NOERROR");

    cluster.running_servers().iter().for_each(|server| cluster[server].kill());
    wait_for_code(cluster, "c1", "typo", "NXDOMAIN");
    wait_for_code(cluster, "c1", "no-such-tag.awaited", "NXDOMAIN");
    wait_for_code(cluster, "c1", "never-asked", "SERVFAIL");
    wait_for_code(cluster, "c2", "never-asked", "NXDOMAIN");
}
