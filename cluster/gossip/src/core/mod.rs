//! A pool member as a pure state machine: datagrams, replies, time and commands in; datagrams, requests and member
//! lists out. It knows no socket. Time is an argument, and the random generator is given at the start.
//!
//! ```text
//!   datagram ─┐                ┌─► datagrams
//!   time ─────┼─► foca, table ─┼─► requests over TCP
//!   reply ────┤                └─► member list, user events
//!   command ──┘
//! ```
//!
//! The driver calls [`GossipCore::on_timer`] at [`GossipCore::next_due`], and [`GossipCore::take_outputs`] after every
//! call.

mod accusations;
mod catch_up;
mod coordinates;
mod direct;
mod effects;
mod events;
mod exchange_handler;
mod leave;
mod local_state;
mod logging;
mod pace;
mod periodic;
mod reachability;
mod strangers;
mod suspicions;

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use foca::{Foca, Header, Message, State};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::time::Instant;
use usher_model::coordinate::CoordinateEstimator;

#[cfg(feature = "emulation")]
pub(super) use self::catch_up::SERVER_PULLS;
pub use self::coordinates::PoolCoordinates;
pub(super) use self::exchange_handler::{ReplyContent, RequestOutcome};
use self::{
    accusations::PendingAccusations, catch_up::PullSchedule, effects::FocaEffects, leave::LeaveProgress,
    pace::GossipPace, reachability::ReachabilityState,
};
use super::{
    GossipPool,
    admission::PoolAdmission,
    awareness::{HealthAwareness, LATE},
    broadcast_handler::GossipBroadcastHandler,
    datagram::{Datagram, DatagramCodec},
    departed::{DepartedLimits, EarlyReaping},
    event_buffer::SharedUserEventBuffer,
    exchange::ExchangeRequest,
    identity::MemberIdentity,
    leave_guard::LeaveGuard,
    name_registry::NameRegistry,
    record::{LeaveIntent, MemberRecord},
    server_signature::ServerSigner,
    table::{MAX_MEMBERS, ReapTimeouts, SharedMemberTable},
    timers::{TimerQueue, TimerTask},
    timing::{self, GossipTuning, PoolTiming, foca_config},
};
use crate::{
    event::SignedEvent,
    membership::{MAX_BROADCAST_BYTES, MemberList, MemberStatus, MemberTags},
};

/// Identity and settings of the member.
#[derive(Clone, Debug)]
pub(super) struct CoreSettings {
    pub(super) pool: GossipPool,
    pub(super) tuning: GossipTuning,
    pub(super) name: String,
    pub(super) node_id: String,
    pub(super) advertise: SocketAddr,
    pub(super) tags: MemberTags,
    /// Start time of this process, as in [`MemberIdentity`].
    pub(super) started: u64,
    pub(super) reap_timeouts: ReapTimeouts,
    pub(super) departed_limits: DepartedLimits,
    /// Bytes of each datagram that the envelope takes.
    pub(super) overhead: usize,
    /// Owners of member names.
    pub(super) names: NameRegistry,
    /// Decides whether members have left.
    pub(super) leave_guard: LeaveGuard,
    pub(super) admission: PoolAdmission,
    /// Whether this member has never been in a pool with its entries of `retry_join`.
    pub(super) has_new_join_entries: bool,
}

/// Action for the driver.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum CoreOutput {
    Datagram {
        to: SocketAddr,
        payload: Vec<u8>,
    },
    /// Send a request over TCP, and pass the reply to [`GossipCore::on_reply`].
    Request {
        to: SocketAddr,
        request: ExchangeRequest,
        deadline: Duration,
    },
    Members(Arc<MemberList>),
    /// Deliver a user event on this agent.
    Event(SignedEvent),
    Left,
}

/// The reason why a member was not marked as left.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForceLeaveError {
    /// Consul's clients match the text.
    #[error("agent: No node found with name '{0}'")]
    UnknownMember(String),
    #[error("this agent has stopped")]
    Stopped,
}

