//! Measures what a large catalog, access control, DNSSEC and host names add to the CPU time of a DNS answer:
//!
//!     cargo run --release -p usher-tests --example measure -- answers target/release/usher [OTHER-BINARY ...]
//!
//! Needs `dnsperf`. `MEASURE=part,part` selects parts. Consul 1.8 has neither a token for DNS nor DNSSEC.

use std::{fmt::Write as _, path::Path};

use anyhow::{Context, Result};
use serde_json::json;
use usher_tests::backends::dns::DnsBackend;

use crate::{
    agent::Agent,
    dnsperf::{self, ROUNDS, SERVICES},
    figures::{self, Figure, Measure, figure},
    median,
};

/// The subcommand of this measurement.
pub(crate) const PART: &str = "answers";

/// Instances of each service in the part with host names.
const NAMED_HOSTS: usize = 20;

const PARTS: [(&str, Measure); 4] =
    [("large", large_catalog), ("acl", with_access_control), ("dnssec", signed), ("names", at_node_names)];

/// Measures every binary, part by part, and prints each figure with its ratio to the last binary's.
pub(crate) fn compare(binaries: &[String]) -> Result<()> {
    figures::compare(PART, &PARTS, binaries)
}

/// A queries for services of 100 instances. With EDNS more of them fit into a reply.
fn large_catalog(binary: &Path) -> Result<Vec<Figure>> {
    let agent = with_services(binary, 100, &[])?;
    let mut figures = vec![figure("100,000 instances: resident memory", "MiB", agent.rss_mib()?)];
    for (name, flags) in [("without EDNS", &[][..]), ("with EDNS", &["-e"])] {
        let rounds = (0..ROUNDS).map(|_| dnsperf::run(agent.id(), agent.dns, "A", flags));
        let (times, rates): (Vec<_>, Vec<_>) =
            rounds.map(|cost| cost.map(|cost| (cost.microseconds, cost.per_second))).collect::<Result<_>>()?;
        figures.push(figure(format!("100,000 instances, {name}: processor time of a query"), "us", median(&times)));
        figures.push(figure(format!("100,000 instances, {name}: queries a second"), "/s", median(&rates)));
    }
    Ok(figures)
}

/// The token of DNS has a rule for each service.
fn with_access_control(binary: &Path) -> Result<Vec<Figure>> {
    let settings =
        r#"acl { enabled = true default_policy = "deny" tokens { initial_management = "root" default = "root" } }"#;
    let agent = with_services(binary, 3, &["-hcl", settings])?;
    let mut rules = r#"node_prefix "" { policy = "read" }"#.to_owned();
    for service in 0..SERVICES {
        write!(rules, r#" service "svc{service}" {{ policy = "read" }}"#)?;
    }
    let secret = "00000000-0000-4000-8000-000000000053";
    for (path, body) in [
        ("/v1/acl/policy", json!({"Name": "dns", "Rules": rules})),
        ("/v1/acl/token", json!({"SecretID": secret, "Policies": [{"Name": "dns"}]})),
        ("/v1/agent/token/dns", json!({"Token": secret})),
    ] {
        agent.client()?.request("PUT", path, &body.to_string())?;
    }
    beside_plain_agent(binary, &agent, "with access control", &[])
}

/// Both agents are asked for signatures. The first round fills the cache of them.
fn signed(binary: &Path) -> Result<Vec<Figure>> {
    let agent = with_services(binary, 3, &["-hcl", "dns_config { dnssec { enabled = true } }"])?;
    beside_plain_agent(binary, &agent, "with DNSSEC", &["-D", "-e"])
}

/// Instances have registered the names of their nodes, which the resolver does not know. Those of the other agent have
/// registered the nodes' addresses.
fn at_node_names(binary: &Path) -> Result<Vec<Figure>> {
    let resolver = DnsBackend::start();
    let settings = format!(r#"dns_config {{ host_resolvers = ["{}"] }}"#, resolver.udp().address());
    let with_instances = |uses_names: bool| {
        let agent = with_services(binary, 0, &["-hcl", &settings])?;
        let mut client = agent.client()?;
        for (service, host) in (0..SERVICES).flat_map(|service| (1..=NAMED_HOSTS).map(move |host| (service, host))) {
            let name = if host % 2 == 0 { format!("app{host}") } else { format!("app{host}.example") };
            let address = format!("10.0.0.{host}");
            let registered = if uses_names { &name } else { &address };
            let service = json!({"Service": format!("svc{service}"), "Address": registered, "Port": 8000});
            let body = json!({"Node": name, "Address": address, "Service": service});
            client.request("PUT", "/v1/catalog/register", &body.to_string())?;
        }
        anyhow::Ok(agent)
    };
    let mut figures = time_ratios(&with_instances(true)?, &with_instances(false)?, "with host names", &["-e"])?;
    figures.push(figure("with host names: upstream queries in all", "", resolver.udp().count() as f64));
    Ok(figures)
}

fn beside_plain_agent(binary: &Path, agent: &Agent, name: &str, flags: &[&str]) -> Result<Vec<Figure>> {
    time_ratios(agent, &with_services(binary, 3, &[])?, name, flags)
}

/// The agent's CPU time for a query, as a multiple of that of the `plain` one. They take turns.
fn time_ratios(agent: &Agent, plain: &Agent, name: &str, flags: &[&str]) -> Result<Vec<Figure>> {
    let mut figures = Vec::new();
    for kind in ["A", "SRV"] {
        let time = |agent: &Agent| dnsperf::run(agent.id(), agent.dns, kind, flags).map(|cost| cost.microseconds);
        let ratios: Vec<f64> = (0..ROUNDS).map(|_| Ok(time(agent)? / time(plain)?)).collect::<Result<_>>()?;
        figures.push(figure(format!("processor time of an {kind} query {name}"), "x", median(&ratios)));
    }
    Ok(figures)
}

/// Starts `agent -dev`, and registers this many instances of each service that is queried.
fn with_services(binary: &Path, instances: usize, flags: &[&str]) -> Result<Agent> {
    let directory = tempfile::tempdir()?;
    let binary = binary.to_str().context("the binary's name is not UTF-8")?;
    let agent = Agent::spawn(binary, directory.path(), &[&["-dev"], flags].concat())?;
    agent.wait_for_leader()?;
    agent.register_services(SERVICES, instances)?;
    Ok(agent)
}
