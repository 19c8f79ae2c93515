//! The leader's duties for ACLs: creates the default records, removes expired tokens, and replicates from the primary
//! datacenter.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tokio::time::sleep;
use usher_catalog::{
    CatalogState, RemoteDatacenters as _, SubscriptionKey, Topic, TopicWatch,
    acl::{AclChange, AclDefaults, AclRecord, AclRecordId, AclToken, ReplicatedAcl, Secret},
    command::{Command, split_into_batches},
};
use usher_platform::clock;
use uuid::Uuid;

use super::{LeaderContext, RETRY_PAUSES, duty_error::DutyError};
use crate::{options::AclOptions, server_member::ServerMember};

/// Maximum time that an expired token stays.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Records replicated in one command.
const RECORDS_PER_COMMAND: usize = 1024;

/// Shared status of the replication. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct AclReplicationReport(Arc<Mutex<AclReplicationStatus>>);

/// Status of the replication from the primary datacenter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclReplicationStatus {
    /// Whether this server replicates.
    pub running: bool,
    /// Index of the primary datacenter up to which everything is replicated.
    pub index: u64,
    /// Time of the last success, in milliseconds since 1970.
    pub succeeded: Option<u64>,
    /// Time of the last failure, in milliseconds since 1970.
    pub failed: Option<u64>,
    pub error: String,
}

impl AclReplicationReport {
    pub(crate) fn get(&self) -> AclReplicationStatus {
        self.0.lock().clone()
    }
}

/// Runs all ACL duties until it is dropped.
pub(super) async fn maintain_acl(context: &LeaderContext) {
    if context.node.acl_resolver.settings().enabled {
        tokio::join!(initialize_acl(context), reap_expired_tokens(context), replicate_acl(context));
    }
}

/// Writes the default records once every server knows ACL commands, and again after a snapshot was restored.
async fn initialize_acl(context: &LeaderContext) {
    let mut members = context.node.members.clone();
    let mut changed = context.node.catalog.watch(Topic::Acl);
    let mut restored = context.node.catalog.watch(Topic::Restored);
    let mut known = Vec::new();
    let mut is_restored = false;
    let mut has_warned = false;
    let mut pauses = RETRY_PAUSES;
    loop {
        let all_know = members
            .borrow_and_update()
            .servers()
            .iter()
            .all(|member| ServerMember::of(member).is_none_or(|server| server.has_acl || !server.is_alive()));
        let state = context.node.catalog.state();
        let missing =
            missing_tokens(&context.node.options.acl, &state, if is_restored { known.as_slice() } else { &[] });
        if !all_know {
            tracing::warn!(target: "agent.server", "ACLs take effect as soon as every server has them enabled");
        } else if !missing.is_empty() || !is_initialized(&state) {
            let change = AclChange::EnsureDefaults(Box::new(acl_defaults(&context.node.options.acl, &missing)));
            if let Err(error) = context.proposer.propose(Command::Access(change)).await {
                tracing::warn!(target: "agent.server", %error, "cannot bootstrap ACLs yet, retrying");
                pauses.wait().await;
                continue;
            }
        }
        pauses.reset();
        if all_know {
            let state = context.node.catalog.state();
            known = initial_tokens(&context.node.options.acl)
                .filter(|it| state.token_by_secret(it).is_some())
                .cloned()
                .collect();
            is_restored = false;
        }
        if all_know
            // The options keep the tokens of this process's start.
            && context.node.catalog.state().rotations().replaced.is_empty()
            && known.len() < initial_tokens(&context.node.options.acl).count()
            && !std::mem::replace(&mut has_warned, true)
        {
            tracing::warn!(
                target: "agent.server",
                "A token of acl.tokens (initial_management, initial_agents) does not exist in this cluster: it was \
                 deleted, or the first token was another one. It is not created again"
            );
        }
        tokio::select! {
            it = members.changed() => if it.is_err() { return std::future::pending().await },
            () = changed.changed() => {}
            () = restored.changed() => is_restored = true,
        }
        // Of several changes at once any may have been reported.
        is_restored |= restored.changed().now_or_never().is_some();
    }
}

