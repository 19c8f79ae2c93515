//! Timers of the leader: expiry of sessions and of leased instances that are not renewed, and of lock delays. Pure.
//!
//! ```text
//!   catalog ─► observe: additions and removals ─► expire ─► commands
//!   client ─► renew ─┘
//! ```
//!
//! A new leader does not know the last renewals, so every timer starts again with its full time: after a change of
//! leaders sessions and instances may live longer, but never expire early.

use std::{collections::HashSet, sync::Arc, time::Duration};

use imbl::{OrdMap, ordmap::DiffItem};
use tokio::time::Instant;
use usher_catalog::{
    CatalogState,
    command::{Command, Deregistration},
    lease,
    session::{LockDelay, Session, SessionChange},
    transaction::TxnOp,
};
use usher_model::{AnyCase, Check, FoldedName};
use usher_platform::deadline_queue::DeadlineQueue;
use uuid::Uuid;

use super::lease_timers::LeaseTimers;
use crate::liveness::hold_back::{HoldBackOptions, HoldChange};

/// Multiple of its TTL that a session lives without a renewal, as in Consul: clients renew at half the TTL or later.
const TTL_MULTIPLIER: u32 = 2;
/// Sessions and instances expired, and lock delays ended, at once.
const BATCH: usize = 256;

/// Timers for the records of the catalog.
#[derive(Debug, Default)]
pub(super) struct ExpirationTimers {
    sessions: OrdMap<Uuid, Arc<Session>>,
    delays: OrdMap<Arc<str>, LockDelay>,
    session_ends: DeadlineQueue<Uuid>,
    delay_ends: DeadlineQueue<Arc<str>>,
    leases: LeaseTimers,
    /// The restart graces of the hosts whose agents have announced a stop.
    restarts: imbl::HashMap<FoldedName, Duration>,
    /// Sessions that a restart has extended since their last renewal.
    extended: HashSet<Uuid>,
}

/// The instance that a command of [`ExpirationTimers::expire`] removes, if it is the end of a lease.
pub(super) fn removed_instance(command: &Command) -> Option<&Deregistration> {
    let Command::Transaction(operations) = command else { return None };
    let TxnOp::Deregister(removal) = operations.last()? else { return None };
    Some(removal)
}

impl ExpirationTimers {
    pub(super) fn new(hold_back: HoldBackOptions) -> Self {
        Self { leases: LeaseTimers::new(hold_back), ..Self::default() }
    }

    /// Takes over changes of the catalog. New records get their full time from `now` on.
    pub(super) fn observe(&mut self, state: &CatalogState, now: Instant) {
        let sessions = state.session_table();
        let delays = state.lock_delays().clone();
        for item in std::mem::replace(&mut self.sessions, sessions.clone()).diff(sessions) {
            match item {
                DiffItem::Add(_, session) | DiffItem::Update { new: (_, session), .. } => self.start(session, now),
                DiffItem::Remove(id, _) => {
                    self.session_ends.remove(id);
                    self.extended.remove(id);
                }
            }
        }
        for item in self.delays.diff(&delays) {
            match item {
                DiffItem::Add(key, delay) | DiffItem::Update { new: (key, delay), .. } => {
                    self.delay_ends.set(key.clone(), now + delay.time);
                }
                DiffItem::Remove(key, _) => self.delay_ends.remove(key),
            }
        }
        self.delays = delays;
        self.leases.observe(state.leases(), now);
        // Nobody can renew a session while its agent restarts.
        if !self.restarts.ptr_eq(state.announced_stops()) {
            self.restarts = state.announced_stops().clone();
            self.sessions.clone().values().for_each(|session| self.extend_once(session));
        }
    }

    fn start(&mut self, session: &Session, now: Instant) {
        if !session.ttl_time.is_zero() {
            self.session_ends.set(session.id, now + session.ttl_time * TTL_MULTIPLIER);
            self.extended.remove(&session.id);
            self.extend_once(session);
        }
    }

    fn extend_once(&mut self, session: &Session) {
        if let (Some(grace), Some(end)) =
            (self.restarts.get(&AnyCase(&session.node)), self.session_ends.get(&session.id))
            && self.extended.insert(session.id)
        {
            self.session_ends.set(session.id, end + *grace);
        }
    }

