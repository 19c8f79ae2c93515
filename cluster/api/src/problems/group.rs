//! Collects what has the same cause, and words each group as a problem. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::SystemTime,
};

use usher_catalog::ServiceInstance;
use usher_model::{
    api::{InstanceName, ProblemKind, ProblemSeverity, ProblemView, format_time},
    cause::CheckCause,
};
use usher_platform::conditions::ConditionKind;
use usher_syntax::counted;

use super::{
    condition_text,
    facts::ClusterFacts,
    timeline::FLAP_WINDOW,
    wording::{by_number, command, listed},
};

/// Services, nodes and instances that a problem names, each. The others are only counted.
const MAX_NAMED: usize = 20;
/// The beginning of the keys of failed servers, which tells them from other hosts.
pub(super) const FAILED_SERVERS: &str = "failed-servers";

/// The groups of a report, by severity, kind and a key that tells the causes of one kind apart.
#[derive(Default)]
pub(super) struct ProblemGroups<'a>(BTreeMap<(ProblemSeverity, ProblemKind, String), ProblemGroup<'a>>);

/// All that one cause affects.
#[derive(Default)]
pub(super) struct ProblemGroup<'a> {
    /// The cause in the words of its first member.
    cause: String,
    pub(super) services: BTreeSet<&'a str>,
    pub(super) nodes: BTreeSet<&'a str>,
    instances: Vec<&'a ServiceInstance>,
    /// The earliest time at which a member is known to have joined.
    since: Option<SystemTime>,
    /// Whether a member has joined before the recorded changes begin.
    has_older_member: bool,
    /// The most recent failures of one flapping instance.
    pub(super) failures: usize,
    /// Whether an instance fails its own checks, so that failing open would return it.
    pub(super) has_failing_checks: bool,
    /// Whether its failed hosts are servers.
    pub(super) has_servers: bool,
}

impl<'a> ProblemGroups<'a> {
    /// The group with this key. A new one gets `cause`.
    pub(super) fn entry(
        &mut self,
        severity: ProblemSeverity,
        kind: ProblemKind,
        key: &str,
        cause: &str,
    ) -> &mut ProblemGroup<'a> {
        let new = || ProblemGroup { cause: cause.to_owned(), ..ProblemGroup::default() };
        self.0.entry((severity, kind, key.to_owned())).or_insert_with(new)
    }

    /// The group of the checks with this cause. Its text names no address that only some of them have.
    pub(super) fn failing_checks(&mut self, severity: ProblemSeverity, cause: &CheckCause) -> &mut ProblemGroup<'a> {
        let group = self.entry(severity, ProblemKind::FailingChecks, &cause.key, &cause.text);
        if group.cause != cause.text && cause.general_text != cause.text {
            group.cause.clone_from(&cause.general_text);
        }
        group
    }

    /// The problems with their labels: the worst first, and of one kind the largest. Beyond `max_of_kind` they are only
    /// counted.
    pub(super) fn into_problems(
        self,
        facts: &ClusterFacts<'_>,
        max_of_kind: usize,
    ) -> (Vec<(Vec<String>, ProblemView)>, usize) {
        let mut groups: Vec<_> = self.0.into_iter().collect();
        groups.sort_by_key(|((severity, kind, _), group)| {
            (*severity, *kind, std::cmp::Reverse((group.instances.len(), group.nodes.len())))
        });
        let kinds = groups.chunk_by(|(one, _), (other, _)| (one.0, one.1) == (other.0, other.1));
        let problems: Vec<_> = kinds
            .flat_map(|groups| groups.iter().take(max_of_kind))
            .map(|((severity, kind, key), group)| {
                (group.labels(*kind, key), group.to_problem(facts, *severity, *kind, key))
            })
            .collect();
        let omitted = groups.len() - problems.len();
        (problems, omitted)
    }
}

impl<'a> ProblemGroup<'a> {
    pub(super) fn add_instance(&mut self, service: &'a str, instance: &'a ServiceInstance) {
        self.services.insert(service);
        self.nodes.insert(&instance.node.name);
        self.instances.push(instance);
    }

    /// Notes the time at which a member has joined; `None` if no recorded change tells it.
    pub(super) fn add_time(&mut self, since: Option<SystemTime>) {
        self.has_older_member |= since.is_none();
        self.since = self.since.into_iter().chain(since).min();
    }

    /// Its names in metrics. A condition has its own, and failed servers have one besides that of failed hosts.
    fn labels(&self, kind: ProblemKind, key: &str) -> Vec<String> {
        let mut labels = vec![if kind == ProblemKind::AgentCondition { key.to_owned() } else { kind_name(kind) }];
        if self.has_servers {
            labels.push(FAILED_SERVERS.to_owned());
        }
        labels
    }

