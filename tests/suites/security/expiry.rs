//! The passing of years: a secured cluster renews what it has issued, and agents announce what needs an operator.

use std::time::SystemTime;

use serde_json::{Value, json};
use usher_net::tls::issuing::first_certificate;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    command::{RunOptions, run},
    environment::clean_command,
    fake_date::FakeDate,
    poll::eventually,
    ports::{Ports, free_port},
    programs::find_program,
};

use super::{
    closed_cluster::{ClosedCluster, FAILED, secured},
    tls::Authority,
};

/// In days.
const YEAR: i64 = 365;

fn start_cluster(date: &FakeDate, settings: Value) -> ClosedCluster {
    let directory = tempfile::tempdir().unwrap();
    let builder = date.apply_to(secured(directory.path().join("s1"), "s1").config(settings).ports(Ports::free()));
    let cluster = ClosedCluster { server: builder.spawn(), builder, directory };
    cluster.wait_for_leader();
    cluster
}

fn wait_for_write(cluster: &ClosedCluster, agent: &TestAgent) {
    eventually("a write", || match agent.http().put(&format!("/v1/kv/a?token={}", cluster.token()), &json!(1)) {
        Ok(response) if response.status == 200 => Ok(()),
        _ => Err(agent.output()),
    });
}

/// Waits until these certificates of an agent last for two more years after `day`.
fn wait_until_renewed(cluster: &ClosedCluster, node: &str, files: &[&str], day: i64) {
    for file in files {
        eventually(&format!("{node} renews {file} by day {day}"), || {
            let text = cluster.read(&format!("{node}/secure/{file}"));
            let (_, validity) = first_certificate(&text).unwrap();
            let days = validity.end.duration_since(SystemTime::now()).unwrap().as_secs() as i64 / 86_400;
            (days > day + 2 * YEAR).ok_or(days)
        });
    }
}

fn wait_for_days_left(agent: &TestAgent, token: &str, days: f64) {
    eventually("the metric of the first expiry", || {
        let metrics = agent.get(&format!("/v1/agent/metrics?token={token}")).json();
        let gauge = metrics["Gauges"].as_array().unwrap().iter().find(|it| it["Name"] == "consul.usher.expiry");
        let left = gauge.and_then(|gauge| gauge["Value"].as_f64()).map(|seconds| (seconds / 86_400.0).round());
        (left == Some(days)).ok_or(left)
    });
}

#[test]
#[ignore = "needs faketime and curl"]
fn a_secured_cluster_runs_for_30_years_without_an_operator() {
    let (date, https) = (FakeDate::default(), free_port());
    let cluster = start_cluster(&date, json!({"ports": {"https": https}}));
    let others = ["s2", "s3"].map(|node| date.apply_to(cluster.other_server(node)));
    let mut servers = others.each_ref().map(AgentBuilder::spawn);
    cluster.wait_for_voters(3);
    // The ticket outlasts a step of two days, which the leader may see only after it has issued it.
    let host = |node| date.apply_to(cluster.host(node, &cluster.ticket(&["-ttl=72h"])).ports(Ports::free()));
    let (steady, sleeper) = (host("steady").spawn(), host("sleeper"));
    let mut sleeping = sleeper.spawn();
    cluster.wait_until_all_agree(5);
    // Its cross certificate ends in the fifth year.
    cluster.run(&["secure", "rotate"]);

    for year in 1..=30 {
        if year == 9 {
            sleeping.kill();
            cluster.wait_for_status("sleeper", FAILED);
        }
        let copy = cluster.directory.path().join("last-year.pem");
        std::fs::write(&copy, cluster.read("s1/secure/ca.pem")).unwrap();
        date.set_days(year * YEAR);
        for node in ["s1", "s2", "s3"] {
            wait_until_renewed(&cluster, node, &["ca.pem", "server.pem"], year * YEAR - 1);
        }
        // Unlike agents, curl checks the dates of the CA.
        let mut curl = clean_command(find_program("curl"));
        curl.envs(date.variables()).args(["-sS", "--cacert"]).arg(&copy);
        curl.arg(format!("https://127.0.0.1:{https}/v1/agent/version"));
        let fetched = run(&mut curl, &RunOptions::default()).unwrap();
        assert_eq!(fetched.code, 0, "year {year}: {fetched:?}");
        if year == 9 {
            sleeping = sleeper.spawn();
            wait_for_write(&cluster, &sleeping);
            wait_until_renewed(&cluster, "sleeper", &["ca.pem"], year * YEAR);
        }
        // Only new connections verify certificates.
        if year % 10 == 0 {
            let restarted = usize::from(year == 20);
            servers[restarted].kill();
            servers[restarted] = others[restarted].spawn();
            wait_for_write(&cluster, &servers[restarted]);
        }
        wait_for_write(&cluster, &steady);
    }

    date.set_days(30 * YEAR + 2);
    wait_until_renewed(&cluster, "steady", &["ca.pem"], 30 * YEAR);
    cluster.wait_until_all_agree(5);
    cluster.run(&["secure", "rotate"]);
    wait_for_write(&cluster, &host("new").spawn());
    assert!(!cluster.server.output().contains("condition=certificate-"), "{}", cluster.server.output());
}

