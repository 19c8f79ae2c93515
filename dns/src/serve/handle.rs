//! The handle to a running DNS server for the agent's API, and for updates that client agents pass on.

use std::{
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::SystemTime,
};

use futures_util::future::BoxFuture;

use super::{
    async_lookup, remote_datacenter::DatacenterSearch, secondaries::SecondaryStatus, server_state::DnsServerState,
    single_request::answer_request,
};
use usher_dns_core::{
    answer::ExternalNames,
    client::{DnsClient, DnsTransport},
    explain::{ExplainError, ExplainQuery, Explanation},
    query_stats::QueryStats,
    responder::{AsyncLookup, LookupFailure, Responder, ResponderOutcome},
    wire::{flag, read_u16, request::UPDATE},
};

/// The handle to a DNS server, which it may outlive.
#[derive(Clone)]
pub struct DnsHandle {
    pub(super) state: Arc<DnsServerState>,
}

impl DnsHandle {
    /// Runs a query for `name` and the type named `kind`, as from a client on this host, and explains the answer.
    /// Lookups are done as for any query.
    pub fn explain<'a>(
        &'a self,
        name: &'a str,
        qtype: &'a str,
        transport: DnsTransport,
    ) -> BoxFuture<'a, Result<Explanation, ExplainError>> {
        Box::pin(async move {
            let query = ExplainQuery::new(name, qtype)?;
            let client = DnsClient { address: Some(IpAddr::V4(Ipv4Addr::LOCALHOST)), ..DnsClient::by(transport) };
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

    /// Query statistics of the last hour; `None` if `history` is off.
    pub fn query_stats(&self) -> Option<QueryStats> {
        let snapshot = self.state.snapshot(None);
        let is_enabled = self.state.context(&snapshot, None).config.policy.history;
        is_enabled.then(|| self.state.query_stats.stats_at(SystemTime::now()))
    }

    /// The secondaries that this server notifies, with each zone that they may transfer.
    pub fn secondaries(&self) -> Vec<SecondaryStatus> {
        self.state.secondary_statuses()
    }

    /// Responds to a dynamic update that a client agent passes on; `None` if it is none. The client's address is not
    /// known here, so the update has to be signed.
    pub fn answer_update<'a>(&'a self, packet: &'a [u8]) -> BoxFuture<'a, Option<Vec<u8>>> {
        Box::pin(async move {
            read_u16(packet, 2).filter(|flags| (flags & flag::OPCODE) >> 11 == UPDATE)?;
            answer_request(&self.state, packet, &DnsClient::by(DnsTransport::Udp)).await
        })
    }

    /// The service that `name` refers to, if it is one in this datacenter.
    pub fn service_of(&self, name: &str) -> Option<String> {
        let query = ExplainQuery::new(name, "SRV").ok()?;
        let snapshot = self.state.snapshot(None);
        query.target_service(&self.state.context(&snapshot, None))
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
