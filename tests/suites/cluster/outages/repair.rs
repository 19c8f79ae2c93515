//! The catalog repairs itself.

use hickory_proto::op::ResponseCode::{NXDomain, NoError};
use serde_json::json;
use usher_tests::{cluster::TestCluster, poll::eventually};

use super::{WEB, wait_for_reply, with_web};

/// Full syncs, which bring them back as well, are a minute or more apart: too few for all rounds within the deadline.
#[test]
fn what_is_removed_from_under_a_running_agent_returns() {
    let cluster = with_web(TestCluster::loopback().servers(1).clients(1));
    let server = &cluster["s1"];
    let mut removals =
        vec![json!({"Node": "c1"}), json!({"Node": "c1", "ServiceID": "web"})].into_iter().cycle().take(5);
    eventually("it is back after each removal", || {
        let found = server.try_json("/v1/health/service/web?passing")?;
        found.get(0).ok_or("it is missing")?;
        let Some(removal) = removals.next() else { return Ok(()) };
        server.put("/v1/catalog/deregister", &removal);
        Err(format!("after {removal}"))
    });
}

#[test]
#[ignore = "needs time"]
fn a_restored_node_without_a_member_goes() {
    let former = with_web(TestCluster::loopback().servers(1).clients(1));
    let snapshot = former["s1"].directory().join("former.snap");
    former["s1"].cli_ok(&["snapshot", "save", snapshot.to_str().unwrap()]);
    let cluster = TestCluster::loopback().servers(1);
    cluster.wait_until_formed();
    cluster["s1"].cli_ok(&["snapshot", "restore", snapshot.to_str().unwrap()]);
    wait_for_reply(&cluster["s1"], WEB, (NoError, 1), "");
    wait_for_reply(&cluster["s1"], WEB, (NXDomain, 0), "");
    wait_for_reply(&cluster["s1"], "c1.node.consul A", (NXDomain, 0), "");
}
