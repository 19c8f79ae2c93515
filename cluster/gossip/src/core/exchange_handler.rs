//! Requests and replies over TCP: push/pull, probes of members that datagrams do not reach, and checks of identity.

use std::{net::SocketAddr, time::Duration};

use foca::State;
use hashbrown::{HashMap, HashSet};
use tokio::time::Instant;

use super::GossipCore;
use crate::{
    admission::JoinReason,
    broadcast_handler::MAX_INFLIGHT_RECORDS,
    core::CoreOutput,
    exchange::{ExchangeReply, ExchangeRequest, PushPullState},
    fingerprint::{self, Fingerprint},
    identity::MemberIdentity,
    record::MemberRecord,
    sketch::StateSketch,
};

/// Up to this many members of a state are looked up one by one.
const FEW_MEMBERS: usize = 32;
/// Factor by which a sketch is larger than one that was too small.
const SKETCH_GROWTH: u16 = 8;

/// Outcome of a request.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum RequestOutcome {
    Reply(ExchangeReply),
    /// The requester claims a name or id that another member holds. Send [`ExchangeRequest::Identify`] to the holder.
    /// If its reply is not `expected`, call [`GossipCore::declare_down`] and handle the request again; otherwise refuse
    /// it with `refusal`.
    VerifyHolder {
        /// Member that had the name or id first.
        holder: SocketAddr,
        /// Reply of the holder if it is still there.
        expected: ExchangeReply,
        /// Reason to send with the refusal.
        refusal: String,
        /// The request, to be handled again.
        request: Box<ExchangeRequest>,
    },
}

/// The items in the reply to a push/pull that is accepted.
#[derive(Clone, Copy)]
pub(crate) enum ReplyContent {
    MissingItems,
    /// The caller has a reply already.
    Nothing,
}

enum JoinRejection {
    Refused(String),
    VerifyHolder { holder: SocketAddr, expected: ExchangeReply, refusal: String },
}

impl GossipCore {
    /// Request that joins this member to the pool of the one at `address`. If both are in one large pool already it is a
    /// pull: members that start together join several others each, and repeat that while those are too busy to reply.
    pub(crate) fn join_request(&self, now: Instant, reason: JoinReason, address: SocketAddr) -> ExchangeRequest {
        let is_member = self.is_large() && self.foca_member(address).is_some_and(|it| it.state() != State::Down);
        let state = if is_member { self.pull_state(now) } else { self.push_pull_state(now) };
        ExchangeRequest::PushPull { join: Some(reason), state }
    }

    /// Starts a gossip round, and returns a request that delivers this member's record to one other member.
    pub(crate) fn spread_own_record(&mut self, now: Instant) -> ExchangeRequest {
        self.gossip();
        self.flush_effects(now);
        ExchangeRequest::PushPull { join: None, state: self.pull_state(now) }
    }

    /// Handles a request of another member.
    pub(crate) fn handle_request(
        &mut self,
        now: Instant,
        request: ExchangeRequest,
        content: ReplyContent,
    ) -> RequestOutcome {
        self.table.lock().set_now(now);
        self.observe_inbound(now);
        if self.is_leaving() && !matches!(request, ExchangeRequest::Identify) {
            return RequestOutcome::Reply(ExchangeReply::Refused(format!("{} is leaving", self.settings.name)));
        }
        match request {
            ExchangeRequest::PushPull { join, state } => self.handle_push_pull(now, join, state, None, content),
            ExchangeRequest::Pull { state, sketch } => self.handle_push_pull(now, None, state, Some(sketch), content),
            ExchangeRequest::TcpPing { asker, suspicion, ping } => {
                RequestOutcome::Reply(self.handle_tcp_ping(now, asker, suspicion, &ping))
            }
            // Its former cluster would keep it in the catalog.
            ExchangeRequest::Identify if self.awaits_first_join() => {
                RequestOutcome::Reply(ExchangeReply::Refused("it waits for the agents of its retry_join".to_owned()))
            }
            ExchangeRequest::Identify => RequestOutcome::Reply(self.identity_reply()),
            ExchangeRequest::ReadTag(key) => {
                let value = self.table.lock().own().tags().get_by_text(&key).unwrap_or_default().to_owned();
                RequestOutcome::Reply(ExchangeReply::Tag(value))
            }
            ExchangeRequest::Keyring { .. } | ExchangeRequest::DescribeSecurity => {
                RequestOutcome::Reply(ExchangeReply::Refused("this member cannot answer that".to_owned()))
            }
        }
    }

