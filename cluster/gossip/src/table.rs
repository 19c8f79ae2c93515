//! Member table: combines records and foca's liveness into serf's member statuses, and detects members that claim the
//! same name or id.
//!
//! ```text
//!   foca alive  + staying, left, pruned -> alive (a live member refutes that it has left)
//!   foca alive  + leaving               -> leaving
//!   foca down   + staying               -> failed
//!   foca down   + leaving, left         -> left
//!   foca down   + pruned                -> hidden, kept as a tombstone
//! ```
//!
//! A live member that reports itself as unreachable is failed. The tags of a published member tell what is left of its
//! restart grace.
//!
//! If record and liveness belong to different processes, the member keeps its status until the missing counterpart
//! arrives. A refresh works out only the members that have changed.
//!
//! Pure. foca's broadcast handler shares the table, and adds the records that arrive in datagrams.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use usher_model::TagKey;
use usher_syntax::duration;

use super::{
    address_map::{AddressMap, HasAddress},
    claims::ClaimCounts,
    fingerprint::{self, Fingerprint},
    identity::MemberIdentity,
    leave_guard::LeaveGuard,
    liveness::{Liveness, LivenessTracker},
    name_registry::NameRegistry,
    record::{LeaveIntent, MemberRecord},
    restart_grace::RestartGrace,
};
use crate::membership::{Member, MemberPhase, MemberStatus};

/// Members in the table; records of further ones are refused.
pub(super) const MAX_MEMBERS: usize = 25_000;
/// Time for which a record is kept without any liveness.
const UNKNOWN_KEPT: Duration = Duration::from_secs(60);
/// Conflicts remembered as logged, until one of their members is reaped; further ones are not logged.
const MAX_CONFLICTS: usize = 256;

/// All known members of a pool.
#[derive(Debug)]
pub(super) struct MemberTable {
    own: MemberRecord,
    own_status: MemberStatus,
    own_published: Option<Member>,
    /// Current time; foca passes records on without one.
    now: Instant,
    entries: AddressMap<MemberEntry>,
    /// Names and ids of all records, the own one included.
    claims: ClaimCounts,
    /// Members whose name or id is contested.
    claimants: BTreeSet<SocketAddr>,
    liveness: LivenessTracker,
    /// Members that the next refresh has to work out.
    outdated: BTreeSet<SocketAddr>,
    /// Failed members that are restarting, by the end of their grace.
    grace_ends: BTreeSet<(Instant, SocketAddr)>,
    /// Living members whose record is missing, as of the last refresh.
    missing_records: BTreeSet<SocketAddr>,
    /// Whether anything changed since the last [`MemberTable::refresh`].
    changed: bool,
    /// Version of a record about this process that another member wrote. The own record has to exceed it.
    disputed: Option<u32>,
    /// Start time of a later process at this address, as others remember it.
    later_start: Option<u64>,
    /// Conflicts that were logged.
    conflicts: BTreeSet<(SocketAddr, SocketAddr)>,
    /// Members of the published list that were removed from the table since the last refresh.
    removed: Vec<Member>,
    names: NameRegistry,
    leave_guard: LeaveGuard,
}

/// A member.
#[derive(Clone, Debug)]
pub(super) struct MemberEntry {
    pub(super) record: Arc<MemberRecord>,
    /// That of the record. Every pull reads those of all members.
    pub(super) fingerprint: Fingerprint,
    /// [`MemberStatus::None`] hides the member.
    pub(super) status: MemberStatus,
    published: Option<Member>,
    /// Whether the member owns its name, whoever else claims it.
    owns_name: bool,
    /// Whether the record says rightly that the member has left; `None` before that was checked.
    has_left: Option<bool>,
    /// Time of the last status change.
    pub(super) since: Instant,
    /// Whether `since` was reported by another member, which knew this one before.
    since_is_reported: bool,
    /// `None` while the member is up, as nearly all are.
    grace: Option<Box<RestartGrace>>,
}

impl HasAddress for MemberEntry {
    fn address(&self) -> SocketAddr {
        self.record.address
    }
}

