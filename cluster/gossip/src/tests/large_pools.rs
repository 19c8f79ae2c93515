//! Large pools in which many members start, fail or restart at the same time.

use std::{
    cell::Cell,
    sync::Arc,
    time::{Duration, Instant},
};

use super::simulated_pool::{SimulatedPool, address, name};
use crate::{
    core::RequestOutcome,
    exchange::{ExchangeReply, PushPullState},
    identity::MemberIdentity,
    membership::{Member, MemberStatus, MemberTags},
    record::MemberRecord,
};

/// Something that happens to a pool of that many members. Returns the time until all living members know it.
type Scenario = fn(&mut SimulatedPool, usize) -> Duration;

/// Each one continues the one before.
const SCENARIOS: [(&str, Scenario); 4] = [
    ("all start", start_all),
    ("one dies", |pool, members| unplug(pool, members - 1..members)),
    ("a third dies", |pool, members| unplug(pool, members * 2 / 3..members - 1)),
    ("all restart", start_all),
];

/// The first members are servers.
const SERVERS: usize = 3;

/// Starts all members, each of which joins one of the servers.
fn start_all(pool: &mut SimulatedPool, members: usize) -> Duration {
    pool.records_statuses = false;
    let life = format!("{:?}", pool.elapsed());
    for number in 0..members {
        let tags = [("life", &*life), ("role", if number < SERVERS { "consul" } else { "node" })];
        pool.start_with(number, &name(number), |it| {
            it.tags.extend(tags.map(|(key, value)| (key.into(), value.into())))
        });
    }
    for number in 1..members {
        pool.join(number, if number < SERVERS { 0 } else { number % SERVERS });
    }
    until_all_count(pool, members, members, |it| it.status == MemberStatus::Alive && it.tags.get("life") == Some(&life))
}

/// Ends the last hosts that are alive.
fn unplug(pool: &mut SimulatedPool, hosts: std::ops::Range<usize>) -> Duration {
    hosts.clone().for_each(|number| pool.unplug(number));
    until_all_count(pool, hosts.start, hosts.start, |it| it.status == MemberStatus::Alive)
}

/// Runs until each of the first `hosts` members knows exactly `expected` members that `counts` selects.
fn until_all_count(
    pool: &mut SimulatedPool,
    hosts: usize,
    expected: usize,
    counts: impl Fn(&Member) -> bool,
) -> Duration {
    let (done, next_look) = (Cell::new(0), Cell::new(Duration::ZERO));
    pool.until("all members know it", |pool| {
        if pool.elapsed() >= next_look.get() {
            next_look.set(pool.elapsed() + Duration::from_millis(50));
            while done.get() < hosts && pool.members(done.get()).iter().filter(|it| counts(it)).count() == expected {
                done.set(done.get() + 1);
            }
        }
        done.get() == hosts
    })
}

#[test]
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

/// Some members have a full backlog and pass news on only once, others have not.
#[test]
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

/// Prints the cost of each scenario for a member. CONTRIBUTING.md has the command.
#[test]
#[ignore = "a measurement"]
fn cost_of_a_pool() {
    let members = std::env::var("USHER_POOL").map_or(300, |text| text.parse().unwrap());
    let mut pool = SimulatedPool::new(1);
    for (event, scenario) in SCENARIOS {
        let (bytes, began) = (pool.sent.0 + pool.asked, Instant::now());
        let time = scenario(&mut pool, members);
        // Until gossip is at rest again.
        pool.run_for(Duration::from_secs(20));
        let processor = began.elapsed().as_secs_f64() * 1e3 / members as f64;
        let kib = (pool.sent.0 + pool.asked - bytes) as f64 / 1024.0 / members as f64;
        println!("{members} members, {event}: known after {time:.1?}; {processor:.1} ms and {kib:.0} KiB for each");
    }
}

/// Prints the cost for one member of a pool that is too large to be simulated as a whole: the others are only records.
#[test]
#[ignore = "a measurement"]
fn cost_of_a_member_of_10_000() {
    const MEMBERS: usize = 10_000;
    let mut pool = SimulatedPool::new(1);
    pool.records_statuses = false;
    (0..2).for_each(|number| pool.start(number, &name(number)));
    let resident = || {
        let pages = std::fs::read_to_string("/proc/self/statm").unwrap();
        pages.split(' ').nth(1).unwrap().parse::<f64>().unwrap() / 256.0
    };
    let mut receive = |event: &str, reply: Vec<u8>| {
        // The list of members is published at once.
        pool.now += Duration::from_secs(1);
        let (began, before) = (Instant::now(), resident());
        pool.with_core(0, |core, now| core.on_reply(now, address(2), ExchangeReply::decode(&reply).unwrap()));
        let (time, kib, mib) = (began.elapsed(), reply.len() / 1024, resident() - before);
        println!("{event}: {time:.1?}, {kib} KiB received, {mib:.0} MiB more memory");
    };
    receive("join", state_of(2..MEMBERS, 1, foca::State::Alive));
    receive("one dies", state_of(2..3, 1, foca::State::Down));
    receive("a third dies", state_of(3..MEMBERS / 3, 1, foca::State::Down));
    receive("all restart", state_of(2..MEMBERS, 2, foca::State::Alive));
    let request = pool.with_core(1, |core, now| core.join_request(now, address(0)));
    let began = Instant::now();
    let RequestOutcome::Reply(reply) = pool.with_core(0, |core, now| core.handle_request(now, request)) else {
        panic!()
    };
    let kib = reply.encode().len() / 1024;
    println!("admitting another member: {:.1?}, {kib} KiB sent", began.elapsed());
}

/// The encoded reply to a pull that misses these members.
fn state_of(numbers: std::ops::Range<usize>, started: u64, state: foca::State) -> Vec<u8> {
    let member = |number| (foca::Member::new(MemberIdentity::new(address(number), started), 0, state), 0);
    let tags: MemberTags = (0..10).map(|tag| (format!("tag{tag}"), format!("value of tag {tag}"))).collect();
    let record =
        |number| MemberRecord::new(address(number), started, name(number), format!("id of {number}"), tags.clone());
    let records = numbers.clone().filter(|_| state == foca::State::Alive).map(record).map(Arc::new).collect();
    ExchangeReply::PushPull(PushPullState {
        members: numbers.map(member).collect(),
        records,
        ..PushPullState::default()
    })
    .encode()
}
