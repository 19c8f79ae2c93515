//! Reports on the DNS of an agent, at `/v1/agent/dns/…` and on its page.

use std::{
    net::{IpAddr, SocketAddr},
    pin::Pin,
    time::SystemTime,
};

use serde::{Deserialize, Serialize};

/// An agent's DNS, as its API sees it.
pub trait DnsInspector: Send + Sync {
    /// Runs a query as from a client on this host, and explains the answer.
    fn explain<'a>(
        &'a self,
        name: &'a str,
        qtype: &'a str,
        over_tcp: bool,
    ) -> Inspection<'a, Result<Explanation, InspectionError>>;

    /// The instances that a client on this host gets for a service, or for a DNS name of one or of a prepared query.
    fn instances<'a>(&'a self, name: &'a str) -> Inspection<'a, Result<InstanceList, InspectionError>>;

    /// The service that `name` refers to, if it is one in this datacenter.
    fn service_of(&self, name: &str) -> Option<String>;

    /// Whether an address is a name in this agent's domains that is known not to exist.
    fn is_missing_name(&self, address: &str) -> bool;

    /// Counts an execution of a prepared query as a query for its DNS name.
    fn record_execution(&self, query_name: &str, has_instances: bool);

    /// `None` if `history` is off.
    fn query_stats(&self) -> Option<QueryStats>;

    /// Follows this agent's queries; `None` if too many callers do.
    fn follow_queries(&self, filter: TailFilter) -> Option<Box<dyn QueryFeed>>;

    /// The secondaries that this server notifies, with each zone that they may transfer.
    fn secondaries(&self) -> Vec<SecondaryStatus>;

    /// Responds to a dynamic update or a query that a client agent passes on, which got it over a stream or over UDP. The
    /// client's address is not known here, so a request without a signature gets `None`.
    fn answer_signed<'a>(&'a self, packet: &'a [u8], is_stream: bool) -> Inspection<'a, Option<Vec<u8>>>;
}

pub type Inspection<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

#[derive(Debug)]
pub enum InspectionError {
    /// The name or the type cannot be queried.
    Invalid(String),
    Failed(String),
}

