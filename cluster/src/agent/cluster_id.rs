//! Cluster id: tells apart two clusters whose members share one gossip pool. That happens when lost servers are
//! rebuilt, or when an operator joins two pools.
//!
//! ```text
//!   the leader creates an id ─► gossip tag ─► the other servers of its Raft configuration adopt and store it
//!                                   └─► client agents use only servers of the cluster they know
//! ```
//!
//! Gossip reports a rebuilt server later than it responds at its former address. So a client agent also names its cluster in
//! its subscriptions, reads and writes, which a server of another cluster refuses.
//!
//! Raft does not depend on the id. It is neither in the log nor in snapshots, so it cannot travel from one cluster into
//! another. `replacement` decides whether a client agent may change to another cluster, and `acceptance` takes it there.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::Path,
    sync::Arc,
    time::Duration,
};

use futures_util::future::{BoxFuture, OptionFuture};
use tokio::{sync::watch, time::Instant};
use usher_gossip::{
    Gossip,
    membership::{Member, MemberList, MemberStatus},
};
use usher_model::{NodeId, TagKey};
use usher_platform::{
    clock,
    conditions::ConditionKind,
    datadir::{StateFile, own_directory},
};
use usher_raft::{Consensus, RaftPeer, RaftStatus};
use uuid::{Builder, Uuid};

use super::{acceptance::ClusterAcceptance, replacement};
use crate::context::NodeContext;

/// File in the data directory that keeps the id.
const FILE: &str = "cluster-id";
/// Interval at which a server checks who leads.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Members appear one by one after a start. Once servers are there, a client agent waits this long for one of its own
/// cluster.
const OWN_SERVER_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval at which the presence of another cluster is logged again.
const TELL_INTERVAL: Duration = Duration::from_secs(600);

/// Whether an agent with this data directory has known the id of a cluster.
pub fn has_been_in_cluster(data_dir: &Path) -> bool {
    own_directory(data_dir).join(FILE).exists()
}

/// Removes the stored id of a server whose Raft log is new: it is that of a cluster whose data the server lacks.
pub(super) async fn forget(data_dir: Option<&Path>) -> io::Result<()> {
    StateFile::synced(data_dir, FILE).set(None).await
}

/// The gossip tags with which an agent tells the state of its cluster.
pub(super) fn cluster_tags(node: &NodeContext) -> [(TagKey, Option<String>); 3] {
    let flag = |is_set: bool| is_set.then(|| "1".to_owned());
    let id = node.cluster_id.borrow().clone();
    [
        (TagKey::Cluster, id),
        (TagKey::Unconfirmed, flag(node.options.server && !replacement::may_replace(node))),
        (TagKey::AwaitsRestore, flag(replacement::stays_apart(node))),
    ]
}

/// Tracks the cluster this agent belongs to, and hides servers of other clusters from it.
pub(super) struct ClusterIdTracker {
    file: StateFile,
    id: Option<String>,
    /// The last log message about other clusters: their ids, whether a server of this agent's own cluster was alive,
    /// and when.
    last_report: Option<(BTreeSet<String>, bool, Instant)>,
    /// Until when a client agent keeps its cluster id although no server of that cluster is a member. Set when the
    /// first server of any cluster appears; ends at once when one of its own cluster does.
    grace_until: Option<Instant>,
}

impl ClusterIdTracker {
    /// Reads the stored id. A damaged file is ignored: the id is learned again.
    pub(super) fn new(data_dir: Option<&Path>) -> Self {
        let file = StateFile::synced(data_dir, FILE);
        let id = file.read_blocking::<Uuid>().map(|id| id.to_string());
        Self { file, id, last_report: None, grace_until: None }
    }

    pub(super) fn id(&self) -> Option<String> {
        self.id.clone()
    }

