//! A server with a damaged log refuses to start, with an error that names the file. The others continue without it.

use std::{fs, path::PathBuf};

use serde_json::json;
use usher_tests::{
    cluster::{ClusterHost, TestCluster},
    file_tree::{FileTree, read_tree},
    poll::eventually,
};

/// The largest log file of Raft that has entries, not the file preallocated for the next ones.
fn log_file(host: &ClusterHost) -> PathBuf {
    let files = usher_tests::file_tree::list_files(&host.data_dir().join("raft"));
    files
        .into_iter()
        .filter(|path| !path.ends_with("unfinished"))
        .max_by_key(|path| fs::metadata(path).map_or(0, |metadata| metadata.len()))
        .expect("there is a log")
}

/// All files of its data directory except the locks, which contain the holder's process id.
fn kept(host: &ClusterHost) -> FileTree {
    let mut tree = read_tree(&host.data_dir());
    tree.retain(|path, _| !path.ends_with("lock"));
    tree
}

#[test]
#[ignore = "needs time"]
fn a_torn_log_is_refused_and_the_others_go_on() {
    let mut cluster = TestCluster::loopback().servers(3);
    cluster.wait_until_formed();
    let (leader, torn) = cluster.wait_for_roles();
    for number in 0..100 {
        cluster[&leader].register_external(&format!("web{number}"));
    }
    cluster[&torn].wait_for_answer("web99.service.consul A", &["10.9.9.9"]);
    cluster[&torn].kill();
    let log = log_file(&cluster[&torn]);
    let bytes = fs::read(&log).unwrap();
    for cut in [bytes.len() / 2, bytes.len() - 1, 100] {
        fs::write(&log, &bytes[..cut]).unwrap();
        let before = kept(&cluster[&torn]);
        let refused = cluster[&torn].start_refused();
        let said = refused.err();
        let directory = log.parent().unwrap().display().to_string();
        assert!(said.contains(&directory), "cut to {cut} bytes: the error names what is damaged: {said}");
        assert_eq!(kept(&cluster[&torn]), before, "cut to {cut} bytes: nothing is changed");
    }
    eventually("a write without it", || cluster[&leader].try_register_external("after"));
    // The operator's remedy: empty the disk, and the server returns as a new one.
    cluster[&torn].wipe();
    cluster[&torn].change_settings(json!({"bootstrap_expect": null}));
    cluster[&torn].start();
    cluster.wait_until_formed();
    cluster[&torn].wait_for_answer("after.service.consul A", &["10.9.9.9"]);
}
