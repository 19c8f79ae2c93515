//! Large pools in which many members start, fail or restart at the same time.

use std::{assert_matches, time::Duration};

use crate::{
    core::{CoreOutput, ReplyContent::MissingItems},
    exchange::{ExchangeReply, ExchangeRequest, PushPullState},
    identity::MemberIdentity,
    membership::{MemberStatus, MemberTags},
    record::MemberRecord,
    simulation::{
        pool::{SimulatedPool, address, name},
        scenarios::{SCENARIOS, SERVERS, start_all, until_all_count},
    },
};

#[test]
#[ignore = "needs time"]
fn much_news_spreads_within_seconds_and_then_gossip_is_at_rest() {
    const MEMBERS: usize = 120;
    let mut pool = SimulatedPool::new(1);
    for (event, scenario) in SCENARIOS {
        let time = scenario(&mut pool, MEMBERS);
        assert!(time < Duration::from_secs(25), "{event}: {time:?}");
    }
    let each = pool.publications / MEMBERS as u64;
    assert!(each < MEMBERS as u64, "each member has published {each} lists");
    pool.run_for(Duration::from_secs(10));
    assert!((0..MEMBERS).all(|at| pool.with_core(at, |core, _| core.backlog()) == 0), "gossip is at rest again");
}

/// Some members have a full backlog and forward updates only once, others have not.
#[test]
#[ignore = "needs time"]
fn no_member_misses_deaths_that_others_hear_of_in_a_burst() {
    let mut pool = pool_at_rest(120);
    (80..120).for_each(|number| pool.kill(number));
    let time = until_all_count(&mut pool, 80, 80, |it| it.status == MemberStatus::Alive);
    assert!(time < Duration::from_secs(15), "{time:?}");
}

/// A pool in which the pulls after the start have ended.
fn pool_at_rest(members: usize) -> SimulatedPool {
    let mut pool = SimulatedPool::new(1);
    start_all(&mut pool, members);
    pool.run_for(Duration::from_secs(45));
    pool
}

#[test]
fn endless_suspicions_of_busy_servers_cause_few_datagrams() {
    const MEMBERS: usize = 40;
    let mut pool = pool_at_rest(MEMBERS);
    let mut datagrams_a_second = || {
        let (before, since) = (pool.sent.1, pool.elapsed());
        for _ in 0..20 {
            (0..SERVERS).for_each(|number| pool.stall(number, Duration::from_millis(900), false));
            pool.run_for(Duration::from_secs(1));
        }
        (pool.sent.1 - before) / (pool.elapsed() - since).as_secs() / MEMBERS as u64
    };
    let [_, sustained] = [(); 2].map(|()| datagrams_a_second());
    // Four are those of probes.
    assert!((5..=8).contains(&sustained), "each member sends {sustained} a second");
}

#[test]
#[ignore = "needs time"]
fn a_server_that_is_busy_while_many_start_is_not_taken_for_failed() {
    let mut pool = pool_at_rest(40);
    pool.records_statuses = true;
    for (second, numbers) in Vec::from_iter(40..130).chunks(6).enumerate() {
        if second == 6 {
            pool.stall(0, Duration::from_secs(8), false);
        }
        for number in numbers {
            pool.start(*number, &name(*number));
            pool.join(*number, 1);
        }
        pool.run_for(Duration::from_secs(1));
    }
    assert_eq!(pool.false_alarms(Duration::ZERO), 0);
}

#[test]
fn joining_a_member_of_the_same_large_pool_transfers_no_state() {
    let mut pool = pool_at_rest(40);
    let before = pool.asked;
    pool.join(5, 0);
    pool.run_for(Duration::from_millis(20));
    let bytes = pool.asked - before;
    assert!((1..2000).contains(&bytes), "{bytes}");
    pool.start(40, &name(40));
    pool.join_now(5, 40).unwrap();
    assert_eq!(pool.members(40).len(), 41, "a stranger gets all members");
}

#[test]
#[ignore = "needs time"]
fn a_member_that_has_missed_changes_repairs_them_with_sketches() {
    const MEMBERS: usize = 60;
    let mut pool = pool_at_rest(MEMBERS);
    // The second number is too large for the first sketch.
    for changed in [1, 40] {
        let mark = changed.to_string();
        let tags = MemberTags::from_texts([("mark", &mark)]);
        for number in 10..10 + changed {
            pool.with_core(number, |core, now| core.set_tags(now, tags.clone()));
        }
        until_all_count(&mut pool, MEMBERS, changed, |it| it.tags.get_by_text("mark") == Some(&mark));
    }
}

