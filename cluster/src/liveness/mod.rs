//! The model that decides whether a host counts as alive.
//!
//! ```text
//!   record: the host's own word ─┐
//!   gossip's view, the time ─────┼─► HostEvidence ─► judge ─► in | out | unknown, which changes nothing
//!   roll_call ─► hold_back ──────┘
//! ```
//!
//! The leader writes the verdicts to the catalog, an agent without a leader applies them to its copy, and the status
//! report lists them.
//!
//! An observer doubts itself if nearly all hosts are silent in a roll call, over both TCP and UDP. A host that has announced
//! its stop is no witness, and is out regardless. Leases wait in the same way: one that has run out stays, at most for its own
//! time, while nearly all are in their second half. Only when nearly all have run out are they held for longer, with
//! `leases-held`. After an outage each lease gets its full time once.
//!
//! Sessions end with the verdict "out", but 5 s later if nothing was announced, so that a crashed agent can return. The TTL of
//! a session is extended by the restart grace once between two renewals. A session that depends on `serfHealth` belongs to the
//! boot in which its own agent created it.

pub(crate) mod hold_back;
pub(crate) mod record;
pub(crate) mod roll_call;
pub(crate) mod times;
mod verdict;

pub use self::verdict::{HostEvidence, OutReason, Sighting, UnknownReason, Verdict};
