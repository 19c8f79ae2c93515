//! Autopilot's reports and steps for clusters in various states.

use super::*;

/// A healthy cluster of servers `1, 2, …`, led by the first.
struct Cluster {
    config: AutopilotConfig,
    members: Vec<ServerMember>,
    clients: Vec<String>,
    peers: Vec<RaftPeer>,
    progress: Vec<PeerProgress>,
    start: Instant,
}

impl Cluster {
    fn of(servers: u64) -> Self {
        Self {
            config: AutopilotConfig::default(),
            members: (1..=servers).map(member).collect(),
            clients: Vec::new(),
            peers: (1..=servers).map(peer).collect(),
            progress: (1..=servers).map(progress).collect(),
            start: Instant::now(),
        }
    }

    fn after(&self, seconds: u64) -> AutopilotInput<'_> {
        AutopilotInput {
            config: &self.config,
            members: &self.members,
            clients: &self.clients,
            peers: &self.peers,
            progress: &self.progress,
            last_index: 1000,
            term: 2,
            now: self.start + Duration::from_secs(seconds),
            wall: SystemTime::UNIX_EPOCH + Duration::from_secs(seconds),
        }
    }

    fn status(&mut self, id: u64, status: MemberStatus) {
        let name = format!("n{id}");
        self.members.iter_mut().filter(|member| member.name == name).for_each(|member| member.status = status);
        if status != MemberStatus::Alive {
            self.progress.iter_mut().filter(|it| it.raft_id == id).for_each(|it| it.last_contact = None);
        }
    }

    /// The next step after a first evaluation.
    fn step(&self) -> Option<AutopilotStep> {
        let mut health = HealthTracker::default();
        health.observe(&self.after(0));
        health.next_step(&self.after(0), |_| true)
    }
}

fn member(id: u64) -> ServerMember {
    ServerMember {
        name: format!("n{id}"),
        node_id: format!("id{id}"),
        datacenter: "dc1".to_owned(),
        address: SocketAddr::from(([10, 0, 0, u8::try_from(id).unwrap()], 8300)),
        bootstrap_expect: 0,
        bootstrap: false,
        version: "0.1.0".to_owned(),
        command_generation: 1,
        has_acl: false,
        acl_allows: false,
        status: MemberStatus::Alive,
    }
}

fn peer(id: u64) -> RaftPeer {
    let member = member(id);
    RaftPeer {
        raft_id: id,
        node_id: member.node_id,
        node_name: member.name,
        address: member.address.to_string(),
        leader: id == 1,
        voter: true,
    }
}

fn progress(id: u64) -> PeerProgress {
    PeerProgress { raft_id: id, matched_index: 990, matched_term: 2, last_contact: Some(Duration::from_millis(50)) }
}

fn removed(step: Option<AutopilotStep>) -> Option<u64> {
    match step {
        Some(AutopilotStep::Remove { raft_id, .. }) => Some(raft_id),
        None => None,
        other => panic!("{other:?} instead of a removal"),
    }
}

#[test]
fn a_cluster_in_order_needs_nothing() {
    let cluster = Cluster::of(3);
    assert_eq!(cluster.step(), None);
    let health = HealthTracker::default().observe(&cluster.after(0));
    assert!(health.healthy);
    assert_eq!(health.failure_tolerance, 1);
    assert_eq!(health.servers.iter().map(|server| server.last_index).collect::<Vec<_>>(), [1000, 990, 990]);
}

#[test]
fn silent_lagging_and_dead_servers_are_unhealthy() {
    for (case, change) in [
        (
            "silent",
            Box::new(|it: &mut Cluster| it.progress[2].last_contact = Some(Duration::from_millis(201)))
                as Box<dyn Fn(&mut Cluster)>,
        ),
        ("never heard of", Box::new(|it| it.progress[2].last_contact = None)),
        ("behind", Box::new(|it| it.progress[2].matched_index = 749)),
        ("failed", Box::new(|it| it.status(3, MemberStatus::Failed))),
        ("unknown", Box::new(|it| drop(it.members.pop()))),
    ] {
        let mut cluster = Cluster::of(3);
        change(&mut cluster);
        let health = HealthTracker::default().observe(&cluster.after(0));
        let healthy: Vec<bool> = health.servers.iter().map(|server| server.healthy).collect();
        assert_eq!(healthy, [true, true, false], "{case}");
        assert!(!health.healthy, "{case}");
        assert_eq!(health.failure_tolerance, 0, "{case}");
    }
}

