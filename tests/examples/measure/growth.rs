//! Measures how the CPU time of small operations grows with the catalog, from 500 instances to 5,000:
//!
//!     cargo run --release -p usher-tests --example measure -- growth target/release/usher [OTHER-BINARY ...]
//!
//! | part | operation |
//! |---|---|
//! | `zone` | an instance of one large service gets a new address, with zone transfers enabled |
//! | `nearest` | one of 100 clients asks DNS for the nearest instances of one large service |
//! | `scrape` | Prometheus reads the metrics after a change, with five instances in each service |

use std::{net::Ipv4Addr, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use usher_tests::{
    dns::{self, QuestionOptions},
    poll::eventually,
};

use crate::{
    agent::{Agent, Client},
    figures::{self, Figure, figure},
};

/// The subcommand of this measurement.
pub(crate) const PART: &str = "growth";

const SIZES: [u32; 2] = [500, 5000];

pub(crate) fn compare(binaries: &[String]) -> Result<()> {
    figures::compare(PART, &[("zone", zone), ("nearest", nearest), ("scrape", scrape)], binaries)
}

fn zone(binary: &Path) -> Result<Vec<Figure>> {
    let settings = r#"dns_config { transfers { consul = ["127.0.0.1"] } }"#;
    at_both_sizes("a change in a transferred zone", binary, settings, |agent, size| {
        let by_tcp = QuestionOptions { tcp: true, ..QuestionOptions::default() };
        eventually("the zone has a version", || {
            let reply = dns::ask_with(agent.dns, "consul AXFR", &by_tcp)?;
            ensure!(!reply.answers.is_empty(), "it has no records");
            Ok(())
        });
        let mut client = agent.client()?;
        (0..size).try_for_each(|number| register(&mut client, number, "web", number))?;
        let soa = || dns::ask(agent.dns, "consul SOA").map(|reply| dns::lines(&reply.answers));
        let mut change = |address| {
            let before = soa()?;
            register(&mut client, 0, "web", address)?;
            eventually("the zone has a new serial", || soa().is_ok_and(|now| now != before).ok_or("it has not"));
            Ok(())
        };
        // These versions take in the registrations.
        (size..size + 2).try_for_each(&mut change)?;
        time_of_each(agent, 10, change)
    })
}

fn nearest(binary: &Path) -> Result<Vec<Figure>> {
    at_both_sizes("a query for the nearest instances", binary, "", |agent, size| {
        let mut client = agent.client()?;
        for number in 0..size {
            register(&mut client, number, "web", number)?;
            let place = [f64::from(number) / 1e6; 8];
            let update =
                json!({"Node": format!("host{number}"), "Coord": {"Vec": place, "Error": 0.1, "Height": 1e-5}});
            client.request("PUT", "/v1/coordinate/update", &update.to_string())?;
        }
        let last = format!("/v1/coordinate/node/host{}", size - 1);
        eventually("the coordinates are stored", || client.request("GET", &last, ""));
        client.request("POST", "/v1/query", r#"{"Name": "near", "Service": {"Service": "web", "Near": "_ip"}}"#)?;
        time_of_each(agent, 5000, |number| {
            let subnet = Some(format!("{}/32", address_of(number % 100)));
            let options = QuestionOptions { edns: Some(512), subnet, ..QuestionOptions::default() };
            ensure!(!dns::ask_with(agent.dns, "near.query.consul A", &options)?.answers.is_empty(), "no instance");
            Ok(())
        })
    })
}

fn scrape(binary: &Path) -> Result<Vec<Figure>> {
    at_both_sizes(
        "a scrape of the metrics",
        binary,
        r#"telemetry { prometheus_retention_time = "1m" }"#,
        |agent, size| {
            let mut client = agent.client()?;
            (0..size).try_for_each(|number| register(&mut client, number, &format!("svc{}", number / 5), number))?;
            time_of_each(agent, 200, |number| {
                register(&mut client, 0, "svc0", number)?;
                client.request("GET", "/v1/agent/metrics?format=prometheus", "").map(drop)
            })
        },
    )
}

/// Runs `measure` with a new agent for each size.
fn at_both_sizes(
    name: &str,
    binary: &Path,
    settings: &str,
    measure: impl Fn(&Agent, u32) -> Result<Duration>,
) -> Result<Vec<Figure>> {
    let binary = binary.to_str().context("the binary's name is not UTF-8")?;
    let at_size = |size| {
        let directory = tempfile::tempdir()?;
        let agent = Agent::spawn(binary, directory.path(), &["-dev", "-hcl", settings])?;
        agent.wait_for_leader()?;
        Ok(figure(format!("{name}, {size} instances"), "ms", measure(&agent, size)?.as_secs_f64() * 1e3))
    };
    SIZES.into_iter().map(at_size).collect()
}

/// The agent's CPU time for one of `count` operations.
fn time_of_each(agent: &Agent, count: u32, operation: impl FnMut(u32) -> Result<()>) -> Result<Duration> {
    let used = agent.processor_time()?;
    (1..=count).try_for_each(operation)?;
    Ok((agent.processor_time()? - used) / count)
}

/// Registers the instance on the host with that number, at the address with the number `address`.
fn register(client: &mut Client, host: u32, service: &str, address: u32) -> Result<()> {
    let registration = json!({
        "Node": format!("host{host}"), "Address": address_of(host),
        "Service": {"Service": service, "Address": address_of(address + (1 << 16)), "Port": 80, "Tags": ["prod"]},
    });
    client.request("PUT", "/v1/catalog/register", &registration.to_string()).map(drop)
}

fn address_of(number: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits((10 << 24) + number)
}
