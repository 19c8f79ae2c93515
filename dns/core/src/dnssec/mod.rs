//! DNSSEC (RFC 4034, 4035): keys, signatures and proofs of nonexistence. `response_signer` adds them to responses.
//!
//! ```text
//!   response_signer ─► canonical: RDATA as it is signed ─► signature_cache ─► on a miss: signer ─► key
//!     └─ no such name or type ─► denial: NSEC records made for the query (RFC 9824, 4470)
//! ```
//!
//! Each subset of a service's instances that is returned is an RRset of its own, so limits and load balancing work as
//! they do without signatures. An unchanged RRset is signed once a day ([`signature_cache`]). Pure.
//!
//! A zone cannot be signed in advance: limits, permissions and random selection give one name many RRsets.

pub(crate) mod canonical;
pub(crate) mod denial;
mod key;
pub(crate) mod signature_cache;
pub(crate) mod signer;

pub use self::signer::ZoneSigner;
