//! The tasks that last as long as the agent.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};

use tokio::sync::watch;

use crate::{
    agent::{
        AgentRole, Inner, Options, ServerRole,
        auto_join::JoinTargets,
        bootstrap::{Bootstrap, JoinFirst},
        cluster_id::CLUSTER_TAG,
        freshness, identity,
        retry_join::RetryJoinTask,
        revisions,
    },
    leader::{self, LeaderContext, reconcile::LocalServer, server_member::ServerMember},
};
use usher_gossip::{
    Gossip,
    membership::{self, MemberList},
};
use usher_local::{self as local, LocalRegistry, Proposer, node::OwnNode};
use usher_raft::{Consensus, RaftNode};

/// Random delay of up to this much before a sync with the catalog after a new server has joined.
const COMPARE_WITHIN: Duration = Duration::from_secs(3);

/// Interval at which a server retries to join the WAN pool with servers of its datacenter.
const FLOOD_JOIN_INTERVAL: Duration = Duration::from_secs(30);

impl Inner {
    /// Starts all of them. `members` are those of this agent's cluster.
    pub(super) fn start_background_tasks(
        self: Arc<Self>,
        members: watch::Receiver<Arc<MemberList>>,
        proposer: Arc<dyn Proposer>,
    ) {
        if !self.options.disable_coordinates {
            self.tasks.spawn(self.clone().report_coordinate(self.leaving.clone()));
        }
        if let AgentRole::Server(server) = &self.role {
            self.start_server_tasks(server, &members, proposer);
        }
        if let Some(wan) = &self.wan {
            let joining = flood_join(self.lan.watch_members(), wan.clone());
            self.tasks.spawn_until(&self.stop, joining);
        }
        let lan = self.lan.clone();
        let (size, random) = (move || lan.members().len(), || rand::random::<f64>());
        self.tasks.spawn(local::run_anti_entropy(self.local.clone(), size, random, self.leaving.clone()));
        self.tasks.spawn(local::run_check_sync(self.local.clone(), self.leaving.clone()));
        let compare = compare_on_new_servers(members.clone(), self.local.clone());
        self.tasks.spawn_until(&self.stop, compare);
        self.tasks.spawn(local::run_repair(self.local.clone(), self.leaving.clone()));
        self.tasks.spawn(freshness::run(self.clone(), members.clone()));
        self.retry_joins(members);
    }

    fn start_server_tasks(
        self: &Arc<Self>,
        server: &ServerRole,
        members: &watch::Receiver<Arc<MemberList>>,
        proposer: Arc<dyn Proposer>,
    ) {
        let (options, consensus) = (&self.options, &server.consensus);
        let (inner, coordinate_proposer, stop) = (self.clone(), proposer.clone(), self.stop.clone());
        self.tasks.spawn(async move {
            let period = inner.options.coordinate_period;
            inner.coordinates.run(period, &inner.catalog, &*coordinate_proposer, stop).await;
        });
        let revisions = revisions::mark_revisions(self.catalog.clone(), consensus.clone(), proposer.clone());
        self.tasks.spawn_until(&self.stop, revisions);
        self.tasks.spawn(leader::run(self.leader_context(consensus, members, proposer), self.stop.clone()));
        let server_tracking = track_live_servers(members.clone(), consensus.clone());
        self.tasks.spawn_until(&self.stop, server_tracking);
        if options.bootstrap_expect > 0 && consensus.is_pristine() {
            let join_targets = self.join_targets();
            let bootstrap = Bootstrap {
                expect: options.bootstrap_expect,
                consensus: consensus.clone(),
                connections: self.connections.clone(),
                members: self.lan.watch_members(),
                join_first: JoinFirst { gossip: self.lan.clone(), port: options.serf_lan_port, join_targets },
                own: identity::own_server(options, &self.node_id, consensus.raft_id()),
                datacenter: options.datacenter.clone(),
            };
            self.tasks.spawn(bootstrap.run(self.stop.clone()));
        }
    }