    /// Publishes the gossip members without servers of other clusters, until the future is dropped. Servers pass their
    /// `consensus`, and client agents their `acceptance`.
    pub(super) async fn run(
        mut self,
        node: Arc<NodeContext>,
        gossip: Gossip,
        consensus: Option<Consensus>,
        acceptance: Option<ClusterAcceptance>,
        published: watch::Sender<Arc<MemberList>>,
    ) {
        metrics::gauge!(GAUGE).set(0.0);
        let mut members = gossip.watch_members();
        let mut starts_over = node.starts_over.subscribe();
        let mut is_leader = false;
        // Ends when the chosen cluster has accepted this agent. Until then the file has the cluster of its cache.
        let mut accepting: Option<BoxFuture<'static, ()>> = None;
        let mut stored_id = self.id.clone();
        // A host that was moved keeps nothing of its former cluster, once it has found the first servers.
        let mut is_moving = gossip.was_moved();
        self.grace_until = is_moving.then(Instant::now);
        loop {
            let current = members.borrow_and_update().clone();
            let status = consensus.as_ref().map(Consensus::status);
            let id = match (&consensus, &status) {
                (Some(consensus), _) if consensus.is_pristine() => None,
                (_, Some(status)) => {
                    let id = server_cluster_id(self.id.as_deref(), status, current.servers());
                    let must_wait = node.options.await_restore == Some(true) && !replacement::may_replace(&node);
                    id.or_else(|| (status.is_leader && !must_wait).then(new_cluster_id))
                }
                (_, None) if self.may_miss_own_servers(current.servers(), Instant::now()) => self.id.clone(),
                (_, None) => {
                    let cached = stored_id.as_deref().filter(|_| !is_moving);
                    client_cluster_id(self.id.as_deref(), cached, current.servers())
                }
            };
            let has_changed = id != self.id;
            if has_changed {
                self.id = id;
                // The id is that of a member, so no server of this cluster has to be waited for.
                self.grace_until = Some(Instant::now());
            }
            let other = self.id.clone().filter(|id| stored_id.as_ref().is_some_and(|stored| stored != id));
            // Before the members are published, so that no data of the other cluster arrives earlier.
            let must_store = match (&acceptance, &status, &other) {
                (Some(acceptance), _, Some(other)) if has_changed && !is_moving => {
                    accepting = Some(acceptance.begin(other.clone()));
                    false
                }
                (Some(acceptance), ..) if has_changed => {
                    if accepting.take().is_some() || other.is_some() {
                        acceptance.release_cache();
                    }
                    true
                }
                (_, Some(status), _) => {
                    stored_id != self.id && is_settled(self.id.as_deref(), &node.node_id, status, current.servers())
                }
                _ => false,
            };
            if must_store {
                stored_id.clone_from(&self.id);
                self.persist_id(other.is_some()).await;
            }
            if has_changed {
                node.cluster_id.send_replace(self.id());
            }
            if has_changed || consensus.is_some() {
                gossip.set_tags(cluster_tags(&node));
            }
            is_moving &= !current.servers().iter().any(is_alive);
            self.report_other_clusters(current.servers(), Instant::now());
            let foreign: Vec<&str> = others(self.id.as_deref(), current.servers()).into_values().flatten().collect();
            let detail = (!foreign.is_empty()).then(|| format!("its servers are {}", foreign.join(", ")));
            node.conditions.set(ConditionKind::ForeignCluster, "", detail.filter(|_| consensus.is_some()));
            let visible = own_members(self.id.as_deref(), status.as_ref(), current);
            published.send_if_modified(|before| {
                let differs = !Arc::ptr_eq(before, &visible) && *before != visible;
                *before = visible;
                differs
            });
            let pause = if consensus.is_some() { POLL_INTERVAL } else { TELL_INTERVAL };
            let leadership = async {
                match &consensus {
                    Some(consensus) => consensus.leadership_changed(is_leader).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                changed = members.changed() => if changed.is_err() { return },
                Ok(()) = starts_over.changed() => {}
                now = leadership => is_leader = now,
                Some(()) = OptionFuture::from(accepting.as_mut()) => {
                    accepting = None;
                    stored_id.clone_from(&self.id);
                    self.persist_id(true).await;
                }
                () = tokio::time::sleep(pause) => {}
                () = tokio::time::sleep_until(self.grace_until.unwrap_or_else(Instant::now)), if self.is_waiting() => {}
            }
        }
    }

    fn is_waiting(&self) -> bool {
        self.grace_until.is_some_and(|until| until > Instant::now())
    }

    /// Whether servers of this agent's cluster may exist that gossip has not reported yet.
    fn may_miss_own_servers(&mut self, members: &[Member], now: Instant) -> bool {
        let Some(own) = self.id.as_deref() else { return false };
        let mut servers = members.iter().filter(|it| it.is_server()).peekable();
        if servers.peek().is_none() {
            return self.grace_until.is_none();
        }
        if servers.any(|it| cluster_of(it) == Some(own)) {
            self.grace_until = Some(now);
        }
        now < *self.grace_until.get_or_insert(now + OWN_SERVER_TIMEOUT)
    }

    /// Writes the id to disk. `had_other`: the agent has belonged to another cluster.
    async fn persist_id(&self, had_other: bool) {
        if let Some(id) = self.id.as_ref().filter(|_| had_other) {
            tracing::warn!(
                target: "agent",
                "This agent has changed to cluster {id}, because no server of its former one is a member any more"
            );
        }
        if let Err(error) = self.file.set(self.id.clone()).await {
            tracing::warn!(target: "agent", %error, "Cannot store the id of this agent's cluster");
        }
    }

    /// Logs that there are other clusters: when their set changes, and every [`TELL_INTERVAL`] while there are any.
    fn report_other_clusters(&mut self, members: &[Member], now: Instant) {
        let own = self.id.as_deref();
        let others = others(own, members);
        let ids: BTreeSet<String> = others.keys().map(|id| (*id).to_owned()).collect();
        if ids.is_empty() {
            if self.last_report.take().is_some() {
                metrics::gauge!(GAUGE).set(0.0);
                tracing::info!(target: "agent", "There are no more servers of another cluster among the members");
            }
            return;
        }
        let is_own_alive = own.is_none_or(|own| members.iter().any(|it| is_alive(it) && cluster_of(it) == Some(own)));
        let is_logged = |(logged, was_own_alive, at): &(BTreeSet<String>, bool, Instant)| {
            *logged == ids && *was_own_alive == is_own_alive && now.duration_since(*at) < TELL_INTERVAL
        };
        if self.last_report.as_ref().is_some_and(is_logged) {
            return;
        }
        metrics::gauge!(GAUGE).set(ids.len() as f64);
        // The other cluster may be the successor of a lost one, and its data directories must stay then.
        for (id, servers) in others.into_iter().filter(|_| is_own_alive) {
            tracing::warn!(
                target: "agent",
                "There is another cluster among the members: this agent belongs to {}, but {} to {id}. Their catalogs \
                 are separate. To add such a server to this cluster, stop it, remove its data directory and start it \
                 again. If these servers are permanently gone, remove them (`usher force-leave`): until then new \
                 servers join the older cluster",
                own.unwrap_or("none yet"),
                servers.join(", ")
            );
        }
        let lost: Vec<&str> = members.iter().filter(|it| cluster_of(it) == own).map(|it| it.name.as_str()).collect();
        if let Some(own) = own.filter(|_| !is_own_alive && !lost.is_empty()) {
            tracing::warn!(
                target: "agent",
                "No server of this agent's cluster {own} is alive. If they are permanently gone, remove them (`usher \
                 force-leave`), and this agent can switch to the other one: {}",
                lost.join(", ")
            );
        }
        self.last_report = Some((ids, is_own_alive, now));
    }
}

/// Number of other clusters with servers among the members.
const GAUGE: &str = "usher.members.other_clusters";

/// The cluster id in a server's tags.
fn cluster_of(member: &Member) -> Option<&str> {
    member.tags.get(TagKey::Cluster).filter(|id| member.is_server() && !id.is_empty())
}

fn is_alive(member: &Member) -> bool {
    member.status == MemberStatus::Alive
}

fn has_left(member: &Member) -> bool {
    member.status == MemberStatus::Left
}

/// Cluster id of a server that is in a cluster: its leader's. A leader without an id takes that of another server in
/// its configuration; `None` if it has to create one.
fn server_cluster_id(known: Option<&str>, status: &RaftStatus, members: &[Member]) -> Option<String> {
    let cluster_id_of = |node: &NodeId| members.iter().find(|it| node == it.id()).and_then(cluster_of);
    let mut others = status.peers.iter().filter(|peer| !(peer.leader && status.is_leader));
    let id = match status.is_leader {
        true => known.or_else(|| others.find_map(|peer| cluster_id_of(&peer.node_id))),
        false => others.find(|peer| peer.leader).and_then(|leader| cluster_id_of(&leader.node_id)).or(known),
    };
    id.map(str::to_owned)
}

/// Whether the next leader will have `id`, too: another server leads with it, or all other live voters have it. A server
/// that stored an id earlier, and then left, could be refused for good by successors that have created another.
fn is_settled(id: Option<&str>, own: &NodeId, status: &RaftStatus, members: &[Member]) -> bool {
    let live_member = |peer: &RaftPeer| members.iter().find(|it| is_alive(it) && peer.node_id == it.id());
    let others = status.peers.iter().filter(|peer| peer.voter && peer.node_id != *own);
    let mut others = others.filter_map(|peer| Some((peer.leader, cluster_of(live_member(peer)?) == id)));
    others.clone().any(|(is_leader, has_id)| is_leader && has_id) || others.all(|(_, has_id)| has_id)
}

/// Cluster id of a client agent: the known one while a server of that cluster may be a member, alive or failed; else
/// the oldest.
/// It leaves the cluster of its cache (`cached`) only for a confirmed one.
fn client_cluster_id(known: Option<&str>, cached: Option<&str>, members: &[Member]) -> Option<String> {
    let servers = || members.iter().filter(|it| it.is_server() && !has_left(it));
    if known.is_some() && servers().any(|it| cluster_of(it).is_none_or(|id| Some(id) == known)) {
        return known.map(str::to_owned);
    }
    let may_join = |id: &&str| cached.is_none_or(|cached| cached == *id || replacement::is_confirmed(id, members));
    servers().filter(|it| is_alive(it)).filter_map(cluster_of).filter(may_join).min().or(known).map(str::to_owned)
}

/// A UUIDv7, so that ids sort by age.
fn new_cluster_id() -> String {
    let now = clock::unix_millis();
    Builder::from_unix_timestamp_millis(now, &rand::random()).into_uuid().to_string()
}

/// The servers of clusters other than `own`, alive or failed, by cluster id.
fn others<'a>(own: Option<&str>, members: &'a [Member]) -> BTreeMap<&'a str, Vec<&'a str>> {
    let mut others: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for member in members.iter().filter(|it| !has_left(it)) {
        if let Some(id) = cluster_of(member).filter(|id| own.is_some_and(|own| own != *id)) {
            others.entry(id).or_default().push(&member.name);
        }
    }
    others
}

