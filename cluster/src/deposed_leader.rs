//! Tells client agents that a new leader has replaced a silent one. An election is faster than failure detection, and they
//! would go on waiting for that server.

use std::{net::SocketAddr, time::Duration};

use tokio::time::{Instant, sleep};
use usher_gossip::{Gossip, membership::MemberList};
use usher_model::TagKey;
use usher_raft::Consensus;

use crate::liveness::record::has_tag;

/// Time in which a former leader that is running responds to the new one, and the interval of further checks.
const RESPONSE_TIME: Duration = Duration::from_millis(250);
/// Longest announcement. Gossip lists a dead server as failed by then.
const MAX_ANNOUNCEMENT: Duration = Duration::from_secs(30);

/// Whether a new leader says that it has replaced the server with this address.
pub(crate) fn is_deposed(members: &MemberList, server: SocketAddr) -> bool {
    let mut announcers = members.servers().iter().filter(|member| has_tag(member, TagKey::Deposed));
    announcers.any(|member| member.tags.get(TagKey::Deposed).and_then(|address| address.parse().ok()) == Some(server))
}

/// Runs on every server, until it is dropped.
pub(crate) async fn announce_takeovers(consensus: Consensus, gossip: Gossip) {
    let mut former = None;
    let mut leader = consensus.wait_for_other_leader(None).await;
    loop {
        let announcing = async {
            if let Some(former) = former {
                announce_while_silent(&consensus, &gossip, former).await;
            }
            std::future::pending().await
        };
        let next = tokio::select! {
            next = consensus.wait_for_other_leader(Some(leader)) => next,
            never = announcing => never,
        };
        gossip.set_tag(TagKey::Deposed, None);
        former = Some(std::mem::replace(&mut leader, next));
    }
}

async fn announce_while_silent(consensus: &Consensus, gossip: &Gossip, former: SocketAddr) {
    let elected = Instant::now();
    let peer = consensus.status().peers.into_iter().find(|peer| peer.address.parse() == Ok(former));
    let Some(peer) = peer else { return };
    // Only the leader has the progress of others.
    let is_silent = || {
        let progress = consensus.peer_progress().into_iter().find(|progress| progress.raft_id == peer.raft_id);
        progress.is_some_and(|progress| progress.last_contact.is_none_or(|ago| ago > elected.elapsed()))
    };
    sleep(RESPONSE_TIME).await;
    while is_silent() && elected.elapsed() < MAX_ANNOUNCEMENT {
        gossip.set_tag(TagKey::Deposed, Some(former.to_string()));
        sleep(RESPONSE_TIME).await;
    }
    gossip.set_tag(TagKey::Deposed, None);
}
