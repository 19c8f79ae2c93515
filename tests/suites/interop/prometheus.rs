//! The alert rules and the Grafana board of `docs/monitoring`, checked with Prometheus.

use std::{
    collections::BTreeSet,
    fs,
    io::Read as _,
    net::{TcpListener, UdpSocket},
    time::Duration,
};

use serde_json::{Value, json};
use usher_tests::{
    agent::AgentBuilder,
    command::{RunOptions, run},
    environment::clean_command,
    http::HttpClient,
    poll::eventually,
    ports::free_port,
    process::ChildProcess,
    programs::find_program,
    workspace,
};

/// A metric that exists only with TLS certificates.
const WITH_TLS: &str = "consul_agent_tls_cert_expiry";

#[test]
#[ignore = "needs promtool"]
fn alerts_come_when_they_are_to_and_only_then() {
    let mut promtool = clean_command(find_program("promtool"));
    let ended =
        run(promtool.args(["test", "rules"]).arg(workspace().join("testdata/alerts.yml")), &RunOptions::default());
    let ended = ended.unwrap();
    assert_eq!(ended.code, 0, "{}{}", ended.out(), ended.err());
}

#[test]
#[ignore = "needs prometheus"]
fn an_agent_tells_what_alerts_and_board_read() {
    let directory = tempfile::tempdir().unwrap();
    let agent = AgentBuilder::server(&directory.path().join("data")).start();
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "is \"down\"\\", "ID": "down", "Check": {"TTL": "1h"}}));
    let alerts = workspace().join("docs/monitoring/alerts.yml");
    let board = fs::read_to_string(workspace().join("docs/monitoring/grafana.json")).unwrap();
    let board: Value = serde_json::from_str(&board).unwrap();

    // Each panel's query as a recording rule. JSON is valid YAML.
    let panels = board["panels"].as_array().unwrap().iter();
    let asked: Vec<&Value> =
        panels.flat_map(|panel| panel["targets"].as_array().unwrap()).map(|target| &target["expr"]).collect();
    let named = asked.iter().enumerate().map(|(at, expr)| json!({"record": format!("board:{at}"), "expr": expr}));
    let rules = json!({"groups": [{"name": "board", "rules": named.collect::<Vec<_>>()}]});
    fs::write(directory.path().join("board.yml"), rules.to_string()).unwrap();
    let job = json!({
        "job_name": "usher", "metrics_path": "/v1/agent/metrics", "params": {"format": ["prometheus"]},
        "static_configs": [{"targets": [format!("127.0.0.1:{}", agent.ports.http)]}],
    });
    let config = json!({
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": [alerts, directory.path().join("board.yml")], "scrape_configs": [job],
    });
    fs::write(directory.path().join("prometheus.yml"), config.to_string()).unwrap();

    let port = free_port();
    let mut command = clean_command(find_program("prometheus"));
    command
        .arg(format!("--config.file={}", directory.path().join("prometheus.yml").display()))
        .arg(format!("--storage.tsdb.path={}", directory.path().join("series").display()))
        .arg(format!("--web.listen-address=127.0.0.1:{port}"));
    let prometheus = ChildProcess::spawn(&mut command, &directory.path().join("log")).unwrap();

    let text = fs::read_to_string(&alerts).unwrap();
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    let metrics: BTreeSet<&str> = words.filter(|word| word.starts_with("consul_") && *word != WITH_TLS).collect();
    let series = metrics.into_iter().map(str::to_owned).chain((0..asked.len()).map(|at| format!("board:{at}")));
    for name in series {
        eventually("each series has a value", || {
            let answer = HttpClient::local(port).get(&format!("/api/v1/query?query={name}"));
            let answer = answer.map_err(|error| format!("{error}\n{}", prometheus.output()))?.json();
            let found = answer["data"]["result"].as_array().is_some_and(|found| !found.is_empty());
            let place = name.strip_prefix("board:").and_then(|at| asked.get(at.parse::<usize>().unwrap()));
            found.ok_or_else(|| format!("{name} {place:?}: {answer}"))
        });
    }
}

#[test]
fn statsd_and_statsite_are_told_them_too() {
    let statsite = TcpListener::bind("127.0.0.1:0").unwrap();
    let statsd = UdpSocket::bind("127.0.0.1:0").unwrap();
    statsd.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let address = statsd.local_addr().unwrap().to_string();
    let by_tcp = statsite.local_addr().unwrap().to_string();
    let telemetry = json!({"statsd_address": address, "statsite_address": by_tcp, "disable_hostname": true});
    let _agent = AgentBuilder::dev().config(json!({"telemetry": telemetry})).start();
    let mut told = String::new();
    while !told.contains("consul.agent.services:0|g") {
        let mut datagram = [0; 2000];
        let length = statsd.recv(&mut datagram).unwrap_or_else(|error| panic!("{error}: {told}"));
        told.push_str(&format!("{}\n", String::from_utf8_lossy(&datagram[..length])));
    }
    statsite.set_nonblocking(true).unwrap();
    let (mut stream, _) = eventually("a connection to the statsite", || statsite.accept());
    stream.set_nonblocking(false).unwrap();
    let mut told = String::new();
    stream.read_to_string(&mut told).unwrap();
    assert!(told.contains("consul.agent.services:0|g\n") && told.ends_with('\n'), "{told}");
}
