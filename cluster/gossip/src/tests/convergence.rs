//! Simulated pools: properties that must hold whatever the network does. A failure prints its seed.

use std::time::Duration;

use usher_model::TagKey;

use super::for_each_seed;
use crate::{
    GossipPool, LeaveGuard, ServerSigner,
    core::CoreSettings,
    exchange::{ExchangeReply, PushPullState},
    identity::MemberIdentity,
    membership::{MemberStatus, MemberTags},
    name_registry::NameRegistry,
    record::{LeaveIntent, MAX_RECORD_BYTES, MemberRecord},
    simulation::pool::{SimulatedPool, address, name},
    table::ReapTimeouts,
};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);

#[test]
fn a_dead_process_is_failed_everywhere_within_five_seconds() {
    for_each_seed(20, |seed| {
        let mut pool = SimulatedPool::with_members(seed, 10);
        pool.run_for(3 * SECOND);
        pool.kill(4);
        pool.within(5 * SECOND, "failed", |pool| pool.all_see("n4", Some(MemberStatus::Failed)));
        assert_eq!(pool.false_alarms(Duration::ZERO), 0);
    });
}

#[test]
fn a_dead_host_is_failed_everywhere() {
    for_each_seed(10, |seed| {
        let mut pool = SimulatedPool::with_members(seed, 10);
        pool.unplug(4);
        pool.within(8 * SECOND, "failed", |pool| pool.all_see("n4", Some(MemberStatus::Failed)));
    });
}

#[test]
#[ignore = "needs time"]
fn nobody_is_failed_wrongly_although_packets_are_lost() {
    for loss in [0.1, 0.25] {
        for_each_seed(5, |seed| {
            let mut pool = SimulatedPool::with_members(seed, 10);
            pool.loss = loss;
            pool.run_for(60 * SECOND);
            assert_eq!(pool.false_alarms(Duration::ZERO), 0);
        });
    }
}

#[test]
fn all_members_join_although_packets_are_lost() {
    for_each_seed(5, |seed| {
        let mut pool = SimulatedPool::new(seed);
        pool.loss = 0.25;
        for number in 0..12 {
            pool.start(number, &name(number));
        }
        // Each joins the one before it, so that only the first is known to all.
        for number in 1..12 {
            // The connection may fail as well, and agents try again.
            while pool.members(number).len() == 1 {
                pool.join(number, number - 1);
                pool.run_for(2 * SECOND);
            }
        }
        pool.within(60 * SECOND, "everybody knows everybody", SimulatedPool::all_see_alive);
    });
}

#[test]
fn a_graceful_leave_is_never_a_failure() {
    for_each_seed(10, |seed| {
        let mut pool = SimulatedPool::with_members(seed, 10);
        pool.leave(3);
        pool.within(2 * SECOND, "left", |pool| pool.all_see("n3", Some(MemberStatus::Left)));
        pool.kill(3);
        pool.run_for(60 * SECOND);
        assert!(pool.all_see("n3", Some(MemberStatus::Left)));
        let failed = pool.seen.iter().find(|(_, _, of, status)| of == "n3" && *status == MemberStatus::Failed);
        assert_eq!(failed, None);
        // It may rejoin.
        pool.start(3, "n3");
        pool.join(3, 0);
        pool.within(5 * SECOND, "back", SimulatedPool::all_see_alive);
    });
}

#[test]
fn a_host_alone_leaves_at_once() {
    let mut pool = SimulatedPool::with_members(1, 1);
    assert_eq!(pool.status(0, "n0"), Some(MemberStatus::Alive));
    pool.leave(0);
    assert_eq!(pool.status(0, "n0"), Some(MemberStatus::Left));
    assert_eq!(pool.elapsed(), Duration::from_millis(50));
}

