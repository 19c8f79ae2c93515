//! Timing of the gossip pools. Probes are twice as frequent as Consul's, so that a failure is detected in half the
//! time.

use std::{
    num::{NonZeroU8, NonZeroU32, NonZeroUsize},
    time::Duration,
};

use foca::PeriodicParams;

use super::GossipPool;

/// Largest datagram, envelope included. It passes all common networks without fragmentation.
const MAX_DATAGRAM_BYTES: usize = 1400;

/// Intervals and timeouts that foca does not handle.
#[derive(Clone, Copy, Debug)]
pub(super) struct PoolTiming {
    /// Interval of pulls from a random member.
    pub(super) repair: Duration,
    /// Interval of probes of failed members.
    pub(super) probe_failed: Duration,
    /// Interval of pulls while updates are missing, in a small pool. The first one follows after a quarter of it.
    pub(super) pull: Duration,
    /// Interval between the steps of a graceful leave.
    pub(super) leave_step: Duration,
    pub(super) reap: Duration,
    /// Timeout of a whole exchange over TCP.
    pub(super) exchange: Duration,
}

impl PoolTiming {
    pub(super) fn of(pool: GossipPool) -> Self {
        let (repair, probe_failed, pull, leave_step, exchange) = match pool {
            GossipPool::Lan => (30_000, 5_000, 1_200, 200, 10_000),
            GossipPool::Wan => (60_000, 15_000, 4_000, 500, 30_000),
        };
        Self {
            repair: Duration::from_millis(repair),
            probe_failed: Duration::from_millis(probe_failed),
            pull: Duration::from_millis(pull),
            leave_step: Duration::from_millis(leave_step),
            reap: Duration::from_secs(15),
            exchange: Duration::from_millis(exchange),
        }
    }
}

/// Pools of up to this size publish every change at once, and never slow down for the number of updates.
pub(super) const SMALL_POOL: usize = 32;
/// Shortest time between two publications of the member list, for each member of a larger pool.
const REFRESH_PAUSE_EACH: Duration = Duration::from_micros(500);
/// Longest time that a change waits for its publication.
const MAX_REFRESH_PAUSE: Duration = Duration::from_secs(1);
/// The same at a server, since the catalog follows its list.
const MAX_SERVER_REFRESH_PAUSE: Duration = Duration::from_millis(100);

/// Shortest time between two publications of a list of `members`.
pub(super) fn refresh_pause(members: usize, is_server: bool) -> Duration {
    if members <= SMALL_POOL {
        return Duration::ZERO;
    }
    REFRESH_PAUSE_EACH.mul_f64(members as f64).min(if is_server { MAX_SERVER_REFRESH_PAUSE } else { MAX_REFRESH_PAUSE })
}

/// Whether a pool of `members` has more suspects at a time than hosts that fail independently explain.
pub(super) fn is_common_fault(suspects: usize, members: usize) -> bool {
    const MEMBERS_PER_SUSPECT: usize = 500;
    suspects > 2 + members / MEMBERS_PER_SUSPECT
}

/// Gossip settings that an operator may change; `None` keeps the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GossipTuning {
    pub gossip_interval: Option<Duration>,
    /// Members contacted in each gossip round.
    pub gossip_nodes: Option<NonZeroUsize>,
    pub probe_interval: Option<Duration>,
    /// Time to wait for an ack before other members are asked to probe as well.
    pub probe_timeout: Option<Duration>,
    /// Transmissions of a broadcast, as a factor of a logarithm of the pool's size.
    pub retransmit_mult: Option<NonZeroU8>,
    /// Probe intervals that a suspect has to refute, as a factor of such a logarithm.
    pub suspicion_mult: Option<NonZeroU8>,
}