#[test]
fn a_pull_falls_back_to_the_list_of_fingerprints() {
    let mut pool = pool_at_rest(40);
    let mut request_after = |reply| {
        pool.with_core(5, |core, now| {
            core.on_reply(now, address(6), reply);
            match core.take_outputs().pop() {
                Some(CoreOutput::Request { request, .. }) => request,
                other => panic!("{other:?}"),
            }
        })
    };
    assert_matches!(request_after(ExchangeReply::SketchTooSmall(2)), ExchangeRequest::Pull { .. });
    let whole = request_after(ExchangeReply::SketchTooSmall(16));
    assert_matches!(whole, ExchangeRequest::PushPull { state, .. } if state.known.len() == 80);
}

#[test]
fn the_servers_know_of_a_lone_failure_as_soon_as_in_a_small_pool() {
    let mut pool = pool_at_rest(60);
    pool.unplug(59);
    let has_suspect = |pool: &mut SimulatedPool, at| pool.with_core(at, |core, _| core.awareness_and_suspects().1 > 0);
    while !(0..59).any(|at| has_suspect(&mut pool, at)) {
        pool.run_for(Duration::from_millis(20));
    }
    let is_known = |pool: &SimulatedPool| (0..SERVERS).all(|at| pool.status(at, "n59") == Some(MemberStatus::Failed));
    pool.within(Duration::from_millis(2010), "the servers know it", is_known);
}

#[test]
fn a_member_whose_probes_all_fail_and_a_silent_server_get_the_time_of_a_large_pool() {
    let mut pool = pool_at_rest(60);
    pool.records_statuses = true;
    pool.partition(&[&[0], &Vec::from_iter(1..60)]);
    pool.run_for(Duration::from_millis(3600));
    pool.partition(&[]);
    pool.run_for(Duration::from_secs(5));
    assert_eq!(pool.false_alarms(Duration::ZERO), 0);
}

#[test]
#[ignore = "needs time"]
fn frequent_changes_are_repeated_less_often_but_not_those_of_a_server() {
    const MEMBERS: usize = 60;
    const TAG_BYTES: usize = 600;
    // Copies that each member sends of one change among many, by the bytes that a long tag adds.
    let copies = |changed: usize, role: &str| {
        let [short, long] = [0, TAG_BYTES].map(|length| {
            let mut pool = pool_at_rest(MEMBERS);
            for number in (10..40).chain([changed]) {
                let (role, length) = if number == changed { (role, length) } else { ("node", 0) };
                let tags = MemberTags::from_texts([("role", role), ("new", &"x".repeat(length))]);
                pool.with_core(number, |core, now| core.set_tags(now, tags));
                pool.run_for(Duration::from_millis(200));
            }
            pool.run_for(Duration::from_secs(10));
            pool.sent.0 as usize
        });
        (long - short) / MEMBERS / TAG_BYTES
    };
    let (of_client, of_server) = (copies(50, "node"), copies(0, "consul"));
    assert!(2 * of_client < of_server, "{of_client} and {of_server} copies");
}

#[test]
fn a_rack_that_is_silent_gets_the_time_of_a_large_pool() {
    let mut pool = pool_at_rest(60);
    pool.records_statuses = true;
    (54..60).for_each(|number| pool.stall(number, Duration::from_millis(3500), true));
    pool.run_for(Duration::from_secs(10));
    assert_eq!(pool.false_alarms(Duration::ZERO), 0);
}

#[test]
fn a_server_checks_late_verdicts_on_a_third_of_a_large_pool_in_half_a_minute() {
    let mut pool = pool_at_rest(4);
    let identity = |number| MemberIdentity::new(address(number), 1);
    let record = |number| MemberRecord::new(address(number), 1, name(number), name(number), MemberTags::default());
    let alive = PushPullState {
        members: (10..2110).map(|number| (foca::Member::alive(identity(number)), 0)).collect(),
        records: (10..2110).map(|number| record(number).into()).collect(),
        ..PushPullState::default()
    };
    let members = (10..710).map(|number| (foca::Member::down(identity(number)), 60)).collect();
    (1..4).for_each(|number| pool.unplug(number));
    for state in [alive, PushPullState { members, ..PushPullState::default() }] {
        pool.with_core(0, |core, now| core.on_reply(now, address(1), ExchangeReply::PushPull(state)));
    }
    for _ in 0..60 {
        // A member that hears from nobody slows down.
        pool.with_core(0, |core, now| core.handle_request(now, ExchangeRequest::Identify, MissingItems));
        pool.run_for(Duration::from_millis(500));
    }
    let failed = pool.members(0).iter().filter(|member| member.status == MemberStatus::Failed).count();
    assert!(failed >= 700, "{failed}");
}

#[test]
fn a_member_tells_the_servers_of_its_own_news_directly() {
    let mut pool = pool_at_rest(60);
    let receivers = pool.with_core(50, |core, now| {
        core.set_tags(now, MemberTags::from_texts([("new", "")]));
        core.take_outputs()
    });
    for server in (0..SERVERS).map(address) {
        assert!(receivers.iter().any(|it| matches!(it, CoreOutput::Datagram { to, .. } if *to == server)), "{server}");
    }
}
