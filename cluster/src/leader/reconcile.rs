//! Reconciliation: the commands that bring the catalog in line with the members. Pure.
//!
//! ```text
//!   members (gossip) × CatalogState ─► for each member: nothing, or a command
//! ```
//!
//! | member | its node in the catalog |
//! |---|---|
//! | alive | exists, with `serfHealth` passing; a server also has the `consul` service |
//! | alive, but the node is another agent's | is replaced with everything on it (see `node_takeover`) |
//! | alive, but the node is another agent's or has another address, with access control | has `serfHealth` critical until |
//! | | the agent has registered the node with a token that may write it: gossip alone proves neither id nor address |
//! | alive, but it reaches no server | has `serfHealth` warning, and a critical check on each instance that it lists |
//! | failed | has `serfHealth` critical, so that DNS omits its instances |
//! | left, reaped | is removed with everything on it |
//! | leaving | stays until the member has left |
//!
//! Node names ignore case, so only one of several members whose names differ in case counts. An agent registers further
//! addresses and metadata of its node itself; here only gossip's data is written. Nodes without `serfHealth` were
//! registered by hand and are not changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use usher_catalog::{
    CatalogState, NodeEntry,
    command::{Command, Deregistration, Registration, split_into_batches},
    knowledge::unreported_check,
    transaction::TxnOp,
};
use usher_gossip::membership::{Member, MemberStatus, protocol};
use usher_local::catalog_sync::comparison::checks_match;
use usher_model::{CONSUL_SERVICE, HealthStatus, NodeName, SERF_HEALTH, Service, UNREPORTED_PREFIX};

use super::{
    node_takeover::{is_other_agents_node, remove_node},
    serf_health::{RESTORED_OUTPUT, alive_check, cut_off_check, serf_health_check},
};
use crate::{outage::tags, server_member::ServerMember};

/// This server's own node.
#[derive(Clone, Debug)]
pub(crate) struct LocalServer {
    pub(crate) name: String,
    pub(crate) datacenter: String,
    pub(crate) tagged_addresses: BTreeMap<String, String>,
    /// Metadata of the node at the start.
    pub(crate) meta: BTreeMap<String, String>,
}

/// The command that brings the catalog in line with `member`, if it differs.
///
/// `consul_is_taken`: a user has registered another service with the id `consul` on the member's node, which stays.
pub(crate) fn reconcile_member(
    own: &LocalServer,
    member: &Member,
    state: &CatalogState,
    consul_is_taken: bool,
) -> Option<Command> {
    let entry = state.node_entry(&member.name).found().map(AsRef::as_ref);
    match member.status {
        MemberStatus::Alive => register_alive(own, member, entry, consul_is_taken),
        MemberStatus::Failed => mark_critical(own, entry?),
        MemberStatus::Left => deregister_left(own, entry?),
        MemberStatus::Leaving | MemberStatus::None => None,
    }
}

/// The command that removes the node of a reaped member, which gossip does not know any more.
pub(crate) fn deregister_reaped(own: &LocalServer, name: &str, state: &CatalogState) -> Option<Command> {
    deregister_left(own, state.node_entry(name).found()?)
}

/// The command that marks the node of an unreachable agent as critical, if an agent had registered it.
pub(crate) fn mark_critical(own: &LocalServer, entry: &NodeEntry) -> Option<Command> {
    set_health(own, entry, HealthStatus::Critical, "Agent not live or unreachable")
}

/// The command that records that a healthy node is in the catalog only by a snapshot. Every leader then knows that its
/// absence says nothing about the network.
pub(crate) fn mark_restored(own: &LocalServer, entry: &NodeEntry) -> Option<Command> {
    let status = Some(&entry.check(SERF_HEALTH)?.status).filter(|status| **status != HealthStatus::Critical)?;
    set_health(own, entry, status.clone(), RESTORED_OUTPUT)
}

