//! Fingerprints of the items in a member's state, by which a pull says what its sender knows.
//!
//! They have to be cheap, since every pull takes those of all items on both sides. Equal fingerprints of different items
//! are too rare to matter: they have 64 bits.

use std::net::{IpAddr, SocketAddr};

use foca::{Member, State};

use super::{event_buffer::WireEvent, identity::MemberIdentity, record::MemberRecord};

/// Hash of one item, equal on all members.
pub(super) type Fingerprint = u64;

/// Suspicions are left out: they come and go, and only the member that has raised one acts on it.
pub(super) fn of_liveness(member: &Member<MemberIdentity>) -> Fingerprint {
    let identity = member.id();
    let state = if member.state() == State::Down { u64::MAX } else { member.incarnation().into() };
    mix(of_address(identity.address()), [0, identity.started, identity.renewals.into(), state])
}

/// Only the process and whether it is down, which is all that the status of a member depends on.
pub(super) fn of_process(member: &Member<MemberIdentity>) -> Fingerprint {
    mix(of_address(member.id().address()), [member.id().started, (member.state() == State::Down).into()])
}

pub(super) fn of_record(record: &MemberRecord) -> Fingerprint {
    let (started, version, leave_intent) = record.precedence();
    mix(of_address(record.address), [1, started, version.into(), leave_intent as u64])
}

pub(super) fn of_event(event: &WireEvent) -> Fingerprint {
    let (high, low) = event.event.id.as_u64_pair();
    mix(0, [2, event.event.time, high, low])
}

fn of_address(address: SocketAddr) -> Fingerprint {
    let bits = match address.ip() {
        IpAddr::V4(ip) => ip.to_bits().into(),
        IpAddr::V6(ip) => ip.to_bits(),
    };
    mix(0, [(bits >> 64) as u64, bits as u64, address.port().into()])
}

/// Multiplicative hashing by the golden ratio, with the high bits folded down after each word.
pub(super) fn mix<const N: usize>(start: Fingerprint, words: [u64; N]) -> Fingerprint {
    words.into_iter().fold(start, |hash, word| {
        let product = (hash ^ word).wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        product ^ (product >> 32)
    })
}
