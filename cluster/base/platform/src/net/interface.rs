//! An address of this host.

use ipnet::IpNet;

/// An address and the interface it belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostInterface {
    /// The interface's name, such as `eth0`.
    pub name: String,
    pub address: IpNet,
    pub flags: InterfaceFlags,
    /// Whether the default route leaves by this interface.
    pub default: bool,
}

bitflags::bitflags! {
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct InterfaceFlags: u8 {
        const UP = 1;
        const BROADCAST = 2;
        const LOOPBACK = 4;
        const POINT_TO_POINT = 8;
        const MULTICAST = 16;
    }
}

impl HostInterface {
    /// With those of the flags that are set.
    pub(super) fn new(name: String, address: IpNet, flags: [(InterfaceFlags, bool); 5]) -> Self {
        let flags = flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)).collect();
        Self { name, address, flags, default: false }
    }
}
