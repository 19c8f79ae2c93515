//! Compares agents in one run: time from spawn to the first DNS response, idle memory, and durable registrations per
//! second with 1 and 32 clients. If `dnsperf` is installed, also the CPU time per DNS query, compared with a plain UDP
//! echo server.
//!
//!     cargo run --release -p usher-tests --example measure -- target/release/usher [OTHER-BINARY ...]
//!
//! The subcommands `answers`, `cluster`, `datacenters`, `deploy`, `fleet`, `forward`, `gossip`, `growth`, `health`, `keys`,
//! `lookups`, `many`, `page` and `soak` before the binaries select other measurements, described in their modules.
//!
//! Every binary runs in turn as `agent -server -bootstrap-expect=1 -data-dir` (for the start time: `agent -dev`) on
//! free ports of 127.0.0.1, `ROUNDS` times. Medians are printed with the ratio to the last binary. Absolute figures
//! depend on the machine and its disk, so only figures of one run are comparable.

#[cfg(target_os = "linux")]
mod agent;
#[cfg(target_os = "linux")]
mod answers;
#[cfg(target_os = "linux")]
mod clients;
#[cfg(target_os = "linux")]
mod cluster;
#[cfg(target_os = "linux")]
mod datacenters;
#[cfg(target_os = "linux")]
mod deploy;
#[cfg(target_os = "linux")]
mod dns;
#[cfg(target_os = "linux")]
mod dnsperf;
#[cfg(target_os = "linux")]
mod figures;
#[cfg(target_os = "linux")]
mod fleet;
#[cfg(target_os = "linux")]
mod forward;
#[cfg(target_os = "linux")]
mod gossip;
#[cfg(target_os = "linux")]
mod growth;
#[cfg(target_os = "linux")]
mod health;
#[cfg(target_os = "linux")]
mod http_floor;
#[cfg(target_os = "linux")]
mod keys;
#[cfg(target_os = "linux")]
mod lookups;
#[cfg(target_os = "linux")]
mod many;
#[cfg(target_os = "linux")]
mod page;
#[cfg(target_os = "linux")]
mod soak;

#[cfg(target_os = "linux")]
use std::{
    net::UdpSocket,
    time::{Duration, Instant},
};

#[cfg(target_os = "linux")]
use agent::Agent;
#[cfg(target_os = "linux")]
use anyhow::{Context, Result, bail, ensure};

#[cfg(target_os = "linux")]
const ROUNDS: usize = 5;

/// A measurement of other figures.
#[cfg(target_os = "linux")]
type Comparison = fn(&[String]) -> Result<()>;

#[cfg(target_os = "linux")]
const PARTS: [(&str, Comparison); 14] = [
    (answers::PART, answers::compare),
    (cluster::PART, cluster::compare),
    (datacenters::PART, datacenters::compare),
    (deploy::PART, deploy::compare),
    (fleet::PART, fleet::compare),
    (forward::PART, forward::compare),
    (gossip::PART, gossip::compare),
    (growth::PART, growth::compare),
    (health::PART, health::compare),
    (keys::PART, keys::compare),
    (lookups::PART, lookups::compare),
    (many::PART, many::compare),
    (page::PART, page::compare),
    (soak::PART, soak::run),
];

#[cfg(target_os = "linux")]
fn main() -> Result<()> {
    let binaries: Vec<String> = std::env::args().skip(1).collect();
    if let [flag, port] = binaries.as_slice()
        && flag == dns::ECHO
    {
        return dns::echo(port.parse()?);
    }
    if let [flag, port, path] = binaries.as_slice()
        && flag == http_floor::FLAG
    {
        return http_floor::serve(port.parse()?, path);
    }
    if let [part, binaries @ ..] = binaries.as_slice()
        && let Some((_, compare)) = PARTS.iter().find(|(name, _)| part == name)
    {
        return compare(binaries);
    }
    ensure!(!binaries.is_empty(), "usage: measure BINARY [OTHER-BINARY ...]");
    let mut samples = vec![Samples::default(); binaries.len()];
    for _ in 0..ROUNDS {
        for (binary, sample) in binaries.iter().zip(&mut samples) {
            sample.start_ms.push(time_to_first_answer(binary)?);
            measure_server(binary, sample)?;
        }
    }
    let last = samples.last().cloned().unwrap_or_default();
    println!("{:44} {:>16} {:>14} {:>14} {:>14}", "", "first answer", "RSS at rest", "1 client", "32 clients");
    for (binary, sample) in binaries.iter().zip(&samples) {
        println!(
            "{:44} {:>13.0} ms {:>10.1} MiB {:>12.0}/s {:>12.0}/s   x{:.2} and x{:.2} of the last",
            binary,
            median(&sample.start_ms),
            median(&sample.rss_mib),
            median(&sample.single),
            median(&sample.many),
            median(&sample.single) / median(&last.single),
            median(&sample.many) / median(&last.many),
        );
    }
    dns::compare(&binaries)
}

#[derive(Clone, Default)]
#[cfg(target_os = "linux")]
struct Samples {
    start_ms: Vec<f64>,
    rss_mib: Vec<f64>,
    single: Vec<f64>,
    many: Vec<f64>,
}

#[cfg(target_os = "linux")]
fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted.get(sorted.len() / 2).copied().unwrap_or(f64::NAN)
}

/// Milliseconds from spawning `agent -dev` until a query for its own node returns NOERROR.
#[cfg(target_os = "linux")]
fn time_to_first_answer(binary: &str) -> Result<f64> {
    let directory = tempfile::tempdir()?;
    let began = Instant::now();
    let agent = Agent::spawn(binary, directory.path(), &["-dev"])?;
    let question = b"\x12\x34\x01\x00\x00\x01\x00\x00\x00\x00\x00\x00\x07measure\x04node\x06consul\x00\x00\x01\x00\x01";
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    socket.set_read_timeout(Some(Duration::from_millis(2)))?;
    let deadline = began + Duration::from_secs(30);
    let mut reply = [0; 512];
    while Instant::now() < deadline {
        socket.send_to(question, ("127.0.0.1", agent.dns)).context("sending the question")?;
        if let Ok(length) = socket.recv(&mut reply)
            && length > 12
            && reply.get(3).is_some_and(|flags| flags & 15 == 0)
            && reply.get(7).is_some_and(|answers| *answers > 0)
        {
            return Ok(began.elapsed().as_secs_f64() * 1000.0);
        }
    }
    bail!("{binary}: no answer from DNS within 30 s")
}

#[cfg(target_os = "linux")]
fn measure_server(binary: &str, sample: &mut Samples) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let data = directory.path().join("data");
    let data = data.to_str().context("the temporary directory's name is not UTF-8")?;
    let agent = Agent::spawn(binary, directory.path(), &["-server", "-bootstrap-expect=1", "-data-dir", data])?;
    agent.wait_for_leader()?;
    std::thread::sleep(Duration::from_secs(1)); // idle: the work after the election is done
    sample.rss_mib.push(agent.rss_mib()?);
    sample.single.push(agent.registrations(1)?);
    sample.many.push(agent.registrations(32)?);
    Ok(())
}

#[cfg(not(target_os = "linux"))]
fn main() -> anyhow::Result<()> {
    anyhow::bail!("the measurements need Linux")
}
