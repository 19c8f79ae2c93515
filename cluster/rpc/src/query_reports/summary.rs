//! Adds up reports: by name, by service and by client.

use std::{
    cmp::Reverse,
    collections::{HashMap, HashSet},
    sync::Arc,
    time::{Duration, SystemTime},
};

use usher_model::{
    AnyCase, ServiceName,
    api::{
        ClientStatsView, ClientsView, MINUTES, NameStatsView, QueryCoverage, QueryOutcome, TopNamesView, format_time,
    },
};
use usher_platform::clock::since_1970;

use super::{limits, node_report::NodeReport, packed::NameRef};

/// Clients that are listed for each of the top names, and for a single name or service.
const MAX_TOP_CLIENTS: usize = 16;
const MAX_CLIENTS: usize = 10_000;
/// Names that are listed for a service.
const MAX_SERVICE_NAMES: usize = 100;
/// A name exists if one node has found it this shortly before the last query: the permissions of DNS differ by node.
const EXISTENCE_TIME: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

/// The queries to look for.
#[derive(Clone, Copy, Debug)]
pub enum QuerySubject<'a> {
    /// Those for a DNS name, in lower case with a trailing dot.
    Name(&'a str),
    /// Those for any name of a service.
    Service(&'a str),
}

/// The reports that one caller may read, at one time.
pub struct QuerySummary<'a> {
    pub reports: Vec<Arc<NodeReport>>,
    /// The live nodes that should have one; `None` if only this agent is counted.
    pub expected_nodes: Option<Vec<String>>,
    /// The number of agents in the datacenter, on which the interval of reports depends.
    pub agents: usize,
    pub may_read_service: NameTest<'a>,
    /// The clients at other nodes are counted, but not listed.
    pub may_read_node: NameTest<'a>,
    /// Names of no service are visible only at these nodes.
    pub may_read_agent: NameTest<'a>,
    pub now: SystemTime,
}

type NameTest<'a> = Box<dyn Fn(&str) -> bool + Send + 'a>;

impl QuerySummary<'_> {
    /// Up to `limit` names that exist, and as many that do not.
    pub fn top_names(&self, limit: usize) -> TopNamesView {
        let mut by_name: HashMap<&str, Vec<NameAtNode<'_>>> = HashMap::new();
        self.entries(|_| true).for_each(|entry| by_name.entry(entry.name.text()).or_default().push(entry));
        let (mut missing, mut names): (Vec<_>, Vec<_>) =
            by_name.into_iter().map(NameTotal::new).partition(|total| total.is_missing);
        let [names, missing] = [&mut names, &mut missing].map(|totals| {
            totals.sort_unstable_by_key(|total| (!total.is_failing, Reverse(total.queries), total.name));
            totals.iter().take(limit).map(|total| self.name_view(total)).collect()
        });
        TopNamesView { names, missing, coverage: self.coverage() }
    }

    /// The queries for a name or a service, with their clients.
    pub fn clients_of(&self, subject: QuerySubject<'_>) -> ClientsView {
        let entries: Vec<NameAtNode<'_>> = self
            .entries(|name| match subject {
                QuerySubject::Name(wanted) => name.text() == wanted,
                QuerySubject::Service(wanted) => !wanted.is_empty() && AnyCase(name.service()) == AnyCase(wanted),
            })
            .collect();
        let mut minutes = [0; MINUTES];
        let mut failed_minutes = [0; MINUTES];
        let mut by_name: HashMap<&str, u64> = HashMap::new();
        for entry in &entries {
            entry.add_to(&mut minutes, entry.name.minutes());
            entry.add_to(&mut failed_minutes, entry.name.failed_minutes());
            *by_name.entry(entry.name.text()).or_default() += entry.queries();
        }
        let mut names: Vec<(&str, u64)> = by_name.into_iter().collect();
        names.sort_unstable_by_key(|(name, queries)| (Reverse(*queries), *name));
        let (askers, clients) = self.clients(&entries, MAX_CLIENTS);
        ClientsView {
            names: names.iter().take(MAX_SERVICE_NAMES).map(|(name, _)| (*name).to_owned()).collect(),
            questions: entries.iter().map(NameAtNode::queries).sum(),
            failed: entries.iter().map(NameAtNode::failed).sum(),
            minutes: minutes.to_vec(),
            failed_minutes: failed_minutes.to_vec(),
            askers,
            clients,
            coverage: self.coverage(),
        }
    }

    /// Queries per minute, the oldest first, by service.
    pub fn minutes_by_service(&self) -> HashMap<ServiceName, [u32; MINUTES]> {
        let mut by_service: HashMap<AnyCase<'_>, [u32; MINUTES]> = HashMap::new();
        for entry in self.entries(|name| !name.service().is_empty()) {
            let minutes = by_service.entry(AnyCase(entry.name.service())).or_insert([0; MINUTES]);
            entry.add_to(minutes, entry.name.minutes());
        }
        by_service.into_iter().map(|(service, minutes)| (service.0.into(), minutes)).collect()
    }

    /// The wanted names of all reports that the caller may read, if they were queried in the last hour.
    fn entries(&self, is_wanted: impl Fn(NameRef<'_>) -> bool) -> impl Iterator<Item = NameAtNode<'_>> {
        let minute = since_1970(self.now).as_secs() / 60;
        let all = self.reports.iter().flat_map(move |report| {
            let minutes_ago = usize::try_from(minute.saturating_sub(report.received / 60)).unwrap_or(MINUTES);
            report.names.iter().map(move |name| NameAtNode { report, name, minutes_ago })
        });
        let mut readable: HashMap<&str, bool> = HashMap::new();
        all.filter(move |entry| is_wanted(entry.name) && entry.queries() > 0).filter(move |entry| {
            match entry.name.service() {
                "" => (self.may_read_agent)(&entry.report.node),
                service => *readable.entry(service).or_insert_with(|| (self.may_read_service)(service)),
            }
        })
    }

    fn name_view(&self, total: &NameTotal<'_>) -> NameStatsView {
        let (askers, clients) = self.clients(&total.entries, MAX_TOP_CLIENTS);
        NameStatsView {
            name: total.name.to_owned(),
            service: total.entries.iter().map(|entry| entry.name.service()).max().unwrap_or_default().to_owned(),
            questions: total.queries,
            failed: total.entries.iter().map(NameAtNode::failed).sum(),
            failing: total.is_failing,
            last: total.last.map_or_default(format_time),
            askers,
            clients,
            nearest: None,
        }
    }

    /// The first `limit` clients of the entries, and the number of all.
    fn clients(&self, entries: &[NameAtNode<'_>], limit: usize) -> (Vec<ClientStatsView>, usize) {
        let is_in_hour = |at: &SystemTime| self.now.duration_since(*at).unwrap_or_default() < HOUR;
        let mut totals: HashMap<(&str, &str), ClientTotal> = HashMap::new();
        for entry in entries.iter().filter(|entry| (self.may_read_node)(&entry.report.node)) {
            for client in entry.name.clients() {
                let Some(last) = Some(entry.report.time_of(client.age)).filter(is_in_hour) else { continue };
                let total = totals.entry((&entry.report.node, client.address)).or_default();
                // The name's numbers shrink as the report ages.
                total.queries += client.queries.min(entry.queries());
                total.last = total.last.max(Some(last));
                if let Some(failed_at) = client.failed_age.map(|age| entry.report.time_of(age)).filter(is_in_hour) {
                    total.failed += client.failed.min(entry.failed());
                    total.last_failed = total.last_failed.max(Some(failed_at));
                }
            }
        }
        let mut totals: Vec<_> = totals.into_iter().collect();
        totals.sort_unstable_by_key(|(client, total)| (Reverse((total.failed, total.queries)), *client));
        let view = |((node, address), total): &((&str, &str), ClientTotal)| ClientStatsView {
            node: (*node).to_owned(),
            address: (*address).to_owned(),
            questions: total.queries,
            failed: total.failed,
            last: total.last.map_or_default(format_time),
            last_failed: total.last_failed.map_or_default(format_time),
        };
        (totals.iter().take(limit).map(view).collect(), totals.len())
    }

    fn coverage(&self) -> QueryCoverage {
        let max_age = limits::max_age(self.agents);
        let current = self.reports.iter().filter(|report| report.age_at(self.now) <= max_age);
        let current: HashSet<_> = current.map(|report| AnyCase(&report.node)).collect();
        let expected = self.expected_nodes.iter().flatten();
        QueryCoverage {
            cluster: self.expected_nodes.is_some(),
            error: String::new(),
            nodes: count_nodes(self.reports.iter()),
            partial: count_nodes(self.reports.iter().filter(|report| report.is_partial)),
            silent: expected.filter(|node| !current.contains(&AnyCase(node))).cloned().collect(),
        }
    }
}

fn count_nodes<'r>(reports: impl Iterator<Item = &'r Arc<NodeReport>>) -> usize {
    reports.map(|report| AnyCase(&report.node)).collect::<HashSet<_>>().len()
}

/// The queries for one name at one node.
struct NameAtNode<'r> {
    report: &'r NodeReport,
    name: NameRef<'r>,
    /// Minutes that have begun since the report.
    minutes_ago: usize,
}