fn is_initialized(state: &CatalogState) -> bool {
    !state.server_secret().is_empty() && state.token(&AclToken::ANONYMOUS).value.is_some()
}

/// Secrets of the configuration's tokens.
fn initial_tokens(options: &AclOptions) -> impl Iterator<Item = &Secret> {
    [&options.initial_management, &options.agents].into_iter().flatten()
}

/// The configuration's tokens that are to be created: all with the first token of a cluster. Later a missing one was
/// deleted, and stays so, unless it is `lost`: it was there until a snapshot without it was restored.
fn missing_tokens(options: &AclOptions, state: &CatalogState, lost: &[Secret]) -> Vec<Secret> {
    let is_first = state.acl_bootstrap_index() == 0;
    let is_missing = |it: &&Secret| state.token_by_secret(it).is_none() && (is_first || lost.contains(it));
    initial_tokens(options).filter(is_missing).cloned().collect()
}

/// The default records, with those tokens of the configuration that are `missing`.
fn acl_defaults(options: &AclOptions, missing: &[Secret]) -> AclDefaults {
    let now = clock::unix_millis();
    let management = options.initial_management.clone().map(AclToken::first);
    let tokens = management.into_iter().chain(options.agents.clone().map(AclToken::shared_by_agents));
    let tokens = tokens.filter(|token| missing.contains(&token.secret));
    let tokens = tokens.map(|token| AclToken { accessor: Uuid::new_v4(), created: now, ..token }).collect();
    AclDefaults { now, server_secret: Secret::new(Uuid::new_v4().to_string()), tokens }
}

/// Removes expired tokens.
async fn reap_expired_tokens(context: &LeaderContext) {
    let mut pauses = RETRY_PAUSES;
    loop {
        let mut changed = context.node.catalog.watch(Topic::Acl);
        let now = clock::unix_millis();
        let state = context.node.catalog.state();
        let ended: Vec<Uuid> =
            state.token_expiries().take_while(|(until, _)| *until <= now).map(|(_, accessor)| accessor).collect();
        let next = state.token_expiries().nth(ended.len()).map(|(until, _)| until);
        drop(state);
        if !ended.is_empty()
            && let Err(error) = context.proposer.propose(Command::Access(AclChange::DeleteTokens(ended))).await
        {
            tracing::warn!(target: "agent.server", %error, "cannot remove expired tokens yet, retrying");
            pauses.wait().await;
            continue;
        }
        pauses.reset();
        let pause = next.map_or(CHECK_INTERVAL, |next| Duration::from_millis(next - now).min(CHECK_INTERVAL));
        tokio::select! {
            () = changed.changed() => {}
            () = sleep(pause) => {}
        }
    }
}

/// Replicates policies, roles and tokens from the primary datacenter whenever they change there. While it is
/// unreachable, the replicated ones stay valid.
async fn replicate_acl(context: &LeaderContext) {
    let primary = &context.node.options.acl.primary_datacenter;
    if primary.is_empty()
        || context.node.acl_resolver.settings().datacenter.eq_ignore_ascii_case(primary)
        || context.node.acl_resolver.agent_tokens().replication.is_empty()
    {
        return std::future::pending().await;
    }
    let report = &context.acl_replication;
    // A restored snapshot may have tokens that were deleted in the primary datacenter.
    let mut restored = context.node.catalog.watch(Topic::Restored);
    report.0.lock().running = true;
    let _stops = ReplicationGuard(report);
    let mut pauses = RETRY_PAUSES;
    let mut compared = AclComparison::default();
    loop {
        match replicate_once(context, primary, &mut compared).await {
            Ok((index, mut changed)) => {
                note(report, Ok(index));
                pauses.reset();
                tokio::select! {
                    () = changed.changed() => {}
                    () = restored.changed() => {}
                    () = sleep(CHECK_INTERVAL) => {}
                }
            }
            Err(error) => {
                note(report, Err(error));
                pauses.wait().await;
            }
        }
    }
}

