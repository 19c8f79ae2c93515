//! Answers for other datacenters, as an agent there would, from the parts of their catalogs that are held here.
//!
//! ```text
//!   web.service.dc2.consul ─► dc2 ────────────────────┐
//!   no instance here, failover ─► the first candidate ┴─► answer ─► no instance either? the next one ─► here
//! ```
//!
//! During a failover the first datacenter with instances answers for every type: if these have no IPv6 address, the
//! name still exists, and a denial would make resolvers forget the IPv4 address, too (RFC 2308 section 5).
//!
//! In RFC mode, datacenters that are cut off come last, after this one, with the instances that they were last known to
//! have. Without any, the name is not denied: they may have some.
//!
//! Catalog and datacenter name are those of the remote datacenter. The zone's serial and the prepared queries that fail
//! over are those of this one. Missing parts of the remote catalog are fetched by `async_lookup`. The client's token is one
//! of this datacenter, with the permissions that it has in the remote one.

use std::{sync::Arc, time::Duration, vec};

use usher_catalog::{RemoteCatalog, RemoteDatacenters, SubscriptionKey, SubscriptionSource};
use usher_dns_core::{
    answer::{
        AnswerContext, DatacenterChoice, ExternalNames, RemoteContext,
        read_scope::{DnsAuthorizer, ReadScope},
    },
    answer_config::AnswerConfig,
    client::DnsClient,
    query_target::{QueryTarget, parse_target},
    responder::{AsyncLookup, LookupFailure, NameExistence, Responder, ResponderOutcome},
    wire::{
        read_u16,
        request::{DnsRequest, RequestVerdict},
    },
};

use super::server_state::DnsServerState;

/// Data of at most this age counts as current.
const CURRENT_AGE_MAX: Duration = Duration::from_secs(2);

/// A remote datacenter that answers the query.
struct AnsweringDatacenter {
    name: String,
    catalog: RemoteCatalog,
    config: Arc<AnswerConfig>,
}

/// Finds the datacenter that answers one query.
pub(super) struct DatacenterSearch<'s> {
    state: &'s DnsServerState,
    client: &'s DnsClient,
    datacenters: Option<Arc<dyn RemoteDatacenters>>,
    remote: Option<AnsweringDatacenter>,
    /// During a failover: the service, and the datacenters not tried yet.
    failover: Option<(SubscriptionKey, vec::IntoIter<String>)>,
    /// The service of a failover, and the datacenters whose data of it is old, until all others were tried.
    cut_off: Option<(SubscriptionKey, Vec<String>)>,
    /// Whether these are being tried.
    uses_old_data: bool,
    /// Whether a datacenter of a failover could not be asked.
    is_uncertain: bool,
    /// The first response of a datacenter without instances where the name exists, because names are below it.
    existing_name_reply: Option<Vec<u8>>,
    /// Whether the query has been redirected already.
    has_switched: bool,
}

impl<'s> DatacenterSearch<'s> {
    /// Starts in this datacenter.
    pub(super) fn new(state: &'s DnsServerState, client: &'s DnsClient) -> Self {
        Self {
            state,
            client,
            datacenters: state.datacenters(),
            remote: None,
            failover: None,
            cut_off: None,
            uses_old_data: false,
            is_uncertain: false,
            existing_name_reply: None,
            has_switched: false,
        }
    }

    /// The handle for discovering datacenters, if that must happen before `to` can be decided.
    pub(super) fn unknown_datacenters(&self, choice: &DatacenterChoice) -> Option<Arc<dyn RemoteDatacenters>> {
        let datacenters = self.datacenters.as_ref().filter(|datacenters| !datacenters.are_discovered())?;
        let is_unknown = |name: &String| datacenters.catalog(name).is_none();
        let needs_discovery = match choice {
            DatacenterChoice::Named(name) => is_unknown(name),
            DatacenterChoice::Failover { candidates, .. } => {
                candidates.nearest > 0 || candidates.datacenters.iter().any(is_unknown)
            }
        };
        needs_discovery.then(|| datacenters.clone())
    }