    fn to_problem(
        &self,
        facts: &ClusterFacts<'_>,
        severity: ProblemSeverity,
        kind: ProblemKind,
        key: &str,
    ) -> ProblemView {
        // The corrections of an old catalog are not recorded, so a change that is not found may be recent.
        let is_older = self.has_older_member && facts.age.is_none();
        let start = facts.history.as_ref().map(|history| history.start).filter(|_| is_older);
        let named = |names: &BTreeSet<&str>| names.iter().take(MAX_NAMED).map(|name| (*name).to_owned()).collect();
        let name_instance = |it: &&ServiceInstance| InstanceName {
            service: it.service.name.to_string(),
            id: it.service.id.to_string(),
            node: it.node.name.to_string(),
        };
        let (advice, commands) = self.next_steps(kind, severity, facts);
        let condition =
            ConditionKind::named(key).filter(|_| kind == ProblemKind::AgentCondition).map(condition_text::text_of);
        let (summary, advice) = match condition {
            Some(text) => (
                format!("{} on {}", text.summary, listed(self.nodes.iter().copied())),
                format!("{} On each host, usher status shows its details.", text.advice),
            ),
            None => (self.summary(kind, severity), advice.to_owned()),
        };
        ProblemView {
            id: format!("{} {} {key}", severity.as_str(), kind_name(kind)).trim_end().to_owned(),
            kind,
            severity,
            summary,
            cause: self.cause.clone(),
            since: self.since.or(start).map_or_default(format_time),
            began_earlier: start.is_some(),
            services: named(&self.services),
            service_count: self.services.len(),
            nodes: named(&self.nodes),
            node_count: self.nodes.len(),
            instances: self.instances.iter().take(MAX_NAMED).map(name_instance).collect(),
            instance_count: self.instances.len(),
            advice,
            commands: commands.into_iter().flatten().collect(),
        }
    }

    fn summary(&self, kind: ProblemKind, severity: ProblemSeverity) -> String {
        let services = listed(self.services.iter().copied());
        let nodes = listed(self.nodes.iter().copied());
        let by_services = |singular, plural| by_number(self.services.len(), singular, plural);
        let by_nodes = |singular, plural| by_number(self.nodes.len(), singular, plural);
        let instances = match self.services.len() {
            1 => format!("{} of {services}", counted(self.instances.len(), "instance")),
            count => format!("{} of {count} services", counted(self.instances.len(), "instance")),
        };
        let hosts = format!("{} {nodes}", by_nodes("Host", "Hosts"));
        let with_instances = if self.instances.is_empty() { String::new() } else { format!(" ({instances})") };
        let members = if self.instances.is_empty() { &hosts } else { &instances };
        let member_count = if self.instances.is_empty() { self.nodes.len() } else { self.instances.len() };
        let by_members = |singular, plural| by_number(member_count, singular, plural);
        match kind {
            ProblemKind::RestoredHosts => {
                format!("{hosts} of a restored snapshot {} not joined", by_nodes("has", "have"))
            }
            ProblemKind::Registrar => match severity {
                ProblemSeverity::Critical => format!("No registrar keeps the instances of {nodes} current"),
                _ => format!("The registrar of {nodes} cannot keep all instances current"),
            },
            ProblemKind::RestartingHosts => format!("{hosts} {} restarting", by_nodes("is", "are")),
            ProblemKind::NoServer => "This agent has no answer from a server".to_owned(),
            ProblemKind::NoLeader => "The servers have no leader".to_owned(),
            ProblemKind::HeldBack => "Nearly all hosts are unreachable, so the leader marks none as failed".to_owned(),
            ProblemKind::NoHealthyInstance if severity == ProblemSeverity::Critical => {
                format!("{services} {} no healthy instance", by_services("has", "have"))
            }
            ProblemKind::NoHealthyInstance => {
                format!("{services} {} no instance that passes", by_services("has", "have"))
            }
            ProblemKind::FailedTag => format!("{services} has no healthy instance for a name that clients use"),
            ProblemKind::FailsOpen => format!("{services} fails open"),
            ProblemKind::FailedHosts => format!("{hosts} {} not respond{with_instances}", by_nodes("does", "do")),
            ProblemKind::CutOffHosts => {
                format!("{hosts} {} no server{with_instances}", by_nodes("gossips, but reaches", "gossip, but reach"))
            }
            ProblemKind::LaggingServers => {
                format!("{} {nodes} {} behind the leader", by_nodes("Server", "Servers"), by_nodes("lags", "lag"))
            }
            ProblemKind::NoSpareServer => "The quorum is lost if one more server fails".to_owned(),
            ProblemKind::OpenCluster => "The cluster is open".to_owned(),
            ProblemKind::Flapping => format!(
                "{instances} {}, with {} failures in {} min",
                by_members("is flapping", "are flapping"),
                self.failures,
                FLAP_WINDOW.as_secs() / 60
            ),
            ProblemKind::InvalidDefinition => format!("{hosts} left out an invalid definition"),
            ProblemKind::Maintenance => format!("{members} {} in maintenance", by_members("is", "are")),
            ProblemKind::Draining => format!("{instances} {} draining", by_members("is", "are")),
            ProblemKind::UnrunChecks => format!("{members} {} a check that nothing runs", by_members("has", "have")),
            ProblemKind::UnevenTraffic => format!("The traffic of {services} is uneven"),
            ProblemKind::SharedLabel => format!("{instances} share a label"),
            ProblemKind::InvalidLabel => format!("{instances} {} an invalid label", by_members("has", "have")),
            ProblemKind::FailingChecks
            | ProblemKind::UnusableAddress
            | ProblemKind::AgentCondition
            | ProblemKind::Unknown => members.clone(),
        }
    }

