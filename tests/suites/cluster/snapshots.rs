//! Snapshots of a cluster: saved and restored through any agent, on all servers or on none, even if servers die
//! meanwhile.

use std::thread;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use rand::RngExt as _;
use serde_json::{Value, json};
use usher_tests::{
    cluster::{ClusterHost, TestCluster},
    http::Request,
    poll::eventually,
};

fn write(host: &ClusterHost, key: &str, value: &str) {
    let request = Request::new("PUT", &format!("/v1/kv/{key}")).body(value);
    let response = host.http().send(&request).unwrap();
    assert_eq!((response.status, response.text().trim()), (200, "true"), "{key}");
}

/// Reads a key from a server's own state (a stale read).
fn read(host: &ClusterHost, key: &str) -> String {
    eventually(&format!("{key} at {}", host.name), || match host.try_get(&format!("/v1/kv/{key}?raw&stale"))? {
        response if matches!(response.status, 200 | 404) => Ok(response.text()),
        response => Err(response.text()),
    })
}

fn read_everywhere(cluster: &TestCluster, key: &str, expected: &str) {
    for host in cluster.hosts().iter().filter(|host| host.is_running()) {
        eventually(&format!("{key} at {}", host.name), || match read(host, key) {
            value if value == expected => Ok(()),
            value => Err(value),
        });
    }
}

#[test]
#[ignore = "needs time"]
fn everybody_has_what_was_restored_and_agents_add_what_they_have() {
    let mut cluster = TestCluster::loopback().servers(3).clients(1);
    cluster.wait_until_formed();
    write(&cluster["s1"], "a", "before");
    write(&cluster["s1"], "gone-later", "x");
    cluster["c1"].register("old", 80);
    let saved = cluster["c1"].cli_ok(&["snapshot", "save", "a.snap"]);
    assert!(saved.starts_with("Saved and verified snapshot to index "), "{saved}");
    cluster["c1"].cli_ok(&["snapshot", "inspect", "a.snap"]);

    write(&cluster["s2"], "a", "after");
    write(&cluster["s2"], "new", "x");
    cluster["s3"].http().send(&Request::new("DELETE", "/v1/kv/gone-later")).unwrap();
    cluster["c1"].register("late", 81);
    // A blocking query that waits at the newest index returns after the restore, too.
    let newest = cluster["s1"].try_get("/v1/kv/a").unwrap().index().unwrap();
    let waiting =
        Request::new("GET", &format!("/v1/kv/a?index={newest}&wait=60s")).timeout(std::time::Duration::from_secs(90));
    let server = cluster["s2"].http();
    let waiting = thread::spawn(move || server.send(&waiting).unwrap());
    assert_eq!(cluster["c1"].cli_ok(&["snapshot", "restore", "a.snap"]).trim(), "Restored snapshot");
    let told = waiting.join().unwrap();
    assert_eq!(told.json()[0]["Value"], "YmVmb3Jl", "{}", told.text());
    assert!(told.index().unwrap() > newest);

    for (key, value) in [("a", "before"), ("gone-later", "x"), ("new", "")] {
        read_everywhere(&cluster, key, value);
    }
    cluster["s1"].wait_for_service("old", &["c1"]);
    cluster["s1"].wait_for_service("late", &["c1"]);
    // Indexes continue above all earlier ones, and the data survives the death of the servers.
    write(&cluster["s3"], "b", "1");
    assert!(cluster["s1"].try_get("/v1/kv/b").unwrap().index().unwrap() > told.index().unwrap());
    for name in ["s1", "s2", "s3"] {
        cluster[name].kill();
    }
    for name in ["s1", "s2", "s3"] {
        cluster[name].start();
    }
    cluster.wait_until_formed();
    read_everywhere(&cluster, "a", "before");
    read_everywhere(&cluster, "b", "1");
}

#[test]
#[ignore = "needs time"]
fn a_new_cluster_takes_over_the_catalog_of_another() {
    let old = TestCluster::loopback().servers(1);
    old.wait_until_formed();
    for number in 0..50 {
        write(&old["s1"], &format!("k/{number}"), "x");
    }
    let last = old["s1"].try_get("/v1/kv/k/49").unwrap().index().unwrap();
    old["s1"].cli_ok(&["snapshot", "save", "a.snap"]);
    let file = old["s1"].directory().join("a.snap");
    let new = TestCluster::loopback().servers(3);
    new.wait_until_formed();
    new["s2"].cli_ok(&["snapshot", "restore", file.to_str().unwrap()]);
    read_everywhere(&new, "k/49", "x");
    assert!(new["s1"].try_get("/v1/kv/k/49").unwrap().index().unwrap() > last);
    // The Raft configuration is that of the new cluster, not of the snapshot.
    new.wait_until_formed();
    assert_eq!(new["s1"].json("/v1/status/peers").as_array().map(Vec::len), Some(3));
}

