//! Machines copied with their data: at most one running server per Raft id, and no acknowledged write is lost.

use std::fs;

use serde_json::json;
use usher_tests::{
    cluster::{ClusterHost, HostRole, TestCluster},
    file_tree::copy_tree,
    poll::eventually,
    process::Signal,
};

/// A cluster that promotes new servers to voters soon.
fn cluster() -> TestCluster {
    let settings = json!({
        "performance": {"rpc_hold_timeout": "1s"},
    });
    let cluster = TestCluster::loopback().with(settings).servers(3);
    cluster.wait_until_formed();
    cluster
}

/// Adds a stopped machine with a copy of a host's data. It has another name and address and no node id, as guides for
/// cloning recommend.
fn clone_of(cluster: &mut TestCluster, original: &str, name: &str) {
    let from = cluster[original].data_dir();
    let to = cluster.prepare(name, HostRole::Server { bootstrap_expect: 0 }, json!({})).data_dir();
    copy_tree(&from, &to);
    fs::remove_file(to.join("node-id")).unwrap();
}

/// Writes twenty keys through this server and returns the acknowledged ones.
fn write(host: &ClusterHost, prefix: &str) -> Vec<String> {
    let names: Vec<String> = (0..20).map(|number| format!("{prefix}-{number}")).collect();
    for name in &names {
        eventually("a write", || host.try_put(&format!("/v1/kv/{name}"), &json!("x")));
    }
    names
}

fn all_there(cluster: &TestCluster, acknowledged: &[String]) {
    for server in cluster.running_servers() {
        eventually("everything acknowledged", || {
            let keys = cluster[&server].try_json("/v1/kv/?keys&stale")?;
            let keys: Vec<String> = serde_json::from_value(keys).map_err(|error| error.to_string())?;
            let missing: Vec<_> = acknowledged.iter().filter(|key| !keys.contains(key)).collect();
            missing.is_empty().ok_or_else(|| format!("{server} has lost {missing:?}"))
        });
    }
}

/// Waits until a server has ended by itself, and returns its output.
fn ended(cluster: &mut TestCluster, name: &str) -> String {
    let status = cluster[name].wait();
    assert!(!status.success(), "it says so by its exit code");
    cluster[name].log()
}

/// The copy of a running server ends and names the directory to remove. Without that directory it joins as a fourth
/// server.
#[test]
fn a_copy_beside_its_original_is_refused() {
    let mut cluster = cluster();
    let (_, original) = cluster.wait_for_roles();
    cluster[&original].kill();
    clone_of(&mut cluster, &original, "copy");
    cluster[&original].start();
    cluster.wait_until_formed();
    cluster["copy"].start();
    let log = ended(&mut cluster, "copy");
    let directory = cluster["copy"].data_dir().join("raft");
    let expected =
        format!("{}: is a copy of that of {original} at {}", directory.display(), cluster.address(&original));
    assert!(log.contains(&expected) && log.contains("remove it"), "{log}");
    cluster.wait_until_formed();

    fs::remove_dir_all(directory).unwrap();
    cluster["copy"].start();
    cluster.wait_until_formed();
    cluster.wait_for_voters(4);
}

/// Waits until `usher status` at a host has this text.
fn wait_for_status(host: &ClusterHost, text: &str) {
    eventually("the status", || {
        let status = host.cli(&["status"]).out();
        status.contains(text).ok_or(status)
    });
}

/// Gives a stopped host another name and address, as a container gets that is created again.
fn recreate(host: &mut ClusterHost) {
    let [a, b, c, d] = host.address.octets();
    host.address = [a, b, c, d + 100].into();
    host.name = format!("new-{}", host.name);
    let new_addresses: Vec<String> = (101..=103).chain(1..=3).map(|d| format!("{a}.{b}.{c}.{d}")).collect();
    host.change_settings(json!({ "retry_join": new_addresses }));
}

