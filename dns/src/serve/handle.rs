//! The handle to a running DNS server for the agent's API, and for signed requests that client agents pass on.

use std::{net::IpAddr, sync::Arc, time::SystemTime};

use futures_util::future::BoxFuture;
use usher_dns_core::{
    answer::AnswerContext,
    client::{DnsClient, DnsTransport},
    explain::ExplainQuery,
    instance_query::{InstanceQuery, InstanceQueryError},
    wire::{name::encoded_name, request::DnsRequest},
};
use usher_model::api::{
    DnsInspector, Explanation, InspectionError, InstanceList, QueryFeed, QueryStats, SecondaryStatus, TailFilter,
};
use usher_platform::net::resolver::DomainResolver;

use super::{
    async_lookup::LookupRounds,
    instance_follower::{InstanceFollower, find_instances, host_addresses, local_client, resolve_hosts},
    pipeline::ClientQuery,
    server_state::DnsServerState,
    single_request::answer_request,
};

/// The handle to a DNS server, which it may outlive.
#[derive(Clone)]
pub struct DnsHandle {
    pub(super) state: Arc<DnsServerState>,
}

#[cfg(feature = "simulation")]
impl DnsHandle {
    /// Answers a client of a simulation. All its hosts share one thread, so the thread's responder is not used.
    pub async fn answer_stream_query(&self, packet: &[u8]) -> Vec<u8> {
        let client = local_client(DnsTransport::Tcp);
        LookupRounds::internal(ClientQuery { state: &self.state, packet, client: &client }).reply(None).await
    }
}

impl DnsInspector for DnsHandle {
    fn explain<'a>(
        &'a self,
        name: &'a str,
        qtype: &'a str,
        over_tcp: bool,
    ) -> BoxFuture<'a, Result<Explanation, InspectionError>> {
        Box::pin(async move {
            let query = ExplainQuery::new(name, qtype).map_err(|error| InspectionError::Invalid(error.to_string()))?;
            let transport = if over_tcp { DnsTransport::Tcp } else { DnsTransport::Udp };
            let client = local_client(transport);
            let mut rounds =
                LookupRounds::internal(ClientQuery { state: &self.state, packet: &query.packet, client: &client });
            let reply = rounds.reply(None).await;
            Ok(rounds.with_context(|context| query.explain(&client, context, &reply)))
        })
    }

    fn record_execution(&self, query_name: &str, has_instances: bool) {
        let snapshot = self.state.snapshot();
        let context = snapshot.context();
        // A prepared query may have a name that DNS cannot express.
        if let Ok(name) = encoded_name(&format!("{query_name}.query.{}", context.config.policy.domain)) {
            self.state.query_stats.add_use(&name, has_instances, context.now);
        }
    }

    fn query_stats(&self) -> Option<QueryStats> {
        let snapshot = self.state.snapshot();
        let context = snapshot.context();
        let mut stats = context.config.policy.history.then(|| self.state.query_stats.stats_at(SystemTime::now()))?;
        let mut services = self.state.queried_services.lock();
        let mut earlier = std::mem::take(&mut *services);
        for entry in stats.names.iter_mut().chain(&mut stats.missing) {
            if let Some(service) = service_of(&entry.name, &context).or_else(|| earlier.remove(&entry.name)) {
                entry.service.clone_from(&service);
                services.insert(entry.name.clone(), service);
            }
        }
        Some(stats)
    }

    fn follow_queries(&self, filter: TailFilter) -> Option<Box<dyn QueryFeed>> {
        Some(Box::new(self.state.query_log.follow(filter)?))
    }

    fn secondaries(&self) -> Vec<SecondaryStatus> {
        self.state.secondary_statuses()
    }

    fn answer_signed<'a>(&'a self, packet: &'a [u8], is_stream: bool) -> BoxFuture<'a, Option<Vec<u8>>> {
        Box::pin(async move {
            let mut request = DnsRequest::default();
            request.read(packet, Default::default());
            request.tsig.as_ref()?;
            let transport = if is_stream { DnsTransport::Tcp } else { DnsTransport::Udp };
            answer_request(&self.state, packet, &DnsClient::internal(transport)).await
        })
    }

    fn service_of(&self, name: &str) -> Option<String> {
        service_of(name, &self.state.snapshot().context())
    }

    fn is_missing_name(&self, address: &str) -> bool {
        usher_dns_core::explain::is_missing_name(address, &self.state.snapshot().context())
    }

    fn instances<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<InstanceList, InspectionError>> {
        Box::pin(async move {
            let query = self.instance_query(name).map_err(|error| InspectionError::Invalid(error.to_string()))?;
            let (_, found) = find_instances(&self.state, &query).await;
            let mut found = found.map_err(|failure| InspectionError::Failed(failure.to_string()))?;
            resolve_hosts(&self.state, &mut found.instances).await;
            Ok(found)
        })
    }
}

impl DomainResolver for DnsHandle {
    fn serves(&self, name: &str) -> bool {
        let snapshot = self.state.snapshot();
        ExplainQuery::new(name, "A").is_ok_and(|query| query.is_in_domain(snapshot.context().config))
    }

    fn addresses<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Vec<IpAddr>> {
        Box::pin(host_addresses(&self.state, name))
    }
}

fn service_of(name: &str, context: &AnswerContext<'_>) -> Option<String> {
    ExplainQuery::new(name, "SRV").ok()?.target_service(context)
}

impl DnsHandle {
    /// The recursors of those domains of which none responds, or all send queries back.
    pub fn unreachable_recursors(&self) -> Vec<std::net::SocketAddr> {
        self.state.recursors().unreachable()
    }

    /// The query for the instances of `name`: a service, or a DNS name of one or of a prepared query.
    pub fn instance_query(&self, name: &str) -> Result<InstanceQuery, InstanceQueryError> {
        let snapshot = self.state.snapshot();
        InstanceQuery::new(name, snapshot.context().config)
    }

    pub fn follow_instances(&self, query: InstanceQuery) -> InstanceFollower {
        InstanceFollower::new(self.state.clone(), query)
    }
}