impl NameAtNode<'_> {
    fn queries(&self) -> u64 {
        self.sum(self.name.minutes())
    }

    fn failed(&self) -> u64 {
        self.sum(self.name.failed_minutes())
    }

    fn last(&self) -> SystemTime {
        self.report.time_of(self.name.age())
    }

    /// The sum of those reported minutes that are still in the last hour.
    fn sum(&self, reported: &[u32]) -> u64 {
        reported.iter().take(MINUTES.saturating_sub(self.minutes_ago)).copied().map(u64::from).sum()
    }

    /// Adds reported minutes to those of the last hour, which has the oldest first.
    fn add_to(&self, hour: &mut [u32; MINUTES], reported: &[u32]) {
        for (total, count) in hour.iter_mut().rev().skip(self.minutes_ago).zip(reported) {
            *total = total.saturating_add(*count);
        }
    }
}

/// The queries for one name at all nodes.
struct NameTotal<'r> {
    name: &'r str,
    entries: Vec<NameAtNode<'r>>,
    queries: u64,
    last: Option<SystemTime>,
    is_failing: bool,
    is_missing: bool,
}

impl<'r> NameTotal<'r> {
    fn new((name, entries): (&'r str, Vec<NameAtNode<'r>>)) -> Self {
        let last = entries.iter().map(NameAtNode::last).max();
        let outcomes = || entries.iter().map(|entry| (entry.last(), entry.name.last_outcome()));
        let is_failing = outcomes().any(|(at, outcome)| Some(at) == last && outcome != QueryOutcome::Answered);
        let exists =
            outcomes().any(|(at, outcome)| Some(at + EXISTENCE_TIME) >= last && outcome != QueryOutcome::Missing);
        let queries = entries.iter().map(NameAtNode::queries).sum();
        Self { name, entries, queries, last, is_failing, is_missing: !exists }
    }
}

#[derive(Default)]
struct ClientTotal {
    queries: u64,
    failed: u64,
    last: Option<SystemTime>,
    last_failed: Option<SystemTime>,
}
