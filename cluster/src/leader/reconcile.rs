//! Reconciliation: the commands that bring the catalog in line with the members. Pure.
//!
//! | verdict on a host | its node in the catalog |
//! |---|---|
//! | in | exists, with `serfHealth` passing; a server also has the `consul` service |
//! | in, but the node is another agent's | is replaced with everything on it (see `node_takeover`) |
//! | cut off | has `serfHealth` warning (see also `unreported_instances`) |
//! | out | has `serfHealth` critical, so that DNS omits its instances; is removed if the member has left |
//! | unknown | stays as it is |
//!
//! An agent registers further addresses and metadata of its node itself; here only gossip's data is written. Nodes
//! without `serfHealth` were registered by hand and are not changed.

use std::collections::BTreeMap;

use usher_catalog::{
    CatalogState, NodeEntry,
    command::{Command, Deregistration, Registration, StopNotice, split_into_batches},
    transaction::TxnOp,
};
use usher_gossip::membership::{Member, MemberPhase, protocol};
use usher_local::catalog_sync::comparison::checks_match;
use usher_model::{CONSUL_SERVICE, Check, CheckRole, HealthStatus, Service};

use super::{
    host_survey::{SurveyedHost, is_registered_as},
    node_takeover::{is_other_agents_node, remove_node},
    serf_health::{RESTORED_OUTPUT, alive_check, cut_off_check, out_check, serf_health_check},
};
use crate::{
    liveness::{OutReason, Verdict},
    server_member::ServerMember,
};

/// This server's own node.
#[derive(Clone, Debug)]
pub(crate) struct LocalServer {
    pub(crate) name: String,
    pub(crate) datacenter: String,
    pub(crate) tagged_addresses: BTreeMap<String, String>,
    /// Metadata of the node at the start.
    pub(crate) meta: BTreeMap<String, String>,
}

/// Plans the commands of one reconciliation.
pub(super) struct ReconciliationPlanner<'a> {
    pub(super) own: &'a LocalServer,
    pub(super) state: &'a CatalogState,
    /// Whether a user has registered another service with the id `consul` on this server, which stays.
    pub(super) consul_is_taken: bool,
}

impl ReconciliationPlanner<'_> {
    /// The commands that bring the catalog in line with the verdict on a host.
    pub(super) fn plan(&self, host: &SurveyedHost) -> Vec<Command> {
        let entry = host.entry.as_deref();
        let verdict = host.evidence.judge();
        let register = |health: Check| {
            let consul_is_taken = self.consul_is_taken && host.name == self.own.name;
            register_alive(self.own, host.member.as_ref()?, entry, health, consul_is_taken)
        };
        let mut commands = Vec::from_iter(match verdict {
            Verdict::In => register(alive_check(&host.name)),
            Verdict::CutOff => register(cut_off_check(&host.name)),
            Verdict::Out(OutReason::Left) => entry.and_then(|entry| deregister(self.own, entry)),
            Verdict::Out(reason) => self.mark_out(host, reason),
            Verdict::Unknown(_) => None,
        });
        if let (Some(member), Some(entry)) = (&host.member, entry)
            && is_registered_as(member, entry)
        {
            commands.extend(self.record_stop(host, verdict, entry));
        }
        commands
    }

    fn mark_out(&self, host: &SurveyedHost, reason: OutReason) -> Option<Command> {
        let entry = host.entry.as_deref().filter(|_| host.is_in())?;
        let keeps_sessions =
            !host.evidence.ends_sessions() && !self.state.sessions_of_node(&host.name).value.is_empty();
        let checks = vec![out_check(&entry.node.name, reason)];
        let is_grace_over = matches!(reason, OutReason::Stopped | OutReason::Looping);
        let stop = self.state.announced_stop(&host.name).filter(|_| is_grace_over).map(|_| StopNotice::Ended);
        Some(Command::Register(Registration { checks, keeps_sessions, stop, ..node_as_it_is(self.own, entry) }))
    }

    /// Keeps the catalog's notice of a stop in line with gossip. An agent writes it too, if it can.
    fn record_stop(&self, host: &SurveyedHost, verdict: Verdict, entry: &NodeEntry) -> Option<Command> {
        let stop = match (verdict, host.evidence.phase, self.state.announced_stop(&host.name)) {
            (Verdict::In | Verdict::CutOff, _, Some(_)) => StopNotice::Ended,
            (Verdict::Unknown(_), MemberPhase::Restarting(grace), None) if host.is_in() => StopNotice::Announced(grace),
            _ => return None,
        };
        Some(Command::Register(Registration { stop: Some(stop), ..node_as_it_is(self.own, entry) }))
    }
}

