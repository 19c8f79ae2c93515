//! Pools with servers of one, two and no clusters, as servers and client agents see them.

use super::*;
use usher_gossip::membership::MemberInfo;
use usher_raft::RaftPeer;

/// A member whose id is its name, with the tag `cluster` unless that is empty. Names of client agents begin with `c`.
fn member(name: &str, cluster: &str, status: MemberStatus) -> Member {
    let role = if name.starts_with('c') { "node" } else { "consul" };
    let mut tags = BTreeMap::from([("id".to_owned(), name.to_owned()), ("role".to_owned(), role.to_owned())]);
    if !cluster.is_empty() {
        tags.insert(CLUSTER_TAG.to_owned(), cluster.to_owned());
    }
    Member::from(MemberInfo {
        name: name.to_owned(),
        address: "10.0.0.1".parse().unwrap(),
        port: 8301,
        tags: (&tags).into(),
        status,
    })
}

fn alive(name: &str, cluster: &str) -> Member {
    member(name, cluster, MemberStatus::Alive)
}

/// Raft status of one of `servers`, which are the whole configuration.
fn status(servers: &[&str], leader: &str, is_leader: bool) -> RaftStatus {
    let peer = |name: &&str| RaftPeer {
        raft_id: 0,
        node_id: (*name).to_owned(),
        node_name: (*name).to_owned(),
        address: String::new(),
        leader: *name == leader,
        voter: true,
    };
    RaftStatus { is_leader, peers: servers.iter().map(peer).collect(), ..RaftStatus::default() }
}

fn names(members: &[Member]) -> Vec<&str> {
    members.iter().map(|member| member.name.as_str()).collect()
}

#[test]
fn a_server_takes_over_its_leaders_cluster() {
    let follower =
        |known, leader, members: &[Member]| server_cluster_id(known, &status(&["s1", "s2"], leader, false), members);
    let pool = [alive("s1", "a"), alive("s2", ""), alive("s9", "b")];
    assert_eq!(follower(None, "s1", &pool).as_deref(), Some("a"));
    assert_eq!(follower(Some("b"), "s1", &pool).as_deref(), Some("a"), "the leader is right");
    assert_eq!(follower(Some("a"), "s2", &pool).as_deref(), Some("a"), "it leads, and is of a version without ids");
    assert_eq!(follower(None, "", &pool), None, "nobody leads");
}

#[test]
fn a_leader_creates_an_id_only_where_there_is_none() {
    let leader =
        |known, members: &[Member]| server_cluster_id(known, &status(&["s1", "s2"], "s1", true), members).unwrap();
    assert_eq!(leader(Some("a"), &[alive("s1", "a"), alive("s2", "b")]), "a");
    assert_eq!(leader(None, &[alive("s1", ""), alive("s2", "a"), alive("s9", "b")]), "a", "a former leader's");
    let first = leader(None, &[alive("s1", ""), alive("s9", "b")]);
    assert!(Uuid::try_parse(&first).is_ok() && first.len() == 36, "{first}");
}

#[test]
fn a_client_keeps_to_its_cluster_until_that_has_no_members() {
    for (known, members, expected) in [
        (None, vec![alive("s1", "b"), alive("s2", "a")], Some("a")),
        (Some("b"), vec![alive("s1", "b"), alive("s2", "a")], Some("b")),
        (Some("b"), vec![member("s1", "b", MemberStatus::Failed), alive("s2", "a")], Some("b")),
        (Some("b"), vec![member("s1", "b", MemberStatus::Left), alive("s2", "a")], Some("a")),
        (Some("b"), vec![alive("c1", "b"), alive("s2", "a")], Some("a")),
        (Some("b"), vec![member("s2", "a", MemberStatus::Failed)], Some("b")),
        (Some("b"), vec![alive("s2", "")], Some("b")),
        (Some("b"), vec![alive("s2", ""), alive("s3", "a")], Some("b")),
        (None, vec![alive("s2", "")], None),
    ] {
        assert_eq!(client_cluster_id(known, &members).as_deref(), expected, "{known:?} {members:?}");
    }
}

#[test]
fn a_client_that_starts_waits_for_its_own_servers() {
    let client = || {
        let mut tracker = ClusterIdTracker::new(None, BTreeMap::new(), false);
        tracker.id = Some("b".to_owned());
        tracker
    };
    let start = Instant::now();
    let [other, own, gone] = [alive("s2", "a"), alive("s1", "b"), member("s1", "b", MemberStatus::Left)];
    let mut waiting = client();
    assert!(waiting.may_miss_own_servers(&[], start), "nobody is there yet");
    assert!(waiting.may_miss_own_servers(std::slice::from_ref(&other), start), "the others came first");
    assert!(waiting.may_miss_own_servers(std::slice::from_ref(&other), start + PATIENCE / 2));
    assert!(!waiting.may_miss_own_servers(std::slice::from_ref(&other), start + PATIENCE), "there are no more");
    let mut joined = client();
    assert!(joined.may_miss_own_servers(std::slice::from_ref(&other), start));
    assert!(!joined.may_miss_own_servers(&[other.clone(), own], start), "of_client() judges");
    assert!(!joined.may_miss_own_servers(&[other.clone(), gone], start), "it has gone before this agent's eyes");
    assert!(
        !ClusterIdTracker::new(None, BTreeMap::new(), false).may_miss_own_servers(&[other], start),
        "it knows no cluster"
    );
}

#[test]
fn servers_of_other_clusters_are_hidden() {
    let pool = vec![alive("c1", "b"), alive("s1", "a"), alive("s2", "b"), alive("s3", "b"), alive("s4", "")];
    let visible =
        |own, status: Option<&RaftStatus>| own_members(own, status, Arc::new(pool.iter().cloned().collect())).to_vec();
    assert_eq!(names(&visible(Some("a"), None)), ["c1", "s1"], "who tells nothing may be of any");
    assert_eq!(names(&visible(Some("x"), None)), ["c1", "s4"], "but is asked where nobody else can be");
    assert_eq!(visible(None, None), pool);
    let leader = status(&["s1", "s2"], "s1", true);
    assert_eq!(names(&visible(Some("a"), Some(&leader))), ["c1", "s1", "s2", "s4"], "s2 is to take over its leader's");
    let younger = status(&["s2", "s3"], "s2", true);
    assert_eq!(names(&visible(Some("b"), Some(&younger))), ["c1", "s2", "s3"], "who is new is the oldest cluster's");
    let younger = own_members(
        Some("b"),
        Some(&younger),
        Arc::new(MemberList::from_iter([member("s1", "a", MemberStatus::Failed), alive("s4", "")])),
    );
    assert!(younger.is_empty(), "also while nobody of that is alive");
    assert_eq!(others(Some("a"), &pool), BTreeMap::from([("b", vec!["s2", "s3"])]));
    assert!(others(None, &pool).is_empty());
}

#[tokio::test]
async fn the_id_outlasts_a_restart_and_damage_does_not_matter() {
    let folder = tempfile::tempdir().unwrap();
    let stored = || ClusterIdTracker::new(Some(folder.path()), BTreeMap::new(), false).id;
    let id = new_cluster_id();
    ClusterIdTracker::new(Some(folder.path()), BTreeMap::new(), false).persist_id(Some(id.clone())).await;
    assert_eq!(stored(), Some(id));
    std::fs::write(folder.path().join(FILE), "\u{0}garbage").unwrap();
    assert_eq!(stored(), None);
    ClusterIdTracker::new(Some(folder.path()), BTreeMap::new(), false).persist_id(None).await;
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
}
