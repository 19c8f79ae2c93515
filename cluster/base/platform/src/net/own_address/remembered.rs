//! An agent's record of its address and of its host's other networks, and the text in which that is stored. Pure.
//!
//! ```text
//!   settings bind_addr=0.0.0.0
//!   address 10.0.0.7/24 eth0
//!   former 10.0.0.5/24 eth0
//!   other 203.0.113.7/24 eth1
//! ```

use std::{fmt, net::IpAddr, str::FromStr};

use ipnet::IpNet;

use super::AddressChoice;
use crate::net::{HostInterface, is_private};

/// Former addresses to which an agent returns. The oldest is forgotten first.
const MAX_FORMER: usize = 4;
/// Other addresses of the host that are remembered. Those that it has not had for the longest time are forgotten first.
const MAX_OTHERS: usize = 32;

/// An agent takes an address of a higher rank at once, and never one of a lower rank.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum AddressRank {
    /// Other hosts cannot reach it.
    HostLocal,
    /// See [`AddressChoice::is_fallback`].
    Fallback,
    Selected,
}

impl AddressRank {
    pub(super) fn of(interface: &HostInterface, choice: AddressChoice) -> Self {
        match (interface.is_host_local(), choice.is_fallback) {
            (true, _) => Self::HostLocal,
            (false, true) => Self::Fallback,
            (false, false) => Self::Selected,
        }
    }
}

/// The relation of a candidate to an address that the host has lost.
pub(super) enum Succession {
    /// A new address in the same network or on the same interface: a new lease, container or subnet.
    Replacement,
    /// A second address in the same network, one on an interface that the host did not have, or one in a network that
    /// the agent has used.
    Unclear,
    /// The host had its network or its interface beside that of the lost address.
    OtherNetwork,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct InterfaceAddress {
    address: IpNet,
    interface: String,
}

impl InterfaceAddress {
    fn of(listed: &HostInterface) -> Self {
        Self { address: listed.address, interface: listed.name.clone() }
    }

    fn shares_network_with(&self, other: &Self) -> bool {
        self.interface == other.interface && self.address.trunc() == other.address.trunc()
    }
}

/// The address of an agent, with what decides about its successor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RememberedAddress {
    /// The settings that have selected it, on one line.
    settings: String,
    own: InterfaceAddress,
    rank: AddressRank,
    /// The addresses that the agent has left because they were gone, oldest first.
    former: Vec<InterfaceAddress>,
    /// The address that the agent has last left to return to a former one. Its network has been the agent's.
    left: Option<InterfaceAddress>,
    /// The addresses that the host has had beside the agent's.
    others: Vec<InterfaceAddress>,
}

impl RememberedAddress {
    pub(super) fn new(settings: &str, own: &HostInterface, rank: AddressRank, host: &[HostInterface]) -> Self {
        let (settings, own) = (on_one_line(settings), InterfaceAddress::of(own));
        let mut remembered = Self { settings, own, rank, former: Vec::new(), left: None, others: Vec::new() };
        remembered.add_others(host, |_, _| true);
        remembered
    }

    pub(super) fn is_selected_by(&self, settings: &str) -> bool {
        self.settings == on_one_line(settings)
    }

    pub(super) fn address(&self) -> IpAddr {
        self.own.address.addr()
    }

    pub(super) fn rank(&self) -> AddressRank {
        self.rank
    }

