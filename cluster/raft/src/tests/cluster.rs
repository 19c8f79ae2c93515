//! Several servers in one process, over real sockets: bootstrap, elections, configuration changes, transfers of
//! leadership.

use std::{io, ops::Range};

use futures_util::{FutureExt as _, future::BoxFuture};
use tempfile::TempDir;
use tokio::io::AsyncReadExt as _;
use tokio_util::sync::CancellationToken;
use usher_net::transport::{
    AcceptedConnection,
    handshake::{self, RpcType},
};
use usher_platform::{
    net::{TcpListener, TcpStream},
    tasks::TaskSet,
};
pub(super) use usher_tests::poll::until;

use super::*;

/// Accepts Raft's connections, as the server port of an agent does.
async fn serve(listener: TcpListener, consensus: Consensus, tasks: TaskSet, stop: CancellationToken) {
    while let Ok((stream, _)) = listener.accept().await {
        tasks.spawn_until(&stop, serve_connection(stream, consensus.clone()));
    }
}

async fn serve_connection(stream: TcpStream, consensus: Consensus) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let AcceptedConnection { mut stream, first, .. } = AgentTransport::default().accept(stream).await?;
    let handshake = handshake::receive(&mut [first].as_slice().chain(&mut stream)).await?.unwrap();
    if handshake.target != consensus.raft_id() {
        let reason = format!("this is server {}, not {}", consensus.raft_id(), handshake.target);
        return handshake::reject(&mut stream, &reason).await;
    }
    handshake::accept(&mut stream).await?;
    match handshake.rpc_type {
        RpcType::Snapshot => consensus.receive_snapshot(stream).await,
        _ => consensus.serve_peer(stream, handshake.sender).await,
    }
}

/// Timeout of a write before it is tried again.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// A server with its port.
pub(super) struct Host {
    pub(super) server: Server,
    pub(super) options: Options,
    directory: Option<TempDir>,
    stop: CancellationToken,
    tasks: TaskSet,
}

impl Host {
    pub(super) async fn start(number: usize, on_disk: bool) -> Self {
        let directory = on_disk.then(|| tempfile::tempdir().unwrap());
        let options = Self::options(number, directory.as_ref());
        Self::start_with(options, directory).await
    }

    pub(super) fn options(number: usize, directory: Option<&TempDir>) -> Options {
        Options {
            directory: directory.map(|directory| directory.path().to_owned()),
            address: ([127, 0, 0, 1], 0).into(),
            node_id: format!("00000000-0000-0000-0000-{number:012}").into(),
            node_name: format!("n{number}"),
            // The default: many tests at once leave a server without a CPU for a while.
            tuning: crate::RaftTuning::default(),
            ..Options::for_tests(None)
        }
    }

    pub(super) async fn start_with(mut options: Options, directory: Option<TempDir>) -> Self {
        // A connection of the previous server may still hold the port.
        let deadline = Instant::now() + HOLD;
        let listener = loop {
            match TcpListener::bind(options.address).await {
                Ok(listener) => break listener,
                Err(error) => assert!(Instant::now() < deadline, "{error}"),
            }
            tokio::task::yield_now().await;
        };
        options.address = listener.local_addr().unwrap();
        let server = Server::start_waiting(options.clone()).await.unwrap();
        let (stop, tasks) = (CancellationToken::new(), TaskSet::default());
        tasks.spawn_until(&stop, serve(listener, server.consensus.clone(), tasks.clone(), stop.clone()));
        Self { server, options, directory, stop, tasks }
    }

    /// Stops the server and returns its directory.
    pub(super) async fn stop(self) -> (Options, Option<TempDir>) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
        self.server.consensus.shutdown().await;
        (self.options, self.directory)
    }

    pub(super) fn identity(&self) -> ServerIdentity {
        ServerIdentity {
            raft_id: self.consensus().raft_id(),
            node_id: self.options.node_id.clone(),
            name: self.options.node_name.clone(),
            address: self.options.address.to_string(),
        }
    }

    pub(super) fn consensus(&self) -> &Consensus {
        &self.server.consensus
    }
}

/// A cluster in one process.
pub(super) struct Cluster {
    pub(super) hosts: Vec<Host>,
}

impl Cluster {
    pub(super) async fn found(size: usize, on_disk: bool) -> Self {
        Self::found_with(size, on_disk, |_| ()).await
    }

    /// Bootstraps a cluster with changed options.
    pub(super) async fn found_with(size: usize, on_disk: bool, change: impl Fn(&mut Options)) -> Self {
        let mut hosts = Vec::new();
        for number in 0..size {
            let directory = on_disk.then(|| tempfile::tempdir().unwrap());
            let mut options = Host::options(number, directory.as_ref());
            change(&mut options);
            hosts.push(Host::start_with(options, directory).await);
        }
        let initial_servers: Vec<_> = hosts.iter().map(Host::identity).collect();
        for host in &hosts {
            assert!(host.consensus().is_pristine());
            host.consensus().vote_for_bootstrap(&initial_servers).await.unwrap();
        }
        hosts[0].consensus().bootstrap_cluster(&initial_servers).await.unwrap();
        let cluster = Self { hosts };
        cluster.leader().await;
        cluster
    }

