//! The input of a report: all that an agent knows of its datacenter at one moment, and what the caller may read of it.

use std::{
    cell::LazyCell,
    sync::atomic::Ordering,
    time::{Duration, SystemTime},
};

use usher_catalog::{
    KnownCatalog, ServiceEntry, ServiceInstance,
    acl::AclToken,
    service_verdict::{DnsCriteria, ServiceVerdict},
};
use usher_cluster::{
    agent::{Datacenter, Exposure, ServerHealth, ServerRole},
    history::InstanceTransition,
};
use usher_gossip::membership::Member;
use usher_http::context::{ItemPermission, RequestContext};
use usher_model::{
    api::{DnsInspector, StatusSource, format_time},
    permission::{Permission, Resource},
};
use usher_platform::{clock, conditions::AgentCondition};
use usher_raft::RaftPeer;
use usher_rpc::query_reports::{FailedNames, failed_names};

/// Time for which servers keep the changes of instances.
const HISTORY_SPAN: Duration = Duration::from_secs(3600);
/// Longest time for which failed queries show that their name is in use.
const USAGE_SPAN: Duration = Duration::from_secs(300);

/// Query parameter with `only_passing` of the agent that forwards a request for a report.
pub(crate) const ONLY_PASSING_PARAM: &str = "only-passing";

/// The settings of DNS at the agent that the caller has asked.
pub(crate) fn dns_criteria(cx: &RequestContext) -> DnsCriteria {
    let own = cx.options.dns_criteria;
    DnsCriteria { only_passing: cx.params.value(ONLY_PASSING_PARAM).parse().unwrap_or(own.only_passing), ..own }
}

/// One agent's view of its datacenter.
pub struct ClusterFacts<'a> {
    pub(super) now: SystemTime,
    pub(super) datacenter: String,
    pub(super) node: String,
    /// The catalog, corrected by the agent's own checks and gossip while it is old.
    pub(super) state: KnownCatalog,
    /// Time since the catalog was last known to be current; `None` if it is.
    pub(super) age: Option<Duration>,
    pub(super) dns_criteria: DnsCriteria,
    /// The domain of stable names, with the datacenter if the request names one.
    pub(super) stable_domain: Option<String>,
    pub(super) members: Vec<Member>,
    /// Names of the client agents that gossip, but reach no server.
    pub(super) cut_off: Vec<String>,
    pub(super) is_held_back: bool,
    /// Those of this agent, ordered by kind.
    pub(super) conditions: Vec<AgentCondition>,
    /// `None` on a client agent.
    pub(super) raft: Option<RaftFacts>,
    /// The reason why this client agent has no report from a server.
    pub(crate) server_error: Option<String>,
    /// `None` where changes are not recorded.
    pub(super) history: Option<HistoryFacts<'a>>,
    /// The DNS names for which clients have recently had no answer.
    pub(super) failed_names: LazyNames<'a>,
    pub(super) caller: Box<dyn CallerView + 'a>,
    pub(super) dns: Option<&'a dyn DnsInspector>,
}

/// The instances of a service, with the verdict of DNS on its plain name.
pub(super) struct JudgedService<'a> {
    pub(super) name: &'a str,
    pub(super) instances: Vec<&'a ServiceInstance>,
    pub(super) verdict: ServiceVerdict<'a>,
    /// Whether it is known to have no healthy instance.
    pub(super) is_down: bool,
}

/// A server's view of the Raft configuration.
#[derive(Default)]
pub(super) struct RaftFacts {
    pub(super) peers: Vec<RaftPeer>,
    pub(super) has_leader: bool,
    pub(super) exposures: Vec<Exposure>,
    /// Empty except on the leader.
    pub(super) health: Vec<ServerHealth>,
}

/// The recorded changes of instances.
pub(super) struct HistoryFacts<'a> {
    /// The time from which changes are known.
    pub(super) start: SystemTime,
    pub(super) changes_of: ChangeLookup<'a>,
}

type LazyNames<'a> = LazyCell<FailedNames, Box<dyn FnOnce() -> FailedNames + 'a>>;

/// Returns the changes of a service, the newest first.
type ChangeLookup<'a> = Box<dyn Fn(&str) -> Vec<InstanceTransition> + 'a>;

/// The part of a datacenter that a caller may read.
pub(super) trait CallerView {
    fn may_read(&self, item: ItemPermission<'_>) -> bool;

    /// Whether the caller has `operator:read`.
    fn is_operator(&self) -> bool;

    /// Whether the caller has `agent:read` for that node.
    fn may_read_agent(&self, node: &str) -> bool;

    /// Whether something was left out.
    fn has_hidden_items(&self) -> bool;

    /// Whether something was left out, and the caller may know that.
    fn is_filtered(&self) -> bool;
}

impl CallerView for &RequestContext {
    fn may_read(&self, item: ItemPermission<'_>) -> bool {
        self.may_read_item(&item)
    }

