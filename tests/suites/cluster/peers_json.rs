//! Recovery of a cluster with `peers.json`: all servers reach the same state, whatever their logs contain and whichever
//! starts first, and no acknowledged write is lost.

use std::thread::{self, JoinHandle};

use serde_json::{Value, json};
use usher_tests::{
    cluster::{ClusterHost, TestCluster},
    http::Request,
    poll::eventually,
};

/// Writes keys through the leader while the other servers freeze, so that only the leader has some of them. Returns
/// threads that report the acknowledged writes once the leader is dead.
fn write_alone(cluster: &mut TestCluster, leader: &str, others: &[String]) -> Vec<JoinHandle<Vec<String>>> {
    let writers = (0..4).map(|writer| {
        let http = cluster[leader].http();
        thread::spawn(move || {
            let names = (0..).map(|number| format!("writer{writer}-{number}"));
            let is_written = |name: &String| {
                let request = Request::new("PUT", &format!("/v1/kv/{name}")).body("x");
                http.send(&request).is_ok_and(|response| response.status == 200)
            };
            names.take_while(is_written).collect()
        })
    });
    let writers = writers.collect();
    eventually("some writes", || cluster[leader].try_json("/v1/kv/writer0-3"));
    others.iter().for_each(|other| cluster[other].freeze());
    eventually("the leader has what nobody else has", || {
        let ends = || -> Result<[Value; 2], String> {
            let told = cluster[leader].try_json("/v1/agent/self")?;
            Ok(["commit_index", "last_log_index"].map(|key| told["Stats"]["raft"][key].clone()))
        };
        let [committed, last] = ends()?;
        if committed != last && ends()? == [committed.clone(), last.clone()] { Ok(()) } else { Err(last.to_string()) }
    });
    writers
}

fn told(writers: Vec<JoinHandle<Vec<String>>>) -> Vec<String> {
    writers.into_iter().flat_map(|writer| writer.join().expect("a writer does not fail")).collect()
}

/// Writes `peers.json` beside the log of each of these servers.
fn name(cluster: &TestCluster, servers: &[&str], ids: &[(String, String)]) {
    let named = ids.iter().filter(|(name, _)| servers.contains(&name.as_str()));
    let peers: Vec<Value> =
        named.map(|(name, id)| json!({"id": id, "address": format!("{}:8300", cluster.address(name))})).collect();
    for server in servers {
        std::fs::write(cluster[server].data_dir().join("raft/peers.json"), json!(peers).to_string()).unwrap();
    }
}

fn ids(cluster: &TestCluster) -> Vec<(String, String)> {
    let id = |host: &ClusterHost| host.json("/v1/agent/self")["Config"]["NodeID"].as_str().unwrap().to_owned();
    cluster.hosts().iter().map(|host| (host.name.clone(), id(host))).collect()
}

/// Writes this number of keys through a server and returns the acknowledged ones.
fn write(cluster: &TestCluster, through: &str, prefix: &str, keys: usize) -> Vec<String> {
    let names: Vec<String> = (0..keys).map(|number| format!("{prefix}-{number}")).collect();
    for name in &names {
        eventually("a write", || cluster[through].try_put(&format!("/v1/kv/{name}"), &json!("x")));
    }
    names
}

/// Waits until all running servers have the same keys, including these.
fn one_state(cluster: &TestCluster, acknowledged: &[String]) {
    eventually("the same keys on all servers", || try_one_state(cluster, acknowledged));
}

fn try_one_state(cluster: &TestCluster, acknowledged: &[String]) -> Result<(), String> {
    let mut all = Vec::new();
    for server in cluster.running_servers() {
        let keys = cluster[&server].try_json("/v1/kv/?keys&stale")?;
        let keys: Vec<String> = serde_json::from_value(keys).map_err(|error| error.to_string())?;
        let missing: Vec<&String> = acknowledged.iter().filter(|key| !keys.contains(key)).collect();
        if !missing.is_empty() {
            return Err(format!("{server} has lost {missing:?}"));
        }
        all.push(keys);
    }
    all.windows(2).all(|pair| pair[0] == pair[1]).ok_or_else(|| format!("{all:?}"))
}

