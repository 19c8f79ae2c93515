//! Servers take their own backups: at an interval while the data changes, and before a restore.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use serde_json::json;
use usher_tests::{
    cluster::{ClusterHost, HostRole, TestCluster},
    poll::eventually,
    small_disk::SmallDisk,
};

/// The finished backups, the oldest first.
fn backups(host: &ClusterHost) -> Vec<PathBuf> {
    let files = fs::read_dir(host.data_dir().join("backups")).into_iter().flatten().map(|entry| entry.unwrap().path());
    let mut files: Vec<PathBuf> = files.filter(|path| path.extension().is_some_and(|it| it == "snap")).collect();
    files.sort();
    files
}

fn decoded(host: &ClusterHost, file: &Path) -> String {
    host.cli(&["snapshot", "decode", file.to_str().unwrap()]).out()
}

/// Writes a key, and returns the first backup that has it.
fn back_up_key(host: &ClusterHost, key: &str) -> PathBuf {
    eventually("a write", || host.try_put(&format!("/v1/kv/{key}"), &json!(1)));
    eventually("a backup", || backups(host).into_iter().find(|file| decoded(host, file).contains(key)).ok_or(key))
}

#[test]
fn a_few_private_backups_follow_the_changes() {
    let cluster = TestCluster::loopback().with(json!({"backup_interval": "1s"})).servers(1);
    let host = &cluster["s1"];
    let files = Vec::from_iter((0..9).map(|number| back_up_key(host, &format!("key-{number}"))));
    // The newest six, and the first of each day. The test may run at midnight.
    eventually("older ones are removed", || (6..=8).contains(&backups(host).len()).ok_or(backups(host)));
    for path in [&files[8], &host.data_dir().join("backups")] {
        assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o077, 0, "{}", path.display());
    }
    host.cli_ok(&["snapshot", "restore", files[7].to_str().unwrap()]);
    assert_eq!([7, 8].map(|number| host.try_get(&format!("/v1/kv/key-{number}")).unwrap().status), [200, 404]);
}

#[test]
fn a_server_that_waits_for_a_restore_takes_no_backup_while_it_is_empty() {
    let mut cluster = TestCluster::loopback().with(json!({"backup_interval": "10ms"})).servers(1).clients(1);
    eventually("it knows its cluster", || fs::metadata(cluster["c1"].data_dir().join("cluster-id")));
    for await_restore in [json!(null), json!(true)] {
        let host = &mut cluster["s1"];
        host.kill();
        host.wipe();
        host.change_settings(json!({"await_restore": await_restore}));
        host.start();
        host.conditions().wait_until_raised("awaiting-restore");
        host.put("/v1/catalog/register", &json!({"Node": "meanwhile", "Address": "192.0.2.1"}));
        for _ in 0..10 {
            host.cli_ok(&["catalog", "nodes"]);
        }
        assert!(backups(host).iter().all(|file| !decoded(host, file).contains("meanwhile")), "{await_restore}");
        if await_restore.is_null() {
            back_up_key(host, "in-use");
        }
    }
}

#[test]
fn a_failure_is_reported_until_a_backup_succeeds() {
    let mut cluster = TestCluster::loopback().with(json!({"backup_interval": "1s"}));
    let host = cluster.prepare("s1", HostRole::Server { bootstrap_expect: 1 }, json!({}));
    fs::create_dir(host.data_dir()).unwrap();
    fs::write(host.data_dir().join("backups"), "").unwrap();
    host.start();
    host.conditions().wait_until_raised("backup-failing");
    let status = host.cli(&["status"]);
    assert!(status.code == 2 && status.out().contains("backups fail"), "{}", status.out());
    fs::remove_file(host.data_dir().join("backups")).unwrap();
    host.conditions().wait_until_cleared("backup-failing");
}

#[test]
fn a_restore_names_the_backups_that_undo_it() {
    let cluster = TestCluster::loopback().servers(3).clients(1);
    cluster.wait_until_formed();
    let client = &cluster["c1"];
    client.cli_ok(&["snapshot", "save", "empty.snap"]);
    client.put("/v1/kv/production", &json!(1));
    let restored = client.cli(&["snapshot", "restore", "empty.snap"]);
    assert_eq!((restored.code, client.try_get("/v1/kv/production").unwrap().status), (0, 404), "{}", restored.err());
    for server in ["s1", "s2", "s3"].map(|name| &cluster[name]) {
        let file = eventually("its backup", || backups(server).pop().ok_or(()));
        assert!(decoded(server, &file).contains("production"));
    }
    let notes = restored.err();
    client.cli_ok(&["snapshot", "restore", notes.split_whitespace().find(|word| word.ends_with(".snap")).unwrap()]);
    assert_eq!(client.try_get("/v1/kv/production").unwrap().status, 200);
}

#[test]
#[ignore = "needs root, for a small disk"]
fn backups_leave_the_last_space_to_writes_and_a_restore_can_skip_its_own() {
    let mut cluster = TestCluster::loopback().with(json!({"backup_interval": "1s"}));
    let host = cluster.prepare("s1", HostRole::Server { bootstrap_expect: 1 }, json!({}));
    let disk = SmallDisk::at(&host.data_dir(), 200);
    host.start();
    host.conditions().wait_until_raised("backup-failing");
    host.cli_ok(&["snapshot", "save", "empty.snap"]);
    host.put("/v1/kv/kept", &json!(1));
    let refused = host.cli(&["snapshot", "restore", "empty.snap"]);
    assert!(refused.code == 1 && refused.err().contains("-skip-backup"), "{}", refused.err());
    assert_eq!((host.try_get("/v1/kv/kept").unwrap().status, backups(host)), (200, Vec::new()));
    host.cli_ok(&["snapshot", "restore", "-skip-backup", "empty.snap"]);
    assert_eq!(host.try_get("/v1/kv/kept").unwrap().status, 404);
    disk.resize(400);
    back_up_key(host, "later");
    host.kill();
}