impl MemberEntry {
    fn new(record: Arc<MemberRecord>, since: Instant) -> Self {
        let mut entry = Self {
            record: record.clone(),
            fingerprint: 0,
            status: MemberStatus::None,
            published: None,
            owns_name: false,
            has_left: None,
            since,
            since_is_reported: false,
            grace: None,
        };
        entry.set_record(record, since);
        entry
    }

    fn set_record(&mut self, record: Arc<MemberRecord>, now: Instant) {
        if record.alive.phase() == MemberPhase::Up {
            self.grace = None;
        } else {
            self.grace.get_or_insert_default().on_record(&record, now);
        }
        self.fingerprint = fingerprint::of_record(&record);
        self.record = record;
        self.has_left = None;
    }

    /// End of the restart grace of a failed member that has one.
    fn grace_end(&self) -> Option<Instant> {
        self.grace.as_ref().filter(|_| self.status == MemberStatus::Failed)?.end()
    }

    /// The member as it is published at `now`.
    fn member(&self, now: Instant) -> Member {
        let member = self.record.member(self.status);
        match &self.grace {
            Some(grace) => grace.applied_to(member, now),
            None => member,
        }
    }

    /// The leave intent that takes effect for a member that is down, and whose record says that it leaves.
    fn confirmed_intent(&mut self, guard: &LeaveGuard) -> LeaveIntent {
        // The key that signed a removal may have been replaced since. A member that was never shown here stays hidden.
        if self.status == MemberStatus::None && self.record.leave_intent == LeaveIntent::Pruned {
            return LeaveIntent::Pruned;
        }
        if self.has_left.is_none() {
            self.has_left = guard.confirms(&self.record);
        }
        if self.has_left == Some(false) { LeaveIntent::Staying } else { self.record.leave_intent }
    }
}

/// Differences of the table since the last [`MemberTable::refresh`].
#[derive(Debug, Default)]
pub(super) struct TableChanges {
    /// Members that leave the published list.
    pub(super) removed: Vec<Member>,
    /// Members that join it. One of the same name may be in `removed`.
    pub(super) added: Vec<Member>,
    /// Conflicts that were not logged yet.
    pub(super) conflicts: Vec<MemberConflict>,
    /// Further times at which a refresh is due, because a restart grace ends.
    pub(super) grace_ends: Vec<Instant>,
}

/// Two members that claim the same name or id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MemberConflict {
    /// The claimed name or id, as text for people.
    pub(super) claim: String,
    /// Member that had it first.
    pub(super) holder: SocketAddr,
    /// Member that claims it as well.
    pub(super) claimant: SocketAddr,
}

impl MemberConflict {
    /// Reason with which the claimant is refused.
    pub(super) fn refusal(&self) -> String {
        let Self { claim, holder, claimant } = self;
        format!("{claim} is in use: {holder} has it, and {claimant} claims it")
    }

    /// Whether a reason is a [`Self::refusal`]. Members send reasons only as text.
    pub(super) fn is_refusal(reason: &str) -> bool {
        reason.contains(" is in use: ") && reason.ends_with(" claims it")
    }
}

/// Times after which members that are gone are reaped.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReapTimeouts {
    /// For failed members.
    pub(super) failed: Duration,
    /// For members that left, and for tombstones.
    pub(super) left: Duration,
}

impl ReapTimeouts {
    /// Time after which the member with this record is reaped, once it is gone.
    pub(super) fn of(&self, record: &MemberRecord) -> Duration {
        if record.leave_intent == LeaveIntent::Staying { self.of_failed(record) } else { self.left }
    }

    /// Reaping time of a failed member. Its tags may set one.
    fn of_failed(&self, record: &MemberRecord) -> Duration {
        let timeout = record.tags().get(TagKey::ReconnectTimeout).and_then(|text| duration::parse(text).ok());
        timeout.filter(|timeout| *timeout > 0).map_or(self.failed, duration::from_nanos)
    }
}

impl MemberTable {
    pub(super) fn new(own: MemberRecord, now: Instant) -> Self {
        let mut claims = ClaimCounts::default();
        claims.add(&own);
        Self {
            own,
            own_status: MemberStatus::Alive,
            own_published: None,
            now,
            entries: AddressMap::new(),
            claims,
            claimants: BTreeSet::new(),
            liveness: LivenessTracker::default(),
            outdated: BTreeSet::new(),
            grace_ends: BTreeSet::new(),
            missing_records: BTreeSet::new(),
            changed: false,
            disputed: None,
            later_start: None,
            conflicts: BTreeSet::new(),
            removed: Vec::new(),
            names: NameRegistry::default(),
            leave_guard: LeaveGuard::default(),
        }
    }

