//! Events in large pools: many members start, fail or restart at the same time.

use std::{cell::Cell, time::Duration};

use usher_model::{MemberRole, TagKey};

use super::pool::{SimulatedPool, name};
use crate::membership::{Member, MemberStatus};

/// Something that happens to a pool of that many members. Returns the time until all live members know it.
pub(crate) type Scenario = fn(&mut SimulatedPool, usize) -> Duration;

/// Each one continues the one before.
pub(crate) const SCENARIOS: [(&str, Scenario); 4] = [
    ("all start", start_all),
    ("one dies", |pool, members| unplug(pool, members - 1..members)),
    ("a third dies", |pool, members| unplug(pool, members * 2 / 3..members - 1)),
    ("all restart", start_all),
];

/// The first members are servers.
pub(crate) const SERVERS: usize = 3;

/// Starts all members, each of which joins one of the servers.
pub(crate) fn start_all(pool: &mut SimulatedPool, members: usize) -> Duration {
    pool.records_statuses = false;
    let life = format!("{:?}", pool.elapsed());
    for number in 0..members {
        let role = if number < SERVERS { MemberRole::Server } else { MemberRole::Client };
        let tags = [(TagKey::Boot, &*life), (TagKey::Role, role.as_str())];
        pool.start_with(number, &name(number), |it| {
            tags.into_iter().for_each(|(key, value)| it.tags.insert(key, value))
        });
    }
    for number in 1..members {
        pool.join(number, if number < SERVERS { 0 } else { number % SERVERS });
    }
    until_all_count(pool, members, members, |it| {
        it.status == MemberStatus::Alive && it.tags.get(TagKey::Boot) == Some(&life)
    })
}

/// Ends the last hosts that are alive.
fn unplug(pool: &mut SimulatedPool, hosts: std::ops::Range<usize>) -> Duration {
    hosts.clone().for_each(|number| pool.unplug(number));
    until_all_count(pool, hosts.start, hosts.start, |it| it.status == MemberStatus::Alive)
}

/// Runs until each of the first `hosts` members knows exactly `expected` members that `counts` selects.
pub(crate) fn until_all_count(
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