    /// Handles the reply of `from` to a [`CoreOutput::Request`] or a [`GossipCore::join_request`].
    pub(crate) fn on_reply(&mut self, now: Instant, from: SocketAddr, reply: ExchangeReply) {
        self.table.lock().set_now(now);
        if self.has_left() {
            return;
        }
        match reply {
            ExchangeReply::PushPull(state) => {
                // Members that this one did not know are known to the pool it joins, but not to the members it knew
                // before.
                let has_others = self.foca.num_members() > 0;
                if has_others {
                    self.pulls.expect_differences(state.members.len() + state.records.len());
                }
                self.merge_state(now, from, state, has_others);
            }
            ExchangeReply::TcpAck { member, packets } => {
                let from_identity = *member.id();
                self.observe_tcp_ack(now);
                self.acquit(from_identity);
                let result = self.foca.apply_many(std::iter::once(member), true, &mut self.effects);
                self.log_foca_error(result);
                let was_unacked = self.effects.unacked_ping(&from_identity).is_some();
                for packet in packets {
                    self.handle_foca_data(now, &packet);
                }
                if was_unacked && self.effects.unacked_ping(&from_identity).is_none() {
                    let name = self.name_at(from);
                    pool_log!(
                        self.settings.pool,
                        debug,
                        "{name} responds over TCP but not over UDP: packets are lost or blocked"
                    );
                }
            }
            ExchangeReply::SketchTooSmall(capacity) => self.pull(now, from, capacity.checked_mul(SKETCH_GROWTH)),
            ExchangeReply::Refused(reason) => pool_log!(self.settings.pool, debug, "{from} refused: {reason}"),
            ExchangeReply::Identity { .. }
            | ExchangeReply::Keyring(_)
            | ExchangeReply::Security(_)
            | ExchangeReply::Tag(_) => {}
        }
        self.flush_effects(now);
    }

    /// Probes a member over TCP. The request has the local view of that member, so that it can refute a suspicion.
    pub(super) fn tcp_ping(&mut self, to: SocketAddr, ping: Vec<u8>) {
        let Some(suspicion) = self.foca_member(to).cloned() else { return };
        let asker = self.own_member();
        let request = ExchangeRequest::TcpPing { asker, suspicion, ping };
        self.outputs.push(CoreOutput::Request { to, request, deadline: Duration::from_secs(5) });
    }

    fn handle_push_pull(
        &mut self,
        now: Instant,
        join: Option<JoinReason>,
        state: PushPullState,
        sketch: Option<StateSketch>,
        content: ReplyContent,
    ) -> RequestOutcome {
        let Some((sender, record)) = state.sender() else {
            return RequestOutcome::Reply(ExchangeReply::Refused("it does not report its identity".to_owned()));
        };
        // A member that contacts itself learns nothing.
        if sender.address() == self.settings.advertise && sender.started == self.foca.identity().started {
            return RequestOutcome::Reply(ExchangeReply::PushPull(self.push_pull_state(now)));
        }
        if let Some(reason) = self.refusal_of_pool(join, record, &state) {
            return RequestOutcome::Reply(ExchangeReply::Refused(reason));
        }
        // The statuses decide, even if the pool is large and they are not published yet.
        if join.is_some() && self.table.lock().has_rival(record) {
            self.refresh_members(now);
        }
        if join.is_some()
            && let Some(rejection) = self.check_join(record)
        {
            return match rejection {
                JoinRejection::Refused(reason) => RequestOutcome::Reply(ExchangeReply::Refused(reason)),
                JoinRejection::VerifyHolder { holder, expected, refusal } => {
                    let request = Box::new(ExchangeRequest::PushPull { join, state });
                    RequestOutcome::VerifyHolder { holder, expected, refusal, request }
                }
            };
        }
        let reply = match content {
            ReplyContent::MissingItems => self.reply_to_pull(now, &state.known, sketch),
            ReplyContent::Nothing => ExchangeReply::PushPull(PushPullState::default()),
        };
        self.merge_state(now, sender.address(), state, true);
        RequestOutcome::Reply(reply)
    }

    /// Checks whether a joining member claims the address, name or id of another one.
    fn check_join(&self, record: &MemberRecord) -> Option<JoinRejection> {
        if record.address == self.settings.advertise {
            let own = &self.settings.name;
            return Some(JoinRejection::Refused(format!(
                "{} is the address of '{own}', which is alive and was asked to admit '{}'",
                record.address,
                record.name()
            )));
        }
        let table = self.table.lock();
        let conflict = table.conflict_of(record)?;
        let holder = conflict.holder;
        let refusal = conflict.refusal();
        let Some(entry) = table.entry(holder) else {
            return Some(JoinRejection::Refused(refusal));
        };
        let expected =
            ExchangeReply::Identity { name: entry.record.name().to_owned(), id: entry.record.node_id.clone() };
        Some(JoinRejection::VerifyHolder { holder, expected, refusal })
    }

