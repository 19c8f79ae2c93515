//! Decides when a new cluster replaces a former one. An empty catalog would deny every name and every key, and its server
//! may only lack its volume.
//!
//! | `await_restore` | until a restore, or `usher operator start-over` |
//! |---|---|
//! | unset | the servers have the tag `unconfirmed`, so client agents of another cluster keep their caches |
//! | `true` | the cluster has no id, and its servers join no running cluster |
//! | `false` | nothing waits |
//!
//! A server may create its cluster before it meets any agent. So the tag is there from the start, and client agents decide.
//! One confirmed server is enough, and the others adopt its decision.

use std::{io, time::Duration};

use usher_gossip::membership::{Member, MemberList, MemberStatus};
use usher_model::{CONSUL_SERVICE, TagKey};
use usher_platform::{conditions::ConditionKind, datadir::StateFile, ticks::sleep_to_tick};

use super::Inner;
use crate::context::NodeContext;

/// File in a server's data directory that keeps the operator's decision.
const FILE: &str = "start-over";
/// Time for which a caller with another gossip key counts. It tries again more often.
const CALLER_TIME: Duration = Duration::from_mins(2);
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

fn decision_file(node: &NodeContext) -> StateFile {
    StateFile::synced(node.options.data_dir.as_deref(), FILE)
}

/// Reads the decision from before this start.
pub(super) async fn recall_decision(node: &NodeContext) {
    node.starts_over.send_replace(decision_file(node).read().await.unwrap_or(false));
}

/// Removes the decision, which was about the cluster of a lost Raft log.
pub(super) async fn forget_decision(node: &NodeContext) -> io::Result<()> {
    decision_file(node).set(None).await
}

/// Gives up the former cluster.
pub(super) async fn decide(node: &NodeContext) -> io::Result<()> {
    decision_file(node).set(Some(true.to_string())).await?;
    node.starts_over.send_replace(true);
    Ok(())
}

/// Stores the decision of another server of this cluster, so that it outlasts that server.
async fn adopt_decision(node: &NodeContext) {
    let is_decided =
        || node.cluster_id.borrow().as_deref().is_some_and(|id| is_confirmed(id, node.members.borrow().servers()));
    if node.options.server
        && !may_replace(node)
        && is_decided()
        && let Err(error) = decide(node).await
    {
        tracing::debug!(target: "agent", %error, "Cannot store that this cluster is confirmed");
    }
}

/// Whether this agent reports that it, or some client agents, wait for a restore.
pub(super) fn is_waiting(node: &NodeContext) -> bool {
    node.conditions.active().iter().any(|it| it.kind == ConditionKind::AwaitingRestore)
}

/// Whether the catalog has no keys, and no services but this server's own.
fn is_empty(node: &NodeContext) -> bool {
    let catalog = node.catalog.load();
    let is_own = |name: &str| name == CONSUL_SERVICE || node.options.services.iter().any(|own| own.name == name);
    catalog.key_count() == 0 && catalog.folded_service_names().all(|name| is_own(&name))
}

/// Whether this server's cluster waits for a restore, and has nothing to lose.
pub(super) fn is_unused(node: &NodeContext) -> bool {
    node.cluster_id.borrow().is_none() || is_waiting(node) && is_empty(node)
}

/// Whether this server lets its cluster replace another one.
pub(super) fn may_replace(node: &NodeContext) -> bool {
    let is_restored = node.catalog.load().min_client_index() != 0;
    is_restored || *node.starts_over.borrow() || node.options.await_restore == Some(false)
}

/// Whether this server is told to await a restore, and is not in a restored cluster yet.
pub(super) fn stays_apart(node: &NodeContext) -> bool {
    node.options.server && node.options.await_restore == Some(true) && node.cluster_id.borrow().is_none()
}

/// The live servers that have the id of a cluster, each with that id.
fn live_servers(members: &[Member]) -> impl Iterator<Item = (&Member, &str)> {
    let servers = members.iter().filter(|it| it.is_server() && it.status == MemberStatus::Alive);
    servers.filter_map(|server| Some((server, server.tags.get(TagKey::Cluster)?)))
}

pub(super) fn has_running_cluster(members: &[Member]) -> bool {
    live_servers(members).next().is_some()
}

/// Whether the cluster `id` takes over client agents.
pub(super) fn is_confirmed(id: &str, members: &[Member]) -> bool {
    live_servers(members).any(|(server, cluster)| cluster == id && !server.tags.contains_key(TagKey::Unconfirmed))
}

/// Whether a client agent of the cluster `known` has only servers of other clusters, which are not confirmed.
fn must_wait(known: &str, servers: &[Member]) -> bool {
    has_running_cluster(servers) && live_servers(servers).all(|(_, id)| id != known && !is_confirmed(id, servers))
}

/// The number of live client agents that wait.
fn count_waiting(members: &MemberList) -> usize {
    let clients = members.iter().filter(|it| !it.is_server() && it.status == MemberStatus::Alive);
    clients.filter_map(|it| it.tags.get(TagKey::Cluster)).filter(|known| must_wait(known, members.servers())).count()
}

fn describe_wait(agent: &Inner) -> Option<String> {
    let (node, members) = (&agent.node, agent.pools.lan.members());
    let Some(consensus) = agent.role.consensus() else {
        let is_waiting = node.cluster_id.borrow().as_deref().is_some_and(|own| must_wait(own, members.servers()));
        return is_waiting.then(|| "its servers are of a new cluster, so this agent answers from its cache".to_owned());
    };
    if may_replace(node) {
        return None;
    }
    if stays_apart(node) && consensus.leader().is_some() {
        return Some("await_restore is set, so client agents answer from their caches".to_owned());
    }
    // Such a server has made new secrets, so the agents of its former cluster cannot become members.
    let is_alone = node.options.secure.is_some() && members.len() == 1;
    if let Some(caller) = agent.pools.lan.caller_with_other_key(CALLER_TIME).filter(|_| is_alone && is_empty(node)) {
        return Some(format!("{caller} calls with the secrets of another cluster. A restore needs its secure/ first"));
    }
    let count = count_waiting(&members);
    (count > 0).then(|| format!("client agents ({count}) know another cluster, and answer from their caches"))
}

/// Raises the condition while agents wait, and logs its beginning. Runs until it is dropped.
pub(super) async fn report(agent: &Inner) {
    let conditions = &agent.node.conditions;
    let mut is_logged = false;
    loop {
        adopt_decision(&agent.node).await;
        conditions.set(ConditionKind::AwaitingRestore, "", describe_wait(agent));
        let active = conditions.active().into_iter().find(|it| it.kind == ConditionKind::AwaitingRestore);
        if let Some(condition) = active.as_ref().filter(|_| !is_logged) {
            tracing::warn!(
                target: "agent",
                "This cluster is waiting for `usher snapshot restore`, or for `usher operator start-over`: {}",
                condition.detail
            );
        }
        is_logged = active.is_some();
        sleep_to_tick(REPORT_INTERVAL).await;
    }
}
