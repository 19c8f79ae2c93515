//! The local state as exchanges over TCP send it: whole, as fingerprints, or without the items that the receiver has.

use std::sync::Arc;

use foca::State;
use hashbrown::HashSet;
use tokio::time::Instant;

use super::GossipCore;
use crate::{
    exchange::{ExchangeReply, PushPullState},
    fingerprint::{self, Fingerprint},
    identity::MemberIdentity,
    sketch::StateSketch,
};

impl GossipCore {
    pub(super) fn own_member(&self) -> foca::Member<MemberIdentity> {
        foca::Member::new(*self.foca.identity(), self.effects.incarnation, State::Alive)
    }

    /// The whole state, with this member first.
    pub(super) fn push_pull_state(&self, now: Instant) -> PushPullState {
        self.state_with(now, |_| true)
    }

    /// The request of a pull: only this member itself, and the fingerprints of all items.
    pub(super) fn pull_state(&self, now: Instant) -> PushPullState {
        let records = vec![Arc::new(self.table.lock().own().clone())];
        PushPullState {
            members: vec![(self.own_member(), 0)],
            records,
            events: Vec::new(),
            known: self.fingerprints(now),
        }
    }

    pub(super) fn fingerprints(&self, now: Instant) -> Vec<Fingerprint> {
        let table = self.table.lock();
        let mut all = Vec::with_capacity(2 * self.foca.iter_membership_state().len() + 2);
        all.extend([fingerprint::of_liveness(&self.own_member()), fingerprint::of_record(table.own())]);
        all.extend(self.other_members().map(fingerprint::of_liveness));
        all.extend(table.entries().map(|entry| entry.fingerprint));
        all.extend(self.events.lock().to_wire(now).iter().map(fingerprint::of_event));
        all
    }

    /// The reply to a pull, whose sender has the `known` items, or those of its sketch.
    pub(super) fn reply_to_pull(
        &self,
        now: Instant,
        known: &[Fingerprint],
        sketch: Option<StateSketch>,
    ) -> ExchangeReply {
        let Some(sketch) = sketch else {
            let known: HashSet<Fingerprint> = known.iter().copied().collect();
            return ExchangeReply::PushPull(self.state_with(now, |item| !known.contains(&item)));
        };
        let capacity = sketch.capacity();
        match sketch.difference(&self.fingerprints(now)) {
            Some(difference) if difference.is_empty() => ExchangeReply::PushPull(PushPullState::default()),
            Some(difference) => ExchangeReply::PushPull(self.state_with(now, |item| difference.contains(&item))),
            None => ExchangeReply::SketchTooSmall(capacity),
        }
    }

    /// The items whose fingerprints are wanted.
    fn state_with(&self, now: Instant, is_wanted: impl Fn(Fingerprint) -> bool) -> PushPullState {
        let table = self.table.lock();
        let own = self.own_member();
        let with_age = |member: &foca::Member<MemberIdentity>| {
            // Receivers read the time only of members that are down.
            let entry = if member.state() == State::Down { table.entry(member.id().address()) } else { None };
            let seconds = entry.map_or(0, |entry| now.saturating_duration_since(entry.since).as_secs());
            (member.clone(), u32::try_from(seconds).unwrap_or(u32::MAX))
        };
        let members = std::iter::once(&own).chain(self.other_members());
        let own_record = is_wanted(fingerprint::of_record(table.own())).then(|| Arc::new(table.own().clone()));
        let records = table.entries().filter(|entry| is_wanted(entry.fingerprint)).map(|entry| entry.record.clone());
        let events = self.events.lock().to_wire(now).into_iter();
        PushPullState {
            members: members.filter(|it| is_wanted(fingerprint::of_liveness(it))).map(with_age).collect(),
            records: own_record.into_iter().chain(records).collect(),
            events: events.filter(|it| is_wanted(fingerprint::of_event(it))).collect(),
            known: Vec::new(),
        }
    }

    fn other_members(&self) -> impl Iterator<Item = &foca::Member<MemberIdentity>> {
        self.foca.iter_membership_state().filter(|it| it.id().address() != self.settings.advertise)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::pool::{SimulatedPool, address};

    #[test]
    fn the_reply_to_a_pull_has_only_what_its_sender_misses() {
        let mut pool = SimulatedPool::with_members(1, 4);
        let pull = pool.with_core(0, |core, now| core.pull_state(now));
        assert_eq!((pull.records.len(), pull.sender().unwrap().0.address()), (1, address(0)));
        let reply = |pool: &mut SimulatedPool| match pool
            .with_core(1, |core, now| core.reply_to_pull(now, &pull.known, None))
        {
            ExchangeReply::PushPull(state) => state,
            other => panic!("{other:?}"),
        };
        assert_eq!(reply(&mut pool), PushPullState::default());

        pool.with_core(1, |core, now| core.declare_down(now, address(2)));
        pool.with_core(1, |core, now| core.set_tags(now, Default::default()));
        pool.fire(1, "deploy");
        let PushPullState { members, records, events, .. } = reply(&mut pool);
        assert!(members.iter().map(|(it, _)| (it.id().address(), it.state())).eq([(address(2), State::Down)]));
        assert!(records.iter().map(|it| it.address).eq([address(1)]));
        assert!(events.iter().map(|it| &it.event.event.name).eq(["deploy"]));
    }
}