api_types! {
    pub struct Explanation {
        /// The name and type of the query.
        question: String,
        /// The target that the name was parsed as.
        read_as: String,
        /// The service that steps and instances are about, in any datacenter. They need the permission to read it.
        #[serde(skip)]
        service: Option<String>,
        /// Lookups in the catalog, and their results.
        steps: Vec<String>,
        instances: Vec<InstanceExplanation>,
        /// The size of the response in bytes.
        size: usize,
        /// The response: code and flags first, then one line for each record.
        reply: Vec<String>,
        /// The Extended DNS Error of the response (RFC 8914), if it has one.
        reason: Option<String>,
    }

    /// An instance, and whether it may be returned.
    pub struct InstanceExplanation {
        node: String,
        #[serde(rename = "ServiceID")]
        id: String,
        /// Its address for the type of the query.
        address: String,
        port: i64,
        status: String,
        answerable: bool,
        why: String,
    }

    /// The instances of a name at one point in time.
    pub struct InstanceList {
        instances: Vec<ListedInstance>,
        /// Whether the nearest come first, because the name asks for that.
        #[serde(rename = "NearestFirst")]
        is_nearest_first: bool,
        /// Instances of the same service that are critical, and not returned.
        critical: Vec<SocketAddr>,
        /// All instances of the same service that are not returned. During a failover, those of both datacenters.
        unlisted: Vec<UnlistedInstance>,
        /// The service that the name stands for, in lower case; empty if there is none.
        service: String,
        /// The datacenter that the name has failed over to; empty if it has not.
        failover: String,
        /// Why there are no instances; empty if there are some, or in Consul mode.
        reason: String,
    }

    /// An instance, with what is needed to connect to it.
    pub struct ListedInstance {
        /// If they are not known, `host` has to be resolved.
        addresses: Vec<IpAddr>,
        /// The target of its SRV record.
        host: String,
        /// Whether it is registered with that host name, which then identifies it.
        has_host_name: bool,
        port: u16,
        /// Clients use the lowest first.
        priority: u16,
        /// Its share of connections among those of equal priority; 0 while it drains or its group has no share.
        weight: u16,
        /// The number of its group by the service's traffic rule, if that has shares.
        #[serde(skip_serializing_if = "Option::is_none")]
        traffic_group: Option<usize>,
    }

    /// An address of an instance that a name does not return.
    pub struct UnlistedInstance {
        /// `HOST:PORT`.
        address: String,
        state: UnlistedReason,
    }

    /// The copy of a zone on a secondary.
    pub struct SecondaryStatus {
        server: String,
        zone: String,
        /// The serial that the secondary answers with, and the newest one here.
        serial: Option<u32>,
        newest_serial: Option<u32>,
        /// When the secondary last accepted a NOTIFY; empty if it did not.
        notified: String,
        /// Time of the last error, or empty.
        failed: String,
        error: String,
    }

    /// The names that were queried in the last hour.
    pub struct TopNamesView {
        /// Those that fail first, then the most frequent.
        names: Vec<NameStatsView>,
        /// Names that do not exist, the most frequent first.
        missing: Vec<NameStatsView>,
        coverage: QueryCoverage,
    }

    pub struct NameStatsView {
        name: String,
        /// The service that the name belongs to; empty if none.
        service: String,
        /// Queries in the last hour.
        questions: u64,
        /// Those of them that got NXDOMAIN or SERVFAIL.
        failed: u64,
        /// Whether the last query failed.
        failing: bool,
        last: String,
        /// The first of its clients: those with failed queries, then the most active.
        askers: Vec<ClientStatsView>,
        /// The number of all its clients.
        clients: usize,
        /// For a name that does not exist: the existing name most like it.
        #[serde(skip_serializing_if = "Option::is_none")]
        nearest: Option<String>,
    }

    /// The queries from one address to one agent.
    pub struct ClientStatsView {
        /// The node whose agent received them.
        node: String,
        address: String,
        questions: u64,
        failed: u64,
        last: String,
        /// Empty if none has failed.
        last_failed: String,
    }

    /// Queries in the last hour for one name, or for all names of a service.
    pub struct ClientsView {
        /// The names that were queried, the most frequent first.
        names: Vec<String>,
        questions: u64,
        failed: u64,
        /// Queries per minute, the oldest first.
        minutes: Vec<u32>,
        failed_minutes: Vec<u32>,
        /// Clients with failed queries, then the most active.
        askers: Vec<ClientStatsView>,
        /// The number of all clients, which `askers` may be short of.
        clients: usize,
        coverage: QueryCoverage,
    }

    /// Changes of a name's instances in the last hour, with the fields of [`ClientsView`].
    pub struct NameHistoryView {
        name: String,
        /// The service that the name belongs to; empty if none.
        service: String,
        /// Start of the recorded changes; empty if none are recorded.
        since: String,
        changes: Vec<super::ChangeView>,
        /// Why the changes could not be fetched from a server.
        #[serde(skip_serializing_if = "String::is_empty")]
        changes_error: String,
        names: Vec<String>,
        questions: u64,
        failed: u64,
        minutes: Vec<u32>,
        failed_minutes: Vec<u32>,
        askers: Vec<ClientStatsView>,
        clients: usize,
        coverage: QueryCoverage,
    }

    /// The agents whose queries are counted.
    pub struct QueryCoverage {
        /// Whether they are those of the datacenter, and not only the one that was asked.
        cluster: bool,
        /// The reason why the datacenter's were wanted and are not counted, or empty.
        error: String,
        /// The number of nodes that are counted.
        nodes: usize,
        /// Those of them that had more names than a report takes, and left out the rare ones.
        partial: usize,
        /// Living nodes without a current report, by name.
        silent: Vec<String>,
    }

    /// A line of `/v1/agent/dns/tail`: a query with its response.
    pub struct AnsweredQueryView {
        time: String,
        /// The client's address.
        client: String,
        /// `udp`, `tcp`, `tls`, `https` or `quic`.
        transport: String,
        name: String,
        #[serde(rename = "Type")]
        qtype: String,
        /// The response code, such as `NXDOMAIN`.
        code: String,
        /// The data of each record in the answer section.
        answers: Vec<String>,
        /// The text of the Extended DNS Error (RFC 8914), or empty.
        reason: String,
        truncated: bool,
        /// Whether `answers` and `reason` are left out, because the caller may not read them.
        hidden: bool,
    }
}

