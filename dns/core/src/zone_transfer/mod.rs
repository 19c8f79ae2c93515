//! Zone transfers to secondaries (AXFR, IXFR): versions of a zone, built from the catalog. Pure.
//!
//! ```text
//!   revision of the catalog ─► zone_content: records of each part, from `answer` ─► zone_builder: differences
//!                                        signed_names: signatures, if copies have them ◄─┤
//!                                                   messages ◄─ zone_version, with an hour of history ◄─┘
//! ```
//!
//! A transferred zone has, for each name in it, all records this server would answer with. It leaves out what depends
//! on more than the name: sorting by the client's location, prepared queries, and combinations of tags. Revisions are
//! the same on all servers, so versions and serials are too: a secondary may transfer from any of them.

mod encoded_records;
mod messages;
mod records;
mod request;
mod signed_names;
#[cfg(test)]
mod tests;
mod transfer_signer;
mod zone_builder;
mod zone_content;
mod zone_diff;
mod zone_version;

#[cfg(feature = "fuzzing")]
pub use self::request::fuzzed;
pub use self::{
    messages::TransferMessages,
    request::is_transfer_request,
    zone_builder::{ZoneBuilder, ZoneSource},
    zone_version::ZoneVersion,
};