/// The command that records that a healthy node is in the catalog only by a snapshot. Every leader then knows that its
/// absence says nothing about the network.
pub(super) fn mark_restored(own: &LocalServer, entry: &NodeEntry) -> Option<Command> {
    let shown = entry.host_check().filter(|check| check.status != HealthStatus::Critical)?;
    let check = serf_health_check(&entry.node.name, shown.status.clone(), RESTORED_OUTPUT);
    let is_shown = checks_match(&check, shown);
    (!is_shown).then(|| Command::Register(Registration { checks: vec![check], ..node_as_it_is(own, entry) }))
}

/// The commands that give a node the `wanted` checks in place of its others with this role, which only the leader writes.
pub(super) fn replace_checks(
    own: &LocalServer,
    entry: &NodeEntry,
    role: CheckRole,
    wanted: Vec<Check>,
) -> Vec<Command> {
    let mut wanted: BTreeMap<_, _> = wanted.into_iter().map(|check| (check.id.clone(), check)).collect();
    let obsolete = entry.checks.iter().filter(|check| check.role() == role && !wanted.contains_key(&check.id));
    let removal = |check_id| Deregistration { node: entry.node.name.clone(), check_id, ..Deregistration::default() };
    let mut commands = Vec::from_iter(obsolete.map(|check| Command::Deregister(removal(check.id.clone()))));
    wanted.retain(|id, check| entry.check(id).is_none_or(|known| known.kind != check.kind));
    let batches = split_into_batches(wanted.into_values().collect(), usize::MAX).into_iter();
    commands.extend(batches.map(|checks| Command::Register(Registration { checks, ..node_as_it_is(own, entry) })));
    commands
}

/// A registration that changes nothing.
pub(super) fn node_as_it_is(own: &LocalServer, entry: &NodeEntry) -> Registration {
    let node = &entry.node;
    Registration { skip_node_update: true, ..registration(own, &node.name, &node.id, &node.address) }
}

/// The command that removes this server's own node if the catalog has it as another agent's: the host was reinstalled,
/// or an older snapshot was restored.
pub(crate) fn free_own_name(own: &LocalServer, members: &[Member], state: &CatalogState) -> Option<Command> {
    let member = members.iter().find(|member| member.name == own.name)?;
    let entry = state.stored_node(&own.name)?;
    is_other_agents_node(entry, member.id()).then(|| Command::Transaction(vec![remove_node(entry)]))
}

/// Adds conditions to a command that writes or removes a node, so that it does not undo what the node's agent has registered
/// since `state`. `serfHealth` alone needs none, because only the leader writes it.
pub(crate) fn with_conditions(command: Command, state: &CatalogState) -> Command {
    let operation = match &command {
        Command::Register(registration) if !registration.skip_node_update => {
            TxnOp::Register(Box::new(registration.clone()))
        }
        Command::Deregister(removal) => TxnOp::Deregister(removal.clone()),
        _ => return command,
    };
    state.conditional(vec![operation], &[])
}