#[test]
#[ignore = "needs faketime"]
fn a_cluster_repairs_certificates_that_have_expired_or_are_from_the_future() {
    let date = FakeDate::default();
    date.set_days(3 * YEAR);
    let mut cluster = start_cluster(&date, json!({}));
    let builders = [cluster.other_server("s2"), cluster.host("c1", &cluster.ticket(&[])).ports(Ports::free())];
    let builders = builders.map(|builder| date.apply_to(builder));
    let mut agents = builders.each_ref().map(AgentBuilder::spawn);
    cluster.wait_for_voters(2);
    wait_for_write(&cluster, &agents[1]);
    for day in [0, 12 * YEAR] {
        agents.iter_mut().chain([&mut cluster.server]).for_each(TestAgent::kill);
        date.set_days(day);
        cluster.server = cluster.builder.spawn();
        agents = builders.each_ref().map(AgentBuilder::spawn);
        for agent in &agents {
            wait_for_write(&cluster, agent);
            agent.conditions().with_token(&cluster.token()).wait_until_cleared("certificate-invalid");
        }
    }
}

#[test]
#[ignore = "needs faketime"]
fn tokens_and_reusable_tickets_are_announced_until_they_are_replaced() {
    let date = FakeDate::default();
    let cluster = start_cluster(&date, json!({}));
    let token = cluster.token();
    let ticket = cluster.ticket(&["-reusable", "-ttl=720h"]);
    let host = date.apply_to(cluster.host("c1", &ticket)).spawn();
    cluster.wait_until_it_works("c1", &host);
    let [of_server, of_host] = [&cluster.server, &host].map(|agent| agent.conditions().with_token(&token));

    let for_a_day = cluster.server.put(&format!("/v1/acl/token?token={token}"), &json!({"ExpirationTTL": "24h"}));
    let set_default =
        |secret: &Value| host.put_ok(&format!("/v1/agent/token/default?token={token}"), &json!({"Token": secret}));
    set_default(&for_a_day.json()["SecretID"]);
    wait_for_days_left(&host, &token, 1.0);
    date.set_hours(17);
    of_host.wait_until_raised("token-expiring");
    set_default(&json!(""));
    of_host.wait_until_cleared("token-expiring");

    cluster.ticket(&["-reusable", "-ttl=8000h", "-service=other"]);
    date.set_days(21);
    of_server.wait_until_raised("ticket-expiring");
    wait_for_days_left(&cluster.server, &token, 9.0);
    let status = cluster.server.cli(&["status", &format!("-token={token}")]);
    assert!(status.code != 0 && status.out().contains("A reusable ticket expires soon"), "{status:?}");
    cluster.ticket(&["-reusable", "-ttl=720h"]);
    of_server.wait_until_cleared("ticket-expiring");

    date.set_days(31);
    wait_for_days_left(&cluster.server, &token, 20.0);
    date.apply_to(cluster.host("late", &ticket)).start_refused();
    assert!(cluster.server.wait_for_output("is not admitted").contains("[WARN]"));
}

#[test]
#[ignore = "needs faketime"]
fn the_end_of_an_operators_ca_is_announced() {
    let (date, authority) = (FakeDate::default(), Authority::new());
    let created = authority.usher(&["tls", "cert", "create", "-server", "-days=3000"]);
    assert!(created.err().contains("before this certificate"), "{created:?}");
    let files = json!({
        "ca_file": authority.file("consul-agent-ca.pem"),
        "cert_file": authority.file("dc1-server-consul-0.pem"),
        "key_file": authority.file("dc1-server-consul-0-key.pem"),
    });
    let agent = date.apply_to(AgentBuilder::dev().config(files)).start();
    date.set_days(5 * YEAR - 29);
    agent.conditions().wait_until_raised("certificate-expiring");
    agent.wait_for_output("consul-agent-ca.pem expires on");
    agent.wait_for_output("A certificate expires soon: replace its file");
    wait_for_days_left(&agent, "", 29.0);
    date.set_days(5 * YEAR + 1);
    agent.conditions().wait_until_raised("certificate-invalid");
    agent.wait_for_output("A certificate has expired, so clients reject it");
    agent.conditions().wait_until_cleared("certificate-expiring");

    authority.usher(&["tls", "cert", "create", "-server"]);
    for end in [".pem", "-key.pem"] {
        let [in_use, expired] = [0, 1].map(|number| authority.file(&format!("dc1-server-consul-{number}{end}")));
        std::fs::copy(expired, in_use).unwrap();
    }
    assert_ne!(agent.cli(&["reload"]).code, 0, "an expired certificate replaces no valid one");
}

#[test]
#[ignore = "needs faketime"]
fn the_removal_of_a_ksk_is_announced() {
    let (date, directory) = (FakeDate::default(), tempfile::tempdir().unwrap());
    let settings = json!({"dns_config": {"dnssec": {"enabled": true, "ksk_lifetime": "8760h"}}});
    let builder = date.apply_to(AgentBuilder::server(directory.path()).config(settings));
    builder.start().wait_for_output("DNSSEC keys have changed");
    date.set_days(YEAR);
    let agent = builder.start();
    agent.wait_for_output("DNSSEC keys have changed");
    date.set_days(YEAR + 20);
    agent.conditions().wait_until_raised("trust-anchor-expiring");
    date.set_days(YEAR + 80);
    agent.conditions().wait_until_cleared("trust-anchor-expiring");
}
