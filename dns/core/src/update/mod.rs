//! Dynamic updates (RFC 2136): registers nodes and service instances by DNS.
//!
//! ```text
//!   message ─► DnsUpdate ─► prerequisites, checked by queries ─► plan, conditions ─► one conditional command
//! ```
//!
//! | record | registers |
//! |---|---|
//! | A, AAAA at `SERVICE.service` | an instance with that address |
//! | SRV at `SERVICE.service` or `_SERVICE._tcp.service` | an instance with that host and port, its weight and priority |
//! | A, AAAA at `NODE.node` | a node with that address |
//! | DHCID at `NODE.node` | the DHCP client that owns the name (RFC 4701) |
//! | TXT at any name of the domain | this record |
//! | PTR | nothing: reverse names follow from addresses. It is accepted if it agrees with them |
//!
//! Entries registered in another way or by another client cannot be changed. Pure: the time is an argument.

mod message;
pub mod plan;
pub(crate) mod texts;

#[cfg(feature = "fuzzing")]
pub use self::plan::fuzzed;
pub use self::{
    message::{DnsUpdate, LEASE_OPTION, LeaseSeconds, Prerequisite, UpdateRefusal},
    plan::{UpdateOwner, UpdateTarget, conditions, dhcid_of, is_reverse, is_reverse_zone, plan},
};
