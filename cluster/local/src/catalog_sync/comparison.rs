//! Comparison of this agent's registrations with the catalog's entry of its node, for anti-entropy. Pure.
//!
//! ```text
//!   RegistrationTable + NodeEntry ─► targets that differ ─► for each: SyncPlan (nothing, adopt the catalog's tags, or commands)
//! ```
//!
//! The agent is authoritative for its node: registrations in the catalog that it does not know are removed. Two of them
//! belong to the leader instead and are left alone: the `serfHealth` check, and on servers the `consul` service, but not
//! its checks. While the catalog has the node under the id of another agent, everything on it belongs to that agent.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use usher_catalog::{
    NodeEntry,
    command::{Command, Deregistration, Registration},
};
use usher_model::{CONSUL_SERVICE, Check, CheckId, SERF_HEALTH, Service, ServiceId};

use super::parts::without_service_tags;
use crate::{
    node::OwnNode,
    registrations::{RegistrationTable, SyncTarget},
};

/// Reason for a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncMode {
    /// A registration was just made: all of it is sent.
    Registration,
    /// Full sync: an output that is sent later may differ.
    AntiEntropy,
}

/// Action for one target.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum SyncPlan {
    InSync,
    /// Adopt the catalog's tags of the service, then compare again.
    AdoptTags(Vec<String>),
    Propose(Vec<Command>),
}

impl SyncPlan {
    fn of(commands: Vec<Command>) -> Self {
        if commands.is_empty() { Self::InSync } else { Self::Propose(commands) }
    }
}

/// Both sides of a comparison.
pub(crate) struct SyncComparison<'a> {
    pub(crate) node: &'a OwnNode,
    pub(crate) records: &'a RegistrationTable,
    /// The catalog's entry; `None` before the node is registered.
    pub(crate) entry: Option<&'a NodeEntry>,
    /// Whether this agent is a server, whose `consul` service the leader registers.
    pub(crate) server: bool,
    /// Whether only a change of output is queued for the check with this id. A full sync does not send it
    /// earlier.
    pub(crate) is_output_pending: &'a dyn Fn(&CheckId) -> bool,
    /// Whether the service with this id has declared tags that the catalog does not have yet. Otherwise, tags that
    /// others may change are adopted from the catalog.
    pub(crate) are_tags_pending: &'a dyn Fn(&ServiceId) -> bool,
    /// Whether services and checks never update the node, because their tokens may not write it.
    pub(crate) is_node_separate: bool,
}

