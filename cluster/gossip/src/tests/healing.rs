//! Hosts that return after a partition do not harm those that were never away.

use std::time::Duration;

use usher_tests::size::small_or_full;

use crate::{
    membership::MemberStatus,
    simulation::pool::{SimulatedPool, name},
};

const SECOND: Duration = Duration::from_secs(1);

/// The reports of hosts that stayed, on others that stayed, that these have failed.
fn accusations_among(pool: &SimulatedPool, stayed: &[usize]) -> Vec<String> {
    let names: Vec<String> = stayed.iter().map(|number| name(*number)).collect();
    let among = pool.seen.iter().filter(|(_, observer, member, _)| names.contains(observer) && names.contains(member));
    let failed = among.filter(|(.., status)| *status == MemberStatus::Failed);
    failed.map(|(at, observer, member, _)| format!("{at:?}: {observer} on {member}")).collect()
}

#[test]
#[ignore = "needs time"]
fn returning_hosts_make_nobody_fail_however_long_they_were_away() {
    let stayed: Vec<usize> = (0..6).collect();
    for (seed, tenths) in (0..60).zip((10..70).step_by(3).chain([120, 400]).cycle()) {
        let mut pool = SimulatedPool::with_members(seed, 10);
        match seed % 2 {
            0 => pool.partition(&[&stayed, &[6], &[7], &[8], &[9]]),
            _ => pool.partition(&[&stayed, &[6, 7, 8, 9]]),
        }
        pool.run_for(SECOND * tenths / 10);
        pool.partition(&[]);
        pool.run_for(45 * SECOND);
        assert!(pool.all_see_alive(), "seed {seed}");
        assert_eq!(accusations_among(&pool, &stayed), [""; 0], "seed {seed}, away for {tenths} tenths of a second");
    }
}

#[test]
fn a_death_that_only_a_returning_host_has_seen_is_believed_after_a_check() {
    for seed in 0..small_or_full(2, 10) {
        let mut pool = SimulatedPool::with_members(seed, 6);
        pool.partition(&[&[0, 1, 2, 3, 4], &[5]]);
        pool.run_for(12 * SECOND);
        pool.unplug(4);
        pool.partition(&[]);
        pool.within(15 * SECOND, "the dead host has failed", |pool| pool.all_see(&name(4), Some(MemberStatus::Failed)));
        assert_eq!(accusations_among(&pool, &[0, 1, 2, 3]), [""; 0], "seed {seed}");
    }
}
