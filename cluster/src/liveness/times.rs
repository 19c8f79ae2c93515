//! The times of the model. Rules that wait for the same thing share one.

use std::time::Duration;

/// Time in which a client agent finds a server, after its start or when its own has failed.
pub(crate) const RECONNECT_TIME: Duration = Duration::from_secs(1);
/// Time after which a host counts as silent. TCP repeats a lost first packet after a second.
pub(crate) const PROBE_TIME: Duration = Duration::from_millis(1250);
/// A shorter time without a response or a leader is an election, and no outage.
pub(crate) const ELECTION_TIME: Duration = Duration::from_secs(2);
/// Time in which all members learn by gossip of one failure, or of one host's word.
pub(crate) const SPREADING_TIME: Duration = Duration::from_secs(5);
/// Time in which hosts that have found each other report to the leader, and gossip has all of them back.
pub(crate) const SETTLING_TIME: Duration = Duration::from_secs(10);
/// Time for which a node that is no member is awaited: a new leader may not know all members yet.
pub(crate) const ABSENCE_TIME: Duration = Duration::from_secs(30);
/// Interval at which the leader takes up a decision that is open.
pub(crate) const REVIEW_INTERVAL: Duration = Duration::from_secs(1);
