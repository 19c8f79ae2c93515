//! Identity of a member for foca: the gossip address, and which process at this address is meant.
//!
//! Names and tags are in `record`, so that a datagram takes only a few dozen bytes.

use std::net::{IpAddr, SocketAddr};

/// One process at a gossip address. A restarted process has a later `started`. A live one that was declared dead
/// continues with the next value of `renewals`. The later identity wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct MemberIdentity {
    /// Gossip address, in 20 bytes instead of the 32 of a [`SocketAddr`]: foca searches its whole list for every update.
    address: (IpAddr, u16),
    /// Start time of the process: microseconds since 1970 by its own clock, or one more than the time that others
    /// remember.
    pub(super) started: u64,
    /// Number of times that it was declared dead and came back.
    pub(super) renewals: u32,
}

impl MemberIdentity {
    /// Identity of a process that has just started.
    pub(super) fn new(address: SocketAddr, started: u64) -> Self {
        Self { address: (address.ip(), address.port()), started, renewals: 0 }
    }

    /// Gossip address, for UDP and TCP.
    pub(super) fn address(&self) -> SocketAddr {
        self.address.into()
    }

    /// Orders the identities at one address.
    pub(super) fn generation(&self) -> (u64, u32) {
        (self.started, self.renewals)
    }
}

impl foca::Identity for MemberIdentity {
    type Addr = (IpAddr, u16);

    fn renew(&self) -> Option<Self> {
        Some(Self { renewals: self.renewals.checked_add(1)?, ..*self })
    }

    #[inline]
    fn addr(&self) -> Self::Addr {
        self.address
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        self.generation() > adversary.generation()
    }
}

#[cfg(test)]
mod tests {
    use foca::Identity as _;

    use super::*;

    #[test]
    fn the_later_identity_wins() {
        let first = MemberIdentity::new("10.0.0.1:8301".parse().unwrap(), 5);
        let renewed = first.renew().unwrap();
        let restarted = MemberIdentity::new(first.address(), 6);
        for (winner, loser) in [(renewed, first), (restarted, first), (restarted, renewed)] {
            assert!(winner.win_addr_conflict(&loser) && !loser.win_addr_conflict(&winner), "{winner:?} {loser:?}");
        }
        assert_eq!(MemberIdentity { renewals: u32::MAX, ..first }.renew(), None);
    }
}
