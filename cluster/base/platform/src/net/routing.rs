//! Routes and links, as the kernel reports them. Only data.

/// Where this host sends a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostRoute {
    /// The address is one of its own.
    Local,
    /// Over the link with this index.
    Link(u32),
    Unreachable,
}

/// A network interface, whether or not it has an address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NetworkLink {
    pub index: u32,
    pub name: String,
    /// The type of a virtual link, such as `veth` or `bridge` (ip-link(8)). Empty for hardware.
    pub kind: String,
    /// Index of the bridge or bond of which it is a port.
    pub master: Option<u32>,
}