fn set_health(own: &LocalServer, entry: &NodeEntry, status: HealthStatus, output: &str) -> Option<Command> {
    let node = &entry.node;
    let check = serf_health_check(&node.name, status, output);
    if checks_match(&check, entry.check(SERF_HEALTH)?) {
        return None;
    }
    let mut registration = registration(own, &node.name, &node.id, &node.address);
    registration.skip_node_update = true;
    Some(Command::Register(Registration { checks: vec![check], ..registration }))
}

/// The command that removes this server's own node if the catalog has it as another agent's: the host was reinstalled,
/// or an older snapshot was restored.
pub(crate) fn free_own_name(own: &LocalServer, members: &[Member], state: &CatalogState) -> Option<Command> {
    let member = members.iter().find(|member| member.name == own.name)?;
    let entry = state.node_entry(&own.name).found()?;
    is_other_agents_node(entry, member.id()).then(|| Command::Transaction(vec![remove_node(entry)]))
}

/// Adds conditions to a command that writes or removes a node, so that it does not undo what the node's agent has registered
/// since `state`. The servers have to know them: their commands are of `generation`. `serfHealth` alone needs none, because
/// only the leader writes it.
pub(crate) fn with_conditions(command: Command, state: &CatalogState, generation: u32) -> Command {
    let operation = match &command {
        Command::Register(registration) if !registration.skip_node_update => {
            TxnOp::Register(Box::new(registration.clone()))
        }
        Command::Deregister(removal) => TxnOp::Deregister(removal.clone()),
        _ => return command,
    };
    Some(state.conditional(vec![operation], &[])).filter(|it| it.generation() <= generation).unwrap_or(command)
}

fn register_alive(
    own: &LocalServer,
    member: &Member,
    entry: Option<&NodeEntry>,
    consul_is_taken: bool,
) -> Option<Command> {
    let id = member.id();
    if let Some(former) = entry.filter(|it| is_other_agents_node(it, id)) {
        let Command::Register(registration) = register_alive(own, member, None, consul_is_taken)? else { return None };
        return Some(Command::Transaction(vec![remove_node(former), TxnOp::Register(Box::new(registration))]));
    }
    // Of a known node only id and address are compared, since its agent registers the rest.
    let node_shown = entry.is_some_and(|it| it.node.id == id && it.node.address == member.address.to_string());
    let health = if tags::has_tag(member, tags::CUT_OFF) { cut_off_check } else { alive_check }(&member.name);
    let health_shown = entry.and_then(|it| it.check(SERF_HEALTH)).is_some_and(|check| checks_match(&health, check));
    let service = ServerMember::of(member).map(|server| consul_service(&server)).filter(|_| !consul_is_taken);
    let service = service.filter(|service| {
        !entry.and_then(|it| it.service(CONSUL_SERVICE)).is_some_and(|shown| Service::has_fields_of(service, shown))
    });
    if node_shown && health_shown && service.is_none() {
        return None;
    }
    let checks = if health_shown { Vec::new() } else { vec![health] };
    let mut registration = registration(own, &member.name, id, &member.address.to_string());
    registration.skip_node_update = node_shown;
    if let Some(known) = entry.filter(|it| it.node.id == id) {
        registration.tagged_addresses.clone_from(&known.node.tagged_addresses);
        registration.node_meta.clone_from(&known.node.meta);
    } else if member.node_name() == own.name {
        // This server knows all data of its own node, which then needs no second write.
        registration.tagged_addresses.clone_from(&own.tagged_addresses);
        registration.node_meta.clone_from(&own.meta);
    }
    Some(Command::Register(Registration { service, checks, ..registration }))
}

