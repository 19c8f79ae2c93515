//! Tests of the procedures against a store in memory: their requests, and mutual exclusion in any order of events.

use std::{collections::BTreeMap, time::Duration};

use proptest::prelude::*;

use super::{
    acquire::{Acquire, AcquireOutcome},
    cleanup::{Cleanup, CleanupOutcome},
    keys::LockKeys,
    monitor::{LockLost, LockMonitor},
    procedure::{LockAction, LockEvent, Procedure, ReadTarget, StoreFailure, StoreRequest},
    release::Release,
    renewal::{SessionEnd, SessionRenewal},
};
use crate::kv_pair::ApiKvPair;

/// A store that behaves as the API's documentation describes.
#[derive(Default)]
struct FakeStore {
    pairs: BTreeMap<String, ApiKvPair>,
    index: u64,
    /// Keys that cannot be acquired for now, because their holder was lost.
    delayed: Vec<String>,
}

impl FakeStore {
    /// Carries out a request. `None` while there is no change to return.
    fn respond(&mut self, session: &str, alive: bool, request: &StoreRequest) -> Option<LockEvent> {
        let done = match request {
            StoreRequest::Read { what, after, .. } => {
                let (key, recurse) = match what {
                    ReadTarget::Key(key) => (key, false),
                    ReadTarget::Prefix(key) => (key, true),
                };
                let fits = |pair: &&ApiKvPair| if recurse { pair.key.starts_with(key) } else { pair.key == *key };
                let pairs = self.pairs.values().filter(fits).cloned().collect();
                return (self.index > *after).then_some(LockEvent::Read { index: self.index, pairs });
            }
            StoreRequest::Renew { .. } => alive,
            StoreRequest::Acquire { key, flags } => {
                let held = self.pairs.get(key).is_some_and(|pair| !pair.session.is_empty() && pair.session != session);
                let free = alive && !held && !self.delayed.contains(key);
                if free {
                    self.put(key, |pair| (pair.flags, pair.session) = (*flags, session.to_owned()));
                }
                free
            }
            StoreRequest::Release { key, .. } => {
                let held = self.pairs.get(key).is_some_and(|pair| pair.session == session);
                if held {
                    self.put(key, |pair| pair.session.clear());
                }
                held
            }
            StoreRequest::Write { key, flags, value, index } => {
                let fits = self.pairs.get(key).map_or(0, |pair| pair.modify_index) == *index;
                if fits {
                    self.put(key, |pair| (pair.flags, pair.value) = (*flags, value.clone()));
                }
                fits
            }
            StoreRequest::Delete { key, index } => {
                let fits = index.is_none_or(|index| self.pairs.get(key).is_none_or(|pair| pair.modify_index == index));
                if fits {
                    self.index += 1;
                    self.pairs.remove(key);
                }
                fits
            }
        };
        Some(LockEvent::Done(done))
    }

    fn put(&mut self, key: &str, change: impl Fn(&mut ApiKvPair)) {
        self.index += 1;
        let pair = self
            .pairs
            .entry(key.to_owned())
            .or_insert_with(|| ApiKvPair { key: key.to_owned(), ..ApiKvPair::default() });
        change(pair);
        pair.modify_index = self.index;
    }

    /// Ends a session without notice. Its keys are released, and those of a semaphore are deleted.
    fn lose(&mut self, session: &str, deletes: bool) {
        let held: Vec<String> =
            self.pairs.values().filter(|pair| pair.session == session).map(|pair| pair.key.clone()).collect();
        for key in held {
            self.put(&key, |pair| pair.session.clear());
            if deletes {
                self.pairs.remove(&key);
            }
            self.delayed.push(key);
        }
    }
}

/// Runs a procedure while no other contender acts. Returns its result and its requests.
fn run_alone<P: Procedure>(store: &mut FakeStore, session: &str, mut procedure: P) -> (P::Outcome, Vec<StoreRequest>) {
    let (mut event, mut requests) = (LockEvent::Started, Vec::new());
    loop {
        match procedure.next(event, Duration::ZERO) {
            LockAction::Finish(end) => return (end, requests),
            LockAction::Sleep(_) => event = LockEvent::Woke,
            LockAction::Request(request) => {
                event = store.respond(session, true, &request).expect("nobody else could change anything");
                requests.push(request);
            }
        }
    }
}