    fn handle_tcp_ping(
        &mut self,
        now: Instant,
        asker: foca::Member<MemberIdentity>,
        suspicion: foca::Member<MemberIdentity>,
        ping: &[u8],
    ) -> ExchangeReply {
        if suspicion.id().started != self.started() && !self.admits_prober(*asker.id()) {
            return ExchangeReply::Refused("another process has this address".to_owned());
        }
        let to = asker.id().address();
        let result = self.foca.apply_many([asker, suspicion].into_iter(), true, &mut self.effects);
        self.log_foca_error(result);
        self.flush_effects(now);
        let before = self.outputs.len();
        if !ping.is_empty() {
            self.handle_foca_data(now, ping);
        }
        let mut packets = Vec::new();
        let new_outputs = self.outputs.split_off(before);
        for output in new_outputs {
            match output {
                CoreOutput::Datagram { to: target, payload } if target == to => packets.push(payload),
                other => self.outputs.push(other),
            }
        }
        ExchangeReply::TcpAck { member: self.own_member(), packets }
    }

    fn identity_reply(&self) -> ExchangeReply {
        ExchangeReply::Identity { name: self.settings.name.clone(), id: self.settings.node_id.clone() }
    }

    /// Merges the state of another member. With `spread`, updates are broadcast, unless there are too many.
    fn merge_state(&mut self, now: Instant, from: SocketAddr, mut state: PushPullState, spread: bool) {
        let own = self.settings.advertise;
        self.drop_unconfirmed(&mut state);
        let PushPullState { mut members, records, events, .. } = state;
        self.merge_events(now, events);
        let repeats = spread && self.repeats_news(now);
        let mut news = 0;
        for record in records {
            let is_news = record.address != own && !self.table.lock().is_known(&record);
            news += usize::from(is_news);
            if is_news && repeats && news <= MAX_INFLIGHT_RECORDS {
                self.relay(now, false, |core| {
                    core.broadcast_record(record);
                    Ok(())
                });
            } else {
                self.table.lock().merge_record(record);
            }
        }
        self.screen_state(now, from, &mut members);
        for (member, seconds) in members.iter().filter(|(member, _)| member.state() == State::Down) {
            if let Some(since) = now.checked_sub(Duration::from_secs(u64::from(*seconds))) {
                self.table.lock().set_since(member.id().address(), since);
            }
        }
        if let Some(started) =
            members.iter().map(|(member, _)| member.id()).filter(|it| it.address() == own).map(|it| it.started).max()
            && started > self.foca.identity().started
        {
            self.advance_start(started);
        }
        for member in self.unknown_liveness(members) {
            let spread = spread && self.repeats_news(now);
            self.relay(now, false, |core| core.foca.apply_many(std::iter::once(member), spread, &mut core.effects));
        }
        if spread {
            self.count_new_records(now, news);
        }
        self.evict_unknown_members();
        self.flush_effects(now);
    }

    /// The members of another one's state that foca does not know as they are. foca searches its whole list for each
    /// member that it is given.
    fn unknown_liveness(&self, members: Vec<(foca::Member<MemberIdentity>, u32)>) -> Vec<foca::Member<MemberIdentity>> {
        let members = members.into_iter().map(|(member, _)| member);
        if members.len() <= FEW_MEMBERS {
            return members.collect();
        }
        let known: HashSet<Fingerprint> = self.foca.iter_membership_state().map(fingerprint::of_liveness).collect();
        members.filter(|it| it.state() != State::Alive || !known.contains(&fingerprint::of_liveness(it))).collect()
    }

    /// Drops the members without a record, which may be made up; real ones are seen again. Also drops those that have been
    /// gone for longer than they are remembered, so that they are not added again.
    fn drop_unconfirmed(&self, state: &mut PushPullState) {
        let table = self.table.lock();
        let received: HashMap<SocketAddr, &MemberRecord> = state.records.iter().map(|it| (it.address, &**it)).collect();
        let mut expired = HashSet::new();
        state.members.retain(|(member, seconds)| {
            let address = member.id().address();
            let Some(record) = received.get(&address).copied().or_else(|| Some(&*table.entry(address)?.record)) else {
                return address == self.settings.advertise;
            };
            let time_gone = Duration::from_secs(u64::from(*seconds));
            let is_reaped_early =
                || table.entry(address).is_none() && self.early_reaping.covers(record, time_gone, table.now());
            let is_overdue =
                || time_gone >= self.settings.reap_timeouts.of(record) && self.foca_member(address).is_none();
            let is_expired = member.state() == State::Down && (is_reaped_early() || is_overdue());
            if is_expired {
                expired.insert(address);
            }
            !is_expired
        });
        drop(received);
        state.records.retain(|record| !expired.contains(&record.address));
    }
}