fn register_alive(
    own: &LocalServer,
    member: &Member,
    entry: Option<&NodeEntry>,
    health: Check,
    consul_is_taken: bool,
) -> Option<Command> {
    let id = member.id();
    if let Some(former) = entry.filter(|it| is_other_agents_node(it, id)) {
        let Command::Register(registration) = register_alive(own, member, None, health, consul_is_taken)? else {
            return None;
        };
        return Some(Command::Transaction(vec![remove_node(former), TxnOp::Register(Box::new(registration))]));
    }
    // Of a known node only id and address are compared, since its agent registers the rest.
    let node_shown = entry.is_some_and(|it| it.node.id == id && it.node.address == member.address.to_string());
    let health_shown = entry.and_then(|it| it.host_check()).is_some_and(|check| checks_match(&health, check));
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

/// The command that removes the node of an agent with everything on it. This server never removes itself.
pub(super) fn deregister(own: &LocalServer, entry: &NodeEntry) -> Option<Command> {
    let name = &entry.node.name;
    let is_agent_node = entry.has_agent();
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

#[cfg(test)]
mod tests {

    //! Reconciliation for members in every status, with various catalogs.

    use std::{cell::RefCell, time::Duration};

    use usher_model::SERF_HEALTH;

    use tokio::time::Instant;
    use usher_catalog::{
        ChangeSet,
        kv::{KvOperation, KvVerb},
        session::{Session, SessionChange},
    };
    use usher_gossip::membership::{MemberInfo, MemberStatus, MemberTags};
    use usher_model::TagKey;

    use super::*;
    use crate::{
        leader::{host_survey::HostSurvey, unreported_instances},
        liveness::times::ABSENCE_TIME,
    };

    fn own() -> LocalServer {
        let tagged_addresses = BTreeMap::from([("lan".to_owned(), "10.0.0.1".to_owned())]);
        LocalServer { name: "n1".to_owned(), datacenter: "dc1".to_owned(), tagged_addresses, meta: BTreeMap::new() }
    }

    fn member(name: &str, status: MemberStatus, server: bool) -> Member {
        let mut tags = MemberTags::from_iter([(TagKey::Id, &*format!("id-{name}")), (TagKey::Datacenter, "dc1")]);
        tags.insert(TagKey::Role, if server { "consul" } else { "node" });
        if server {
            tags.insert(TagKey::ServerPort, "8300");
            tags.insert(TagKey::Build, "0.1.0:");
        }
        Member::from(MemberInfo {
            name: name.to_owned(),
            address: "10.0.0.1".parse().unwrap(),
            port: 8301,
            tags,
            status,
        })
    }

    fn with_tag(member: &Member, key: TagKey, value: &str) -> Member {
        MemberInfo { tags: member.tags.with(key, value), ..MemberInfo::clone(member) }.into()
    }

    /// A catalog, the index of its last command, and the circumstances of its leader.
    #[derive(Default)]
    struct CatalogFixture {
        state: CatalogState,
        index: u64,
        is_closed: bool,
        consul_is_taken: bool,
        /// Time for which each sighting has lasted.
        lasted: Duration,
        survey: RefCell<HostSurvey>,
    }

    impl CatalogFixture {
        fn apply(&mut self, command: Command) {
            self.index += 1;
            self.state.apply(self.index, command, &mut ChangeSet::default()).unwrap();
        }

        fn plan(&self, members: &[Member]) -> Vec<Command> {
            let planner =
                ReconciliationPlanner { own: &own(), state: &self.state, consul_is_taken: self.consul_is_taken };
            let hosts = self.survey.borrow_mut().survey(
                &crate::leader::review_scope::ReviewScope::All,
                members,
                &self.state,
                |_| !self.is_closed,
                Instant::now(),
            );
            let plan = |mut host: SurveyedHost| {
                host.evidence.lasted = self.lasted;
                host.evidence = host.evidence.trusting_gossip();
                [unreported_instances::plan(planner.own, &host), planner.plan(&host)].concat()
            };
            hosts.into_iter().flat_map(plan).collect()
        }

        /// Plans the commands for `member` and applies them. Returns the last.
        fn reconcile(&mut self, member: &Member) -> Option<Command> {
            let commands = self.plan(std::slice::from_ref(member));
            commands.iter().for_each(|command| self.apply(command.clone()));
            commands.into_iter().next_back()
        }

        fn health(&self, name: &str) -> Option<(HealthStatus, String)> {
            let check = self.state.stored_node(name)?.host_check()?;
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
        assert_eq!(fixture.state.stored_node("n1").unwrap().node.tagged_addresses, own().tagged_addresses);
        fixture.reconcile(&member("n2", MemberStatus::Alive, true));
        assert!(fixture.state.stored_node("n2").unwrap().node.tagged_addresses.is_empty(), "its agent will tell");
    }

    #[test]
    fn servers_are_instances_of_the_consul_service() {
        let mut fixture = CatalogFixture::default();
        fixture.reconcile(&member("n1", MemberStatus::Alive, true));
        fixture.reconcile(&member("n2", MemberStatus::Alive, false));
        let service = fixture.state.stored_service("consul").unwrap();
        let [instance] = Vec::from_iter(&service.instances)[..] else { panic!("not one server") };
        assert_eq!((instance.node.name.as_str(), instance.service.port), ("n1", 8300));
        assert_eq!(instance.service.meta.get("version").map(String::as_str), Some("1.22.0"));
    }

    #[test]
    fn a_service_of_the_users_own_named_consul_is_left_alone() {
        let mut fixture = CatalogFixture { consul_is_taken: true, ..CatalogFixture::default() };
        fixture.reconcile(&member("n1", MemberStatus::Alive, true)).unwrap();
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
        let node = &fixture.state.stored_node("n2").unwrap().node;
        assert_eq!(node.address, "10.0.0.1", "gossip knows better where it is");
        assert_eq!((&node.tagged_addresses, &node.meta), (&lan, &meta));
    }

    #[test]
    fn nodes_registered_by_hand_are_not_changed() {
        let mut fixture = CatalogFixture::default();
        fixture.apply(Command::Register(registration(&own(), "ext", "", "10.0.0.5")));
        fixture.lasted = ABSENCE_TIME;
        assert_eq!(fixture.plan(&[]), []);
        assert_eq!(fixture.plan(&[member("ext", MemberStatus::Left, false)]), []);
    }

    /// The same host reinstalled: same name, other node id.
    fn reinstalled(name: &str, status: MemberStatus) -> Member {
        let mut reinstalled = (*member(name, status, false)).clone();
        reinstalled.tags = reinstalled.tags.with(TagKey::Id, &format!("new-id-{name}"));
        reinstalled.into()
    }

    #[test]
    fn a_reinstalled_host_replaces_its_old_node() {
        let mut fixture = CatalogFixture::default();
        fixture.reconcile(&member("n2", MemberStatus::Alive, false));
        let web = Service { id: "web".into(), name: "web".into(), ..Service::default() };
        let registration = Registration { service: Some(web), ..registration(&own(), "n2", "id-n2", "10.0.0.1") };
        fixture.apply(Command::Register(registration));
        let second_command = fixture.plan(&[reinstalled("n2", MemberStatus::Alive)]).remove(0);
        fixture.reconcile(&reinstalled("n2", MemberStatus::Alive));
        let entry = fixture.state.stored_node("n2").unwrap().clone();
        assert_eq!((entry.node.id.as_str(), entry.services.is_empty()), ("new-id-n2", true));
        assert_eq!(fixture.health("n2").map(|(status, _)| status), Some(HealthStatus::Passing));
        assert!(fixture.reconcile(&reinstalled("n2", MemberStatus::Alive)).is_none(), "nothing is written twice");
        // Two leaders may plan the same takeover. The second command is refused, so that later registrations stay.
        fixture.state.apply(fixture.index + 1, second_command, &mut ChangeSet::default()).unwrap_err();
        assert_eq!(fixture.state.stored_node("n2"), Some(&entry));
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
                assert_eq!(fixture.plan(&members), [], "{other:?}");
            }
        }
    }

    #[test]
    fn a_name_registered_by_hand_becomes_its_agents() {
        let mut fixture = CatalogFixture::default();
        for (name, id) in [("with-id", "some-id"), ("without", "")] {
            fixture.apply(Command::Register(registration(&own(), name, id, "10.0.0.5")));
            fixture.reconcile(&member(name, MemberStatus::Alive, false));
            assert_eq!(fixture.state.stored_node(name).unwrap().node.id, format!("id-{name}"));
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
        assert_eq!(fixture.plan(&[member("n1", MemberStatus::Left, true)]), []);
    }

    #[test]
    fn a_node_that_is_no_member_is_awaited_for_the_grace_that_it_has_announced() {
        for (grace, seconds) in [(None, 30), (Some("20s"), 30), (Some("5m"), 300)] {
            let mut fixture = CatalogFixture::default();
            let alive = member("n2", MemberStatus::Alive, false);
            fixture.reconcile(&alive);
            if let Some(grace) = grace {
                fixture.reconcile(&with_tag(&alive, TagKey::Stopping, grace)).unwrap();
            }
            fixture.lasted = Duration::from_secs(seconds - 1);
            assert_eq!(fixture.plan(&[]), [], "{grace:?}");
            fixture.lasted = Duration::from_secs(seconds);
            fixture.apply(fixture.plan(&[]).remove(0));
            assert_eq!(fixture.health("n2").unwrap().0, HealthStatus::Critical);
            assert_eq!(fixture.plan(&[]), []);
            assert_eq!(fixture.state.announced_stop("n2"), None);
        }
    }

    #[test]
    fn the_lock_delay_covers_a_grace_that_is_cut_short() {
        let alive = member("n2", MemberStatus::Alive, false);
        let overdue = with_tag(&member("n2", MemberStatus::Failed, false), TagKey::Stopping, "0s");
        let left = member("n2", MemberStatus::Left, false);
        for (later, seconds) in [(vec![&overdue], 15), (vec![&left], 35), (vec![&alive, &left], 15)] {
            let mut fixture = CatalogFixture::default();
            fixture.reconcile(&alive);
            let (node_checks, lock_delay) = (vec![SERF_HEALTH.into()], Duration::from_secs(15));
            let session = Session { node: "n2".into(), node_checks, lock_delay, ..Session::default() };
            let lock =
                KvOperation { verb: KvVerb::Lock, key: "k".into(), session: Some(session.id), ..Default::default() };
            fixture.apply(Command::Session(SessionChange::Create(session)));
            fixture.apply(Command::Key(lock));
            fixture.reconcile(&with_tag(&alive, TagKey::Stopping, "20s"));
            later.iter().for_each(|member| _ = fixture.reconcile(member));
            assert_eq!(fixture.state.lock_delays()["k"].time, Duration::from_secs(seconds), "{later:?}");
        }
    }

    #[test]
    fn the_changes_that_an_agent_lists_stay_valid_after_its_stop() {
        let mut fixture = CatalogFixture::default();
        let alive = member("n2", MemberStatus::Alive, false);
        fixture.reconcile(&alive);
        let service = Some(Service { id: "web".into(), name: "web".into(), ..Service::default() });
        fixture.apply(Command::Register(Registration { service, ..registration(&own(), "n2", "id-n2", "10.0.0.1") }));
        let stopping = with_tag(&alive, TagKey::Stopping, "20s");
        for member in [with_tag(&stopping, TagKey::Unreported, "*"), with_tag(&stopping, TagKey::Starting, "20s")] {
            fixture.reconcile(&member);
            assert!(fixture.state.stored_service("web").unwrap().non_critical().is_empty(), "{member:?}");
        }
    }

    #[test]
    fn a_host_returns_without_the_instances_that_it_lists_until_its_agent_has_reported() {
        let (alive, failed) = (member("n2", MemberStatus::Alive, false), member("n2", MemberStatus::Failed, false));
        let listing = with_tag(&alive, TagKey::Unreported, "*");
        let register = |fixture: &mut CatalogFixture, port| {
            let service = Some(Service { id: "db".into(), name: "db".into(), port, ..Service::default() });
            let node = registration(&own(), "n2", "id-n2", "10.0.0.1");
            fixture.apply(Command::Register(Registration { service, ..node }));
        };
        let is_returned =
            |fixture: &CatalogFixture| !fixture.state.stored_service("db").unwrap().non_critical().is_empty();
        for (before, has_reported, expected) in [
            (vec![&failed], false, false),
            // Gossip may bring the record after the host.
            (vec![&failed, &alive], false, false),
            (vec![&failed, &alive], true, true),
            (vec![&alive], false, true),
        ] {
            let mut fixture = CatalogFixture::default();
            fixture.reconcile(&alive);
            register(&mut fixture, 1);
            before.iter().for_each(|member| _ = fixture.reconcile(member));
            if has_reported {
                register(&mut fixture, 2);
            }
            for command in fixture.plan(std::slice::from_ref(&listing)) {
                fixture.apply(command);
                assert!(!is_returned(&fixture), "{before:?}");
            }
            assert_eq!((is_returned(&fixture), fixture.health("n2").unwrap().0), (expected, HealthStatus::Passing));
            fixture.reconcile(&alive);
            assert!(is_returned(&fixture), "{before:?}");
        }
    }

    #[test]
    fn a_start_adds_a_new_host_and_revives_none() {
        let mut fixture = CatalogFixture::default();
        let alive = member("n2", MemberStatus::Alive, false);
        let (starting, failed) = (with_tag(&alive, TagKey::Starting, "20s"), member("n2", MemberStatus::Failed, false));
        for (member, expected) in [
            (&starting, HealthStatus::Passing),
            (&failed, HealthStatus::Critical),
            (&starting, HealthStatus::Critical),
            (&alive, HealthStatus::Passing),
            (&starting, HealthStatus::Passing),
        ] {
            fixture.reconcile(member);
            assert_eq!(fixture.health("n2").unwrap().0, expected, "{member:?}");
        }
    }

    #[test]
    fn sessions_outlast_only_an_unannounced_failure() {
        let failed = member("n2", MemberStatus::Failed, false);
        for (gone, remaining) in [(failed.clone(), 1), (with_tag(&failed, TagKey::Stopping, "0s"), 0)] {
            let mut fixture = CatalogFixture::default();
            fixture.reconcile(&member("n2", MemberStatus::Alive, false));
            let session = Session { node: "n2".into(), node_checks: vec![SERF_HEALTH.into()], ..Session::default() };
            fixture.apply(Command::Session(SessionChange::Create(session)));
            fixture.reconcile(&gone);
            assert_eq!(fixture.state.session_table().len(), remaining, "{gone:?}");
        }
    }

    #[test]
    fn with_access_control_gossip_alone_does_not_replace_a_node() {
        let mut fixture = CatalogFixture { is_closed: true, ..CatalogFixture::default() };
        for status in [MemberStatus::Alive, MemberStatus::Failed, MemberStatus::Left] {
            fixture.reconcile(&member("n2", MemberStatus::Alive, false)).unwrap();
            assert_eq!(fixture.health("n2").unwrap().0, HealthStatus::Passing);
            fixture.reconcile(&reinstalled("n2", status));
            assert_eq!(fixture.health("n2").unwrap().0, HealthStatus::Critical, "{status:?}");
            assert_eq!(fixture.state.stored_node("n2").unwrap().node.id, "id-n2", "{status:?}");
        }
    }

    #[test]
    fn with_access_control_gossip_alone_does_not_move_a_node() {
        let mut fixture = CatalogFixture { is_closed: true, ..CatalogFixture::default() };
        fixture.reconcile(&member("n2", MemberStatus::Alive, false)).unwrap();
        let moved = Member::from(MemberInfo {
            address: "10.0.0.9".parse().unwrap(),
            ..MemberInfo::clone(&member("n2", MemberStatus::Alive, false))
        });
        let reconcile = |fixture: &mut CatalogFixture| {
            fixture.reconcile(&moved);
            let address = fixture.state.stored_node("n2").unwrap().node.address.clone();
            (address, fixture.health("n2").unwrap().0)
        };
        assert_eq!(reconcile(&mut fixture), ("10.0.0.1".to_owned(), HealthStatus::Critical));
        // Its agent registers the node.
        let node = fixture.state.stored_node("n2").unwrap().node.clone();
        fixture.apply(Command::Register(registration(&own(), "n2", &node.id, "10.0.0.9")));
        assert_eq!(reconcile(&mut fixture), ("10.0.0.9".to_owned(), HealthStatus::Passing));
    }
}
