//! A member's way through a restart: it announces its stop, and keeps the known peers on disk.

use std::{future::ready, net::SocketAddr, path::PathBuf, time::Duration};

use futures_util::{
    StreamExt,
    future::{BoxFuture, join, join_all},
    stream,
};
use rand::seq::{IteratorRandom, SliceRandom};
use tokio::time::{sleep, timeout};
use usher_model::TagKey;
use usher_syntax::duration;

use crate::{
    Gossip, MAX_SERVERS,
    driver::DriverCommand,
    exchange::{ExchangeReply, ExchangeRequest},
    membership::{Member, MemberList, MemberStatus},
    rng,
    snapshot::{MemberSnapshot, Recollection},
};

/// Shortest interval between writes of the member snapshot, and the members for which it is longer by that again: the
/// larger a pool, the more often it changes, and the less one member matters for rejoining it.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(1);
const MEMBERS_PER_INTERVAL: usize = 20;
const MAX_SNAPSHOT_INTERVALS: usize = 30;
/// Client agents that are told of a stop directly, beside the servers. They spread it if no server does.
const STOP_WITNESSES: usize = 3;
/// Client agents that are tried for that. Those that stop at the same time are no witnesses.
const MAX_STOP_CANDIDATES: usize = 16;
/// Timeout for telling them.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(1);

/// See [`Gossip::plan_return`].
#[derive(Debug)]
pub(super) struct ReturnPlan {
    has_leader: bool,
}

impl Gossip {
    /// Announces that this member stops without leaving. It counts as restarting for `grace` after it has failed.
    pub fn announce_stop(&self, grace: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.set_tag(TagKey::Stopping, Some(duration::format(grace)));
            let Some(request) = self.ask(DriverCommand::SpreadOwnRecord).await else { return };
            let members = self.members();
            let is_other = |member: &&Member| member.status == MemberStatus::Alive && *member.name != *self.name;
            let clients = members.iter().filter(is_other).filter(|member| !member.is_server());
            let mut candidates: Vec<Member> = clients.cloned().sample(&mut rng(), MAX_STOP_CANDIDATES);
            candidates.shuffle(&mut rng());
            let servers = members.servers().iter().filter(is_other).take(MAX_SERVERS);
            let to_servers = join_all(servers.map(|server| self.deliver_stop(server, &request)));
            let to_witnesses = stream::iter(candidates)
                .map(|candidate| self.ask_to_witness(candidate, &request))
                .buffer_unordered(STOP_WITNESSES)
                .filter(|is_witness| ready(*is_witness))
                .take(STOP_WITNESSES)
                .count();
            if timeout(ANNOUNCE_TIMEOUT, join(to_servers, to_witnesses)).await.is_err() {
                pool_log!(self.shared.pool, debug, "announcing the stop: some members did not respond in time");
            }
        })
    }

    /// Whether `candidate` has received the announcement and keeps running, so that it can spread it.
    async fn ask_to_witness(&self, candidate: Member, announcement: &ExchangeRequest) -> bool {
        if self.deliver_stop(&candidate, announcement).await.is_none() {
            return false;
        }
        let reply =
            self.deliver_stop(&candidate, &ExchangeRequest::ReadTag(TagKey::Stopping.as_str().to_owned())).await;
        matches!(reply, Some(ExchangeReply::Tag(grace)) if grace.is_empty())
    }

    /// Sends one request of an announcement. A failure is logged.
    async fn deliver_stop(&self, member: &Member, request: &ExchangeRequest) -> Option<ExchangeReply> {
        let address = SocketAddr::new(member.address, member.port);
        let reply = self.shared.transport.exchange(address, request, ANNOUNCE_TIMEOUT).await;
        reply.inspect_err(|error| pool_log!(self.shared.pool, debug, "announcing the stop to {address}: {error}")).ok()
    }

    /// Has this member rejoin the known members at its next start, even if it leaves before. Only if its cluster
    /// `has_leader` do other addresses to join mean that it [was moved](Self::was_moved).
    pub fn plan_return(&self, has_leader: bool) {
        self.return_plan.get_or_init(|| ReturnPlan { has_leader });
    }

    /// A pruned server is as absent from `members` as a reaped one, but is not looked for.
    async fn forget_pruned_servers(&self, members: &MemberList) {
        let absent = self.known_peers().servers.into_iter().filter(|server| members.named(&server.name).is_none());
        let absent = absent.map(|server| server.address).collect();
        // There is no response once this member has stopped.
        let pruned = self.ask(|pruned| DriverCommand::FindPruned(absent, pruned)).await.unwrap_or_default();
        self.known_peers.lock().forget_servers(|server| pruned.contains(&server.address));
    }

    /// Keeps the known peers current. Saves them to `path` whenever they change, and once more at shutdown.
    pub(super) async fn remember_members(
        mut self,
        path: Option<PathBuf>,
        mut recollection: Recollection,
        started: u64,
    ) {
        let stop = self.shared.stop.clone();
        let mut written = None;
        let mut recorded = self.known_peers();
        loop {
            let is_last = stop.is_cancelled();
            let members = self.members.borrow_and_update().clone();
            if members.len() > 1 {
                self.known_peers.lock().update(&members, &self.name);
            }
            self.forget_pruned_servers(&members).await;
            let peers = self.known_peers();
            if members.len() > 1 || peers != recorded {
                recollection.record(&peers, self.server_addresses());
                recorded = peers;
            }
            let snapshot = MemberSnapshot {
                started,
                left: members.named(&self.name).is_some_and(|own| own.status == MemberStatus::Left),
                returns: self.return_plan.get().is_some(),
                had_leader: self.return_plan.get().is_some_and(|plan| plan.has_leader),
                ..recollection.stored.clone()
            };
            if let Some(path) = path.clone().filter(|_| written.as_ref() != Some(&snapshot)) {
                written = Some(snapshot.clone());
                // Runs elsewhere, since a slow disk must not hold up gossip. It fails only if the runtime ends.
                let _ = usher_platform::blocking::run(move || snapshot.write(&path)).await;
            }
            if is_last {
                return;
            }
            let next_change = async {
                let _ = self.members.changed().await;
                let intervals = (self.members.borrow().len() / MEMBERS_PER_INTERVAL).clamp(1, MAX_SNAPSHOT_INTERVALS);
                sleep(SNAPSHOT_INTERVAL.mul_f64(intervals as f64)).await;
            };
            stop.run_until_cancelled(next_change).await;
        }
    }
}