    /// Switches to another datacenter. If it does not exist, this one answers, without further redirects.
    pub(super) fn switch_to(&mut self, choice: DatacenterChoice) {
        self.has_switched = true;
        match choice {
            DatacenterChoice::Named(name) => self.remote = self.find_remote(&name),
            DatacenterChoice::Failover { service, candidates } => {
                let others =
                    self.datacenters.as_ref().map(|datacenters| datacenters.names_by_distance()).unwrap_or_default();
                let names: Vec<String> =
                    candidates.select_datacenters(&others).into_iter().map(str::to_owned).collect();
                self.is_uncertain = self
                    .unknown_datacenters(&DatacenterChoice::Failover { service: service.clone(), candidates })
                    .is_some();
                self.failover = Some((SubscriptionKey::service(&service), names.into_iter()));
                self.try_next();
            }
        }
    }

    /// Switches to the next failover datacenter, after the last one back to this one. Datacenters with stale data are
    /// put off: the instances may be gone.
    fn try_next(&mut self) {
        self.remote = None;
        while let Some((subscription_key, name)) = self.next() {
            let Some(remote) = self.find_remote(&name) else { continue };
            let is_held = remote.catalog.load().subscription_index(&subscription_key).is_some();
            let is_usable = match self.uses_old_data {
                true => remote.age_of(&subscription_key).is_ok(),
                false => !is_held || remote.catalog.is_current(&subscription_key),
            };
            if is_usable {
                self.remote = Some(remote);
                return;
            }
            self.is_uncertain = true;
            if !self.uses_old_data {
                self.cut_off.get_or_insert((subscription_key, Vec::new())).1.push(name);
            }
        }
        self.failover = None;
    }

    fn next(&mut self) -> Option<(SubscriptionKey, String)> {
        let (subscription_key, datacenters) = self.failover.as_mut()?;
        Some((subscription_key.clone(), datacenters.next()?))
    }

    fn find_remote(&self, name: &str) -> Option<AnsweringDatacenter> {
        let name = name.to_ascii_lowercase();
        let catalog = self.datacenters.as_ref()?.catalog(&name)?;
        let config = self.state.remote_config(&name)?;
        Some(AnsweringDatacenter { name, catalog, config })
    }

    /// The source of what the last answer lacked: the client's permissions, or parts of the current catalog.
    pub(super) fn source(&self) -> Option<Arc<dyn SubscriptionSource>> {
        match &self.remote {
            Some(remote) if self.missing_permissions().is_none() => Some(remote.catalog.source.clone()),
            _ => self.state.source().filter(|_| self.state.snapshot(None).cut_off_failure().is_none()),
        }
    }

    /// The subscription at this datacenter that is needed to know what the client may read in the remote one.
    fn missing_permissions(&self) -> Option<SubscriptionKey> {
        let authorizer = self.state.snapshot(Some(self.client)).authorizer_in(&self.remote.as_ref()?.name)?;
        match authorizer.read_scope() {
            ReadScope::NeedsSubscription(subscription_key) => Some(subscription_key.clone()),
            _ => None,
        }
    }

    /// Handles a failed subscription: a failover continues with the next datacenter, otherwise the lookup fails.
    pub(super) fn on_unavailable(&mut self) -> Result<(), LookupFailure> {
        if self.failover.is_some() {
            self.is_uncertain = true;
            self.try_next();
            return Ok(());
        }
        Err(if self.remote.is_some() {
            LookupFailure::DATACENTER_UNREACHABLE
        } else {
            self.state.snapshot(None).cut_off_failure().unwrap_or(LookupFailure::NO_SERVER_REACHABLE)
        })
    }

    /// The current datacenter, if it is not this one.
    pub(super) fn datacenter(&self) -> Option<&str> {
        self.remote.as_ref().map(|remote| remote.name.as_str())
    }

