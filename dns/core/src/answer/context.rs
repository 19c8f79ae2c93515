//! Data from which an answer is made.

use std::sync::Arc;

use usher_catalog::{CatalogState, authz::AclResolver};

use super::{
    external_names::ExternalNames,
    read_scope::{DnsAuthorizer, ReadScope},
};
use crate::{answer_config::AnswerConfig, dnssec::ZoneSigner};

/// Everything an answer is made from, at one point in time.
#[derive(Clone, Copy)]
pub struct AnswerContext<'a> {
    pub catalog: &'a CatalogState,
    pub config: &'a AnswerConfig,
    /// The part of the catalog that DNS clients may read.
    pub read_scope: ReadScope<'a>,
    /// Resolves the tokens of prepared queries. `None` without ACLs.
    pub acl_resolver: Option<&'a Arc<AclResolver>>,
    /// External names resolved so far.
    pub external_names: &'a ExternalNames,
    /// Seconds since 1970, for cookies and for the zone's serial in Consul mode.
    pub now: u32,
    /// For how many seconds the catalog may have been stale, because there is no leader or no server can be reached.
    pub stale_seconds: Option<u32>,
    /// Context for answers about other datacenters.
    pub remote: RemoteContext<'a>,
    /// Signs the answers, if DNSSEC is enabled.
    pub signer: Option<&'a ZoneSigner>,
}

/// Context for answers that involve other datacenters.
#[derive(Clone, Copy, Default)]
pub struct RemoteContext<'a> {
    /// This agent's own catalog, if the answer is made from that of another datacenter. The zone's serial comes from
    /// it.
    pub own_catalog: Option<&'a CatalogState>,
    /// The catalog with the prepared queries, if it is another one.
    pub query_catalog: Option<&'a CatalogState>,
    /// Whether the query may be redirected to another datacenter.
    pub may_redirect: bool,
    /// Whether instances are returned with their WAN addresses.
    pub uses_wan_addresses: bool,
}

/// Maximum TTL in seconds while the catalog may be stale.
const STALE_CATALOG_TTL_MAX: u32 = 5;

impl<'a> AnswerContext<'a> {
    /// The catalog with the prepared queries.
    pub(super) fn query_catalog(&self) -> &'a CatalogState {
        self.remote.query_catalog.unwrap_or(self.catalog)
    }

    /// The permissions of a prepared query's own token, for the datacenter that answers. The token is one of the
    /// datacenter that has the query.
    pub(super) fn authorizer_of(&self, token: &str) -> Option<DnsAuthorizer> {
        let (acl_resolver, datacenter) = (self.acl_resolver?, self.config.policy.datacenter.as_str());
        Some(match (self.remote.query_catalog, self.remote.own_catalog) {
            (Some(own_catalog), _) => {
                DnsAuthorizer::new(acl_resolver, own_catalog, token).in_datacenter(datacenter, own_catalog)
            }
            (None, Some(_)) => DnsAuthorizer::of_remote_token(acl_resolver, datacenter, self.catalog, token),
            (None, None) => DnsAuthorizer::new(acl_resolver, self.catalog, token),
        })
    }

    /// The catalog of this agent's own datacenter.
    pub(super) fn own_catalog(&self) -> &'a CatalogState {
        self.remote.own_catalog.unwrap_or(self.catalog)
    }

    /// Limits a TTL while the catalog may be stale.
    pub(super) fn cap_ttl(&self, ttl: u32) -> u32 {
        if self.stale_seconds.is_some() { ttl.min(STALE_CATALOG_TTL_MAX) } else { ttl }
    }
}
