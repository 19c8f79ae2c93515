//! Stable names in a cluster: at client agents, in other datacenters, in outages, and in the API.

use serde_json::{Value, json};
use usher_tests::{
    cluster::{HostRole, TestCluster},
    poll::eventually,
};

fn member(id: &str, address: &str) -> Value {
    json!({"Name": "db", "ID": id, "Address": address, "Port": 5432, "Check": {"TTL": "1h"}})
}

#[test]
fn a_name_follows_its_member_and_outlasts_the_servers() {
    let mut cluster = TestCluster::loopback().with(json!({"ui_config": {"enabled": true}})).servers(1).clients(2);
    cluster.wait_until_formed();
    cluster["c1"].put("/v1/agent/service/register", &member("db1", "10.0.0.1"));
    cluster["s1"].put("/v1/agent/service/register", &member("main/pg1", "10.0.0.2"));
    cluster.wait_for_answer_everywhere("db.instance.consul A", &["10.0.0.1", "10.0.0.2"]);
    let listed: Value =
        serde_json::from_str(&cluster["c2"].cli_ok(&["services", "list", "-format=json", "db"])).unwrap();
    let derived = listed["Instances"][1]["DNSName"].as_str().unwrap();
    assert_eq!(listed["Instances"][0]["DNSName"], "db1.db.instance.consul");
    cluster["c2"].wait_for_answer(&format!("{derived} A"), &["10.0.0.2"]);
    assert!(cluster["c2"].try_get("/ui/dc1/services/db").unwrap().text().contains(derived));

    cluster["c2"].put("/v1/agent/service/register", &member("db1", "10.0.0.3"));
    cluster.wait_for_answer_everywhere("db1.db.instance.consul A", &["10.0.0.1", "10.0.0.3"]);
    let explained = cluster["c2"].cli(&["dns", "explain", "db1.db.instance.consul"]).out();
    assert!(explained.contains("shares the label"), "{explained}");
    let status = cluster["c2"].cli(&["status"]).out();
    assert!(status.contains("several hosts claim db1.db.instance.consul"), "{status}");
    cluster["c1"].kill();
    cluster["c2"].wait_for_answer("db1.db.instance.consul A", &["10.0.0.3"]);

    cluster["s1"].kill();
    eventually("the agent has noticed", || {
        let explained = cluster["c2"].cli(&["dns", "explain", "db.instance.consul"]).out();
        explained.contains("s old").ok_or(explained)
    });
    cluster["c2"].wait_for_answer("db.instance.consul A", &["10.0.0.2", "10.0.0.3"]);
}

#[test]
fn a_reverse_name_follows_the_chosen_label_while_its_host_is_alive() {
    const REVERSE: &str = "1.0.0.10.in-addr.arpa PTR";
    let mut cluster = TestCluster::loopback().servers(1).clients(2);
    cluster.wait_until_formed();
    let mut database = member("db1", "10.0.0.1");
    cluster["c1"].put("/v1/agent/service/register", &database);
    cluster.wait_for_answer_everywhere(REVERSE, &["db.service.dc1.consul."]);
    database["Meta"] = json!({"dns-label": "main-0"});
    cluster["c1"].put("/v1/agent/service/register", &database);
    cluster.wait_for_answer_everywhere(REVERSE, &["main-0.db.instance.consul."]);
    cluster["c1"].kill();
    cluster.wait_for_answer_everywhere(REVERSE, &["db.service.dc1.consul."]);
}

#[test]
fn a_member_has_no_name_while_a_stranger_has_its_address() {
    const NAME: &str = "db1.db.instance.consul A";
    let mut cluster = TestCluster::loopback().servers(1).clients(2);
    cluster.wait_until_formed();
    cluster["c1"].put("/v1/agent/service/register", &member("db1", "10.0.0.1"));
    cluster.wait_for_answer_everywhere(NAME, &["10.0.0.1"]);
    cluster["c1"].kill();
    eventually("the catalog has the host as failed", || {
        let checks = cluster["s1"].try_json("/v1/health/state/critical")?.to_string();
        checks.contains("serfHealth").ok_or(checks)
    });
    let stranger = json!({"Name": "cache", "Address": "10.0.0.1", "Port": 5432});
    cluster["c2"].put("/v1/agent/service/register", &stranger);
    cluster.wait_for_answer_everywhere(NAME, &[]);
    cluster["c2"].put("/v1/agent/service/deregister/cache", &Value::Null);
    cluster.wait_for_answer_everywhere(NAME, &["10.0.0.1"]);
    cluster["c2"].put("/v1/agent/service/register", &stranger);
    cluster.wait_for_answer_everywhere(NAME, &[]);

    // Live hosts may share an address and port.
    cluster["c1"].start();
    cluster.wait_for_answer_everywhere(NAME, &["10.0.0.1"]);
}

#[test]
fn a_stranger_that_has_come_in_an_outage_is_found_by_the_next_leader() {
    const NAME: &str = "db1.db.instance.consul A";
    let mut cluster = TestCluster::loopback().servers(1).clients(2);
    cluster.wait_until_formed();
    cluster["c1"].put("/v1/agent/service/register", &member("db1", "10.0.0.1"));
    cluster.wait_for_answer_everywhere(NAME, &["10.0.0.1"]);
    ["s1", "c1"].into_iter().for_each(|host| cluster[host].kill());
    cluster["c2"].put("/v1/agent/service/register", &member("db2", "10.0.0.1"));
    cluster["s1"].start();
    cluster.wait_for_answer_everywhere("db2.db.instance.consul A", &["10.0.0.1"]);
    cluster.wait_for_answer_everywhere(NAME, &[]);
}

#[test]
fn another_datacenter_has_them_and_may_be_named_like_the_keyword() {
    let mut cluster = TestCluster::loopback();
    let server = HostRole::Server { bootstrap_expect: 1 };
    cluster.add("s1", server, json!({"retry_join": null}));
    let here = [cluster.address("s1")];
    cluster.add("c1", HostRole::Client, json!({"retry_join": here}));
    cluster.add("t1", server, json!({"retry_join": null, "datacenter": "instance", "retry_join_wan": here}));
    for (host, address) in [("s1", "10.1.0.1"), ("t1", "10.2.0.1")] {
        let service = json!({"Name": "db", "Address": address, "Port": 1});
        eventually(host, || cluster[host].try_put("/v1/agent/service/register", &service));
    }
    for host in ["s1", "c1"] {
        cluster[host].wait_for_answer("db.service.instance.consul A", &["10.2.0.1"]);
        cluster[host].wait_for_answer("db.instance.consul A", &["10.1.0.1"]);
        cluster[host].wait_for_answer("t1.db.instance.instance.consul A", &["10.2.0.1"]);
        let records = cluster[host].answers("db.instance.instance.consul SRV").unwrap();
        assert_eq!(records, ["db.instance.instance.consul. 0 SRV 1 1 1 t1.db.instance.instance.consul."]);
    }
    let listed = cluster["c1"].json("/v1/status/instances?dc=instance&service=db");
    assert_eq!(listed["Instances"][0]["DNSName"], "t1.db.instance.instance.consul");
}