/// Even with the name of its original, and when the original is off.
#[test]
fn a_refused_copy_stays_refused_and_is_reported() {
    let mut cluster = cluster();
    let (_, original) = cluster.wait_for_roles();
    cluster[&original].kill();
    let from = cluster[&original].data_dir();
    let copy = cluster.prepare("copy", HostRole::Server { bootstrap_expect: 0 }, json!({ "node_name": original }));
    copy_tree(&from, &copy.data_dir());
    cluster[&original].start();
    cluster.wait_until_formed();
    cluster["copy"].start_refused();
    let leader = cluster.wait_for_leader();
    let reported = format!("{original} at {}:8300 has the data directory of {original}", cluster.address("copy"));
    wait_for_status(&cluster[&leader], &reported);
    cluster[&leader].conditions().wait_until_raised("server-copied");

    cluster[&original].kill();
    let refusal = cluster["copy"].start_refused().err();
    let file = cluster["copy"].data_dir().join("raft/refused");
    assert!(refusal.contains("was refused") && refusal.contains(&file.display().to_string()), "{refusal}");
    fs::remove_file(file).unwrap();
    cluster["copy"].start();
    let other = cluster.running_servers().into_iter().find(|name| name != "copy").unwrap();
    eventually("it has replaced its original", || {
        let peers = cluster[&other].try_json("/v1/status/peers")?.to_string();
        peers.contains(&format!("{}:8300", cluster.address("copy"))).ok_or(peers)
    });
    cluster[&leader].conditions().wait_until_cleared("server-copied");
}

/// The copy starts behind a partition, and has never met its original.
#[test]
#[ignore = "needs root, ip and nft"]
fn a_copy_and_a_minority_are_no_quorum() {
    let mut cluster = TestCluster::namespaces().with(json!({"performance": {"rpc_hold_timeout": "3s"}})).servers(3);
    cluster.wait_until_formed();
    cluster["s2"].kill();
    let from = cluster["s2"].data_dir();
    copy_tree(&from, &cluster.prepare("copy", HostRole::Server { bootstrap_expect: 0 }, json!({})).data_dir());
    cluster["s2"].start();
    cluster.wait_until_formed();
    let [s1, s2, s3, copy] = ["s1", "s2", "s3", "copy"].map(|name| cluster.address(name));
    cluster.network().partition(&[s1, s2], &[s3, copy]);
    cluster.wait_for_members(&["s3"], &[("s1", "failed"), ("s2", "failed"), ("s3", "alive")]);
    cluster["copy"].start();
    let acknowledged = write(&cluster["s1"], "majority");
    eventually("the copy says that it does not vote", || {
        assert!(cluster["s3"].try_put("/v1/kv/minority", &json!("x")).is_err(), "there is a second quorum");
        let status = cluster["copy"].cli(&["status"]).out();
        status.contains("does not vote under its new name").ok_or(status)
    });

    cluster.network().heal();
    assert!(ended(&mut cluster, "copy").contains("has this one's Raft id"));
    cluster.wait_until_formed();
    all_there(&cluster, &acknowledged);
}

/// One after the other with a quorum of the others, and all at once without.
#[test]
#[ignore = "needs time"]
fn servers_may_return_under_new_names() {
    let mut cluster = cluster();
    let acknowledged = write(&cluster["s1"], "before");
    cluster["s1"].kill();
    cluster["s1"].name = "first".to_owned();
    cluster["first"].start();
    cluster.wait_until_formed();

    cluster.hosts_mut().iter_mut().for_each(ClusterHost::kill);
    cluster.hosts_mut().iter_mut().for_each(recreate);
    cluster.hosts_mut().iter_mut().for_each(ClusterHost::start);
    cluster.wait_until_formed();
    all_there(&cluster, &acknowledged);
    cluster["new-s2"].kill();
    write(&cluster["new-s3"], "after");
}

/// An only server, which is off, and its copy, which cannot be told from a move and has taken over the client agent.
fn only_server_and_its_copy() -> TestCluster {
    let mut cluster = TestCluster::loopback().with(json!({"retry_interval": "2s"})).servers(1).clients(1);
    cluster.wait_until_formed();
    cluster["s1"].stop(Signal::TERM);
    let from = cluster["s1"].data_dir();
    let client = cluster.address("c1").to_string();
    let copy = cluster.prepare("copy", HostRole::Server { bootstrap_expect: 1 }, json!({"retry_join": [client]}));
    copy_tree(&from, &copy.data_dir());
    copy.start();
    cluster.wait_until_formed();
    cluster
}

const DUPLICATE: &str = "Another running agent has this one's node ID";

fn wait_until_no_duplicate(host: &ClusterHost) {
    eventually("the end of the report", || {
        let status = host.cli(&["status"]).out();
        if status.contains(DUPLICATE) { Err(status) } else { Ok(()) }
    });
}

