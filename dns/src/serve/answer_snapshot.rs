//! Everything that answers are made from, at one point in time: catalogs, settings, and the permissions of clients.

use std::{cell::OnceCell, sync::Arc, time::Duration};

use arc_swap::Guard;
use usher_catalog::{
    AclVersion, CatalogState, KnownCatalog, SubscriptionKey,
    authz::{AclResolver, AgentTokens, DnsClientMatcher},
};
use usher_dns_core::{
    answer::{
        AnswerContext, DatacenterDiscovery, DatacenterView, DatacenterViews, ExternalNames, RemoteContext,
        read_scope::{DnsAuthorizer, ReadScope},
    },
    answer_config::AnswerConfig,
    client::DnsClient,
    dnssec::ZoneSigner,
    responder::Responder,
};

use super::remote_datacenter::{RemoteSnapshot, RemoteSnapshots, RemoteSources};

/// The source of [`AnswerContext`]s.
pub(crate) struct AnswerSnapshot<'s> {
    pub(super) catalog: KnownCatalog,
    pub(super) config: Guard<Arc<AnswerConfig>>,
    /// `None` without ACLs.
    pub(super) acl: Option<Arc<AclSnapshot>>,
    pub(super) acl_resolver: &'s Arc<AclResolver>,
    pub(super) signer: Option<Arc<ZoneSigner>>,
    pub(super) now: u32,
    pub(super) stale_seconds: Option<u32>,
    pub(super) progress: &'s LookupProgress,
    pub(super) remote_sources: &'s RemoteSources,
    pub(super) remotes: OnceCell<RemoteSnapshots>,
}

/// What the lookups for one query have found, besides the data of catalogs.
#[derive(Default)]
pub(super) struct LookupProgress {
    pub(super) external_names: ExternalNames,
    /// Other datacenters that have not sent what was asked for.
    pub(super) unreachable: Vec<String>,
    /// Whether a server was asked for the list of datacenters.
    pub(super) has_tried_discovery: bool,
}

/// The permissions of DNS clients, and the versions they were resolved from.
pub(super) struct AclSnapshot {
    authorizer: DnsAuthorizer,
    /// Permissions of particular clients. The first match applies.
    client_authorizers: Vec<(DnsClientMatcher, DnsAuthorizer)>,
    version: AclVersion,
    own_tokens: Arc<AgentTokens>,
}

impl AclSnapshot {
    pub(super) fn new(acl_resolver: &Arc<AclResolver>, own_tokens: Arc<AgentTokens>, state: &CatalogState) -> Self {
        let authorizer = |token: &str| DnsAuthorizer::new(acl_resolver, state, token);
        let clients =
            own_tokens.dns_clients.iter().map(|(clients, token)| (clients.clone(), authorizer(token.reveal())));
        Self {
            authorizer: authorizer(""),
            client_authorizers: clients.collect(),
            version: state.acl_version(),
            own_tokens,
        }
    }

    /// Whether it holds for these tokens and this catalog, at this time since 1970.
    pub(super) fn is_current(&self, own_tokens: &Arc<AgentTokens>, state: &CatalogState, unix_time: Duration) -> bool {
        let authorizers = self.client_authorizers.iter().map(|(_, authorizer)| authorizer).chain([&self.authorizer]);
        Arc::ptr_eq(&self.own_tokens, own_tokens)
            && self.version.is_current(state)
            && authorizers.filter_map(DnsAuthorizer::expires_at).all(|until| u128::from(until) > unix_time.as_millis())
    }

    fn authorizer_of(&self, client: Option<usize>) -> &DnsAuthorizer {
        client.and_then(|at| self.client_authorizers.get(at)).map_or(&self.authorizer, |(_, authorizer)| authorizer)
    }
}

/// Configuration and permissions. Equal inputs and an equal catalog give equal answers.
#[derive(Clone)]
pub(crate) struct AnswerInputs(Arc<AnswerConfig>, Option<Arc<AclSnapshot>>);

