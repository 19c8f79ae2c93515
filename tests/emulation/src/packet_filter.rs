//! Counts and drops packets in the datacenter's network namespace, with `nft`.

use std::net::Ipv4Addr;

use anyhow::{Context as _, Result, ensure};
use usher_tests::environment::clean_command;

/// Matches all but the benchmark's own queries and requests.
const BETWEEN_AGENTS: &str = "th sport != { 8500, 8600 } th dport != { 8500, 8600 }";

/// Begins to count the bytes from and to one agent.
pub(crate) fn count_traffic(agent: Ipv4Addr) -> Result<()> {
    nft(&format!(
        "table ip emulation {{
            counter traffic {{ }}
            chain counting {{
                type filter hook input priority 0
                ip saddr {agent} {BETWEEN_AGENTS} counter name traffic
                ip daddr {agent} {BETWEEN_AGENTS} counter name traffic
            }}
            chain loss {{
                type filter hook input priority 1
            }}
        }}"
    ))
    .map(drop)
}

/// The bytes so far, with their IP headers.
pub(crate) fn traffic() -> Result<u64> {
    let counter = nft("list counter ip emulation traffic")?;
    let bytes = counter.split_whitespace().skip_while(|word| *word != "bytes").nth(1);
    Ok(bytes.context("nft lists no bytes")?.parse()?)
}

/// Drops this percentage of all packets between agents.
pub(crate) fn set_loss(percent: u32) -> Result<()> {
    nft("flush chain ip emulation loss")?;
    nft(&format!("add rule ip emulation loss {BETWEEN_AGENTS} numgen random mod 100 < {percent} drop")).map(drop)
}

/// Drops all packets to these hosts. The emulated pool's listener would accept connections in their names.
pub(crate) fn switch_off(first: Ipv4Addr, last: Ipv4Addr) -> Result<()> {
    nft(&format!("add rule ip emulation loss ip daddr {first}-{last} drop")).map(drop)
}

fn nft(script: &str) -> Result<String> {
    let output = clean_command("nft").arg(script).output().context("running nft; install nftables")?;
    ensure!(output.status.success(), "nft: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}
