//! The gossip pools of an agent: that of its datacenter, and, on a server, the one between datacenters.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use tokio::sync::watch;
use usher_catalog::Catalog;
use usher_gossip::{
    Gossip, Keyring, LeaveGuard, NameRegistry, PoolAdmission, SecurityReporter,
    membership::{MemberList, MemberTags},
};
use usher_local::LocalRegistry;
use usher_model::TagKey;
use usher_net::transport::key_proof::ProofKeys;
use usher_platform::supervisor;
use usher_raft::Consensus;

use crate::{
    agent::{
        AgentStartError, Options,
        acceptance::ClusterAcceptance,
        cluster_id::{ClusterIdTracker, cluster_tags},
        events::EventService,
        identity,
        key_gate::PortKeyring,
        listen::PoolSockets,
        server_approval::ServerApproval,
    },
    context::NodeContext,
    role::AgentRole,
    secure::member_security,
};

/// The gossip key rings of both pools.
pub(super) struct PoolKeyrings {
    pub(super) lan: Arc<Keyring>,
    wan: Arc<Keyring>,
}

impl PoolKeyrings {
    pub(super) fn load(options: &Options) -> Result<Self, AgentStartError> {
        let file = |name: &str| serf_file(options, name).filter(|_| !options.disable_keyring_file);
        let key = options.encrypt.as_deref();
        Ok(Self {
            lan: Arc::new(Keyring::load(key, file("local.keyring"))?),
            wan: Arc::new(Keyring::load(
                options.encrypt_wan.as_deref().or(key).filter(|_| options.server),
                file("remote.keyring").filter(|_| options.server),
            )?),
        })
    }

    pub(super) fn proof_keys(&self, options: &Options) -> ProofKeys {
        ProofKeys {
            lan: Arc::new(PortKeyring(self.lan.clone())),
            wan: Arc::new(PortKeyring(self.wan.clone())),
            advertised: [options.advertise, options.advertise_wan].map(|ip| SocketAddr::new(ip, options.server_port)),
        }
    }

    /// Whether a server needs a key from the members of both pools.
    pub(super) fn are_required(&self, options: &Options) -> bool {
        let has_keys = self.lan.is_encrypting() && (self.wan.is_encrypting() || options.serf_wan_port.is_none());
        has_keys && options.lan.gossip.encryption_policy.verify_incoming
    }
}

/// Starts both pools, which makes the agent visible to others. The members of the datacenter's pool are published,
/// except servers of other clusters.
pub(super) fn start(
    node: &NodeContext,
    keyrings: &PoolKeyrings,
    (lan, wan): (PoolSockets, Option<PoolSockets>),
    role: &AgentRole,
    local: &Arc<LocalRegistry>,
    approval: &Arc<ServerApproval>,
    published: watch::Sender<Arc<MemberList>>,
) -> (Gossip, Option<Gossip>, Arc<EventService>) {
    let NodeContext { options, node_id, tasks, stop, .. } = node;
    let consensus = role.consensus().cloned();
    let cluster_id = ClusterIdTracker::new(options.data_dir.as_deref());
    node.cluster_id.send_replace(cluster_id.id());
    let mut tags = announce_key(identity::lan_tags(options, node_id), &keyrings.lan);
    for (key, value) in cluster_tags(node) {
        tags.set(key, value.as_deref());
    }
    let lan = start_lan(node, keyrings, tags, consensus.clone(), approval, lan);
    let events = EventService::start(role.node().clone(), approval.clone(), lan.clone());
    let wan = wan.map(|sockets| start_wan(node, keyrings, approval, sockets));
    if let Some(wan) = &wan {
        tasks.spawn_until(stop, supervisor::essential("wan-servers", node.router.clone().track_wan_pool(wan.clone())));
    }
    published.send_replace(lan.members());
    let acceptance = role.client().map(|client| ClusterAcceptance { client: client.clone(), local: local.clone() });
    tasks.spawn_until(
        stop,
        supervisor::essential(
            "cluster-id",
            cluster_id.run(role.node().clone(), lan.clone(), consensus, acceptance, published),
        ),
    );
    (lan, wan, events)
}