/// State of one pool member.
pub(super) struct GossipCore {
    settings: CoreSettings,
    timing: PoolTiming,
    foca: Foca<MemberIdentity, DatagramCodec, StdRng, GossipBroadcastHandler>,
    table: SharedMemberTable,
    events: SharedUserEventBuffer,
    /// Whether [`TimerTask::RelayEvents`] is scheduled.
    relay_scheduled: bool,
    /// Whether [`TimerTask::DeliverEvents`] is scheduled.
    delivery_scheduled: bool,
    timers: TimerQueue,
    awareness: HealthAwareness,
    rng: StdRng,
    effects: FocaEffects,
    outputs: Vec<CoreOutput>,
    members: Arc<MemberList>,
    /// Time from which on changes may be published.
    next_refresh: Instant,
    /// Whether [`TimerTask::RefreshMembers`] is scheduled.
    refresh_scheduled: bool,
    pulls: PullSchedule,
    pace: GossipPace,
    /// The next gossip round with its earliest time. It is scheduled only when there is something to send.
    next_round: Option<(foca::Timer<MemberIdentity>, Instant)>,
    /// Members suspected by this one, with their incarnation at that time.
    suspects: Vec<(MemberIdentity, foca::Incarnation)>,
    accusations: PendingAccusations,
    reachability: ReachabilityState,
    codec: DatagramCodec,
    /// Network coordinates of this member and of those it has probed.
    coordinates: CoordinateEstimator<SocketAddr>,
    /// foca's timers of these suspicions, as long as they may be shortened.
    suspicion_timers: BTreeMap<SocketAddr, foca::Timer<MemberIdentity>>,
    /// The member that last refused a connection without being a suspect, and when.
    last_refusal: Option<(SocketAddr, Instant)>,
    early_reaping: EarlyReaping,
    leave: Option<LeaveProgress>,
    /// Whether all timers were just postponed. Never twice in a row, or a host that is always late would do nothing.
    just_postponed: bool,
    /// Whether it was logged that another process uses this address.
    logged_duplicate_address: bool,
}

impl GossipCore {
    pub(super) fn new(settings: CoreSettings, mut rng: StdRng, now: Instant) -> Self {
        let name = settings.name.clone();
        let node_id = settings.node_id.clone();
        let tags = settings.tags.clone();
        let own = MemberRecord::new(settings.advertise, settings.started, name, node_id, tags);
        let table = SharedMemberTable::new(own, now);
        table.lock().set_name_registry(settings.names.clone());
        table.lock().set_leave_guard(settings.leave_guard.clone());
        let events = SharedUserEventBuffer::new(now);
        let codec = DatagramCodec::default();
        let foca = Foca::with_custom_broadcast(
            MemberIdentity::new(settings.advertise, settings.started),
            foca_config(settings.pool, settings.tuning, 1, settings.overhead),
            rng.fork(),
            codec.clone(),
            GossipBroadcastHandler::new(table.clone(), events.clone()),
        );
        let members = table.lock().refresh(std::iter::empty()).added.into_iter().collect();
        let timing = PoolTiming::of(settings.pool);
        let mut timers = TimerQueue::default();
        timers.schedule(now + timing.repair.mul_f64(rng.random_range(0.1..1.0)), TimerTask::Repair);
        timers.schedule(now + timing.probe_failed, TimerTask::ProbeFailed);
        timers.schedule(now + timing.reap, TimerTask::Reap);
        Self {
            settings,
            timing,
            foca,
            table,
            events,
            relay_scheduled: false,
            delivery_scheduled: false,
            timers,
            awareness: HealthAwareness::default(),
            rng,
            effects: FocaEffects::default(),
            outputs: Vec::new(),
            members: Arc::new(members),
            next_refresh: now,
            refresh_scheduled: false,
            pulls: PullSchedule::default(),
            pace: GossipPace::default(),
            next_round: None,
            suspects: Vec::new(),
            accusations: PendingAccusations::default(),
            reachability: ReachabilityState::default(),
            codec,
            coordinates: CoordinateEstimator::default(),
            suspicion_timers: BTreeMap::new(),
            last_refusal: None,
            early_reaping: EarlyReaping::default(),
            leave: None,
            just_postponed: false,
            logged_duplicate_address: false,
        }
    }

