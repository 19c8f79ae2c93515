//! The leader's duties for DNSSEC: writes the signing keys, and shares them with the other datacenters.
//!
//! If zone transfers are signed, it also writes the time as of which the servers sign them. A newer time renews the
//! signatures that are old by then, in a new version of the zone.
//!
//! Each datacenter answers for all of them, so that a resolver may ask any. It has to trust their signatures, whichever
//! key it knows: so the leaders read each other's keys, and all come to the same ones.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use tokio::time::{sleep, timeout};
use usher_catalog::{
    RemoteDatacenters as _, SubscriptionKey, Topic,
    command::{Command, CommandRefusal},
    signing_keys::{SigningChange, SigningKey, SigningKeys},
};
use usher_model::TagKey;
use usher_platform::clock;

use super::{
    LeaderContext, RETRY_PAUSES,
    dnssec_rollover::{merge_keys, plan_rollover},
};
use crate::server_member::ServerMember;

/// Maximum time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(3600);
/// Age in seconds at which the time of the signatures in zone transfers is renewed. Each time renews only a part of the
/// signatures (`usher_dns_core::zone_transfer`).
const TRANSFER_SIGNING_INTERVAL: u64 = 6 * 60 * 60;
/// Interval at which the keys of other datacenters are read. They are subscribed to, so this is no request.
const READ_INTERVAL: Duration = Duration::from_secs(1);
/// Time limit for a datacenter's first reply with its keys.
const READ_TIME: Duration = Duration::from_secs(3);

/// The keys of other datacenters, by their names.
type RemoteKeys = BTreeMap<String, Vec<SigningKey>>;

/// Creates and rolls over keys until it is dropped.
pub(super) async fn roll_over_keys(context: &LeaderContext) {
    if !context.node.options.dnssec.enabled {
        return;
    }
    let mut members = context.node.members.clone();
    let mut remote_keys = remote_keys(context).await;
    let mut pauses = RETRY_PAUSES;
    loop {
        let mut changed = context.node.catalog.watch(Topic::Signing);
        let all_know = members.borrow_and_update().servers().iter().all(|member| {
            let is_server = ServerMember::of(member).is_some_and(|server| server.is_alive());
            !is_server || member.tags.contains_key(TagKey::Dnssec)
        });
        let known = context.node.catalog.state().signing_keys().cloned().unwrap_or_default();
        if !all_know {
            tracing::warn!(target: "agent.server", "DNSSEC starts as soon as every server has it enabled");
        } else if let Some(change) = next_change(context, &known, &remote_keys) {
            let has_new_keys = change.keys != known.keys;
            match context.proposer.propose(Command::Signing(change)).await.map(|applied| applied.outcome) {
                Ok(Ok(_)) if has_new_keys => tracing::info!(target: "agent.server", "DNSSEC keys have changed"),
                Ok(Ok(_)) => tracing::debug!(target: "agent.server", "renewing the signatures in zone transfers"),
                // The keys were changed in the meantime: plans again with the new ones.
                Ok(Err(CommandRefusal::Stale)) => {}
                Ok(Err(refusal)) => {
                    tracing::error!(target: "agent.server", error = %refusal, "cannot write DNSSEC keys");
                    pauses.wait().await;
                }
                Err(error) => {
                    tracing::warn!(target: "agent.server", %error, "cannot write DNSSEC keys yet, retrying");
                    pauses.wait().await;
                }
            }
            continue;
        }
        pauses.reset();
        tokio::select! {
            changed = members.changed() => if changed.is_err() { return std::future::pending().await },
            () = changed.changed() => {}
            () = sleep(CHECK_INTERVAL) => {}
            other = wait_for_other_keys(context, &remote_keys) => remote_keys = other,
        }
    }
}

/// The change to write; `None` if there is none.
fn next_change(context: &LeaderContext, known: &SigningKeys, remote_keys: &RemoteKeys) -> Option<SigningChange> {
    let now = clock::unix_time().as_secs();
    let keys = next_keys(context, &known.keys, remote_keys, now);
    let signs_transfers = context.node.options.dnssec.signs_transfers;
    let is_time_old = now.abs_diff(known.transfers_signed_at) >= TRANSFER_SIGNING_INTERVAL;
    if keys.is_none() && !(signs_transfers && is_time_old) {
        return None;
    }
    let transfers_signed_at = if signs_transfers { now } else { 0 };
    let keys = keys.unwrap_or_else(|| known.keys.clone());
    Some(SigningChange { keys, cas: known.index, transfers_signed_at })
}

/// The keys to write, with those of the other datacenters; `None` if nothing changes.
fn next_keys(
    context: &LeaderContext,
    known: &[SigningKey],
    remote_keys: &RemoteKeys,
    now: u64,
) -> Option<Vec<SigningKey>> {
    let others: Vec<SigningKey> = remote_keys.values().flatten().cloned().collect();
    let merged = merge_keys(known, &others, now);
    let own = context.node.acl_resolver.settings().datacenter.to_ascii_lowercase();
    let is_first = remote_keys.keys().all(|other| own < *other);
    plan_rollover(&merged, &context.node.options.dnssec, is_first, now).or((merged != known).then_some(merged))
}

/// Waits until other datacenters have other keys than `known`, and returns these.
async fn wait_for_other_keys(context: &LeaderContext, known: &RemoteKeys) -> RemoteKeys {
    loop {
        sleep(READ_INTERVAL).await;
        let found = remote_keys(context).await;
        if found != *known {
            return found;
        }
    }
}

/// The keys of the datacenters that can be reached and let this one read them.
async fn remote_keys(context: &LeaderContext) -> RemoteKeys {
    let others = &context.node.router;
    let read = |name: String| async move {
        let catalog = others.catalog(&name)?;
        let found = timeout(READ_TIME, catalog.fetch_current(SubscriptionKey::Signing)).await;
        let found = match found {
            Ok(Ok(found)) => found,
            Ok(Err(error)) => {
                tracing::debug!(target: "agent.server", datacenter = name, %error, "Cannot read DNSSEC keys");
                return None;
            }
            Err(_elapsed) => {
                tracing::debug!(target: "agent.server", datacenter = name, "Timeout reading DNSSEC keys");
                return None;
            }
        };
        let keys = found.state.signing_keys().filter(|found| !found.keys.is_empty())?.keys.clone();
        Some((name, keys))
    };
    join_all(others.names_by_distance().into_iter().map(read)).await.into_iter().flatten().collect()
}