impl SyncComparison<'_> {
    /// All targets that differ, in order.
    pub(crate) fn differing_targets(&self) -> Vec<SyncTarget> {
        let mut all = BTreeSet::from([SyncTarget::Node]);
        all.extend(self.records.service_keys().map(|key| SyncTarget::Service(key.clone())));
        all.extend(self.records.node_check_keys().map(|key| SyncTarget::Check(key.clone())));
        if self.owns_node()
            && let Some(entry) = self.entry
        {
            all.extend(entry.services.iter().map(|service| SyncTarget::Service(service.id.clone())));
            all.extend(entry.checks_of("").map(|check| SyncTarget::Check(check.id.clone())));
        }
        all.into_iter().filter(|target| self.plan(target, SyncMode::AntiEntropy) != SyncPlan::InSync).collect()
    }

    /// Action for this target.
    pub(crate) fn plan(&self, target: &SyncTarget, mode: SyncMode) -> SyncPlan {
        match target {
            SyncTarget::Node if self.is_node_in_sync() => SyncPlan::InSync,
            SyncTarget::Node => SyncPlan::Propose(vec![Command::Register(self.node.registration())]),
            SyncTarget::Check(key) => self.plan_check(key, mode),
            SyncTarget::Service(key) => self.plan_service(key, mode),
        }
    }

    fn plan_check(&self, key: &CheckId, mode: SyncMode) -> SyncPlan {
        match (self.records.check(key), self.remote_check(key)) {
            (Some(local), Some(remote)) if self.is_check_in_sync(local, remote, mode) => SyncPlan::InSync,
            (Some(local), _) => SyncPlan::Propose(vec![self.register(None, vec![without_service_tags(local)])]),
            (None, Some(remote)) if remote.id != SERF_HEALTH && self.owns_node() => {
                SyncPlan::Propose(vec![self.deregister("", &remote.id)])
            }
            (None, _) => SyncPlan::InSync,
        }
    }

    fn plan_service(&self, key: &ServiceId, mode: SyncMode) -> SyncPlan {
        let remote = self.entry.and_then(|entry| entry.service(key));
        let Some(local) = self.records.service(key) else {
            return match remote {
                Some(_) if self.server && key == CONSUL_SERVICE => {
                    SyncPlan::of(self.remove_surplus_checks(key).collect())
                }
                Some(remote) if self.owns_node() => SyncPlan::Propose(vec![self.deregister(&remote.id, "")]),
                _ => SyncPlan::InSync,
            };
        };
        if let Some(remote) = remote
            && local.enable_tag_override
            && local.tags != remote.tags
            && !(self.are_tags_pending)(key)
        {
            return SyncPlan::AdoptTags(remote.tags.clone());
        }
        self.plan_known_service(key, local, remote, mode)
    }

    fn plan_known_service(
        &self,
        key: &ServiceId,
        local: &Service,
        remote: Option<&Arc<Service>>,
        mode: SyncMode,
    ) -> SyncPlan {
        let is_current = remote.is_some_and(|remote| Service::has_fields_of(local, remote));
        let checks: Vec<Check> = self
            .records
            .checks_of(key)
            .filter(|check| {
                !self.remote_check(&check.id).is_some_and(|remote| self.is_check_in_sync(check, remote, mode))
            })
            .map(|check| without_service_tags(check))
            .collect();
        let mut commands = Vec::new();
        if !is_current || !checks.is_empty() {
            commands.push(self.register((!is_current).then(|| local.clone()), checks));
        }
        commands.extend(self.remove_surplus_checks(key));
        SyncPlan::of(commands)
    }

    /// Commands for the checks of a service that only the catalog has.
    fn remove_surplus_checks(&self, key: &ServiceId) -> impl Iterator<Item = Command> {
        let remote_checks = self.entry.into_iter().flat_map(|entry| entry.checks_of(key));
        remote_checks
            .filter(|check| self.owns_node() && self.records.check(&check.id).is_none())
            .map(|check| self.deregister("", &check.id))
    }

    /// Whether the catalog's node belongs to this agent, or to none yet.
    pub(crate) fn owns_node(&self) -> bool {
        self.entry.is_none_or(|entry| entry.node.id.is_empty() || entry.node.id == self.node.id)
    }

    fn remote_check(&self, id: &str) -> Option<&Arc<Check>> {
        self.entry.and_then(|entry| entry.check(id))
    }

    /// Whether the catalog's check is up to date, except for an output that is sent later.
    fn is_check_in_sync(&self, local: &Check, remote: &Check, mode: SyncMode) -> bool {
        let output_pending =
            mode == SyncMode::AntiEntropy && local.output != remote.output && (self.is_output_pending)(&local.id);
        checks_match_except_output(local, remote) && (output_pending || local.output == remote.output)
    }

    /// Whether the catalog's node is up to date.
    pub(crate) fn is_node_in_sync(&self) -> bool {
        self.entry.is_some_and(|entry| self.node.matches(&entry.node))
    }

    fn register(&self, service: Option<Service>, checks: Vec<Check>) -> Command {
        Command::Register(Registration {
            skip_node_update: self.is_node_separate || self.is_node_in_sync(),
            service,
            checks,
            ..self.node.registration()
        })
    }

    pub(super) fn deregister(&self, service_id: &str, check_id: &str) -> Command {
        Command::Deregister(Deregistration {
            node: self.node.name.clone(),
            service_id: service_id.into(),
            check_id: check_id.into(),
            expired_check: self.records.expired_check(service_id),
        })
    }
}

/// Whether the catalog's check is the declared one, except for fields that the catalog fills in.
pub fn checks_match(local: &Check, remote: &Check) -> bool {
    checks_match_except_output(local, remote) && local.output == remote.output
}

/// The same without the output.
fn checks_match_except_output(local: &Check, remote: &Check) -> bool {
    local.id.is_spelled(&remote.id)
        && local.name == remote.name
        && local.status == remote.status
        && local.notes == remote.notes
        && local.service_id == remote.service_id
        && local.kind == remote.kind
        && local.definition == remote.definition
}

/// Delay until the next full sync.
///
/// Up to 128 members it is a minute, and a minute more for every doubling beyond, so that large clusters do not
/// overload their leader (as in Consul). `random`, in 0..1, adds up to one more such period, to spread the agents.
pub(crate) fn next_full_sync_delay(members: usize, random: f64) -> Duration {
    const INTERVAL: Duration = Duration::from_secs(60);
    const SCALE_THRESHOLD: usize = 128;
    let doublings = members.max(1).div_ceil(SCALE_THRESHOLD).next_power_of_two().ilog2();
    INTERVAL.saturating_mul(doublings + 1).mul_f64(1.0 + random.clamp(0.0, 1.0))
}

#[cfg(test)]
mod tests {
    //! Comparisons: registrations and catalog entries in, commands out.

