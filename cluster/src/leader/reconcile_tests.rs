//! Reconciliation for members in every status, with various catalogs.

use super::*;
use usher_catalog::ChangeSet;
use usher_gossip::membership::MemberInfo;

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
        let check = self.state.node_entry(name)?.check(SERF_HEALTH)?;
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
    assert!(fixture.state.node_entry("n2").is_none());
    assert!(fixture.reconcile(&member("n2", MemberStatus::Left, false)).is_none());
}

#[test]
fn the_leaders_own_node_is_written_whole() {
    let mut fixture = CatalogFixture::default();
    fixture.reconcile(&member("n1", MemberStatus::Alive, true));
    assert_eq!(fixture.state.node_entry("n1").unwrap().node.tagged_addresses, own().tagged_addresses);
    fixture.reconcile(&member("n2", MemberStatus::Alive, true));
    assert!(fixture.state.node_entry("n2").unwrap().node.tagged_addresses.is_empty(), "its agent will tell");
}

#[test]
fn servers_are_instances_of_the_consul_service() {
    let mut fixture = CatalogFixture::default();
    fixture.reconcile(&member("n1", MemberStatus::Alive, true));
    fixture.reconcile(&member("n2", MemberStatus::Alive, false));
    let service = fixture.state.service_entry("consul").unwrap();
    let [instance] = service.instances.as_slice() else { panic!("not one server") };
    assert_eq!((instance.node.name.as_str(), instance.service.port), ("n1", 8300));
    assert_eq!(instance.service.meta.get("version").map(String::as_str), Some("1.22.0"));
}

#[test]
fn a_service_of_the_users_own_named_consul_is_left_alone() {
    let mut fixture = CatalogFixture::default();
    let server = member("n1", MemberStatus::Alive, true);
    let command = reconcile_member(&own(), &server, &fixture.state, true).unwrap();
    fixture.apply(command);
    assert!(fixture.state.service_entry("consul").is_none());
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
    let node = &fixture.state.node_entry("n2").unwrap().node;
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
    let web = Service { id: "web".to_owned(), name: "web".to_owned(), ..Service::default() };
    let registration = Registration { service: Some(web), ..registration(&own(), "n2", "id-n2", "10.0.0.1") };
    fixture.apply(Command::Register(registration));
    let second_command =
        reconcile_member(&own(), &reinstalled("n2", MemberStatus::Alive), &fixture.state, false).unwrap();
    fixture.reconcile(&reinstalled("n2", MemberStatus::Alive));
    let entry = fixture.state.node_entry("n2").unwrap().clone();
    assert_eq!((entry.node.id.as_str(), entry.services.is_empty()), ("new-id-n2", true));
    assert_eq!(fixture.health("n2").map(|(status, _)| status), Some(HealthStatus::Passing));
    assert!(fixture.reconcile(&reinstalled("n2", MemberStatus::Alive)).is_none(), "nothing is written twice");
    // Two leaders may plan the same takeover. The second command is refused, so that later registrations stay.
    fixture.state.apply(fixture.index + 1, second_command, &mut ChangeSet::default()).unwrap_err();
    assert_eq!(fixture.state.node_entry("n2"), Some(&entry));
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
        // The order of the members does not matter: a living one has the name, and of two the one in the catalog.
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
        assert_eq!(fixture.state.node_entry(name).unwrap().node.id, format!("id-{name}"));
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
    assert!(fixture.state.node_entry("n1").is_none());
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
    let entry = fixture.state.node_entry("n2").unwrap().clone();
    assert!(mark_critical(&own(), &entry).is_none());
    fixture.apply(deregister_reaped(&own(), "n2", &fixture.state).unwrap());
    assert!(fixture.state.node_entry("n2").is_none());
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
        assert_eq!(fixture.state.node_entry("n2").unwrap().node.id, "id-n2", "{status:?}");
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
        let address = fixture.state.node_entry("n2").unwrap().node.address.clone();
        (plan.awaits_registration, address, fixture.health("n2").unwrap().0)
    };
    assert_eq!(reconcile(&mut fixture), (true, "10.0.0.1".to_owned(), HealthStatus::Critical));
    // Its agent registers the node.
    let node = fixture.state.node_entry("n2").unwrap().node.clone();
    fixture.apply(Command::Register(registration(&own(), "n2", &node.id, "10.0.0.9")));
    assert_eq!(reconcile(&mut fixture), (false, "10.0.0.9".to_owned(), HealthStatus::Passing));
}
