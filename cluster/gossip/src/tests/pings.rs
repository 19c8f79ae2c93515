//! A ping on request, by which a roll call finds out whether a member hears this one.

use crate::{
    core::{CoreOutput, GossipCore},
    simulation::pool::{SimulatedPool, address},
};

fn take_datagram(core: &mut GossipCore) -> Vec<u8> {
    let payload = |output| if let CoreOutput::Datagram { payload, .. } = output { Some(payload) } else { None };
    core.take_outputs().into_iter().find_map(payload).unwrap()
}

#[test]
fn only_an_ack_counts_as_a_reply() {
    let mut pool = SimulatedPool::with_members(0, 2);
    let ping = pool.with_core(0, |core, _| {
        core.ping(address(1));
        take_datagram(core)
    });
    let ack = pool.with_core(1, |core, now| {
        assert_eq!(core.on_datagram(now, &ping), None);
        take_datagram(core)
    });
    assert_eq!(pool.with_core(0, |core, now| core.on_datagram(now, &ack)), Some(address(1)));
}
