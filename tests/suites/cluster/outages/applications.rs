//! Applications whose health endpoints, lookups and heartbeats depend on the agent.

use hickory_proto::op::ResponseCode::{NXDomain, NoError};
use serde_json::{Value, json};
use usher_tests::{
    backends::http::{HttpBackend, HttpBehavior},
    cluster::{ClusterHost, TestCluster},
    http::{HttpClient, Request},
    poll::eventually,
    process::Signal,
};

use super::{WEB, ask, fail_check, impatient_cluster, register_checked, wait_for_reply, with_web};

const OLD: &str = "no leader or no reachable server";

/// Waits until a read lists these nodes. Returns the list.
fn wait_for_nodes(host: &ClusterHost, target: &str, expected: &[&str]) -> Vec<Value> {
    eventually(&format!("{target} at {} lists {expected:?}", host.name), || {
        let list = host.try_json(target)?.as_array().cloned().unwrap_or_default();
        let nodes: Vec<_> = list.iter().filter_map(|entry| entry["Node"]["Node"].as_str()).collect();
        if nodes == expected { Ok(list) } else { Err(format!("{nodes:?}")) }
    })
}

/// Kills the only server, once each agent's copy of its own node has its checks.
fn begin_outage(cluster: &mut TestCluster) {
    for host in cluster.hosts() {
        eventually(&format!("{} has a current copy of its node", host.name), || {
            let own = host.try_json("/v1/agent/checks")?;
            let copy = host.try_json(&format!("/v1/health/node/{}?stale", host.name))?;
            let is_copied = |check: &Value| {
                let mut copied = copy.as_array().into_iter().flatten();
                copied.any(|it| it["CheckID"] == check["CheckID"] && it["Status"] == check["Status"])
            };
            own.as_object().unwrap().values().all(is_copied).ok_or_else(|| copy.to_string())
        });
    }
    cluster["s1"].kill();
}

/// Lets a health endpoint depend on a read at the agent, as Spring's does.
fn depend_on_agent(backend: &HttpBackend, host: &ClusterHost) {
    let HttpClient::Tcp(address) = host.http() else { panic!("the API is at a TCP port") };
    backend.set(HttpBehavior::Redirect(format!("http://{address}/v1/catalog/services")));
}

/// Reports a failure after a read that the agent has refused.
fn fail_check_after_read(host: &ClusterHost, service: &str) {
    assert_eq!(host.http().get("/v1/catalog/services").unwrap().status, 500);
    fail_check(host, service);
}

fn wait_for_no_address(host: &ClusterHost, question: &str) {
    eventually(&format!("{} has no address for {question}", host.name), || match ask(host, question)? {
        reply if reply.records == 0 => Ok(()),
        reply => Err(format!("{reply:?}")),
    });
}

#[test]
fn an_outage_does_not_excuse_a_check_whose_run_reads_nothing() {
    let mut cluster = impatient_cluster(2);
    cluster.wait_until_formed();
    let backend = HttpBackend::start();
    let check = json!({"HTTP": backend.url("/"), "Interval": "200ms"});
    cluster["c1"].put("/v1/agent/service/register", &json!({"Name": "web", "Port": 80, "Check": check}));
    cluster.hosts().iter().for_each(|host| wait_for_reply(host, WEB, (NoError, 1), ""));
    begin_outage(&mut cluster);
    wait_for_reply(&cluster["c1"], WEB, (NoError, 1), OLD);
    assert_eq!(cluster["c1"].http().get("/v1/catalog/services").unwrap().status, 500);
    backend.status(503);
    ["c1", "c2"].iter().for_each(|name| wait_for_no_address(&cluster[*name], WEB));
}

#[test]
fn an_excused_instance_does_not_stand_in_for_one_that_has_become_healthy() {
    const DB: &str = "db.service.consul A";
    let mut cluster = impatient_cluster(3);
    cluster.wait_until_formed();
    ["db", "web"].iter().for_each(|service| register_checked(&cluster["c1"], service));
    cluster["c2"].put("/v1/agent/service/register", &json!({"Name": "db", "Port": 80, "Check": {"TTL": "1h"}}));
    wait_for_nodes(&cluster["c2"], "/v1/health/service/db?stale", &["c1", "c2"]);
    let wait_for_both = |cluster: &TestCluster, reason| {
        for name in ["c1", "c2", "c3"] {
            [DB, WEB].iter().for_each(|question| wait_for_reply(&cluster[name], question, (NoError, 1), reason));
        }
    };
    wait_for_both(&cluster, "");
    begin_outage(&mut cluster);
    wait_for_both(&cluster, OLD);
    ["db", "web"].iter().for_each(|service| fail_check_after_read(&cluster["c1"], service));
    wait_for_both(&cluster, OLD);

    cluster["c2"].put("/v1/agent/check/pass/service:db", &Value::Null);
    for host in ["c1", "c2", "c3"].map(|name| &cluster[name]) {
        host.wait_for_answer(DB, &[&cluster.address("c2").to_string()]);
        wait_for_nodes(host, "/v1/health/service/db?stale&passing", &["c2"]);
    }
    wait_for_reply(&cluster["c3"], WEB, (NoError, 1), OLD);
}