    /// Answers the request from the current datacenter, or during a failover from the first one with an answer.
    pub(super) fn answer(
        &mut self,
        packet: &[u8],
        client: &DnsClient,
        external_names: &ExternalNames,
        responder: &mut Responder,
    ) -> Result<(ResponderOutcome, Vec<u8>), LookupFailure> {
        loop {
            if let Some(subscription_key) = self.missing_permissions() {
                let lookup = AsyncLookup::Subscribe(vec![subscription_key]);
                return Ok((ResponderOutcome::NeedsLookup(lookup), Vec::new()));
            }
            let mut reply = Vec::new();
            let outcome = self.with_context(packet, Some(external_names), |context| {
                responder.respond(packet, client, context, &mut reply)
            })?;
            let is_empty = outcome == ResponderOutcome::Replied && read_u16(&reply, 6) == Some(0);
            let existence = responder.name_existence();
            if self.failover.is_none() {
                let may_exist = self.is_uncertain && self.state.is_rfc_mode();
                if is_empty && existence != NameExistence::HasInstances && may_exist {
                    let (subscription_key, names) = self.cut_off.take().ok_or(LookupFailure::FAILOVER_UNREACHABLE)?;
                    (self.failover, self.uses_old_data) = (Some((subscription_key, names.into_iter())), true);
                    self.try_next();
                    continue;
                }
                let is_denial = is_empty && existence == NameExistence::Missing;
                return Ok((outcome, self.existing_name_reply.take().filter(|_| is_denial).unwrap_or(reply)));
            }
            if !is_empty || existence == NameExistence::HasInstances {
                return Ok((outcome, reply));
            }
            if existence == NameExistence::Exists {
                self.existing_name_reply.get_or_insert(reply);
            }
            self.try_next();
        }
    }

    /// Calls `callback` with the context of the current datacenter.
    pub(super) fn with_context<T>(
        &self,
        packet: &[u8],
        external_names: Option<&ExternalNames>,
        callback: impl FnOnce(&AnswerContext<'_>) -> T,
    ) -> Result<T, LookupFailure> {
        let snapshot = self.state.snapshot(Some(self.client));
        let local = self.state.context(&snapshot, external_names);
        let Some(remote) = &self.remote else {
            let may_redirect = local.remote.may_redirect && !self.has_switched;
            return Ok(callback(&AnswerContext { remote: RemoteContext { may_redirect, ..local.remote }, ..local }));
        };
        let stale_seconds = match &self.failover {
            Some((subscription_key, _)) if self.uses_old_data => remote.age_of(subscription_key)?,
            Some(_) => None,
            None => remote.stale_seconds(packet)?,
        };
        let state = remote.catalog.state();
        let authorizer = snapshot.authorizer_in(&remote.name);
        let remote_context = RemoteContext {
            own_catalog: Some(local.catalog),
            query_catalog: self.failover.is_some().then_some(local.catalog),
            may_redirect: false,
            uses_wan_addresses: remote.config.policy.translate_wan_addrs,
        };
        Ok(callback(&AnswerContext {
            catalog: &state,
            config: &remote.config,
            read_scope: authorizer.as_ref().map_or(ReadScope::All, DnsAuthorizer::read_scope),
            stale_seconds,
            remote: remote_context,
            ..local
        }))
    }
}

impl AnsweringDatacenter {
    /// For how many seconds the data for the query's name may have been stale.
    fn stale_seconds(&self, packet: &[u8]) -> Result<Option<u32>, LookupFailure> {
        let mut request = DnsRequest::default();
        if request.read(packet, self.config.policy.compat) != RequestVerdict::Answer {
            return Ok(None);
        }
        let subscription_key = match parse_target(&request.qname, request.qtype, &self.config) {
            QueryTarget::Service { name: Some(name), .. } => SubscriptionKey::service(name),
            QueryTarget::Node { name: Some(name), .. } => SubscriptionKey::node(name),
            QueryTarget::PreparedQuery { name: Some(name), .. } => SubscriptionKey::query(name),
            _ => return Ok(None),
        };
        self.age_of(&subscription_key)
    }

    /// For how many seconds the data of a subscription may have been stale.
    fn age_of(&self, subscription_key: &SubscriptionKey) -> Result<Option<u32>, LookupFailure> {
        let source = &self.catalog.source;
        // A service that does not exist may be known from the list of all.
        let age = source.age(subscription_key).or_else(|| source.age(&SubscriptionKey::Services));
        let age = age.filter(|age| *age >= CURRENT_AGE_MAX);
        if age.is_some_and(|age| age > self.config.policy.max_stale) {
            return Err(LookupFailure::DATACENTER_STALE);
        }
        Ok(age.map(|age| u32::try_from(age.as_secs()).unwrap_or(u32::MAX)))
    }
}
