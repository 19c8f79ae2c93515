//! The tasks that last as long as the agent.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use usher_gossip::{
    GossipPool,
    membership::{self, MemberList},
};
use usher_local::{self as local, LocalRegistry, node::OwnNode};
use usher_model::TagKey;
use usher_platform::supervisor::{essential, restarting};
use usher_raft::{Consensus, RaftNode};

use crate::{
    agent::{
        Inner, backups,
        bootstrap::{Bootstrap, JoinFirst},
        freshness, identity,
        pool_join::PoolJoin,
        revisions, self_check,
    },
    auto_join::JoinTargets,
    deposed_leader,
    leader::{self, LeaderContext, reconcile::LocalServer},
    peer_probes,
    role::{AgentRole, ServerRole},
    server_member::ServerMember,
};

/// Random delay of up to this much before a sync with the catalog after a new server has joined.
const COMPARE_WITHIN: Duration = Duration::from_secs(3);

impl Inner {
    /// Starts all of them.
    pub(super) fn start_background_tasks(self: Arc<Self>) {
        if !self.node.options.disable_coordinates {
            self.keep_running("coordinate", |agent| agent.clone().report_coordinate(agent.leaving.clone()));
        }
        let first_join_attempt = self.start_pool_joins();
        if let AgentRole::Server(server) = &self.role {
            self.start_server_tasks(server, first_join_attempt);
        }
        self.keep_running("anti-entropy", |agent| {
            let lan = agent.pools.lan.clone();
            local::run_anti_entropy(
                agent.local.clone(),
                move || lan.members().alive_count(),
                rand::random,
                agent.leaving.clone(),
            )
        });
        self.keep_running("check-sync", |agent| local::run_check_sync(agent.local.clone(), agent.leaving.clone()));
        let state = (self.node.members.clone(), self.local.clone());
        self.node.spawn(restarting("new-servers", state, |(lan, local)| compare_on_new_servers(lan, local)));
        self.keep_running("repair", |agent| local::run_repair(agent.local.clone(), agent.leaving.clone()));
        self.keep_running("draining", |agent| local::run_draining_timer(agent.local.clone(), agent.leaving.clone()));
        self.keep_running("freshness", |agent| freshness::run(agent.clone(), agent.node.members.clone()));
        self.node.spawn(restarting("self-check", self.clone(), self_check::run));
        self.secrets.start_tasks(self.local.clone(), self.pools.events.subscribe(), self.join_targets());
    }

    /// Starts a task that ends by itself when the agent stops, and restarts after a panic.
    fn keep_running<F>(self: &Arc<Self>, name: &'static str, run: impl Fn(Arc<Self>) -> F + Send + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.node.tasks.spawn(restarting(name, self.clone(), run));
    }

    fn start_server_tasks(self: &Arc<Self>, server: &Arc<ServerRole>, first_join_attempt: CancellationToken) {
        let options = &self.node.options;
        let consensus = &server.consensus;
        self.keep_running("coordinates", |agent| async move {
            let Some(server) = agent.role.server() else { return };
            let node = &agent.node;
            let proposer = agent.role.forwarder();
            server.coordinates.run(node.options.coordinate_period, &node.catalog, &proposer, node.stop.clone()).await;
        });
        self.node.spawn(restarting("revisions", (self.clone(), consensus.clone()), |(agent, consensus)| {
            revisions::mark_revisions(agent.node.catalog.clone(), consensus, Arc::new(agent.role.forwarder()))
        }));
        self.node.spawn(restarting("backups", server.clone(), backups::run_schedule));
        let role = server.clone();
        self.keep_running("leader", move |agent| leader::run(agent.leader_context(&role), agent.node.stop.clone()));
        let state = (self.node.members.clone(), consensus.clone());
        self.node.spawn(restarting("live-servers", state, |(lan, consensus)| track_live_servers(lan, consensus)));
        let state = (consensus.clone(), self.pools.lan.clone());
        self.node.spawn(restarting("takeovers", state, |(raft, lan)| deposed_leader::announce_takeovers(raft, lan)));
        let state = (consensus.clone(), self.node.transport.clone());
        self.node.spawn(restarting("peer-probes", state, |(raft, transport)| peer_probes::run(raft, transport)));
        if options.bootstrap_expect > 0 && consensus.is_pristine() {
            let join_targets = self.join_targets();
            let bootstrap = Bootstrap {
                node: self.node.clone(),
                expect: options.bootstrap_expect,
                consensus: consensus.clone(),
                members: self.pools.lan.watch_members(),
                join_first: JoinFirst {
                    first_attempt: first_join_attempt,
                    server_port: options.server_port,
                    join_targets,
                },
                own: identity::own_server(options, &self.node.node_id, consensus.raft_id()),
            };
            self.node.tasks.spawn(essential("bootstrap", bootstrap.run(self.node.stop.clone())));
        }
    }

