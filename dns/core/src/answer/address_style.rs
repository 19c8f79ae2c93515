//! The settings that decide which addresses an instance has.

/// The settings that a rendering depends on.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AddressStyle {
    pub(super) origin: InstanceOrigin,
    /// Whether an instance that has registered the name of its node has addresses.
    pub(super) resolves_node_names: bool,
}

/// The datacenter of an instance, as its client sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum InstanceOrigin {
    #[default]
    Local,
    Remote,
    /// Another datacenter, which is reached at its WAN addresses.
    Wan,
}

impl AddressStyle {
    pub(super) fn uses_wan(self) -> bool {
        self.origin == InstanceOrigin::Wan
    }
}