    /// Advice and commands. They need no server where the report had none.
    fn next_steps(
        &self,
        kind: ProblemKind,
        severity: ProblemSeverity,
        facts: &ClusterFacts<'_>,
    ) -> (&'static str, Vec<Option<String>>) {
        let plain = |words: &str| Some(format!("usher {words}"));
        let for_service = |words: &str| self.services.first().and_then(|service| command(words, service));
        let history = for_service("dns history").filter(|_| facts.history.is_some());
        match kind {
            ProblemKind::AgentCondition => ("", Vec::new()),
            ProblemKind::RestoredHosts => ("Their instances leave DNS 30 s after the restore.", Vec::new()),
            ProblemKind::Registrar => (
                "See the log of usher registrar. DNS returns the affected instances as they were last written.",
                Vec::new(),
            ),
            ProblemKind::RestartingHosts => ("Instances and sessions stay for restart_grace.", Vec::new()),
            ProblemKind::NoServer => (
                "Check retry_join, and the firewall and TLS of the server port. DNS answers from this agent's cache.",
                vec![plain("members")],
            ),
            ProblemKind::NoLeader if facts.raft.as_ref().is_some_and(|raft| raft.peers.is_empty()) => {
                ("Start the other servers, and check their retry_join.", vec![plain("members")])
            }
            ProblemKind::NoLeader => (
                "Start servers until there is a quorum. DNS answers from the last known state, and writes fail.",
                vec![plain("members"), plain("operator raft list-peers -stale")],
            ),
            ProblemKind::HeldBack => {
                ("Check the network of the servers. The hosts stay in DNS.", vec![plain("members")])
            }
            ProblemKind::NoHealthyInstance if severity == ProblemSeverity::Warning => {
                ("", vec![for_service("services list")])
            }
            // A rule cannot be stored without a leader.
            ProblemKind::NoHealthyInstance if facts.age.is_some() => ("", vec![for_service("dns explain")]),
            ProblemKind::NoHealthyInstance if !self.has_failing_checks => {
                ("", vec![for_service("dns explain"), history])
            }
            ProblemKind::NoHealthyInstance => (
                "If the instances still work, usher services fail-open lets DNS return them. Never use it for a service \
                 whose check selects the primary.",
                vec![for_service("dns explain"), history],
            ),
            ProblemKind::FailedTag => ("", vec![for_service("services list"), history]),
            ProblemKind::FailsOpen => ("", vec![for_service("services list"), plain("services fail-open")]),
            ProblemKind::FailedHosts => (
                "If a host is permanently gone, usher force-leave NAME removes it.",
                vec![plain("members -status=failed")],
            ),
            ProblemKind::CutOffHosts => ("Run usher status there: it names the server and the error.", Vec::new()),
            ProblemKind::LaggingServers => ("", vec![plain("operator autopilot state")]),
            ProblemKind::NoSpareServer => ("Start or add a server.", vec![plain("operator raft list-peers")]),
            ProblemKind::OpenCluster => (
                "Close it by docs/security.md#open-clusters, or accept that with secure = false. Servers with these \
                 settings cannot create the cluster again after a loss.",
                Vec::new(),
            ),
            ProblemKind::Flapping => ("With failures_before_critical a check ignores short failures.", vec![history]),
            ProblemKind::InvalidDefinition => ("Correct the file there, and run usher reload.", Vec::new()),
            ProblemKind::Maintenance => {
                ("usher maint -disable -node=NAME ends it, with -id=ID for an instance.", Vec::new())
            }
            ProblemKind::Draining => (
                "These get new clients only if no other instance is healthy. usher services drain -off -id=ID \
                 -node=NAME ends it.",
                vec![for_service("services list")],
            ),
            ProblemKind::UnusableAddress => {
                ("Register an IP address or a host name, without a port.", vec![for_service("services list")])
            }
            ProblemKind::UnrunChecks => (
                "No agent runs the checks of an external node, so their status never changes. Register the service with \
                 agents, or remove the check.",
                vec![for_service("services list")],
            ),
            ProblemKind::UnevenTraffic => {
                ("Add instances, or change the rule with usher services traffic.", vec![for_service("services list")])
            }
            ProblemKind::SharedLabel => (
                "This affects only stable names. If a member has moved, deregister it on its former host. Otherwise give each \
                 instance its own ID or dns-label.",
                vec![for_service("services list")],
            ),
            ProblemKind::InvalidLabel => {
                ("Correct the metadata. The label of the ID is in use meanwhile.", vec![for_service("services list")])
            }
            ProblemKind::FailingChecks | ProblemKind::Unknown => ("", vec![for_service("services list")]),
        }
    }
}

/// The name of a kind in the API.
fn kind_name(kind: ProblemKind) -> String {
    serde_json::json!(kind).as_str().unwrap_or_default().to_owned()
}