/// The original has a pool of its own, and its former client agent refuses it.
#[test]
#[ignore = "needs time"]
fn an_only_server_reports_its_copy_in_another_pool() {
    let mut cluster = only_server_and_its_copy();
    cluster["s1"].start();
    let original = cluster.address("s1");
    cluster.add("c2", HostRole::Client, json!({"retry_join": [original]}));
    wait_for_status(&cluster["c2"], DUPLICATE);
    wait_for_status(&cluster["s1"], &format!("{}:8301", cluster.address("copy")));
    cluster["copy"].kill();
    wait_until_no_duplicate(&cluster["s1"]);
}

#[test]
#[ignore = "needs time"]
fn an_only_server_and_its_copy_in_one_pool_report_each_other() {
    let mut cluster = only_server_and_its_copy();
    cluster["s1"].start();
    let join = format!("/v1/agent/join/{}", cluster.address("s1"));
    eventually("the join", || cluster["c1"].try_put(&join, &json!(null)));
    wait_for_status(&cluster["s1"], &format!("copy at {}:8301", cluster.address("copy")));
    wait_for_status(&cluster["copy"], &format!("s1 at {}:8301", cluster.address("s1")));
    wait_for_status(&cluster["c1"], DUPLICATE);
    cluster["s1"].kill();
    wait_until_no_duplicate(&cluster["copy"]);
}

/// Gossip admits both, so client agents would use two leaders.
#[test]
fn the_copy_of_an_only_server_with_another_node_id_stops_when_they_meet() {
    let mut cluster = TestCluster::loopback().servers(1);
    cluster.wait_until_formed();
    cluster["s1"].stop(Signal::TERM);
    clone_of(&mut cluster, "s1", "copy");
    cluster["copy"].start();
    cluster.wait_until_formed();
    cluster["s1"].start();
    assert!(ended(&mut cluster, "copy").contains("has this one's Raft id"));
    wait_for_status(&cluster["s1"], "has the data directory of s1");
    write(&cluster["s1"], "after");
    assert!(!cluster["s1"].data_dir().join("raft/refused").exists());
}

/// Each side has all its servers and a leader, so neither misses anything.
#[test]
#[ignore = "needs root, ip and nft"]
fn copies_of_all_servers_report_originals_that_return() {
    let mut cluster = TestCluster::namespaces().with(json!({"retry_interval": "2s"})).servers(3);
    cluster.wait_until_formed();
    let originals = ["s1", "s2", "s3"];
    let copies = ["copy-s1", "copy-s2", "copy-s3"];
    for (original, copy) in originals.into_iter().zip(copies) {
        cluster[original].stop(Signal::TERM);
        let from = cluster[original].data_dir();
        copy_tree(&from, &cluster.prepare(copy, HostRole::Server { bootstrap_expect: 0 }, json!({})).data_dir());
    }
    let sides = [originals, copies].map(|side| side.map(|name| cluster.address(name)));
    cluster.network().partition(&sides[0], &sides[1]);
    for copy in copies {
        cluster[copy].change_settings(json!({"retry_join": sides.concat()}));
        cluster[copy].start();
    }
    cluster.wait_until_formed();
    all_there(&cluster, &write(&cluster["copy-s1"], "copies"));
    originals.into_iter().for_each(|server| cluster[server].start());
    cluster.wait_for_members(&originals, &originals.map(|name| (name, "alive")));
    write(&cluster["s1"], "originals");
    cluster.network().heal();
    wait_for_status(&cluster["copy-s1"], "has the node ID of copy-");

    // An operator links the pools while an original is down. Its copy does not take its place.
    cluster["s1"].kill();
    let join = format!("/v1/agent/join/{}", cluster.address("s2"));
    eventually("the join", || cluster["copy-s1"].try_put(&join, &json!(null)));
    eventually("the refusal", || {
        let logs = cluster["s2"].log() + &cluster["s3"].log();
        logs.contains("has a copy of the data directory of s1").ok_or("not in the logs")
    });
    assert!(!cluster["s2"].json("/v1/operator/raft/configuration?stale").to_string().contains("copy"));

    ["s2", "s3"].into_iter().for_each(|server| cluster[server].kill());
    wait_until_no_duplicate(&cluster["copy-s1"]);
}

