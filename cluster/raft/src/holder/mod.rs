//! The holder of a Raft id: the one server that votes and acknowledges entries under it.
//!
//! Votes and acknowledgements are promises that are kept in the data directory, so a copy of a directory would break those
//! of its original. The configuration therefore names the holder of each id, by node name and node id:
//!
//! 1. Every request is addressed to the holder that the sender's configuration names, and only that server handles it.
//! 2. A server campaigns only if its own configuration names it.
//! 3. An id changes its holder by an entry of the log. Until that is committed, neither holder is addressed.
//!
//! `server_lookup` applies these rules. The modules here cover the rest:
//!
//! - `renaming`: voters that have no quorum without their new names agree on them. Pure.
//! - `introduction`: the request by which servers tell each other who they are.
//! - `claim`: the task that uses it, to find this server's original, or to advance a renaming.
//! - `refusal`: a copy remembers that it has met its original, and the other servers remember the copy.
//!
//! By 1 and 2 a copy under another name contributes to no quorum. By 3 the entry that replaces a holder is committed by
//! a majority of all voters that includes neither holder. Every later majority includes one of these voters, which
//! votes only for a candidate with the entry. So the former holder cannot become the leader, and no later leader
//! addresses it. The same leaders have all entries that the former holder acknowledged, so it does not matter what the
//! copy lacks.
//!
//! The argument does not cover a copy with the name and node id of its original: treating a new address as a new holder
//! would stop a cluster whenever two of three hosts get new leases. Such a copy is refused when it reaches a server
//! that reaches the original, and stores the refusal. Nor does it cover copies of a majority that meet only
//! each other and the renamed rest: they look exactly like recreated containers.

pub(super) mod claim;
pub(super) mod introduction;
pub(super) mod refusal;
pub(super) mod renaming;

use serde::{Deserialize, Serialize};
use usher_model::FoldedName;

use super::types::{RaftNode, Recipient};

/// Node name and node id. A server keeps them when it moves to another address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Holder {
    name: FoldedName,
    node_id: FoldedName,
}

impl Holder {
    pub(super) fn of(server: &RaftNode) -> Self {
        Self { name: FoldedName::new(&server.name), node_id: server.node_id.folded() }
    }

    /// The holder in an entry of the configuration. `peers.json` may list a Raft id without one.
    pub(super) fn listed(entry: &RaftNode) -> Option<Self> {
        (!entry.name.is_empty()).then(|| Self::of(entry))
    }

    pub(super) fn recipient(&self) -> Recipient {
        crc32fast::hash(format!("{}/{}", self.node_id, self.name).as_bytes())
    }
}

impl RaftNode {
    /// Whether both have one holder and one address.
    pub(super) fn is_same_server(&self, other: &Self) -> bool {
        self.address == other.address && Holder::of(self) == Holder::of(other)
    }
}
