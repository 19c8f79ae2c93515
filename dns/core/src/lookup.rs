//! Lookups that a request needs before it can be answered, and their failures.

use std::fmt;

use usher_catalog::SubscriptionKey;

use crate::wire::rcode;

/// Why a lookup outside of the hot path failed: the response code, and an Extended DNS Error (RFC 8914).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LookupFailure {
    pub(crate) rcode: u8,
    pub(crate) info_code: u16,
    pub(crate) extra_text: &'static str,
    /// Whether the name is in one of our zones. The response then has the AA flag, else RA.
    pub(crate) is_authoritative: bool,
}

impl fmt::Display for LookupFailure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.extra_text)
    }
}

impl LookupFailure {
    /// The client has no permission for it.
    pub const fn refused(extra_text: &'static str) -> Self {
        Self { rcode: rcode::REFUSED, info_code: 18, extra_text, is_authoritative: false }
    }

    /// The data is not available yet.
    pub const fn not_ready(extra_text: &'static str) -> Self {
        Self { rcode: rcode::SERVFAIL, info_code: 14, extra_text, is_authoritative: false }
    }

    /// The request's signature is invalid.
    pub const fn bad_signature(extra_text: &'static str) -> Self {
        Self { rcode: rcode::NOTAUTH, info_code: 0, extra_text, is_authoritative: false }
    }

    /// Too many lookups are in progress.
    pub const TOO_MANY_LOOKUPS: Self = Self {
        rcode: rcode::SERVFAIL,
        info_code: 0,
        extra_text: "too many queries are waiting",
        is_authoritative: false,
    };
    /// No server of another datacenter could be reached.
    pub const DATACENTER_UNREACHABLE: Self = Self {
        rcode: rcode::SERVFAIL,
        info_code: 22,
        extra_text: "no server of that datacenter is reachable",
        is_authoritative: true,
    };
    /// The data of another datacenter is older than the settings allow.
    pub const DATACENTER_STALE: Self = Self {
        rcode: rcode::SERVFAIL,
        info_code: 22,
        extra_text: "that datacenter has been unreachable for longer than max_stale",
        is_authoritative: true,
    };
    /// No server of the cluster could be reached for data that is not held here.
    pub const NO_SERVER_REACHABLE: Self = Self {
        rcode: rcode::SERVFAIL,
        info_code: 14,
        extra_text: "no server of the cluster is reachable",
        is_authoritative: false,
    };
    /// The copy of this datacenter's catalog is older than the settings allow.
    pub const CATALOG_STALE: Self = Self {
        rcode: rcode::SERVFAIL,
        info_code: 22,
        extra_text: "this agent has had no leader or no reachable server for longer than max_stale",
        is_authoritative: false,
    };
    /// The name selects one of several instances, and this agent misses their changes.
    pub const SELECTION_UNPROVEN: Self = Self {
        extra_text: "no server is reachable to tell whether another instance has replaced the selected one",
        ..Self::NO_SERVER_REACHABLE
    };
    /// No instance is known, but a datacenter of the failover cannot be asked.
    pub const FAILOVER_UNREACHABLE: Self = Self {
        rcode: rcode::SERVFAIL,
        info_code: 22,
        extra_text: "no instance is known, and a datacenter to fail over to is not reachable",
        is_authoritative: true,
    };
    /// A client agent lacks the key of a signed query, and no server has answered in its place.
    pub const UNVERIFIED_SIGNATURE: Self = Self {
        rcode: rcode::SERVFAIL,
        info_code: 14,
        extra_text: "this agent does not have the key, and no server has answered the query",
        is_authoritative: false,
    };
    /// The name is in a zone whose file was invalid at the agent's start.
    pub const UNUSABLE_ZONE: Self = Self::not_ready("the file of this zone cannot be loaded");
    /// No recursor answered.
    pub const NO_RECURSOR: Self =
        Self { rcode: rcode::SERVFAIL, info_code: 22, extra_text: "no recursor answered", is_authoritative: false };
    /// The answer to a loop probe, a query by which this agent finds out whether a recursor forwards to it.
    pub const LOOP_PROBE: Self = Self {
        rcode: rcode::NXDOMAIN,
        info_code: 0,
        extra_text: "a recursor of this agent forwards queries back to it",
        is_authoritative: false,
    };
}

/// A lookup that leaves the hot path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AsyncLookup {
    /// Handle a dynamic update.
    Update,
    /// Have a server answer a query that is signed with a key that this client agent lacks.
    AskServer,
    /// Verify the signature, whose key is known.
    CheckTsig,
    Subscribe(Vec<MissingData>),
    /// Ask a server for the list of datacenters.
    DiscoverDatacenters,
    /// Forward the query to the recursors.
    Forward,
    /// Repeat the query for this name (labels), which an alias of a zone file leads to.
    FollowAlias(Vec<u8>),
    /// Resolve the addresses of these names (labels), each with its qtype.
    ResolveNames(Vec<(Vec<u8>, u16)>),
}

/// A part of a catalog that is not held here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingData {
    /// Whether there is a usable answer without it.
    pub is_optional: bool,
    /// The datacenter that has it; `None` for the agent's own.
    pub datacenter: Option<String>,
    pub key: SubscriptionKey,
}
