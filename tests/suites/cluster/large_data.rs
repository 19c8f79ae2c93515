//! Large data does not block other data: registrations, check results, and reads through a client agent.

use std::{fs, time::Duration};

use serde_json::{Value, json};
use usher_tests::{
    cluster::{ClusterHost, HostRole, TestCluster},
    command::TIMEOUT,
    http::Request,
    poll::eventually,
};

/// A text of this many thousand bytes.
fn text(thousands: usize) -> String {
    "0123456789".repeat(thousands * 100)
}

/// Together the registrations exceed the size of one message, and one exceeds it alone.
#[test]
#[ignore = "needs time"]
fn large_services_of_a_file_do_not_hold_up_their_neighbours() {
    let mut cluster = TestCluster::loopback().servers(1);
    cluster.wait_until_formed();
    let mut services: Vec<Value> = (10..34).map(|n| json!({"name": format!("s{n}"), "tags": [text(400)]})).collect();
    services.push(json!({"name": "s2-too-large", "tags": [text(8_500)]}));
    services.push(json!({"name": "s3-tags", "tags": (0..5_000).map(|n| format!("tag-{n}")).collect::<Vec<_>>()}));
    cluster.add("c1", HostRole::Client, json!({"log_level": "info", "services": services}));
    let (server, client) = (&cluster["s1"], &cluster["c1"]);
    let address = client.address.to_string();
    for name in (10..34).map(|n| format!("s{n}")).chain(["s3-tags".to_owned()]) {
        server.wait_for_answer(&format!("{name}.service.consul A"), &[&address]);
    }
    client.wait_for_output("The catalog refused service: service=s2-too-large");
    // Later registrations work as well.
    client.register("later", 80);
    server.wait_for_answer("later.service.consul A", &[&address]);
    client.put("/v1/agent/service/deregister/later", &json!({}));
    server.wait_for_answer("later.service.consul A", &[]);
}

/// Check results waiting for a leader exceed the size of one message and of one log entry.
#[test]
#[ignore = "needs time"]
fn checks_that_say_much_are_told_all_the_same() {
    let settings = json!({"check_output_max_size": 1_000_000});
    let mut cluster = TestCluster::loopback().with(settings).servers(3).clients(1);
    cluster.wait_until_formed();
    let leader = cluster.wait_for_leader();
    let checks = [("c1", 10), (leader.as_str(), 18)];
    for (name, count) in checks {
        for n in 0..count {
            let id = format!("{name}-{n}");
            let check = json!({"CheckID": id, "TTL": "10m", "Status": "passing"});
            cluster[name].put("/v1/agent/service/register", &json!({"Name": "web", "ID": id, "Check": check}));
        }
    }
    let followers: Vec<String> = cluster.running_servers().into_iter().filter(|name| *name != leader).collect();
    for name in &followers {
        cluster[name].freeze();
    }
    let said = text(1_000);
    for (name, count) in checks {
        for n in 0..count {
            let target = format!("/v1/agent/check/update/{name}-{n}");
            cluster[name].put(&target, &json!({"Status": "critical", "Output": said[n..]}));
        }
    }
    for name in &followers {
        cluster[name].thaw();
    }
    for name in followers {
        eventually("nobody is healthy", || match cluster[&name].try_json("/v1/health/service/web?passing&stale")? {
            found if found == json!([]) => Ok(()),
            found => Err(format!("{} still are", found.as_array().map_or(0, Vec::len))),
        });
        eventually("writes go on", || cluster[&name].try_register_external("after"));
    }
}

/// A response of any size: the agent that forwards it keeps only a small part in memory.
#[test]
#[ignore = "needs time"]
fn many_values_are_read_through_a_client() {
    let limits = json!({"limits": {"kv_max_value_size": 4_194_304}});
    let cluster = TestCluster::loopback().with(limits).servers(1).clients(1);
    cluster.wait_until_formed();
    let (server, client) = (&cluster["s1"], &cluster["c1"]);
    for key in ["large/a", "large/b"] {
        let request = Request::new("PUT", &format!("/v1/kv/{key}")).body(text(4_000));
        assert_eq!(server.http().send(&request).unwrap().text(), "true");
    }
    let get = |host: &ClusterHost, target: &str| {
        let request = Request::new("GET", target).timeout(Duration::from_secs(30));
        host.http().send(&request).unwrap()
    };
    let before = peak(client);
    let through = get(client, "/v1/kv/large/?recurse");
    assert_eq!((through.status, through.header("content-type")), (200, Some("application/json")));
    assert!(through.index().is_some() && through.body == get(server, "/v1/kv/large/?recurse").body);
    // An unoptimised build encodes these megabytes for seconds, and for longer on a busy host.
    let exported = client.cli_within(4 * TIMEOUT, &["kv", "export", "large/"]).out();
    assert!(exported.starts_with("[\n\t{\n\t\t\"key\": \"large/a\",") && exported.len() > 10_000_000);
    let held = peak(client).saturating_sub(before);
    assert!(held < through.body.len() / 2, "the client agent has held {held} bytes");
}

