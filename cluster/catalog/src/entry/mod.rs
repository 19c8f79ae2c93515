//! Table entries for readers: a node, a service or an instance with everything a query needs. They are built when data
//! changes, so that reads are cheap.
//!
//! Entries are values behind an `Arc`. The writer changes one through `make_mut`, which copies it if a published
//! version still holds it, and clears its reader cache.

mod difference;
mod instance_checks;
mod instance_list;
mod node;
mod service;
mod service_instance;
mod sorted_list;
mod stable_label;
mod standing;

use std::{
    any::Any,
    net::IpAddr,
    sync::{Arc, OnceLock},
};

pub use difference::ItemChange;
pub use instance_checks::InstanceChecks;
pub use instance_list::{InstanceChunk, InstanceIter, InstanceList, InstanceSubset};
pub use node::NodeEntry;
pub use service::ServiceEntry;
pub use service_instance::ServiceInstance;
pub use sorted_list::SortedList;
pub use stable_label::host_label;
pub use standing::{HostStanding, InstanceLoss, Standing};

/// Holds a value that one reader computed from an entry; cleared whenever the entry changes.
pub type ReaderCache = OnceLock<Arc<dyn Any + Send + Sync>>;

/// An address, parsed once at registration.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum HostAddress {
    Ip(IpAddr),
    /// Any other text as registered: a host name, or nothing.
    Name(Arc<str>),
}

impl HostAddress {
    pub(super) fn parse(text: &str) -> Self {
        text.parse().map_or_else(|_| Self::Name(Arc::from(text)), Self::Ip)
    }

    /// The IP address, if it is one.
    pub fn ip(&self) -> Option<IpAddr> {
        match self {
            Self::Ip(address) => Some(*address),
            Self::Name(_) => None,
        }
    }
}

impl Default for HostAddress {
    fn default() -> Self {
        Self::Name(Arc::default())
    }
}