/// The members without servers of other clusters.
///
/// On a server (with `status`) every member of its Raft configuration stays, whatever its tag says. A server without a
/// tag is new, and will be added to the oldest cluster, even while that cannot be reached: it may come back. A client agent
/// uses no server without a tag: its catalog may be that of a new cluster.
fn own_members(own: Option<&str>, status: Option<&RaftStatus>, members: Arc<MemberList>) -> Arc<MemberList> {
    let Some(own) = own else { return members };
    let servers = members.servers();
    let is_oldest = servers.iter().filter(|it| !has_left(it)).filter_map(cluster_of).all(|id| id >= own);
    let belongs = |member: &Member| match (cluster_of(member), status) {
        (id, Some(status)) => {
            id == Some(own)
                || id.is_none() && (is_oldest || !member.is_server())
                || status.peers.iter().any(|peer| peer.node_id == member.id())
        }
        (Some(id), None) => id == own,
        (None, None) => !member.is_server(),
    };
    if servers.iter().all(belongs) {
        return members;
    }
    Arc::new(members.iter().filter(|member| belongs(member)).cloned().collect())
}

#[cfg(test)]
mod tests {
    //! Pools with servers of one, two and no clusters, as servers and client agents see them.

    use usher_gossip::membership::{MemberInfo, MemberTags};