    /// Sets the guard that decides whether members have left.
    pub(super) fn set_leave_guard(&mut self, guard: LeaveGuard) {
        self.leave_guard = guard;
    }

    /// Sets the owners of names. An owner has its name even if another member had it first.
    pub(super) fn set_name_registry(&mut self, names: NameRegistry) {
        self.names = names;
    }

    /// This member's own record.
    pub(super) fn own(&self) -> &MemberRecord {
        &self.own
    }

    /// Current time, as last set.
    pub(super) fn now(&self) -> Instant {
        self.now
    }

    /// Sets the current time.
    pub(super) fn set_now(&mut self, now: Instant) {
        self.now = now;
    }

    /// Changes this member's own record and raises its version.
    pub(super) fn change_own(&mut self, change: impl FnOnce(&mut MemberRecord)) {
        self.claims.remove(&self.own);
        change(&mut self.own);
        self.claims.add(&self.own);
        self.own.version = self.own.version.saturating_add(1);
        self.changed = true;
    }

    pub(super) fn set_own_status(&mut self, status: MemberStatus) {
        self.own_status = status;
        self.changed = true;
    }

    /// Record and status of the member at `address`.
    pub(super) fn entry(&self, address: SocketAddr) -> Option<&MemberEntry> {
        self.entries.get(address)
    }

    /// All other members, tombstones included.
    pub(super) fn entries(&self) -> impl Iterator<Item = &MemberEntry> {
        self.entries.values()
    }

    /// The member that is visible as `name`.
    pub(super) fn named(&self, name: &str) -> Option<&MemberEntry> {
        let claimants =
            || self.entries.values().filter(|entry| entry.status != MemberStatus::None && entry.record.name() == name);
        claimants().find(|entry| entry.owns_name).or_else(|| claimants().next())
    }

    pub(super) fn has_changed(&self) -> bool {
        let is_grace_over = self.grace_ends.first().is_some_and(|(end, _)| *end <= self.now);
        self.changed || is_grace_over || self.disputed.is_some() || self.later_start.is_some()
    }

    /// Takes the version that the own record has to exceed, if another member wrote one about this process.
    pub(super) fn take_disputed(&mut self) -> Option<u32> {
        self.disputed.take()
    }

    /// Takes the start time of another process at this address, if it is later than this one's.
    pub(super) fn take_later_start(&mut self) -> Option<u64> {
        self.later_start.take()
    }

    /// Merges a record. Returns whether it is new.
    pub(super) fn merge_record(&mut self, record: Arc<MemberRecord>) -> bool {
        if record.address == self.own.address {
            self.check_own_record(&record);
            return false;
        }
        let address = record.address;
        let is_full = self.entries.len() >= MAX_MEMBERS;
        match self.entries.get_mut(address) {
            Some(entry) if entry.record.precedence() >= record.precedence() => return false,
            Some(entry) => {
                // A member that changes its name does not own the new one yet.
                entry.owns_name &= entry.record.name() == record.name();
                self.claims.remove(&entry.record);
                self.claims.add(&record);
                entry.set_record(record, self.now);
            }
            None if is_full => return false,
            None => {
                self.claims.add(&record);
                self.entries.insert_new(MemberEntry::new(record, self.now));
            }
        }
        self.outdated.insert(address);
        self.changed = true;
        true
    }

    /// Whether a record as late as this one is known. Never of a record about this member itself.
    pub(super) fn is_known(&self, record: &MemberRecord) -> bool {
        self.entries.get(record.address).is_some_and(|entry| entry.record.precedence() >= record.precedence())
    }

    /// Addresses of the live members whose record is missing, as of the last refresh.
    pub(super) fn missing_records(&self) -> &BTreeSet<SocketAddr> {
        &self.missing_records
    }