    fn leader_context(&self, server: &ServerRole) -> LeaderContext {
        let OwnNode { name, datacenter, tagged_addresses, meta, .. } =
            identity::own_node(&self.node.options, &self.node.node_id);
        LeaderContext {
            node: self.node.clone(),
            local_server: LocalServer { name: name.to_string(), datacenter, tagged_addresses, meta },
            consensus: server.consensus.clone(),
            proposer: Arc::new(self.role.forwarder()),
            local: self.local.clone(),
            gossip: self.pools.lan.clone(),
            absent_nodes: Default::default(),
            health_report: server.health_report.clone(),
            renewals: server.renewals.clone(),
            acl_replication: server.acl_replication.clone(),
        }
    }

    /// Agents to join in the datacenter.
    fn join_targets(&self) -> JoinTargets {
        let options = &self.node.options;
        JoinTargets { options: options.lan.retry_join.clone(), own: (options.advertise, options.serf_lan_port).into() }
    }

    /// Starts the task of each pool. Returns a token that is cancelled once the datacenter's has tried its configuration.
    fn start_pool_joins(self: &Arc<Self>) -> CancellationToken {
        let options = &self.node.options;
        if let (Some(wan), Some(port)) = (&self.pools.wan, options.serf_wan_port) {
            let targets =
                JoinTargets { options: options.wan.retry_join.clone(), own: (options.advertise_wan, port).into() };
            let wan = PoolJoin::new(self.clone(), GossipPool::Wan, wan.clone(), targets);
            self.node.tasks.spawn(essential("wan-join", wan.run()));
        }
        let lan = PoolJoin::new(self.clone(), GossipPool::Lan, self.pools.lan.clone(), self.join_targets());
        let first_attempt = lan.first_attempt();
        self.node.tasks.spawn(essential("lan-join", lan.run()));
        first_attempt
    }
}

/// Tells Raft which servers are alive, and their addresses, which may have changed since the last configuration.
async fn track_live_servers(mut lan: watch::Receiver<Arc<MemberList>>, consensus: Consensus) {
    loop {
        let members = lan.borrow_and_update().clone();
        let servers = members.servers().iter().filter_map(ServerMember::of).filter(ServerMember::is_alive);
        let live = servers
            .map(|it| RaftNode { node_id: it.node_id, name: it.name, address: it.address.to_string() })
            .collect();
        consensus.set_live_servers(live);
        if lan.changed().await.is_err() {
            return;
        }
    }
}

/// Requests a full sync of this agent's registrations when it meets the first server, and when more join. This repairs
/// changes made while no server was reachable, without waiting for the next regular sync.
async fn compare_on_new_servers(mut lan: watch::Receiver<Arc<MemberList>>, local: Arc<LocalRegistry>) {
    let mut known = BTreeSet::new();
    loop {
        // A server that was wiped is a new one at the old address, and may have bootstrapped another cluster.
        let servers: BTreeSet<(String, SocketAddr, Option<String>)> = lan
            .borrow_and_update()
            .servers()
            .iter()
            .filter(|member| member.status == membership::MemberStatus::Alive)
            .map(|member| {
                let cluster = member.tags.get(TagKey::Cluster).map(str::to_owned);
                (member.name.clone(), SocketAddr::new(member.address, member.port), cluster)
            })
            .collect();
        let has_new = servers.difference(&known).next().is_some();
        if has_new && !known.is_empty() {
            // All agents see a new server at the same time: spread the load.
            tokio::time::sleep(COMPARE_WITHIN.mul_f64(rand::random::<f64>())).await;
        }
        if has_new {
            local.request_full_sync();
        }
        known = servers;
        if lan.changed().await.is_err() {
            return;
        }
    }
}