#[test]
fn a_restarted_process_replaces_the_old_one() {
    for_each_seed(10, |seed| {
        let mut pool = SimulatedPool::with_members(seed, 10);
        // Restarts before anybody noticed, while the member is suspected, and after it failed.
        for pause in [50, 1200, 10_000] {
            pool.kill(5);
            pool.run_for(Duration::from_millis(pause));
            let life = format!("after {pause}");
            let tags = MemberTags::from_texts([("life", &life)]);
            pool.start_with(5, "n5", |it| it.tags = tags);
            pool.join(5, 0);
            let is_shown = |pool: &SimulatedPool| {
                (0..10).all(|at| {
                    let member = pool.members(at).iter().find(|it| it.name == "n5").unwrap();
                    member.status == MemberStatus::Alive && member.tags.get_by_text("life") == Some(&*life)
                })
            };
            pool.within(3 * SECOND, "the new life is shown", is_shown);
            let since = pool.elapsed();
            pool.run_for(20 * SECOND);
            assert_eq!(pool.false_alarms(since), 0, "{pause}");
        }
    });
}

#[test]
fn a_process_restarted_at_another_address_replaces_the_old_one() {
    for_each_seed(10, |seed| {
        let mut pool = SimulatedPool::with_members(seed, 10);
        for (pause, from, to) in [(50, 5, 20), (10_000, 20, 21)] {
            pool.kill(from);
            pool.run_for(Duration::from_millis(pause));
            pool.start(to, "n5");
            pool.join_now(to, 0).unwrap();
            let is_there = |pool: &SimulatedPool| {
                (0..5).all(|at| {
                    let mut named = pool.members(at).iter().filter(|it| it.name == "n5");
                    let member = named.next();
                    named.next().is_none()
                        && member.is_some_and(|it| it.address == address(to).ip() && it.status == MemberStatus::Alive)
                })
            };
            pool.within(3 * SECOND, "the new address is shown", is_there);
        }
        // The old process does not come back either when the new one is pruned.
        pool.kill(21);
        pool.until("failed", |pool| pool.all_see("n5", Some(MemberStatus::Failed)));
        pool.with_core(0, |core, now| core.force_leave(now, "n5", true, None)).unwrap();
        pool.within(5 * SECOND, "forgotten", |pool| pool.all_see("n5", None));
    });
}

#[test]
fn a_clock_that_was_set_back_does_not_keep_a_host_out() {
    let mut pool = SimulatedPool::with_members(1, 5);
    pool.kill(2);
    pool.start_with(2, "n2", |it| (it.started, it.tags) = (5, MemberTags::from_texts([("life", "2")])));
    pool.join(2, 0);
    pool.within(5 * SECOND, "alive", |pool| {
        (0..5).all(|at| {
            let member = pool.members(at).iter().find(|it| it.name == "n2").unwrap();
            member.status == MemberStatus::Alive && member.tags.get_by_text("life").is_some()
        })
    });
}

#[test]
fn a_partitioned_pool_heals_by_itself() {
    for hosts in [2, 3, 10] {
        for_each_seed(5, |seed| {
            let mut pool = SimulatedPool::with_members(seed, hosts);
            let (one, other): (Vec<usize>, Vec<usize>) = (0..hosts).partition(|number| number % 2 == 0);
            pool.partition(&[&one, &other]);
            pool.until("each side has failed for the other", |pool| {
                one.iter().all(|at| other.iter().all(|of| pool.status(*at, &name(*of)) == Some(MemberStatus::Failed)))
                    && other
                        .iter()
                        .all(|at| one.iter().all(|of| pool.status(*at, &name(*of)) == Some(MemberStatus::Failed)))
            });
            pool.run_for(120 * SECOND);
            pool.partition(&[]);
            pool.within(15 * SECOND, "together again", SimulatedPool::all_see_alive);
            pool.run_for(60 * SECOND);
            assert!(pool.all_see_alive());
        });
    }
}

#[test]
fn a_host_cut_off_in_one_direction_from_one_other_is_not_failed() {
    for_each_seed(5, |seed| {
        let mut pool = SimulatedPool::with_members(seed, 6);
        pool.cut(1, 2);
        pool.run_for(60 * SECOND);
        assert_eq!(pool.false_alarms(Duration::ZERO), 0);
    });
}

