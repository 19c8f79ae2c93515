//! Queries to the agent, which are held while it restarts.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use tokio::{
    sync::watch,
    time::{self, Instant},
};
use usher_net::dns::{DnsQuerier, QueryTransport, upstream};
use usher_platform::{
    net::{HostRoute, route_to},
    tasks,
};

use super::{failure_log::FailureLog, query::empty_query};

/// After this time the agent is down, and not restarting. Its queries then fail at once.
pub(super) const MAX_RESTART_TIME: Duration = Duration::from_secs(10);
/// Intervals at which an agent is probed that restarts, and one that is down.
const RESTART_PROBE_INTERVAL: Duration = Duration::from_millis(20);
const DOWN_PROBE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct AgentClient {
    address: SocketAddr,
    max_restart_time: Duration,
    /// The time of the first failure since the agent's last response.
    outage: watch::Sender<Option<Instant>>,
    log: FailureLog,
}

impl AgentClient {
    pub(super) fn new(address: SocketAddr, max_restart_time: Duration) -> Arc<Self> {
        let log = FailureLog::new("The agent fails", address);
        Arc::new(Self { address, max_restart_time, outage: watch::Sender::new(None), log })
    }

    /// `source` is the address from which an agent on this host gets the query, if it has IPv4.
    pub(super) async fn ask(
        self: &Arc<Self>,
        query: &[u8],
        transport: QueryTransport,
        source: Option<IpAddr>,
        timeout: Duration,
    ) -> Option<Vec<u8>> {
        let source = source.filter(|_| self.has_local_ipv4());
        let response = time::timeout(timeout, self.ask_until_down(query, transport, source)).await;
        response.inspect_err(|_| self.log.report(format_args!("no response within {timeout:?}"))).ok().flatten()
    }

    fn has_local_ipv4(&self) -> bool {
        let IpAddr::V4(address) = self.address.ip() else { return false };
        address.is_loopback() || route_to(address).is_ok_and(|route| route == HostRoute::Local)
    }

    async fn ask_until_down(
        self: &Arc<Self>,
        query: &[u8],
        transport: QueryTransport,
        source: Option<IpAddr>,
    ) -> Option<Vec<u8>> {
        // An agent that stops loses the queries that it has not read.
        let querier = DnsQuerier { source, ..upstream::querier(self.address) };
        loop {
            match querier.ask_only(transport, query).await {
                Ok(response) => return Some(response),
                // The agent is not down, so waiting is in vain.
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                    let source = source.map_or_default(|source| format!(" from {source}"));
                    self.log.report(format_args!("a firewall drops the queries{source}"));
                    return None;
                }
                Err(error) => self.log.report(error),
            }
            let deadline = self.begin_outage() + self.max_restart_time;
            time::timeout_at(deadline, self.outage.subscribe().wait_for(Option::is_none)).await.ok()?.ok()?;
        }
    }

    /// Returns the start of the outage, which may have begun earlier.
    fn begin_outage(self: &Arc<Self>) -> Instant {
        let now = Instant::now();
        if self.outage.send_if_modified(|since| since.is_none() && since.replace(now).is_none()) {
            tasks::spawn(self.clone().end_outage_at_response(now));
        }
        self.outage.borrow().unwrap_or(now)
    }

    /// One task probes for all held queries. It goes on without any, so that the next outage is not taken for this one.
    async fn end_outage_at_response(self: Arc<Self>, since: Instant) {
        loop {
            let is_restarting = since.elapsed() < self.max_restart_time;
            time::sleep(if is_restarting { RESTART_PROBE_INTERVAL } else { DOWN_PROBE_INTERVAL }).await;
            let query = empty_query();
            let probe = upstream::querier(self.address).ask_only(QueryTransport::Udp, &query);
            if matches!(time::timeout(DOWN_PROBE_INTERVAL, probe).await, Ok(Ok(_))) {
                self.outage.send_replace(None);
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::UdpSocket;
    use usher_tests::{poll::MAX_WAIT, ports::free_port};

    use super::*;

    #[tokio::test]
    async fn an_outage_lasts_until_the_agent_responds_and_queries_wait_only_at_its_start() {
        let address = ([127, 0, 0, 1], free_port()).into();
        let client = AgentClient::new(address, Duration::from_millis(100));
        let mut starts = Vec::new();
        for _outage in 0..2 {
            for _query in 0..2 {
                let query = empty_query();
                let asked = client.ask(&query, QueryTransport::Udp, None, 2 * MAX_WAIT);
                assert_eq!(time::timeout(MAX_WAIT, asked).await, Ok(None));
                starts.push(client.outage.borrow().unwrap());
            }
            let agent = UdpSocket::bind(address).await.unwrap();
            let echo = tokio::spawn(async move {
                let mut query = [0; 512];
                while let Ok((length, relay)) = agent.recv_from(&mut query).await {
                    // The flag QR.
                    query[2] |= 0x80;
                    agent.send_to(&query[..length], relay).await.unwrap();
                }
            });
            time::timeout(MAX_WAIT, client.outage.subscribe().wait_for(Option::is_none)).await.unwrap().unwrap();
            echo.abort();
            echo.await.unwrap_err();
        }
        assert!(starts[0] == starts[1] && starts[1] < starts[2] && starts[2] == starts[3], "{starts:?}");
    }
}
