//! Writes, locks, and default and consistent reads are linearizable while servers fail: many clients write, swap, read, lock
//! and unlock, and some order must explain all responses.

mod client;
mod fault;
mod porcupine;
mod register;

use std::time::Duration;

use serde_json::json;
use usher_model::api::WARNING_HEADER;
use usher_tests::{
    cluster::TestCluster,
    linearizability::{Linearizability, check},
    poll::eventually,
};

use self::client::{ClientPlan, Workload};

/// The consistency modes that return no old value.
const CURRENT_READS: &[&str] = &["", "consistent"];
const CLIENTS: usize = 6;
/// Number of results before the faults stop.
const RESULTS: usize = 400;

/// Runs clients while `trouble` injects faults repeatedly, then checks their results.
fn judge(cluster: &mut TestCluster, mut trouble: impl FnMut(&mut TestCluster)) {
    let agents = cluster.hosts().iter().map(|host| host.http()).collect();
    let plan = ClientPlan { agents, read_modes: CURRENT_READS, writes: true, max_pause: Duration::from_millis(5) };
    let history = Workload::record(cluster, vec![plan; CLIENTS], |cluster, workload| {
        while workload.history().counts().0 < RESULTS {
            workload.wait_for_results(RESULTS / 8);
            trouble(cluster);
        }
        workload.wait_for_results(RESULTS / 8);
    });
    for (key, calls) in history.calls() {
        assert_ne!(
            check(calls),
            Linearizability::Violated,
            "nothing explains the answers of register {key}: {calls:#?}"
        );
    }
}

/// Waits until a server other than this one accepts writes.
fn others_go_on(cluster: &TestCluster, without: &str) {
    let servers = cluster.running_servers();
    let other = servers.iter().find(|name| *name != without).expect("another server");
    eventually("a write at the others", || cluster[other].try_register_external("other"));
}

#[test]
fn reads_are_linearizable_while_leadership_is_transferred() {
    let mut cluster = TestCluster::loopback().servers(3);
    judge(&mut cluster, |cluster| {
        eventually("a transfer", || cluster["s1"].try_send("POST", "/v1/operator/raft/transfer-leader", &json!({})));
    });
}

#[test]
#[ignore = "needs time"]
fn keys_and_locks_are_linearizable_while_leaders_are_killed_and_stand_still() {
    let mut cluster = TestCluster::loopback().with(json!({"autopilot": {"cleanup_dead_servers": false}})).servers(3);
    let mut kills = false;
    judge(&mut cluster, |cluster| {
        let leader = cluster.wait_for_leader();
        kills = !kills;
        if kills {
            cluster[&leader].kill();
            others_go_on(cluster, &leader);
            cluster[&leader].start();
        } else {
            cluster[&leader].freeze();
            others_go_on(cluster, &leader);
            cluster[&leader].thaw();
        }
        cluster.wait_until_formed();
    });
}

#[test]
#[ignore = "needs root, ip and nft"]
fn keys_and_locks_are_linearizable_while_leaders_are_cut_off() {
    let cluster = TestCluster::namespaces();
    let mut cluster = cluster.with(json!({"autopilot": {"cleanup_dead_servers": false}})).servers(3);
    judge(&mut cluster, |cluster| {
        let leader = cluster.wait_for_leader();
        cluster.network().isolate(cluster.address(&leader));
        others_go_on(cluster, &leader);
        cluster.network().heal();
        cluster.wait_until_formed();
    });
}

/// The follower that is elected needs less time than the former leader would need to notice its loss.
#[test]
#[ignore = "needs root, ip and nft"]
fn a_leader_that_is_cut_off_returns_no_overwritten_value() {
    let cluster = TestCluster::namespaces().with(json!({"performance": {"rpc_hold_timeout": "100ms"}})).servers(3);
    for round in 0..4 {
        cluster.wait_until_formed();
        let (leader, follower) = cluster.wait_for_roles();
        let path = format!("/v1/kv/{round}");
        cluster.network().isolate(cluster.address(&leader));
        eventually("a write at the successor", || {
            let successor = cluster[&follower].try_json("/v1/status/leader")?;
            if successor
                .as_str()
                .is_none_or(|it| it.is_empty() || it.starts_with(&format!("{}:", cluster.address(&leader))))
            {
                return Err(format!("the leader is {successor}"));
            }
            cluster[&follower].try_put(&path, &json!(1))
        });
        assert_eq!(cluster[&leader].try_get(&path).unwrap().status, 500, "round {round}");
        cluster.network().heal();
    }
}

#[test]
fn a_handler_on_a_follower_reads_its_own_write() {
    let cluster = TestCluster::loopback().servers(3);
    cluster.wait_until_formed();
    let follower = &cluster[&cluster.wait_for_roles().1];
    follower.register_external("shop");
    for round in 0..20 {
        let tag = format!("typo{round}");
        let rule = json!({"Shares": [{"Tag": tag, "Percent": 10}]});
        let response = eventually("a rule", || follower.try_send("PUT", "/v1/catalog/traffic/shop", &rule));
        assert!(response.header(WARNING_HEADER).is_some_and(|text| text.contains(&tag)), "{response:?}");
        eventually("its removal", || follower.try_send("DELETE", "/v1/catalog/traffic/shop", &json!({})));
    }
}
