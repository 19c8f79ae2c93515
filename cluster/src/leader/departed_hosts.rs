//! Ends the tokens of hosts that have left or were pruned. Each gets a return ticket, so one that was only stopped comes
//! back by itself, and those that are gone permanently leave nothing behind.
//!
//! A token ends an hour after its host has left, so that a restart of the agent needs no write, and works without a
//! leader.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};
use usher_catalog::{
    CatalogState, Topic,
    acl::{AclChange, AclToken},
    command::Command,
};
use usher_gossip::membership::{MemberList, MemberStatus};
use usher_platform::clock;
use uuid::Uuid;

use super::LeaderContext;

/// Time for which a host that has left keeps its token: a restart needs no leader, and no write.
const RESTART_TIME: Duration = Duration::from_hours(1);
/// Lifetime of a return ticket, in milliseconds.
const RETURN_TIME_MS: u64 = 30 * 24 * 60 * 60 * 1000;
/// Longest time between two looks, and the shortest for each token that there is.
const MAX_INTERVAL: Duration = Duration::from_secs(60);
const INTERVAL_PER_TOKEN: Duration = Duration::from_micros(500);

/// What this leader has seen of the host of a token.
#[derive(Clone, Copy)]
struct HostPresence {
    was_member: bool,
    /// The last time at which it was a node, or a member that had not left; else the first look.
    last_present: Instant,
}

/// The hosts of one datacenter. Pure.
struct HostWatch {
    datacenter: String,
    by_token: BTreeMap<Uuid, HostPresence>,
}

impl HostWatch {
    fn new(datacenter: &str) -> Self {
        Self { datacenter: datacenter.to_owned(), by_token: BTreeMap::new() }
    }

    /// Returns the tokens that are to end.
    fn observe(&mut self, state: &CatalogState, members: &MemberList, now: Instant) -> Vec<Arc<AclToken>> {
        let before = std::mem::take(&mut self.by_token);
        let mut departed = Vec::new();
        for token in state.host_tokens() {
            let Some(host) = token.host().filter(|_| token.nodes.iter().any(|it| it.datacenter == self.datacenter))
            else {
                continue;
            };
            let status = members.named(host).map(|member| member.status);
            let is_present = status.is_some_and(|it| it != MemberStatus::Left) || state.node_entry(host).is_found();
            let known =
                before.get(&token.accessor).copied().unwrap_or(HostPresence { was_member: false, last_present: now });
            let last_present = if is_present { now } else { known.last_present };
            self.by_token.insert(
                token.accessor,
                HostPresence { was_member: known.was_member || status.is_some(), last_present },
            );
            let is_pruned = known.was_member && status.is_none();
            if !is_present && (is_pruned || now - last_present >= RESTART_TIME) {
                departed.push(token);
            }
        }
        departed
    }
}

/// Runs until it is dropped.
pub(super) async fn end_their_tokens(context: &LeaderContext) {
    let catalog = &context.node.catalog;
    let mut members = context.node.members.clone();
    let mut nodes = catalog.watch(Topic::Nodes);
    let mut tokens = catalog.watch(Topic::Acl);
    let mut watch = HostWatch::new(&context.local_server.datacenter);
    loop {
        let current = members.borrow_and_update().clone();
        for token in watch.observe(&catalog.state(), &current, Instant::now()) {
            let node = token.host().unwrap_or_default().to_owned();
            let now = clock::unix_millis();
            let created = Box::new(token.return_ticket(&node, now, now + RETURN_TIME_MS));
            let change =
                AclChange::ExchangeTokens { node, proof: token.accessor, ended: vec![token.accessor], created };
            if context.proposer.propose(Command::Access(change)).await.is_ok_and(|applied| applied.outcome.is_ok()) {
                tracing::info!(target: "agent.server", node = token.host(), "Deleted the token of a removed host");
            }
        }
        sleep(INTERVAL_PER_TOKEN * u32::try_from(watch.by_token.len()).unwrap_or(u32::MAX)).await;
        tokio::select! {
            () = tokens.changed() => {}
            () = nodes.changed(), if !watch.by_token.is_empty() => {}
            Ok(()) = members.changed(), if !watch.by_token.is_empty() => {}
            () = sleep(MAX_INTERVAL) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use usher_catalog::ChangeSet;
    use usher_gossip::membership::{Member, MemberInfo};

    use super::*;

    #[test]
    fn a_token_ends_at_once_after_pruning_and_an_hour_after_leaving() {
        let mut state = CatalogState::default();
        for (index, (host, datacenter)) in (1..).zip([("web1", "dc1"), ("far", "dc2")]) {
            let token =
                Box::new(AclToken { accessor: Uuid::new_v4(), ..AclToken::for_host(host, datacenter, host.into()) });
            state.apply(index, Command::Access(AclChange::CreateToken(token)), &mut ChangeSet::default()).unwrap();
        }
        let members = |status: Option<MemberStatus>| -> MemberList {
            let (name, address) = ("web1".to_owned(), "10.0.0.1".parse().unwrap());
            let member =
                |status| Member::from(MemberInfo { name, address, port: 8301, tags: Default::default(), status });
            status.map(member).into_iter().collect()
        };
        let (alive, left, failed) = (Some(MemberStatus::Alive), Some(MemberStatus::Left), Some(MemberStatus::Failed));
        for (looks, ends) in [
            ([(0, alive), (1, left), (2, None)], true),
            ([(0, alive), (1, left), (59, left)], false),
            ([(0, alive), (1, left), (60, left)], true),
            ([(0, alive), (1, failed), (600, failed)], false),
            // It has just been admitted, or this leader has just started.
            ([(0, None), (1, None), (59, None)], false),
            ([(0, None), (1, None), (60, None)], true),
        ] {
            let (mut watch, start) = (HostWatch::new("dc1"), Instant::now());
            let look = |(minute, status): (u64, _)| {
                watch.observe(&state, &members(status), start + Duration::from_secs(60 * minute)).len()
            };
            assert_eq!(looks.map(look), [0, 0, usize::from(ends)], "{looks:?}");
        }
    }
}
