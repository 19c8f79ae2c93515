//! `GET /v1/status/ready?rollout`, the readiness probe of rolling updates.

use serde_json::json;
use usher_tests::{
    cluster::{ClusterHost, TestCluster},
    poll::eventually,
};

fn status_of(host: &ClusterHost, query: &str) -> Result<u16, String> {
    host.try_get(&format!("/v1/status/ready{query}")).map(|response| response.status)
}

fn wait_until_ready(host: &ClusterHost, query: &str) {
    eventually(query, || status_of(host, query).and_then(|status| (status == 200).ok_or_else(|| host.log())));
}

#[test]
#[ignore = "needs time"]
fn without_a_quorum_only_a_revision_that_has_caught_up_before_is_ready() {
    let mut cluster = TestCluster::loopback().with(json!({"rollout_revision": "one"})).servers(5).clients(1);
    cluster.wait_until_formed();
    cluster.hosts().iter().for_each(|host| wait_until_ready(host, "?rollout"));

    let [running, updated, restarted, others @ .., _client] = cluster.hosts_mut() else { panic!("six hosts") };
    others.iter_mut().chain([&mut *updated, &mut *restarted]).for_each(ClusterHost::kill);
    eventually("the quorum is lost", || status_of(running, "?current").ok().filter(|status| *status == 503).ok_or(()));
    assert_eq!(status_of(running, "?rollout"), Ok(200));

    running.kill();
    updated.change_settings(json!({"rollout_revision": "two"}));
    updated.start();
    restarted.start();
    wait_until_ready(updated, "");
    wait_until_ready(restarted, "?rollout");
    assert_eq!(status_of(updated, "?rollout"), Ok(503));

    running.start();
    wait_until_ready(updated, "?rollout");
}
