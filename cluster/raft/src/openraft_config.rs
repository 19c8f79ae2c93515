//! openraft's configuration: heartbeats, election timeouts, snapshots.

use std::time::Duration;

use openraft::{Config, SnapshotPolicy};

use super::Options;

/// Lower bound of the election timeout, in milliseconds.
const MIN_ELECTION_MS: u64 = 150;
/// The part of openraft's lease that reads rely on. Each follower refuses votes for the lease of its own multiplier, which
/// may be lower than the leader's, so this is the shortest that any multiplier gives.
pub(super) const READ_LEASE: Duration = Duration::from_millis(2 * MIN_ELECTION_MS);

/// Builds openraft's configuration from the options.
///
/// The multiplier (1 to 10, by default 5) scales as Consul's does, from shorter times: a heartbeat every 20 ms times
/// the multiplier. An election starts when the leader's lease of four heartbeats and an election timeout of two to four
/// more have passed (openraft adds the two). So at 5 a dead leader is replaced 0.6 to 0.8 seconds after its last
/// heartbeat. The lower bounds (50 ms, 150 ms) keep a machine that is short of CPUs from needless elections.
pub(super) fn config(options: &Options) -> Config {
    let multiplier = u64::from(options.tuning.multiplier.clamp(1, 10));
    let election = (40 * multiplier).max(MIN_ELECTION_MS);
    Config {
        cluster_name: "usher".to_owned(),
        heartbeat_interval: (20 * multiplier).max(50),
        election_timeout_min: election,
        election_timeout_max: 2 * election,
        // A server that was partitioned asks for pre-votes before it raises the term.
        enable_pre_vote: Some(true),
        // A restarted leader needs a new term, as in the paper: a leader leads its term from the beginning.
        enable_leader_restore: Some(false),
        // A read within the lease does not wait for Raft's thread.
        enable_local_lease_read: Some(true),
        // Its pauses would turn each short gap between heartbeats into an election. A leader that lacks a quorum for
        // longer hands over.
        quorum_loss_probe_interval: None,
        // A server whose directory was set back to an older copy is sent the missing entries again.
        allow_log_reversion: Some(true),
        install_snapshot_timeout: 10_000,
        max_payload_entries: 1024,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(options.tuning.snapshot_threshold.max(1)),
        max_in_snapshot_log_to_keep: options.tuning.trailing_logs,
        // A follower gets a snapshot if the entries it lacks are purged.
        replication_lag_threshold: options.tuning.snapshot_threshold.saturating_add(options.tuning.trailing_logs),
        ..Config::default()
    }
}

/// Maximum age of the last contact at which a leader still counts as known: after it another would have been elected.
pub(super) fn max_silence(config: &Config) -> Duration {
    Duration::from_millis(2 * config.election_timeout_max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_multiplier_makes_a_valid_configuration() {
        for multiplier in [0, 1, 2, 5, 10, u32::MAX] {
            let options =
                Options { tuning: crate::RaftTuning { multiplier, ..Default::default() }, ..Options::for_tests(None) };
            let config = config(&options).validate().unwrap();
            let silence = config.election_timeout_max + config.election_timeout_min;
            assert!(silence >= 6 * config.heartbeat_interval, "multiplier {multiplier}");
            assert!(READ_LEASE <= Duration::from_millis(config.election_timeout_max), "multiplier {multiplier}");
        }
    }
}