    /// Position of the leader, once all servers know it.
    pub(super) async fn leader(&self) -> usize {
        let mut found = None;
        until("all know one leader", || {
            let leaders: Vec<_> = self.hosts.iter().map(|host| host.consensus().leader()).collect();
            let position = self.hosts.iter().position(|host| host.consensus().status().is_leader);
            found = position.filter(|position| {
                let id = self.hosts[*position].consensus().raft_id();
                leaders.iter().all(|leader| leader.is_some_and(|(leader, _)| leader == id))
            });
            found.is_some()
        })
        .await;
        found.unwrap()
    }

    /// Runs `look` with the leader's position, again if it returns nothing or if there was an election in between: on a busy
    /// machine one may come at any moment.
    pub(super) async fn under_one_leader<T>(&self, look: impl AsyncFn(usize) -> Option<T>) -> T {
        let deadline = Instant::now() + HOLD;
        loop {
            let leader = self.leader().await;
            let term = self.hosts[leader].consensus().status().term;
            let found = look(leader).await;
            if let Some(found) = found
                && self.hosts.iter().all(|host| host.consensus().status().term == term)
            {
                return found;
            }
            assert!(Instant::now() < deadline, "nobody leads for long");
        }
    }

    /// Registers nodes at the leader, with retries.
    pub(super) async fn register(&self, numbers: Range<u64>) {
        for number in numbers {
            let deadline = Instant::now() + HOLD;
            'tries: loop {
                for host in &self.hosts {
                    let tried =
                        tokio::time::timeout(WRITE_TIMEOUT, host.consensus().try_propose(registration(number))).await;
                    match tried.unwrap_or(Err(ClusterError::OutcomeUnknown)) {
                        Ok(applied) => {
                            assert_eq!(applied.outcome, Ok(Vec::new()));
                            break 'tries;
                        }
                        Err(ClusterError::NotLeader(_) | ClusterError::OutcomeUnknown) => {}
                        Err(error) => panic!("{error}"),
                    }
                }
                assert!(
                    Instant::now() < deadline,
                    "nobody takes a write: {:#?}",
                    self.hosts.iter().map(|host| host.consensus().status()).collect::<Vec<_>>()
                );
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        }
    }

    /// Waits until every catalog has exactly these registrations.
    pub(super) async fn all_show(&self, numbers: Range<u64>) {
        let expected: Vec<_> = numbers.collect();
        for host in &self.hosts {
            until("a registration arrives", || host.server.registered() == expected).await;
        }
    }

