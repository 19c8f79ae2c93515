//! Keeps a live server among the addresses in `secure/agent.json`, while servers are replaced over the years.

use usher_gossip::membership::{MemberList, MemberStatus};

use crate::secure::own_secrets::OwnSecrets;

/// Runs until it is dropped.
pub(super) async fn keep_current(own: OwnSecrets) {
    let mut members = own.node.members.clone();
    let mut known = Vec::new();
    loop {
        let servers = other_live_servers(&members.borrow_and_update(), &own.node.options.node_name);
        if !servers.is_empty() && servers != known {
            known.clone_from(&servers);
            if let Err(error) = own.with_directory(move |directory| directory.follow_servers(&servers)).await {
                tracing::warn!(target: "agent", %error, "Cannot store the addresses of the servers");
            }
        }
        if members.changed().await.is_err() {
            return;
        }
    }
}

fn other_live_servers(members: &MemberList, own: &str) -> Vec<String> {
    let servers = members.servers().iter().filter(|it| it.status == MemberStatus::Alive && it.name != own);
    servers.map(|server| server.gossip_address().to_string()).collect()
}
