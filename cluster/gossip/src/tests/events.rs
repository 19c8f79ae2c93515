//! User events in simulated pools: every member gets each event once, soon and in order, but none from before its
//! start.

use std::time::Duration;

use super::for_each_seed;
use crate::simulation::pool::{SimulatedPool, address, name};

const SECOND: Duration = Duration::from_secs(1);

fn all_delivered(pool: &SimulatedPool, hosts: usize, count: usize) -> bool {
    (0..hosts).all(|host| pool.delivered_events(host).len() >= count)
}

#[test]
#[ignore = "needs time"]
fn an_event_is_everywhere_within_a_second_although_packets_are_lost() {
    for (seeds, loss) in [(2, 0.0), (6, 0.25)] {
        for_each_seed(seeds, |seed| {
            let mut pool = SimulatedPool::with_members(seed, 30);
            pool.loss = loss;
            pool.run_for(SECOND);
            for round in 1..=10 {
                pool.fire(round, &format!("e{round}"));
                pool.within(SECOND, "told", |pool| all_delivered(pool, 30, round));
            }
            pool.run_for(5 * SECOND);
            let expected: Vec<String> = (1..=10).map(|round| format!("e{round}")).collect();
            for host in 0..30 {
                assert_eq!(pool.delivered_events(host), expected, "{}: once each, in order", name(host));
            }
        });
    }
}

#[test]
fn events_of_one_host_arrive_in_order() {
    for_each_seed(20, |seed| {
        let mut pool = SimulatedPool::with_members(seed, 10);
        pool.loss = 0.25;
        let expected: Vec<String> = (0..30).map(|round| format!("e{round:02}")).collect();
        for event in &expected {
            pool.fire(3, event);
            pool.run_for(Duration::from_millis(5));
        }
        pool.within(5 * SECOND, "told", |pool| all_delivered(pool, 10, 30));
        for host in 0..10 {
            assert_eq!(pool.delivered_events(host), expected, "{}", name(host));
        }
    });
}

#[test]
fn new_members_do_not_get_old_events() {
    for_each_seed(10, |seed| {
        let mut pool = SimulatedPool::with_members(seed, 5);
        for event in 0..20 {
            pool.fire(event % 5, &format!("old{event}"));
        }
        pool.run_for(2 * SECOND);
        // New members that join each other first, and then the pool.
        for host in [5, 6, 7] {
            pool.start(host, &name(host));
        }
        pool.join_now(6, 5).unwrap();
        pool.join_now(7, 6).unwrap();
        pool.run_for(SECOND);
        pool.join_now(5, 0).unwrap();
        pool.until("together", SimulatedPool::all_see_alive);
        // A member that restarts.
        pool.kill(2);
        pool.start(2, "n2");
        pool.join_now(2, 1).unwrap();
        pool.run_for(90 * SECOND);
        pool.fire(7, "new");
        pool.within(SECOND, "told", |pool| {
            (0..8).all(|host| pool.delivered_events(host).last().is_some_and(|it| it == "new"))
        });
        for host in [2, 5, 6, 7] {
            assert_eq!(pool.delivered_events(host), ["new"], "{}", name(host));
        }
        assert_eq!(pool.delivered_events(0).len(), 21);
    });
}

#[test]
fn a_partitioned_member_gets_events_later_and_once() {
    for_each_seed(10, |seed| {
        let mut pool = SimulatedPool::with_members(seed, 6);
        pool.partition(&[&[0, 1, 2, 3], &[4, 5]]);
        pool.run_for(SECOND);
        pool.fire(0, "here");
        pool.fire(5, "there");
        pool.run_for(40 * SECOND);
        assert_eq!((pool.delivered_events(1).len(), pool.delivered_events(4).len()), (1, 1));
        pool.partition(&[]);
        pool.within(90 * SECOND, "told", |pool| all_delivered(pool, 6, 2));
        pool.run_for(90 * SECOND);
        for host in 0..6 {
            assert_eq!(pool.delivered_events(host).len(), 2, "{}", address(host));
        }
    });
}

#[test]
#[ignore = "needs time"]
fn a_flood_of_events_does_not_hold_up_member_records() {
    for_each_seed(2, |seed| {
        let mut pool = SimulatedPool::with_members(seed, 10);
        for event in 0..2000 {
            pool.fire(event % 3, &format!("e{event}"));
            if event == 1000 {
                pool.start(10, "n10");
                pool.join(10, 0);
            }
            pool.run_for(Duration::from_millis(2));
        }
        pool.within(SECOND, "the newcomer is known", SimulatedPool::all_see_alive);
        assert_eq!(pool.false_alarms(Duration::ZERO), 0);
        pool.run_for(40 * SECOND);
        for host in 0..10 {
            let delivered = pool.delivered_events(host);
            let (count, mut unique) = (delivered.len(), delivered.to_vec());
            unique.sort_unstable();
            unique.dedup();
            assert_eq!(unique.len(), count, "told twice");
            assert!(count > 1000, "{}: {count} of 2000", name(host));
        }
    });
}