/// Writes several megabytes of incompressible keys.
fn fill(host: &ClusterHost) {
    for batch in 0..16 {
        let mut value = [0; 4096];
        let operations: Vec<Value> = (0..64)
            .map(|number| {
                rand::rng().fill(&mut value);
                let key = format!("fill/{batch}/{number}");
                json!({"KV": {"Verb": "set", "Key": key, "Value": STANDARD.encode(value)}})
            })
            .collect();
        host.put("/v1/txn", &json!(operations));
    }
}

fn applied(host: &ClusterHost) -> Result<u64, String> {
    let own = host.try_json("/v1/agent/self")?;
    let applied = own["Stats"]["raft"]["applied_index"].as_str().and_then(|it| it.parse().ok());
    applied.ok_or_else(|| own["Stats"].to_string())
}

#[test]
#[ignore = "needs time"]
fn a_leader_that_dies_in_the_middle_leaves_all_or_nothing() {
    let mut cluster = TestCluster::loopback().servers(3).clients(1);
    cluster.wait_until_formed();
    fill(&cluster["s1"]);
    write(&cluster["s1"], "which", "saved");
    cluster["c1"].cli_ok(&["snapshot", "save", "a.snap"]);
    let file = std::fs::read(cluster["c1"].directory().join("a.snap")).unwrap();
    // Once through an agent that stays alive, once through the leader itself.
    for through_leader in [false, true] {
        write(&cluster["c1"], "which", "changed");
        let leader = cluster.wait_for_leader();
        let before = applied(&cluster[&leader]).unwrap();
        let asked = if through_leader { cluster[&leader].http() } else { cluster["c1"].http() };
        let restore =
            Request::new("PUT", "/v1/snapshot").body(file.clone()).timeout(std::time::Duration::from_secs(120));
        let restoring = thread::spawn(move || asked.send(&restore));
        eventually("some pieces", || match applied(&cluster[&leader])? {
            now if now >= before + 2 => Ok(()),
            now => Err(format!("{now} entries")),
        });
        cluster[&leader].kill();
        let answer = restoring.join().unwrap();
        cluster.wait_for_leader();
        let expected = match answer.map(|response| response.status) {
            Ok(200) => "saved".to_owned(),
            // The result of the restore is unknown, but all servers must agree on it.
            _ => read(&cluster[&cluster.wait_for_leader()], "which"),
        };
        assert!(!through_leader || expected == "changed" || expected == "saved", "{expected}");
        cluster[&leader].start();
        cluster.wait_until_formed();
        read_everywhere(&cluster, "which", &expected);
        assert_eq!(read(&cluster["s1"], "fill/15/63").len(), read(&cluster["s2"], "fill/15/63").len());
    }
    // Remains of an aborted restore do not prevent the next one.
    cluster["c1"].cli_ok(&["snapshot", "restore", "a.snap"]);
    read_everywhere(&cluster, "which", "saved");
}

#[test]
fn a_snapshot_that_was_decompressed_is_restored() {
    let cluster = TestCluster::loopback().servers(1);
    cluster.wait_until_formed();
    let server = &cluster["s1"];
    write(server, "a", "the saved value");
    server.cli_ok(&["snapshot", "save", "a.snap"]);
    let packed = std::fs::File::open(server.directory().join("a.snap")).unwrap();
    let mut tar = Vec::new();
    std::io::copy(&mut flate2::read::GzDecoder::new(packed), &mut tar).unwrap();
    std::fs::write(server.directory().join("a.tar"), &tar).unwrap();
    write(server, "a", "2");
    server.cli_ok(&["snapshot", "inspect", "a.tar"]);
    // Without gzip's checksum the archive's own ones find the damage.
    let value = tar.windows(5).position(|bytes| bytes == b"saved").unwrap();
    tar[value] ^= 1;
    std::fs::write(server.directory().join("changed.tar"), &tar).unwrap();
    assert_eq!(server.cli(&["snapshot", "restore", "changed.tar"]).code, 1);
    server.cli_ok(&["snapshot", "restore", "a.tar"]);
    read_everywhere(&cluster, "a", "the saved value");
}

#[test]
fn what_is_no_snapshot_changes_nothing() {
    let cluster = TestCluster::loopback().servers(1).clients(1);
    cluster.wait_until_formed();
    write(&cluster["s1"], "a", "1");
    cluster["s1"].cli_ok(&["snapshot", "save", "a.snap"]);
    let good = std::fs::read(cluster["s1"].directory().join("a.snap")).unwrap();
    write(&cluster["s1"], "a", "2");
    let mut changed = good.clone();
    let middle = good.len() / 2;
    changed[middle] ^= 0x55;
    for (name, bytes) in [("empty", &[][..]), ("junk", b"junk"), ("cut", &good[..middle]), ("changed", &changed)] {
        std::fs::write(cluster["c1"].directory().join(name), bytes).unwrap();
        let ended = cluster["c1"].cli(&["snapshot", "restore", name]);
        assert!(ended.code == 1 && ended.err().contains("snapshot"), "{name}: {}", ended.err());
        assert_eq!(read(&cluster["s1"], "a"), "2", "{name}");
    }
}
