//! A cluster that the release before has secured: its tickets, its hosts and its commands go on working.

use serde_json::json;
use usher_tests::{binary::other_build, command, environment::clean_command};

use crate::security::closed_cluster::ClosedCluster;

#[test]
#[ignore = "needs the release before in USHER_BEFORE"]
fn tickets_and_hosts_outlast_the_update_and_follow_rotations() {
    let before = other_build("USHER_BEFORE");
    let mut cluster = ClosedCluster::start_with(before.clone(), json!({}));
    let mut old = cluster.host("old", &cluster.ticket(&[])).binary(before.clone()).spawn();
    cluster.wait_until_it_works("old", &old);
    let new = cluster.join("new", &cluster.ticket(&[]));
    let rotate_as_before = |cluster: &ClosedCluster| {
        let former = cluster.token();
        let mut rotate = clean_command(&before);
        let address = format!("-http-addr=127.0.0.1:{}", cluster.server.ports.http);
        rotate.args(["secure", "rotate", &address, &format!("-token={former}")]);
        let ended = command::run(&mut rotate, &command::RunOptions::default()).unwrap();
        assert_eq!(ended.code, 0, "{}", ended.err());
        assert!(!cluster.is_valid(&former));
    };
    rotate_as_before(&cluster);
    let ticket = cluster.ticket(&[]);

    cluster.server.kill();
    cluster.server = cluster.builder.spawn();
    cluster.wait_for_leader();
    let late = cluster.join("late", &ticket);
    // Its token ends while it is away.
    cluster.wait_until_it_works("old", &old);
    old.put_ok(&format!("/v1/agent/leave?token={}", cluster.token()), &json!({}));
    old.wait();
    cluster.run(&["force-leave", "-prune", "old"]);
    cluster.server.wait_for_output("Deleted the token of a removed host");
    let old = cluster.host("old", "").binary(before.clone()).spawn();
    let all_work = || {
        [("old", &old), ("new", &new), ("late", &late)]
            .iter()
            .for_each(|(node, host)| cluster.wait_until_it_works(node, host));
        cluster.wait_until_all_agree(4);
    };
    all_work();
    cluster.run(&["secure", "rotate"]);
    all_work();
    rotate_as_before(&cluster);
    all_work();
}

#[test]
#[ignore = "needs the release before in USHER_BEFORE"]
fn servers_of_both_releases_work_together_and_rotate_their_secrets() {
    let cluster = ClosedCluster::start();
    let builder = cluster.other_server("s2");
    let mut old = builder.clone().binary(other_build("USHER_BEFORE")).spawn();
    cluster.wait_until_it_works("s2", &old);
    let host = cluster.join("host", &cluster.ticket(&[]));
    let rotate = || {
        let former = cluster.token();
        cluster.run(&["secure", "rotate"]);
        assert!(!cluster.is_valid(&former));
        cluster.wait_until_it_works("host", &host);
    };
    rotate();
    cluster.wait_until_it_works("s2", &old);

    old.kill();
    let updated = builder.spawn();
    cluster.wait_until_it_works("s2", &updated);
    cluster.wait_until_all_agree(3);
    rotate();
    cluster.wait_until_it_works("s2", &updated);
}
