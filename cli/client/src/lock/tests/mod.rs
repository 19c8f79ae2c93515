//! Locks on a store in memory and a paused clock: their requests, and mutual exclusion in any order of events.

mod fake_store;

use std::{cell::Cell, time::Duration};

use futures_util::future::{join, join_all};
use proptest::{collection::vec, prelude::*};
use tokio::time::{sleep, timeout};

use self::fake_store::{
    FakeSession, FakeStore,
    RequestFault::{AgentAway, DelayMillis, Permanent, Temporary},
};
use super::{
    acquire::{AcquireOutcome, acquire},
    hold::{SessionEnd, keep_session, wait_until_lost},
    release::{CleanupOutcome, clean_up, release},
};
use crate::kv_pair::ApiKvPair;

async fn hold(session: &FakeSession<'_>) {
    assert_eq!(acquire(session, &session.keys, None).await, Ok(AcquireOutcome::Held));
}

// The keys, flags and values were recorded from `consul lock`.
#[tokio::test(start_paused = true)]
async fn a_lock_is_kept_as_consul_keeps_it() {
    let store = FakeStore::with([]);
    let session = &store.session("jobs//backup/", 1, "s1");
    hold(session).await;
    assert_eq!(session.take_requests(), ["read jobs/backup/.lock", "acquire jobs/backup/.lock 3304740253564472344"]);
    assert_eq!(release(session, &session.keys).await, Ok(()));
    assert_eq!(session.take_requests()[1..], ["release jobs/backup/.lock 3304740253564472344"]);
    assert_eq!(clean_up(session, &session.keys).await, Ok(CleanupOutcome::Gone));
    assert_eq!(session.take_requests()[1..], ["delete jobs/backup/.lock at Some(3)"]);
    assert_eq!(store.pairs(), []);
    assert_eq!(clean_up(session, &session.keys).await, Ok(CleanupOutcome::Gone));
    assert_eq!(session.take_requests(), ["read jobs/backup/.lock"], "a key that is gone is not deleted");
}