#[test]
#[ignore = "needs time"]
fn readers_of_forwarded_responses_that_stall_are_held_to_the_memory_limit() {
    let limits = json!({"limits": {"kv_max_value_size": 4_194_304}});
    let cluster = TestCluster::loopback().with(limits).servers(1).clients(1);
    cluster.wait_until_formed();
    let (server, client) = (&cluster["s1"], &cluster["c1"]);
    for key in ["large/a", "large/b"] {
        let request = Request::new("PUT", &format!("/v1/kv/{key}")).body(text(4_000));
        assert_eq!(server.http().send(&request).unwrap().text(), "true");
    }
    let request = Request::new("GET", "/v1/kv/large/?recurse").timeout(TIMEOUT);
    let before = peak(client);
    let stalled = Vec::from_iter((0..400).map(|_| client.http().open(&request).unwrap()));
    let begun = || stalled.iter().filter(|reader| reader.readable().unwrap()).count();
    eventually("all have a status", || (begun() == stalled.len()).ok_or_else(begun));
    let held = peak(client).saturating_sub(before);
    assert!(held < 256 << 20, "the client agent has held {held} bytes");
    assert_eq!(client.json("/v1/kv/large/?keys"), json!(["large/a", "large/b"]));
    drop(stalled);
    assert_eq!(client.http().send(&request).unwrap().status, 200);
}

/// The peak memory of a host in bytes, without the pages of its program: a request that is new to it loads further ones.
fn peak(host: &ClusterHost) -> usize {
    let status = fs::read_to_string(format!("/proc/{}/status", host.id())).unwrap();
    let kib = |name: &str| {
        let value = status.lines().find_map(|line| line.strip_prefix(name)?.trim().strip_suffix(" kB"));
        value.unwrap().parse::<usize>().unwrap()
    };
    (kib("VmHWM:") - kib("RssFile:")) * 1024
}

/// Another host took this one's name while it hung, so its registrations never reach the catalog.
#[test]
#[ignore = "needs time"]
fn who_registers_is_told_that_the_catalog_refuses() {
    let mut cluster = TestCluster::loopback().servers(1).clients(1);
    cluster.wait_until_formed();
    cluster["c1"].register("web", 80);
    cluster["c1"].freeze();
    cluster.wait_for_members(&["s1"], &[("s1", "alive"), ("c1", "failed")]);
    cluster.add("other", HostRole::Client, json!({"node_name": "c1"}));
    eventually("the name is the other's", || {
        cluster["other"].try_put("/v1/agent/service/register", &json!({"Name": "db"}))
    });
    let other = cluster.address("other").to_string();
    cluster["s1"].wait_for_answer("db.service.consul A", &[&other]);
    cluster["c1"].thaw();
    let host = &cluster["c1"];
    // Until the host has heard of the leader again, it stores a registration without asking the catalog.
    host.wait_for_answer("db.service.consul A", &[&other]);
    eventually("the outage of the host has ended", || {
        let metrics = host.try_get("/v1/agent/metrics?format=prometheus")?.text();
        metrics.contains("consul_usher_catalog_stale_seconds 0\n").ok_or(metrics)
    });
    for (name, port) in [("new", 1), ("web", 81)] {
        let refused = host.try_put("/v1/agent/service/register", &json!({"Name": name, "Port": port})).unwrap_err();
        assert!(refused.contains("nothing was changed") && refused.contains("is reserved by node"), "{refused}");
    }
    let services = host.json("/v1/agent/services");
    assert_eq!((services.as_object().unwrap().len(), &services["web"]["Port"]), (1, &json!(80)), "{services}");
    cluster["s1"].wait_for_answer("db.service.consul A", &[&other]);
    cluster["s1"].wait_for_answer("new.service.consul A", &[]);
}