/// Their originals might run elsewhere, and be a quorum.
#[test]
#[ignore = "needs time"]
fn a_majority_with_new_names_waits_for_the_operator() {
    let mut cluster = cluster();
    let acknowledged = write(&cluster["s1"], "before");
    all_there(&cluster, &acknowledged);
    let accept = ["operator", "raft", "accept-renamed"];
    assert!(cluster["s1"].cli(&accept).err().contains("the cluster has a leader"));
    ["s2", "s3"].into_iter().for_each(|server| cluster[server].kill());
    ["s2", "s3"].into_iter().for_each(|server| recreate(&mut cluster[server]));
    ["new-s2", "new-s3"].into_iter().for_each(|server| cluster[server].start());
    wait_for_status(&cluster["s1"], "new-s2, new-s3");
    wait_for_status(&cluster["s1"], "usher operator raft accept-renamed");
    cluster["new-s2"].conditions().wait_until_raised("server-renamed");
    assert!(cluster["s1"].try_put("/v1/kv/early", &json!("x")).is_err());

    let accepted = cluster["s1"].cli_ok(&accept);
    assert!(accepted.contains(&format!("Accepted new-s3 at {}:8300 in place of s3", cluster.address("new-s3"))));
    cluster.wait_until_formed();
    cluster["new-s2"].conditions().wait_until_cleared("server-renamed");
    all_there(&cluster, &acknowledged);
}

/// The servers get each other's addresses while one has a copy of another's data. The copy does not take its place.
#[test]
#[ignore = "needs time"]
fn a_copy_at_the_address_of_its_original_is_refused() {
    let mut cluster = cluster();
    let acknowledged = write(&cluster["s1"], "before");
    ["s1", "s2", "s3"].into_iter().for_each(|server| cluster[server].kill());
    let directory = cluster["s2"].data_dir().join("raft");
    fs::remove_dir_all(&directory).unwrap();
    copy_tree(&cluster["s1"].data_dir().join("raft"), &directory);
    (cluster["s1"].address, cluster["s2"].address) = (cluster.address("s2"), cluster.address("s1"));
    cluster["s2"].start();
    let log = ended(&mut cluster, "s2");
    assert!(log.contains("is a copy of that of s1, but this is the server s2: remove it"), "{log}");

    fs::remove_dir_all(directory).unwrap();
    ["s1", "s2", "s3"].into_iter().for_each(|server| cluster[server].start());
    cluster.wait_until_formed();
    all_there(&cluster, &acknowledged);
}

/// One server is in maintenance, the copy is switched off, and the leader restarts last.
#[test]
#[ignore = "needs time"]
fn a_copy_loses_no_write() {
    let mut cluster = cluster();
    let leader = cluster.wait_for_leader();
    let others: Vec<String> = cluster.running_servers().into_iter().filter(|name| *name != leader).collect();
    cluster[&others[0]].kill();
    clone_of(&mut cluster, &others[0], "copy");
    cluster[&others[0]].start();
    cluster.wait_until_formed();
    cluster["copy"].start();
    ended(&mut cluster, "copy");
    cluster[&others[1]].kill();
    let acknowledged = write(&cluster[&leader], "key");
    cluster[&others[0]].kill();
    cluster[&leader].kill();
    others.iter().for_each(|other| cluster[other].start());
    cluster[&leader].start();
    cluster.wait_until_formed();
    all_there(&cluster, &acknowledged);
}

/// The original is off when its copy starts and takes its place. When the original returns, it is the duplicate: its
/// vote does not count, whichever other servers are off.
#[test]
#[ignore = "needs time"]
fn an_original_that_was_replaced_by_its_copy_is_refused() {
    let mut cluster = cluster();
    let leader = cluster.wait_for_leader();
    let others: Vec<String> = cluster.running_servers().into_iter().filter(|name| *name != leader).collect();
    let (original, other) = (&others[0], &others[1]);
    cluster[original].kill();
    clone_of(&mut cluster, original, "copy");
    cluster["copy"].start();
    cluster.wait_until_formed();
    cluster[original].start();
    let log = ended(&mut cluster, original);
    assert!(log.contains("copy at ") && log.contains("remove raft/ from its data directory"), "{log}");

    cluster[other].kill();
    let acknowledged = write(&cluster[&leader], "key");
    cluster["copy"].kill();
    cluster[&leader].kill();
    cluster[original].start();
    cluster[other].start();
    let alone = cluster[other].try_put("/v1/kv/without-the-others", &json!("x"));
    assert!(alone.is_err(), "a server of before and one that was off are no quorum");
    cluster["copy"].start();
    ended(&mut cluster, original);
    cluster[&leader].start();
    cluster.wait_until_formed();
    all_there(&cluster, &acknowledged);
}