#[test]
#[ignore = "needs time"]
fn a_stalled_host_suspects_nobody_and_recovers() {
    for_each_seed(10, |seed| {
        let mut pool = SimulatedPool::with_members(seed, 10);
        for (stall, deaf) in [(1, false), (3, true), (20, false), (20, true)] {
            let since = pool.elapsed();
            pool.stall(7, stall * SECOND, deaf);
            // Messages that it missed do not make it suspect anybody.
            for _ in 0..40 {
                pool.run_for(stall * SECOND / 20);
                assert_eq!(pool.with_core(7, |core, _| core.awareness_and_suspects().1), 0, "stalled for {stall} s");
            }
            pool.run_for(15 * SECOND);
            let failed = pool.seen.iter().find(|(at, _, of, status)| {
                *at >= since && of != "n7" && matches!(status, MemberStatus::Failed | MemberStatus::Left)
            });
            assert_eq!(failed, None, "stalled for {stall} s");
            assert!(pool.all_see_alive(), "stalled for {stall} s");
        }
    });
}

#[test]
fn a_slow_host_suspects_nobody() {
    for_each_seed(5, |seed| {
        let mut pool = SimulatedPool::with_members(seed, 10);
        let since = pool.elapsed();
        // It is stalled for seven tenths of every second.
        for _ in 0..60 {
            pool.stall(7, Duration::from_millis(700), false);
            pool.run_for(SECOND);
        }
        assert_eq!(pool.false_alarms(since), 0);
    });
}

/// A stranger who knows the gossip key says that a host left that is down, or about to fail.
#[test]
fn only_a_server_can_say_that_a_host_has_left() {
    for_each_seed(5, |seed| {
        let signer = || ServerSigner::from_secret("servers").unwrap();
        let mut pool = SimulatedPool::new(seed);
        for number in 0..5 {
            // The last one is the stranger.
            let guard = if number < 4 { LeaveGuard::new(move || Some(signer().key())) } else { LeaveGuard::default() };
            pool.start_with(number, &name(number), |settings| settings.leave_guard = guard);
            if number > 0 {
                pool.join(number, 0);
            }
            pool.run_for(Duration::from_millis(50));
        }
        pool.until("everybody knows everybody", |pool| pool.all_see_alive());
        pool.kill(1);
        for prune in [false, true] {
            pool.with_core(4, |core, now| core.force_leave(now, "n1", prune, None)).unwrap();
            pool.run_for(30 * SECOND);
            assert_eq!(pool.status_at(0, "n1"), Some(MemberStatus::Failed), "{prune}");
        }
        pool.with_core(2, |core, now| core.force_leave(now, "n1", false, Some(&signer()))).unwrap();
        pool.within(5 * SECOND, "it left", |pool| pool.status_at(0, "n1") != Some(MemberStatus::Failed));
        // A host that leaves has a server's signature for its own process.
        for (number, signature) in [(2, None), (3, Some(()))] {
            pool.with_core(number, |core, now| {
                let signature = signature.and_then(|()| {
                    let (name, id) = (name(number), format!("id of {}", name(number)));
                    signer().sign_leave(&name, &id, core.started())
                });
                core.leave(now, signature);
            });
        }
        pool.within(60 * SECOND, "both are judged", |pool| {
            pool.status_at(0, "n2") == Some(MemberStatus::Failed) && pool.status_at(0, "n3") == Some(MemberStatus::Left)
        });
    });
}

#[test]
fn a_forged_record_does_not_make_a_failed_host_leave() {
    for_each_seed(5, |seed| {
        let signer = || ServerSigner::from_secret("servers").unwrap();
        let mut pool = SimulatedPool::new(seed);
        for number in 0..4 {
            pool.start_with(number, &name(number), |settings| {
                settings.leave_guard = LeaveGuard::new(move || Some(signer().key()));
            });
            if number > 0 {
                pool.join(number, 0);
            }
            pool.run_for(Duration::from_millis(50));
        }
        pool.until("everybody knows everybody", |pool| pool.all_see_alive());
        let start = pool.with_core(1, |core, _| core.started());
        pool.kill(1);
        pool.until("failed", |pool| pool.all_see("n1", Some(MemberStatus::Failed)));
        for (version, (started, node_id)) in (9..).zip([(start, "id of n1"), (start, "other"), (start + 1, "other")]) {
            let first = MemberRecord::new(address(1), started, name(1), node_id.to_owned(), Default::default());
            let record = MemberRecord { version, leave_intent: LeaveIntent::Left, ..first };
            pool.with_core(0, |core, _| core.broadcast_record(record.into()));
            pool.run_for(10 * SECOND);
            assert!(pool.all_see("n1", Some(MemberStatus::Failed)));
        }
    });
}

