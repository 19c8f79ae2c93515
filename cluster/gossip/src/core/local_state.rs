//! The local state as exchanges over TCP send it: whole, as fingerprints, or without the items that the receiver has.

use std::sync::Arc;

use foca::State;
use hashbrown::HashSet;
use tokio::time::Instant;

use super::GossipCore;
use crate::{
    exchange::PushPullState,
    fingerprint::{self, Fingerprint},
    identity::MemberIdentity,
};

impl GossipCore {
    pub(super) fn own_member(&self) -> foca::Member<MemberIdentity> {
        foca::Member::new(*self.foca.identity(), self.effects.incarnation, State::Alive)
    }

    /// The whole state, with this member first.
    pub(super) fn push_pull_state(&self, now: Instant) -> PushPullState {
        self.state_without(now, &[])
    }

    /// The request of a pull: only this member itself, and the fingerprints of all items.
    pub(super) fn pull_state(&self, now: Instant) -> PushPullState {
        let table = self.table.lock();
        let own = self.own_member();
        let mut known = vec![fingerprint::of_liveness(&own), fingerprint::of_record(table.own())];
        known.extend(self.other_members().map(fingerprint::of_liveness));
        known.extend(table.entries().map(|entry| fingerprint::of_record(&entry.record)));
        known.extend(self.events.lock().to_wire(now).iter().map(fingerprint::of_event));
        let records = vec![Arc::new(table.own().clone())];
        PushPullState { members: vec![(own, 0)], records, events: Vec::new(), known }
    }

    /// The reply to a pull: only the items that are not `known`.
    pub(super) fn state_without(&self, now: Instant, known: &[Fingerprint]) -> PushPullState {
        let known: HashSet<Fingerprint> = known.iter().copied().collect();
        let table = self.table.lock();
        let own = self.own_member();
        let with_age = |member: &foca::Member<MemberIdentity>| {
            // Receivers read the time only of members that are down.
            let entry = if member.state() == State::Down { table.entry(member.id().address()) } else { None };
            let seconds = entry.map_or(0, |entry| now.saturating_duration_since(entry.since).as_secs());
            (member.clone(), u32::try_from(seconds).unwrap_or(u32::MAX))
        };
        let members = std::iter::once(&own).chain(self.other_members());
        let own_record = Arc::new(table.own().clone());
        let records = std::iter::once(&own_record).chain(table.entries().map(|entry| &entry.record));
        let events = self.events.lock().to_wire(now).into_iter();
        PushPullState {
            members: members.filter(|it| !known.contains(&fingerprint::of_liveness(it))).map(with_age).collect(),
            records: records.filter(|it| !known.contains(&fingerprint::of_record(it))).cloned().collect(),
            events: events.filter(|it| !known.contains(&fingerprint::of_event(it))).collect(),
            known: Vec::new(),
        }
    }

    fn other_members(&self) -> impl Iterator<Item = &foca::Member<MemberIdentity>> {
        self.foca.iter_membership_state().filter(|it| it.id().address() != self.settings.advertise)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::simulation::pool::{SimulatedPool, address};

    #[test]
    fn the_reply_to_a_pull_has_only_what_its_sender_misses() {
        let mut pool = SimulatedPool::with_members(1, 4);
        let pull = pool.with_core(0, |core, now| core.pull_state(now));
        assert_eq!((pull.records.len(), pull.sender().unwrap().0.address()), (1, address(0)));
        let reply = |pool: &mut SimulatedPool| pool.with_core(1, |core, now| core.state_without(now, &pull.known));
        assert_eq!(reply(&mut pool), PushPullState::default());

        pool.with_core(1, |core, now| core.declare_down(now, address(2)));
        pool.with_core(1, |core, now| core.set_tags(now, BTreeMap::new()));
        pool.fire(1, "deploy");
        let PushPullState { members, records, events, .. } = reply(&mut pool);
        assert!(members.iter().map(|(it, _)| (it.id().address(), it.state())).eq([(address(2), State::Down)]));
        assert!(records.iter().map(|it| it.address).eq([address(1)]));
        assert!(events.iter().map(|it| &it.event.event.name).eq(["deploy"]));
    }
}