impl PartialEq for AnswerInputs {
    fn eq(&self, other: &Self) -> bool {
        let permissions = |inputs: &Self| inputs.1.as_ref().map(Arc::as_ptr);
        Arc::ptr_eq(&self.0, &other.0) && permissions(self) == permissions(other)
    }
}

impl<'s> AnswerSnapshot<'s> {
    /// The same snapshot for a query that lookups were done for.
    pub(super) fn with_progress(self, progress: &'s LookupProgress) -> Self {
        Self { progress, ..self }
    }

    /// The context for clients without a token of their own.
    pub(crate) fn context(&self) -> AnswerContext<'_> {
        self.context_of(None)
    }

    #[inline]
    pub(crate) fn context_for(&self, client: &DnsClient) -> AnswerContext<'_> {
        let matchers = self.acl.as_ref().map_or(&[][..], |acl| &acl.client_authorizers);
        self.context_of(matchers.iter().position(|(clients, _)| client.is_among(clients)))
    }

    #[inline]
    fn context_of(&self, client: Option<usize>) -> AnswerContext<'_> {
        let DatacenterView { catalog, config, read_scope, stale_seconds } = self.own(client);
        AnswerContext {
            catalog,
            config,
            read_scope,
            acl_resolver: self.acl.is_some().then_some(self.acl_resolver),
            external_names: &self.progress.external_names,
            now: self.now,
            stale_seconds,
            signer: self.signer.as_deref(),
            remote: RemoteContext::new(self, client),
            is_for_client: true,
        }
    }

    /// Tells a responder that many queries are answered from this snapshot.
    pub(crate) fn announce_to(&self, responder: &mut Responder) {
        responder.follow(&self.catalog, self.now);
    }

    /// Configuration and permissions of this snapshot.
    pub(crate) fn inputs(&self) -> AnswerInputs {
        AnswerInputs(self.config.clone(), self.acl.clone())
    }

    fn remotes(&self) -> &RemoteSnapshots {
        self.remotes.get_or_init(|| self.remote_sources.snapshots())
    }

    fn remote(&self, name: &str) -> Option<&RemoteSnapshot> {
        let tokens = self.acl.as_ref().map_or(0, |acl| 1 + acl.client_authorizers.len());
        self.remotes().get(name, self.remote_sources, &self.config, tokens)
    }
}

impl DatacenterViews for AnswerSnapshot<'_> {
    #[inline]
    fn own(&self, client: Option<usize>) -> DatacenterView<'_> {
        let read_scope = self.acl.as_ref().map_or(ReadScope::All, |acl| acl.authorizer_of(client).read_scope());
        DatacenterView { catalog: &self.catalog, config: &self.config, read_scope, stale_seconds: self.stale_seconds }
    }

    fn other(&self, name: &str, client: Option<usize>) -> Option<DatacenterView<'_>> {
        let remote = self.remote(name)?;
        let read_scope = match &self.acl {
            None => ReadScope::All,
            Some(acl) => {
                let authorizer = remote.authorizers.get(client.map_or(0, |at| at + 1))?;
                authorizer.get_or_init(|| acl.authorizer_of(client).in_datacenter(name, &self.catalog)).read_scope()
            }
        };
        Some(DatacenterView { catalog: &remote.catalog, config: &remote.config, read_scope, stale_seconds: None })
    }

    fn other_names(&self) -> &[String] {
        &self.remotes().names
    }

    fn discovery(&self) -> DatacenterDiscovery {
        match &self.remote_sources.datacenters {
            Some(datacenters) if !datacenters.are_discovered() => match self.progress.has_tried_discovery {
                true => DatacenterDiscovery::Failed,
                false => DatacenterDiscovery::Needed,
            },
            _ => DatacenterDiscovery::Complete,
        }
    }

    fn age(&self, name: &str, key: &SubscriptionKey) -> Option<Duration> {
        self.remote(name)?.source.age(key)
    }

    fn is_unreachable(&self, name: &str) -> bool {
        self.progress.unreachable.iter().any(|unreachable| unreachable == name)
    }
}