    /// The oldest former address that is back on its interface.
    pub(super) fn find_former<'h>(&self, host: &'h [HostInterface]) -> Option<&'h HostInterface> {
        self.former.iter().find_map(|former| {
            host.iter().find(|it| it.address == former.address && it.name == former.interface && it.is_usable())
        })
    }

    pub(super) fn judge(&self, candidate: &HostInterface) -> Succession {
        let address = candidate.address.addr();
        if self.own.address.contains(&address) {
            let is_second = self.others.iter().any(|other| other.address.addr() == address);
            return if is_second { Succession::Unclear } else { Succession::Replacement };
        }
        if self.left.as_ref().is_some_and(|left| left.shares_network_with(&InterfaceAddress::of(candidate))) {
            return Succession::Unclear;
        }
        let is_on_own_interface = candidate.name == self.own.interface;
        let has_candidate = |other: &InterfaceAddress| {
            other.address.contains(&address) || !is_on_own_interface && other.interface == candidate.name
        };
        match (self.others.iter().any(has_candidate), is_on_own_interface) {
            (true, _) => Succession::OtherNetwork,
            (false, true) => Succession::Replacement,
            (false, false) => Succession::Unclear,
        }
    }

    /// Records what the host has beside the agent's address, `own`.
    pub(super) fn update(&mut self, own: &HostInterface, host: &[HostInterface]) {
        self.own = InterfaceAddress::of(own);
        // A network is renumbered by adding the new address to the interface, and removing the old one later.
        self.add_others(host, |own, other| {
            other.interface != own.interface
                || other.shares_network_with(own)
                || is_private(&other.address.addr()) != is_private(&own.address.addr())
        });
    }

    /// Makes `new` the agent's address.
    pub(super) fn replace(&mut self, new: &HostInterface, rank: AddressRank, host: &[HostInterface]) {
        let old = std::mem::replace(&mut self.own, InterfaceAddress::of(new));
        match self.former.iter().position(|former| former.address.addr() == self.address()) {
            _ if rank != self.rank => self.former.clear(),
            Some(position) => {
                self.former.truncate(position);
                self.left = Some(old);
            }
            None => self.former.push(old),
        }
        self.former.drain(..self.former.len().saturating_sub(MAX_FORMER));
        self.rank = rank;
        self.add_others(host, |_, _| true);
    }

    /// Adds the host's addresses for which `is_other(own, address)` holds. They replace earlier ones of their network.
    fn add_others(&mut self, host: &[HostInterface], is_other: fn(&InterfaceAddress, &InterfaceAddress) -> bool) {
        let own = self.address();
        let listed = host.iter().filter(|it| !it.is_host_local() && it.address.addr().is_ipv4() == own.is_ipv4());
        let present: Vec<InterfaceAddress> =
            listed.map(InterfaceAddress::of).filter(|it| it.address.addr() != own && is_other(&self.own, it)).collect();
        self.others.retain(|old| old.address.addr() != own && !present.iter().any(|it| it.shares_network_with(old)));
        self.others.splice(..0, present);
        self.others.truncate(MAX_OTHERS);
    }
}

fn on_one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

impl fmt::Display for RememberedAddress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(formatter, "settings {}", self.settings)?;
        let own = (if self.rank == AddressRank::Selected { "address" } else { "fallback" }, &self.own);
        let former = self.former.iter().map(|it| ("former", it));
        let left = self.left.iter().map(|it| ("left", it));
        let others = self.others.iter().map(|it| ("other", it));
        let mut lines = std::iter::once(own).chain(former).chain(left).chain(others);
        lines.try_for_each(|(kind, it)| writeln!(formatter, "{kind} {} {}", it.address, it.interface))
    }
}

/// A text that is no [`RememberedAddress`].
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidAddressFile {
    #[error("line {0} is invalid")]
    Line(usize),
    #[error("it is incomplete")]
    Incomplete,
}

impl FromStr for RememberedAddress {
    type Err = InvalidAddressFile;

    /// Skips the kinds of lines that later versions add.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (mut settings, mut own, mut left) = (None, None, None);
        let (mut former, mut others) = (Vec::new(), Vec::new());
        for (index, line) in text.lines().enumerate() {
            let (kind, value) = line.split_once(' ').unwrap_or((line, ""));
            let address = || parse_address(value).ok_or(InvalidAddressFile::Line(index + 1));
            match kind {
                "settings" => settings = Some(value.to_owned()),
                "address" => own = Some((address()?, AddressRank::Selected)),
                "fallback" => own = Some((address()?, AddressRank::Fallback)),
                "former" => former.push(address()?),
                "left" => left = Some(address()?),
                "other" => others.push(address()?),
                _ => {}
            }
        }
        let (settings, (own, rank)) = settings.zip(own).ok_or(InvalidAddressFile::Incomplete)?;
        Ok(Self { settings, own, rank, former, left, others })
    }
}

/// The name comes last, because on Windows it has spaces.
fn parse_address(text: &str) -> Option<InterfaceAddress> {
    let (address, interface) = text.split_once(' ')?;
    Some(InterfaceAddress { address: address.parse().ok()?, interface: interface.to_owned() })
}