    /// Renews a session; `None` if there is none, or its removal is being written.
    pub(super) fn renew_session(&mut self, id: &Uuid, now: Instant) -> Option<Arc<Session>> {
        let session = self.sessions.get(id).filter(|it| it.ttl_time.is_zero() || self.session_ends.get(id).is_some());
        session.cloned().inspect(|session| self.start(session, now))
    }

    /// Renews an instance's lease; `None` if there is none, or its removal is being written.
    pub(super) fn renew_lease(&mut self, node: &str, service_id: &str, now: Instant) -> Option<Arc<Check>> {
        self.leases.renew(&lease::instance_key(node, service_id), now)
    }

    /// Time of the next expiry.
    pub(super) fn next(&self, now: Instant) -> Option<Instant> {
        [self.session_ends.next_due(), self.delay_ends.next_due(), self.leases.next(now)].into_iter().flatten().min()
    }

    /// See [`LeaseTimers::review`]. Call it before [`Self::expire`].
    pub(super) fn review_leases(&mut self, holds_hosts: bool, now: Instant) -> Option<HoldChange> {
        self.leases.review(holds_hosts, now)
    }

    /// Describes the missing renewals, while leases are held because of them.
    pub(super) fn describe_held_leases(&self) -> Option<String> {
        self.leases.describe_held()
    }

    /// Postpones every timer, after a time in which this process stood still and nobody could renew.
    pub(super) fn postpone(&mut self, time: Duration) {
        self.postpone_renewals(time);
        self.delay_ends.postpone(time);
    }

    /// Postpones the ends of sessions and leases, after a time in which renewals could not arrive.
    pub(super) fn postpone_renewals(&mut self, time: Duration) {
        self.session_ends.postpone(time);
        self.leases.postpone(time);
    }