    use usher_model::{HealthStatus, Locality, Node, ServiceDefinition, check::CheckSpec};

    use super::*;
    use crate::{RegistrationSource, registrations::RegistrationOperation};

    fn own_node() -> OwnNode {
        OwnNode { name: "n1".into(), address: "10.0.0.1".to_owned(), ..OwnNode::default() }
    }

    fn shown_node() -> Arc<Node> {
        Arc::new(Node { name: "n1".into(), address: "10.0.0.1".to_owned(), ..Node::default() })
    }

    fn declared(id: &str, checks: &[&str]) -> ServiceDefinition {
        let check = |id: &&str| CheckSpec { id: (*id).into(), name: "c".to_owned(), ..CheckSpec::default() };
        ServiceDefinition {
            id: id.into(),
            name: "web".into(),
            checks: checks.iter().map(check).collect(),
            ..ServiceDefinition::default()
        }
    }

    fn records(services: Vec<ServiceDefinition>, node_checks: &[&str]) -> RegistrationTable {
        let mut records = RegistrationTable::new(&crate::OwnNode::named("n1"));
        for definition in services {
            let definition = Box::new(definition);
            let operation = RegistrationOperation::RegisterService {
                definition,
                source: RegistrationSource::Api,
                replace_existing_checks: false,
            };
            records.apply(operation).unwrap();
        }
        for id in node_checks {
            let spec = Box::new(CheckSpec { id: (*id).into(), name: "c".to_owned(), ..CheckSpec::default() });
            records.apply(RegistrationOperation::RegisterCheck { spec, source: RegistrationSource::Api }).unwrap();
        }
        records
    }

    /// The catalog's entry after everything in `records` was registered.
    fn entry(records: &RegistrationTable) -> NodeEntry {
        let state = records.state();
        NodeEntry::new(shown_node(), state.services.values().cloned(), state.checks.values().cloned())
    }

    /// All planned actions, in short.
    fn proposals(records: &RegistrationTable, entry: Option<&NodeEntry>) -> Vec<String> {
        let node = own_node();
        let comparison = SyncComparison {
            node: &node,
            records,
            entry,
            server: true,
            is_output_pending: &|_| false,
            are_tags_pending: &|_| false,
            is_node_separate: false,
        };
        let mut all = Vec::new();
        for target in comparison.differing_targets() {
            match comparison.plan(&target, SyncMode::AntiEntropy) {
                SyncPlan::InSync => panic!("{target:?} was told to differ"),
                SyncPlan::AdoptTags(tags) => all.push(format!("adopt {}", tags.join(","))),
                SyncPlan::Propose(commands) => all.extend(commands.iter().map(describe)),
            }
        }
        all
    }

    fn describe(command: &Command) -> String {
        match command {
            Command::Register(it) => {
                let node = if it.skip_node_update { "" } else { " node" };
                let service = it.service.iter().map(|service| format!(" {}", service.id)).collect::<String>();
                let checks = it.checks.iter().map(|check| format!(" +{}", check.id)).collect::<String>();
                format!("register{node}{service}{checks}")
            }
            Command::Autopilot(_) => "autopilot".to_owned(),
            Command::UpdateCoordinates(_) => "locate".to_owned(),
            Command::Deregister(it) => format!("deregister {}{}", it.service_id, it.check_id),
            other => panic!("not of registrations: {other:?}"),
        }
    }

    #[test]
    fn equal_targets_are_in_sync() {
        let records = records(vec![declared("a", &["x"]), declared("b", &[])], &["n"]);
        assert_eq!(proposals(&records, Some(&entry(&records))), Vec::<String>::new());
    }

    #[test]
    fn missing_targets_are_registered_in_one_command_each() {
        let records = records(vec![declared("a", &["x", "y"])], &["n"]);
        assert_eq!(proposals(&records, None), ["register node", "register node a +x +y", "register node +n"]);
        let empty = NodeEntry::new(shown_node(), [], []);
        assert_eq!(proposals(&records, Some(&empty)), ["register a +x +y", "register +n"]);
    }

