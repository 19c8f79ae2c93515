//! Faults that an agent reports of itself: on its host, and in the report of the servers.

use std::{fs, net::UdpSocket};

use serde_json::{Value, json};
use usher_tests::{
    cluster::{ClusterHost, HostRole, TestCluster},
    poll::eventually,
};

use super::{ask, wait_for_command, wait_for_page};

const ROOT: &str = "11111111-1111-4111-8111-111111111111";

fn wait_for_condition_gauge(host: &ClusterHost, kind: &str, expected: f64) {
    eventually(&format!("the gauge of {kind} is {expected}"), || {
        let metrics = host.try_json("/v1/agent/metrics")?;
        let mut gauges = metrics["Gauges"].as_array().into_iter().flatten();
        let gauge = gauges.find(|gauge| gauge["Labels"]["kind"] == kind);
        gauge.filter(|gauge| gauge["Value"] == expected).map(drop).ok_or(format!("{gauge:?}"))
    });
}

#[test]
fn a_condition_is_reported_through_the_servers_and_without_them() {
    let mut cluster = TestCluster::loopback().with(json!({"ui": true})).servers(1).clients(1);
    cluster.wait_until_formed();
    let client = &mut cluster["c1"];
    let zone = client.directory().join("corp.zone");
    let records = "@ 60 IN SOA ns admin 1 60 60 60 60\n@ 60 IN NS ns\nns 60 IN A 10.0.0.1\n";
    fs::write(&zone, records).unwrap();
    client.reload_with(json!({"zones": {"corp.example": zone}}));
    fs::remove_file(&zone).unwrap();
    assert_ne!(client.cli(&["reload"]).code, 0);

    let summary = "The last reload has failed on c1";
    wait_for_command(&cluster["c1"], "status", 2, &[summary, "corp.zone"]);
    wait_for_command(&cluster["s1"], "status", 2, &[summary]);
    wait_for_page(&cluster["s1"], "/ui/dc1/services", summary);
    cluster["s1"].kill();
    let client = &cluster["c1"];
    wait_for_command(client, "status", 2, &["no answer from a server", summary, "corp.zone"]);
    wait_for_page(client, "/ui/agent", summary);
    wait_for_condition_gauge(client, "reload-failed", 1.0);

    fs::write(&zone, records).unwrap();
    client.cli_ok(&["reload"]);
    wait_for_condition_gauge(client, "reload-failed", 0.0);
}

#[test]
fn dead_recursors_are_reported() {
    // A connected socket refuses the datagrams of all others, and keeps its port taken.
    let recursor = UdpSocket::bind("127.0.0.1:0").unwrap();
    recursor.connect("127.0.0.1:9").unwrap();
    let address = recursor.local_addr().unwrap().to_string();
    let settings = json!({"recursors": [address], "dns_config": {"recursor_timeout": "200ms"}});
    let cluster = TestCluster::loopback().with(settings).servers(1);
    cluster.wait_until_formed();
    (0..6).for_each(|number| _ = ask(&cluster["s1"], &format!("name{number}.example.com A")).unwrap());
    wait_for_command(&cluster["s1"], "status", 2, &["No recursor responds on s1", &address]);
}

#[test]
#[ignore = "needs time"]
fn an_agent_whose_token_is_unknown_is_reported_to_those_who_may_see_it() {
    let acl = |tokens: Value| json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}});
    let mut cluster = TestCluster::loopback();
    cluster.add("s1", HostRole::Server { bootstrap_expect: 1 }, acl(json!({"master": ROOT, "agent": ROOT})));
    let status = format!("status -token={ROOT}");
    wait_for_command(&cluster["s1"], &status, 0, &["all is well"]);
    let mut settings = acl(json!({"agent": "22222222-2222-4222-8222-222222222222"}));
    settings["services"] = json!([{"name": "pay", "port": 80}]);
    cluster.add("c1", HostRole::Client, settings);

    let summaries = ["A token of the agent does not exist on c1", "The servers refuse registrations on c1"];
    wait_for_command(&cluster["s1"], &status, 2, &summaries);
    wait_for_command(&cluster["c1"], &status, 2, &["acl.tokens: agent", "service=pay"]);
    for host in cluster.hosts() {
        let report = host.json("/v1/status/problems");
        assert_eq!(
            [&report["Healthy"], &report["Verdict"], &report["Problems"]],
            [&json!(false), &json!("unknown"), &json!([])]
        );
        wait_for_command(host, "status", 1, &["The status is not known"]);
    }
}