    /// Sets the time of the last status change, as reported by a member that knew this one before.
    pub(super) fn set_since(&mut self, address: SocketAddr, since: Instant) {
        if let Some(entry) = self.entries.get_mut(address).filter(|entry| entry.status == MemberStatus::None) {
            (entry.since, entry.since_is_reported) = (since, true);
        }
    }

    /// Removes the member at `address`, and its liveness if foca has forgotten that.
    pub(super) fn remove(&mut self, address: SocketAddr) {
        if let Some(entry) = self.entries.remove(address) {
            self.claims.remove(&entry.record);
            self.removed.extend(entry.published);
            self.conflicts.retain(|(holder, claimant)| *holder != address && *claimant != address);
        }
        self.outdated.insert(address);
        self.changed = true;
    }

    /// Combines records and liveness into statuses, and returns what has changed.
    pub(super) fn refresh<'a>(
        &mut self,
        liveness: impl Iterator<Item = &'a foca::Member<MemberIdentity>>,
    ) -> TableChanges {
        self.changed = false;
        let ended = self.grace_ends.extract_if(.., |(end, _)| *end <= self.now);
        self.outdated.extend(ended.map(|(_, address)| address));
        let mut liveness = self.liveness.update(liveness, std::mem::take(&mut self.outdated));
        liveness.remove(&self.own.address);
        liveness.iter().for_each(|(address, liveness)| self.update_status(*address, *liveness));
        let mut outdated: BTreeSet<SocketAddr> = liveness.into_keys().collect();
        outdated.extend(&self.claimants);
        if self.claims.take_contests_changed() {
            let contested = self.entries.values().filter(|entry| self.claims.is_contested(&entry.record));
            self.claimants = contested.map(MemberEntry::address).collect();
            outdated.extend(&self.claimants);
        }
        let (holders, conflicts) = self.settle_names();
        let mut changes =
            TableChanges { removed: std::mem::take(&mut self.removed), conflicts, ..TableChanges::default() };
        let own = self.own.member(self.own_status);
        if self.own_published.as_ref() != Some(&own) {
            self.own_published = Some(own.clone());
            changes.added.push(own);
        }
        for address in outdated {
            let Some(entry) = self.entries.get_mut(address) else { continue };
            entry.owns_name = entry.status != MemberStatus::None
                && (!self.claimants.contains(&address) || holders.contains(&address));
            let member = entry.owns_name.then(|| entry.member(self.now));
            let grace_end = entry.grace_end().filter(|end| *end > self.now);
            changes.grace_ends.extend(grace_end.filter(|end| self.grace_ends.insert((*end, address))));
            if member != entry.published {
                changes.added.extend(member.clone());
                changes.removed.extend(std::mem::replace(&mut entry.published, member));
            }
        }
        changes
    }

    /// Combines the record and the liveness of the member at `address`.
    fn update_status(&mut self, address: SocketAddr, liveness: Option<Liveness>) {
        let entry = self.entries.get_mut(address);
        let living = liveness.filter(|it| it.is_alive);
        if living.is_some_and(|it| entry.as_ref().is_none_or(|entry| entry.record.started < it.started)) {
            self.missing_records.insert(address);
        } else {
            self.missing_records.remove(&address);
        }
        let Some(entry) = entry else { return };
        let mut intent = entry.record.leave_intent;
        if living.is_none() && intent != LeaveIntent::Staying {
            intent = entry.confirmed_intent(&self.leave_guard);
            // The guard may need a signature later, when it knows the cluster's key.
            if entry.has_left.is_none() && self.leave_guard.is_checking() {
                self.outdated.insert(address);
            }
        }
        let status = match status(entry.record.started, intent, liveness, entry.status) {
            MemberStatus::Alive if entry.record.alive.is_unreachable() => MemberStatus::Failed,
            status => status,
        };
        let has_changed = std::mem::replace(&mut entry.status, status) != status;
        if has_changed && (!std::mem::take(&mut entry.since_is_reported) || is_active(status)) {
            entry.since = self.now;
        }
        if let (MemberStatus::Failed, Some(grace)) = (status, &mut entry.grace) {
            grace.on_failure(if has_changed { entry.since } else { self.now });
        }
    }

    /// Returns the claimants that own their name, and the conflicts not logged yet. Of several members with one name
    /// the live one owns it, and of several live ones the one that had it first.
    fn settle_names(&mut self) -> (HashSet<SocketAddr>, Vec<MemberConflict>) {
        let mut names: HashMap<&str, SocketAddr> = HashMap::new();
        let mut ids: HashMap<&str, SocketAddr> = HashMap::new();
        let mut conflicts = Vec::new();
        let mut superseded = Vec::new();
        for (address, entry) in self.in_order_of_claim() {
            let record = &*entry.record;
            let own_name = (record.name() == self.own.name()).then_some(self.own.address);
            let own_id = (record.node_id == self.own.node_id && !record.node_id.is_empty()).then_some(self.own.address);
            let by_name = own_name.or_else(|| names.get(record.name()).copied());
            let by_id = own_id.or_else(|| ids.get(&*record.node_id).copied()).filter(|_| is_active(entry.status));
            let claim = match (by_name, by_id) {
                (Some(holder), _) => Some((holder, format!("name '{}'", record.name()))),
                (None, Some(holder)) => Some((holder, format!("id {}", record.node_id))),
                (None, None) => None,
            };
            match claim {
                Some((holder, claim)) if is_active(entry.status) => {
                    conflicts.push(MemberConflict { claim, holder, claimant: address });
                }
                Some((holder, _)) if holder == self.own.address || self.is_active_at(holder) => {
                    superseded.push(address)
                }
                Some(_) => {}
                None => {
                    if is_active(entry.status) && !record.node_id.is_empty() {
                        ids.insert(&record.node_id, address);
                    }
                    names.insert(record.name(), address);
                }
            }
        }
        let holders: HashSet<SocketAddr> = names.into_values().collect();
        for address in superseded {
            self.supersede(address);
        }
        conflicts.retain(|it| self.conflicts.len() < MAX_CONFLICTS && self.conflicts.insert((it.holder, it.claimant)));
        (holders, conflicts)
    }

    /// Live members that have this member's node id, as of the last refresh.
    pub(super) fn duplicates(&self) -> Vec<Member> {
        let has_own_id = |record: &MemberRecord| record.node_id == self.own.node_id && !record.node_id.is_empty();
        self.claimants
            .iter()
            .filter_map(|address| self.entries.get(*address))
            .filter(|entry| entry.status == MemberStatus::Alive && has_own_id(&entry.record))
            .map(|entry| entry.member(self.now))
            .collect()
    }

    /// Whether another member may have the name or id of this one.
    pub(super) fn has_rival(&self, claimant: &MemberRecord) -> bool {
        let former = self.entries.get(claimant.address).map(|entry| &*entry.record);
        self.claims.has_rival(claimant, former)
    }

    /// Conflict of a joining member with an active one over a name or id.
    pub(super) fn conflict_of(&self, claimant: &MemberRecord) -> Option<MemberConflict> {
        if !self.has_rival(claimant) {
            return None;
        }
        let claimed = |holder: &MemberRecord| {
            let claim = if holder.address == claimant.address {
                return None;
            } else if holder.name() == claimant.name() {
                format!("name '{}'", holder.name())
            } else if holder.node_id == claimant.node_id && !holder.node_id.is_empty() {
                format!("id {}", holder.node_id)
            } else {
                return None;
            };
            Some(MemberConflict { claim, holder: holder.address, claimant: claimant.address })
        };
        let is_owner = self.names.is_owner(claimant.name(), &claimant.node_id);
        let keeps_name = |holder: &MemberRecord| !is_owner || holder.node_id == claimant.node_id;
        let active = self.entries.values().filter(|it| is_active(it.status)).map(|it| &*it.record);
        claimed(&self.own).or_else(|| active.into_iter().filter(|it| keeps_name(it)).find_map(claimed))
    }

    /// Members to reap now.
    pub(super) fn expired(&self, reap_timeouts: ReapTimeouts) -> Vec<SocketAddr> {
        let is_expired = |entry: &MemberEntry| {
            let timeout = match (entry.status, entry.record.leave_intent) {
                (MemberStatus::Alive | MemberStatus::Leaving, _) => return false,
                (MemberStatus::None, LeaveIntent::Staying | LeaveIntent::Leaving) => UNKNOWN_KEPT,
                (MemberStatus::Failed, _) => reap_timeouts.of_failed(&entry.record),
                (MemberStatus::Left | MemberStatus::None, _) => reap_timeouts.left,
            };
            self.now.saturating_duration_since(entry.since) >= timeout
        };
        self.entries.values().filter(|entry| is_expired(entry)).map(MemberEntry::address).collect()
    }

    /// Visible members with a contested name or id, in the order in which they claim them: active ones first, then those
    /// whose name is registered for them, then owners of their name. Of active ones the earliest start comes first, of
    /// others the latest.
    fn in_order_of_claim(&self) -> Vec<(SocketAddr, &MemberEntry)> {
        let claimants = self.claimants.iter().filter_map(|address| Some((*address, self.entries.get(*address)?)));
        let mut entries: Vec<_> = claimants.filter(|(_, entry)| entry.status != MemberStatus::None).collect();
        let mut names = HashSet::with_capacity(entries.len());
        let contested: HashSet<&str> =
            entries.iter().map(|(_, entry)| entry.record.name()).filter(|name| !names.insert(*name)).collect();
        let is_registered = |record: &MemberRecord| {
            contested.contains(record.name()) && self.names.is_owner(record.name(), &record.node_id)
        };
        let registered: HashSet<SocketAddr> =
            entries.iter().filter(|(_, entry)| is_registered(&entry.record)).map(|(address, _)| *address).collect();
        entries.sort_unstable_by_key(|(address, entry)| {
            let active = is_active(entry.status);
            let started = if active { entry.record.started } else { u64::MAX - entry.record.started };
            (!active, !registered.contains(address), !entry.owns_name, started, *address)
        });
        entries
    }

    fn is_active_at(&self, address: SocketAddr) -> bool {
        self.entries.get(address).is_some_and(|entry| is_active(entry.status))
    }

    /// Turns a member into a tombstone, because an active one has its name.
    fn supersede(&mut self, address: SocketAddr) {
        if let Some(entry) = self.entries.get_mut(address) {
            entry.record = Arc::new(MemberRecord { leave_intent: LeaveIntent::Pruned, ..(*entry.record).clone() });
            entry.fingerprint = fingerprint::of_record(&entry.record);
            (entry.status, entry.has_left) = (MemberStatus::None, Some(true));
        }
    }

    fn check_own_record(&mut self, record: &MemberRecord) {
        if record.started > self.own.started {
            self.later_start = self.later_start.max(Some(record.started));
        } else if record.precedence() > self.own.precedence() {
            self.disputed = self.disputed.max(Some(record.version));
        }
    }
}