    /// Commands for the sessions, instances and lock delays that have expired, a limited number at once.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<Command> {
        let mut commands = Vec::new();
        while commands.len() < BATCH
            && let Some((_, id)) = self.session_ends.pop(now)
        {
            commands.push(Command::Session(SessionChange::Destroy(id)));
        }
        commands.extend(std::iter::from_fn(|| self.leases.expire()).take(BATCH - commands.len()));
        let mut keys = Vec::new();
        while keys.len() < BATCH
            && let Some((_, key)) = self.delay_ends.pop(now)
        {
            keys.extend(self.delays.get(&key).map(|delay| (key.clone(), delay.since)));
        }
        if !keys.is_empty() {
            commands.push(Command::Session(SessionChange::EndDelays(keys)));
        }
        commands
    }

    /// Sets the timers of a command that failed, so that it is repeated at `at`.
    pub(super) fn retry_at(&mut self, command: &Command, at: Instant) {
        match command {
            Command::Session(SessionChange::Destroy(id)) if self.sessions.contains_key(id) => {
                self.session_ends.set(*id, at);
            }
            Command::Session(SessionChange::EndDelays(keys)) => {
                let held = keys.iter().filter(|(key, _)| self.delays.contains_key(key));
                held.for_each(|(key, _)| self.delay_ends.set(key.clone(), at));
            }
            Command::Transaction(_) => {
                let Some(removal) = removed_instance(command) else { return };
                self.leases.retry_at(lease::instance_key(&removal.node, &removal.service_id), at);
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use usher_catalog::{
        ChangeSet,
        command::{Registration, StopNotice},
        kv::{KvOperation, KvVerb},
    };
    use usher_model::Service;

    use super::*;

    fn applied(state: &mut CatalogState, index: u64, command: Command) {
        state.apply(index, command, &mut ChangeSet::default()).unwrap();
    }

    fn session(id: u128, seconds: u64) -> Session {
        let ttl_time = Duration::from_secs(seconds);
        Session { id: Uuid::from_u128(id), node: "n".into(), ttl_time, lock_delay: ttl_time, ..Session::default() }
    }

    fn with_sessions() -> CatalogState {
        let mut state = CatalogState::default();
        let node = Registration { node: "n".into(), address: "10.0.0.1".into(), ..Registration::default() };
        applied(&mut state, 1, Command::Register(node));
        for (index, id, seconds) in [(2, 1, 10), (3, 2, 20), (4, 3, 0)] {
            applied(&mut state, index, Command::Session(SessionChange::Create(session(id, seconds))));
        }
        state
    }

    fn destroyed(id: u128) -> Command {
        Command::Session(SessionChange::Destroy(Uuid::from_u128(id)))
    }

    #[test]
    fn sessions_end_unless_they_are_renewed() {
        let (state, now) = (with_sessions(), Instant::now());
        let at = |seconds| now + Duration::from_secs(seconds);
        let mut timers = ExpirationTimers::default();
        timers.observe(&state, now);
        assert_eq!(timers.next(now), Some(at(20)));
        assert!(timers.renew_session(&Uuid::from_u128(1), at(15)).is_some());
        assert!(timers.renew_session(&Uuid::from_u128(3), at(15)).is_some(), "one without a TTL can be renewed");
        assert!(timers.renew_session(&Uuid::from_u128(9), at(15)).is_none());
        assert_eq!(timers.expire(at(34)), []);
        assert_eq!(timers.expire(at(35)), [destroyed(1)]);
        assert!(timers.renew_session(&Uuid::from_u128(1), at(35)).is_none(), "its end is being written");
        timers.retry_at(&destroyed(1), at(36));
        assert_eq!(timers.expire(at(36)), [destroyed(1)]);
        assert_eq!(timers.expire(at(40)), [destroyed(2)]);
        assert_eq!(timers.next(now), None);
    }

    #[test]
    fn removed_sessions_have_no_timer() {
        let (mut state, now) = (with_sessions(), Instant::now());
        let mut timers = ExpirationTimers::default();
        timers.observe(&state, now);
        applied(&mut state, 5, destroyed(1));
        timers.observe(&state, now + Duration::from_secs(1));
        timers.retry_at(&destroyed(1), now);
        assert_eq!(timers.next(now), Some(now + Duration::from_secs(40)));
        timers.postpone(Duration::from_secs(5));
        assert_eq!(timers.next(now), Some(now + Duration::from_secs(45)));
    }

    fn expire(timers: &mut ExpirationTimers, now: Instant) -> Vec<Command> {
        timers.review_leases(false, now);
        timers.expire(now)
    }

    #[test]
    fn instances_stay_as_long_as_they_are_renewed() {
        let (mut state, now) = (with_sessions(), Instant::now());
        let at = |seconds| now + Duration::from_secs(seconds);
        for (index, id) in [(5, "a"), (6, "B")] {
            let service = Service { id: id.into(), name: "web".into(), ..Service::default() };
            let checks = vec![lease::new_check(id, Duration::from_secs(90))];
            let node = Registration { node: "n".into(), skip_node_update: true, ..Registration::default() };
            applied(&mut state, index, Command::Register(Registration { service: Some(service), checks, ..node }));
        }
        let expired = |state: &CatalogState, id: &str| lease::expire(state.lease_of("n", id).unwrap());
        let mut timers = ExpirationTimers::default();
        timers.observe(&state, now);
        assert_eq!(expire(&mut timers, at(80)), [destroyed(1), destroyed(2)]);
        assert!(timers.renew_lease("N", "b", at(80)).is_some());
        assert!(timers.renew_lease("n", "c", at(80)).is_none());
        let removal = expired(&state, "a");
        assert_eq!(expire(&mut timers, at(90)), std::slice::from_ref(&removal));
        assert!(timers.renew_lease("n", "a", at(90)).is_none(), "it is being removed");
        timers.retry_at(&removal, at(91));
        assert_eq!(timers.next(now), Some(at(91)));
        applied(&mut state, 7, removal);
        timers.observe(&state, at(91));
        assert_eq!(timers.next(now), Some(at(170)));
        assert_eq!(expire(&mut timers, at(170)), [expired(&state, "B")]);
    }

    #[test]
    fn an_instance_that_registers_anew_while_it_is_removed_gets_its_full_time() {
        let (mut state, now) = (CatalogState::default(), Instant::now());
        let at = |seconds| now + Duration::from_secs(seconds);
        let register = |state: &mut CatalogState, index, output: &str| {
            let service = Service { id: "a".into(), name: "web".into(), ..Service::default() };
            let lease = Check { output: output.into(), ..lease::new_check("a", Duration::from_secs(90)) };
            let (node, address) = ("n".into(), "10.0.0.1".into());
            let registration = Registration { node, address, service: Some(service), ..Registration::default() };
            applied(state, index, Command::Register(Registration { checks: vec![lease], ..registration }));
        };
        let mut timers = ExpirationTimers::default();
        register(&mut state, 1, "first");
        timers.observe(&state, now);
        let removals = expire(&mut timers, at(90));
        register(&mut state, 2, "again");
        timers.observe(&state, at(91));
        assert_eq!(removals.len(), 1);
        timers.retry_at(&removals[0], at(92));
        assert_eq!(timers.next(now), Some(at(181)));
    }

    #[test]
    fn leases_are_held_while_sessions_end_and_get_their_full_time_afterwards() {
        let (mut state, now) = (with_sessions(), Instant::now());
        let at = |seconds| now + Duration::from_secs(seconds);
        let service = Some(Service { id: "a".into(), name: "web".into(), ..Service::default() });
        let checks = vec![lease::new_check("a", Duration::from_secs(90))];
        let node = Registration { node: "n".into(), skip_node_update: true, ..Registration::default() };
        applied(&mut state, 5, Command::Register(Registration { service, checks, ..node }));
        let mut timers = ExpirationTimers::default();
        timers.observe(&state, now);
        timers.review_leases(true, at(10));
        assert_eq!(timers.expire(at(500)), [destroyed(1), destroyed(2)]);
        timers.review_leases(false, at(500));
        assert_eq!(timers.next(now), Some(at(590)));
    }

    #[test]
    fn a_restart_of_its_host_extends_a_session_once() {
        let (mut state, now) = (with_sessions(), Instant::now());
        let at = |seconds| now + Duration::from_secs(seconds);
        let announced = StopNotice::Announced(Duration::from_secs(5));
        let mut timers = ExpirationTimers::default();
        timers.observe(&state, now);
        for (index, stop) in (5..).zip([announced, StopNotice::Ended, announced]) {
            let notice =
                Registration { node: "n".into(), skip_node_update: true, stop: Some(stop), ..Default::default() };
            applied(&mut state, index, Command::Register(notice));
            timers.observe(&state, now);
            assert_eq!(timers.next(now), Some(at(25)));
        }
        timers.renew_session(&Uuid::from_u128(1), at(1)).unwrap();
        assert_eq!(timers.next(now), Some(at(26)));
    }

    #[test]
    fn lock_delays_end() {
        let (mut state, now) = (with_sessions(), Instant::now());
        let lock = KvOperation {
            verb: KvVerb::Lock,
            key: "k".into(),
            session: Some(Uuid::from_u128(1)),
            ..KvOperation::default()
        };
        applied(&mut state, 5, Command::Key(lock));
        let mut timers = ExpirationTimers::default();
        timers.observe(&state, now);
        applied(&mut state, 6, destroyed(1));
        timers.observe(&state, now);
        assert_eq!(timers.next(now), Some(now + Duration::from_secs(10)));
        let ended = timers.expire(now + Duration::from_secs(10));
        assert_eq!(ended, [Command::Session(SessionChange::EndDelays(vec![("k".into(), 6)]))]);
    }

    #[test]
    fn leases_that_all_run_out_at_once_are_reported() {
        let mut state = with_sessions();
        for (index, id) in (5..).zip(["a", "b", "c"]) {
            let service = Service { id: id.into(), name: "web".into(), ..Service::default() };
            let checks = vec![lease::new_check(id, Duration::from_secs(90))];
            let node = Registration { node: "n".into(), skip_node_update: true, ..Registration::default() };
            applied(&mut state, index, Command::Register(Registration { service: Some(service), checks, ..node }));
        }
        let now = Instant::now();
        let mut timers = ExpirationTimers::default();
        timers.observe(&state, now);
        for (seconds, expected) in [(89, None), (90, Some("3 of 3 leases are not renewed"))] {
            timers.review_leases(false, now + Duration::from_secs(seconds));
            assert_eq!(timers.describe_held_leases().as_deref(), expected);
        }
    }
}
