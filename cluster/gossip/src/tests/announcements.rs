//! A member that announces its stop.

use std::time::Duration;

use usher_model::TagKey;

use super::for_each_seed;
use crate::{
    membership::{MemberPhase, MemberStatus},
    simulation::pool::{SimulatedPool, name},
};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn a_stopped_member_is_restarting_until_its_grace_is_over() {
    for_each_seed(5, |seed| {
        // With two members, nothing else wakes up the one that remains.
        let mut pool = SimulatedPool::with_members(seed, 2);
        let tags = [(TagKey::Stopping, "20s")].into_iter().collect();
        pool.with_core(1, |core, now| core.set_tags(now, tags));
        pool.run_for(SECOND);
        pool.kill(1);
        pool.until("it has failed", |pool| pool.all_see(&name(1), Some(MemberStatus::Failed)));
        pool.run_for(19 * SECOND);
        assert_eq!(pool.members(0)[1].phase(), MemberPhase::Restarting(20 * SECOND));
        pool.run_for(2 * SECOND);
        assert_eq!(pool.members(0)[1].phase(), MemberPhase::Stopped);
        assert!(!pool.members(0)[1].has_shut_down());
    });
}