#[test]
fn a_failed_host_can_be_made_to_have_left_or_be_forgotten() {
    for_each_seed(5, |seed| {
        let mut pool = SimulatedPool::with_members(seed, 10);
        pool.kill(3);
        pool.kill(4);
        pool.until("failed", |pool| {
            pool.all_see("n3", Some(MemberStatus::Failed)) && pool.all_see("n4", Some(MemberStatus::Failed))
        });
        pool.with_core(0, |core, now| core.force_leave(now, "n3", false, None)).unwrap();
        pool.with_core(1, |core, now| core.force_leave(now, "n4", true, None)).unwrap();
        pool.within(5 * SECOND, "left and forgotten", |pool| {
            pool.all_see("n3", Some(MemberStatus::Left)) && pool.all_see("n4", None)
        });
        pool.run_for(300 * SECOND);
        assert!(pool.all_see("n3", Some(MemberStatus::Left)) && pool.all_see("n4", None), "it stays so");
        // Both may rejoin.
        for number in [3, 4] {
            pool.start(number, &name(number));
            pool.join(number, 0);
        }
        pool.within(5 * SECOND, "back", SimulatedPool::all_see_alive);
        assert!(pool.with_core(0, |core, now| core.force_leave(now, "nosuch", false, None)).is_err());
    });
}

#[test]
fn a_living_host_refutes_that_it_has_left() {
    for_each_seed(5, |seed| {
        let mut pool = SimulatedPool::with_members(seed, 10);
        for prune in [false, true] {
            pool.with_core(0, |core, now| core.force_leave(now, "n3", prune, None)).unwrap();
            pool.run_for(5 * SECOND);
            assert!(pool.all_see_alive());
        }
        assert_eq!(pool.false_alarms(Duration::ZERO), 0);
        // The same after a partition during which it was marked as left.
        pool.partition(&[&[0, 1, 2, 4, 5, 6, 7, 8, 9], &[3]]);
        pool.until("failed", |pool| (4..10).all(|at| pool.status(at, "n3") == Some(MemberStatus::Failed)));
        pool.with_core(0, |core, now| core.force_leave(now, "n3", false, None)).unwrap();
        pool.until("left", |pool| (4..10).all(|at| pool.status(at, "n3") == Some(MemberStatus::Left)));
        pool.partition(&[]);
        pool.within(60 * SECOND, "back", SimulatedPool::all_see_alive);
    });
}

#[test]
#[ignore = "needs time"]
fn tags_reach_everybody_although_packets_are_lost() {
    for_each_seed(5, |seed| {
        let mut pool = SimulatedPool::with_members(seed, 10);
        pool.loss = 0.25;
        for (value, size) in [("small", 10), ("large", MAX_RECORD_BYTES / 2)] {
            let fillers = (0..size / 500).map(|n| (format!("filler{n}"), "x".repeat(480)));
            let tags = MemberTags::from_texts(fillers.chain([("key".to_owned(), value.to_owned())]));
            pool.with_core(0, |core, now| core.set_tags(now, tags.clone()));
            let everybody = |pool: &SimulatedPool| (0..10).all(|at| pool.members(at)[0].tags == tags);
            // A large record travels by push/pull alone.
            let time = pool.until("everybody has the tags", everybody);
            assert!(value == "large" || time < 5 * SECOND, "{time:?}");
        }
    });
}

#[test]
fn the_first_keeps_a_name_and_an_id_while_it_lives() {
    for_each_seed(5, |seed| {
        let mut pool = SimulatedPool::with_members(seed, 5);
        pool.start(10, "n3");
        let reason = pool.join_now(10, 0).unwrap_err();
        assert_eq!(reason, format!("name 'n3' is in use: {} has it, and {} claims it", address(3), address(10)));
        pool.start_with(11, "n11", |it| it.node_id = "id of n3".to_owned());
        let reason = pool.join_now(11, 4).unwrap_err();
        assert_eq!(reason, format!("id id of n3 is in use: {} has it, and {} claims it", address(3), address(11)));
        // Two pools merge, so that no member checks whether these may join.
        pool.start(12, "n12");
        pool.join_now(11, 12).unwrap();
        pool.join_now(12, 0).unwrap();
        pool.run_for(30 * SECOND);
        for at in 0..5 {
            assert_eq!(pool.status(at, "n11"), None, "seen at {at}");
            assert_eq!(pool.status(at, "n12"), Some(MemberStatus::Alive), "seen at {at}");
            let named: Vec<_> = pool.members(at).iter().filter(|it| it.name == "n3").collect();
            assert!(named.len() == 1 && named[0].address == address(3).ip());
        }
        pool.kill(3);
        pool.until("the second has it once the first is gone", |pool| {
            pool.status(0, "n11") == Some(MemberStatus::Alive)
        });
    });
}

