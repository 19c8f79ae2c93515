//! The model that decides whether a host counts as alive. `docs/contributing/liveness.md` describes it.
//!
//! ```text
//!   record: the host's own word ─┐
//!   gossip's view, the time ─────┼─► HostEvidence ─► judge ─► in | out | unknown, which changes nothing
//!   roll_call ─► hold_back ──────┘
//! ```
//!
//! The leader writes the verdicts to the catalog, an agent without a leader applies them to its copy, and the status
//! report lists them.

pub(crate) mod hold_back;
pub(crate) mod record;
pub(crate) mod roll_call;
pub(crate) mod times;
mod verdict;

pub use self::verdict::{HostEvidence, OutReason, Sighting, UnknownReason, Verdict};
