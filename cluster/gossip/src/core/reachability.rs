//! Detects that nobody reaches this member at its advertised address.
//!
//! Such a member hears of every suspicion in the replies to its own TCP pings, and refutes it, so others cannot tell. It can:
//! they reply on its connections, but none of their probes arrives. Behind a working NAT the probes arrive.

use tokio::time::Instant;
use usher_model::TagKey;

use super::GossipCore;
use crate::{GossipPool, membership::MemberTags};

/// Probe intervals without inbound traffic. A member is probed once in each, on average.
const SILENT_PROBES: u32 = 20;
/// Own TCP pings that have to be answered in that time.
const MIN_ACKS: u32 = 8;

/// The evidence since the last inbound datagram or request.
#[derive(Debug, Default)]
pub(super) struct ReachabilityState {
    first_ack: Option<Instant>,
    acks: u32,
    is_unreachable: bool,
}

impl ReachabilityState {
    /// Sets or removes the tag by which others know the result.
    pub(super) fn apply_to(&self, tags: &mut MemberTags) {
        tags.set(TagKey::Unreachable, self.is_unreachable.then_some("1"));
    }
}

impl GossipCore {
    /// Records a datagram or a request of another member.
    pub(super) fn observe_inbound(&mut self, now: Instant) {
        if std::mem::take(&mut self.reachability).is_unreachable {
            pool_log!(self.settings.pool, info, "other members reach this agent at {} again", self.settings.advertise);
            self.publish_reachability(now);
        }
    }

    /// Records the reply to an own TCP ping.
    pub(super) fn observe_tcp_ack(&mut self, now: Instant) {
        // A link between datacenters that works in one direction is still of use.
        if self.settings.pool != GossipPool::Lan || self.reachability.is_unreachable {
            return;
        }
        self.reachability.acks = self.reachability.acks.saturating_add(1);
        let silence = now - *self.reachability.first_ack.get_or_insert(now);
        if self.reachability.acks >= MIN_ACKS && silence >= SILENT_PROBES * self.foca_config().probe_period {
            self.reachability.is_unreachable = true;
            pool_log!(
                self.settings.pool,
                error,
                "no member reaches this agent at {}, so they list it as failed: check advertise_addr and the firewall",
                self.settings.advertise
            );
            self.publish_reachability(now);
        }
    }

    fn publish_reachability(&mut self, now: Instant) {
        let tags = self.table.lock().own().tags().clone();
        self.set_tags(now, tags);
    }
}