/// Takes over the current records of the primary datacenter. Returns their index, and a watch for later ones.
async fn replicate_once(
    context: &LeaderContext,
    primary: &str,
    compared: &mut AclComparison,
) -> Result<(u64, TopicWatch), DutyError> {
    let catalog = context
        .node
        .router
        .catalog(primary)
        .ok_or_else(|| DutyError::Blocked(format!("datacenter {primary:?} is not known")))?;
    let changed = catalog.watch(Topic::Acl);
    let current = catalog
        .fetch_current(SubscriptionKey::Access)
        .await
        .map_err(|error| DutyError::Blocked(format!("cannot read the policies of datacenter {primary:?}: {error}")))?;
    let (index, records) = current.state.subscribed_acl().ok_or_else(|| {
        DutyError::Blocked(format!(
            "datacenter {primary:?} does not return its policies: does acl.tokens.replication have permission to read \
             them?"
        ))
    })?;
    let (put, gone) = compared.advance_to(context.node.catalog.state().replicated_acl(), records);
    take_over(context, put, compared.deletion_of(gone)).await?;
    Ok((index, changed))
}

/// Marks the replication as stopped when dropped.
struct ReplicationGuard<'a>(&'a AclReplicationReport);

impl Drop for ReplicationGuard<'_> {
    fn drop(&mut self) {
        self.0.0.lock().running = false;
    }
}

fn note(report: &AclReplicationReport, outcome: Result<u64, DutyError>) {
    let mut report = report.0.lock();
    match outcome {
        Ok(index) => (report.index, report.succeeded) = (index, Some(clock::unix_millis())),
        Err(error) => {
            let error = error.to_string();
            if report.error != error || report.succeeded > report.failed {
                tracing::warn!(
                    target: "agent.server", error,
                    "cannot replicate ACLs from the primary datacenter"
                );
            }
            (report.error, report.failed) = (error, Some(clock::unix_millis()));
        }
    }
}

async fn take_over(context: &LeaderContext, put: Vec<AclRecord>, deletion: Option<AclChange>) -> Result<(), DutyError> {
    let mut changes: Vec<AclChange> = split_into_batches(put, RECORDS_PER_COMMAND)
        .into_iter()
        .map(|put| AclChange::Mirror { put, gone: Vec::new() })
        .collect();
    changes.extend(deletion);
    for change in changes {
        let applied = context.proposer.propose(Command::Access(change)).await?;
        applied.outcome?;
    }
    Ok(())
}

/// The last comparison with the primary datacenter. The next one reads only what differed, or has changed on either side.
#[derive(Default)]
struct AclComparison {
    local: ReplicatedAcl,
    remote: ReplicatedAcl,
    differing: BTreeSet<AclRecordId>,
}

impl AclComparison {
    /// Returns the records to write and the ids to delete here.
    fn advance_to(&mut self, local: ReplicatedAcl, remote: ReplicatedAcl) -> (Vec<AclRecord>, Vec<Uuid>) {
        let global = |acl: &ReplicatedAcl, id| {
            acl.get(id).filter(|record| !matches!(record, AclRecord::Token(token) if token.local))
        };
        self.differing.extend(local.changed_since(&self.local).chain(remote.changed_since(&self.remote)));
        self.differing.retain(|id| global(&local, *id) != global(&remote, *id));
        let mut put = Vec::new();
        let mut gone = Vec::new();
        for &id in &self.differing {
            match global(&remote, id) {
                Some(record) => put.push(record),
                None => gone.push(id.uuid()),
            }
        }
        (self.local, self.remote) = (local, remote);
        (put, gone)
    }