/// The commands for the instances of an agent that reaches no server: a critical check for each that it lists in gossip as
/// failed, changed or gone. The agent removes these checks when it has reported the real ones.
fn mark_unreported(own: &LocalServer, member: &Member, entry: &NodeEntry) -> Vec<Command> {
    let node = &entry.node;
    let mut checks = Vec::new();
    let mut commands = Vec::new();
    let changes = tags::unreported_changes(member).unwrap_or_default();
    for service in &entry.services {
        let is_listed = changes.unusable.contains(&service.id) || changes.retagged.contains(&service.id);
        let check_id = format!("{UNREPORTED_PREFIX}{}", service.id);
        match (is_listed, entry.check(&check_id)) {
            (true, None) => checks.push(unreported_check(&node.name, &service.id)),
            (false, Some(_)) => {
                let removal =
                    Deregistration { node: node.name.clone(), check_id: check_id.into(), ..Deregistration::default() };
                commands.push(Command::Deregister(removal));
            }
            _ => {}
        }
    }
    let registration =
        Registration { skip_node_update: true, ..registration(own, &node.name, &node.id, &node.address) };
    let batches = split_into_batches(checks, usize::MAX).into_iter();
    commands.extend(batches.map(|checks| Command::Register(Registration { checks, ..registration.clone() })));
    commands
}

fn deregister_left(own: &LocalServer, entry: &NodeEntry) -> Option<Command> {
    let name = &entry.node.name;
    let is_agent_node = entry.check(SERF_HEALTH).is_some();
    if !is_agent_node || *name == own.name {
        return None;
    }
    Some(Command::Deregister(Deregistration { node: name.clone(), ..Deregistration::default() }))
}

fn registration(own: &LocalServer, name: &str, id: &str, address: &str) -> Registration {
    Registration {
        node_id: id.into(),
        node: name.into(),
        address: address.to_owned(),
        datacenter: own.datacenter.clone(),
        ..Registration::default()
    }
}

/// The service under which servers are in the catalog.
fn consul_service(server: &ServerMember) -> Service {
    let meta = [
        ("non_voter", "false"),
        ("raft_version", protocol::RAFT),
        ("serf_protocol_current", protocol::SERF_CURRENT),
        ("serf_protocol_max", protocol::SERF_MAX),
        ("serf_protocol_min", protocol::SERF_MIN),
        ("version", &server.version),
    ];
    Service {
        id: CONSUL_SERVICE.into(),
        name: CONSUL_SERVICE.into(),
        port: i64::from(server.address.port()),
        meta: meta.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect::<BTreeMap<_, _>>(),
        ..Service::default()
    }
}

/// Whether the member is the agent that registered the node, as far as gossip shows.
pub(crate) fn is_registered_as(member: &Member, entry: &NodeEntry) -> bool {
    entry.node.id == member.id() && entry.node.address == member.address.to_string()
}

/// Plans all writes of the leader, and lists nodes without a member.
///
/// `consul_is_taken` says whether the user has registered another `consul` service on this server. `may_take_over` says
/// whether gossip alone gives a member the node of another agent that had its name, and its own node another address. The
/// `missing` nodes were registered by an agent that gossip does not know; the caller decides about them.
pub(crate) fn plan_reconciliation(
    own: &LocalServer,
    members: &[Member],
    state: &CatalogState,
    consul_is_taken: bool,
    may_take_over: impl Fn(&Member) -> bool,
) -> ReconciliationPlan {
    let holders = name_holders(members, state);
    let mut commands = Vec::new();
    let mut awaits_registration = false;
    let mut moved = BTreeSet::new();
    for member in holders.values() {
        let is_own = member.node_name() == own.name;
        let is_claimed = |entry: &NodeEntry| {
            let has_moved = member.status == MemberStatus::Alive
                && entry.check(SERF_HEALTH).is_some()
                && !is_registered_as(member, entry);
            is_other_agents_node(entry, member.id()) || has_moved
        };
        let former = state
            .node_entry(&member.name)
            .found()
            .filter(|entry| is_claimed(entry) && !is_own && !may_take_over(member));
        awaits_registration |= former.is_some() && member.status == MemberStatus::Alive;
        if former.is_some_and(|entry| !is_other_agents_node(entry, member.id())) {
            moved.insert(member.name.clone());
        }
        let command = match former {
            Some(former) => mark_critical(own, former),
            None => reconcile_member(own, member, state, is_own && consul_is_taken),
        };
        commands.extend(command.map(|command| (member.name.clone(), command)));
        if member.status == MemberStatus::Alive
            && member.tags.contains_key(tags::CUT_OFF)
            && let Some(entry) = state.node_entry(&member.name).found()
            && is_registered_as(member, entry)
        {
            commands.extend(mark_unreported(own, member, entry).into_iter().map(|it| (member.name.clone(), it)));
        }
    }
    let known = |entry: &NodeEntry| holders.contains_key(&entry.node.name);
    let missing = state.agent_nodes().filter(|entry| !known(entry)).cloned().collect();
    ReconciliationPlan { commands, missing, moved, awaits_registration }
}

