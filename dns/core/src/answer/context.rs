//! The inputs of an answer: one datacenter's data, and access to the other datacenters.

use std::{sync::Arc, time::Duration};

use usher_catalog::{KnownCatalog, SubscriptionKey, authz::AclResolver, prepared_query::PreparedQuery};
use usher_model::NameKeyword;

use super::{
    address_style::{AddressStyle, InstanceOrigin},
    external_names::ExternalNames,
    read_scope::{DnsAuthorizer, ReadScope},
    response::Answer,
};
use crate::{
    answer_config::AnswerConfig,
    dnssec::ZoneSigner,
    lookup::{LookupFailure, MissingData},
    query_target::{ParsedName, parse_name, parse_without_instance_datacenter},
    wire::qname::QName,
};

/// Maximum TTL in seconds while the catalog may be stale.
const MAX_STALE_CATALOG_TTL: u32 = 5;
/// Data of another datacenter is considered current up to this age.
const MAX_CURRENT_AGE: Duration = Duration::from_secs(2);

/// Everything an answer is made from, at one point in time. Catalog, settings, permissions and age are those of one
/// datacenter: at first the agent's own.
#[derive(Clone, Copy)]
pub struct AnswerContext<'a> {
    pub catalog: &'a KnownCatalog,
    pub config: &'a AnswerConfig,
    /// The part of the catalog that the client may read.
    pub read_scope: ReadScope<'a>,
    /// Resolves the tokens of prepared queries. `None` without ACLs.
    pub acl_resolver: Option<&'a Arc<AclResolver>>,
    /// External names resolved so far.
    pub external_names: &'a ExternalNames,
    /// Seconds since 1970, for cookies and for the zone's serial in Consul mode.
    pub now: u32,
    /// For how many seconds the catalog may have been stale, because there is no leader or no server can be reached.
    pub stale_seconds: Option<u32>,
    pub remote: RemoteContext<'a>,
    /// Signs the answers, if DNSSEC is enabled.
    pub signer: Option<&'a ZoneSigner>,
    /// Whether the answer is for one client: its order is random, and `prefer_zone` and traffic rules may draw a part of the
    /// instances.
    pub is_for_client: bool,
}

/// Access to other datacenters. The default has none.
#[derive(Clone, Copy, Default)]
pub struct RemoteContext<'a> {
    views: Option<&'a dyn DatacenterViews>,
    client: Option<usize>,
    /// Whether the context is that of another datacenter than the agent's.
    is_remote: bool,
}

/// The datacenters as an agent knows them at one point in time. `client` is the number given to [`RemoteContext::new`], and
/// selects the permissions.
pub trait DatacenterViews {
    fn own(&self, client: Option<usize>) -> DatacenterView<'_>;

    /// The datacenter with that name (lower case), if it is known.
    fn other(&self, name: &str, client: Option<usize>) -> Option<DatacenterView<'_>>;

    /// The names of the other datacenters, the nearest first.
    fn other_names(&self) -> &[String];

    /// Whether these are all.
    fn discovery(&self) -> DatacenterDiscovery;

    /// For how long data of another datacenter may have been stale; `None` if it is not held here.
    fn age(&self, name: &str, key: &SubscriptionKey) -> Option<Duration>;

    /// Whether a subscription at another datacenter has failed for this query.
    fn is_unreachable(&self, name: &str) -> bool;
}

/// The fields of an [`AnswerContext`] that differ between datacenters.
#[derive(Clone, Copy)]
pub struct DatacenterView<'a> {
    pub catalog: &'a KnownCatalog,
    pub config: &'a AnswerConfig,
    pub read_scope: ReadScope<'a>,
    pub stale_seconds: Option<u32>,
}

/// The state of the list of datacenters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DatacenterDiscovery {
    Complete,
    /// A server has to be asked for it.
    Needed,
    /// No server has sent it for this query.
    Failed,
}

impl<'a> RemoteContext<'a> {
    pub fn new(views: &'a dyn DatacenterViews, client: Option<usize>) -> Self {
        Self { views: Some(views), client, is_remote: false }
    }

    pub(super) fn views(&self) -> Option<&'a dyn DatacenterViews> {
        self.views
    }
}

impl<'a> AnswerContext<'a> {
    /// Whether a service may have instances that this catalog lacks. A client that may not read it must not learn that.
    pub(super) fn may_lack_instances(&self, service: &str) -> bool {
        let is_denied = || matches!(self.read_scope, ReadScope::Rules(_)) && !self.read_scope.may_read_service(service);
        self.catalog.may_lack_instances(service) && !is_denied()
    }

    /// The context for the records of the zone as such, which are the same for every client and at every server: no other
    /// datacenters, all availability zones, and all groups that have a share of the traffic.
    #[must_use]
    pub(crate) fn for_zone_content(self) -> Self {
        Self { remote: RemoteContext::default(), is_for_client: false, ..self }
    }

