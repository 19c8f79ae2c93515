//! The settings that decide which addresses an instance has.

/// The settings that a rendering depends on.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AddressStyle {
    pub(super) uses_wan: bool,
    /// Whether an instance that has registered the name of its node has addresses.
    pub(super) resolves_node_names: bool,
}
