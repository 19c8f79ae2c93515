//! The fleet benchmark at a small size, without its timing.

use std::time::Duration;

use serde_json::json;
use usher_tests::{
    cluster::TestCluster,
    fleet::{self, FleetSize},
};

#[test]
#[ignore = "needs time"]
fn a_busy_fleet_loses_its_leader_and_no_healthy_service_is_denied() {
    let size = FleetSize { hosts: 40, watchers: 20, eureka_clients: 20, phase: Duration::from_secs(4) };
    let report = fleet::run(TestCluster::loopback().with(json!({"log_level": "info"})), size).unwrap();

    assert!(report.recovery.is_some() && report.after_kill.moves > 0, "{report:?}");
    let phases = [&report.steady, &report.after_kill];
    assert!(phases.iter().all(|phase| phase.probes.denials == 0), "{report:?}");
    let total = |count: fn(&fleet::PhaseReport) -> u64| phases.into_iter().map(count).sum::<u64>();
    let work = [total(|it| it.probes.queries), total(|it| it.writes), total(|it| it.updates), total(|it| it.responses)];
    assert!(!work.contains(&0), "{report:?}");
}