pub(super) fn is_active(status: MemberStatus) -> bool {
    matches!(status, MemberStatus::Alive | MemberStatus::Leaving)
}

/// Status of a member whose record has this start time and intent.
fn status(
    record_started: u64,
    leave_intent: LeaveIntent,
    liveness: Option<Liveness>,
    before: MemberStatus,
) -> MemberStatus {
    let down = match leave_intent {
        LeaveIntent::Staying => MemberStatus::Failed,
        LeaveIntent::Leaving | LeaveIntent::Left => MemberStatus::Left,
        LeaveIntent::Pruned => MemberStatus::None,
    };
    match liveness.map(|it| (it.started, it.is_alive)) {
        Some((started, true)) if started == record_started && leave_intent == LeaveIntent::Leaving => {
            MemberStatus::Leaving
        }
        Some((started, true)) if started == record_started => MemberStatus::Alive,
        Some((started, false)) if started == record_started => down,
        // A later process failed before its record arrived.
        Some((started, false)) if started > record_started && before != MemberStatus::Left => MemberStatus::Failed,
        Some(_) => before,
        None if leave_intent == LeaveIntent::Staying => MemberStatus::None,
        None => down,
    }
}

/// Member table shared by the core and foca's broadcast handler.
#[derive(Clone, Debug)]
pub(super) struct SharedMemberTable(Arc<Mutex<MemberTable>>);

impl SharedMemberTable {
    pub(super) fn new(own: MemberRecord, now: Instant) -> Self {
        Self(Arc::new(Mutex::new(MemberTable::new(own, now))))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, MemberTable> {
        self.0.lock()
    }
}