/// A data directory that moves as a whole continues at its new address by itself, and its vote counts.
#[test]
#[ignore = "needs time"]
fn a_server_may_move() {
    let mut cluster = cluster();
    let leader = cluster.wait_for_leader();
    let others: Vec<String> = cluster.running_servers().into_iter().filter(|name| *name != leader).collect();
    let (moved, other) = (&others[0], &others[1]);
    let mut acknowledged = write(&cluster[&leader], "before");
    cluster[moved].kill();
    let [a, b, c, d] = cluster.address(moved).octets();
    cluster[moved].address = [a, b, c, d + 100].into();
    cluster[moved].start();
    cluster.wait_until_formed();
    eventually("all know where it is", || {
        let address = format!("{}:8300", cluster.address(moved));
        let told = cluster[&leader].try_json("/v1/operator/raft/configuration")?.to_string();
        told.contains(&address).ok_or(told)
    });
    cluster[other].kill();
    acknowledged.extend(write(&cluster[moved], "after"));
    all_there(&cluster, &acknowledged);
}

/// All hosts have new addresses after a restart: the servers find each other before there is a leader.
#[test]
#[ignore = "needs time"]
fn all_servers_may_move_at_once() {
    let mut cluster = cluster();
    let servers = cluster.running_servers();
    let acknowledged = write(&cluster[&servers[0]], "before");
    servers.iter().for_each(|server| cluster[server].kill());
    let moved = |address: std::net::Ipv4Addr| {
        let [a, b, c, d] = address.octets();
        std::net::Ipv4Addr::from([a, b, c, d + 100])
    };
    let found: Vec<String> = servers.iter().map(|server| moved(cluster.address(server)).to_string()).collect();
    for server in &servers {
        cluster[server].address = moved(cluster.address(server));
        // The addresses to which a DNS name for the servers resolves.
        cluster[server].change_settings(json!({ "retry_join": found }));
        cluster[server].start();
    }
    cluster.wait_until_formed();
    all_there(&cluster, &acknowledged);
    eventually("the configuration has the new addresses", || {
        let told = cluster[&servers[0]].try_json("/v1/operator/raft/configuration")?.to_string();
        found.iter().all(|address| told.contains(&format!("{address}:8300"))).ok_or(told)
    });
}

/// A server whose data directory was reset to an older copy of its own receives the missing entries and makes no other
/// server end.
#[test]
#[ignore = "needs time"]
fn a_server_may_be_set_back() {
    let mut cluster = cluster();
    let (leader, server) = cluster.wait_for_roles();
    let mut acknowledged = write(&cluster[&leader], "before");
    cluster[&server].kill();
    let (data, older) = (cluster[&server].data_dir(), cluster[&server].directory().join("older"));
    copy_tree(&data, &older);
    cluster[&server].start();
    cluster.wait_until_formed();
    acknowledged.extend(write(&cluster[&leader], "after"));
    all_there(&cluster, &acknowledged);
    cluster[&server].kill();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&older, &data).unwrap();
    cluster[&server].start();
    all_there(&cluster, &acknowledged);
    cluster.wait_until_formed();
    acknowledged.extend(write(&cluster[&server], "last"));
    all_there(&cluster, &acknowledged);
    for host in cluster.hosts_mut() {
        assert_eq!(host.exit_status(), None, "{} has ended", host.name);
    }
}

/// Machines made from one image, whose agent had already run: no cluster is bootstrapped with a duplicate Raft id, and
/// the log says what to do.
#[test]
fn machines_of_one_image_are_told_what_to_remove() {
    let mut cluster = TestCluster::loopback();
    cluster.prepare("s1", HostRole::Server { bootstrap_expect: 2 }, json!({})).start();
    cluster["s1"].wait_for_output("no cluster yet");
    cluster["s1"].kill();
    clone_of(&mut cluster, "s1", "copy");
    cluster["copy"].change_settings(json!({"bootstrap_expect": 2}));
    cluster["s1"].start();
    cluster["copy"].start();
    let line = cluster["s1"].wait_for_output("have the same Raft id");
    assert!(line.contains("remove raft/ from its data directory"), "{line}");
    cluster["copy"].kill();
    fs::remove_dir_all(cluster["copy"].data_dir().join("raft")).unwrap();
    cluster["copy"].start();
    cluster.wait_until_formed();
}