    /// All known members, this one included, ordered by name.
    pub(super) fn members(&self) -> &Arc<MemberList> {
        &self.members
    }

    /// Local health score, and number of current suspicions.
    #[cfg(test)]
    pub(super) fn awareness_and_suspects(&self) -> (HealthAwareness, usize) {
        (self.awareness, self.suspects.len())
    }

    /// Number of members that foca knows.
    #[cfg(test)]
    pub(super) fn foca_member_count(&self) -> usize {
        self.foca.iter_membership_state().len()
    }

    /// Number of updates and broadcasts that wait for transmission.
    pub(super) fn backlog(&self) -> usize {
        self.foca.updates_backlog() + self.foca.custom_broadcast_backlog()
    }

    /// Time at which [`GossipCore::on_timer`] has to be called.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.timers.next_due()
    }

    /// Takes the actions since the last call.
    pub(super) fn take_outputs(&mut self) -> Vec<CoreOutput> {
        std::mem::take(&mut self.outputs)
    }

    /// Runs the tasks that are due. A member that runs late must not judge others by messages it may have missed: it
    /// postpones all timers by its delay, so that the datagrams waiting in its socket are read first.
    pub(super) fn on_timer(&mut self, now: Instant) {
        let late = self.next_due().map_or(Duration::ZERO, |due| now.saturating_duration_since(due));
        if late >= LATE && !self.just_postponed {
            self.just_postponed = true;
            self.awareness.was_late(late);
            pool_log!(
                self.settings.pool,
                debug,
                "gossip runs {late:?} late; local health is {}",
                self.awareness.score()
            );
            self.timers.postpone(late);
            return;
        }
        self.just_postponed = false;
        self.table.lock().set_now(now);
        while let Some(task) = self.timers.take_due(now) {
            self.run_task(now, task);
            self.flush_effects(now);
        }
    }

    /// Handles a datagram without its envelope. If it is an ack, returns the address of its sender.
    pub(super) fn on_datagram(&mut self, now: Instant, payload: &[u8]) -> Option<SocketAddr> {
        self.observe_inbound(now);
        let header = self.handle_foca_data(now, payload);
        self.observe_round_trip(now);
        header.filter(|header| matches!(header.message, Message::Ack(_))).map(|header| header.src.address())
    }

    /// Handles a message of foca, received by UDP or TCP. Returns its header, unless it is dropped.
    fn handle_foca_data(&mut self, now: Instant, payload: &[u8]) -> Option<Header<MemberIdentity>> {
        if self.has_left() {
            return None;
        }
        self.effects.acknowledged = false;
        self.table.lock().set_now(now);
        let datagram = match Datagram::decode(payload) {
            Ok(datagram) if self.admits_datagram(&datagram.header) => datagram,
            Ok(_) => return None,
            Err(error) => {
                self.log_foca_error(Err(foca::Error::Decode(error.into())));
                return None;
            }
        };
        let accused = self.screen_datagram(now, &datagram);
        self.codec.withhold_verdicts(accused);
        self.relay(now, self.is_urgent(&datagram), |core| core.foca.handle_data(payload, &mut core.effects));
        // foca insists on this timer, which does nothing after an ack: no need to wake up for it.
        if self.effects.acknowledged
            && let Some(task) = self.timers.take_indirect_probe()
        {
            self.run_task(now, task);
        }
        self.evict_unknown_members();
        self.process_new_events(now);
        self.flush_effects(now);
        Some(datagram.header)
    }

    /// Replaces the advertised tags.
    pub(super) fn set_tags(&mut self, now: Instant, mut tags: MemberTags) {
        self.table.lock().set_now(now);
        self.reachability.apply_to(&mut tags);
        if self.table.lock().own().tags() == &tags {
            return;
        }
        self.table.lock().change_own(|own| own.set_tags(tags));
        self.broadcast_own_record();
        self.flush_effects(now);
    }

    /// Start time of this member's process, as others know it.
    pub(super) fn started(&self) -> u64 {
        self.foca.identity().started
    }

    /// Whether the member at `address` was removed, and not only reaped.
    pub(super) fn is_pruned(&self, address: SocketAddr) -> bool {
        let table = self.table.lock();
        table
            .entry(address)
            .is_some_and(|it| it.status == MemberStatus::None && it.record.leave_intent == LeaveIntent::Pruned)
    }

    /// Marks a failed member as left, or with `prune` as removed, in the whole pool. A server signs that in a cluster with
    /// access control.
    pub(super) fn force_leave(
        &mut self,
        now: Instant,
        name: &str,
        prune: bool,
        signer: Option<&ServerSigner>,
    ) -> Result<(), ForceLeaveError> {
        if name == self.settings.name {
            return Ok(());
        }
        self.table.lock().set_now(now);
        let record = self.table.lock().named(name).map(|entry| entry.record.clone());
        let Some(record) = record else {
            return Err(ForceLeaveError::UnknownMember(name.to_owned()));
        };
        let leave_intent = if prune { LeaveIntent::Pruned } else { LeaveIntent::Left };
        let mut record = MemberRecord { leave_intent: record.leave_intent.max(leave_intent), ..(*record).clone() };
        if let Some(signature) = signer.and_then(|it| it.sign_leave(record.name(), &record.node_id, record.started)) {
            record.confirm_leave(signature);
            // It takes the place of a record without a signature that says the same.
            record.version = record.version.saturating_add(1);
        }
        self.broadcast_record(Arc::new(record));
        self.gossip();
        self.flush_effects(now);
        Ok(())
    }

    /// Marks a member as down that did not confirm its identity when another one claimed it.
    pub(super) fn declare_down(&mut self, now: Instant, address: SocketAddr) {
        self.table.lock().set_now(now);
        let down = self.foca_member(address).map(|it| foca::Member::new(*it.id(), it.incarnation(), State::Down));
        if let Some(down) = down {
            let result = self.foca.apply_many(std::iter::once(down), true, &mut self.effects);
            self.log_foca_error(result);
            self.gossip();
        }
        self.flush_effects(now);
    }

    fn run_task(&mut self, now: Instant, task: TimerTask) {
        match task {
            TimerTask::Foca(timer) => self.run_foca_timer(timer),
            TimerTask::Repair => {
                self.timers
                    .schedule(now + self.timing.repair.mul_f64(self.rng.random_range(0.9..1.1)), TimerTask::Repair);
                self.pull_from_any(now);
            }
            TimerTask::ProbeFailed => {
                self.timers.schedule(now + self.timing.probe_failed, TimerTask::ProbeFailed);
                self.probe_failed_members();
            }
            // The list is published when the effects of these tasks are applied.
            TimerTask::RefreshMembers => self.refresh_scheduled = false,
            TimerTask::EndGrace => {}
            TimerTask::Pull => self.pull_if_due(now),
            TimerTask::Reap => {
                self.timers.schedule(now + self.timing.reap, TimerTask::Reap);
                self.reap();
                self.prune_returns(now);
            }
            TimerTask::Leave => self.leave_step(now),
            TimerTask::CheckAccusations => self.check_accusations(now),
            TimerTask::CallSuspect { verdict, waited, limit } => self.call_suspect(now, verdict, waited, limit),
            TimerTask::RelayEvents => self.relay_events(now),
            TimerTask::DeliverEvents => self.deliver_delayed_events(now),
        }
    }

    fn run_foca_timer(&mut self, timer: foca::Timer<MemberIdentity>) {
        if self.has_left() {
            return;
        }
        let is_probe = matches!(timer, foca::Timer::ProbeRandomMember(_));
        if let foca::Timer::SendIndirectProbe { probed_id, .. } = &timer
            && let Some(ping) = self.effects.unacked_ping(probed_id).map(<[u8]>::to_vec)
        {
            self.tcp_ping(probed_id.address(), ping);
        }
        let was_probing = self.effects.probe.is_some();
        let suspect = self.suspect_of(&timer);
        let result = self.foca.handle_timer(timer, &mut self.effects);
        self.log_foca_error(result);
        let judged = suspect.and_then(|it| self.foca_member(it.id().address()).cloned());
        if let Some(verdict) = judged.filter(|it| it.state() == State::Down) {
            self.tell_servers(&[verdict], &[]);
        }
        if is_probe {
            self.review_suspicions();
            match self.effects.failed_probe.take() {
                Some(failed_probe) => self.suspect(failed_probe),
                None if was_probing => self.awareness.probe_answered(),
                None => {}
            }
        }
    }

    /// foca stores every member it hears of, and anybody can make up members. Above the limit, those without a record
    /// go.
    fn evict_unknown_members(&mut self) {
        if self.foca.iter_membership_state().len() <= MAX_MEMBERS {
            return;
        }
        let unknown: Vec<MemberIdentity> = {
            let table = self.table.lock();
            let all = self.foca.iter_membership_state().map(|it| *it.id());
            all.filter(|it| table.entry(it.address()).is_none()).collect()
        };
        let down = unknown.iter().map(|it| foca::Member::down(*it));
        let result = self.foca.apply_many(down, false, &mut self.effects);
        self.log_foca_error(result);
        unknown.into_iter().for_each(|identity| self.forget(identity));
    }

    /// Applies the effects that foca requested, and updates the member list if it changed.
    fn flush_effects(&mut self, now: Instant) {
        // Refuting a claim may cause further effects. They are few: the first refutation already exceeds the disputed
        // version or start time.
        for _ in 0..4 {
            self.apply_effects(now);
            if !self.refute_claims() {
                break;
            }
        }
        self.apply_effects(now);
        if self.effects.changed || self.table.lock().has_changed() {
            if now >= self.next_refresh {
                self.refresh_members(now);
            } else if !std::mem::replace(&mut self.refresh_scheduled, true) {
                self.timers.schedule(self.next_refresh, TimerTask::RefreshMembers);
            }
        }
        self.review_pulls(now);
    }

    fn apply_effects(&mut self, now: Instant) {
        for address in std::mem::take(&mut self.effects.returned) {
            self.record_return(now, address);
        }
        for (timer, after) in std::mem::take(&mut self.effects.timers) {
            use foca::Timer::{ChangeSuspectToDown, PeriodicGossip, ProbeRandomMember, SendIndirectProbe};
            let after = match timer {
                ProbeRandomMember(_) | SendIndirectProbe { .. } | ChangeSuspectToDown { .. } => {
                    self.probe_time(now, after)
                }
                PeriodicGossip(_) => {
                    self.next_round = Some((timer, self.book_round(now, after)));
                    continue;
                }
                _ => after,
            };
            if let ChangeSuspectToDown { .. } = timer {
                self.await_verdict(now, timer.clone(), after);
            }
            self.timers.schedule(now + after, TimerTask::Foca(timer));
        }
        if self.backlog() > 0
            && let Some((timer, earliest)) = self.next_round.take()
        {
            self.timers.schedule(earliest.max(now), TimerTask::Foca(timer));
        }
        for (to, payload) in self.effects.sends.drain(..) {
            self.outputs.push(CoreOutput::Datagram { to: to.address(), payload });
        }
        if let Some(probe) = &mut self.effects.probe {
            probe.sent.get_or_insert(now);
        }
    }

    /// Publishes changes of members. The next ones wait for a moment that is longer in a large pool, so that the work
    /// stays small while many members come or go.
    fn refresh_members(&mut self, now: Instant) {
        self.effects.changed = false;
        let changes = self.table.lock().refresh(self.foca.iter_membership_state());
        changes.grace_ends.iter().for_each(|end| self.timers.schedule(*end, TimerTask::EndGrace));
        changes.conflicts.iter().for_each(|conflict| self.log_conflict(conflict));
        let duplicates = self.table.lock().duplicates();
        if !changes.added.is_empty() || !changes.removed.is_empty() || duplicates != self.members.duplicates() {
            changes.added.iter().for_each(|member| self.log_change(member));
            self.count_changes(now, changes.added.len());
            self.count_arrivals(now, changes.added.iter().filter(|it| it.status == MemberStatus::Alive).count());
            let members = self.members.with_changes(&changes.removed, &changes.added);
            self.members = Arc::new(members.with_duplicates(duplicates));
            self.outputs.push(CoreOutput::Members(self.members.clone()));
        }
        self.next_refresh = now + timing::refresh_pause(self.foca.num_members() + 1, self.is_server());
        let result = self.foca.set_config(self.foca_config());
        self.log_foca_error(result);
    }

    fn is_server(&self) -> bool {
        self.table.lock().own().alive.is_server()
    }

    /// Whether the pool is so large that updates may exceed what datagrams carry.
    fn is_large(&self) -> bool {
        self.foca.num_members() > timing::SMALL_POOL
    }

    /// foca's settings for the current size of the pool.
    fn foca_config(&self) -> foca::Config {
        foca_config(self.settings.pool, self.settings.tuning, self.foca.num_members() + 1, self.settings.overhead)
    }

    /// Refutes false claims of other members about this one. Returns whether there were any.
    fn refute_claims(&mut self) -> bool {
        let (disputed, later_start) = {
            let mut table = self.table.lock();
            (table.take_disputed(), table.take_later_start())
        };
        if let Some(version) = disputed {
            self.table.lock().change_own(|own| own.version = own.version.max(version));
            pool_log!(self.settings.pool, info, "other members report that this member has left: refuted");
            self.broadcast_own_record();
            self.gossip();
        }
        if let Some(started) = later_start {
            self.advance_start(started);
        }
        disputed.is_some() || later_start.is_some()
    }

    /// Handles a later start time that others remember for this address, from a clock that was ahead: moves this
    /// member's start time beyond it.
    fn advance_start(&mut self, started: u64) {
        let own = *self.foca.identity();
        if started < own.started {
            return;
        }
        let identity = MemberIdentity::new(own.address(), started.saturating_add(1));
        self.table.lock().change_own(|own| own.started = identity.started);
        let result = self.foca.change_identity(identity, &mut self.effects);
        self.log_foca_error(result);
        self.effects.incarnation = 0;
        self.broadcast_own_record();
    }

    /// Broadcasts this member's own record.
    fn broadcast_own_record(&mut self) {
        let bytes = self.table.lock().own().encode();
        self.broadcast(&bytes);
        self.tell_servers(&[], &[bytes]);
    }

    /// Merges a record, and broadcasts it if it is new.
    pub(super) fn broadcast_record(&mut self, record: Arc<MemberRecord>) {
        let bytes = record.encode();
        if bytes.len() > MAX_BROADCAST_BYTES {
            self.table.lock().merge_record(record);
            return;
        }
        self.broadcast(&bytes);
    }

    fn broadcast(&mut self, bytes: &[u8]) {
        if bytes.len() > MAX_BROADCAST_BYTES {
            return;
        }
        let result = self.foca.add_broadcast(bytes).map(|_new| ());
        self.log_foca_error(result);
    }

    fn gossip(&mut self) {
        let result = self.foca.gossip(&mut self.effects);
        self.log_foca_error(result);
    }

    /// foca's entry of the member at `address`.
    fn foca_member(&self, address: SocketAddr) -> Option<&foca::Member<MemberIdentity>> {
        self.foca.iter_membership_state().find(|it| it.id().address() == address)
    }
}