    /// A deletion takes every kind of record with an id, so it puts back those that the primary datacenter still has.
    fn deletion_of(&self, gone: Vec<Uuid>) -> Option<AclChange> {
        let ids = gone.iter().flat_map(|&id| [AclRecordId::Policy(id), AclRecordId::Role(id), AclRecordId::Token(id)]);
        let put = ids.filter_map(|id| self.remote.get(id)).collect();
        (!gone.is_empty()).then_some(AclChange::Mirror { put, gone })
    }
}

#[cfg(test)]
mod tests {
    use usher_catalog::acl::AclPolicy;

    use super::*;

    #[test]
    fn a_deleted_token_of_the_configuration_is_not_made_again() {
        let secrets = ["first", "agents"].map(Secret::from);
        let [initial_management, agents] = secrets.clone().map(Some);
        let options = AclOptions { initial_management, agents, ..AclOptions::default() };
        let mut state = CatalogState::default();
        let mut apply = |index, change| {
            state.apply(index, Command::Access(change), &mut usher_catalog::ChangeSet::default()).unwrap();
            state.clone()
        };
        assert_eq!(missing_tokens(&options, &CatalogState::default(), &[]), secrets);
        let state = apply(1, AclChange::EnsureDefaults(Box::new(acl_defaults(&options, &secrets))));
        assert!(missing_tokens(&options, &state, &[]).is_empty() && is_initialized(&state));
        let first = state.token_by_secret(&secrets[0]).unwrap().accessor;
        let state = apply(2, AclChange::DeleteTokens(vec![first]));
        assert!(missing_tokens(&options, &state, &[]).is_empty(), "it was deleted");
        assert_eq!(missing_tokens(&options, &state, &secrets), secrets[..1], "a restored snapshot lacks it");
    }

    #[test]
    fn differences_are_replicated_and_local_tokens_stay() {
        let token = |number: u128, local| {
            let (accessor, secret) = (Uuid::from_u128(number), Secret::new(number.to_string()));
            AclRecord::Token(Arc::new(AclToken { accessor, secret, local, ..AclToken::default() }))
        };
        let policy = |number: u128, name: &str| {
            AclRecord::Policy(Arc::new(AclPolicy {
                id: Uuid::from_u128(number),
                name: name.into(),
                ..AclPolicy::default()
            }))
        };
        let state = |records: &[AclRecord]| {
            let mut state = CatalogState::default();
            let put = AclChange::Mirror { put: records.to_vec(), gone: Vec::new() };
            state.apply(1, Command::Access(put), &mut usher_catalog::ChangeSet::default()).unwrap();
            state
        };
        let local = state(&[policy(10, "a"), policy(11, "old"), token(20, false)]);
        let remote = [policy(10, "a"), policy(12, "new"), token(21, false), token(22, true)];
        let mut compared = AclComparison::default();
        let mut difference = |local: &CatalogState| compared.advance_to(local.replicated_acl(), remote.to_vec().into());
        let expected = (vec![policy(12, "new"), token(21, false)], [11, 20].map(Uuid::from_u128).to_vec());
        assert_eq!(difference(&local), expected);
        assert_eq!(difference(&local), expected, "the write has failed");
        assert_eq!(difference(&state(&remote)), (Vec::new(), Vec::new()));
        assert_eq!(difference(&local), expected, "a snapshot was restored");

        let mut with_one_id = state(&[policy(10, "a"), token(10, false)]);
        let remote = ReplicatedAcl::from(vec![policy(10, "a")]);
        let (_, gone) = compared.advance_to(with_one_id.replicated_acl(), remote.clone());
        let deletion = Command::Access(compared.deletion_of(gone).unwrap());
        with_one_id.apply(2, deletion, &mut usher_catalog::ChangeSet::default()).unwrap();
        assert_eq!(with_one_id.replicated_acl(), remote);
    }
}