#[tokio::test(start_paused = true)]
async fn a_semaphore_is_kept_as_consul_keeps_it() {
    let store = FakeStore::with([]);
    let [first, second, third] = &["s1", "s2", "s3"].map(|id| store.session("sem", 2, id));
    hold(first).await;
    let expected = [
        "acquire sem/s1 16210313421097356768",
        "list sem/",
        r#"write sem/.lock 16210313421097356768 {"Limit":2,"Holders":{"s1":true}} at 0"#,
    ];
    assert_eq!(first.take_requests(), expected);
    hold(second).await;
    assert_eq!(clean_up(second, &second.keys).await, Ok(CleanupOutcome::InUse));

    // The end of a holder's session makes room after its lock delay.
    first.lose();
    wait_until_lost(first, &first.keys, None).await;
    assert_eq!(first.timeline("consistent"), [0, 0]);
    hold(third).await;
    assert!(third.take_requests().pop().unwrap().contains(r#"{"s2":true,"s3":true}"#));
    assert_eq!(third.timeline(""), [15_000]);

    for session in [second, third] {
        assert_eq!(release(session, &session.keys).await, Ok(()));
    }
    assert_eq!(clean_up(third, &third.keys).await, Ok(CleanupOutcome::Gone));
    assert_eq!(store.pairs(), []);
}

#[tokio::test(start_paused = true)]
async fn a_lapsed_holder_keeps_its_slot_while_others_come_and_go() {
    let store = FakeStore::with([]);
    let [lapsed, passing, next, last] = &["s1", "s2", "s3", "s4"].map(|id| store.session("sem", 2, id));
    hold(lapsed).await;
    lapsed.lose();
    hold(passing).await;
    assert_eq!(release(passing, &passing.keys).await, Ok(()));
    assert_eq!(clean_up(passing, &passing.keys).await, Ok(CleanupOutcome::InUse));
    hold(next).await;
    assert_eq!(acquire(last, &last.keys, Some(Duration::from_secs(5))).await, Ok(AcquireOutcome::TimedOut));

    // Its own word that it has stopped makes room before the lock delay ends.
    assert_eq!(release(lapsed, &lapsed.keys).await, Ok(()));
    hold(last).await;
    assert_eq!(last.timeline("write"), [5000, 5000]);
}

#[tokio::test(start_paused = true)]
async fn a_list_of_holders_cannot_have_other_keys_deleted() {
    let value = r#"{"Limit":2,"Holders":{".lock":true,"data":true}}"#.into();
    let lock = ApiKvPair { key: "a/.lock".into(), flags: 16_210_313_421_097_356_768, value, ..ApiKvPair::default() };
    let data = ApiKvPair { key: "a/data".into(), value: "x".into(), ..ApiKvPair::default() };
    let store = FakeStore::with([lock, data.clone()]);
    let session = &store.session("a", 2, "s1");
    hold(session).await;
    assert_eq!(session.timeline("delete"), [0]);
    assert!(store.pairs().contains(&data));
}

#[tokio::test(start_paused = true)]
async fn keys_of_others_are_left_alone() {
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
        let store = FakeStore::with([pair.clone()]);
        let session = &store.session("a", limit, "s1");
        assert_eq!(acquire(session, &session.keys, None).await.unwrap_err().to_string(), expected);
        assert_eq!(release(session, &session.keys).await, Ok(()));
        assert_eq!(clean_up(session, &session.keys).await.unwrap_err().to_string(), expected);
        assert_eq!(store.pairs(), [pair]);
    }
    // Consul's own client fails on this value.
    let store = FakeStore::with([pair(semaphore, r#"{"Limit":2,"Holders":null}"#)]);
    hold(&store.session("a", 2, "s1")).await;
}

#[tokio::test(start_paused = true)]
async fn the_time_limit_holds_for_a_held_lock_and_for_a_lock_delay() {
    let store = FakeStore::with([]);
    let [holder, waiter] = &["s1", "s2"].map(|id| store.session("a", 1, id));
    let try_for = |millis| acquire(waiter, &waiter.keys, Some(Duration::from_millis(millis)));
    hold(holder).await;
    waiter.inject([DelayMillis(300)]);
    assert_eq!(try_for(1000).await, Ok(AcquireOutcome::TimedOut));
    assert_eq!(waiter.timeline(""), [0, 300, 1000]);

    holder.lose();
    assert_eq!(try_for(1500).await, Ok(AcquireOutcome::TimedOut));
    assert_eq!(waiter.timeline("acquire"), [1000, 2000, 2500, 2500]);
}

#[tokio::test(start_paused = true)]
async fn errors_end_the_watch_only_if_their_number_is_limited() {
    let store = FakeStore::with([]);
    let session = &store.session("a", 1, "s1");
    hold(session).await;
    session.inject([DelayMillis(0), Temporary, AgentAway, DelayMillis(0), Temporary, Temporary, Temporary]);
    wait_until_lost(session, &session.keys, Some(2)).await;
    assert_eq!(session.timeline("consistent"), [0, 0, 1000, 2000, 2000, 3000, 4000, 4000]);
    session.inject([[Permanent, Temporary, AgentAway]; 20].concat());
    assert!(timeout(Duration::from_secs(100), wait_until_lost(session, &session.keys, None)).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_session_that_is_not_confirmed_is_given_up_within_the_lock_delay() {
    let store = FakeStore::with([]);
    let keep = async |session: &FakeSession<'_>| keep_session(session, &session.keys, session.opened_at).await;
    let session = &store.session("a", 1, "s1");
    session.inject([DelayMillis(60_000), DelayMillis(0), DelayMillis(1000), Temporary]);
    session.inject([DelayMillis(60_000); 3]);
    assert_eq!(keep(session).await, SessionEnd::Expired);
    // The time counts from the successful request at 7.25 s, not from its response, and no request outlasts it.
    assert_eq!(session.timeline("consistent"), [2000, 7250, 10_250, 10_500, 15_750, 17_250]);

    let session = &store.session("a", 1, "s2");
    session.lose();
    assert_eq!(keep(session).await, SessionEnd::Unknown);
}

#[tokio::test(start_paused = true)]
async fn an_agent_that_is_away_within_its_grace_confirms_the_session() {
    let store = FakeStore::with([]);
    // The renewals begin at 2 s, and four fail in each second.
    for (case, notice, faults, seconds) in [
        ("a crash", None, vec![AgentAway; 400], Some(10)),
        ("a long restart", Some((1, 60)), vec![AgentAway; 200], None),
        ("no return: 5 s before the grace and the lock delay end", Some((1, 20)), vec![AgentAway; 400], Some(31)),
        ("a short grace", Some((1, 3)), vec![AgentAway; 400], Some(14)),
        ("back at 10 s, but cut off", Some((1, 60)), [vec![AgentAway; 33], vec![Temporary; 400]].concat(), Some(20)),
        ("cut off before the stop", Some((6, 60)), [vec![Temporary; 17], vec![AgentAway; 400]].concat(), Some(10)),
    ] {
        let session = &store.session("a", 1, "s1");
        session.inject(faults);
        let announce = async {
            if let Some((at, grace)) = notice {
                sleep(Duration::from_secs(at)).await;
                session.announce_stop(grace);
            }
        };
        let keep = timeout(Duration::from_secs(200), keep_session(session, &session.keys, session.opened_at));
        let (end, ()) = join(keep, announce).await;
        let expected = seconds.map(|seconds| (SessionEnd::Expired, Duration::from_secs(seconds)));
        assert_eq!(end.ok().map(|end| (end, session.opened_at.elapsed())), expected, "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_agent_that_leaves_ends_the_lock_at_once() {
    let store = FakeStore::with([]);
    let session = &store.session("a", 1, "s1");
    hold(session).await;
    session.announce_stop(0);
    wait_until_lost(session, &session.keys, None).await;
    assert_eq!(session.timeline("consistent"), [0, 0]);
    assert_eq!(keep_session(session, &session.keys, session.opened_at).await, SessionEnd::AgentGone);
}

#[tokio::test(start_paused = true)]
async fn a_standby_waits_through_temporary_errors() {
    for limit in [1, 2] {
        let store = FakeStore::with([]);
        let session = &store.session("a", limit, "s1");
        session.inject([Permanent]);
        assert!(acquire(session, &session.keys, None).await.is_err());
        session.inject([AgentAway; 3]);
        assert!(acquire(session, &session.keys, Some(Duration::from_secs(2))).await.is_err());
        session.inject([[DelayMillis(0), AgentAway, Temporary]; 10].concat());
        hold(session).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_standby_whose_session_has_ended_takes_no_slot() {
    let store = FakeStore::with([]);
    let [first, second, standby] = &["s1", "s2", "s3"].map(|id| store.session("sem", 2, id));
    hold(first).await;
    hold(second).await;
    let make_room = async {
        sleep(Duration::from_secs(1)).await;
        standby.lose();
        release(first, &first.keys).await.unwrap();
    };
    let (acquired, ()) = join(acquire(standby, &standby.keys, Some(Duration::from_secs(5))), make_room).await;
    assert_eq!(acquired.unwrap_err().to_string(), "failed to make contender entry: it is held");
}

/// Holds the lock for a time, and then releases it or loses its session. `free` counts the places that nobody uses.
async fn contend(session: FakeSession<'_>, time: Duration, is_lost: bool, free: &Cell<u64>) {
    hold(&session).await;
    free.set(free.get().checked_sub(1).expect("no more holders than the limit"));
    assert!(timeout(time, wait_until_lost(&session, &session.keys, None)).await.is_err(), "nobody takes it away");
    if is_lost {
        session.lose();
        wait_until_lost(&session, &session.keys, None).await;
        // Its command takes most of the lock delay to stop.
        sleep(Duration::from_secs(14)).await;
    }
    free.set(free.get() + 1);
    release(&session, &session.keys).await.unwrap();
    clean_up(&session, &session.keys).await.unwrap();
}

proptest! {
    #[test]
    fn contenders_keep_each_other_out(
        limit in 1..4_u64,
        plans in vec((vec(0..10_u64, 30), 1..40_u64, any::<bool>()), 5),
    ) {
        let (store, free) = (FakeStore::with([]), Cell::new(limit));
        let contenders = plans.into_iter().enumerate().map(|(number, (delays, millis, is_lost))| {
            let session = store.session("a", limit, &format!("s{number}"));
            session.inject(delays.into_iter().map(DelayMillis));
            contend(session, Duration::from_millis(millis), is_lost, &free)
        });
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(join_all(contenders));
        prop_assert_eq!(store.pairs(), []);
    }
}