    fn leader_context(
        &self,
        consensus: &Consensus,
        members: &watch::Receiver<Arc<MemberList>>,
        proposer: Arc<dyn Proposer>,
    ) -> LeaderContext {
        let options = &self.options;
        let OwnNode { name, datacenter, tagged_addresses, meta, .. } = identity::own_node(options, &self.node_id);
        LeaderContext {
            local_server: LocalServer { name, datacenter, tagged_addresses, meta },
            consensus: consensus.clone(),
            catalog: self.catalog.clone(),
            proposer,
            local: self.local.clone(),
            members: members.clone(),
            connections: self.connections.clone(),
            autopilot: options.autopilot.clone(),
            gossip: self.lan.clone(),
            hold_back: options.hold_back,
            reconnect_timeout: options.reconnect_timeout,
            health_report: self.health_report.clone(),
            renewals: self.renewals.clone(),
            acl: options.acl.clone(),
            dnssec: options.dnssec,
            acl_resolver: self.acl_resolver.clone(),
            acl_replication: self.acl_replication.clone(),
        }
    }

    /// Agents to join in the datacenter.
    fn join_targets(&self) -> JoinTargets {
        let Options { retry_join, retry_join_providers, advertise, .. } = &self.options;
        JoinTargets { addresses: retry_join.clone(), providers: retry_join_providers.clone(), own: *advertise }
    }

    /// Servers to join in the pool between datacenters.
    fn join_targets_wan(&self) -> JoinTargets {
        let Options { retry_join_wan, retry_join_wan_providers, advertise_wan, .. } = &self.options;
        JoinTargets {
            addresses: retry_join_wan.clone(),
            providers: retry_join_wan_providers.clone(),
            own: *advertise_wan,
        }
    }

    /// Starts the retry-join tasks.
    fn retry_joins(self: Arc<Self>, members: watch::Receiver<Arc<MemberList>>) {
        let options = &self.options;
        let join_targets = self.join_targets();
        if !join_targets.is_empty() {
            let retry = RetryJoinTask {
                gossip: self.lan.clone(),
                port: options.serf_lan_port,
                join_targets,
                interval: options.retry_interval,
                max: options.retry_max,
                pool: "LAN",
            };
            let inner = self.clone();
            self.tasks.spawn(async move {
                inner.join_or_fail(&retry).await;
                let rejoin = retry.rejoin_lost_servers(&inner.options.node_name, members);
                inner.leaving.run_until_cancelled(rejoin).await;
            });
        }
        if let (Some(wan), Some(port)) = (&self.wan, options.serf_wan_port)
            && let join_targets = self.join_targets_wan()
            && !join_targets.is_empty()
        {
            let retry = RetryJoinTask {
                gossip: wan.clone(),
                port,
                join_targets,
                interval: options.retry_interval_wan,
                max: options.retry_max_wan,
                pool: "WAN",
            };
            let inner = self.clone();
            self.tasks.spawn(async move { inner.join_or_fail(&retry).await });
        }
    }

    /// Joins a pool. Ends the agent if that uses up its attempts.
    async fn join_or_fail(&self, retry: &RetryJoinTask) {
        if let Err(reason) = retry.run(self.stop.clone()).await {
            self.failure.send_if_modified(|first| {
                let is_first = first.is_none();
                first.get_or_insert(reason);
                is_first
            });
        }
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
                let cluster = member.tags.get(CLUSTER_TAG).map(str::to_owned);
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

/// Joins the servers of the own datacenter in the WAN pool, so that one configured WAN address is enough for all of
/// them.
async fn flood_join(mut lan: watch::Receiver<Arc<MemberList>>, wan: Gossip) {
    loop {
        let known = wan.members();
        let unknown: Vec<SocketAddr> = lan
            .borrow_and_update()
            .servers()
            .iter()
            .filter(|member| member.status == membership::MemberStatus::Alive)
            .filter_map(|member| {
                let dc = member.tags.get("dc")?;
                let wan_name = format!("{}.{dc}", member.name);
                let port = member.tags.get("wan_join_port")?.parse().ok()?;
                let is_known =
                    known.iter().any(|it| it.name == wan_name && it.status == membership::MemberStatus::Alive);
                (!is_known).then_some(SocketAddr::new(member.address, port))
            })
            .collect();
        for address in unknown {
            if let Err(error) = wan.join(address).await {
                tracing::debug!(target: "agent.server", %error, "cannot join a server in the WAN pool yet, retrying");
            }
        }
        // Addresses that failed are tried again after the interval.
        if let Ok(Err(_)) = tokio::time::timeout(FLOOD_JOIN_INTERVAL, lan.changed()).await {
            return;
        }
    }
}