fn text(request: &StoreRequest) -> String {
    match request {
        StoreRequest::Read { what: ReadTarget::Key(key), .. } => format!("read {key}"),
        StoreRequest::Read { what: ReadTarget::Prefix(key), .. } => format!("list {key}"),
        StoreRequest::Acquire { key, flags } => format!("acquire {key} {flags}"),
        StoreRequest::Release { key, flags } => format!("release {key} {flags}"),
        StoreRequest::Write { key, flags, value, index } => {
            format!("write {key} {flags} {} at {index}", String::from_utf8_lossy(value))
        }
        StoreRequest::Delete { key, index } => format!("delete {key} at {index:?}"),
        StoreRequest::Renew { .. } => "renew".to_owned(),
    }
}

fn texts(requests: &[StoreRequest]) -> Vec<String> {
    requests.iter().map(text).collect()
}

// The keys, flags and values were recorded from `consul lock`.
#[test]
fn a_lock_is_kept_as_consul_keeps_it() {
    let mut store = FakeStore { index: 1, ..FakeStore::default() };
    let keys = LockKeys::new("jobs//backup/", 1, "s1");
    let (acquired, requests) = run_alone(&mut store, "s1", Acquire::new(&keys, None));
    assert_eq!(acquired, Ok(AcquireOutcome::Held));
    assert_eq!(texts(&requests), ["read jobs/backup/.lock", "acquire jobs/backup/.lock 3304740253564472344"]);
    let (released, requests) = run_alone(&mut store, "s1", Release::new(&keys));
    assert_eq!(released, Ok(()));
    assert_eq!(texts(&requests)[1..], ["release jobs/backup/.lock 3304740253564472344"]);
    let (cleaned, requests) = run_alone(&mut store, "s1", Cleanup::new(&keys));
    assert_eq!(cleaned, Ok(CleanupOutcome::Gone));
    assert_eq!(texts(&requests)[1..], ["delete jobs/backup/.lock at Some(3)"]);
    assert!(store.pairs.is_empty());
}

