//! Answers of DNS while parts of a cluster fail: the promises of docs/outages.md.
//!
//! A frozen process is a silent host. A killed one refuses connections.

mod applications;
mod conditions;
mod fail_open;
mod grey_failures;
mod half_dead_host;
mod host_records;
mod http_discovery;
mod repair;
mod restarts;
mod silent_hosts;
mod starvation;
mod status;
mod without_servers;

use hickory_proto::op::ResponseCode;
use serde_json::{Value, json};
use usher_tests::{
    cluster::{ClusterHost, TestCluster},
    dns::{self, QuestionOptions, TIMEOUT},
    poll::eventually,
};

const WEB: &str = "web.service.consul A";

/// A response of DNS.
#[derive(Debug)]
struct ReplySummary {
    code: ResponseCode,
    records: usize,
    /// The text of its extended error, if it has one.
    reason: String,
}

fn ask(host: &ClusterHost, question: &str) -> Result<ReplySummary, String> {
    let options = QuestionOptions { edns: Some(1232), ..QuestionOptions::default() };
    let message = dns::ask_at(host.dns_address(), question, &options, TIMEOUT).map_err(|error| error.to_string())?;
    let (_, reason) = dns::extended_error(&message).unwrap_or_default();
    Ok(ReplySummary { code: message.metadata.response_code, records: message.answers.len(), reason })
}

/// Waits for a response with this code, this number of records, and these words in its reason.
fn wait_for_reply(host: &ClusterHost, question: &str, expected: (ResponseCode, usize), reason: &str) {
    eventually(&format!("{} answers {question} with {expected:?} and {reason:?}", host.name), || {
        let reply = ask(host, question)?;
        let is_expected = (reply.code, reply.records) == expected && reply.reason.contains(reason);
        is_expected.ok_or_else(|| format!("{reply:?}"))
    });
}

/// Registers a passing instance, whose check `service:NAME` the test can fail.
fn register_checked(host: &ClusterHost, service: &str) {
    let body = json!({"Name": service, "Port": 80, "Check": {"TTL": "1h", "Status": "passing"}});
    host.put("/v1/agent/service/register", &body);
}

fn fail_check(host: &ClusterHost, service: &str) {
    host.put(&format!("/v1/agent/check/fail/service:{service}"), &Value::Null);
}

/// One server, and client agents that soon stop waiting for it.
fn impatient_cluster(clients: usize) -> TestCluster {
    TestCluster::loopback().with(json!({"performance": {"rpc_hold_timeout": "1s"}})).servers(1).clients(clients)
}

/// Gives every client agent an instance of `web`, and waits until all hosts answer with all of them.
fn with_web(cluster: TestCluster) -> TestCluster {
    cluster.wait_until_formed();
    let clients: Vec<&ClusterHost> = cluster.hosts().iter().filter(|host| !host.is_server()).collect();
    clients.iter().for_each(|host| register_checked(host, "web"));
    cluster.hosts().iter().for_each(|host| wait_for_reply(host, WEB, (ResponseCode::NoError, clients.len()), ""));
    cluster
}

fn wait_for_gauge(host: &ClusterHost, name: &str, expected: f64) {
    eventually(&format!("{name} is {expected}"), || {
        let metrics = host.try_json("/v1/agent/metrics")?;
        let gauges = metrics["Gauges"].as_array().cloned().unwrap_or_default();
        let gauge = gauges.iter().find(|gauge| gauge["Name"].as_str().is_some_and(|it| it.ends_with(name)));
        gauge.filter(|gauge| gauge["Value"] == expected).map(drop).ok_or(format!("{gauge:?}"))
    });
}

/// Waits until the page at `path` has these words.
fn wait_for_page(host: &ClusterHost, path: &str, words: &str) {
    eventually(&format!("{path} says {words:?}"), || {
        let page = host.try_get(path)?.text();
        page.contains(words).ok_or(page)
    });
}

/// Waits until a command ends with this code and prints all these texts.
fn wait_for_command(host: &ClusterHost, command: &str, code: i32, texts: &[&str]) {
    eventually(&format!("{command} on {} has {texts:?}", host.name), || {
        let ended = host.cli(&command.split(' ').collect::<Vec<_>>());
        let output = ended.out() + &ended.err();
        let is_expected = ended.code == code && texts.iter().all(|text| output.contains(text));
        is_expected.ok_or_else(|| format!("{}: {output}", ended.code))
    });
}
