//! Settings of cluster membership: joining, gossip keys and timing, timeouts of failed members.
//!
//! Pure: settings in, validated options out. Errors are worded as in Consul.

use std::{num::NonZeroU8, time::Duration};

use base64::{Engine, prelude::BASE64_STANDARD};
use usher_cluster::agent::{Options, PoolOptions, RetryJoinOptions};
use usher_gossip::GossipTuning;
use usher_net::{JoinEntry, JoinParser};

use super::{
    ConfigError, Warning,
    address::networks,
    invalid,
    key::DurationNs,
    keys::{GossipPace, Settings},
};

/// Minimum of gossip intervals. Shorter ones keep a CPU busy.
const MIN_GOSSIP_INTERVAL: Duration = Duration::from_millis(10);
/// Valid lengths of an AES key, in bytes.
const KEY_SIZES: [usize; 3] = [16, 24, 32];
/// Protocol versions that Consul accepts, for agents and for Raft. A value in range has no effect here.
const PROTOCOLS: std::ops::RangeInclusive<i64> = 2..=3;
const RAFT_PROTOCOLS: std::ops::RangeInclusive<i64> = 1..=3;

/// Completes the options of both gossip pools.
pub(crate) fn cluster_options(
    mut options: Options,
    settings: &Settings,
    parse_join: JoinParser,
    warnings: &mut Vec<Warning>,
) -> Result<Options, ConfigError> {
    check_protocols(settings)?;
    if options.restart_grace > usher_gossip::membership::MAX_RESTART_GRACE {
        return Err(invalid("restart_grace cannot be longer than 30m"));
    }
    let Options { lan, wan, .. } = &mut options;
    add_join_entries(
        &mut lan.retry_join,
        "retry_join",
        [&settings.start_join, &settings.retry_join],
        parse_join,
        warnings,
    )?;
    add_join_entries(
        &mut wan.retry_join,
        "retry_join_wan",
        [&settings.start_join_wan, &settings.retry_join_wan],
        parse_join,
        warnings,
    )?;
    lan.gossip.tuning = gossip_tuning("gossip_lan", &settings.gossip_lan)?;
    wan.gossip.tuning = gossip_tuning("gossip_wan", &settings.gossip_wan)?;
    lan.gossip.allowed_networks = networks("serf_lan_allowed_cidrs", &settings.serf_lan_allowed_cidrs)?;
    wan.gossip.allowed_networks = networks("serf_wan_allowed_cidrs", &settings.serf_wan_allowed_cidrs)?;
    // These two settings are for both pools.
    wan.gossip.encryption_policy = lan.gossip.encryption_policy;
    wan.gossip.rejoin_after_leave = lan.gossip.rejoin_after_leave;
    for pool in [lan, wan] {
        let default = PoolOptions::default();
        if pool.retry_join.interval.is_zero() {
            pool.retry_join.interval = default.retry_join.interval;
        }
        if pool.gossip.reconnect_timeout.is_zero() {
            pool.gossip.reconnect_timeout = default.gossip.reconnect_timeout;
        }
    }
    Ok(Options {
        encrypt: gossip_key("encrypt", &settings.encrypt)?,
        encrypt_wan: gossip_key("encrypt_wan", &settings.encrypt_wan)?,
        history: settings.dns_config.history,
        ..options
    })
}

/// Checks protocol versions that an old configuration may contain. Those of Consul 1.8 have no effect, others are errors.
fn check_protocols(settings: &Settings) -> Result<(), ConfigError> {
    if settings.protocol != 0 && !PROTOCOLS.contains(&settings.protocol) {
        let side = if settings.protocol < *PROTOCOLS.start() { "low" } else { "high" };
        return Err(invalid(format!(
            "Protocol version '{}' too {side}. Must be in range: [{}, {}]",
            settings.protocol,
            PROTOCOLS.start(),
            PROTOCOLS.end()
        )));
    }
    if settings.raft_protocol != 0 && !RAFT_PROTOCOLS.contains(&settings.raft_protocol) {
        return Err(invalid(format!(
            "raft_protocol: Protocol version {} must be >= {} and <= {}",
            settings.raft_protocol,
            RAFT_PROTOCOLS.start(),
            RAFT_PROTOCOLS.end()
        )));
    }
    Ok(())
}

/// Splits join entries into addresses and providers. An unknown cloud provider is ignored with a warning.
pub(crate) fn add_join_entries(
    join: &mut RetryJoinOptions,
    key: &str,
    given: [&Vec<String>; 2],
    parse_join: JoinParser,
    warnings: &mut Vec<Warning>,
) -> Result<(), ConfigError> {
    for entry in given.into_iter().flatten().map(|entry| entry.trim()) {
        if entry.is_empty() {
            warnings.push(Warning(format!("{key}: an empty entry has no effect")));
            continue;
        }
        match parse_join(entry).map_err(|problem| invalid(format!("{key}: {problem}")))? {
            JoinEntry::Address => join.addresses.push(entry.to_owned()),
            JoinEntry::Provider(provider) => {
                join.providers.push(provider);
                join.provider_entries.push(entry.to_owned());
            }
            JoinEntry::UnknownProvider(provider) if provider.is_empty() => {
                warnings
                    .push(Warning(format!("{key}: an entry with parameters has no effect without 'provider=NAME'")));
            }
            JoinEntry::UnknownProvider(provider) => warnings.push(Warning(format!(
                "{key}: 'provider={provider}' is not supported and has no effect. Use 'exec=COMMAND' with a command \
                 that prints addresses"
            ))),
        }
    }
    Ok(())
}

/// Validates a gossip key and returns it without line ends. Empty means none. An error never contains the key.
fn gossip_key(name: &str, text: &str) -> Result<Option<String>, ConfigError> {
    let text = usher_syntax::without_line_ends(text.trim());
    if text.is_empty() {
        return Ok(None);
    }
    let problem = |problem| invalid(format!("{name} has invalid key: {problem}"));
    let bytes = BASE64_STANDARD.decode(&text).map_err(|_| problem("illegal base64 data"))?;
    if !KEY_SIZES.contains(&bytes.len()) {
        return Err(problem("key size must be 16, 24 or 32 bytes"));
    }
    Ok(Some(text))
}

fn gossip_tuning(name: &str, settings: &GossipPace) -> Result<GossipTuning, ConfigError> {
    let interval = |key: &str, time: &DurationNs| match time.positive() {
        Some(time) if time < MIN_GOSSIP_INTERVAL => {
            Err(invalid(format!("{name}.{key} must be at least {MIN_GOSSIP_INTERVAL:?}")))
        }
        time => Ok(time),
    };
    let number = |number: u32| u8::try_from(number).ok().and_then(NonZeroU8::new);
    Ok(GossipTuning {
        gossip_interval: interval("gossip_interval", &settings.gossip_interval)?,
        gossip_nodes: number(settings.gossip_nodes).map(Into::into),
        probe_interval: interval("probe_interval", &settings.probe_interval)?,
        probe_timeout: interval("probe_timeout", &settings.probe_timeout)?,
        retransmit_mult: number(settings.retransmit_mult),
        suspicion_mult: number(settings.suspicion_mult),
    })
}
