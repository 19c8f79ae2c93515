//! TXT records have only the metadata that an instance publishes, unless the agent is told otherwise.

use serde_json::json;
use usher_tests::{
    cluster::{ClusterHost, TestCluster},
    poll::eventually,
};

const QUESTIONS: [&str; 5] = [
    "web.service.consul TXT",
    "web.query.consul TXT",
    "web._web._tcp.service.consul TXT",
    "web._web._tcp.service.consul ANY",
    "_web._tcp.service.consul PTR",
];

#[track_caller]
fn wait_for_password(host: &ClusterHost, is_shown: bool) {
    for question in QUESTIONS {
        eventually(question, || {
            let response = host.try_dns(question)?.to_string();
            let found = ["rack=a1", "v=spf1", "hunter2", "dns-publish"].map(|text| response.contains(text));
            (found == [true, true, is_shown, false]).ok_or(response)
        });
    }
}

#[test]
fn metadata_is_returned_only_if_it_is_published() {
    let mut cluster = TestCluster::loopback().servers(1).clients(1);
    let meta = json!({"password": "hunter2", "rack": "a1", "dns-publish": "row, rack", "rfc1035-spf": "v=spf1"});
    let registration = json!({"Node": "n1", "Address": "10.0.0.1", "Service": {"Service": "web", "Meta": meta}});
    eventually("a leader", || cluster["s1"].try_put("/v1/catalog/register", &registration));
    cluster["s1"].send("POST", "/v1/query", &json!({"Name": "web", "Service": {"Service": "web"}}));
    cluster.hosts().iter().for_each(|host| wait_for_password(host, false));
    cluster["c1"].reload_with(json!({"dns_config": {"enable_service_meta_txt": true}}));
    wait_for_password(&cluster["c1"], true);
}
