//! The keywords of DNS names, such as `service` in `web.service.consul`.

/// The label that says what the labels before it stand for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameKeyword {
    Service,
    Node,
    /// A prepared query.
    Query,
    /// An IP address in hex.
    Addr,
    /// Stable names of a service's instances.
    Instance,
}

impl NameKeyword {
    /// The keyword that a label in lower case is.
    #[inline]
    pub fn of(label: impl AsRef<[u8]>) -> Option<Self> {
        match label.as_ref() {
            b"service" => Some(Self::Service),
            b"node" => Some(Self::Node),
            b"query" => Some(Self::Query),
            b"addr" => Some(Self::Addr),
            b"instance" => Some(Self::Instance),
            _ => None,
        }
    }
}
