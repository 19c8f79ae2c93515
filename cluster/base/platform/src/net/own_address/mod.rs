//! Decides which address of its host an agent uses, while addresses come and go. Pure.
//!
//! ```text
//!   remembered address ─┐
//!   interfaces ─────────┼─► AddressTracker::observe ─► keep, wait or move
//!   choice, time ───────┘
//! ```
//!
//! The configuration selects an address from those that the host has at one moment. If the right one is away, it selects
//! another, at which the cluster may never reach the agent. So its choice is only a candidate, which is judged by what
//! the host had before.
//!
//! An agent does not move without a data directory, or while its configuration files are invalid.
//!
//! The interfaces are listed when the kernel reports a change, instead of testing `bind` or polling. With
//! `ip_nonlocal_bind` every address can be bound. A list takes time for each interface, and a host of containers has
//! hundreds.

mod remembered;
#[cfg(test)]
mod tests;

use std::{net::IpAddr, time::Duration};

use self::remembered::{AddressRank, Succession};
pub use self::remembered::{InvalidAddressFile, RememberedAddress};
use super::HostInterface;

/// Time for which an agent waits for its address before it takes one that does not clearly replace it. It covers the restart
/// of a switch, and is below the time that systemd allows for a start.
pub const ADDRESS_WAIT: Duration = Duration::from_secs(30);

/// The address that the configuration selects from those that the host has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AddressChoice {
    pub address: IpAddr,
    /// Whether it is the default, in place of a template that matches nothing.
    pub is_fallback: bool,
}

/// An agent's decision about its address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressDecision {
    /// The host has it.
    Keep,
    /// The host has lost it, and the agent takes no other.
    Wait(WaitReason),
    /// The agent takes this one.
    Move(IpAddr),
}

/// Why an agent that has lost its address takes no other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitReason {
    NoCandidate,
    /// It takes this candidate when [`ADDRESS_WAIT`] is over.
    TooEarly(IpAddr),
    /// This candidate is in another network of the host. Only the operator moves the agent there.
    OtherNetwork(IpAddr),
}

/// Follows one address of an agent.
#[derive(Clone, Debug)]
pub struct AddressTracker {
    remembered: RememberedAddress,
    lost_at: Option<Duration>,
}

impl AddressTracker {
    /// Goes on with the address of an earlier start, unless the configuration has changed. `settings` is any text that
    /// changes with the settings that select the address.
    pub fn resume(remembered: RememberedAddress, settings: &str) -> Option<Self> {
        remembered.is_selected_by(settings).then_some(Self { remembered, lost_at: None })
    }

    /// Begins with the configuration's choice. `None` if that is no address of the host, as behind NAT.
    pub fn begin(choice: AddressChoice, settings: &str, host: &[HostInterface]) -> Option<Self> {
        let own = host.iter().find(|each| each.address.addr() == choice.address)?;
        let remembered = RememberedAddress::new(settings, own, AddressRank::of(own, choice), host);
        Some(Self { remembered, lost_at: None })
    }

    /// The address that the agent uses or waits for.
    pub fn address(&self) -> IpAddr {
        self.remembered.address()
    }

    /// The state to store for the next start. `None` for an address that only this host reaches.
    pub fn remembered(&self) -> Option<&RememberedAddress> {
        Some(&self.remembered).filter(|it| it.rank() > AddressRank::HostLocal)
    }

    /// Decides by the host's addresses at the time `now`, which has any origin. After a move it follows the new address.
    pub fn observe(&mut self, host: &[HostInterface], choice: Option<AddressChoice>, now: Duration) -> AddressDecision {
        let usable = |address| host.iter().find(|each| each.address.addr() == address && each.is_usable());
        let rank = self.remembered.rank();
        if let Some(former) = self.remembered.find_former(host) {
            return self.move_to(former, rank, host);
        }
        let candidate = choice.and_then(|choice| usable(choice.address).map(|it| (it, AddressRank::of(it, choice))));
        if let Some((better, higher)) = candidate.filter(|(_, other)| *other > rank) {
            return self.move_to(better, higher, host);
        }
        if let Some(own) = usable(self.address()) {
            self.lost_at = None;
            self.remembered.update(own, host);
            return AddressDecision::Keep;
        }
        let waited = now.saturating_sub(*self.lost_at.get_or_insert(now));
        let Some((candidate, _)) = candidate.filter(|(_, other)| *other == rank) else {
            return AddressDecision::Wait(WaitReason::NoCandidate);
        };
        let address = candidate.address.addr();
        match self.remembered.judge(candidate) {
            Succession::OtherNetwork => AddressDecision::Wait(WaitReason::OtherNetwork(address)),
            Succession::Unclear if waited < ADDRESS_WAIT => AddressDecision::Wait(WaitReason::TooEarly(address)),
            Succession::Unclear | Succession::Replacement => self.move_to(candidate, rank, host),
        }
    }

    fn move_to(&mut self, new: &HostInterface, rank: AddressRank, host: &[HostInterface]) -> AddressDecision {
        let is_other = new.address.addr() != self.address();
        self.lost_at = None;
        self.remembered.replace(new, rank, host);
        if is_other { AddressDecision::Move(self.address()) } else { AddressDecision::Keep }
    }
}