#[test]
fn a_learner_votes_after_it_was_healthy_for_long_enough() {
    let mut cluster = Cluster::of(4);
    cluster.peers[3].voter = false;
    let mut health = HealthTracker::default();
    let mut step = |cluster: &Cluster, seconds| {
        let input = cluster.after(seconds);
        health.observe(&input);
        health.next_step(&input, |_| true)
    };
    assert_eq!(step(&cluster, 0), None);
    cluster.progress[3].matched_index = 0;
    assert_eq!(step(&cluster, 5), None, "it fell behind: the time begins anew");
    cluster.progress[3].matched_index = 1000;
    assert_eq!(step(&cluster, 6), None);
    assert_eq!(step(&cluster, 15), None);
    assert_eq!(step(&cluster, 16), Some(AutopilotStep::Promote(4)));
}

#[test]
fn servers_that_left_are_removed_while_a_quorum_stays() {
    let mut cluster = Cluster::of(3);
    cluster.status(2, MemberStatus::Left);
    assert_eq!(removed(cluster.step()), Some(2));
    cluster.status(3, MemberStatus::Failed);
    assert_eq!(removed(cluster.step()), None, "of the two that stay one is dead");
    let mut two = Cluster::of(2);
    two.status(2, MemberStatus::Left);
    assert_eq!(removed(two.step()), Some(2), "the leader stays alone");
}

#[test]
fn a_server_that_became_a_client_agent_is_removed_once_it_is_silent() {
    let mut cluster = Cluster::of(3);
    cluster.config.cleanup_dead_servers = false;
    cluster.members.retain(|member| member.name != "n3");
    cluster.clients.push("ID3".to_owned());
    assert_eq!(removed(cluster.step()), None, "it answers as a server");
    cluster.progress.retain(|it| it.raft_id != 3);
    assert_eq!(removed(cluster.step()), Some(3));
    cluster.status(2, MemberStatus::Failed);
    assert_eq!(removed(cluster.step()), None, "no quorum would be left");
}

#[test]
fn dead_servers_are_removed_if_they_are_few() {
    for (servers, dead, config, expected) in [
        (3, &[3][..], AutopilotConfig::default(), None),
        (4, &[4], AutopilotConfig::default(), Some(4)),
        (5, &[4], AutopilotConfig::default(), Some(4)),
        (5, &[4, 5], AutopilotConfig::default(), None),
        (7, &[4, 5], AutopilotConfig::default(), Some(4)),
        (5, &[4], AutopilotConfig { cleanup_dead_servers: false, ..AutopilotConfig::default() }, None),
        (5, &[4], AutopilotConfig { min_quorum: 5, ..AutopilotConfig::default() }, None),
        (5, &[4], AutopilotConfig { min_quorum: 4, ..AutopilotConfig::default() }, Some(4)),
    ] {
        let mut cluster = Cluster { config: config.clone(), ..Cluster::of(servers) };
        dead.iter().for_each(|id| cluster.status(*id, MemberStatus::Failed));
        assert_eq!(removed(cluster.step()), expected, "{dead:?} of {servers}, {config:?}");
    }
}

#[test]
fn new_and_moved_servers_are_identified() {
    let mut cluster = Cluster::of(3);
    cluster.members.push(member(4));
    assert_eq!(cluster.step(), Some(AutopilotStep::Identify(member(4))));
    let mut health = HealthTracker::default();
    health.observe(&cluster.after(0));
    assert_eq!(health.next_step(&cluster.after(0), |_| false), None, "it was met a moment ago");

    let mut moved = Cluster::of(3);
    moved.members[2].address = "10.0.0.99:8300".parse().unwrap();
    assert_eq!(moved.step(), Some(AutopilotStep::Identify(moved.members[2].clone())));

    let mut silent = Cluster::of(3);
    silent.progress[2].last_contact = None;
    assert_eq!(silent.step(), Some(AutopilotStep::Identify(member(3))), "it lives, but its consensus does not answer");
}

#[test]
fn a_wiped_host_comes_back_as_another_server() {
    let mut cluster = Cluster::of(3);
    cluster.members[2].node_id = "another".to_owned();
    assert_eq!(removed(cluster.step()), Some(3));
}

#[test]
fn of_two_raft_ids_of_one_node_the_silent_one_is_removed() {
    let mut cluster = Cluster::of(3);
    cluster.peers.push(RaftPeer { raft_id: 4, ..peer(3) });
    assert_eq!(removed(cluster.step()), Some(4));
    cluster.progress[2].raft_id = 4;
    assert_eq!(removed(cluster.step()), Some(3));
}