impl ClientStatsView {
    /// The node for a program on the agent's own host, else the address with the node that it asks.
    pub fn label(&self) -> String {
        let is_on_node = self.address.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
        match self.address.as_str() {
            address if self.node.is_empty() => address.to_owned(),
            "127.0.0.1" | "::1" => self.node.clone(),
            address if is_on_node => format!("{address} on {}", self.node),
            address => format!("{address} via {}", self.node),
        }
    }
}

impl QueryCoverage {
    /// Says in whole sentences whose queries are counted.
    pub fn describe(&self) -> String {
        const MAX_NAMED: usize = 5;
        let nodes = |count: usize| if count == 1 { "1 node".to_owned() } else { format!("{count} nodes") };
        let mut text = match (self.cluster, self.error.as_str()) {
            (true, _) => format!("Counted at {} in the last hour.", nodes(self.nodes)),
            (false, "") => "Counted at this agent in the last hour.".to_owned(),
            (false, error) => format!("Counted only at this agent in the last hour: {error}."),
        };
        if self.partial > 0 {
            text.push_str(&format!(" Rare names of {} are left out.", nodes(self.partial)));
        }
        if !self.silent.is_empty() {
            let named: Vec<&str> = self.silent.iter().take(MAX_NAMED).map(String::as_str).collect();
            let more = self.silent.len() - named.len();
            let more = if more > 0 { format!(" and {more} more") } else { String::new() };
            text.push_str(&format!(" No current report from {}{more}.", named.join(", ")));
        }
        text
    }
}

/// A line of `/v1/agent/dns/tail`.
#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(untagged)]
pub enum TailEvent {
    /// So many queries are missing at this place, because they came too fast.
    Dropped {
        #[serde(rename = "Dropped")]
        queries: u64,
    },
    Query(AnsweredQueryView),
}

/// The queries that a follower wants.
#[derive(Clone, Debug, Default)]
pub struct TailFilter {
    /// Text that their name contains, in lower case.
    pub name: String,
    /// Whether only those with another response code than NOERROR.
    pub only_failed: bool,
}

/// Queries from the time of its creation until it is dropped.
pub trait QueryFeed: Send {
    /// Waits for the next events.
    fn next(&mut self) -> Inspection<'_, Vec<TailEvent>>;
}

/// Minutes counted separately.
pub const MINUTES: usize = 60;

/// Names queried in the last hour, the most frequent first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct QueryStats {
    pub names: Vec<NameStats>,
    /// Names that did not exist at their last query.
    pub missing: Vec<NameStats>,
}

/// The outcome of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub enum QueryOutcome {
    /// The name exists, with or without records of the query's type.
    Answered,
    /// The name has no instance that may be returned, or the response is SERVFAIL.
    Failed,
    /// The name does not exist.
    Missing,
}

/// Queries for one name, and their clients.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct NameStats {
    /// The name, lower case, with a trailing dot.
    pub name: String,
    /// The service that it belongs to, lower case; empty if none.
    pub service: String,
    pub queries: u64,
    /// The same by minute, the oldest first.
    pub minutes: [u32; MINUTES],
    /// Those that were not answered.
    pub failed_minutes: [u32; MINUTES],
    pub last: SystemTime,
    pub last_outcome: QueryOutcome,
    pub failures: FailureStreak,
    /// Clients by number of queries, the most active first. If a name has many, some are missing.
    pub clients: Vec<ClientStats>,
}

/// The failed queries for a name since the last one that was answered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct FailureStreak {
    /// Their number, in which those of [`Self::ATTEMPT_SECONDS`] count as one.
    pub attempts: u32,
    /// Time from the first to the last.
    pub seconds: u32,
}

impl FailureStreak {
    /// One lookup or command may send several queries: for each type, and again after a timeout.
    pub const ATTEMPT_SECONDS: u32 = 5;
}

/// Queries of one client. After the first hour its numbers are its share of the name's.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ClientStats {
    pub address: IpAddr,
    pub queries: u64,
    pub failed: u64,
    pub last: SystemTime,
    pub last_failed: Option<SystemTime>,
}

/// Why a name does not return an instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum UnlistedReason {
    /// The name does not stand for it: by tags, metadata, maintenance or a failover.
    Left,
    /// A check fails.
    Failing,
    /// A check has not run yet.
    Unchecked,
    /// It is healthy, but the name returns only some. Reasons of later versions count as this one.
    #[default]
    #[serde(other)]
    Spare,
}
