//! Members learn the round-trip times between each other, also to members that they never probed.

use std::time::Duration;

use usher_model::coordinate::Coordinate;
use usher_tests::size::small_or_full;

use crate::{
    membership::MemberStatus,
    simulation::pool::{SimulatedPool, name},
};

/// Site of a host. There are three, each with one host behind a slow link.
fn site(number: usize) -> usize {
    number % 3
}

/// One-way delay between two hosts.
fn one_way_delay(from: usize, to: usize) -> Duration {
    const SITES: [[u64; 3]; 3] = [[200, 10_000, 40_000], [10_000, 200, 35_000], [40_000, 35_000, 200]];
    let link = |number: usize| if number < 3 { 3_000 } else { 100 };
    Duration::from_micros(SITES[site(from)][site(to)] + link(from) + link(to))
}

const HOSTS: usize = 12;

fn coordinates(pool: &mut SimulatedPool) -> Vec<Coordinate> {
    (0..HOSTS).map(|number| pool.with_core(number, |core, _| core.coordinates().own)).collect()
}

#[test]
fn estimates_converge_on_the_round_trip_times() {
    for seed in 0..small_or_full(1, 3) {
        let mut pool = SimulatedPool::new(seed);
        pool.latency = Some(one_way_delay);
        for number in 0..HOSTS {
            pool.start(number, &name(number));
            pool.join(number, 0);
        }
        pool.run_for(Duration::from_secs(180));
        let coordinates = coordinates(&mut pool);
        let mut wrong = Vec::new();
        for from in 0..HOSTS {
            for to in (0..HOSTS).filter(|to| *to != from) {
                // Round trip, with the jitter of both ways.
                let real = one_way_delay(from, to).as_secs_f64() * 2.0 * 1.05;
                let estimate = coordinates[from].seconds_to(&coordinates[to]);
                if (estimate - real).abs() > 0.15 * real + 0.001 {
                    wrong.push((from, to, estimate, real));
                }
            }
        }
        assert!(wrong.len() < HOSTS * HOSTS / 20, "seed {seed}: {wrong:?}");
        assert!(coordinates.iter().all(|it| it.error < 0.3), "seed {seed}: {coordinates:?}");
    }
}

#[test]
fn a_pause_of_a_host_or_lost_packets_do_not_move_the_others_away() {
    let mut pool = SimulatedPool::new(7);
    pool.latency = Some(one_way_delay);
    for number in 0..HOSTS {
        pool.start(number, &name(number));
        pool.join(number, 0);
    }
    pool.run_for(Duration::from_secs(120));
    let before = coordinates(&mut pool);
    pool.loss = 0.25;
    pool.stall(5, Duration::from_millis(900), false);
    pool.run_for(Duration::from_secs(10));
    let after = coordinates(&mut pool);
    for number in (0..HOSTS).filter(|number| *number != 5) {
        let moved = before[number].displacement_to(&after[number]);
        assert!(moved < 0.02, "{number} moved by {moved}");
    }
}

#[test]
fn coordinates_of_failed_members_are_left_out() {
    let mut pool = SimulatedPool::with_members(1, 4);
    pool.run_for(Duration::from_secs(10));
    let known = |pool: &mut SimulatedPool| {
        let mut names: Vec<_> =
            pool.with_core(0, |core, _| core.coordinates().others).into_iter().map(|it| it.0).collect();
        names.sort();
        names
    };
    assert_eq!(known(&mut pool), ["n1", "n2", "n3"]);
    pool.kill(2);
    pool.within(Duration::from_secs(5), "failed", |pool| pool.all_see("n2", Some(MemberStatus::Failed)));
    assert_eq!(known(&mut pool), ["n1", "n3"]);
}

#[test]
fn round_trips_to_a_member_that_is_gone_are_forgotten() {
    let mut pool = SimulatedPool::with_members(1, 3);
    pool.latency = Some(|from, to| Duration::from_millis(if from == 2 || to == 2 { 50 } else { 1 }));
    pool.run_for(Duration::from_secs(30));
    let mean = |pool: &mut SimulatedPool| pool.with_core(0, |core, _| core.coordinates().round_trip);
    assert!(mean(&mut pool) > 0.04);
    pool.kill(2);
    pool.run_for(Duration::from_secs(30));
    assert!((0.002..0.003).contains(&mean(&mut pool)));
}