#[test]
fn the_registered_owner_of_a_name_takes_it_back() {
    for_each_seed(5, |seed| {
        let mut pool = SimulatedPool::with_members(seed, 3);
        let registry = NameRegistry::new(|name| (name == "n2").then(|| "id of n2".into()));
        pool.kill(0);
        pool.start_with(0, "n0", |it| it.names = registry);
        pool.join(0, 1);
        pool.until("everybody knows everybody", |pool| pool.all_see_alive());
        pool.unplug(2);
        pool.until("failed", |pool| pool.all_see("n2", Some(MemberStatus::Failed)));
        pool.start_with(10, "n2", |it| it.node_id = "id of a stranger".to_owned());
        pool.join_now(10, 0).unwrap();
        let address_at =
            |pool: &SimulatedPool, at| pool.members(at).iter().find(|it| it.name == "n2").map(|it| it.address);
        pool.until("the stranger has the name", |pool| address_at(pool, 0) == Some(address(10).ip()));
        pool.start(2, "n2");
        pool.join_now(2, 0).unwrap();
        pool.until("the owner has it again", |pool| address_at(pool, 0) == Some(address(2).ip()));
        pool.run_for(30 * SECOND);
        assert_eq!(address_at(&pool, 0), Some(address(2).ip()));
    });
}

#[test]
#[ignore = "needs time"]
fn failed_members_are_reaped_in_time_and_everywhere() {
    let mut pool = SimulatedPool::new(1);
    pool.reap_timeouts = ReapTimeouts { failed: 72 * HOUR / 72, left: HOUR / 2 };
    for number in 0..6 {
        pool.start(number, &name(number));
    }
    (1..6).for_each(|number| pool.join(number, 0));
    pool.until("everybody knows everybody", SimulatedPool::all_see_alive);
    pool.kill(5);
    pool.leave(4);
    pool.kill(4);
    pool.until("failed", |pool| pool.all_see("n5", Some(MemberStatus::Failed)));
    pool.run_for(HOUR / 2 - 60 * SECOND);
    // A member that joins late learns the statuses, and reaps with the others.
    pool.start(6, "n6");
    pool.join(6, 0);
    pool.run_for(5 * SECOND);
    assert_eq!(pool.status(6, "n5"), Some(MemberStatus::Failed));
    assert_eq!(pool.status(6, "n4"), Some(MemberStatus::Left));
    pool.run_for(120 * SECOND);
    assert!(pool.all_see("n4", None));
    assert!(pool.all_see("n5", Some(MemberStatus::Failed)));
    pool.run_for(HOUR / 2);
    assert!(pool.all_see("n5", None));
    pool.run_for(600 * SECOND);
    assert!(pool.all_see("n5", None) && pool.all_see("n4", None), "nobody brings them back");
}

#[test]
fn a_member_may_advertise_its_reconnect_timeout() {
    let mut pool = SimulatedPool::with_members(1, 4);
    for (number, timeout) in [(4, "10m0s"), (5, "0s"), (6, "soon")] {
        let set_timeout = |settings: &mut CoreSettings| settings.tags.insert(TagKey::ReconnectTimeout, timeout);
        pool.start_with(number, &name(number), set_timeout);
        pool.join(number, 0);
    }
    pool.until("everybody knows everybody", SimulatedPool::all_see_alive);
    (4..7).for_each(|number| pool.kill(number));
    pool.until("failed", |pool| (4..7).all(|number| pool.all_see(&name(number), Some(MemberStatus::Failed))));
    pool.run_for(540 * SECOND);
    // A member that joins late reaps with the others.
    pool.start(7, "n7");
    pool.join(7, 0);
    pool.run_for(5 * SECOND);
    assert_eq!(pool.status(7, "n4"), Some(MemberStatus::Failed));
    pool.run_for(HOUR / 6);
    assert!(pool.all_see("n4", None));
    assert!(pool.all_see("n5", Some(MemberStatus::Failed)) && pool.all_see("n6", Some(MemberStatus::Failed)));
}

