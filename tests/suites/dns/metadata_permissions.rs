//! With access control, TXT records have only the metadata that the HTTP API would show to the same client.

use serde_json::json;
use usher_tests::{
    cluster::{ClusterHost, TestCluster},
    poll::eventually,
};

const MANAGEMENT: &str = "11111111-2222-4333-8444-000000000000";
const ANONYMOUS: &str = "00000000-0000-0000-0000-000000000002";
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
fn the_dns_token_resolves_a_service_without_publishing_its_metadata() {
    let tokens = json!({"initial_management": MANAGEMENT, "agent": MANAGEMENT, "dns": MANAGEMENT});
    let acl = json!({"enabled": true, "default_policy": "deny", "tokens": tokens});
    let mut cluster = TestCluster::loopback().with(json!({"acl": acl})).servers(1).clients(2);
    let as_operator = |path: &str| format!("/v1/{path}?token={MANAGEMENT}");
    let meta = json!({"password": "hunter2", "rack": "a1", "dns-publish": "row, rack", "rfc1035-spf": "v=spf1"});
    let registration = json!({"Node": "n1", "Address": "10.0.0.1", "Service": {"Service": "web", "Meta": meta}});
    eventually("a leader", || cluster["s1"].try_put(&as_operator("catalog/register"), &registration));
    cluster["s1"].send("POST", &as_operator("query"), &json!({"Name": "web", "Service": {"Service": "web"}}));
    cluster.hosts().iter().for_each(|host| wait_for_password(host, false));

    let (service, node) = (r#"service "web" { policy = "read" }"#, r#"node "n1" { policy = "read" }"#);
    for (name, rules) in [("service", service), ("node", node)] {
        cluster["s1"].put(&as_operator("acl/policy"), &json!({"Name": name, "Rules": rules}));
    }
    for names in [&["service", "node"][..], &["service"], &["service", "node"], &["node"]] {
        let policies: Vec<_> = names.iter().map(|name| json!({"Name": name})).collect();
        cluster["s1"].put(&as_operator(&format!("acl/token/{ANONYMOUS}")), &json!({"Policies": policies}));
        cluster.hosts().iter().for_each(|host| wait_for_password(host, names.len() == 2));
    }

    let mut with_own_token = acl;
    with_own_token["tokens"]["dns_clients"] = json!({"127.0.0.0/8": MANAGEMENT});
    for (name, settings) in
        [("c1", json!({"dns_config": {"enable_service_meta_txt": true}})), ("c2", json!({"acl": with_own_token}))]
    {
        cluster[name].change_settings(settings);
        cluster[name].kill();
        cluster[name].start();
        wait_for_password(&cluster[name], true);
    }
}

#[test]
fn the_first_query_for_metadata_needs_no_server() {
    let tokens = json!({"initial_management": MANAGEMENT, "agent": MANAGEMENT, "dns": MANAGEMENT, "config_file_service_registration": "unknown"});
    let mut cluster =
        TestCluster::loopback().with(json!({"acl": {"enabled": true, "tokens": tokens}})).servers(1).clients(1);
    let registration = json!({"Node": "n1", "Address": "10.0.0.1", "Service": {"Service": "web", "Meta": {"a": "b"}}});
    eventually("a leader", || cluster["s1"].try_put("/v1/catalog/register", &registration));
    cluster["c1"].wait_for_answer("web.service.consul A", &["10.0.0.1"]);
    // This shows that the agent has looked up its tokens.
    cluster["c1"].conditions().with_token(MANAGEMENT).wait_until_raised("token-invalid");
    cluster["s1"].kill();
    eventually("the metadata", || {
        let response = cluster["c1"].try_dns("web.service.consul TXT")?.to_string();
        response.contains("a=b").ok_or(response)
    });
}