    pub(super) async fn stop(self) {
        for host in self.hosts {
            host.stop().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn three_servers_agree() {
    for on_disk in [false, true] {
        let cluster = Cluster::found(3, on_disk).await;
        cluster.register(0..50).await;
        cluster.all_show(0..50).await;
        let status = cluster.hosts[1].consensus().status();
        assert_eq!(status.peers.len(), 3);
        assert!(status.peers.iter().all(|peer| peer.voter));
        cluster.stop().await;
    }
}

/// Retries while no quorum responds in time, as an agent does, since the machine may be busy.
async fn read_index(consensus: &Consensus) -> Result<u64, ClusterError> {
    let deadline = Instant::now() + HOLD;
    loop {
        match consensus.read_index(LeaderProof::Quorum).await {
            Err(ClusterError::NotLeader(None)) if Instant::now() < deadline => {}
            answer => return answer,
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_says_who_leads() {
    let cluster = Cluster::found(3, false).await;
    let (leader, answers) = cluster
        .under_one_leader(async |leader| {
            let mut answers = Vec::new();
            for host in &cluster.hosts {
                let consensus = host.consensus();
                let contact = consensus.status().last_contact;
                let written = consensus.try_propose(registration(1)).await;
                // A server that has not heard from the leader for `max_silence` names none.
                if let Err(ClusterError::NotLeader(None) | ClusterError::OutcomeUnknown) = written {
                    return None;
                }
                answers.push((written, read_index(consensus).await, contact));
            }
            Some((leader, answers))
        })
        .await;
    let address: SocketAddr = cluster.hosts[leader].options.address;
    let mut index = 0;
    for (position, (written, read, contact)) in answers.into_iter().enumerate() {
        if position == leader {
            index = read.unwrap();
            assert!(index >= written.unwrap().index);
            assert_eq!(contact, Some(Duration::ZERO));
        } else {
            assert_eq!(written, Err(ClusterError::NotLeader(Some(address))), "server {position}");
            assert_eq!(read, Err(ClusterError::NotLeader(Some(address))), "server {position}");
            assert!(contact.unwrap() < HOLD);
        }
    }
    cluster.all_show(1..2).await;
    let knows_all = |progress: &[PeerProgress]| {
        progress.len() == 2 && progress.iter().all(|peer| peer.matched_index >= index && peer.last_contact.is_some())
    };
    until("only the leader knows the progress of the others", || {
        let known: Vec<_> = cluster.hosts.iter().map(|host| host.consensus().peer_progress()).collect();
        let leaders = known.iter().filter(|progress| knows_all(progress)).count();
        leaders == 1 && known.iter().filter(|progress| progress.is_empty()).count() == 2
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_leads_when_the_leader_stops() {
    let mut cluster = Cluster::found(3, true).await;
    cluster.register(0..20).await;
    let leader = cluster.leader().await;
    let stopped = cluster.hosts.remove(leader).stop().await;
    cluster.register(20..40).await;
    cluster.hosts.push(Host::start_with(stopped.0, stopped.1).await);
    cluster.all_show(0..40).await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_candidate_without_votes_does_not_count_as_the_leader() {
    let mut cluster = Cluster::found(3, false).await;
    let leader = cluster.leader().await;
    let alone = cluster.hosts.remove((leader + 1) % 3);
    cluster.stop().await;
    let consensus = alone.consensus();
    // After the second election, the tasks that follow the state have seen the first.
    for _ in 0..2 {
        let before = consensus.raft.metrics().borrow_watched().current_term;
        consensus.raft.trigger().elect(false).await.unwrap();
        consensus.raft.wait(Some(HOLD)).metrics(|it| it.current_term > before, "an election").await.unwrap();
    }
    assert!(consensus.leadership_changed(false).now_or_never().is_none());
    alone.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_that_have_handed_over_lead_again_when_they_are_needed() {
    let mut cluster = Cluster::found(3, false).await;
    let mut former_leaders = std::collections::BTreeSet::new();
    while former_leaders.len() < 3 {
        let leader = cluster.hosts[cluster.leader().await].consensus();
        former_leaders.insert(leader.raft_id());
        let ids = cluster.hosts.iter().map(|host| host.consensus().raft_id());
        let fresh: Vec<u64> = ids.filter(|id| !former_leaders.contains(id)).collect();
        // The last one has nobody to hand over to, and goes on leading.
        leader.transfer_leadership_to(&fresh).await;
    }
    cluster.register(0..5).await;
    let leader = cluster.leader().await;
    cluster.hosts.remove(leader).stop().await;
    cluster.register(5..10).await;
    cluster.all_show(0..10).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_come_back_after_all_were_stopped() {
    let mut cluster = Cluster::found(3, true).await;
    cluster.register(0..20).await;
    let mut stopped = Vec::new();
    for host in cluster.hosts.drain(..) {
        stopped.push(host.stop().await);
    }
    for (options, directory) in stopped {
        cluster.hosts.push(Host::start_with(options, directory).await);
    }
    cluster.register(20..30).await;
    cluster.all_show(0..30).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_may_come_back_elsewhere() {
    let mut cluster = Cluster::found(3, true).await;
    let leader = cluster.leader().await;
    let moving = (leader + 1) % 3;
    let (mut options, directory) = cluster.hosts.remove(moving).stop().await;
    options.address.set_port(0);
    options.node_name = "moved".to_owned();
    let host = Host::start_with(options, directory).await;
    let identity = host.identity();
    cluster.hosts.push(host);
    until_leader_did(&cluster, |consensus| {
        let identity = identity.clone();
        async move { consensus.update_server(&identity).await }.boxed()
    })
    .await;
    cluster.register(0..10).await;
    cluster.all_show(0..10).await;
    for host in &cluster.hosts {
        let peers = host.consensus().status().peers;
        assert!(peers.iter().any(|peer| peer.node_name == "moved" && peer.address == identity.address));
    }
    cluster.stop().await;
}

/// Runs an operation on the current leader, with retries.
pub(super) async fn until_leader_did(
    cluster: &Cluster,
    operation: impl Fn(Consensus) -> BoxFuture<'static, Result<(), ConfigurationChangeError>>,
) {
    let deadline = Instant::now() + HOLD;
    loop {
        let leader = cluster.hosts.iter().find(|host| host.consensus().status().is_leader);
        if let Some(leader) = leader {
            match operation(leader.consensus().clone()).await {
                Ok(()) => return,
                Err(
                    ConfigurationChangeError::NotLeader
                    | ConfigurationChangeError::TimedOut
                    | ConfigurationChangeError::OutcomeUnknown,
                ) => {}
                // Live followers on a busy machine can take longer than `max_silence` to respond.
                Err(ConfigurationChangeError::WouldLoseQuorum { .. }) => {}
                Err(error) => panic!("{error}"),
            }
        }
        assert!(Instant::now() < deadline, "nobody does it");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_join_and_leave() {
    let mut cluster = Cluster::found(1, true).await;
    cluster.register(0..20).await;
    for number in 1..5 {
        let host = Host::start(number, number % 2 == 0).await;
        let (identity, id) = (host.identity(), host.consensus().raft_id());
        cluster.hosts.push(host);
        until_leader_did(&cluster, |consensus| {
            let identity = identity.clone();
            async move { consensus.add_learner(&identity).await }.boxed()
        })
        .await;
        cluster.all_show(0..20).await;
        until_leader_did(&cluster, |consensus| async move { consensus.promote(id).await }.boxed()).await;
    }
    let first = cluster.hosts[0].consensus();
    assert_eq!(first.status().peers.iter().filter(|peer| peer.voter).count(), 5);
    assert!(!cluster.hosts[4].consensus().is_pristine());

    // The first server, if it leads, transfers leadership before it leaves.
    while cluster.hosts.len() > 1 {
        let leaving = cluster.hosts.remove(0);
        let id = leaving.consensus().raft_id();
        if leaving.consensus().status().is_leader {
            assert!(leaving.consensus().transfer_leadership(HOLD, |_| true).await);
        }
        until_leader_did(&cluster, |consensus| {
            async move {
                match consensus.remove_server(id).await {
                    Err(ConfigurationChangeError::NotFound(_)) => Ok(()),
                    done => done,
                }
            }
            .boxed()
        })
        .await;
        leaving.stop().await;
        let left = cluster.hosts.len() as u64;
        cluster.register(20..25 - left).await;
    }
    let peers = cluster.hosts[0].consensus().status().peers;
    assert_eq!(peers.len(), 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_that_would_lose_the_quorum_is_refused() {
    // The test depends on the first leader: a busy machine should not cause an election.
    let mut cluster = Cluster::found_with(3, false, |options| options.tuning.multiplier = 10).await;
    let leader = cluster.leader().await;
    let consensus = cluster.hosts[leader].consensus().clone();
    assert_eq!(consensus.remove_server(77).await, Err(ConfigurationChangeError::NotFound(77)));
    assert_eq!(consensus.promote(77).await, Err(ConfigurationChangeError::NotFound(77)));
    // The stopped server has a recent response.
    all_are_heard_of(&consensus).await;
    let dead = cluster.hosts.remove((leader + 1) % 3);
    let dead_id = dead.consensus().raft_id();
    dead.stop().await;
    let alive = cluster.hosts.iter().map(|host| host.consensus().raft_id()).find(|id| *id != consensus.raft_id());
    let refusal = consensus.remove_server(alive.unwrap()).await.unwrap_err();
    assert_eq!(refusal, ConfigurationChangeError::WouldLoseQuorum { server: alive.unwrap(), alive: 1, voters: 2 });
    consensus.remove_server(dead_id).await.unwrap();
    cluster.register(0..3).await;
    cluster.stop().await;
}

/// Waits until the leader has had a response from every other server.
async fn all_are_heard_of(consensus: &Consensus) {
    until("everybody is heard of", || consensus.peer_progress().iter().all(|peer| peer.last_contact.is_some())).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time"]
async fn a_change_nobody_agrees_to_is_given_up_and_may_be_tried_again() {
    // The test depends on the first leader: a busy machine should not cause an election.
    let mut cluster = Cluster::found_with(3, true, |options| options.tuning.multiplier = 10).await;
    let leader = cluster.leader().await;
    let leading = cluster.hosts.swap_remove(leader);
    let mut stopped = Vec::new();
    for host in cluster.hosts.drain(..) {
        stopped.push(host.stop().await);
    }
    let joining = Host::start(3, false).await;
    let (identity, id) = (joining.identity(), joining.consensus().raft_id());
    assert_eq!(leading.consensus().add_learner(&identity).await, Err(ConfigurationChangeError::TimedOut));
    cluster.hosts.push(leading);
    for (options, directory) in stopped {
        cluster.hosts.push(Host::start_with(options, directory).await);
    }
    cluster.hosts.push(joining);
    // The restarted servers may have elected a leader whose log lacks the change, so it is repeated until all know the
    // server.
    let knows = |host: &Host| host.consensus().status().peers.iter().any(|peer| peer.raft_id == id);
    let deadline = Instant::now() + HOLD;
    while !cluster.hosts.iter().all(knows) {
        assert!(Instant::now() < deadline, "not all get to know of it");
        until_leader_did(&cluster, |consensus| {
            let identity = identity.clone();
            async move { consensus.add_learner(&identity).await }.boxed()
        })
        .await;
    }
    cluster.stop().await;
}