    /// Parses a query, with what is known of the other datacenters.
    #[inline]
    pub(crate) fn parse_name<'q>(&self, name: &'q QName, qtype: u16) -> ParsedName<'q> {
        let parsed = parse_name(name, qtype, self.config);
        if parsed.datacenter.and_then(NameKeyword::of) != Some(NameKeyword::Instance) {
            return parsed;
        }
        let is_undiscovered = self.remote.views.is_some_and(|views| views.discovery() == DatacenterDiscovery::Needed);
        if is_undiscovered || self.in_datacenter("instance").is_some() {
            return parsed;
        }
        parse_without_instance_datacenter(name, self.config).unwrap_or(parsed)
    }

    /// The name of the datacenter, unless it is the agent's own.
    pub(crate) fn remote_datacenter(&self) -> Option<&'a str> {
        self.remote.is_remote.then_some(self.config.policy.datacenter.as_str())
    }

    pub(crate) fn address_style(&self) -> AddressStyle {
        let policy = &self.config.policy;
        AddressStyle {
            origin: match (self.remote.is_remote, policy.translate_wan_addrs) {
                (false, _) => InstanceOrigin::Local,
                (true, false) => InstanceOrigin::Remote,
                (true, true) => InstanceOrigin::Wan,
            },
            resolves_node_names: policy.is_rfc_mode(),
        }
    }

    /// The context of the agent's own datacenter.
    pub(super) fn in_own_datacenter(&self) -> Self {
        match self.remote.views.filter(|_| self.remote.is_remote) {
            Some(views) => self.with_view(views.own(self.remote.client), false),
            None => *self,
        }
    }

    /// The context of the datacenter with that name (lower case), if it is known.
    pub(super) fn in_datacenter(&self, name: &str) -> Option<Self> {
        let own = self.in_own_datacenter();
        if name.eq_ignore_ascii_case(&own.config.policy.datacenter) {
            return Some(own);
        }
        Some(self.with_view(self.remote.views?.other(name, self.remote.client)?, true))
    }

    fn with_view(&self, view: DatacenterView<'a>, is_remote: bool) -> Self {
        let DatacenterView { catalog, config, read_scope, stale_seconds } = view;
        Self { catalog, config, read_scope, stale_seconds, remote: RemoteContext { is_remote, ..self.remote }, ..*self }
    }

    /// Notes that the answer reads the data of a subscription. Each part of another datacenter has its own age.
    pub(super) fn note_age_of(&mut self, key: impl FnOnce() -> SubscriptionKey) -> Result<(), LookupFailure> {
        let Some((views, name)) = self.remote.views.zip(self.remote_datacenter()) else { return Ok(()) };
        // A service that does not exist may be known from the list of all.
        let age = views.age(name, &key()).or_else(|| views.age(name, &SubscriptionKey::Services));
        let Some(age) = age.filter(|age| *age >= MAX_CURRENT_AGE) else { return Ok(()) };
        if age > self.config.policy.max_stale {
            return Err(LookupFailure::DATACENTER_STALE);
        }
        self.stale_seconds = self.stale_seconds.max(Some(u32::try_from(age.as_secs()).unwrap_or(u32::MAX)));
        Ok(())
    }

    /// Whether this datacenter has failed to send data for the query.
    pub(super) fn is_unreachable(&self) -> bool {
        self.remote.views.zip(self.remote_datacenter()).is_some_and(|(views, name)| views.is_unreachable(name))
    }

    /// The permissions in this datacenter of a prepared query's own token, which replaces the client's. `home` has the query.
    /// Those of other datacenters come without their tokens.
    pub(crate) fn authorizer_of_query(&self, query: &PreparedQuery, home: &Self) -> Option<DnsAuthorizer> {
        if query.token.is_empty() || home.remote.is_remote {
            return None;
        }
        let own_catalog = self.own_catalog();
        let authorizer = DnsAuthorizer::new(self.acl_resolver?, own_catalog, query.token.reveal());
        Some(match self.remote_datacenter() {
            Some(name) => authorizer.in_datacenter(name, own_catalog),
            None => authorizer,
        })
    }

    /// The catalog of the agent's own datacenter.
    pub(super) fn own_catalog(&self) -> &'a KnownCatalog {
        self.in_own_datacenter().catalog
    }

    /// Limits a TTL while the catalog may be stale.
    pub(super) fn cap_ttl(&self, ttl: u32) -> u32 {
        if self.stale_seconds.is_some() { ttl.min(MAX_STALE_CATALOG_TTL) } else { ttl }
    }
}

impl Answer<'_> {
    /// Notes that a part of the catalog of `context` is not held here.
    pub(super) fn need_subscription(&mut self, context: &AnswerContext<'_>, key: SubscriptionKey) {
        if context.is_unreachable() {
            self.failure = Some(LookupFailure::DATACENTER_UNREACHABLE);
            return;
        }
        self.add_missing(MissingData {
            datacenter: context.remote_datacenter().map(str::to_owned),
            key,
            is_optional: false,
        });
    }
}
