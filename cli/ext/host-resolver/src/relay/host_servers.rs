//! Asks the host's name servers in their order, as the C library does, and logs their failures.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time;
use usher_net::dns::{
    QueryTransport, code_name,
    upstream::{ReplyKind, UpstreamSearch, UpstreamServer, querier},
};

use super::{admission::RelayClient, failure_log::FailureLog, query::RelayQuery, server_list::ServerList};
use crate::detection::MAX_SERVERS;

/// Other replies are the client's to judge, as they are without the relay.
const LEAST_FINAL: ReplyKind = ReplyKind::Objection;

/// The servers of the last query, with what is known of them.
#[derive(Default)]
pub(super) struct HostServers(Mutex<Vec<Arc<HostServer>>>);

struct HostServer {
    server: Arc<UpstreamServer>,
    log: FailureLog,
}

impl AsRef<Arc<UpstreamServer>> for HostServer {
    fn as_ref(&self) -> &Arc<UpstreamServer> {
        &self.server
    }
}

impl HostServers {
    /// The first response that is not a server's failure, or else the best one that is.
    pub(super) async fn ask(
        &self,
        list: &ServerList,
        query: &RelayQuery,
        client: RelayClient,
        transport: QueryTransport,
    ) -> Option<Vec<u8>> {
        let search = UpstreamSearch {
            question: query.question.clone(),
            transport,
            patience: list.patience(),
            min_silence: Duration::ZERO,
            least_final: LEAST_FINAL,
            has_client_more_servers: list.is_visible && client == RelayClient::ThisHost,
        };
        let selected = self.select(&list.servers);
        let servers: Vec<&HostServer> = selected.iter().map(Arc::as_ref).collect();
        let result = search.run(&servers, |server| server.ask(query, transport, list.timeout)).await;
        result.map_or_else(|failure| failure.reply, Some)
    }

    /// The servers before the first that has responded lately. The time outlasts a query that waits for all of them.
    pub(super) fn skipped(&self, list: &ServerList) -> Vec<SocketAddr> {
        let time = list.timeout * (MAX_SERVERS as u32 + 1);
        let selected = self.select(&list.servers);
        let skipped = selected.iter().take_while(|it| !it.server.has_responded_within(time));
        skipped.map(|it| it.server.address).collect()
    }

    fn select(&self, addresses: &[SocketAddr]) -> Vec<Arc<HostServer>> {
        let mut known = self.0.lock();
        let find_or_create = |address: &SocketAddr| {
            let found = known.iter().find(|it| it.server.address == *address).cloned();
            found.unwrap_or_else(|| Arc::new(HostServer::new(*address)))
        };
        *known = addresses.iter().map(find_or_create).collect();
        known.clone()
    }
}

impl HostServer {
    fn new(address: SocketAddr) -> Self {
        Self { server: UpstreamServer::new(address), log: FailureLog::new("A name server fails", address) }
    }

    async fn ask(&self, query: &RelayQuery, transport: QueryTransport, timeout: Duration) -> Option<Vec<u8>> {
        let exchange = querier(self.server.address).ask_only(transport, &query.packet);
        let (reason, response) = match time::timeout(timeout, exchange).await {
            Ok(Ok(response)) if ReplyKind::of(&response) >= LEAST_FINAL => return Some(response),
            Ok(Ok(response)) => (format!("{} without an answer", code_name(&response)), Some(response)),
            Ok(Err(error)) => (error.to_string(), None),
            Err(_) => (format!("no response within {timeout:?}"), None),
        };
        self.log.report(format_args!("{reason}, for {}", query.printable_qname()));
        response
    }
}
