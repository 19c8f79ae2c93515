//! A roll call: probes of a sample of hosts, and of those that seem to be out.
//!
//! Gossip reports deaths one by one, and the first of a thousand looks like any other. A sample tells at once whether the
//! rest responds: in a healthy network that takes one round trip.

use std::{collections::BTreeMap, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use rand::seq::IndexedRandom;
use tokio::time::{Instant, timeout_at};
use usher_gossip::{
    Gossip, ProbeResult,
    membership::{Member, MemberStatus},
};

use super::times::PROBE_TIME;

/// Time that a failed member has to answer in any case. A verdict may be false, and then the member answers at once.
const MIN_PROBE_TIME: Duration = Duration::from_millis(50);
/// Failed members probed in one roll call.
const MAX_DOUBTED: usize = 128;

/// The state of a roll call.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RollCall {
    /// Hosts in the sample.
    pub(crate) asked: usize,
    /// Those of them where no agent has responded so far.
    pub(crate) silent: usize,
    /// Results of the failed members so far, by name.
    pub(crate) doubted: BTreeMap<String, ProbeResult>,
}

impl RollCall {
    /// Probes `sample_size` of `hosts` and a sample of `doubted`, until all have a result or that `is_enough`.
    pub(crate) async fn hold(
        gossip: &Gossip,
        hosts: &[Member],
        sample_size: usize,
        doubted: &[Member],
        is_enough: impl Fn(&Self) -> bool,
    ) -> Self {
        /// A member to probe, whether it is in the sample, and whether it is doubted.
        type Called<'m> = (&'m Member, bool, bool);
        let mut called: BTreeMap<&str, Called<'_>> = BTreeMap::new();
        for host in hosts.sample(&mut rand::rng(), sample_size) {
            called.insert(&host.name, (host, true, false));
        }
        let mut roll_call = Self { asked: called.len(), silent: called.len(), doubted: BTreeMap::new() };
        for member in doubted.sample(&mut rand::rng(), MAX_DOUBTED) {
            called.entry(&member.name).or_insert((member, false, false)).2 = true;
        }
        let mut probes = FuturesUnordered::new();
        for (member, is_sampled, is_doubted) in called.into_values() {
            let probe = if is_doubted || member.status != MemberStatus::Alive {
                gossip.probe(member, PROBE_TIME)
            } else {
                gossip.probe_by_any_protocol(member, PROBE_TIME)
            };
            probes.push(async move { (member, is_sampled, is_doubted, probe.await) });
        }
        let earliest_end = Instant::now() + MIN_PROBE_TIME;
        let doubted = doubted.len().min(MAX_DOUBTED);
        loop {
            let next = match is_enough(&roll_call) {
                false => probes.next().await,
                true if roll_call.doubted.len() < doubted => {
                    timeout_at(earliest_end, probes.next()).await.ok().flatten()
                }
                true => None,
            };
            let Some((member, is_sampled, is_doubted, result)) = next else { return roll_call };
            roll_call.silent -= usize::from(is_sampled && result.has_responded());
            if is_doubted {
                roll_call.doubted.insert(member.name.clone(), result);
            }
        }
    }

    /// The number of silent ones that the sample suggests among all `hosts`.
    pub(crate) fn silent_among(&self, hosts: usize) -> usize {
        (self.silent * hosts).checked_div(self.asked).unwrap_or_default()
    }
}
