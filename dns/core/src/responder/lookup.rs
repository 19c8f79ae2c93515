//! Lookups that a request needs before it can be answered, and their failures.

use std::fmt;

use usher_catalog::SubscriptionKey;

use crate::{
    answer::{Answer, DatacenterChoice},
    wire::rcode,
};

/// Why a lookup outside of the hot path failed: the response code, and an Extended DNS Error (RFC 8914).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LookupFailure {
    pub(super) rcode: u8,
    pub(super) info_code: u16,
    pub(super) extra_text: &'static str,
    /// Whether the name is in one of our zones. The response then has the AA flag, else RA.
    pub(super) is_authoritative: bool,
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
    /// No instance is known, but a datacenter of the failover cannot be asked.
    pub const FAILOVER_UNREACHABLE: Self = Self {
        rcode: rcode::SERVFAIL,
        info_code: 22,
        extra_text: "no instance is known, and a datacenter to fail over to is not reachable",
        is_authoritative: true,
    };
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
    Update,
    /// Verify the signature, whose key is known.
    CheckTsig,
    /// Subscribe to parts of the catalog that are not held here.
    Subscribe(Vec<SubscriptionKey>),
    Forward,
    AskDatacenter(DatacenterChoice),
    /// Repeat the query for this name (labels), which an alias of a zone file leads to.
    FollowAlias(Vec<u8>),
    /// Resolve the addresses of these names (labels), each with its qtype.
    ResolveNames(Vec<(Vec<u8>, u16)>),
}

impl AsyncLookup {
    /// The lookup that the answer needs, if it is not complete.
    pub(crate) fn needed_by(answer: &mut Answer<'_>) -> Option<Self> {
        if let Some(choice) = answer.other_datacenter.take() {
            return Some(Self::AskDatacenter(choice));
        }
        if !answer.needed_subscriptions.is_empty() {
            return Some(Self::Subscribe(std::mem::take(&mut answer.needed_subscriptions)));
        }
        if let Some(target) = answer.alias_target.take() {
            return Some(Self::FollowAlias(target));
        }
        if answer.forward {
            return Some(Self::Forward);
        }
        if answer.unresolved_names.is_empty() {
            return None;
        }
        Some(Self::ResolveNames(answer.unresolved_names.iter().map(|(name, qtype)| (name.to_vec(), *qtype)).collect()))
    }
}
