//! Servers that leave are removed from the Raft configuration and stay out, and their client agents continue.

use std::{
    thread,
    time::{Duration, Instant},
};

use serde_json::json;
use usher_tests::{cluster::TestCluster, poll::eventually};

/// Whether `name` is in the Raft configuration as `other` knows it.
fn is_in(cluster: &TestCluster, other: &str, name: &str) -> Result<bool, String> {
    let told = cluster[other].try_json("/v1/operator/raft/configuration?stale")?;
    let servers = told["Servers"].as_array().ok_or(format!("no configuration: {told}"))?;
    Ok(servers.iter().any(|server| server["Node"] == name))
}

/// Makes `name` leave, and returns the number of times it was added again meanwhile.
fn leave(cluster: &TestCluster, name: &str) -> usize {
    let other = cluster.running_servers().into_iter().find(|other| other != name).unwrap();
    let begun = Instant::now();
    thread::scope(|scope| {
        let leaving = scope.spawn(|| cluster[name].cli(&["leave"]));
        let (mut was_in, mut back) = (true, 0);
        eventually("the end of the command", || {
            let is_in = is_in(cluster, &other, name).unwrap_or(was_in);
            if was_in != is_in {
                eprintln!("{name} is {} after {:?}", if is_in { "taken back" } else { "out" }, begun.elapsed());
                back += usize::from(is_in);
            }
            was_in = is_in;
            leaving.is_finished().ok_or("it runs")
        });
        assert!(!was_in, "{name} has left and is still in the configuration");
        assert_eq!(leaving.join().unwrap().code, 0);
        back
    })
}

#[test]
#[ignore = "needs time"]
fn a_server_that_leaves_is_out_at_once_and_stays_out() {
    // The default, so that the leader has the time to add it again.
    let mut cluster = TestCluster::loopback().with(json!({"performance": {"leave_drain_time": "5s"}})).servers(5);
    cluster.wait_until_formed();
    // After some time without contact a leader asks a server for its identity. It must not add a leaving server again.
    let known = Instant::now() + Duration::from_secs(11);
    eventually("some time has passed", || (Instant::now() >= known).ok_or("not yet"));
    let (leader, follower) = cluster.wait_for_roles();
    for name in [follower, leader] {
        assert_eq!(leave(&cluster, &name), 0, "{name} is taken back");
        cluster[&name].wait();
    }
}

/// A client agent whose server leaves can still write.
#[test]
#[ignore = "needs time"]
fn clients_of_a_server_that_leaves_are_served() {
    let cluster = TestCluster::loopback().servers(3).clients(3);
    cluster.wait_until_formed();
    let leaving = cluster.wait_for_leader();
    thread::scope(|scope| {
        let left = scope.spawn(|| cluster[&leaving].cli(&["leave"]));
        let mut count = 0;
        while !left.is_finished() {
            for name in ["c1", "c2", "c3"] {
                count += 1;
                let written = cluster[name].try_register_external(&format!("{name}-{count}"));
                // Requests in progress during the transfer of leadership may fail with this error.
                let good = written.as_ref().err().is_none_or(|error| error.contains("leadership lost"));
                assert!(good, "{written:?}");
            }
        }
        assert_eq!(left.join().unwrap().code, 0);
    });
}
