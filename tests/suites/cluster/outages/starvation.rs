//! One program's watches and requests leave room for the others.

use hickory_proto::op::ResponseCode::{NXDomain, NoError};
use serde_json::{Value, json};
use usher_tests::{cluster::TestCluster, http::Request, open_files::require_open_files, poll::eventually};

use super::{WEB, fail_check, register_checked, wait_for_reply, with_web};

/// More than a client agent passes on.
const WATCHES: usize = 4200;

#[test]
#[ignore = "needs 8,400 open files"]
fn watches_cannot_take_the_room_of_health_changes_and_writes() {
    require_open_files(2 * WATCHES as u64);
    let cluster = with_web(TestCluster::loopback().servers(1).clients(1));
    let (server, client) = (&cluster["s1"], &cluster["c1"]);
    client.put("/v1/kv/watched", &json!(1));
    let index = client.try_get("/v1/kv/watched").unwrap().index().unwrap();
    let watch = Request::new("GET", &format!("/v1/kv/watched?index={index}&wait=10m"));
    let mut watches: Vec<_> = (0..WATCHES).map(|_| client.http().open(&watch).unwrap()).collect();
    let surplus = eventually("a watch is refused", || watches.iter().position(|it| it.readable().unwrap()).ok_or(()));
    assert_eq!(watches.swap_remove(surplus).response().unwrap().status, 429);

    fail_check(client, "web");
    register_checked(client, "new");
    client.put("/v1/kv/other", &json!(1));
    wait_for_reply(server, WEB, (NXDomain, 0), "");
    wait_for_reply(client, "new.service.consul A", (NoError, 1), "");
}

#[test]
fn a_rate_limit_counts_client_agents_and_spares_quiet_ones_and_renewals() {
    let limits = json!({"limits": {"request_limits": {"mode": "enforcing", "write_rate": 1}}});
    let cluster = with_web(TestCluster::loopback().with(limits).servers(1).clients(2));
    let (loud, quiet) = (&cluster["c1"], &cluster["c2"]);
    let session = loud.send("PUT", "/v1/session/create", &json!({"TTL": "60s"}))["ID"].as_str().unwrap().to_owned();
    let write = || loud.http().put("/v1/kv/loud", &json!(1)).unwrap().status;
    for _ in 0..3 {
        assert!((0..1000).any(|_| write() == 429));
        loud.put(&format!("/v1/session/renew/{session}"), &Value::Null);
    }
    quiet.put("/v1/kv/quiet", &json!(1));
    fail_check(loud, "web");
    wait_for_reply(quiet, WEB, (NoError, 1), "");
}

#[test]
fn a_server_logs_the_node_and_token_behind_a_request() {
    for (rate, method) in [("read_rate", "GET"), ("write_rate", "PUT")] {
        let limits = json!({"request_limits": {"mode": "enforcing", rate: 1}});
        let acl = json!({"enabled": true, "default_policy": "allow", "tokens": {"initial_management": "root"}});
        let settings = json!({"limits": limits, "log_level": "debug", "acl": acl});
        let cluster = TestCluster::loopback().with(settings).servers(1).clients(1);
        cluster.wait_until_formed();
        let token = eventually("the token", || cluster["s1"].try_json("/v1/acl/token/self?token=root"));
        let accessor = format!("accessor-id={}", token["AccessorID"].as_str().unwrap());
        let send = |method| cluster["c1"].http().send(&Request::new(method, "/v1/kv/loud?token=root")).unwrap().status;
        assert!((0..1000).any(|_| matches!(send(method), 429 | 503)));
        send("GET");
        for message in ["RPC exceeded allowed rate limit", "/v1/kv/loud"] {
            eventually(message, || {
                let log = cluster["s1"].log();
                let is_named =
                    |line: &str| line.contains(message) && line.contains("\"c1 127.") && line.contains(&accessor);
                log.lines().any(is_named).ok_or(log)
            });
        }
    }
}
