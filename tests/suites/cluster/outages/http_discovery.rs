//! Plain reads of the HTTP API without a leader.

use serde_json::{Value, json};
use usher_tests::{
    cluster::{ClusterHost, HostRole, TestCluster},
    http::{Request, Response},
    poll::eventually,
    process::Signal,
};

use super::{fail_check, register_checked, with_web};

const SERVICES: &str = "/v1/catalog/services";
const PASSING: &str = "/v1/health/service/web?passing";
const ROOT: &str = "11111111-1111-4111-8111-111111111111";

/// Agents with these settings wait for a leader only a little longer than an election takes.
fn short_hold() -> Value {
    json!({"performance": {"rpc_hold_timeout": "4s"}})
}

fn with_acls(down_policy: &str) -> TestCluster {
    let tokens = json!({"initial_management": ROOT, "default": ROOT});
    let acl = json!({"enabled": true, "default_policy": "deny", "down_policy": down_policy, "tokens": tokens});
    with_web(
        TestCluster::loopback()
            .with(json!({"acl": acl, "performance": short_hold()["performance"]}))
            .servers(1)
            .clients(1),
    )
}

/// Creates a token that may read the nodes and one service, and returns the target of its list of services.
fn list_for_reader_of(service: &str, server: &ClusterHost) -> String {
    let rules = format!(r#"service "{service}" {{ policy = "read" }} node_prefix "" {{ policy = "read" }}"#);
    server.put("/v1/acl/policy", &json!({"Name": service, "Rules": rules}));
    let token = server.send("PUT", "/v1/acl/token", &json!({"Policies": [{"Name": service}]}));
    format!("{SERVICES}?token={}", token["SecretID"].as_str().unwrap())
}

/// Waits for a successful response that says that there is no leader.
fn read_without_leader(host: &ClusterHost, target: &str) -> Response {
    eventually(&format!("{} answers {target} without a leader", host.name), || {
        let response = host.try_get(target)?;
        let headers = ["X-Consul-KnownLeader", "X-Consul-Effective-Consistency"].map(|name| response.header(name));
        if headers == [Some("false"), Some("stale")] { Ok(response) } else { Err(format!("{headers:?}")) }
    })
}

fn wait_for_passing(host: &ClusterHost, expected: &[&str]) {
    eventually(&format!("{} lists {expected:?}", host.name), || {
        let list = read_without_leader(host, PASSING).json();
        let nodes = list.as_array().unwrap().iter().map(|entry| entry["Node"]["Node"].as_str().unwrap());
        nodes.eq(expected.iter().copied()).ok_or(list)
    });
}

/// Sends the requests at once, since each of them waits for a leader.
fn assert_all_fail(host: &ClusterHost, targets: &[&str]) {
    let requests = Vec::from_iter(targets.iter().map(|target| host.http().open(&Request::new("GET", target)).unwrap()));
    for (target, request) in targets.iter().zip(requests) {
        assert_eq!(request.response().unwrap().status, 500, "{target} at {}", host.name);
    }
}

/// Reads the list until the agent has the permissions of its token, too.
fn keep_list(host: &ClusterHost, target: &str) -> Value {
    let list = host.json(target);
    host.json(&target.replace(SERVICES, "/v1/health/service/web"));
    list
}

#[test]
fn without_a_quorum_plain_reads_work_and_all_others_fail() {
    let mut cluster = with_web(TestCluster::loopback().with(short_hold()).servers(2).clients(2));
    cluster["s1"].put("/v1/kv/key", &json!(1));
    cluster["s1"].send("POST", "/v1/query", &json!({"Name": "query", "Service": {"Service": "web"}}));
    eventually("s1 has the query", || cluster["s1"].try_get("/v1/query/query/execute?stale"));
    cluster["s2"].kill();
    for name in ["s1", "c1"] {
        let host = &cluster[name];
        assert!(read_without_leader(host, SERVICES).json()["web"].is_array());
        for target in ["/v1/catalog/nodes", "/v1/catalog/node/c2", "/v1/catalog/service/web"] {
            assert_ne!(read_without_leader(host, target).json(), json!([]), "{target}");
        }
        wait_for_passing(host, &["c1", "c2"]);
    }
    fail_check(&cluster["c2"], "web");
    for name in ["s1", "c1"] {
        let host = &cluster[name];
        wait_for_passing(host, &["c1"]);
        eventually("the query omits the failed instance", || {
            let result = read_without_leader(host, "/v1/query/query/execute").json();
            (result["Nodes"].as_array().unwrap().len() == 1).ok_or(result)
        });
        let strict = ["leader", "consistent", "index=1"].map(|mode| format!("{PASSING}&{mode}"));
        let others = ["/v1/kv/key", "/v1/session/list", "/v1/catalog/services?leader", "/v1/catalog/traffic"];
        // Gossip does not say which check has failed, and a monitor must not take that for health.
        let checks = ["/v1/health/state/critical", "/v1/health/checks/web", "/v1/health/node/c2"];
        assert_all_fail(host, &Vec::from_iter(strict.iter().map(String::as_str).chain(others).chain(checks)));
    }
    cluster["s2"].start();
    eventually("reads are current again", || {
        let response = cluster["c1"].try_get(PASSING)?;
        (response.header("X-Consul-KnownLeader") == Some("true")).ok_or_else(|| response.text())
    });
}

#[test]
fn without_a_server_the_agent_answers_what_was_read_before_also_after_its_restart() {
    let mut cluster = with_web(TestCluster::loopback().with(short_hold()).servers(1).clients(2));
    cluster["c2"].put("/v1/agent/service/register", &json!({"Name": "api", "Tags": ["traefik.enable=true"]}));
    register_checked(&cluster["c2"], "unread");
    let services = cluster["c1"].json(SERVICES);
    assert_eq!(services["api"], json!(["traefik.enable=true"]));
    let by_distance = "/v1/catalog/service/api?near=_agent";
    cluster["c1"].json(by_distance);
    // A part of the list does not take the place of the whole one.
    assert_eq!(cluster["c1"].json(&format!("{SERVICES}?filter=ServiceName==api")).as_object().unwrap().len(), 1);
    cluster["s1"].kill();
    wait_for_passing(&cluster["c1"], &["c1", "c2"]);
    fail_check(&cluster["c2"], "web");
    for is_restarted in [false, true] {
        let host = &mut cluster["c1"];
        if is_restarted {
            host.stop(Signal::TERM);
            host.start();
        }
        assert_eq!(eventually("it listens", || host.try_json("/v1/status/leader")), "");
        assert_eq!(read_without_leader(host, SERVICES).json(), services);
        assert_eq!(read_without_leader(host, by_distance).json()[0]["Node"], "c2");
        wait_for_passing(host, &["c1"]);
    }
    let lists = ["filter=ServiceName==api", "node-meta=a:b", "leader", "max_stale=1ms", "stale&index=1"];
    let lists = lists.map(|query| format!("{SERVICES}?{query}"));
    let others = ["/v1/catalog/nodes", "/v1/health/service/unread"];
    assert_all_fail(&cluster["c1"], &Vec::from_iter(lists.iter().map(String::as_str).chain(others)));
    assert_all_fail(&cluster["c2"], &[SERVICES]);
}

#[test]
fn a_read_that_waits_for_a_silent_server_is_answered_from_the_cache() {
    let settings = json!({"performance": {"rpc_hold_timeout": "10m"}});
    let mut cluster = with_web(TestCluster::loopback().with(settings).servers(1).clients(1));
    let targets = [SERVICES, PASSING, "/v1/status/leader"];
    targets.iter().for_each(|target| drop(cluster["c1"].json(target)));
    cluster["s1"].freeze();
    let requests = targets.map(|target| cluster["c1"].http().open(&Request::new("GET", target)).unwrap());
    assert_eq!(requests.map(|request| request.response().unwrap().status), [200; 3]);
}

#[test]
fn a_read_of_what_the_agent_lacks_still_waits_for_a_server() {
    let settings = json!({"performance": {"rpc_hold_timeout": "10m"}});
    let mut cluster = with_web(TestCluster::loopback().with(settings).servers(1).clients(1));
    cluster["s1"].kill();
    wait_for_passing(&cluster["c1"], &["c1"]);
    let request = cluster["c1"].http().open(&Request::new("GET", "/v1/catalog/nodes")).unwrap();
    cluster["s1"].start();
    assert_eq!(request.response().unwrap().json().as_array().unwrap().len(), 2);
}

#[test]
fn a_server_without_data_lists_nothing() {
    let mut cluster = TestCluster::loopback().with(short_hold());
    let server = cluster.add("s1", HostRole::Server { bootstrap_expect: 3 }, json!({}));
    eventually("it listens", || server.try_get("/v1/agent/self"));
    assert_all_fail(server, &[SERVICES, PASSING]);
}

#[test]
fn each_token_gets_only_the_list_that_it_has_read_and_may_still_read() {
    let mut cluster = with_acls("extend-cache");
    let (server, client) = (&cluster["s1"], &cluster["c1"]);
    ["api", "narrowed", "deleted"].iter().for_each(|service| register_checked(client, service));
    let [web, new, narrowed, deleted] = ["web", "api", "narrowed", "deleted"].map(|it| list_for_reader_of(it, server));
    let policies = json!({"Policies": [{"Name": "web"}, {"Name": "narrowed"}]});
    let of_two =
        format!("{SERVICES}?token={}", server.send("PUT", "/v1/acl/token", &policies)["SecretID"].as_str().unwrap());
    for target in [SERVICES, &web, &narrowed, &of_two, &deleted] {
        assert_ne!(keep_list(client, target), json!({}));
    }
    let policy = server.json("/v1/acl/policy/name/narrowed");
    server.send("DELETE", &format!("/v1/acl/policy/{}", policy["ID"].as_str().unwrap()), &Value::Null);
    let token = server.json(&deleted.replace(SERVICES, "/v1/acl/token/self"));
    server.send("DELETE", &format!("/v1/acl/token/{}", token["AccessorID"].as_str().unwrap()), &Value::Null);
    for target in [&narrowed, &deleted] {
        eventually("the agent knows of the change", || {
            let response = client.http().get(&target.replace(SERVICES, "/v1/agent/services")).unwrap();
            (response.status == 403 || response.json() == json!({})).ok_or_else(|| response.text())
        });
    }
    eventually("the agent knows what is left of the two policies", || {
        let services = client.json(&of_two.replace(SERVICES, "/v1/agent/services"));
        services["narrowed"].is_null().ok_or(services)
    });

    cluster["s1"].kill();
    for is_restarted in [false, true] {
        let client = &mut cluster["c1"];
        if is_restarted {
            client.stop(Signal::TERM);
            client.start();
        }
        let response = read_without_leader(client, &web);
        assert_eq!(response.json(), json!({"web": []}));
        assert_eq!(response.header("X-Consul-Results-Filtered-By-ACLs"), Some("true"));
        assert_eq!(
            read_without_leader(client, &web.replace(SERVICES, "/v1/health/service/web")).json()[0]["Node"]["Node"],
            "c1"
        );
        assert_all_fail(client, &[&new, &narrowed, &of_two, &deleted]);
    }
}

#[test]
fn the_down_policy_deny_ends_the_reads_of_a_token() {
    let mut cluster = with_acls("deny");
    let list = list_for_reader_of("web", &cluster["s1"]);
    let instances = list.replace(SERVICES, "/v1/health/service/web");
    keep_list(&cluster["c1"], &list);
    cluster["s1"].kill();
    eventually("the token's time is over", || match cluster["c1"].http().get(&list).unwrap() {
        response if response.status == 200 => Err(response.text()),
        _ => Ok(()),
    });
    assert_ne!(cluster["c1"].http().get(&instances).unwrap().status, 200);
}