/// The member that has each name. Gossip distinguishes `Web` from `web`, the catalog does not. A
/// live member has priority, then the one in the catalog, so that the name does not alternate.
fn name_holders<'a>(members: &'a [Member], state: &CatalogState) -> BTreeMap<NodeName, &'a Member> {
    let mut holders: BTreeMap<NodeName, &Member> = BTreeMap::new();
    for member in members {
        let name = member.node_name();
        let is_in_catalog = |it: &Member| state.node_entry(&name).found().is_some_and(|entry| entry.node.id == it.id());
        let priority =
            |it: &Member| (it.status == MemberStatus::Alive, it.status == MemberStatus::Leaving, is_in_catalog(it));
        match holders.get(&name) {
            Some(holder) if priority(holder) >= priority(member) => {}
            _ => {
                holders.insert(name, member);
            }
        }
    }
    holders
}

/// Result of [`plan_reconciliation`].
#[derive(Debug, Default)]
pub(crate) struct ReconciliationPlan {
    /// Commands with the member's name.
    pub(crate) commands: Vec<(String, Command)>,
    /// Nodes with `serfHealth` that are not members.
    pub(crate) missing: Vec<Arc<NodeEntry>>,
    /// Live members that have their node's id but another address, and have yet to register that.
    pub(crate) moved: BTreeSet<String>,
    /// Whether a live member has to register its node before that is shown as healthy.
    pub(crate) awaits_registration: bool,
}

#[cfg(test)]
mod tests {
    //! Reconciliation for members in every status, with various catalogs.

    use usher_catalog::ChangeSet;
    use usher_gossip::membership::MemberInfo;

    use super::*;

    fn own() -> LocalServer {
        let tagged_addresses = BTreeMap::from([("lan".to_owned(), "10.0.0.1".to_owned())]);
        LocalServer { name: "n1".to_owned(), datacenter: "dc1".to_owned(), tagged_addresses, meta: BTreeMap::new() }
    }

    fn member(name: &str, status: MemberStatus, server: bool) -> Member {
        let mut tags = BTreeMap::from([("id".to_owned(), format!("id-{name}")), ("dc".to_owned(), "dc1".to_owned())]);
        tags.insert("role".to_owned(), if server { "consul" } else { "node" }.to_owned());
        if server {
            tags.insert("port".to_owned(), "8300".to_owned());
            tags.insert("build".to_owned(), "0.1.0:".to_owned());
        }
        Member::from(MemberInfo {
            name: name.to_owned(),
            address: "10.0.0.1".parse().unwrap(),
            port: 8301,
            tags: (&tags).into(),
            status,
        })
    }

    /// A catalog, and the index of its last command.
    #[derive(Default)]
    struct CatalogFixture {
        state: CatalogState,
        index: u64,
    }

    impl CatalogFixture {
        fn apply(&mut self, command: Command) {
            self.index += 1;
            self.state.apply(self.index, command, &mut ChangeSet::default()).unwrap();
        }

        /// Plans the command for `member` and applies it.
        fn reconcile(&mut self, member: &Member) -> Option<Command> {
            let command = reconcile_member(&own(), member, &self.state, false)?;
            self.apply(command.clone());
            Some(command)
        }

        fn health(&self, name: &str) -> Option<(HealthStatus, String)> {
            let check = self.state.node_entry(name).found()?.check(SERF_HEALTH)?;
            Some((check.status.clone(), check.output.clone()))
        }
    }

