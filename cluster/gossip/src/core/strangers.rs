//! Applies `admission` to the messages with which a stranger can make first contact. All others need this member's identity,
//! which only its own pool knows.

use foca::{Header, Message, State};
use usher_model::TagKey;

use super::GossipCore;
use crate::{
    GossipPool,
    admission::{AWAITS_RESTORE, AdmittingMember, Affiliation, JoinReason},
    exchange::PushPullState,
    identity::MemberIdentity,
    membership::{Member, MemberStatus},
    record::{LeaveIntent, MemberRecord},
};

impl GossipCore {
    /// Reason to refuse a push/pull from `sender`. One that is no join comes from a member that remembers this address.
    pub(super) fn refusal_of_pool(
        &self,
        join: Option<JoinReason>,
        sender: &MemberRecord,
        state: &PushPullState,
    ) -> Option<String> {
        let is_own_server = self.settings.admission.is_own_server.as_ref();
        if self.is_acquainted(MemberIdentity::new(sender.address, sender.started))
            || sender.alive.is_server() && is_own_server.is_some_and(|is_own| is_own(&sender.node_id))
        {
            return None;
        }
        let servers = state.records.iter().filter(|it| it.alive.is_server() && it.tags().contains_key(TagKey::Cluster));
        let servers: Vec<_> = servers.map(|record| (&record.alive, status_in(state, record))).collect();
        let stranger = Affiliation::new(&sender.alive, &servers);
        let reason = join.unwrap_or(JoinReason::Remembered);
        if self.as_admitting(|own| own.keeps_apart(reason, &stranger)) {
            return Some(AWAITS_RESTORE.to_owned());
        }
        let is_admitted = self.as_admitting(|own| own.admits(reason, &stranger));
        (!is_admitted).then(|| format!("'{}' belongs to another cluster", self.settings.name))
    }

    /// Whether a datagram may go to foca, which answers an announcement from anybody.
    pub(super) fn admits_datagram(&self, header: &Header<MemberIdentity>) -> bool {
        header.message != Message::Announce || self.admits_prober(header.src)
    }

    /// Whether to answer a member that probes this address, and has not named this process.
    pub(super) fn admits_prober(&self, prober: MemberIdentity) -> bool {
        // No tag tells one pool between datacenters from another.
        let may_be_taken_in = self.settings.pool == GossipPool::Lan || self.is_alone();
        self.is_acquainted(prober) || may_be_taken_in && self.as_admitting(|own| own.is_unclaimed())
    }

    /// Whether this member has the record of that process.
    fn is_acquainted(&self, member: MemberIdentity) -> bool {
        self.table.lock().entry(member.address()).is_some_and(|entry| entry.record.started == member.started)
    }

    /// Whether this member waits for a configuration that it has never joined.
    pub(super) fn awaits_first_join(&self) -> bool {
        self.settings.has_new_join_entries && self.is_alone()
    }

    fn is_alone(&self) -> bool {
        self.members.len() <= 1
    }

    fn as_admitting(&self, decide: impl FnOnce(&AdmittingMember<'_>) -> bool) -> bool {
        let own: Member = self.table.lock().own().alive.clone();
        let servers: Vec<_> = self.members.servers().iter().map(|server| (server, server.status)).collect();
        decide(&AdmittingMember {
            affiliation: Affiliation::new(&own, &servers),
            has_join_entries: !self.settings.admission.join_entries.is_empty(),
            awaits_first_join: self.awaits_first_join(),
        })
    }
}

/// The status that the sender of `state` has for one of its records.
fn status_in(state: &PushPullState, record: &MemberRecord) -> MemberStatus {
    let is_live = state.members.iter().any(|(it, _)| it.id().address() == record.address && it.state() != State::Down);
    match (is_live, record.leave_intent) {
        (true, _) => MemberStatus::Alive,
        (false, LeaveIntent::Staying) => MemberStatus::Failed,
        (false, _) => MemberStatus::Left,
    }
}