/// foca's settings in a pool of `members`, with `overhead` bytes of every datagram for the envelope.
pub(super) fn foca_config(pool: GossipPool, tuning: GossipTuning, members: usize, overhead: usize) -> foca::Config {
    let size = NonZeroU32::new(u32::try_from(members).unwrap_or(u32::MAX)).unwrap_or(NonZeroU32::MIN);
    let (base, timeout, suspicion) = match pool {
        GossipPool::Lan => (foca::Config::new_lan(size), Duration::from_millis(200), LAN_SUSPICION),
        // A round trip around the world takes less than half a second.
        GossipPool::Wan => (foca::Config::new_wan(size), Duration::from_millis(1250), WAN_SUSPICION),
    };
    let probe_rtt = tuning.probe_timeout.unwrap_or(timeout);
    // Without an ack the member is probed indirectly, which takes as long again.
    let probe_period = tuning.probe_interval.unwrap_or(base.probe_period / 2).max(2 * probe_rtt);
    let suspicion_scale = f64::from(tuning.suspicion_mult.unwrap_or(suspicion).get()) / f64::from(suspicion.get());
    foca::Config {
        probe_period,
        probe_rtt,
        suspect_to_down_after: base
            .suspect_to_down_after
            .mul_f64(probe_period.div_duration_f64(base.probe_period) * suspicion_scale),
        max_transmissions: transmissions(base.max_transmissions, tuning.retransmit_mult.unwrap_or(RETRANSMISSION)),
        periodic_gossip: base.periodic_gossip.map(|params| PeriodicParams {
            frequency: tuning.gossip_interval.unwrap_or(params.frequency),
            num_members: tuning.gossip_nodes.unwrap_or(params.num_members),
        }),
        max_packet_size: NonZeroUsize::new(MAX_DATAGRAM_BYTES.saturating_sub(overhead)).unwrap_or(NonZeroUsize::MIN),
        // Push/pull replaces the periodic announce. `periodic` contacts failed members itself: foca stops when it is
        // alone, and cannot tell failed members from those that left.
        periodic_announce: None,
        periodic_announce_to_down_members: None,
        // `periodic` also reaps members.
        remove_down_after: None,
        ..base
    }
}

/// foca's default factors, which are Consul's.
const LAN_SUSPICION: NonZeroU8 = NonZeroU8::new(4).expect("it is not zero");
const WAN_SUSPICION: NonZeroU8 = NonZeroU8::new(6).expect("it is not zero");
const RETRANSMISSION: NonZeroU8 = NonZeroU8::new(4).expect("it is not zero");

/// Transmissions of a broadcast: twice as many as serf's, at least [`MIN_TRANSMISSIONS`]. It has to reach every member
/// even if a few packets in ten are lost; with serf's number, one broadcast in a thousand misses a member of a pool of
/// thirty.
fn transmissions(base: NonZeroU8, factor: NonZeroU8) -> NonZeroU8 {
    let twice = 2 * u16::from(base.get()) * u16::from(factor.get()) / u16::from(RETRANSMISSION.get());
    NonZeroU8::new(u8::try_from(twice).unwrap_or(u8::MAX)).unwrap_or(MIN_TRANSMISSIONS).max(MIN_TRANSMISSIONS)
}

const MIN_TRANSMISSIONS: NonZeroU8 = NonZeroU8::new(20).expect("it is not zero");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pool_that_grows_keeps_what_foca_does_not_let_change() {
        for pool in [GossipPool::Lan, GossipPool::Wan] {
            let config = |members| foca_config(pool, GossipTuning::default(), members, 41);
            let (small, large) = (config(1), config(1000));
            assert_eq!((small.probe_period, small.probe_rtt), (large.probe_period, large.probe_rtt));
            assert!(small.suspect_to_down_after < large.suspect_to_down_after);
            assert!(small.max_transmissions < large.max_transmissions);
            assert_eq!(large.max_packet_size.get(), 1359);
        }
    }

    #[test]
    fn an_operator_sets_the_pace() {
        let own = foca_config(GossipPool::Lan, GossipTuning::default(), 10, 0);
        assert_eq!((own.probe_period.as_millis(), own.probe_rtt.as_millis()), (500, 200));
        assert_eq!((own.suspect_to_down_after.as_secs(), own.max_transmissions.get()), (2, 20));
        // Consul's defaults. An ack may take half of the probe interval.
        let (second, four) = (Duration::from_secs(1), NonZeroU8::new(4));
        let tuning = GossipTuning {
            probe_interval: Some(second),
            probe_timeout: Some(second / 2),
            suspicion_mult: four,
            ..GossipTuning::default()
        };
        let consul = foca_config(GossipPool::Lan, tuning, 10, 0);
        assert_eq!(
            (consul.probe_period, consul.probe_rtt, consul.suspect_to_down_after),
            (second, second / 2, 4 * second)
        );
        let tuning = GossipTuning {
            gossip_interval: Some(second),
            gossip_nodes: NonZeroUsize::new(9),
            probe_timeout: Some(second),
            retransmit_mult: NonZeroU8::new(16),
            suspicion_mult: NonZeroU8::new(12),
            ..GossipTuning::default()
        };
        let slow = foca_config(GossipPool::Lan, tuning, 10, 0);
        assert_eq!((slow.probe_period, slow.suspect_to_down_after), (2 * second, 24 * second));
        let gossip = slow.periodic_gossip.unwrap();
        assert_eq!((gossip.frequency, gossip.num_members.get(), slow.max_transmissions.get()), (second, 9, 32));
    }
}