    #[test]
    fn a_member_goes_through_its_life() {
        let mut fixture = CatalogFixture::default();
        assert!(fixture.reconcile(&member("n2", MemberStatus::Failed, false)).is_none(), "nobody knew it");
        assert!(fixture.reconcile(&member("n2", MemberStatus::Alive, false)).is_some());
        assert_eq!(fixture.health("n2"), Some((HealthStatus::Passing, "Agent alive and reachable".to_owned())));
        assert!(fixture.reconcile(&member("n2", MemberStatus::Alive, false)).is_none(), "nothing is written twice");
        assert!(fixture.reconcile(&member("n2", MemberStatus::Leaving, false)).is_none());
        assert!(fixture.reconcile(&member("n2", MemberStatus::Failed, false)).is_some());
        assert_eq!(fixture.health("n2"), Some((HealthStatus::Critical, "Agent not live or unreachable".to_owned())));
        assert!(fixture.reconcile(&member("n2", MemberStatus::Failed, false)).is_none());
        assert!(fixture.reconcile(&member("n2", MemberStatus::Left, false)).is_some());
        assert!(fixture.state.node_entry("n2").is_absent());
        assert!(fixture.reconcile(&member("n2", MemberStatus::Left, false)).is_none());
    }

    #[test]
    fn the_leaders_own_node_is_written_whole() {
        let mut fixture = CatalogFixture::default();
        fixture.reconcile(&member("n1", MemberStatus::Alive, true));
        assert_eq!(fixture.state.node_entry("n1").found().unwrap().node.tagged_addresses, own().tagged_addresses);
        fixture.reconcile(&member("n2", MemberStatus::Alive, true));
        assert!(
            fixture.state.node_entry("n2").found().unwrap().node.tagged_addresses.is_empty(),
            "its agent will tell"
        );
    }

    #[test]
    fn servers_are_instances_of_the_consul_service() {
        let mut fixture = CatalogFixture::default();
        fixture.reconcile(&member("n1", MemberStatus::Alive, true));
        fixture.reconcile(&member("n2", MemberStatus::Alive, false));
        let service = fixture.state.service_entry("consul").found().unwrap();
        let [instance] = Vec::from_iter(&service.instances)[..] else { panic!("not one server") };
        assert_eq!((instance.node.name.as_str(), instance.service.port), ("n1", 8300));
        assert_eq!(instance.service.meta.get("version").map(String::as_str), Some("1.22.0"));
    }

    #[test]
    fn a_service_of_the_users_own_named_consul_is_left_alone() {
        let mut fixture = CatalogFixture::default();
        let server = member("n1", MemberStatus::Alive, true);
        let command = reconcile_member(&own(), &server, &fixture.state, true).unwrap();
        fixture.apply(command);
        assert!(fixture.state.service_entry("consul").is_absent());
    }

    #[test]
    fn node_data_registered_by_the_agent_stays() {
        let mut fixture = CatalogFixture::default();
        let lan = BTreeMap::from([("lan".to_owned(), "10.0.0.1".to_owned())]);
        let meta = BTreeMap::from([("rack".to_owned(), "7".to_owned())]);
        let mut registration = registration(&own(), "n2", "id-n2", "10.0.0.9");
        (registration.tagged_addresses, registration.node_meta) = (lan.clone(), meta.clone());
        fixture.apply(Command::Register(registration));
        fixture.reconcile(&member("n2", MemberStatus::Alive, false));
        let node = &fixture.state.node_entry("n2").found().unwrap().node;
        assert_eq!(node.address, "10.0.0.1", "gossip knows better where it is");
        assert_eq!((&node.tagged_addresses, &node.meta), (&lan, &meta));
    }

    #[test]
    fn nodes_registered_by_hand_are_not_changed() {
        let mut fixture = CatalogFixture::default();
        fixture.apply(Command::Register(registration(&own(), "ext", "", "10.0.0.5")));
        assert_eq!(plan_reconciliation(&own(), &[], &fixture.state, false, |_| true).missing.len(), 0);
        assert!(deregister_reaped(&own(), "ext", &fixture.state).is_none());
        assert!(reconcile_member(&own(), &member("ext", MemberStatus::Left, false), &fixture.state, false).is_none());
    }