/// The leader has writes that no other server received. After the recovery the others continue before it joins.
#[test]
#[ignore = "needs time"]
fn the_leader_of_before_starts_last() {
    let mut cluster = TestCluster::loopback().servers(3);
    cluster.wait_until_formed();
    let ids = ids(&cluster);
    let leader = cluster.wait_for_leader();
    let others: Vec<String> = cluster.running_servers().into_iter().filter(|name| *name != leader).collect();
    let mut acknowledged = write(&cluster, &others[0], "before", 5);
    let writers = write_alone(&mut cluster, &leader, &others);
    cluster.hosts_mut().iter_mut().for_each(ClusterHost::kill);
    acknowledged.extend(told(writers));
    name(&cluster, &["s1", "s2", "s3"], &ids);
    others.iter().for_each(|other| cluster[other].start());
    acknowledged.extend(write(&cluster, &others[0], "after", 20));
    cluster[&leader].start();
    cluster.wait_until_formed();
    one_state(&cluster, &acknowledged);

    // This also holds if the server that joined last has to lead: with one other server it has all data.
    cluster[&others[0]].kill();
    acknowledged.extend(write(&cluster, &leader, "later", 3));
    one_state(&cluster, &acknowledged);
}

/// The former leader starts first, with one other server: writes that only it had are then on all servers.
#[test]
#[ignore = "needs time"]
fn the_leader_of_before_starts_first() {
    let mut cluster = TestCluster::loopback().servers(3);
    cluster.wait_until_formed();
    let ids = ids(&cluster);
    let leader = cluster.wait_for_leader();
    let others: Vec<String> = cluster.running_servers().into_iter().filter(|name| *name != leader).collect();
    let mut acknowledged = write(&cluster, &leader, "before", 5);
    let writers = write_alone(&mut cluster, &leader, &others);
    cluster.hosts_mut().iter_mut().for_each(ClusterHost::kill);
    acknowledged.extend(told(writers));
    name(&cluster, &["s1", "s2", "s3"], &ids);
    cluster[&leader].start();
    cluster[&others[0]].start();
    acknowledged.extend(write(&cluster, &leader, "after", 20));
    cluster[&others[1]].start();
    cluster.wait_until_formed();
    one_state(&cluster, &acknowledged);
}

/// Two servers continue without the leader. It gets the same file later, when they have been at work for long and were
/// restarted.
#[test]
#[ignore = "needs time"]
fn the_file_comes_late_to_one() {
    let mut cluster = TestCluster::loopback().servers(3);
    cluster.wait_until_formed();
    let ids = ids(&cluster);
    let leader = cluster.wait_for_leader();
    let others: Vec<String> = cluster.running_servers().into_iter().filter(|name| *name != leader).collect();
    let mut acknowledged = write(&cluster, &leader, "before", 5);
    let writers = write_alone(&mut cluster, &leader, &others);
    cluster.hosts_mut().iter_mut().for_each(ClusterHost::kill);
    acknowledged.extend(told(writers));
    name(&cluster, &["s1", "s2", "s3"], &ids);
    for round in 0..2 {
        others.iter().for_each(|other| cluster[other].start());
        acknowledged.extend(write(&cluster, &others[1], &format!("round{round}"), 10));
        others.iter().for_each(|other| cluster[other].kill());
    }
    // The file is applied again on servers that have applied it before.
    name(&cluster, &["s1", "s2", "s3"], &ids);
    others.iter().for_each(|other| cluster[other].start());
    acknowledged.extend(write(&cluster, &others[0], "again", 10));
    cluster[&leader].start();
    cluster.wait_until_formed();
    one_state(&cluster, &acknowledged);
}

/// Two servers were each recovered alone and continued separately, and then both are named together. Their logs cannot
/// be merged: either both reach the state of one of them, or one ends and says what to do.
#[test]
#[ignore = "needs time"]
fn two_histories_never_stand_side_by_side() {
    let mut cluster = TestCluster::loopback().servers(3);
    cluster.wait_until_formed();
    let ids = ids(&cluster);
    write(&cluster, "s1", "before", 5);
    // Servers that do not know each other need the ids, which are in the log output.
    let numbers = ["s1", "s2"].map(|server| {
        let line = cluster[server].wait_for_output("starting: server=");
        let number = line.split("server=").last().and_then(|rest| rest.split(' ').next());
        (server.to_owned(), number.unwrap().to_owned())
    });
    cluster.hosts_mut().iter_mut().for_each(ClusterHost::kill);
    for alone in ["s1", "s2"] {
        name(&cluster, &[alone], &ids);
        cluster[alone].start();
        write(&cluster, alone, alone, 5);
        cluster[alone].kill();
    }
    name(&cluster, &["s1", "s2"], &numbers);
    cluster["s1"].start();
    cluster["s2"].start();
    eventually("one state, or an end with a reason", || {
        for server in ["s1", "s2"] {
            if cluster[server].exit_status().is_some() {
                let log = cluster[server].log();
                assert!(log.contains("not on the other servers") && log.contains("remove raft/"), "{log}");
                return Ok(());
            }
        }
        try_one_state(&cluster, &[])
    });
}
