//! The choice between the standards and Consul, where they differ.

/// Compatibility mode, for everything on which Consul and the RFCs differ.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CompatMode {
    /// RFC mode: a zone that other name servers can trust.
    #[default]
    Rfc,
    /// Consul mode: the behaviour of Consul 1.8.
    Consul,
}
