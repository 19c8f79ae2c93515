//! Network faults between hosts in separate namespaces: packet loss, partitions and one-way cuts.

mod isolated_servers;

use std::time::{Duration, Instant};

use serde_json::json;
use usher_tests::{
    cluster::TestCluster,
    poll::{eventually, within},
};

/// Checks for this time that no member is ever considered failed.
fn nobody_fails(cluster: &TestCluster, time: Duration) {
    let end = Instant::now() + time;
    while Instant::now() < end {
        for host in cluster.hosts() {
            let members = host.try_members().unwrap_or_else(|error| panic!("{error}"));
            let failed: Vec<_> = members.iter().filter(|(_, state)| *state != "alive").collect();
            assert!(failed.is_empty(), "{} takes {failed:?} for dead", host.name);
        }
    }
}

#[test]
#[ignore = "needs root, ip and nft"]
fn a_tenth_lost_is_no_death() {
    let cluster = TestCluster::namespaces();
    let cluster = cluster.servers(3).clients(3);
    cluster.wait_until_formed();
    cluster.wait_for_members(&["c3"], &["s1", "s2", "s3", "c1", "c2", "c3"].map(|name| (name, "alive")));
    cluster.network().drop_packets(10);
    nobody_fails(&cluster, Duration::from_secs(15));
    let leader = cluster.wait_for_leader();
    eventually("a write all the same", || cluster[&leader].try_register_external("web"));
}

#[test]
#[ignore = "needs root, ip and nft"]
fn a_server_cut_off_comes_back() {
    let cluster = TestCluster::namespaces();
    let settings = json!({"performance": {"rpc_hold_timeout": "1s"}, "autopilot": {"cleanup_dead_servers": false}});
    let cluster = cluster.with(settings).servers(3).clients(1);
    cluster.wait_until_formed();
    let cut = cluster.wait_for_leader();
    cluster[&cut].register_external("before");
    cluster.network().isolate(cluster.address(&cut));
    let rest: Vec<String> = cluster.running_servers().into_iter().filter(|name| *name != cut).collect();
    eventually("a write without it", || cluster[&rest[0]].try_register_external("during"));
    cluster["c1"].wait_for_answer("during.service.consul A", &["10.9.9.9"]);
    cluster[&rest[0]].wait_for_answer("during.service.consul A", &["10.9.9.9"]);
    // A server cut off from the others acknowledges no writes and says why. It still answers from its own data.
    eventually("it knows that it does not lead", || match cluster[&cut].try_register_external("lost") {
        Err(error) if error.contains("500") => Ok(()),
        other => Err(other),
    });
    cluster[&cut].wait_for_answer("before.service.consul A", &["10.9.9.9"]);
    let mut states = vec![("c1", "alive"), (cut.as_str(), "failed")];
    states.extend(rest.iter().map(|name| (name.as_str(), "alive")));
    cluster.wait_for_members(&[&rest[0], "c1"], &states);
    cluster.network().heal();
    cluster.wait_until_formed();
    cluster.wait_for_answer_everywhere("during.service.consul A", &["10.9.9.9"]);
    cluster.wait_for_answer_everywhere("lost.service.consul A", &[]);
}

#[test]
#[ignore = "needs root, ip and nft"]
fn a_client_cut_off_comes_back() {
    let cluster = TestCluster::namespaces();
    let cluster = cluster.servers(3).clients(2);
    cluster.wait_until_formed();
    for name in ["c1", "c2"] {
        cluster[name].register("web", 80);
    }
    let (first, second) = (cluster.address("c1").to_string(), cluster.address("c2").to_string());
    cluster.wait_for_answer_everywhere("web.service.consul A", &[&first, &second]);
    cluster.network().isolate(cluster.address("c2"));
    for name in ["s1", "s2", "s3", "c1"] {
        cluster[name].wait_for_answer("web.service.consul A", &[&first]);
    }
    cluster.network().heal();
    cluster.wait_for_answer_everywhere("web.service.consul A", &[&first, &second]);
    cluster.wait_until_formed();
}

/// Two servers cannot reach each other, but the third reaches both: the cluster keeps a leader, without repeated
/// elections.
#[test]
#[ignore = "needs root, ip and nft"]
fn half_a_cut_between_servers_leaves_a_leader() {
    let cluster = TestCluster::namespaces();
    let cluster = cluster.servers(3);
    cluster.wait_until_formed();
    let (leader, other) = cluster.wait_for_roles();
    let third = cluster.running_servers().into_iter().find(|name| *name != leader && *name != other).unwrap();
    let term = |name: &str| -> u64 {
        let told =
            cluster[name].json("/v1/agent/self")["Stats"]["raft"]["term"].as_str().unwrap_or_default().to_owned();
        told.parse().expect("a term is a number")
    };
    let before = term(&third);
    cluster.network().cut(cluster.address(&leader), cluster.address(&other));
    let mut longest = Duration::ZERO;
    let end = Instant::now() + Duration::from_secs(10);
    let mut count = 0;
    while Instant::now() < end {
        let start = Instant::now();
        count += 1;
        let name = format!("during{count}");
        within(Duration::from_secs(20), || cluster[&third].try_register_external(&name))
            .unwrap_or_else(|error| panic!("no writes in 20 s: {error}"));
        longest = longest.max(start.elapsed());
    }
    let terms = term(&third) - before;
    eprintln!("{count} writes, the longest pause {longest:?}, {terms} new terms");
    if usher_tests::binary::is_ours() {
        assert!(terms <= 3, "no storm of elections: {terms} terms");
    }
    cluster.network().heal();
    cluster.wait_until_formed();
    cluster.wait_for_answer_everywhere("during1.service.consul A", &["10.9.9.9"]);
}

/// The packets of one direction between two hosts are lost. Other members refute the suspicion, so nobody is declared
/// dead.
#[test]
#[ignore = "needs root, ip and nft"]
fn one_way_lost_is_no_death() {
    let cluster = TestCluster::namespaces();
    let cluster = cluster.servers(3).clients(2);
    cluster.wait_until_formed();
    cluster.wait_for_members(&["c1", "c2"], &["s1", "s2", "s3", "c1", "c2"].map(|name| (name, "alive")));
    cluster.network().cut_one_way(cluster.address("c1"), cluster.address("c2"));
    nobody_fails(&cluster, Duration::from_secs(12));
}