    /// The same host reinstalled: same name, other node id.
    fn reinstalled(name: &str, status: MemberStatus) -> Member {
        let mut reinstalled = (*member(name, status, false)).clone();
        reinstalled.tags = reinstalled.tags.with("id", &format!("new-id-{name}"));
        reinstalled.into()
    }

    #[test]
    fn a_reinstalled_host_replaces_its_old_node() {
        let mut fixture = CatalogFixture::default();
        fixture.reconcile(&member("n2", MemberStatus::Alive, false));
        let web = Service { id: "web".into(), name: "web".into(), ..Service::default() };
        let registration = Registration { service: Some(web), ..registration(&own(), "n2", "id-n2", "10.0.0.1") };
        fixture.apply(Command::Register(registration));
        let second_command =
            reconcile_member(&own(), &reinstalled("n2", MemberStatus::Alive), &fixture.state, false).unwrap();
        fixture.reconcile(&reinstalled("n2", MemberStatus::Alive));
        let entry = fixture.state.node_entry("n2").found().unwrap().clone();
        assert_eq!((entry.node.id.as_str(), entry.services.is_empty()), ("new-id-n2", true));
        assert_eq!(fixture.health("n2").map(|(status, _)| status), Some(HealthStatus::Passing));
        assert!(fixture.reconcile(&reinstalled("n2", MemberStatus::Alive)).is_none(), "nothing is written twice");
        // Two leaders may plan the same takeover. The second command is refused, so that later registrations stay.
        fixture.state.apply(fixture.index + 1, second_command, &mut ChangeSet::default()).unwrap_err();
        assert_eq!(fixture.state.node_entry("n2").found(), Some(&entry));
    }

    #[test]
    fn a_reinstalled_host_that_fails_before_it_was_written_has_failed() {
        for (status, expected) in [(MemberStatus::Failed, Some(HealthStatus::Critical)), (MemberStatus::Left, None)] {
            let mut fixture = CatalogFixture::default();
            fixture.reconcile(&member("n2", MemberStatus::Alive, false));
            fixture.reconcile(&reinstalled("n2", status));
            assert_eq!(fixture.health("n2").map(|(status, _)| status), expected, "{status:?}");
        }
    }

    #[test]
    fn names_that_differ_in_case_are_one_node() {
        let alive = member("n2", MemberStatus::Alive, false);
        let mut fixture = CatalogFixture::default();
        fixture.reconcile(&alive);
        for other in [MemberStatus::Failed, MemberStatus::Left, MemberStatus::Leaving, MemberStatus::Alive] {
            // The order of the members does not matter: a live one has the name, and of two the one in the catalog.
            for members in [[reinstalled("N2", other), alive.clone()], [alive.clone(), reinstalled("N2", other)]] {
                let plan = plan_reconciliation(&own(), &members, &fixture.state, false, |_| true);
                assert!(plan.commands.is_empty() && plan.missing.is_empty(), "{other:?}: {plan:?}");
            }
        }
    }

    #[test]
    fn a_name_registered_by_hand_becomes_its_agents() {
        let mut fixture = CatalogFixture::default();
        for (name, id) in [("with-id", "some-id"), ("without", "")] {
            fixture.apply(Command::Register(registration(&own(), name, id, "10.0.0.5")));
            fixture.reconcile(&member(name, MemberStatus::Alive, false));
            assert_eq!(fixture.state.node_entry(name).found().unwrap().node.id, format!("id-{name}"));
            assert_eq!(fixture.health(name).map(|(status, _)| status), Some(HealthStatus::Passing));
        }
    }

    #[test]
    fn the_leader_frees_its_own_name_first() {
        let mut fixture = CatalogFixture::default();
        let members = [reinstalled("n1", MemberStatus::Alive)];
        assert!(free_own_name(&own(), &members, &fixture.state).is_none());
        fixture.reconcile(&member("n1", MemberStatus::Alive, true));
        fixture.apply(free_own_name(&own(), &members, &fixture.state).unwrap());
        assert!(fixture.state.node_entry("n1").is_absent());
    }

