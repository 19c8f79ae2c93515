//! Settings of cluster membership: joining, gossip keys and timing, timeouts of failed members, autopilot.
//!
//! Pure: settings in, validated options out. Errors are worded as in Consul.

use std::{num::NonZeroU8, sync::Arc, time::Duration};

use base64::{Engine, prelude::BASE64_STANDARD};
use usher_catalog::autopilot::AutopilotConfig;
use usher_client::auto_join::{self, JoinEntry};
use usher_cluster::agent::{HoldBackOptions, Options};
use usher_gossip::{EncryptionPolicy, GossipTuning};
use usher_net::AddressProvider;

use super::{
    ConfigError, Warning,
    address::networks,
    invalid,
    key::DurationNs,
    keys::{Autopilot, GossipPace, Settings},
};

/// Addresses to join, and providers that discover others.
type RetryJoin = (Vec<String>, Vec<Arc<dyn AddressProvider>>);

/// Minimum of gossip intervals. Shorter ones keep a processor busy.
const MIN_GOSSIP_INTERVAL: Duration = Duration::from_millis(10);
/// Valid lengths of an AES key, in bytes.
const KEY_SIZES: [usize; 3] = [16, 24, 32];
/// Protocol versions that Consul accepts, for agents and for Raft. A value in range has no effect here.
const PROTOCOLS: std::ops::RangeInclusive<i64> = 2..=3;
const RAFT_PROTOCOLS: std::ops::RangeInclusive<i64> = 1..=3;

/// Cluster options from the settings. The others have their defaults.
pub(crate) fn cluster_options(settings: &Settings, warnings: &mut Vec<Warning>) -> Result<Options, ConfigError> {
    check_protocols(settings)?;
    let (retry_join, join_providers) =
        parse_retry_join("retry_join", [&settings.start_join, &settings.retry_join], warnings)?;
    let (retry_join_wan, join_wan_providers) =
        parse_retry_join("retry_join_wan", [&settings.start_join_wan, &settings.retry_join_wan], warnings)?;
    let defaults = Options::default();
    Ok(Options {
        retry_join,
        retry_join_providers: join_providers,
        retry_interval: settings.retry_interval.positive().unwrap_or(defaults.retry_interval),
        retry_max: attempts(settings.retry_max),
        retry_join_wan,
        retry_join_wan_providers: join_wan_providers,
        retry_interval_wan: settings.retry_interval_wan.positive().unwrap_or(defaults.retry_interval_wan),
        retry_max_wan: attempts(settings.retry_max_wan),
        rejoin_after_leave: settings.rejoin_after_leave,
        encrypt: gossip_key("encrypt", &settings.encrypt)?,
        encrypt_wan: gossip_key("encrypt_wan", &settings.encrypt_wan)?,
        encrypt_strictness: EncryptionPolicy {
            verify_incoming: settings.encrypt_verify_incoming,
            verify_outgoing: settings.encrypt_verify_outgoing,
        },
        gossip_lan: gossip_tuning("gossip_lan", &settings.gossip_lan)?,
        gossip_wan: gossip_tuning("gossip_wan", &settings.gossip_wan)?,
        disable_keyring_file: settings.disable_keyring_file,
        reconnect_timeout: settings.reconnect_timeout.positive().unwrap_or(defaults.reconnect_timeout),
        reconnect_timeout_wan: settings.reconnect_timeout_wan.positive().unwrap_or(defaults.reconnect_timeout_wan),
        advertise_reconnect_timeout: settings.advertise_reconnect_timeout.positive(),
        serf_lan_allowed: networks("serf_lan_allowed_cidrs", &settings.serf_lan_allowed_cidrs)?,
        serf_wan_allowed: networks("serf_wan_allowed_cidrs", &settings.serf_wan_allowed_cidrs)?,
        hold_back: HoldBackOptions {
            percent: settings.hold_back.percent,
            min_hosts: settings.hold_back.min_hosts,
            max_time: settings.hold_back.max_time.to_duration(),
        },
        autopilot: autopilot(&settings.autopilot),
        disable_coordinates: settings.disable_coordinates,
        history: settings.dns_config.history,
        ..defaults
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

/// Maximum number of attempts. Zero or less means no limit.
fn attempts(number: i64) -> u32 {
    u32::try_from(number.max(0)).unwrap_or(u32::MAX)
}

/// Splits join entries into addresses and providers. An unknown cloud provider is ignored with a warning.
fn parse_retry_join(
    key: &str,
    given: [&Vec<String>; 2],
    warnings: &mut Vec<Warning>,
) -> Result<RetryJoin, ConfigError> {
    let (mut addresses, mut providers) = RetryJoin::default();
    for entry in given.into_iter().flatten().map(|entry| entry.trim()) {
        if entry.is_empty() {
            warnings.push(Warning(format!("{key}: an empty entry has no effect")));
            continue;
        }
        match auto_join::parse_entry(entry).map_err(|problem| invalid(format!("{key}: {problem}")))? {
            JoinEntry::Address => addresses.push(entry.to_owned()),
            JoinEntry::Provider(provider) => providers.push(provider),
            JoinEntry::UnknownProvider(provider) => warnings.push(Warning(format!(
                "{key}: 'provider={provider}' is not supported and has no effect. Use 'exec=COMMAND' with a program \
                 that prints addresses"
            ))),
        }
    }
    Ok((addresses, providers))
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

fn autopilot(settings: &Autopilot) -> AutopilotConfig {
    AutopilotConfig {
        cleanup_dead_servers: settings.cleanup_dead_servers,
        last_contact_threshold: settings.last_contact_threshold.to_duration(),
        max_trailing_logs: settings.max_trailing_logs,
        min_quorum: settings.min_quorum,
        server_stabilization_time: settings.server_stabilization_time.to_duration(),
    }
}
