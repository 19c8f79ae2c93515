//! Pools in which more members have gone than are remembered.

use std::time::Duration;

use usher_model::TagKey;

use crate::{
    departed::DepartedLimits,
    membership::MemberStatus::{self, Failed, Left},
    simulation::pool::{SimulatedPool, name},
};

const MINUTE: Duration = Duration::from_secs(60);

/// Two members with these limits, and a third with large ones that goes on reporting all. Then the members from 3 on come and
/// go, one a minute. The first of them is a server.
fn pool_after(departures: &[MemberStatus], limits: DepartedLimits) -> SimulatedPool {
    let mut pool = SimulatedPool::new(1);
    for (number, limits) in [limits, limits, DepartedLimits::DEFAULT].into_iter().enumerate() {
        pool.start_with(number, &name(number), |settings| {
            settings.departed_limits = limits;
            // Probes are most of the work of a simulated hour.
            settings.tuning.probe_interval = Some(Duration::from_secs(3));
        });
        pool.join(number, 0);
    }
    for (number, status) in (3..).zip(departures) {
        let role = if number == 3 { "consul" } else { "node" };
        pool.start_with(number, &name(number), |settings| settings.tags.insert(TagKey::Role, role));
        pool.join(number, 0);
        pool.until("everybody knows everybody", SimulatedPool::all_see_alive);
        if *status == Left {
            pool.leave(number);
        }
        pool.kill(number);
        pool.until(&format!("{number} is {status:?}"), |pool| pool.all_see(&name(number), Some(*status)));
        pool.run_for(MINUTE);
    }
    pool
}

/// Checks that all stay for an hour, and that then these are left for good.
fn assert_kept(mut pool: SimulatedPool, expected: &[&str]) {
    let departed = |pool: &SimulatedPool, at| Vec::from_iter(pool.members(at)[3..].iter().map(|it| it.name.clone()));
    let all = departed(&pool, 2);
    pool.run_for(45 * MINUTE);
    assert_eq!(departed(&pool, 0), all);
    pool.run_for(20 * MINUTE);
    let published = pool.seen.len();
    pool.run_for(10 * MINUTE);
    assert_eq!(pool.seen[published..], [], "nobody brings them back");
    for at in 0..2 {
        assert_eq!(departed(&pool, at), expected);
        assert_eq!(pool.with_core(at, |core, _| core.foca_member_count()), 2 + expected.len());
    }
    assert_eq!(departed(&pool, 2), all);
}

#[test]
fn only_the_last_members_that_left_are_kept() {
    let pool = pool_after(&[Left, Failed, Left, Left, Left], DepartedLimits { left: 2, members: 100 });
    assert_kept(pool, &["n4", "n6", "n7"]);
}

#[test]
fn a_full_table_gets_room_from_members_that_left_and_from_failed_clients() {
    let pool = pool_after(&[Failed, Left, Failed, Failed, Failed], DepartedLimits { left: 2, members: 5 });
    assert_kept(pool, &["n3", "n6", "n7"]);
}
