//! Cluster id: tells apart two clusters whose members share one gossip pool. That happens when a server bootstraps a
//! second cluster beside a living one, or when two pools are joined.
//!
//! ```text
//!   the leader creates an id ─► gossip tag ─► the other servers of its Raft configuration adopt and store it
//!                                   └─► client agents use only servers of the cluster they know
//! ```
//!
//! Raft does not depend on the id. It is neither in the log nor in snapshots, so it cannot travel from one cluster into
//! another. Client agents use servers of versions without ids only while no server of their own cluster is alive.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::{sync::watch, time::Instant};
use uuid::{Builder, Uuid};

use usher_gossip::{
    Gossip,
    membership::{Member, MemberList, MemberStatus},
};
use usher_raft::{Consensus, RaftStatus};
use usher_runtime::datadir::write_atomically;

/// Gossip tag that carries the cluster id.
pub(super) const CLUSTER_TAG: &str = "cluster";
/// File in the data directory that keeps the id.
const FILE: &str = "cluster-id";
/// Interval at which a server checks who leads.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Members appear one by one after a start. Once servers are there, a client agent waits this long for one of its own
/// cluster.
const PATIENCE: Duration = Duration::from_secs(10);
/// Interval at which the presence of another cluster is logged again.
const TELL_INTERVAL: Duration = Duration::from_secs(600);

/// Tracks the cluster this agent belongs to, and hides servers of other clusters from it.
pub(super) struct ClusterIdTracker {
    /// File of the id; `None` keeps it in memory.
    path: Option<PathBuf>,
    id: Option<String>,
    /// The agent's other gossip tags.
    tags: BTreeMap<String, String>,
    /// The last log message about other clusters: their ids, whether a server of this agent's own cluster was alive,
    /// and when.
    last_report: Option<(BTreeSet<String>, bool, Instant)>,
    /// Until when a client agent keeps its cluster id although no server of that cluster is a member. Set when the
    /// first server of any cluster appears; ends at once when one of its own cluster does.
    grace_until: Option<Instant>,
}

impl ClusterIdTracker {
    /// Reads the stored id, unless this is a server whose Raft log is new (`is_new`). A damaged file is ignored: the id
    /// is learned again.
    pub(super) fn new(data_dir: Option<&Path>, tags: BTreeMap<String, String>, is_new: bool) -> Self {
        let path = data_dir.map(|path| path.join(FILE));
        let stored = path.as_ref().filter(|_| !is_new).and_then(|path| std::fs::read_to_string(path).ok());
        let id = stored.and_then(|text| Uuid::try_parse(text.trim()).ok()).map(|id| id.to_string());
        Self { path, id, tags, last_report: None, grace_until: None }
    }

    /// All gossip tags of this agent, with the cluster id.
    pub(super) fn tags(&self) -> BTreeMap<String, String> {
        let id = self.id.clone().map(|id| (CLUSTER_TAG.to_owned(), id));
        self.tags.clone().into_iter().chain(id).collect()
    }

