//! Access control after a restore. Who belongs to a secured cluster never goes back in time, so those tokens stay the running
//! cluster's. All else is the snapshot's, and the operator is told which credentials come back and which are lost.

use std::{collections::HashSet, sync::Arc};

use super::{AclTables, AclToken, changes::existing_links};
use crate::rotation::RotationTable;

/// Credentials that a note lists. It counts the others.
const MAX_LISTED: usize = 50;

/// Returns the tables that follow `running` when `snapshot` is restored, with notes for the operator. `keeps_members` is
/// false if a server would not do the same.
pub(crate) fn after_restore(
    running: &AclTables,
    rotations: &RotationTable,
    snapshot: &AclTables,
    keeps_members: bool,
) -> (AclTables, Vec<String>) {
    let mut restored = snapshot.clone();
    let mut notes = Vec::new();
    let is_same_cluster = origin(running).is_some() && origin(running) == origin(snapshot);
    if is_secured(running) && keeps_members {
        let taken = keep_members(running, rotations, &mut restored, is_same_cluster);
        notes.extend((!is_same_cluster).then(|| describe_other_cluster(snapshot, taken)));
    } else if is_secured(running) {
        let note = "The cluster's own tokens, its hosts and its tickets are those of the snapshot, because a server has an \
                    older version. If secrets were replaced or hosts revoked since, do that again";
        notes.push(note.to_owned());
    }
    if is_same_cluster {
        notes.extend(describe_revived(running, &restored));
    }
    notes.extend(describe_lost(running, &restored));
    (restored, notes)
}

/// Tells clusters apart: the anonymous token is created once, and cannot be deleted.
fn origin(acl: &AclTables) -> Option<(u64, u64)> {
    acl.tokens.get(&AclToken::ANONYMOUS).map(|entry| (entry.token.created, entry.token.create_index))
}

fn tokens(acl: &AclTables) -> impl Iterator<Item = &Arc<AclToken>> {
    acl.tokens.values().map(|entry| &entry.token)
}

fn is_secured(acl: &AclTables) -> bool {
    tokens(acl).any(|token| token.is_shared_by_agents() || token.is_about_hosts())
}

/// Puts the running cluster's tokens of membership in the place of the snapshot's. A new cluster that was started with the
/// snapshot's secrets takes its hosts, tickets and revocations, too: returns their number then.
fn keep_members(
    running: &AclTables,
    rotations: &RotationTable,
    restored: &mut AclTables,
    is_same_cluster: bool,
) -> Option<usize> {
    let is_shared = |token: &Arc<AclToken>| token.is_shared_by_agents() && running.by_secret(&token.secret).is_some();
    let takes_hosts = !is_same_cluster && rotations.current.is_none() && tokens(restored).any(is_shared);
    // The first token of a cluster that was not secured, such as one of Consul, is its users' own.
    let was_secured = is_same_cluster || is_secured(restored);
    let replaced: HashSet<&String> = rotations.replaced.iter().collect();
    let is_replaced = |token: &AclToken| !replaced.is_empty() && replaced.contains(&token.secret.fingerprint());
    let is_taken = |token: &AclToken| {
        takes_hosts && token.is_about_hosts() && token.named_host().is_none_or(|it| running.about_host(it).is_empty())
    };
    let taken = tokens(restored).filter(|token| is_taken(token)).count();
    let is_dropped =
        |token: &AclToken| was_secured && token.is_of_membership() && !is_taken(token) || is_replaced(token);
    let dropped: Vec<_> = tokens(restored).filter(|token| is_dropped(token)).map(|token| token.accessor).collect();
    dropped.iter().for_each(|accessor| drop(restored.remove_token(accessor)));
    for token in tokens(running).filter(|token| token.is_of_membership() || is_replaced(token)) {
        if let Some(twin) = restored.by_secret(&token.secret).map(|entry| entry.token.accessor) {
            restored.remove_token(&twin);
        }
        let (policies, roles) = existing_links(&restored.policy_set, token.policies.clone(), token.roles.clone());
        restored.put_token(AclToken { policies, roles, ..AclToken::clone(token) });
    }
    if origin(restored).is_none() {
        running.tokens.get(&AclToken::ANONYMOUS).iter().for_each(|it| restored.put_token(AclToken::clone(&it.token)));
    }
    (restored.server_secret, restored.bootstrap_index) = (running.server_secret.clone(), running.bootstrap_index);
    takes_hosts.then_some(taken)
}

fn describe_other_cluster(snapshot: &AclTables, taken: Option<usize>) -> String {
    let is_users = |token: &&Arc<AclToken>| {
        token.accessor != AclToken::ANONYMOUS && !(token.is_of_membership() && is_secured(snapshot))
    };
    let users = tokens(snapshot).filter(is_users).count();
    let set = &snapshot.policy_set;
    let hosts = match taken {
        Some(count) => {
            format!("Restored host tokens, tickets and revocations ({count}). Repeat any later revocations")
        }
        None => "Hosts of the other cluster need tickets to join this one".to_owned(),
    };
    format!(
        "The snapshot is from another cluster. Restored user tokens ({users}), policies ({}), roles ({}) and auth \
         methods ({}). This cluster keeps its CA, its own tokens (secure/token) and its hosts. {hosts}",
        set.policies.len(),
        set.roles.len(),
        snapshot.auth_methods.len(),
    )
}

fn describe_revived(running: &AclTables, restored: &AclTables) -> Vec<String> {
    let methods = restored.auth_methods.keys().filter(|name| !running.auth_methods.contains_key(*name));
    let methods = methods.map(|name| format!("auth method {name:?}"));
    let revived = tokens(restored).filter(|token| !running.tokens.contains_key(&token.accessor));
    let heading = "These were deleted since the snapshot, and have been restored. Delete them again if necessary:";
    list(heading, methods.chain(revived.map(|token| describe_token(restored, token))))
}

/// The tokens of membership are kept, or created again by the leader, or have a note of their own.
fn describe_lost(running: &AclTables, restored: &AclTables) -> Vec<String> {
    let is_users = |token: &&Arc<AclToken>| token.accessor != AclToken::ANONYMOUS && !token.is_of_membership();
    let mut lost: Vec<_> =
        tokens(running).filter(is_users).filter(|token| restored.by_secret(&token.secret).is_none()).collect();
    // Those that name a service are the most useful ones in a list that is cut.
    lost.sort_by_key(|token| token.services.is_empty());
    let heading = "These tokens are not in the snapshot, and have been removed. Their services can\n\
                   be missing from DNS until you register them with a valid token:";
    list(heading, lost.into_iter().map(|token| describe_token(running, token)))
}

fn describe_token(acl: &AclTables, token: &AclToken) -> String {
    let services = token.services.iter().map(|identity| format!(", service {}", identity.name));
    let policies = token.policies.iter().filter_map(|id| acl.policy_set.policies.get(id));
    let links: String = services.chain(policies.map(|policy| format!(", policy {}", policy.name))).collect();
    format!("token {} {:?}{links}", token.accessor, token.description)
}

/// The heading and the first credentials below it; nothing if there are none.
fn list(heading: &str, mut credentials: impl Iterator<Item = String>) -> Vec<String> {
    let mut notes: Vec<String> = credentials.by_ref().take(MAX_LISTED).map(|it| format!("    {it}")).collect();
    if !notes.is_empty() {
        notes.insert(0, heading.to_owned());
    }
    let others = credentials.count();
    notes.extend((others > 0).then(|| format!("    and {others} more")));
    notes
}
