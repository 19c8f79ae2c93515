//! Puts an agent together, in an order in which each part can rely on those before it.
//!
//! ```text
//!   data directory ─► ports ─► gossip keys ─► Raft (servers) ─► local registrations ─► gossip ─► joining ─► RPC
//! ```
//!
//! Everything that can refuse to start comes before the agent is visible to others.
//!
//! - `role`: the parts of a server or of a client agent. `pools`: gossip.
//! - `catalog_readiness`, `acl_agreement`: decide when a server may serve reads.
//! - `background`: the tasks that last as long as the agent.

mod acl_agreement;
mod background;
mod catalog_readiness;
mod pools;
mod role;

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::sync::watch;
use usher_catalog::authz::{AclResolver, AclSettings};
use usher_local::{
    self as local, LocalRegistry,
    health::{HealthChecks, ResultStorage},
    validate::{ScriptPolicy, is_dns_label},
};
use usher_platform::{
    datadir::{DataDir, DataDirError},
    supervisor,
};
use uuid::Uuid;

use self::pools::PoolKeyrings;
use super::{
    Agent, AgentStartError, GossipPools, Inner, Options, Registrations, ServerPort, crash_loop, identity,
    listen::AgentSockets, own_tokens, query_reporting::QueryReporting, rollout::RolloutGate,
    server_approval::ServerApproval,
};
use crate::{
    context::NodeContext,
    exposure::Exposure,
    role::{AgentRole, ServerRole},
    secure::{AgentSecrets, SecureDirectory, own_secrets::OwnSecrets},
};

pub(super) async fn start(mut options: Options) -> Result<(Agent, ServerPort), AgentStartError> {
    take_over_consul_dir(&mut options)?;
    let (data_dir, node_id) = open_data_dir(&options)?;
    let AgentSockets { server, lan, wan } = AgentSockets::bind(&mut options).await?;
    warn_of_names(&options);
    let keyrings = PoolKeyrings::load(&options)?;
    if keyrings.are_required(&options) {
        options.exposures.retain(|exposure| *exposure != Exposure::Gossip);
    }
    let acl_resolver = new_acl_resolver(&options);
    // Gossip starts last, as it makes this agent reachable. Parts that need the members follow a channel, empty until
    // then.
    let (published_members, members) = watch::channel(Arc::default());
    let keys = keyrings.proof_keys(&options);
    let node = NodeContext::new(options, node_id.into(), acl_resolver, members, keys);
    if let Some(own) = OwnSecrets::of(&node) {
        let replaced = own.with_directory(SecureDirectory::replaced_tokens).await?;
        node.acl_resolver.update_agent_tokens(|tokens| tokens.replaced.clone_from(&replaced));
        // Scripts read the join strings as soon as the agent answers.
        own.write_gossip_key(keyrings.lan.primary_key().unwrap_or_default()).await?;
    }
    own_tokens::recall(&node).await?;
    let role = role::start(node.clone()).await?;
    let local = match load_local(&role).await {
        Ok(local) => local,
        Err(error) => {
            node.stop.cancel();
            if let Some(consensus) = role.consensus() {
                consensus.shutdown().await;
            }
            return Err(error);
        }
    };
    let approval = Arc::new(ServerApproval::new(&role));
    let (lan, wan, events) = pools::start(&node, &keyrings, (lan, wan), &role, &local, &approval, published_members);

    if let Some(history) = role.server().and_then(ServerRole::history).cloned() {
        node.spawn(supervisor::essential("history", history.record_changes(node.catalog.clone())));
    }
    let checks = node.options.health.clone();
    let Options { data_dir: data_path, restart_grace, boot_id, .. } = &node.options;
    let storage = data_path.clone().map(|data_dir| ResultStorage {
        data_dir,
        restart_grace: *restart_grace,
        boot_id: boot_id.clone(),
    });
    let health = HealthChecks::start(local.clone(), checks, storage, &node.tasks, node.stop.clone()).await;
    crash_loop::record_start(&node).await;
    let inner = Arc::new(Inner {
        leaving: node.stop.child_token(),
        stop_promise: OnceLock::new(),
        rollout_gate: RolloutGate::new(&node.options),
        configured_tokens: Arc::new(node.options.acl.agent_tokens.clone().into()),
        secrets: AgentSecrets::new(role.clone(), lan.clone(), wan.clone()),
        pools: GossipPools { node: node.clone(), lan, wan, approval, events },
        registrations: Registrations { local: local.clone(), health },
        node,
        data_dir: Mutex::new(data_dir),
        local,
        role,
        query_reporting: QueryReporting::default(),
    });
    inner.clone().start_background_tasks();
    Ok((Agent { inner: inner.clone() }, ServerPort { agent: inner, listener: server }))
}

fn new_acl_resolver(options: &Options) -> Arc<AclResolver> {
    let (datacenter, node) = (options.datacenter.clone(), options.node_name.clone());
    let settings = AclSettings { datacenter, node, ..options.acl.settings.clone() };
    Arc::new(AclResolver::new(settings, options.acl.agent_tokens.clone()))
}

/// Imports a data directory of Consul's, and uses the directory with the imported data instead.
fn take_over_consul_dir(options: &mut Options) -> Result<(), DataDirError> {
    if let Some(path) = &options.data_dir {
        let resolved = usher_archive::resolve_data_dir(path, options.server)?;
        let tokens_dir = &mut options.acl.tokens_dir;
        if tokens_dir.as_ref() == Some(path) {
            *tokens_dir = Some(resolved.clone());
        }
        options.data_dir = Some(resolved);
    }
    Ok(())
}

/// Opens the data directory, if there is one. Returns it with the node id.
fn open_data_dir(options: &Options) -> Result<(Option<DataDir>, String), AgentStartError> {
    let new_id = Uuid::new_v4();
    let configured = options.node_id.as_deref();
    let Some(path) = &options.data_dir else {
        return Ok((None, configured.map_or_else(|| new_id.to_string(), str::to_ascii_lowercase)));
    };
    let data_dir = DataDir::open(path)?;
    let node_id = data_dir.node_id(configured, new_id)?;
    Ok((Some(data_dir), node_id))
}

fn warn_of_names(options: &Options) {
    if !is_dns_label(&options.node_name) {
        tracing::warn!(
            target: "agent",
            node_name = %options.node_name,
            "Node name will not be discoverable via DNS due to invalid characters. Valid characters include all \
             alpha-numerics and dashes."
        );
    }
}

/// Loads the stored registrations and adds those of the configuration. They reach the catalog once there is a leader.
async fn load_local(role: &AgentRole) -> Result<Arc<LocalRegistry>, AgentStartError> {
    let node = role.node();
    let proposer = Arc::new(role.forwarder());
    let options = &node.options;
    let scripts =
        ScriptPolicy { from_config: options.enable_local_script_checks, from_api: options.enable_remote_script_checks };
    let local_options = local::Options {
        node: identity::own_node(options, &node.node_id),
        server: options.server,
        scripts,
        data_dir: options.data_dir.clone(),
        update_interval: options.health.update_interval,
        acl_resolver: node.acl_resolver.clone(),
        source: role.subscription_source(),
        conditions: node.conditions.clone(),
    };
    let local =
        LocalRegistry::start(local_options, node.catalog.clone(), proposer, &node.tasks, node.stop.clone()).await?;
    local.reload(options.services.to_vec(), options.checks.clone()).await?;
    Ok(local)
}
