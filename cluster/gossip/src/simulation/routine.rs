//! The routine of a large pool: how fast single changes spread, also under churn, and what packet loss does.

use std::time::Duration;

use super::{
    pool::{SimulatedPool, name},
    scenarios::{SERVERS, until_all_count},
};
use crate::membership::{MemberStatus, MemberTags};

const PHASE: Duration = Duration::from_secs(60);
/// An autoscaler replaces 50 hosts a minute.
const CHURN_INTERVAL: Duration = Duration::from_millis(1200);
const MAX_REPLACED: usize = 100;
/// Looks at the first server in each interval.
const LOOKS: u32 = 24;

/// Prints the figures of a pool in which all `members` are alive.
pub(super) fn print_routine(pool: &mut SimulatedPool, members: usize) {
    pool.run_for(PHASE);
    println!("{members} members at rest: all know a new tag after {:.1?}", spread_tag(pool, members, "at rest"));

    let replaced = MAX_REPLACED.min(members / 2);
    let (bytes, began) = (pool.sent.0 + pool.asked, pool.elapsed());
    pool.wrongly_failed.clear();
    let times = replace_hosts(pool, members, replaced);
    let kib =
        (pool.sent.0 + pool.asked - bytes) as f64 / 1024.0 / members as f64 / (pool.elapsed() - began).as_secs_f64();
    let spread = spread_tag(pool, members - replaced, "under churn");
    println!("{members} members under churn: all know a new tag after {spread:.1?}; each sends {kib:.1} KiB a second");
    if let Some((median, worst)) = times.get(times.len() / 2).zip(times.last()) {
        println!("a server knows of a silent host after {median:.1?}, and {worst:.1?} at worst of {}", times.len());
    }

    pool.loss = 0.1;
    pool.run_for(PHASE);
    println!("{members} members at 10 % loss: {} running ones were declared failed", pool.wrongly_failed.len());

    pool.loss = 0.0;
    let dying = SERVERS..SERVERS + members / 3;
    dying.clone().for_each(|number| pool.unplug(number));
    let time = until_all_count(pool, SERVERS, members - dying.len(), |member| member.status == MemberStatus::Alive);
    println!("{members} members, a third dies: the servers know it after {time:.1?}");
}

/// The time until the first `hosts` members know a new tag of the last of them.
fn spread_tag(pool: &mut SimulatedPool, hosts: usize, tag: &str) -> Duration {
    pool.with_core(hosts - 1, |core, now| core.set_tags(now, MemberTags::from_texts([(tag, "")])));
    until_all_count(pool, hosts, 1, |member| member.tags.get_by_text(tag).is_some())
}

/// Replaces the last hosts in turn. Returns the times until the first server had them as failed, in ascending order.
fn replace_hosts(pool: &mut SimulatedPool, members: usize, count: usize) -> Vec<Duration> {
    let (mut unnoticed, mut times) = (Vec::new(), Vec::new());
    for (old, new) in (members - count..members).zip(members..) {
        pool.unplug(old);
        unnoticed.push((name(old), pool.elapsed()));
        pool.start(new, &name(new));
        pool.join(new, new % SERVERS);
        for _ in 0..LOOKS {
            pool.run_for(CHURN_INTERVAL / LOOKS);
            let noticed = unnoticed.extract_if(.., |(name, _)| pool.status(0, name) == Some(MemberStatus::Failed));
            times.extend(noticed.map(|(_, since)| pool.elapsed() - since));
        }
    }
    times.sort_unstable();
    times
}
