//! Reports of DNS queries on their way to all servers.
//!
//! ```text
//!   client agent ─► its server ─► each other server        server ─► each other server
//! ```
//!
//! A client agent needs no further connection for them. A lost report is not repeated: the next one replaces it. Servers
//! that do not know the request refuse it, and nothing else follows from that.
//!
//! No restart erases who has used a name. A server that stops saves the reports that nobody would send again, and a client
//! agent those of its own that no server has taken.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    str::FromStr,
    sync::Arc,
    time::{Duration, SystemTime},
};

use futures_util::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::Instant;
use usher_catalog::proposal::ClusterError;
use usher_model::api::{DnsInspector, QueryStats};
use usher_platform::{clock, datadir::StateFile, supervisor};
use usher_rpc::{
    message::{QueryReportRequest, RpcRequest},
    query_reports::{NodeReport, QueryReport, limits},
    subscription::server_selector::ServerSelector as _,
};

use super::{Agent, Inner};
use crate::role::{AgentRole, ServerRole};

/// Time limit for a server's response to a report.
const CALL_TIME: Duration = Duration::from_secs(2);
/// The same for the last report, which delays the agent's stop.
const LAST_CALL_TIME: Duration = Duration::from_millis(250);
const SAVED_FILE: &str = "query-reports.json";
const UNSENT_FILE: &str = "unsent-query-reports.json";

/// The state of an agent's reporting.
pub(super) struct QueryReporting {
    process: u64,
    last_sent: Mutex<Option<SentReport>>,
    /// The last reports of earlier processes that no server has taken, with their times.
    unsent: Mutex<Vec<(SystemTime, QueryReport)>>,
}

impl Default for QueryReporting {
    fn default() -> Self {
        Self { process: rand::random(), last_sent: Mutex::default(), unsent: Mutex::default() }
    }
}

/// The content of a file of reports.
struct SavedReports<R>(Vec<R>);

impl<R: DeserializeOwned> FromStr for SavedReports<R> {
    type Err = serde_json::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        serde_json::from_str(text).map(Self)
    }
}

/// The last report that a server has accepted.
#[derive(Clone, Copy)]
struct SentReport {
    /// Hash of the statistics.
    fingerprint: u64,
    bytes: usize,
    at: Instant,
}

impl Agent {
    /// Reports the statistics of `dns` periodically, until the agent stops. Without statistics it reports nothing.
    /// An agent without DNS reports that it has no queries, so that the servers do not miss its report.
    pub fn start_query_reports(&self, dns: Option<Arc<dyn DnsInspector>>) {
        if let Some(table) = self.server().and_then(ServerRole::query_reports) {
            self.saved_reports(SAVED_FILE).into_iter().for_each(|report| table.insert(report));
        }
        *self.inner.query_reporting.unsent.lock() = self.saved_reports(UNSENT_FILE);
        let state = (self.inner.clone(), dns);
        self.inner.node.spawn(supervisor::restarting("query-reports", state, |(inner, dns)| async move {
            // Agents that start together do not report together.
            let mut pause = limits::MIN_INTERVAL.mul_f64(rand::random());
            loop {
                tokio::time::sleep(pause).await;
                let stats = dns.as_ref().map_or_else(|| Some(QueryStats::default()), |dns| dns.query_stats());
                let Some(stats) = stats else { return };
                let result = inner.report_queries(stats).await;
                let bytes = inner.query_reporting.last_sent.lock().map_or(0, |sent| sent.bytes);
                pause = limits::interval(inner.node.servers.agent_count(), bytes);
                if let Err(error) = result {
                    tracing::debug!(target: "agent", %error, "cannot report this agent's DNS queries to the servers");
                    if matches!(error, ClusterError::Denied(_) | ClusterError::UnknownRequest) {
                        pause = pause.max(limits::REPEAT_AFTER);
                    }
                }
                pause = pause.mul_f64(rand::random_range(0.75..1.25));
            }
        }));
    }