    /// Publishes the gossip members without servers of other clusters, until the future is dropped. Servers pass their
    /// `consensus`. Calls `on_other_cluster` when this agent goes over to another cluster, before its members are
    /// published.
    pub(super) async fn run(
        mut self,
        gossip: Gossip,
        consensus: Option<Consensus>,
        published: watch::Sender<Arc<MemberList>>,
        on_other_cluster: impl Fn() + Send,
    ) {
        metrics::gauge!(GAUGE).set(0.0);
        let mut members = gossip.watch_members();
        let mut is_leader = false;
        loop {
            let current = members.borrow_and_update().clone();
            let status = consensus.as_ref().map(Consensus::status);
            let id = match (&consensus, &status) {
                (Some(consensus), _) if consensus.is_pristine() => None,
                (_, Some(status)) => server_cluster_id(self.id.as_deref(), status, current.servers()),
                (_, None) if self.may_miss_own_servers(current.servers(), Instant::now()) => self.id.clone(),
                (_, None) => client_cluster_id(self.id.as_deref(), current.servers()),
            };
            if id != self.id {
                let is_other = self.id.is_some() && id.is_some();
                #[cfg(test)]
                let is_other = is_other && !usher_runtime::simulation::Bug::FormerIndexes.is_reintroduced();
                self.persist_id(id).await;
                if is_other {
                    on_other_cluster();
                }
                gossip.set_tags(self.tags());
            }
            self.report_other_clusters(current.servers(), Instant::now());
            let visible = own_members(self.id.as_deref(), status.as_ref(), current);
            published.send_if_modified(|before| {
                let differs = !Arc::ptr_eq(before, &visible) && *before != visible;
                *before = visible;
                differs
            });
            let pause = if consensus.is_some() { LOOK_INTERVAL } else { TELL_INTERVAL };
            let leadership = async {
                match &consensus {
                    Some(consensus) => consensus.leadership_changed(is_leader).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                changed = members.changed() => if changed.is_err() { return },
                now = leadership => is_leader = now,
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
        now < *self.grace_until.get_or_insert(now + PATIENCE)
    }

    /// Changes the id, and writes it to disk.
    async fn persist_id(&mut self, id: Option<String>) {
        if let (Some(before), Some(now)) = (&self.id, &id) {
            tracing::warn!(
                target: "agent",
                "This agent has changed to cluster {now}, because no server of cluster {before} is a member any more"
            );
        }
        self.id = id;
        let (Some(path), id) = (self.path.clone(), self.id.clone()) else { return };
        let result = usher_runtime::blocking::run(move || match id {
            Some(id) => write_atomically(&path, id.as_bytes()),
            None if path.exists() => std::fs::remove_file(&path),
            None => Ok(()),
        });
        if let Err(error) = result.await.and_then(|result| result) {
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
        for (id, servers) in others {
            tracing::warn!(
                target: "agent",
                "There is another cluster among the members: this agent belongs to {}, but {} to {id}. Their catalogs \
                 are separate. To add such a server to this cluster, stop it, remove its data directory and start it \
                 again. If these servers are gone for good, make them leave (`usher force-leave`): until then new \
                 servers join the older cluster",
                own.unwrap_or("none yet"),
                servers.join(", ")
            );
        }
        if let Some(own) = own.filter(|_| !is_own_alive) {
            let lost: Vec<&str> =
                members.iter().filter(|it| cluster_of(it) == Some(own)).map(|it| it.name.as_str()).collect();
            tracing::warn!(
                target: "agent",
                "No server of this agent's cluster {own} is alive. If they are gone for good, make them leave (`usher \
                 force-leave`), and this agent changes to the other one: {}",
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
    member.tags.get(CLUSTER_TAG).filter(|id| member.is_server() && !id.is_empty())
}

fn is_alive(member: &Member) -> bool {
    member.status == MemberStatus::Alive
}

fn has_left(member: &Member) -> bool {
    member.status == MemberStatus::Left
}

/// Cluster id of a server that is in a cluster: its leader's. A leader without an id takes that of another server in
/// its configuration, else creates one.
fn server_cluster_id(known: Option<&str>, status: &RaftStatus, members: &[Member]) -> Option<String> {
    let cluster_id_of = |node: &str| members.iter().find(|it| it.id().eq_ignore_ascii_case(node)).and_then(cluster_of);
    let mut others = status.peers.iter().filter(|peer| !(peer.leader && status.is_leader));
    let id = match status.is_leader {
        true => known.or_else(|| others.find_map(|peer| cluster_id_of(&peer.node_id))),
        false => others.find(|peer| peer.leader).and_then(|leader| cluster_id_of(&leader.node_id)).or(known),
    };
    id.map(str::to_owned).or_else(|| status.is_leader.then(new_cluster_id))
}

/// Cluster id of a client agent: the known one while a server of that cluster may be a member, alive or failed; else
/// the oldest.
fn client_cluster_id(known: Option<&str>, members: &[Member]) -> Option<String> {
    let servers = || members.iter().filter(|it| it.is_server() && !has_left(it));
    if known.is_some() && servers().any(|it| cluster_of(it).is_none_or(|id| Some(id) == known)) {
        return known.map(str::to_owned);
    }
    servers().filter(|it| is_alive(it)).filter_map(cluster_of).min().or(known).map(str::to_owned)
}

/// A UUIDv7, so that ids sort by age.
fn new_cluster_id() -> String {
    let now = usher_runtime::clock::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let now = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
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
/// tag runs a version without ids, or it is new and will be added to the oldest cluster, even while that cannot be
/// reached: it may come back. On a client agent servers without a tag stay only while no server of its own cluster is
/// alive.
fn own_members(own: Option<&str>, status: Option<&RaftStatus>, members: Arc<MemberList>) -> Arc<MemberList> {
    let Some(own) = own else { return members };
    #[cfg(test)]
    if usher_runtime::simulation::Bug::AnyCluster.is_reintroduced() {
        return members;
    }
    let servers = members.servers();
    let is_own_alive = servers.iter().any(|it| is_alive(it) && cluster_of(it) == Some(own));
    let is_oldest = servers.iter().filter(|it| !has_left(it)).filter_map(cluster_of).all(|id| id >= own);
    let belongs = |member: &Member| match (cluster_of(member), status) {
        (id, Some(status)) => {
            id == Some(own)
                || id.is_none() && (is_oldest || !member.is_server())
                || status.peers.iter().any(|peer| peer.node_id.eq_ignore_ascii_case(member.id()))
        }
        (Some(id), None) => id == own,
        (None, None) => !is_own_alive || !member.is_server(),
    };
    if servers.iter().all(belongs) {
        return members;
    }
    Arc::new(members.iter().filter(|member| belongs(member)).cloned().collect())
}

#[cfg(test)]
#[path = "cluster_id_tests.rs"]
mod tests;