    #[test]
    fn only_what_differs_is_registered() {
        let before = records(vec![declared("a", &["x", "y"])], &["n"]);
        let catalog_entry = entry(&before);
        let changed = |change: fn(&mut ServiceDefinition)| {
            let mut definition = declared("a", &["x", "y"]);
            change(&mut definition);
            records(vec![definition], &["n"])
        };
        type Case = (fn(&mut ServiceDefinition), &'static [&'static str]);
        let cases: [Case; 7] = [
            (|it| it.port = 1, &["register a"]),
            (|it| it.locality = Locality { zone: "z".to_owned(), ..Locality::default() }.non_empty(), &["register a"]),
            (|it| it.tags = vec!["t".to_owned()], &["register a"]),
            (|it| it.name = "other".into(), &["register a"]),
            (|it| it.checks[0].status = Some(HealthStatus::Passing), &["register +x"]),
            (|it| it.checks[1].notes = "n".to_owned(), &["register +y"]),
            (|it| it.checks.truncate(1), &["deregister y"]),
        ];
        for (change, expected) in cases {
            assert_eq!(proposals(&changed(change), Some(&catalog_entry)), expected);
        }
    }

    #[test]
    fn unknown_targets_are_removed_except_the_leaders() {
        let mut registered = records(vec![declared("a", &["x"]), declared("consul", &[])], &["n", SERF_HEALTH]);
        assert_eq!(proposals(&records(vec![], &[]), Some(&entry(&registered))), ["deregister a", "deregister n"]);
        registered.apply(RegistrationOperation::DeregisterService { id: "a".into() }).unwrap();
        let client = SyncComparison {
            node: &own_node(),
            records: &records(vec![], &[]),
            entry: Some(&entry(&registered)),
            server: false,
            is_output_pending: &|_| false,
            are_tags_pending: &|_| false,
            is_node_separate: false,
        };
        assert_eq!(client.differing_targets(), [SyncTarget::Service("consul".into()), SyncTarget::Check("n".into())]);
    }

    #[test]
    fn another_agents_node_is_left_alone() {
        let catalog_entry = entry(&records(vec![declared("a", &["x"]), declared("b", &["x"])], &["n"]));
        let node = Node { id: "another".into(), ..Node::clone(&catalog_entry.node) };
        let theirs = NodeEntry::new(
            Arc::new(node),
            catalog_entry.services.iter().cloned(),
            catalog_entry.checks.iter().cloned(),
        );
        assert_eq!(proposals(&records(vec![], &[]), Some(&theirs)), ["register node"]);
        assert_eq!(proposals(&records(vec![declared("b", &[])], &[]), Some(&theirs)), ["register node"]);
    }

    #[test]
    fn ids_are_compared_without_regard_to_case() {
        let catalog_entry = entry(&records(vec![declared("Web1", &["X"])], &[]));
        assert_eq!(proposals(&records(vec![declared("web1", &["X"])], &[]), Some(&catalog_entry)), ["register web1"]);
    }

    #[test]
    fn a_node_that_differs_is_written_with_the_first_change() {
        let records = records(vec![], &[]);
        let moved = Node { address: "10.0.0.2".to_owned(), ..(*shown_node()).clone() };
        assert_eq!(proposals(&records, Some(&NodeEntry::new(Arc::new(moved), [], []))), ["register node"]);
    }

    #[test]
    fn tags_others_may_change_are_taken_over_unless_just_declared() {
        let tagged = |tag: &str, may| ServiceDefinition {
            tags: vec![tag.to_owned()],
            enable_tag_override: may,
            ..declared("a", &[])
        };
        let catalog_entry = entry(&records(vec![tagged("theirs", true)], &[]));
        let ours = records(vec![tagged("ours", true)], &[]);
        assert_eq!(proposals(&ours, Some(&catalog_entry)), ["adopt theirs"]);
        let node = own_node();
        let comparison = SyncComparison {
            node: &node,
            records: &ours,
            entry: Some(&catalog_entry),
            server: true,
            is_output_pending: &|_| false,
            are_tags_pending: &|key| key == "a",
            is_node_separate: false,
        };
        let SyncPlan::Propose(commands) = comparison.plan(&SyncTarget::Service("a".into()), SyncMode::AntiEntropy)
        else {
            panic!("nothing proposed");
        };
        assert_eq!(commands.iter().map(describe).collect::<Vec<_>>(), ["register a"]);
        let fixed = records(vec![tagged("ours", false)], &[]);
        let catalog_entry = entry(&records(vec![tagged("theirs", false)], &[]));
        assert_eq!(proposals(&fixed, Some(&catalog_entry)), ["register a"]);
    }

    #[test]
    fn comparisons_are_rarer_in_larger_clusters() {
        let cases = [
            ((0, 0.0), 60.0),
            ((1, 0.5), 90.0),
            ((128, 0.0), 60.0),
            ((129, 0.0), 120.0),
            ((256, 0.0), 120.0),
            ((257, 0.0), 180.0),
            ((5000, 1.0), 840.0),
        ];
        for ((members, random), expected) in cases {
            assert_eq!(next_full_sync_delay(members, random).as_secs_f64(), expected, "{members} {random}");
        }
    }
}
