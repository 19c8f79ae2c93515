//! Applications whose health endpoints, lookups and heartbeats depend on the agent.

use hickory_proto::op::ResponseCode::NoError;
use serde_json::{Value, json};
use usher_tests::{
    backends::http::{HttpBackend, HttpBehavior},
    cluster::{ClusterHost, TestCluster},
    http::{HttpClient, Request},
    poll::eventually,
    process::Signal,
};

use super::{WEB, ask, fail_check, impatient_cluster, wait_for_reply, with_web};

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

fn wait_for_no_address(host: &ClusterHost, question: &str) {
    eventually(&format!("{} has no address for {question}", host.name), || match ask(host, question)? {
        reply if reply.records == 0 => Ok(()),
        reply => Err(format!("{reply:?}")),
    });
}

#[test]
fn a_health_endpoint_that_reads_the_catalog_stays_in_dns_until_it_fails_itself() {
    let mut cluster = TestCluster::loopback().servers(1).clients(2);
    cluster.wait_until_formed();
    let backend = HttpBackend::start();
    let HttpClient::Tcp(address) = cluster["c1"].http() else { panic!("the API is at a TCP port") };
    backend.set(HttpBehavior::Redirect(format!("http://{address}/v1/catalog/services")));
    let check = json!({"HTTP": backend.url("/"), "Interval": "200ms"});
    cluster["c1"].put("/v1/agent/service/register", &json!({"Name": "web", "Port": 80, "Check": check}));
    cluster.hosts().iter().for_each(|host| wait_for_reply(host, WEB, (NoError, 1), ""));
    begin_outage(&mut cluster);
    wait_for_reply(&cluster["c1"], WEB, (NoError, 1), OLD);

    backend.status(503);
    ["c1", "c2"].iter().for_each(|name| wait_for_no_address(&cluster[*name], WEB));
    backend.set(HttpBehavior::Redirect(format!("http://{address}/v1/catalog/services")));
    ["c1", "c2"].iter().for_each(|name| wait_for_reply(&cluster[*name], WEB, (NoError, 1), OLD));
    assert_eq!(cluster["c1"].json("/v1/agent/checks")["service:web"]["Status"], "passing");
}

#[test]
fn a_demoted_primary_stays_out_when_its_successor_fails_and_its_agent_restarts() {
    let mut cluster = with_web(impatient_cluster(2));
    begin_outage(&mut cluster);
    wait_for_reply(&cluster["c1"], WEB, (NoError, 2), OLD);
    let hint = cluster["c1"].cli(&["services", "register", "-name=late"]).err();
    assert!(hint.contains("'usher status' shows the reason") && !hint.contains("bootstrap"), "{hint}");
    assert_eq!(cluster["c1"].http().get("/v1/catalog/nodes").unwrap().status, 500);
    ["c1", "c2"].iter().for_each(|name| fail_check(&cluster[*name], "web"));
    ["c1", "c2"].iter().for_each(|name| wait_for_no_address(&cluster[*name], WEB));
    cluster["c1"].stop(Signal::TERM);
    cluster["c1"].start();
    wait_for_no_address(&cluster["c1"], WEB);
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
    // A strict read, a token that the agent has never seen, and a cache that has only a part of the result.
    let refused = [("c1", read("leader", &narrow)), ("c1", read("cached", &wide)), ("c2", read("cached", &wide))];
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