#[test]
fn a_pool_whose_every_host_starts_again_comes_together() {
    for_each_seed(5, |seed| {
        let mut pool = SimulatedPool::with_members(seed, 5);
        (0..5).for_each(|number| pool.kill(number));
        for number in 0..5 {
            pool.start(number, &name(number));
            pool.run_for(SECOND);
        }
        (1..5).for_each(|number| pool.join(number, 0));
        pool.within(10 * SECOND, "together", SimulatedPool::all_see_alive);
    });
}

#[test]
fn members_that_are_made_up_are_forgotten() {
    let mut pool = SimulatedPool::with_members(1, 3);
    let made_up = |number: u32| {
        let address = std::net::SocketAddr::from((std::net::Ipv4Addr::from_bits(0x0b00_0000 + number), 8301));
        (foca::Member::alive(MemberIdentity::new(address, 1)), 0)
    };
    let state = PushPullState { members: (0..30_000).map(made_up).collect(), ..PushPullState::default() };
    pool.with_core(0, |core, now| core.on_reply(now, address(1), ExchangeReply::PushPull(state)));
    assert!(pool.with_core(0, |core, _| core.foca_member_count()) < 10);
    assert!(pool.all_see_alive());
    for number in 0..50 {
        let reply = ExchangeReply::TcpAck { member: made_up(number).0, packets: Vec::new() };
        pool.with_core(0, |core, now| core.on_reply(now, address(1), reply));
    }
    assert!(pool.with_core(0, |core, _| core.foca_member_count()) > 50, "they may come to be known");
    pool.run_for(600 * SECOND);
    assert!((0..3).all(|at| pool.with_core(at, |core, _| core.foca_member_count()) < 10));
    assert!(pool.all_see_alive());
}

#[test]
fn the_pool_between_datacenters_takes_its_time() {
    for_each_seed(3, |seed| {
        let mut pool = SimulatedPool::new(seed);
        for number in 0..6 {
            pool.start_with(number, &name(number), |it| it.pool = GossipPool::Wan);
        }
        (1..6).for_each(|number| pool.join(number, 0));
        pool.within(10 * SECOND, "everybody knows everybody", SimulatedPool::all_see_alive);
        pool.loss = 0.1;
        pool.run_for(300 * SECOND);
        assert_eq!(pool.false_alarms(Duration::ZERO), 0);
        pool.unplug(3);
        pool.within(90 * SECOND, "failed", |pool| pool.all_see("n3", Some(MemberStatus::Failed)));
        pool.leave(4);
        pool.within(10 * SECOND, "left", |pool| pool.all_see("n4", Some(MemberStatus::Left)));
    });
}

#[test]
fn a_member_at_rest_wakes_up_only_to_probe() {
    let mut pool = SimulatedPool::with_members(1, 5);
    pool.run_for(Duration::from_secs(30));
    let before = pool.timer_calls;
    pool.run_for(Duration::from_secs(60));
    let each_second = (pool.timer_calls - before) as f64 / 5.0 / 60.0;
    assert!((2.0..2.5).contains(&each_second), "{each_second} timers a second");
}

#[test]
fn a_member_at_rest_costs_the_same_in_a_larger_pool() {
    let costs = [8, 24].map(|hosts| {
        let mut pool = SimulatedPool::with_members(1, hosts);
        let sent = |pool: &SimulatedPool| (pool.sent.0 + pool.asked) as f64 / hosts as f64;
        // The records of the joins are broadcast completely first.
        pool.run_for(60 * SECOND);
        let before = sent(&pool);
        pool.run_for(100 * SECOND);
        (sent(&pool) - before) / 100.0
    });
    let [small, large] = costs;
    assert!(small > 0.0 && large < 1.05 * small, "bytes a second: {costs:?}");
}

#[test]
fn the_same_seed_tells_the_same_story() {
    let story = || {
        let mut pool = SimulatedPool::with_members(7, 10);
        pool.loss = 0.25;
        pool.kill(3);
        pool.run_for(20 * SECOND);
        (pool.seen, pool.sent)
    };
    assert_eq!(story(), story());
}
