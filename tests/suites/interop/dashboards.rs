//! Dashboards for Consul work: the metrics that HashiCorp's public Grafana board 13396 queries from Prometheus exist.

use serde_json::{Value, json};
use usher_tests::{
    agent::AgentBuilder,
    poll::{MAX_WAIT, within},
};

const READ: [&str; 24] = [
    "consul_raft_commitTime{quantile=",
    "consul_raft_apply ",
    "consul_raft_leader_lastContact{quantile=",
    "consul_raft_state_candidate ",
    "consul_raft_state_leader ",
    "consul_autopilot_healthy 1",
    "consul_dns_domain_query{node=\"n\",quantile=\"0.9\"} ",
    "consul_dns_domain_query_count{",
    "consul_dns_ptr_query{",
    "consul_kvs_apply{quantile=",
    "consul_acl_ResolveToken{quantile=",
    "consul_acl_ResolveToken_count ",
    "consul_acl_apply{quantile=",
    "consul_kvs_apply_count ",
    "consul_txn_apply{quantile=",
    "consul_catalog_register{quantile=",
    "consul_catalog_register_count ",
    "consul_catalog_deregister{quantile=",
    "consul_catalog_deregister_count ",
    "consul_api_http_count{method=\"PUT\",path=\"v1_kv_\"} 1",
    "consul_state_kv_entries 1",
    "consul_server_isLeader 1",
    "consul_version{version=\"1.",
    "process_open_fds ",
];

#[test]
fn the_public_board_finds_its_series() {
    let agent = AgentBuilder::dev().config(json!({"node_name": "n"})).start();
    agent.put_ok("/v1/kv/a", &Value::Null);
    let transaction = json!([{"KV": {"Verb": "set", "Key": "a", "Value": "MQ=="}}]);
    agent.put_ok("/v1/txn", &transaction);
    agent.put_ok("/v1/catalog/register", &json!({"Node": "n", "Address": "10.0.0.1"}));
    agent.put_ok("/v1/catalog/deregister", &json!({"Node": "n"}));
    agent.dns("consul.service.consul A");
    agent.dns("1.0.0.127.in-addr.arpa PTR");
    within(MAX_WAIT, || {
        let told = agent.get("/v1/agent/metrics?format=prometheus").text();
        let there = |series: &str| told.lines().any(|line| line.starts_with(series));
        let missing: Vec<&str> = READ.into_iter().filter(|it| !there(it)).collect();
        missing.is_empty().ok_or_else(|| format!("{missing:?} are not in\n{told}"))
    })
    .unwrap();
}