#[test]
fn checks_that_fail_in_an_outage_do_not_remove_the_last_instances() {
    let mut cluster = impatient_cluster(2);
    cluster.wait_until_formed();
    let clients = ["c1", "c2"];
    let [first, second] = clients.map(|name| {
        let backend = HttpBackend::start();
        let check = json!({"HTTP": backend.url("/"), "Interval": "200ms"});
        cluster[name].put("/v1/agent/service/register", &json!({"Name": "web", "Port": 80, "Check": check}));
        backend
    });
    let wait_for_instances = |cluster: &TestCluster, nodes: &[&str], reason| {
        for name in clients {
            wait_for_reply(&cluster[name], WEB, (NoError, nodes.len()), reason);
            for entry in wait_for_nodes(&cluster[name], "/v1/health/service/web?stale&passing", nodes) {
                assert!(entry["Checks"].as_array().unwrap().iter().all(|it| it["Status"] == "passing"), "{entry}");
            }
        }
    };
    wait_for_instances(&cluster, &clients, "");
    begin_outage(&mut cluster);
    wait_for_instances(&cluster, &clients, OLD);

    depend_on_agent(&first, &cluster["c1"]);
    wait_for_instances(&cluster, &["c2"], OLD);
    depend_on_agent(&second, &cluster["c2"]);
    wait_for_instances(&cluster, &clients, OLD);
    assert_eq!(cluster["c1"].json("/v1/agent/checks")["service:web"]["Status"], "critical");
    second.down();
    wait_for_instances(&cluster, &["c1"], OLD);
    // A run that the stop has interrupted fails without evidence, and only a success earns another excuse.
    second.status(200);
    second.up();
    wait_for_instances(&cluster, &["c2"], OLD);
    depend_on_agent(&second, &cluster["c2"]);
    wait_for_instances(&cluster, &clients, OLD);

    cluster["s1"].start();
    [&first, &second].iter().for_each(|backend| backend.status(503));
    cluster.hosts().iter().for_each(|host| wait_for_reply(host, WEB, (NXDomain, 0), ""));
}

#[test]
fn a_failure_in_an_outage_keeps_its_rank_through_a_restart() {
    let mut cluster = with_web(impatient_cluster(1));
    begin_outage(&mut cluster);
    let client = &mut cluster["c1"];
    wait_for_reply(client, WEB, (NoError, 1), OLD);
    let hint = client.cli(&["services", "register", "-name=late"]).err();
    assert!(hint.contains("'usher status' shows the reason") && !hint.contains("bootstrap"), "{hint}");
    fail_check_after_read(client, "web");
    client.stop(Signal::TERM);
    client.start();
    wait_for_reply(client, WEB, (NoError, 1), OLD);
    assert_eq!(client.json("/v1/agent/checks")["service:web"]["Status"], "critical");
}

#[test]
fn a_callers_own_token_reads_the_cache_within_its_permissions() {
    let root = "11111111-1111-4111-8111-111111111111";
    let tokens = json!({"initial_management": root, "default": root});
    let settings = json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}});
    let mut cluster = with_web(TestCluster::loopback().with(settings).servers(1).clients(2));
    let create_token = |node: &str| {
        let rules = format!(r#"service "web" {{ policy = "read" }} node_prefix "{node}" {{ policy = "read" }}"#);
        cluster["s1"].put("/v1/acl/policy", &json!({"Name": node, "Rules": rules}));
        let token = cluster["s1"].send("PUT", "/v1/acl/token", &json!({"Policies": [{"Name": node}]}));
        token["SecretID"].as_str().unwrap().to_owned()
    };
    let [wide, narrow] = ["c", "c2"].map(create_token);
    let read = |mode: &str, token: &str| format!("/v1/health/service/web?{mode}&token={token}");
    cluster["c2"].put("/v1/agent/token/default", &json!({"Token": narrow}));
    wait_for_nodes(&cluster["c2"], "/v1/health/service/web?stale", &["c2"]);
    wait_for_nodes(&cluster["c2"], &read("cached", &wide), &["c1", "c2"]);
    wait_for_nodes(&cluster["c1"], &read("cached", &narrow), &["c2"]);

    cluster["s1"].kill();
    for mode in ["cached", "stale", "stale&near=_agent"] {
        wait_for_nodes(&cluster["c1"], &read(mode, &narrow), &["c2"]);
    }
    // A default read, a token that the agent has never seen, and a cache that has only a part of the result.
    let refused = [("c1", read("passing", &narrow)), ("c1", read("cached", &wide)), ("c2", read("cached", &wide))];
    let requests = refused.map(|(name, target)| cluster[name].http().open(&Request::new("GET", &target)).unwrap());
    assert_eq!(requests.map(|request| request.response().unwrap().status), [500; 3]);
}

#[test]
fn cached_reads_of_services_need_no_leader() {
    let mut cluster = with_web(TestCluster::loopback().servers(2).clients(1));
    cluster["s2"].kill();
    let server = &cluster["s1"];
    wait_for_reply(server, WEB, (NoError, 1), OLD);
    wait_for_nodes(server, "/v1/health/service/web?cached", &["c1"]);
    assert_eq!(server.http().get("/v1/kv/key?cached").unwrap().status, 500);
}

#[test]
fn a_heartbeat_of_eureka_does_not_wait_for_a_leader() {
    let settings = json!({"performance": {"rpc_hold_timeout": "10m"}});
    for leader_survives in [false, true] {
        let mut cluster = with_web(TestCluster::loopback().with(settings.clone()).servers(2).clients(1));
        let first_survives = (cluster.wait_for_leader() == "s1") == leader_survives;
        let (survivor, victim) = if first_survives { ("s1", "s2") } else { ("s2", "s1") };
        cluster[victim].kill();
        for host in [&cluster[survivor], &cluster["c1"]] {
            eventually("the heartbeat is refused", || {
                match host.http().put("/eureka/apps/WEB/one", &Value::Null).unwrap() {
                    response if response.status == 503 => Ok(()),
                    response => Err(response),
                }
            });
        }
    }
}
