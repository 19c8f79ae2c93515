//! Measures writes and reads per second. Each client has one connection and sends one request at a time.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    process::Command,
    time::Instant,
};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use usher_tests::cluster::TestCluster;

use crate::{
    agent::{Agent, Client},
    clients::run_for,
    cluster::plain,
    figures::{Figure, figure},
};

const MANY: usize = 64;
/// Size of a value in bytes.
const VALUE: usize = 100;
const KEYS: u64 = 1000;

/// Durable writes per second with one server.
pub(super) fn puts(binary: &Path) -> Result<Vec<Figure>> {
    let directory = tempfile::tempdir()?;
    let agent = durable(binary, directory.path())?;
    let at = [SocketAddr::from((Ipv4Addr::LOCALHOST, agent.http))];
    let mut figures = Vec::new();
    for clients in [1, MANY] {
        figures.push(figure(format!("puts a second, 1 server, {clients} clients"), "/s", put_for(&at, clients)?));
    }
    Ok(figures)
}

/// Writes per second and their CPU time without and with an audit log, which only Usher has.
pub(super) fn audited_puts(binary: &Path) -> Result<Vec<Figure>> {
    let binary = binary.to_str().context("the binary's name is not UTF-8")?;
    let mut figures = Vec::new();
    for (name, is_enabled) in [("without audit log", false), ("with audit log", true)] {
        let directory = tempfile::tempdir()?;
        let [data, log] = ["data", "audit.json"].map(|name| directory.path().join(name).display().to_string());
        let settings =
            format!("acl {{ enabled = true }} audit {{ enabled = {is_enabled} sink \"all\" {{ path = {log:?} }} }}");
        let flags = ["-server", "-bootstrap-expect=1", "-data-dir", &data, "-hcl", &settings];
        let agent = Agent::spawn(binary, directory.path(), &flags)?;
        if agent.wait_for_leader().is_err() {
            return Ok(Vec::new());
        }
        let (began, before) = (Instant::now(), agent.processor_time()?);
        let rate = put_for(&[SocketAddr::from((Ipv4Addr::LOCALHOST, agent.http))], MANY)?;
        let each = (agent.processor_time()? - before).as_secs_f64() / (rate * began.elapsed().as_secs_f64());
        figures.push(figure(format!("puts a second, {MANY} clients, {name}"), "/s", rate));
        figures.push(figure(format!("processor time of a put, {name}"), "us", each * 1e6));
    }
    Ok(figures)
}

/// Durable writes per second with three servers and the clients spread over them.
pub(super) fn puts_of_a_cluster(binary: &Path) -> Result<Vec<Figure>> {
    puts_of_three(binary, "servers", json!({}))
}

/// The same with access control, TLS between the servers and encrypted gossip.
pub(super) fn puts_of_a_secure_cluster(binary: &Path) -> Result<Vec<Figure>> {
    let directory = tempfile::tempdir()?;
    let run = |command: &str| {
        let output = Command::new(binary).args(command.split(' ')).current_dir(&directory).output()?;
        ensure!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    };
    run("tls ca create")?;
    run("tls cert create -server")?;
    let [ca, certificate, key] = ["consul-agent-ca.pem", "dc1-server-consul-0.pem", "dc1-server-consul-0-key.pem"]
        .map(|name| directory.path().join(name));
    let settings = json!({
        "acl": {"enabled": true, "default_policy": "deny", "tokens": {"master": "root", "default": "root"}},
        "ca_file": ca, "cert_file": certificate, "key_file": key, "encrypt": run("keygen")?.trim(),
        "verify_incoming": true, "verify_outgoing": true, "verify_server_hostname": true,
    });
    puts_of_three(binary, "secure servers", settings)
}

fn puts_of_three(binary: &Path, servers: &str, settings: Value) -> Result<Vec<Figure>> {
    let cluster = plain(TestCluster::loopback(), binary).with(settings).servers(3);
    cluster.wait_until_formed();
    let names = cluster.running_servers();
    let at: Vec<SocketAddr> = names.iter().map(|name| SocketAddr::from((cluster.address(name), 8500))).collect();
    let mut figures = Vec::new();
    for clients in [1, MANY] {
        figures.push(figure(format!("puts a second, 3 {servers}, {clients} clients"), "/s", put_for(&at, clients)?));
    }
    Ok(figures)
}

/// Reads of one key per second in each consistency mode, and the CPU time per read.
pub(super) fn reads(binary: &Path) -> Result<Vec<Figure>> {
    let directory = tempfile::tempdir()?;
    let agent = durable(binary, directory.path())?;
    let at = [SocketAddr::from((Ipv4Addr::LOCALHOST, agent.http))];
    let mut client = agent.client()?;
    for key in 0..KEYS {
        client.request("PUT", &format!("/v1/kv/key/{key}"), &"v".repeat(VALUE))?;
    }
    let mut figures = Vec::new();
    for kind in ["", "?stale", "?consistent"] {
        let (began, used) = (Instant::now(), agent.processor_time()?);
        let get = |client: &mut Client, count| client.request("GET", &format!("/v1/kv/key/{}{kind}", count % KEYS), "");
        let rate = run_for(&at, MANY, &|client, _, count| get(client, count).map(drop))?;
        let done = rate * began.elapsed().as_secs_f64();
        let used = (agent.processor_time()? - used).as_secs_f64();
        let name = if kind.is_empty() { "default" } else { kind };
        figures.push(figure(format!("reads a second, {name}, {MANY} clients"), "/s", rate));
        figures.push(figure(format!("processor time of a read, {name}"), "us", used / done * 1e6));
    }
    Ok(figures)
}

/// Starts a single server with its state on disk and waits for a leader.
pub(super) fn durable(binary: &Path, directory: &Path) -> Result<Agent> {
    let data = directory.join("data");
    let data = data.to_str().context("the temporary directory's name is not UTF-8")?;
    let binary = binary.to_str().context("the binary's name is not UTF-8")?;
    let agent = Agent::spawn(binary, directory, &["-server", "-bootstrap-expect=1", "-data-dir", data])?;
    agent.wait_for_leader()?;
    Ok(agent)
}

fn put_for(at: &[SocketAddr], clients: usize) -> Result<f64> {
    let value = "v".repeat(VALUE);
    run_for(at, clients, &|client, number, count| {
        let done =
            client.request("PUT", &format!("/v1/kv/key/{number}/{}", count % KEYS), &format!("{count}{value}"))?;
        ensure!(done.trim() == "true", "a write was refused: {done}");
        Ok(())
    })
}