    /// Reports this agent's statistics at once, unless its server has them already.
    pub fn report_queries(&self, stats: QueryStats) -> BoxFuture<'_, Result<(), ClusterError>> {
        self.inner.report_queries(stats).boxed()
    }

    /// Reports the statistics for the last time, before the agent stops.
    pub fn end_query_reports(&self, stats: QueryStats) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let (now, report) = (clock::now(), self.inner.query_report(stats.clone()));
            let sent = tokio::time::timeout(LAST_CALL_TIME, self.inner.report_queries(stats)).await;
            let mut unsent = std::mem::take(&mut *self.inner.query_reporting.unsent.lock());
            if !matches!(sent, Ok(Ok(()))) && report.has_queries() {
                unsent.push((now, report));
            }
            unsent.retain(|(time, _)| *time + limits::KEEP_TIME > now);
            match self.server().and_then(ServerRole::query_reports) {
                Some(table) => self.save_reports(SAVED_FILE, table.reports_with_queries(clock::now())).await,
                None => self.save_reports(UNSENT_FILE, unsent).await,
            }
        })
    }

    /// Whether this very process has sent a report.
    pub fn has_sent(&self, report: &NodeReport) -> bool {
        report.is_of_process(self.inner.query_reporting.process)
    }

    fn saved_reports<R: DeserializeOwned>(&self, name: &str) -> Vec<R> {
        let file = StateFile::unsynced(self.options().data_dir.as_deref(), name);
        file.read_blocking().map_or_default(|SavedReports(reports)| reports)
    }

    async fn save_reports(&self, name: &str, reports: Vec<impl Serialize>) {
        let file = StateFile::unsynced(self.options().data_dir.as_deref(), name);
        let text = (!reports.is_empty()).then(|| serde_json::to_string(&reports)).transpose();
        let save = async { tokio::time::timeout(CALL_TIME, file.set(text?)).await? };
        if let Err(error) = save.await {
            tracing::warn!(target: "agent", %error, "Cannot save the DNS queries of the last hour");
        }
    }
}

impl Inner {
    async fn report_queries(&self, stats: QueryStats) -> Result<(), ClusterError> {
        let mut hasher = DefaultHasher::new();
        stats.hash(&mut hasher);
        let fingerprint = hasher.finish();
        let last_sent = *self.query_reporting.last_sent.lock();
        if last_sent.is_some_and(|sent| sent.fingerprint == fingerprint && sent.at.elapsed() < limits::REPEAT_AFTER) {
            return Ok(());
        }
        self.send_unsent_reports().await?;
        let report = self.query_report(stats);
        let sent = SentReport { fingerprint, bytes: report.bytes(), at: Instant::now() };
        self.send_report(report).await?;
        *self.query_reporting.last_sent.lock() = Some(sent);
        Ok(())
    }

    fn query_report(&self, stats: QueryStats) -> QueryReport {
        let report = QueryReport::new(stats, clock::now()).of_process(self.query_reporting.process);
        report.limited_to(limits::report_bytes(self.node.servers.agent_count()))
    }

    async fn send_unsent_reports(&self) -> Result<(), ClusterError> {
        let unsent = self.query_reporting.unsent.lock().clone();
        for (time, report) in unsent {
            self.send_report(report.delayed_by(clock::now().duration_since(time).unwrap_or_default())).await?;
        }
        self.query_reporting.unsent.lock().clear();
        Ok(())
    }

    async fn send_report(&self, report: QueryReport) -> Result<(), ClusterError> {
        let node = &self.node;
        let request = QueryReportRequest {
            node: node.options.node_name.as_str().into(),
            node_id: node.node_id.clone(),
            report,
            token: node.acl_resolver.agent_tokens().agent_token().clone(),
            is_relayed: false,
        };
        if let AgentRole::Server(server) = &self.role {
            server.accept_query_report(request);
        } else {
            let no_server = || ClusterError::Unreachable("gossip knows no live server".to_owned());
            let server = node.servers.pick().ok_or_else(no_server)?;
            node.connections.call_aside(server, &RpcRequest::ReportQueries(request), CALL_TIME).await?;
        }
        Ok(())
    }
}

impl ServerRole {
    /// Keeps the report of a node that has proved who it is, and passes it on to the other servers.
    pub(super) fn accept_query_report(&self, mut request: QueryReportRequest) {
        let max_bytes = limits::report_bytes(self.node.servers.agent_count());
        request.report = request.report.without_invalid_names().limited_to(max_bytes);
        if let Some(table) = &self.query_reports {
            table.insert(NodeReport::new(request.node.to_string(), &request.report, clock::now()));
        }
        if request.is_relayed {
            return;
        }
        let Ok(permit) = self.report_relays.clone().try_acquire_owned() else { return };
        // The servers' secret vouches for the report, so it goes only to those in the Raft configuration.
        let token = self.node.catalog.load().server_secret().clone();
        let relayed = RpcRequest::ReportQueries(QueryReportRequest { token, is_relayed: true, ..request });
        let peers = self.consensus.status().peers;
        let node = self.node.clone();
        self.node.spawn(async move {
            let _permit = permit;
            let others = node.servers.all().into_iter().filter(|server| {
                let address = server.address.to_string();
                server.is_alive() && server.node_id != node.node_id && peers.iter().any(|peer| peer.address == address)
            });
            let calls = others.map(|server| node.connections.call_aside(server.address, &relayed, CALL_TIME));
            for error in futures_util::future::join_all(calls).await.into_iter().filter_map(Result::err) {
                tracing::debug!(target: "agent.server", %error, "cannot forward a report of DNS queries");
            }
        });
    }
}
