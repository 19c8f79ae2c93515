//! Follows the instances of a name, for parts of the agent that connect to services themselves.
//!
//! Data that is not held here is fetched as for any query, and kept up to date by the same subscriptions.

use std::{
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::Duration,
};

use futures_util::{
    StreamExt as _,
    future::{join, select_all},
    stream,
};
use hickory_proto::op::Message;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use usher_catalog::{Topic, TopicWatch};
use usher_dns_core::{
    client::{DnsClient, DnsTransport},
    explain::ExplainQuery,
    instance_query::{InstanceListError, InstanceQuery, InstanceSource},
    lookup::LookupFailure,
};
use usher_model::api::{InstanceList, ListedInstance};

use super::{
    async_lookup::LookupRounds, pipeline::ClientQuery, server_state::DnsServerState, single_request::answer_request,
};

/// Maximum time between looks at the instances. Changes of the service and of prepared queries are seen at once, those of
/// permissions and distances at the next look.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of attempts for one look, while each finds the instances in other data.
const MAX_ATTEMPTS: usize = 3;
/// Maximum time for resolving the host names of one look. It allows for a stale answer from the cache.
const MAX_RESOLVE_TIME: Duration = Duration::from_secs(2);
/// Maximum number of host names that one look resolves at once.
const MAX_RESOLVING: usize = 16;

/// Follows the instances of a name.
pub struct InstanceFollower {
    state: Arc<DnsServerState>,
    query: InstanceQuery,
    source: InstanceSource,
    /// Changes of the source. Never empty.
    changes: Vec<TopicWatch>,
    reloads: watch::Receiver<()>,
    has_looked: bool,
}

impl InstanceFollower {
    pub(super) fn new(state: Arc<DnsServerState>, query: InstanceQuery) -> Self {
        Self {
            query,
            source: InstanceSource::default(),
            changes: watch_source(&state, &InstanceSource::default()),
            reloads: state.reloads.subscribe(),
            has_looked: false,
            state,
        }
    }

    /// The instances: at the first call at once, then as soon as they may have changed.
    pub async fn next(&mut self) -> Result<InstanceList, LookupFailure> {
        if std::mem::replace(&mut self.has_looked, true) {
            tokio::select! {
                _ = select_all(self.changes.iter_mut().map(|watch| Box::pin(watch.changed()))) => {}
                _ = self.reloads.changed() => {}
                () = sleep(POLL_INTERVAL) => {}
            }
        }
        let mut attempts = 0;
        loop {
            attempts += 1;
            let (source, found) = find_instances(&self.state, &self.query).await;
            if source == self.source || attempts >= MAX_ATTEMPTS {
                let mut found = found?;
                resolve_hosts(&self.state, &mut found.instances).await;
                return Ok(found);
            }
            // Another look finds what has changed before the watches began.
            self.changes = watch_source(&self.state, &source);
            self.source = source;
        }
    }
}

/// Watches the service and the prepared queries, in the agent's own datacenter and in the others of the source.
fn watch_source(state: &DnsServerState, source: &InstanceSource) -> Vec<TopicWatch> {
    let others = source.datacenters.iter().filter_map(|name| Some(state.datacenters()?.catalog(name)?.catalog));
    let mut watches = vec![state.catalog().watch(Topic::Knowledge)];
    for catalog in others.chain([state.catalog().clone()]) {
        watches.push(catalog.watch(Topic::Queries));
        watches.extend(source.service.as_deref().map(|service| catalog.watch(Topic::Service(service.into()))));
    }
    watches
}

/// Finds the instances in the datacenter that answers, and fetches what is missing. The statistics count it as a query.
pub(super) async fn find_instances(
    state: &DnsServerState,
    query: &InstanceQuery,
) -> (InstanceSource, Result<InstanceList, LookupFailure>) {
    let client = local_client(DnsTransport::Tcp);
    let mut last_source = InstanceSource::default();
    let attempt = |rounds: &LookupRounds<'_>| {
        let (source, list) = rounds.with_context(|context| query.list(rand::random(), &client, context));
        last_source = source;
        match list {
            Ok(list) => Ok(Ok(list)),
            Err(InstanceListError::Failed(failure)) => Ok(Err(failure)),
            Err(InstanceListError::NeedsLookup(lookup)) => Err(lookup),
        }
    };
    let mut rounds = LookupRounds::internal(ClientQuery { state, packet: query.packet(), client: &client });
    let list = rounds.until_complete(None, attempt).await.flatten();
    if let Ok(list) = &list {
        state.query_stats.add_use(query.name(), !list.instances.is_empty(), state.snapshot().context().now);
    }
    (last_source, list)
}

/// The agent itself, as a client on its host.
pub(super) fn local_client(transport: DnsTransport) -> DnsClient {
    DnsClient { address: Some(IpAddr::V4(Ipv4Addr::LOCALHOST)), ..DnsClient::internal(transport) }
}

/// Gives instances with host names the addresses that this agent answers with, from its zone files or its recursors.
/// Those for which it has none in time are left to the resolver of the host that connects.
pub(super) async fn resolve_hosts(state: &DnsServerState, instances: &mut [ListedInstance]) {
    let resolving = stream::iter(instances).for_each_concurrent(MAX_RESOLVING, |instance| async move {
        if instance.addresses.is_empty() {
            instance.addresses = host_addresses(state, &instance.host).await;
        }
    });
    let _in_time = timeout(MAX_RESOLVE_TIME, resolving).await;
}

/// The addresses that this agent returns for a host name, IPv4 first.
pub(super) async fn host_addresses(state: &DnsServerState, host: &str) -> Vec<IpAddr> {
    let (v4, v6) = join(addresses_of(state, host, "A"), addresses_of(state, host, "AAAA")).await;
    v4.into_iter().chain(v6).flatten().collect()
}

async fn addresses_of(state: &DnsServerState, host: &str, qtype: &str) -> Option<Vec<IpAddr>> {
    // Recursors are asked over the transport of the client.
    let client = local_client(DnsTransport::Udp);
    let reply = answer_request(state, &ExplainQuery::new(host, qtype).ok()?.packet, &client).await?;
    Some(Message::from_vec(&reply).ok()?.answers.iter().filter_map(|record| record.data.ip_addr()).collect())
}