#[test]
fn a_semaphore_is_kept_as_consul_keeps_it() {
    let mut store = FakeStore { index: 1, ..FakeStore::default() };
    let [first, second, third] = ["s1", "s2", "s3"].map(|session| LockKeys::new("sem", 2, session));
    let (acquired, requests) = run_alone(&mut store, "s1", Acquire::new(&first, None));
    assert_eq!(acquired, Ok(AcquireOutcome::Held));
    let expected = [
        "acquire sem/s1 16210313421097356768",
        "list sem/",
        r#"write sem/.lock 16210313421097356768 {"Limit":2,"Holders":{"s1":true}} at 0"#,
    ];
    assert_eq!(texts(&requests), expected);
    assert_eq!(run_alone(&mut store, "s2", Acquire::new(&second, None)).0, Ok(AcquireOutcome::Held));
    assert_eq!(run_alone(&mut store, "s2", Cleanup::new(&second)).0, Ok(CleanupOutcome::InUse));

    // The end of a holder's session makes room.
    store.lose("s1", true);
    let (acquired, requests) = run_alone(&mut store, "s3", Acquire::new(&third, None));
    assert_eq!(acquired, Ok(AcquireOutcome::Held));
    assert!(texts(&requests)[2].contains(r#"{"s2":true,"s3":true}"#), "{requests:?}");
    assert_eq!(run_alone(&mut store, "s1", LockMonitor::new(&first, 3)).0, LockLost);

    for (session, keys) in [("s2", &second), ("s3", &third)] {
        assert_eq!(run_alone(&mut store, session, Release::new(keys)).0, Ok(()));
    }
    assert_eq!(run_alone(&mut store, "s3", Cleanup::new(&third)).0, Ok(CleanupOutcome::Gone));
    assert!(store.pairs.is_empty());
}

#[test]
fn keys_of_others_are_left_alone() {
    let pair =
        |flags, value: &str| ApiKvPair { key: "a/.lock".into(), flags, value: value.into(), ..ApiKvPair::default() };
    let semaphore = 16_210_313_421_097_356_768;
    for (limit, pair, expected) in [
        (1, pair(0, ""), "Existing key does not match lock use"),
        (1, pair(semaphore, ""), "Existing key does not match lock use"),
        (2, pair(3_304_740_253_564_472_344, ""), "Existing key does not match semaphore use"),
        (2, pair(semaphore, r#"{"Limit":5,"Holders":{}}"#), "semaphore limit conflict (lock: 5, local: 2)"),
        (2, pair(semaphore, "x"), "lock decoding failed: expected value at line 1 column 1"),
    ] {
        let mut store =
            FakeStore { index: 1, pairs: BTreeMap::from([(pair.key.clone(), pair.clone())]), ..FakeStore::default() };
        let keys = LockKeys::new("a", limit, "s1");
        let error = run_alone(&mut store, "s1", Acquire::new(&keys, None)).0.unwrap_err().to_string();
        assert_eq!(error, expected);
        assert_eq!(run_alone(&mut store, "s1", Release::new(&keys)).0, Ok(()));
        assert_eq!(run_alone(&mut store, "s1", Cleanup::new(&keys)).0.unwrap_err().to_string(), error);
        assert_eq!(store.pairs.into_values().collect::<Vec<_>>(), [pair]);
    }
    // Consul's own client fails on this value.
    let null = pair(semaphore, r#"{"Limit":2,"Holders":null}"#);
    let mut store = FakeStore { index: 1, pairs: BTreeMap::from([(null.key.clone(), null)]), ..FakeStore::default() };
    assert_eq!(
        run_alone(&mut store, "s1", Acquire::new(&LockKeys::new("a", 2, "s1"), None)).0,
        Ok(AcquireOutcome::Held)
    );
}

#[test]
fn the_time_for_a_lock_is_kept() {
    let keys = LockKeys::new("a", 1, "s1");
    let taken = || LockEvent::Read {
        index: 7,
        pairs: vec![ApiKvPair {
            key: "a/.lock".into(),
            flags: 3_304_740_253_564_472_344,
            session: "s2".into(),
            ..ApiKvPair::default()
        }],
    };
    let at = Duration::from_millis;
    let mut acquire = Acquire::new(&keys, Some(at(1000)));
    acquire.next(LockEvent::Started, at(0));
    let LockAction::Request(StoreRequest::Read { after: 7, wait, .. }) = acquire.next(taken(), at(300)) else {
        panic!("it waits")
    };
    assert_eq!(wait, at(700));
    assert_eq!(acquire.next(taken(), at(1000)), LockAction::Finish(Ok(AcquireOutcome::TimedOut)));

    // A lock that is refused although no session holds it is tried again after a pause.
    let mut acquire = Acquire::new(&keys, Some(at(1500)));
    let free = || LockEvent::Read { index: 7, pairs: Vec::new() };
    acquire.next(LockEvent::Started, at(0));
    assert!(matches!(acquire.next(free(), at(0)), LockAction::Request(StoreRequest::Acquire { .. })));
    acquire.next(LockEvent::Done(false), at(0));
    assert_eq!(acquire.next(free(), at(0)), LockAction::Sleep(at(1000)));
    acquire.next(LockEvent::Woke, at(1000));
    assert!(matches!(acquire.next(free(), at(1000)), LockAction::Request(StoreRequest::Acquire { .. })));
    acquire.next(LockEvent::Done(false), at(1000));
    assert_eq!(acquire.next(free(), at(1000)), LockAction::Sleep(at(500)));
}

fn unavailable(temporary: bool) -> LockEvent {
    LockEvent::Failed(StoreFailure { text: "away".into(), is_temporary: temporary })
}

#[test]
fn an_agent_may_be_away_for_a_moment() {
    let keys = LockKeys::new("a", 1, "s1");
    let mine = || LockEvent::Read {
        index: 7,
        pairs: vec![ApiKvPair {
            key: "a/.lock".into(),
            flags: 3_304_740_253_564_472_344,
            session: "s1".into(),
            ..ApiKvPair::default()
        }],
    };
    let mut monitor = LockMonitor::new(&keys, 2);
    let now = Duration::ZERO;
    for event in [
        LockEvent::Started,
        mine(),
        unavailable(true),
        LockEvent::Woke,
        unavailable(true),
        LockEvent::Woke,
        mine(),
        unavailable(true),
        unavailable(true),
    ] {
        assert!(!matches!(monitor.next(event, now), LockAction::Finish(_)));
    }
    assert_eq!(monitor.next(unavailable(true), now), LockAction::Finish(LockLost));
    assert_eq!(LockMonitor::new(&keys, 2).next(unavailable(false), now), LockAction::Finish(LockLost));
}

#[test]
fn a_session_that_cannot_be_renewed_ends_in_time() {
    let second = Duration::from_secs;
    let mut renewal = SessionRenewal::new(second(15));
    assert_eq!(renewal.next(LockEvent::Started, second(1)), LockAction::Sleep(Duration::from_millis(7500)));
    assert_eq!(
        renewal.next(LockEvent::Woke, second(8)),
        LockAction::Request(StoreRequest::Renew { within: second(5) })
    );
    // The TTL counts from the request, not from the response.
    assert_eq!(renewal.next(LockEvent::Done(true), second(12)), LockAction::Sleep(Duration::from_millis(7500)));
    assert_eq!(
        renewal.next(LockEvent::Woke, second(20)),
        LockAction::Request(StoreRequest::Renew { within: second(3) })
    );
    assert_eq!(renewal.next(unavailable(true), second(22)), LockAction::Sleep(second(1)));
    assert_eq!(renewal.next(LockEvent::Woke, second(23)), LockAction::Finish(SessionEnd::Expired));
    assert_eq!(
        SessionRenewal::new(second(15)).next(LockEvent::Done(false), second(8)),
        LockAction::Finish(SessionEnd::Unknown)
    );
}

/// Current procedure of a contender.
enum Phase<'a> {
    Acquiring(Acquire<'a>),
    Holding(LockMonitor<'a>),
    Releasing(Release<'a>),
    Cleaning(Cleanup<'a>),
    Over,
}

struct Contender<'a> {
    keys: &'a LockKeys,
    session: String,
    alive: bool,
    phase: Phase<'a>,
    pending: Option<StoreRequest>,
}

impl<'a> Contender<'a> {
    fn handle_event(&mut self, event: LockEvent) {
        let now = Duration::ZERO;
        let keys = self.keys;
        let (pending, next) = match &mut self.phase {
            Phase::Acquiring(it) => after(it.next(event, now), |end| match end {
                Ok(_) => Phase::Holding(LockMonitor::new(keys, 0)),
                Err(_) => Phase::Releasing(Release::new(keys)),
            }),
            Phase::Holding(it) => after(it.next(event, now), |LockLost| Phase::Releasing(Release::new(keys))),
            Phase::Releasing(it) => after(it.next(event, now), |_| Phase::Cleaning(Cleanup::new(keys))),
            Phase::Cleaning(it) => after(it.next(event, now), |_| Phase::Over),
            Phase::Over => (None, None),
        };
        self.pending = pending;
        if let Some(next) = next {
            self.start_phase(next);
        }
    }

    fn start_phase(&mut self, next: Phase<'a>) {
        self.phase = next;
        self.handle_event(LockEvent::Started);
    }

    /// Carries out the pending request. Returns whether anything could be done.
    fn step(&mut self, store: &mut FakeStore) -> bool {
        let event = match &self.pending {
            Some(request) => store.respond(&self.session, self.alive, request),
            None => (!matches!(self.phase, Phase::Over)).then_some(LockEvent::Woke),
        };
        let stepped = event.is_some();
        if let Some(event) = event {
            self.handle_event(event);
        }
        stepped
    }
}

fn after<'a, End>(
    step: LockAction<End>,
    next: impl FnOnce(End) -> Phase<'a>,
) -> (Option<StoreRequest>, Option<Phase<'a>>) {
    match step {
        LockAction::Request(request) => (Some(request), None),
        LockAction::Sleep(_) => (None, None),
        LockAction::Finish(end) => (None, Some(next(end))),
    }
}

proptest! {
    // In any order of events, at most `limit` contenders with a live session hold the lock, and all of them finish.
    #[test]
    fn contenders_keep_each_other_out(
        limit in 1..4_u64,
        events in prop::collection::vec((0..5_usize, 0..12_u8), 0..300),
    ) {
        let all_keys: Vec<LockKeys> = (0..5).map(|number| LockKeys::new("a", limit, &format!("s{number}"))).collect();
        let mut store = FakeStore { index: 1, ..FakeStore::default() };
        let mut contenders: Vec<Contender<'_>> = all_keys.iter().enumerate().map(|(number, keys)| Contender {
            keys, session: format!("s{number}"), alive: true, phase: Phase::Over, pending: None,
        }).collect();
        for contender in &mut contenders {
            contender.start_phase(Phase::Acquiring(Acquire::new(contender.keys, None)));
        }
        let mut rest = (0..).map(|number: usize| (number % 5, u8::try_from(number / 5 % 12).unwrap_or_default()));
        let mut steps = 0;
        for (number, kind) in events.into_iter().chain(rest.by_ref()) {
            let contender = &mut contenders[number];
            match (kind, &contender.phase) {
                // The holder has finished.
                (0, Phase::Holding(_)) => contender.start_phase(Phase::Releasing(Release::new(contender.keys))),
                // The session ends. The holder notices later, and others wait for the lock delay.
                (1, Phase::Holding(_)) => {
                    contender.alive = false;
                    store.lose(&contender.session, limit > 1);
                }
                (2, _) => store.delayed.clear(),
                _ => drop(contender.step(&mut store)),
            }
            let holding = contenders.iter().filter(|one| one.alive && matches!(one.phase, Phase::Holding(_))).count();
            prop_assert!(u64::try_from(holding).unwrap() <= limit, "{holding} hold it");
            steps += 1;
            prop_assert!(steps < 20_000, "it never ends");
            if contenders.iter().all(|one| matches!(one.phase, Phase::Over)) {
                break;
            }
        }
        prop_assert!(!store.pairs.contains_key("a/.lock"), "{:?}", store.pairs);
    }
}