fn announce_key(mut tags: MemberTags, keyring: &Keyring) -> MemberTags {
    tags.set(TagKey::KeyProof, keyring.is_encrypting().then_some("1"));
    tags
}

fn serf_file(options: &Options, name: &str) -> Option<PathBuf> {
    options.data_dir.as_deref().map(|path: &Path| path.join("serf").join(name))
}

/// The owners of member names. With access control a server finds them in its catalog, where only a token that may
/// write a node gives its name to another agent.
fn member_names(options: &Options, catalog: &Arc<Catalog>) -> NameRegistry {
    if !options.server || !options.acl.settings.enabled {
        return NameRegistry::default();
    }
    let catalog = catalog.clone();
    NameRegistry::new(move |name| {
        let state = catalog.load();
        let entry = state.stored_node(name)?;
        entry.host_check().map(|_| entry.node.id.clone())
    })
}

fn lan_admission(options: &Options, consensus: Option<Consensus>) -> PoolAdmission {
    let is_own_server =
        move |node_id: &str| consensus.iter().flat_map(|it| it.status().peers).any(|peer| peer.node_id == node_id);
    PoolAdmission { join_entries: options.lan.retry_join.entries(), is_own_server: Some(Arc::new(is_own_server)) }
}

fn start_lan(
    node: &NodeContext,
    keyrings: &PoolKeyrings,
    tags: MemberTags,
    consensus: Option<Consensus>,
    approval: &Arc<ServerApproval>,
    sockets: PoolSockets,
) -> Gossip {
    let options = &node.options;
    let pool = usher_gossip::Options {
        pool: usher_gossip::GossipPool::Lan,
        cluster: options.datacenter.clone(),
        name: options.node_name.clone(),
        node_id: node.node_id.to_string(),
        advertise: SocketAddr::new(options.advertise, options.serf_lan_port),
        tags,
        admission: lan_admission(options, consensus),
        settings: options.lan.gossip.clone(),
        keyring: keyrings.lan.clone(),
        snapshot: serf_file(options, "local.snapshot"),
        names: member_names(options, &node.catalog),
        leave_guard: approval.leave_guard(),
        keyring_guard: approval.keyring_guard(),
        security: member_security::reporter(node, keyrings.lan.clone()),
    };
    Gossip::start(pool, sockets.udp, sockets.tcp, &node.tasks.on(&options.gossip_threads), node.stop.clone())
}

fn start_wan(
    node: &NodeContext,
    keyrings: &PoolKeyrings,
    approval: &Arc<ServerApproval>,
    sockets: PoolSockets,
) -> Gossip {
    let options = &node.options;
    let name = format!("{}.{}", options.node_name, options.datacenter);
    let pool = usher_gossip::Options {
        pool: usher_gossip::GossipPool::Wan,
        cluster: String::new(),
        name: name.clone(),
        node_id: node.node_id.to_string(),
        advertise: SocketAddr::new(options.advertise_wan, options.serf_wan_port.unwrap_or_default()),
        tags: announce_key(identity::wan_tags(options, &node.node_id), &keyrings.wan),
        admission: PoolAdmission { join_entries: options.wan.retry_join.entries(), is_own_server: None },
        settings: options.wan.gossip.clone(),
        keyring: keyrings.wan.clone(),
        snapshot: serf_file(options, "remote.snapshot"),
        names: NameRegistry::default(),
        leave_guard: LeaveGuard::default(),
        keyring_guard: approval.wan_keyring_guard(name),
        security: SecurityReporter::default(),
    };
    Gossip::start(pool, sockets.udp, sockets.tcp, &node.tasks.on(&options.gossip_threads), node.stop.clone())
}
