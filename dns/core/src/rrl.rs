//! Response rate limiting (RRL), as in BIND, NSD and Knot: limits equal responses to one network, so that queries with
//! a spoofed address cannot use this server to flood their victim.
//!
//! Responses are counted by network and content: answers by name and type, negative answers and errors each together.
//! Every second limited response is sent as a bare header with TC, so that the real owner of a spoofed address can
//! still query over TCP. The others are dropped. Clients with a valid cookie, on this host or on a stream have proven
//! their address and are not limited. Pure: the time is an argument. Each thread has its own limiter; nothing is
//! shared.

use std::net::IpAddr;

use crate::wire::suffix_table;

/// Number of buckets, a power of two. A new network or answer replaces the one in its bucket, whose count is lost.
const SLOTS: usize = 8192;
/// One in this many limited responses is sent as a bare header.
const SLIP: u8 = 2;
/// Prefix length of IPv4 networks.
const V4_BITS: u32 = 24;
/// Prefix length of IPv6 networks.
const V6_BITS: u32 = 56;

/// The decision on a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RrlAction {
    Send,
    /// Send it without records, with TC.
    Slip,
    /// Do not send it.
    Drop,
}

/// The content that responses are counted by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResponseClass<'k> {
    /// An answer for this name (labels) and type.
    Answer(&'k [u8], u16),
    /// No such name, or no such record.
    Negative,
    Error,
}

#[derive(Clone, Copy, Default)]
struct RrlBucket {
    key: u64,
    second: u32,
    sent: u32,
    limited: u8,
}

/// Counts responses and decides on them.
#[derive(Default)]
pub(crate) struct ResponseRateLimiter {
    /// Empty until the first response is counted.
    slots: Vec<RrlBucket>,
}

impl ResponseRateLimiter {
    /// Counts a response in the second `second`, and decides on it. `max` is the limit for its class and network in a
    /// second.
    pub(crate) fn check(&mut self, client: IpAddr, class: ResponseClass<'_>, max: u32, second: u32) -> RrlAction {
        if client.is_loopback() {
            return RrlAction::Send;
        }
        if self.slots.is_empty() {
            self.slots.resize(SLOTS, RrlBucket::default());
        }
        let key = key(client, class);
        let index = (key % SLOTS as u64) as usize;
        let Some(slot) = self.slots.get_mut(index) else { return RrlAction::Send };
        if slot.key != key || slot.second != second {
            *slot = RrlBucket { key, second, ..RrlBucket::default() };
        }
        if slot.sent < max {
            slot.sent += 1;
            return RrlAction::Send;
        }
        slot.limited = (slot.limited + 1) % SLIP;
        if slot.limited == 0 { RrlAction::Slip } else { RrlAction::Drop }
    }
}

fn key(client: IpAddr, class: ResponseClass<'_>) -> u64 {
    let network = match client {
        IpAddr::V4(address) => u64::from(u32::from(address) >> (32 - V4_BITS)),
        IpAddr::V6(address) => (u128::from(address) >> (128 - V6_BITS)) as u64 | 1 << 63,
    };
    let class_hash = match class {
        ResponseClass::Answer(name, qtype) => u64::from(suffix_table::hash_name(name)) << 16 | u64::from(qtype),
        ResponseClass::Negative => 1 << 60,
        ResponseClass::Error => 1 << 61,
    };
    (network ^ class_hash.rotate_left(7)).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29) ^ class_hash
}

#[cfg(test)]
mod tests {
    use super::*;

    const WEB: ResponseClass<'_> = ResponseClass::Answer(b"\x03web\x07service\x06consul", 1);

    fn check_for(limiter: &mut ResponseRateLimiter, client: &str, class: ResponseClass<'_>, second: u32) -> RrlAction {
        limiter.check(client.parse().unwrap(), class, 2, second)
    }

    #[test]
    fn equal_replies_to_a_network_are_limited() {
        use RrlAction::{Drop, Send, Slip};
        let mut limiter = ResponseRateLimiter::default();
        let got: Vec<_> = (0..6).map(|at| check_for(&mut limiter, &format!("192.0.2.{at}"), WEB, 1)).collect();
        assert_eq!(got, [Send, Send, Drop, Slip, Drop, Slip]);
        assert_eq!(check_for(&mut limiter, "192.0.3.1", WEB, 1), Send, "another network");
        assert_eq!(check_for(&mut limiter, "192.0.2.1", ResponseClass::Answer(b"\x03api", 1), 1), Send, "another name");
        assert_eq!(
            check_for(&mut limiter, "192.0.2.1", ResponseClass::Answer(b"\x03WEB\x07service\x06consul", 1), 1),
            Drop
        );
        assert_eq!(check_for(&mut limiter, "192.0.2.1", ResponseClass::Negative, 1), Send, "another kind");
        assert_eq!(check_for(&mut limiter, "192.0.2.1", WEB, 2), Send, "another second");
    }

    #[test]
    fn ipv6_networks_have_56_bits() {
        let mut limiter = ResponseRateLimiter::default();
        let mut check = |client| check_for(&mut limiter, client, WEB, 1);
        assert_eq!([check("2001:db8::1"), check("2001:db8:0:ff::1")], [RrlAction::Send; 2]);
        assert_eq!(check("2001:db8:0:1::1"), RrlAction::Drop);
        assert_eq!(check("2001:db8:0:100::1"), RrlAction::Send);
    }

    #[test]
    fn loopback_is_not_limited() {
        let mut limiter = ResponseRateLimiter::default();
        assert!((0..100).all(|_| check_for(&mut limiter, "127.0.0.1", WEB, 1) == RrlAction::Send));
    }
}