    use super::*;

    /// A member whose id is its name, with the tag `cluster` unless that is empty. Names of client agents begin with `c`.
    fn member(name: &str, cluster: &str, status: MemberStatus) -> Member {
        let role = if name.starts_with('c') { "node" } else { "consul" };
        let mut tags = MemberTags::from_iter([(TagKey::Id, name), (TagKey::Role, role)]);
        if !cluster.is_empty() {
            tags.insert(TagKey::Cluster, cluster);
        }
        Member::from(MemberInfo {
            name: name.to_owned(),
            address: "10.0.0.1".parse().unwrap(),
            port: 8301,
            tags,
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
            node_id: (*name).into(),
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
        let follower = |known, leader, members: &[Member]| {
            server_cluster_id(known, &status(&["s1", "s2"], leader, false), members)
        };
        let pool = [alive("s1", "a"), alive("s2", ""), alive("s9", "b")];
        assert_eq!(follower(None, "s1", &pool).as_deref(), Some("a"));
        assert_eq!(follower(Some("b"), "s1", &pool).as_deref(), Some("a"), "the leader is right");
        assert_eq!(follower(Some("a"), "s2", &pool).as_deref(), Some("a"), "its leader has no id");
        assert_eq!(follower(None, "", &pool), None, "nobody leads");
    }

    #[test]
    fn a_leader_creates_an_id_only_where_there_is_none() {
        let leader = |known, members: &[Member]| server_cluster_id(known, &status(&["s1", "s2"], "s1", true), members);
        assert_eq!(leader(Some("a"), &[alive("s1", "a"), alive("s2", "b")]).unwrap(), "a");
        assert_eq!(
            leader(None, &[alive("s1", ""), alive("s2", "a"), alive("s9", "b")]).unwrap(),
            "a",
            "a former leader's"
        );
        assert_eq!(leader(None, &[alive("s1", ""), alive("s9", "b")]), None);
    }

    #[test]
    fn an_id_is_stored_once_the_next_leader_will_have_it() {
        let failed = member("s3", "", MemberStatus::Failed);
        for (leader, others, expected) in [
            ("s1", [alive("s2", ""), alive("s3", "")], false),
            ("s1", [alive("s2", "a"), alive("s3", "")], false),
            ("s1", [alive("s2", "a"), alive("s3", "a")], true),
            ("s1", [alive("s2", "a"), failed], true),
            ("s2", [alive("s2", "a"), alive("s3", "")], true),
            ("s3", [alive("s2", "a"), alive("s3", "")], false),
        ] {
            let status = status(&["s1", "s2", "s3"], leader, leader == "s1");
            assert_eq!(is_settled(Some("a"), &"s1".into(), &status, &others), expected, "{leader} {others:?}");
        }
        assert!(is_settled(Some("a"), &"s1".into(), &status(&["s1"], "s1", true), &[alive("s1", "")]), "alone");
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
            assert_eq!(client_cluster_id(known, known, &members).as_deref(), expected, "{known:?} {members:?}");
        }
    }

    #[test]
    fn a_client_leaves_the_cluster_of_its_cache_only_for_a_confirmed_one() {
        let unconfirmed = |name: &str| {
            let mut info = MemberInfo::clone(&alive(name, "a"));
            info.tags.insert(TagKey::Unconfirmed, "1");
            Member::from(info)
        };
        for (cached, members, expected) in [
            (Some("b"), vec![unconfirmed("s1"), unconfirmed("s2")], "b"),
            (Some("b"), vec![unconfirmed("s1"), member("s2", "a", MemberStatus::Left)], "b"),
            (Some("b"), vec![unconfirmed("s1"), alive("s2", "a")], "a"),
            (Some("a"), vec![unconfirmed("s1")], "a"),
            (None, vec![unconfirmed("s1")], "a"),
        ] {
            assert_eq!(client_cluster_id(Some("b"), cached, &members).unwrap(), expected, "{cached:?} {members:?}");
        }
    }

    #[test]
    fn a_client_that_starts_waits_for_its_own_servers() {
        let client = || {
            let mut tracker = ClusterIdTracker::new(None);
            tracker.id = Some("b".to_owned());
            tracker
        };
        let start = Instant::now();
        let [other, own, gone] = [alive("s2", "a"), alive("s1", "b"), member("s1", "b", MemberStatus::Left)];
        let mut waiting = client();
        assert!(waiting.may_miss_own_servers(&[], start), "nobody is there yet");
        assert!(waiting.may_miss_own_servers(std::slice::from_ref(&other), start), "the others came first");
        assert!(waiting.may_miss_own_servers(std::slice::from_ref(&other), start + OWN_SERVER_TIMEOUT / 2));
        assert!(
            !waiting.may_miss_own_servers(std::slice::from_ref(&other), start + OWN_SERVER_TIMEOUT),
            "there are no more"
        );
        let mut joined = client();
        assert!(joined.may_miss_own_servers(std::slice::from_ref(&other), start));
        assert!(!joined.may_miss_own_servers(&[other.clone(), own], start), "of_client() judges");
        assert!(!joined.may_miss_own_servers(&[other.clone(), gone], start), "it has gone before this agent's eyes");
        assert!(!ClusterIdTracker::new(None).may_miss_own_servers(&[other], start), "it knows no cluster");
    }

    #[test]
    fn servers_of_other_clusters_are_hidden() {
        let pool = vec![alive("c1", "b"), alive("s1", "a"), alive("s2", "b"), alive("s3", "b"), alive("s4", "")];
        let visible = |own, status: Option<&RaftStatus>| {
            own_members(own, status, Arc::new(pool.iter().cloned().collect())).to_vec()
        };
        assert_eq!(names(&visible(Some("a"), None)), ["c1", "s1"], "who tells nothing may be of any");
        assert_eq!(names(&visible(Some("x"), None)), ["c1"], "also where nobody else can be asked");
        assert_eq!(visible(None, None), pool);
        let leader = status(&["s1", "s2"], "s1", true);
        assert_eq!(
            names(&visible(Some("a"), Some(&leader))),
            ["c1", "s1", "s2", "s4"],
            "s2 is to take over its leader's"
        );
        let younger = status(&["s2", "s3"], "s2", true);
        assert_eq!(
            names(&visible(Some("b"), Some(&younger))),
            ["c1", "s2", "s3"],
            "who is new is the oldest cluster's"
        );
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
        let directory = tempfile::tempdir().unwrap();
        let stored = || ClusterIdTracker::new(Some(directory.path())).id;
        let id = new_cluster_id();
        let tracker = |id| ClusterIdTracker { id, ..ClusterIdTracker::new(Some(directory.path())) };
        tracker(Some(id.clone())).persist_id(false).await;
        assert_eq!(stored(), Some(id));
        std::fs::write(directory.path().join(FILE), "\u{0}garbage").unwrap();
        assert_eq!(stored(), None);
        tracker(None).persist_id(false).await;
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    }
}
