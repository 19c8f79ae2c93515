//! Cluster bootstrap: exactly once, by exactly `bootstrap_expect` servers.
//!
//! ```text
//!   gossip shows N servers ─► Identify to each: if one is in a cluster already, wait to be added to it
//!     ─► the first N are the initial servers, those with `bootstrap_expect` first, then by Raft id; the first acts:
//!     ─► VoteForBootstrap to each, itself first: the voter founds with exactly these servers (kept on disk)
//!     ─► all voted ─► its log begins with the configuration of these N; the others are its followers
//! ```
//!
//! A server votes once. Two sets of initial servers that share a server cannot both get its vote, so servers that see
//! different parts of the pool cannot create two clusters. If an initial server is lost permanently before all have
//! voted, the others wait: the log names the file to remove then.
//!
//! A server with `bootstrap_expect` 1 and addresses to join joins them first: its disk may be new while its cluster is
//! alive. It also asks their server ports, since gossip may refuse its name or key, and the servers that gossip has as
//! failed, since a partition makes live ones look so. Without such addresses it bootstraps before gossip runs, and this
//! module has nothing to do.

use std::{future::ready, net::SocketAddr, sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;
use usher_catalog::proposal::ClusterError;
use usher_gossip::membership::{MemberList, MemberStatus};
use usher_net::transport::handshake::{self, Handshake};
use usher_platform::backoff::Backoff;
use usher_raft::{Consensus, ServerIdentity};
use usher_rpc::message::{Identity, RpcRequest, RpcResponse};

use super::replacement;
use crate::{auto_join::JoinTargets, context::NodeContext, exposure::OpenCluster, server_member::ServerMember};

/// How long a server with `bootstrap_expect` 1 waits for its join targets before it bootstraps alone. It does not wait
/// if they refuse the connection.
const ASK_TIME: Duration = Duration::from_secs(10);
/// Time limit for one RPC.
const ANSWER_TIME: Duration = Duration::from_secs(2);
/// Time limit for a vote, which the voter syncs together with its directory.
const VOTE_TIME: Duration = Duration::from_secs(10);
/// Pauses between attempts.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
/// Interval at which an unchanged reason for waiting is logged again.
const TELL_INTERVAL: Duration = Duration::from_secs(30);

/// The bootstrap task of a server.
pub(super) struct Bootstrap {
    pub(super) node: Arc<NodeContext>,
    pub(super) expect: u32,
    pub(super) consensus: Consensus,
    pub(super) members: watch::Receiver<Arc<MemberList>>,
    /// Agents that may know an existing cluster. Joined before a server bootstraps alone.
    pub(super) join_first: JoinFirst,
    pub(super) own: ServerIdentity,
}

/// Agents to join before the bootstrap.
pub(super) struct JoinFirst {
    /// Is cancelled once the pool's task has tried each of them.
    pub(super) first_attempt: CancellationToken,
    /// Port at which they are asked, should they be servers.
    pub(super) server_port: u16,
    pub(super) join_targets: JoinTargets,
}

/// Result of one attempt.
enum BootstrapProgress {
    /// There is a cluster, and this server is in it or will be added. The text is logged.
    Over(&'static str),
    /// No cluster yet, for this reason.
    Waiting(String),
}

const WAITING_TO_BE_ADDED: &str = "there is a cluster already, waiting to be added";
const CLUSTER_EXISTS: BootstrapProgress = BootstrapProgress::Over(WAITING_TO_BE_ADDED);

impl Bootstrap {
    /// Runs until there is a cluster, or until `stop`.
    pub(super) async fn run(mut self, stop: CancellationToken) {
        stop.run_until_cancelled(self.until_over()).await;
    }

    async fn until_over(&mut self) {
        // A server that has exited is missing to the others, so they would not get far enough to say why.
        if self.expect > 1
            && let Err(refusal) = OpenCluster::check(&self.node.options.exposures)
        {
            let refusal = usher_syntax::one_line(&refusal.to_string());
            tracing::warn!(target: "agent.server", "{refusal} Until then it can only join a cluster that exists.");
        }
        if self.expect == 1 {
            let JoinFirst { first_attempt, server_port, join_targets } = &self.join_first;
            tracing::info!(target: "agent.server", "asking {} whether there is a cluster", join_targets.names());
            let joined = tokio::time::timeout(ASK_TIME, first_attempt.cancelled());
            let asked = async {
                self.is_cluster_among(
                    join_targets.with_server_addresses(Vec::new(), *server_port).await.addresses,
                    ASK_TIME,
                )
                .await
            };
            if let (_, Ok(true)) = tokio::join!(joined, tokio::time::timeout(ASK_TIME, asked)) {
                return tracing::info!(target: "agent.server", "{WAITING_TO_BE_ADDED}");
            }
        }
        let mut pauses = PAUSES;
        let mut last_logged = None::<(String, Instant)>;
        while self.consensus.is_pristine() {
            match self.attempt().await {
                BootstrapProgress::Over(message) => {
                    tracing::info!(target: "agent.server", "{message}");
                    return;
                }
                BootstrapProgress::Waiting(reason) => {
                    let now = Instant::now();
                    if last_logged.as_ref().is_none_or(|(text, at)| *text != reason || now - *at >= TELL_INTERVAL) {
                        tracing::info!(target: "agent.server", "no cluster yet: {reason}");
                        last_logged = Some((reason, now));
                    }
                }
            }
            tokio::select! {
                changed = self.members.changed() => {
                    if changed.is_err() { return }
                    pauses.reset();
                }
                () = pauses.wait() => {}
            }
        }
    }

    async fn attempt(&self) -> BootstrapProgress {
        let alone = self.expect == 1;
        let servers = self.servers(MemberStatus::Alive);
        if let Some(other) = servers.iter().find(|server| server.bootstrap && !alone) {
            return BootstrapProgress::Waiting(format!(
                "{} bootstraps one alone, and will add this server",
                other.name
            ));
        }
        if let Some(other) = servers
            .iter()
            .find(|server| !alone && server.bootstrap_expect != 0 && server.bootstrap_expect != self.expect)
        {
            return BootstrapProgress::Waiting(format!(
                "{} expects {} servers, but this one expects {}: all must expect the same number",
                other.name, other.bootstrap_expect, self.expect
            ));
        }
        let expect = self.expect as usize;
        if servers.len() < expect {
            return BootstrapProgress::Waiting(format!("found {} of {expect} expected servers", servers.len()));
        }
        let mut found = Vec::new();
        for server in &servers {
            match self.identify(server).await {
                Ok(identity) if !identity.pristine => return CLUSTER_EXISTS,
                // Only servers that bootstrap alone are candidates; the smallest Raft id among them wins.
                Ok(_) if alone && !server.bootstrap => {}
                Ok(identity) if identity.datacenter == self.node.options.datacenter => found.push(identity.server),
                Ok(_) => {}
                Err(error) => return BootstrapProgress::Waiting(format!("{}: {error}", server.name)),
            }
        }
        if let Some([one, other]) = duplicate_raft_ids(&found) {
            return BootstrapProgress::Waiting(format!(
                "{one} and {other} have the same Raft id, as machines of one image do: stop one of them, remove raft/ \
                 from its data directory and start it again"
            ));
        }
        let failed = self.servers(MemberStatus::Failed).into_iter().map(|server| server.address).collect();
        if alone && self.is_cluster_among(failed, ANSWER_TIME).await {
            return CLUSTER_EXISTS;
        }
        let bootstraps = |found: &ServerIdentity| {
            alone || servers.iter().any(|server| server.node_id == found.node_id && server.bootstrap_expect != 0)
        };
        self.bootstrap_cluster(pick_initial_servers(found, expect, bootstraps)).await
    }

    /// The servers of this datacenter with that status.
    fn servers(&self, status: MemberStatus) -> Vec<ServerMember> {
        let members = self.members.borrow();
        let servers = members.servers().iter().filter_map(ServerMember::of);
        servers.filter(|server| server.status == status && server.datacenter == self.node.options.datacenter).collect()
    }

    /// Whether a server at one of these addresses responds within `time`, and is in a cluster that this one may join.
    async fn is_cluster_among(&self, addresses: Vec<SocketAddr>, time: Duration) -> bool {
        if replacement::stays_apart(&self.node) {
            return false;
        }
        let calls = addresses.into_iter().map(|address| self.is_in_cluster(address, time));
        calls.collect::<FuturesUnordered<_>>().any(ready).await
    }

    /// A server with another gossip key does not tell, so it counts as one that is.
    async fn is_in_cluster(&self, address: SocketAddr, time: Duration) -> bool {
        let dialled = handshake::dial(&self.node.transport, address, Handshake::CALLS, time);
        match tokio::join!(self.identify_within(address, time), dialled) {
            (Ok(RpcResponse::Identity(it)), _) => !it.pristine && it.datacenter == self.node.options.datacenter,
            (_, dialled) => dialled.is_err_and(|error| handshake::is_key_refused(&error)),
        }
    }

    /// Calls again while the server is slow, since a connection has a shorter time limit of its own.
    async fn identify_within(&self, address: SocketAddr, time: Duration) -> Result<RpcResponse, ClusterError> {
        let deadline = Instant::now() + time;
        loop {
            let began = Instant::now();
            let response = self.node.connections.call(address, &RpcRequest::Identify, deadline - began).await;
            if response.is_ok() || began.elapsed() < ANSWER_TIME || Instant::now() >= deadline {
                return response;
            }
        }
    }

    async fn identify(&self, server: &ServerMember) -> Result<Identity, ClusterError> {
        if server.node_id == self.own.node_id {
            return Ok(Identity {
                server: self.own.clone(),
                datacenter: self.node.options.datacenter.clone(),
                pristine: self.consensus.is_pristine(),
                ..Identity::default()
            });
        }
        match self.node.connections.call(server.address, &RpcRequest::Identify, ANSWER_TIME).await? {
            RpcResponse::Identity(identity) => Ok(identity),
            _ => Err(ClusterError::refused("it does not report its identity")),
        }
    }

    async fn bootstrap_cluster(&self, initial_servers: Vec<ServerIdentity>) -> BootstrapProgress {
        if initial_servers.len() < self.expect as usize {
            return BootstrapProgress::Waiting(format!(
                "{} of {} servers have reported their identity",
                initial_servers.len(),
                self.expect
            ));
        }
        let Some(first) = initial_servers.first() else {
            return BootstrapProgress::Waiting("no server has reported its identity".to_owned());
        };
        if let Err(refusal) = self.node.refuse_open_cluster() {
            return BootstrapProgress::Waiting(refusal.to_string());
        }
        if first.raft_id != self.own.raft_id {
            return BootstrapProgress::Waiting(format!("{} will bootstrap the cluster", first.name));
        }
        for server in &initial_servers {
            if let Err(reason) = self.request_vote(server, &initial_servers).await {
                return BootstrapProgress::Waiting(format!("{} does not vote for it: {reason}", server.name));
            }
        }
        let names: Vec<&str> = initial_servers.iter().map(|server| server.name.as_str()).collect();
        let names = names.join(", ");
        match self.consensus.bootstrap_cluster(&initial_servers).await {
            Ok(()) => {
                tracing::info!(target: "agent.server", "bootstrapped the cluster: {names}");
                BootstrapProgress::Over("found expected number of peers, bootstrapping cluster")
            }
            Err(error) => BootstrapProgress::Waiting(error.to_string()),
        }
    }

    async fn request_vote(
        &self,
        server: &ServerIdentity,
        initial_servers: &[ServerIdentity],
    ) -> Result<(), ClusterError> {
        if server.raft_id == self.own.raft_id {
            return self.consensus.vote_for_bootstrap(initial_servers).await.map_err(ClusterError::refused);
        }
        let invalid = |_| ClusterError::refused(format!("its address {:?} is invalid", server.address));
        let address = server.address.parse().map_err(invalid)?;
        let request = RpcRequest::VoteForBootstrap { initial_servers: initial_servers.to_vec() };
        self.node.connections.call(address, &request, VOTE_TIME).await.map(drop)
    }
}

/// Names of two servers with the same Raft id, if there are any.
fn duplicate_raft_ids(found: &[ServerIdentity]) -> Option<[&str; 2]> {
    found.iter().enumerate().find_map(|(position, one)| {
        let other = found.iter().skip(position + 1).find(|other| other.raft_id == one.raft_id && *other != one)?;
        Some([one.name.as_str(), other.name.as_str()])
    })
}

/// The initial servers, the one that acts first. All servers that see the same members choose the same ones.
///
/// A server without `bootstrap_expect` counts and votes, but never acts, so it comes after those that `bootstraps` accepts.
fn pick_initial_servers(
    mut found: Vec<ServerIdentity>,
    expect: usize,
    bootstraps: impl Fn(&ServerIdentity) -> bool,
) -> Vec<ServerIdentity> {
    found.sort_by_key(|server| (!bootstraps(server), server.raft_id));
    found.dedup_by_key(|server| server.raft_id);
    found.truncate(expect);
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn initial_servers_are_the_smallest_ids_in_order() {
        let server = |raft_id| ServerIdentity { raft_id, ..ServerIdentity::default() };
        let ids = |found: Vec<u64>, expect| -> Vec<u64> {
            let picked = pick_initial_servers(found.into_iter().map(server).collect(), expect, |_| true);
            picked.iter().map(|it| it.raft_id).collect()
        };
        assert_eq!(ids(vec![5, 3, 9, 1], 3), [1, 3, 5]);
        assert_eq!(ids(vec![2, 2, 1], 3), [1, 2], "one server that is seen twice is one");
    }

    #[test]
    fn a_server_without_bootstrap_expect_is_never_the_one_that_acts() {
        let found = [1, 2, 3].map(|raft_id| ServerIdentity { raft_id, ..ServerIdentity::default() });
        let picked = pick_initial_servers(found.to_vec(), 2, |server| server.raft_id == 3);
        assert_eq!(picked.iter().map(|it| it.raft_id).collect::<Vec<_>>(), [3, 1]);
    }

    #[test]
    fn servers_with_the_same_raft_id_are_found() {
        let server =
            |raft_id, name: &str| ServerIdentity { raft_id, name: name.to_owned(), ..ServerIdentity::default() };
        let (a, b, c) = (server(1, "a"), server(2, "b"), server(1, "c"));
        assert_eq!(
            duplicate_raft_ids(&[a.clone(), b.clone(), a.clone()]),
            None,
            "one server that is seen twice is one"
        );
        assert_eq!(duplicate_raft_ids(&[a, b, c]), Some(["a", "c"]));
    }
}
