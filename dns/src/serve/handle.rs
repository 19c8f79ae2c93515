//! The handle to a running DNS server for the agent's API, and for updates that client agents pass on.

use std::{
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::SystemTime,
};

use futures_util::future::BoxFuture;
use usher_dns_core::{
    answer::{AnswerContext, ExternalNames},
    client::{DnsClient, DnsTransport},
    explain::ExplainQuery,
    instance_query::{InstanceQuery, InstanceQueryError},
    responder::{AsyncLookup, LookupFailure, Responder, ResponderOutcome},
    wire::{request::DnsRequest, rtype},
};
use usher_model::api::{
    DnsInspector, Explanation, InspectionError, InstanceList, QueryFeed, QueryStats, SecondaryStatus, TailFilter,
};

use super::{
    async_lookup,
    instance_follower::{InstanceFollower, find_instances, resolve_hosts},
    remote_datacenter::DatacenterSearch,
    server_state::DnsServerState,
    single_request::answer_request,
};

/// The handle to a DNS server, which it may outlive.
#[derive(Clone)]
pub struct DnsHandle {
    pub(super) state: Arc<DnsServerState>,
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
            let client = DnsClient { address: Some(IpAddr::V4(Ipv4Addr::LOCALHOST)), ..DnsClient::internal(transport) };
            let (mut reply, mut search) = (Vec::new(), DatacenterSearch::new(&self.state, &client));
            if let Some(lookup) = self.ask(&query, &client, &mut reply) {
                let choice = match &lookup {
                    AsyncLookup::AskDatacenter(choice) => Some(choice.clone()),
                    _ => None,
                };
                reply = match self.state.permit_for(&lookup) {
                    Some(_permit) => async_lookup::run(&self.state, &query.packet, lookup, &client).await,
                    None => async_lookup::failure_reply(
                        &self.state,
                        &query.packet,
                        LookupFailure::TOO_MANY_LOOKUPS,
                        &client,
                    ),
                };
                if let Some(choice) = choice {
                    search.switch_to(choice);
                    let (external_names, mut responder) = (ExternalNames::default(), Responder::new(0));
                    // Only moves the search to the datacenter that answers. Its response is known already.
                    let _answer = search.answer(&query.packet, &client, &external_names, &mut responder);
                }
            }
            let result = search.with_context(&query.packet, None, |context| query.explain(context, &reply));
            let mut explanation = result.unwrap_or_else(|_| {
                let snapshot = self.state.snapshot(Some(&client));
                query.explain(&self.state.context(&snapshot, None), &reply)
            });
            if let Some(datacenter) = search.datacenter() {
                explanation
                    .steps
                    .insert(0, format!("datacenter {datacenter:?} answers, from the data that this agent has of it"));
            }
            Ok(explanation)
        })
    }

    fn query_stats(&self) -> Option<QueryStats> {
        let snapshot = self.state.snapshot(None);
        let context = self.state.context(&snapshot, None);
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

    fn answer_update<'a>(&'a self, packet: &'a [u8]) -> BoxFuture<'a, Option<Vec<u8>>> {
        Box::pin(async move {
            let mut request = DnsRequest::default();
            request.read(packet, Default::default());
            // Both have the type SOA in their question: an update, and a query that looks for its zone.
            request.tsig.as_ref().filter(|_| request.is_update() || request.qtype == rtype::SOA)?;
            answer_request(&self.state, packet, &DnsClient::internal(DnsTransport::Udp)).await
        })
    }

    fn service_of(&self, name: &str) -> Option<String> {
        service_of(name, &self.state.context(&self.state.snapshot(None), None))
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
        let snapshot = self.state.snapshot(None);
        InstanceQuery::new(name, self.state.context(&snapshot, None).config)
    }

    pub fn follow_instances(&self, query: InstanceQuery) -> InstanceFollower {
        InstanceFollower::new(self.state.clone(), query)
    }

    fn ask(&self, query: &ExplainQuery, client: &DnsClient, reply: &mut Vec<u8>) -> Option<AsyncLookup> {
        let snapshot = self.state.snapshot(Some(client));
        let context = self.state.context(&snapshot, None);
        match Responder::new(rand::random()).respond(&query.packet, client, &context, reply) {
            ResponderOutcome::NeedsLookup(lookup) => Some(lookup),
            ResponderOutcome::Dropped | ResponderOutcome::Replied => None,
        }
    }
}