    #[test]
    fn this_server_never_removes_itself() {
        let mut fixture = CatalogFixture::default();
        fixture.reconcile(&member("n1", MemberStatus::Alive, true));
        assert!(reconcile_member(&own(), &member("n1", MemberStatus::Left, true), &fixture.state, false).is_none());
        assert!(deregister_reaped(&own(), "n1", &fixture.state).is_none());
    }

    #[test]
    fn missing_nodes_are_listed_and_can_be_made_critical_or_removed() {
        let mut fixture = CatalogFixture::default();
        fixture.reconcile(&member("n2", MemberStatus::Alive, false));
        let missing =
            plan_reconciliation(&own(), &[member("n1", MemberStatus::Alive, true)], &fixture.state, false, |_| true)
                .missing;
        let [entry] = missing.as_slice() else { panic!("not one is missing") };
        fixture.apply(mark_critical(&own(), entry).unwrap());
        assert_eq!(fixture.health("n2").map(|(status, _)| status), Some(HealthStatus::Critical));
        let entry = fixture.state.node_entry("n2").found().unwrap().clone();
        assert!(mark_critical(&own(), &entry).is_none());
        fixture.apply(deregister_reaped(&own(), "n2", &fixture.state).unwrap());
        assert!(fixture.state.node_entry("n2").is_absent());
    }

    #[test]
    fn with_access_control_gossip_alone_does_not_replace_a_node() {
        let mut fixture = CatalogFixture::default();
        fixture.reconcile(&member("n2", MemberStatus::Alive, false)).unwrap();
        let stranger = |status| {
            let mut info = MemberInfo::clone(&member("n2", status, false));
            info.tags = info.tags.with("id", "id-of-another");
            Member::from(info)
        };
        for status in [MemberStatus::Alive, MemberStatus::Failed, MemberStatus::Left] {
            let plan = plan_reconciliation(&own(), &[stranger(status)], &fixture.state, false, |_| false);
            plan.commands.into_iter().for_each(|(_, command)| fixture.apply(command));
            assert_eq!(fixture.health("n2").unwrap().0, HealthStatus::Critical, "{status:?}");
            assert_eq!(fixture.state.node_entry("n2").found().unwrap().node.id, "id-n2", "{status:?}");
        }
        let back = [member("n2", MemberStatus::Alive, false)];
        let plan = plan_reconciliation(&own(), &back, &fixture.state, false, |_| false);
        plan.commands.into_iter().for_each(|(_, command)| fixture.apply(command));
        assert_eq!(fixture.health("n2").unwrap().0, HealthStatus::Passing);
    }

    #[test]
    fn with_access_control_gossip_alone_does_not_move_a_node() {
        let mut fixture = CatalogFixture::default();
        fixture.reconcile(&member("n2", MemberStatus::Alive, false)).unwrap();
        let moved = Member::from(MemberInfo {
            address: "10.0.0.9".parse().unwrap(),
            ..MemberInfo::clone(&member("n2", MemberStatus::Alive, false))
        });
        let members = [moved];
        let reconcile = |fixture: &mut CatalogFixture| {
            let plan = plan_reconciliation(&own(), &members, &fixture.state, false, |_| false);
            plan.commands.into_iter().for_each(|(_, command)| fixture.apply(command));
            let address = fixture.state.node_entry("n2").found().unwrap().node.address.clone();
            (plan.awaits_registration, address, fixture.health("n2").unwrap().0)
        };
        assert_eq!(reconcile(&mut fixture), (true, "10.0.0.1".to_owned(), HealthStatus::Critical));
        // Its agent registers the node.
        let node = fixture.state.node_entry("n2").found().unwrap().node.clone();
        fixture.apply(Command::Register(registration(&own(), "n2", &node.id, "10.0.0.9")));
        assert_eq!(reconcile(&mut fixture), (false, "10.0.0.9".to_owned(), HealthStatus::Passing));
    }
}
