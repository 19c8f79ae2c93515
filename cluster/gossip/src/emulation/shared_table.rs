//! The one table of all emulated members, and the news that are on their way to the real ones.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use foca::{Identity as _, Member, State};
use hashbrown::HashSet;
use rand::seq::IndexedRandom as _;
use tokio::time::Instant;

use crate::{
    datagram,
    exchange::PushPullState,
    fingerprint::{self, Fingerprint},
    identity::MemberIdentity,
    record::MemberRecord,
    timing::is_common_fault,
};

/// The gossip port of all emulated members.
pub const PORT: u16 = 8311;
/// Time until news reach a member, as the simulation suggests for 10,000 members.
const SPREADING_TIME: Duration = Duration::from_secs(2);
/// The news that fit into one datagram.
const MAX_UPDATES: usize = 16;
const MAX_RECORDS: usize = 3;

#[derive(Default)]
pub(super) struct SharedTable {
    /// The liveness of each member, and the time of its last change.
    liveness: BTreeMap<SocketAddr, (Member<MemberIdentity>, Instant)>,
    records: BTreeMap<SocketAddr, Arc<MemberRecord>>,
    /// The emulated members that respond.
    pub(super) running: BTreeSet<SocketAddr>,
    /// Those that the real members have known from the start. Messages are sent in their names.
    pub(super) founders: Vec<SocketAddr>,
    new_updates: NewsQueue<Member<MemberIdentity>>,
    new_records: NewsQueue<Vec<u8>>,
    /// Verdicts of real members on running ones.
    pub(super) false_alarms: usize,
}

/// News with the time at which they arrive.
type NewsQueue<T> = VecDeque<(Instant, T)>;

impl SharedTable {
    /// Adds a member that is no news.
    pub(super) fn insert(&mut self, member: Member<MemberIdentity>, since: Instant, record: MemberRecord) {
        self.liveness.insert(record.address, (member, since));
        self.records.insert(record.address, record.into());
    }

    pub(super) fn member(&self, address: SocketAddr) -> Option<Member<MemberIdentity>> {
        self.liveness.get(&address).map(|(member, _)| member.clone())
    }

    pub(super) fn running_member(&self, address: SocketAddr) -> Option<Member<MemberIdentity>> {
        self.running.get(&address).and_then(|address| self.member(*address))
    }

    pub(super) fn record(&self, address: SocketAddr) -> Arc<MemberRecord> {
        self.records[&address].clone()
    }

    /// A random founder that runs.
    pub(super) fn sender(&self) -> Member<MemberIdentity> {
        let mut drawn = std::iter::repeat_with(|| *self.founders.choose(&mut rand::rng()).unwrap());
        drawn.find_map(|address| self.running_member(address)).unwrap()
    }

    /// Merges an update by foca's order. A running member refutes whatever says that it is not alive.
    pub(super) fn merge_update(&mut self, update: Member<MemberIdentity>) {
        let rank = |it: &Member<MemberIdentity>| {
            let is_down = it.state() == State::Down;
            (it.id().generation(), is_down, (!is_down).then(|| (it.incarnation(), it.state() == State::Suspect)))
        };
        let identity = *update.id();
        if self.member(identity.address()).is_some_and(|known| rank(&known) >= rank(&update)) {
            return;
        }
        self.new_updates.push_back((Instant::now() + SPREADING_TIME, update.clone()));
        self.liveness.insert(identity.address(), (update.clone(), Instant::now()));
        match (update.state(), self.running.contains(&identity.address())) {
            (State::Suspect, true) => self.merge_update(Member::new(identity, update.incarnation() + 1, State::Alive)),
            (State::Down, true) => {
                self.false_alarms += 1;
                self.merge_update(Member::alive(identity.renew().unwrap()));
            }
            (State::Down, false) => self.false_alarms += usize::from(identity.address().port() != PORT),
            _ => {}
        }
    }

    pub(super) fn merge_record(&mut self, record: Arc<MemberRecord>) {
        if self.records.get(&record.address).is_none_or(|known| known.precedence() < record.precedence()) {
            self.new_records.push_back((Instant::now() + SPREADING_TIME, record.encode()));
            self.records.insert(record.address, record);
        }
    }

    pub(super) fn merge_state(&mut self, state: &PushPullState) {
        state.members.iter().for_each(|(member, _)| self.merge_update(member.clone()));
        state.records.iter().for_each(|record| self.merge_record(record.clone()));
    }

    pub(super) fn has_common_fault(&self) -> bool {
        let suspects = self.liveness.values().filter(|(member, _)| member.state() == State::Suspect);
        (1..).zip(suspects).any(|(count, _)| is_common_fault(count, self.running.len()))
    }

    /// The news that have arrived, as the body of one datagram. Those that do not fit are left to pulls.
    pub(super) fn take_news(&mut self) -> Option<Vec<u8>> {
        fn take<T>(queue: &mut NewsQueue<T>, limit: usize) -> Vec<T> {
            let arrived = queue.partition_point(|(due, _)| *due <= Instant::now());
            queue.drain(..arrived).map(|(_, item)| item).take(limit).collect()
        }
        let updates = take(&mut self.new_updates, MAX_UPDATES);
        let records = take(&mut self.new_records, MAX_RECORDS);
        (updates.len() + records.len() > 0).then(|| datagram::encode_news(&updates, &records))
    }

    pub(super) fn fingerprints(&self) -> Vec<Fingerprint> {
        let of_members = self.liveness.values().map(|(member, _)| fingerprint::of_liveness(member));
        of_members.chain(self.records.values().map(|record| fingerprint::of_record(record))).collect()
    }

    /// All items but the `known` ones.
    pub(super) fn state_without(&self, known: &[Fingerprint]) -> PushPullState {
        let known: HashSet<Fingerprint> = known.iter().copied().collect();
        self.state_with(|item| !known.contains(&item))
    }

    /// The items whose fingerprints are wanted.
    pub(super) fn state_with(&self, is_wanted: impl Fn(Fingerprint) -> bool) -> PushPullState {
        let members = self.liveness.values().filter(|(member, _)| is_wanted(fingerprint::of_liveness(member)));
        PushPullState {
            members: members.map(|(member, since)| (member.clone(), since.elapsed().as_secs() as u32)).collect(),
            records: self.records.values().filter(|it| is_wanted(fingerprint::of_record(it))).cloned().collect(),
            ..PushPullState::default()
        }
    }

    /// Makes a state that of a random founder.
    pub(super) fn adopt(&self, state: &mut PushPullState) {
        let sender = self.sender();
        state.records[0] = self.record(sender.id().address());
        state.members[0] = (sender, 0);
    }
}
