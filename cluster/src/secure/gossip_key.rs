//! Recovers the gossip key of an agent that missed a change of it: it was off, asleep or cut off meanwhile. Only others that
//! missed it, too, understand it then, but a server tells the key to an agent that belongs to the cluster.
//!
//! ```text
//!   no server is a member ─► a server, by RPC over TLS, with the agent's token ─► the current key ─► join again
//! ```

use std::{sync::Arc, time::Duration};

use usher_catalog::Topic;
use usher_gossip::{
    Gossip, JoinReason, Keyring,
    membership::{Member, MemberList, MemberStatus},
};
use usher_platform::backoff::Backoff;
use usher_rpc::admission::JoinReply;

use crate::{
    auto_join::JoinTargets,
    context::NodeContext,
    secure::{SecureError, host_secrets::HostSecrets, own_secrets::OwnSecrets},
};

/// Time without servers after which a server is asked, and the longest pause between two attempts.
const CUT_OFF_FOR: Duration = Duration::from_secs(2);
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// Asks for the key whenever this agent knows no live server, until the future is dropped.
pub(super) async fn recover(secrets: Arc<HostSecrets>, gossip: Gossip, targets: JoinTargets) {
    let own = &secrets.node().options.node_name;
    let is_cut_off = |members: &MemberList| {
        let is_server = |it: &Member| it.status == MemberStatus::Alive && it.server_address().is_some();
        !members.servers().iter().any(|member| member.name != *own && is_server(member))
    };
    let mut members = gossip.watch_members();
    let mut pauses = Backoff::new(CUT_OFF_FOR, MAX_PAUSE);
    loop {
        if !is_cut_off(&members.borrow()) {
            pauses.reset();
        }
        if members.wait_for(|members| is_cut_off(members)).await.is_err() {
            return;
        }
        pauses.wait().await;
        if is_cut_off(&members.borrow())
            && let Some(reply) = ask_servers(&secrets, &gossip, &targets).await
            && (gossip.keyring().offer(&reply.gossip_key) || secrets.is_renewable())
        {
            join_again(&gossip, &reply.join).await;
        }
    }
}

async fn ask_servers(secrets: &HostSecrets, gossip: &Gossip, targets: &JoinTargets) -> Option<JoinReply> {
    let node = secrets.node();
    if node.transport.current().client().is_none() || node.identity().token.is_empty() {
        return None;
    }
    let mut servers = gossip.server_addresses();
    if secrets.is_renewable() {
        // The pool's task logs the problems of these targets.
        servers = targets.with_server_addresses(servers, node.options.server_port).await.addresses;
    }
    for server in servers {
        match secrets.refresh(server).await {
            Ok(reply) => return Some(reply),
            Err(SecureError::Unanswered(error)) => {
                tracing::debug!(target: "agent", error, "cannot ask server {server} for the gossip key");
            }
            Err(reason) => tracing::warn!(target: "agent", "server {server} does not return the gossip key: {reason}"),
        }
    }
    let by_ticket = secrets.refresh_by_ticket().await?;
    by_ticket.inspect_err(|error| tracing::debug!(target: "agent", %error, "cannot join at the ticket's servers")).ok()
}

/// Joins with the key that was offered, which is used once a member has accepted it.
async fn join_again(gossip: &Gossip, addresses: &[String]) {
    for address in addresses.iter().filter_map(|address| address.parse().ok()) {
        match gossip.join_for(JoinReason::Configured, address).await {
            Ok(()) => return,
            Err(error) => tracing::debug!(target: "agent", %error, "cannot join with the current gossip key"),
        }
    }
}

/// Offers a server's pool between datacenters the key of the newest rotation, which the server may have missed, until the
/// future is dropped. If the key of its own datacenter is not that rotation's, somebody has changed the keys since.
pub(super) async fn follow_wan_key(node: Arc<NodeContext>, lan: Arc<Keyring>, wan: Arc<Keyring>) {
    let mut rotations = node.catalog.watch(Topic::Rotation);
    let mut lan_keys = lan.watch_changes();
    loop {
        let table = node.catalog.state().rotations().clone();
        let under_way =
            table.current.as_ref().and_then(|it| it.gossip_keys.as_ref()).filter(|keys| !keys.wan.is_empty());
        let in_force = Some(&table.gossip_keys).filter(|keys| lan.primary_key().as_deref() == Some(keys.lan.reveal()));
        if let Some(keys) = under_way.or(in_force) {
            wan.offer(keys.wan.reveal());
        }
        tokio::select! {
            () = rotations.changed() => {}
            Ok(()) = lan_keys.changed() => {}
        }
    }
}

/// Writes the key into the files of a secured agent, and a server's join strings: now and after each change of a secret,
/// until the future is dropped.
pub(super) async fn keep_in_files(own: OwnSecrets, keyring: Arc<Keyring>) {
    let mut keys = keyring.watch_changes();
    let mut files = own.node.secrets_changed.subscribe();
    loop {
        if let Err(error) = own.write_gossip_key(keyring.primary_key().unwrap_or_default()).await {
            tracing::error!(
                target: "agent", %error,
                "The files in secure/ have an outdated gossip key or other outdated secrets"
            );
        }
        tokio::select! {
            Ok(()) = keys.changed() => {}
            Ok(()) = files.changed() => {}
            else => return,
        }
    }
}
