//! Gossip among many members in virtual time, for tests and for measurements of its cost.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, reason = "a panic fails a simulation")]

#[cfg_attr(not(test), expect(dead_code, reason = "measurements cause few of its faults"))]
pub(crate) mod pool;
mod routine;
pub(crate) mod scenarios;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use self::{
    pool::{SimulatedPool, address, name},
    scenarios::SCENARIOS,
};
use crate::{
    core::{ReplyContent::MissingItems, RequestOutcome},
    exchange::{ExchangeReply, PushPullState},
    identity::MemberIdentity,
    membership::MemberTags,
    record::MemberRecord,
};

/// Prints the cost of each scenario for a member, and then the figures of the routine.
pub fn print_cost_of_pool(members: usize) {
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
    routine::print_routine(&mut pool, members);
}

/// Prints the cost for one member of a pool that is too large to be simulated as a whole: the others are only records.
pub fn print_cost_of_member() {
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
    let request = pool.with_core(1, |core, now| core.join_request(now, crate::JoinReason::Operator, address(0)));
    let began = Instant::now();
    let RequestOutcome::Reply(reply) = pool.with_core(0, |core, now| core.handle_request(now, request, MissingItems))
    else {
        panic!()
    };
    let kib = reply.encode().len() / 1024;
    println!("admitting another member: {:.1?}, {kib} KiB sent", began.elapsed());
}

/// The encoded reply to a pull that misses these members.
fn state_of(numbers: std::ops::Range<usize>, started: u64, state: foca::State) -> Vec<u8> {
    let member = |number| (foca::Member::new(MemberIdentity::new(address(number), started), 0, state), 0);
    let tags = MemberTags::from_texts((0..10).map(|tag| (format!("tag{tag}"), format!("value of tag {tag}"))));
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