    fn is_operator(&self) -> bool {
        self.authorizer.may(&Permission::read(Resource::Operator, ""))
    }

    fn may_read_agent(&self, node: &str) -> bool {
        self.authorizer.may(&Permission::read(Resource::Agent, node))
    }

    fn has_hidden_items(&self) -> bool {
        self.filtered_by_acls.load(Ordering::Relaxed)
    }

    fn is_filtered(&self) -> bool {
        let has_token = self.authorizer.accessor().is_some_and(|it| it != AclToken::ANONYMOUS);
        has_token && self.has_hidden_items()
    }
}

/// The view for metrics, which filter the names themselves.
pub(super) struct WholeView;

impl CallerView for WholeView {
    fn may_read(&self, _: ItemPermission<'_>) -> bool {
        true
    }

    fn is_operator(&self) -> bool {
        true
    }

    fn may_read_agent(&self, _: &str) -> bool {
        true
    }

    fn has_hidden_items(&self) -> bool {
        false
    }

    fn is_filtered(&self) -> bool {
        false
    }
}

impl<'a> ClusterFacts<'a> {
    /// Reads the facts from this agent. Asks no other one, and does not wait.
    pub fn gather(cx: &'a RequestContext, datacenter: &'a Datacenter) -> Self {
        let now = clock::now();
        let known = datacenter.catalog().last_known();
        let raft = datacenter.agent().is_server().then(|| RaftFacts {
            peers: datacenter.agent().status().peers,
            has_leader: datacenter.agent().leadership().has_leader(),
            exposures: datacenter.agent().options().exposures.clone(),
            health: datacenter
                .agent()
                .server()
                .and_then(ServerRole::cluster_health)
                .map_or_default(|health| health.servers),
        });
        let history = datacenter.agent().server().and_then(ServerRole::history).map(|history| HistoryFacts {
            start: history.since().max(now.checked_sub(HISTORY_SPAN).unwrap_or(now)),
            changes_of: Box::new(|service| history.of(service)),
        });
        Self {
            now,
            datacenter: datacenter.name().to_owned(),
            node: datacenter.agent().options().node_name.clone(),
            age: known.age(),
            state: known,
            dns_criteria: dns_criteria(cx),
            stable_domain: cx.options.stable_domain(Some(cx.params.datacenter()).filter(|name| !name.is_empty())),
            members: datacenter.agent().pools().members_lan(),
            cut_off: datacenter.agent().pools().cut_off_agents(),
            is_held_back: datacenter.agent().pools().is_held_back(),
            conditions: datacenter.agent().conditions().active(),
            raft,
            server_error: datacenter.agent().role().server_outage(),
            history,
            failed_names: LazyCell::new(Box::new(move || {
                let reports = datacenter
                    .agent()
                    .server()
                    .and_then(ServerRole::query_reports)
                    .map_or_default(|table| table.reports_at(now));
                failed_names(&reports, now.checked_sub(USAGE_SPAN).unwrap_or(now))
            })),
            caller: Box::new(cx),
            dns: cx.dns.as_deref(),
        }
    }

    pub(super) fn may_read_node(&self, node: &str) -> bool {
        self.caller.may_read(ItemPermission::node(node))
    }

    /// The part of a service that the caller may read; `None` if that is no instance.
    pub(super) fn judge<'e>(&'e self, entry: &'e ServiceEntry) -> Option<JudgedService<'e>> {
        let name = entry.name();
        if !self.caller.may_read(ItemPermission::service(name)) {
            return None;
        }
        let readable = entry.instances.iter().filter(|it| self.may_read_node(&it.node.name));
        let instances: Vec<&ServiceInstance> = readable.map(AsRef::as_ref).collect();
        let now = clock::since_1970(self.now).as_secs();
        let verdict = self.state.dns_verdict(name, &[], instances.iter().copied(), self.dns_criteria, now);
        // Of some services an agent without a server knows only its own instances.
        let is_down = !verdict.has_healthy_instance() && !self.state.has_only_own_instances(name);
        (!instances.is_empty()).then_some(JudgedService { name, instances, verdict, is_down })
    }

    /// Describes these facts. Call it last: it tells whether anything was filtered so far.
    pub(super) fn source(&self) -> StatusSource {
        StatusSource {
            datacenter: self.datacenter.clone(),
            node: if self.may_read_node(&self.node) { self.node.clone() } else { String::new() },
            time: format_time(self.now),
            complete: self.state.is_complete(),
            age_seconds: self.age.map(|age| age.as_secs()),
            filtered: self.caller.is_filtered(),
        }
    }
}
