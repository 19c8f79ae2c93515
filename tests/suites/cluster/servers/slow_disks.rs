//! Servers whose syncs are slow elect a leader, with Raft's default timing, and stay one cluster.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path};

use serde_json::json;
use usher_tests::{binary, cluster::TestCluster, environment::clean_command, poll::eventually, programs::find_program};

/// A library that delays the syncs of a process by 2 s while its working directory has the file `slow`.
const SLOW_SYNC: &str = r#"
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int file) {
    if (access("slow", F_OK) == 0) sleep(2);
    return syscall(SYS_fdatasync, file);
}
"#;

/// A library that delays the sync of the cluster's id by 5 s.
const SLOW_CLUSTER_ID: &str = r#"
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

int fsync(int file) {
    char link[32], path[4096] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    if (readlink(link, path, sizeof path - 1) > 0 && strstr(path, "cluster-id")) sleep(5);
    return syscall(SYS_fsync, file);
}
"#;

/// Starts five servers with [`SLOW_SYNC`], slows down the disks of `slow_followers`, and kills the leader.
fn a_leader_is_replaced(slow_followers: usize) {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = TestCluster::loopback()
        .with(json!({"performance": {"raft_multiplier": 5}}))
        .with_binary(&write_launcher(directory.path(), SLOW_SYNC))
        .servers(5);
    cluster.wait_until_formed();
    let leader = cluster.wait_for_leader();
    let followers: Vec<String> = cluster.running_servers().into_iter().filter(|name| *name != leader).collect();
    for name in &followers[..slow_followers] {
        fs::write(cluster[name].directory().join("slow"), "").unwrap();
    }
    cluster[&leader].kill();
    eventually("a write", || cluster[&followers[0]].try_put("/v1/kv/after", &json!("x")));
}

fn write_launcher(directory: &Path, library_source: &str) -> std::path::PathBuf {
    let [source, library, launcher] = ["slow.c", "slow.so", "usher"].map(|name| directory.join(name));
    fs::write(&source, library_source).unwrap();
    let compiled = clean_command(find_program("cc"))
        .env("PATH", std::env::var_os("PATH").unwrap())
        .args(["-shared", "-fPIC", "-o"])
        .args([&library, &source])
        .status();
    assert!(compiled.unwrap().success());
    let script = format!("#!/bin/sh\nLD_PRELOAD='{}' exec '{}' \"$@\"\n", library.display(), binary::usher().display());
    fs::write(&launcher, script).unwrap();
    fs::set_permissions(&launcher, fs::Permissions::from_mode(0o755)).unwrap();
    launcher
}

#[test]
#[ignore = "needs a C compiler"]
fn four_slow_servers_of_five_elect_a_leader() {
    a_leader_is_replaced(4);
}

#[test]
#[ignore = "needs a C compiler"]
fn a_fast_server_waits_for_slow_ones() {
    a_leader_is_replaced(3);
}

/// Its successor may not have heard of the cluster's id, and creates another.
#[test]
#[ignore = "needs a C compiler"]
fn the_first_leader_returns_after_it_has_left_at_once() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster =
        TestCluster::loopback().with_binary(&write_launcher(directory.path(), SLOW_CLUSTER_ID)).servers(3);
    let leader = cluster.wait_for_leader();
    eventually("the first sync of an id", || {
        let names = ["cluster-id.tmp", "cluster-id"];
        let mut files = cluster.hosts().iter().flat_map(|host| names.map(|name| host.data_dir().join(name)));
        files.any(|file| file.exists()).ok_or("there is no file")
    });
    cluster[&leader].cli_ok(&["leave"]);
    assert!(cluster[&leader].wait().success());
    cluster.wait_for_voters(2);
    eventually("the end of the others' syncs", || {
        let has_id = |name: &String| cluster[name].data_dir().join("cluster-id").exists();
        cluster.running_servers().iter().all(has_id).ok_or("an id is not stored")
    });
    cluster[&leader].start();
    cluster.wait_until_formed();
}
