//! Sends check results to the catalog: many together, with their latest state.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use usher_catalog::{
    acl::Secret,
    command::{Command, Registration},
    proposal::ClusterError,
};
use usher_model::{Check, CheckId, permission::PermissionDenied};

use super::{
    CatalogSync,
    comparison::SyncMode,
    parts::{split_registration, without_service_tags},
};
use crate::registrations::SyncTarget;

/// Maximum time that results wait for a pending registration of their service, which would include them. Bounded
/// because the registration may be blocked on a hung disk.
const MAX_WAIT_FOR_CHANGE: Duration = Duration::from_millis(250);

impl CatalogSync {
    /// Sends the current results of these checks to the catalog together. Without a leader it fails at once: waiting
    /// would block registrations of these services, and the results are sent later with their latest state.
    pub(crate) async fn push_results(&self, keys: &[CheckId]) -> Result<(), ClusterError> {
        let records = self.registrations.load();
        let mut by_token: BTreeMap<Secret, Vec<CheckId>> = BTreeMap::new();
        for key in keys {
            let token = records.target_of_check(key).map_or_default(|target| self.token_of(&target));
            by_token.entry(token).or_default().push(key.clone());
        }
        for (token, keys) in by_token {
            match self.outage.give_way(self.push_results_with(token.reveal(), &keys)).await {
                Err(ClusterError::Denied(denied)) => self.push_denied_results(&token, &keys, denied).await?,
                pushed => pushed?,
            }
        }
        Ok(())
    }

    /// Retries denied results with the agent token. The check's token may have been deleted, and DNS would keep
    /// returning a dead instance. If that is denied as well, each result is sent separately, so that one cannot block
    /// the others.
    async fn push_denied_results(
        &self,
        token: &Secret,
        keys: &[CheckId],
        denied: PermissionDenied,
    ) -> Result<(), ClusterError> {
        let own_token = self.own_token();
        if own_token != *token {
            match self.push_results_with(own_token.reveal(), keys).await {
                Err(ClusterError::Denied(_)) => {}
                Err(error) => return Err(error),
                Ok(()) if self.acl_resolver.agent_tokens().is_replaced(token) => return Ok(()),
                Ok(()) => {
                    let keys: Vec<_> = keys.iter().map(CheckId::folded).collect();
                    tracing::warn!(
                        target: "agent",
                        error = %denied,
                        "Check results are sent with the agent's own token, because their tokens have no permission to \
                         write them. Register these checks again with another token: {keys:?}"
                    );
                    return Ok(());
                }
            }
        }
        for key in keys {
            let alone = match keys.len() {
                1 => Err(ClusterError::Denied(denied.clone())),
                _ => self.push_results_with(token.reveal(), std::slice::from_ref(key)).await,
            };
            match alone {
                Err(ClusterError::Denied(denied)) => {
                    tracing::warn!(
                        target: "agent",
                        error = %denied,
                        "A check result is blocked by ACLs, so the catalog has a stale one: check={}",
                        key.folded()
                    );
                    if let Some(target) = self.registrations.load().target_of_check(key) {
                        self.raise_refusal(&target, &denied);
                    }
                }
                pushed => pushed?,
            }
        }
        Ok(())
    }

    async fn push_results_with(&self, token: &str, keys: &[CheckId]) -> Result<(), ClusterError> {
        let records = self.registrations.load();
        let targets: BTreeSet<SyncTarget> = keys.iter().filter_map(|key| records.target_of_check(key)).collect();
        let changing = tokio::time::timeout(MAX_WAIT_FOR_CHANGE, self.change_locks.lock_all(&targets)).await;
        let sending = self.send_locks.lock_all(&targets).await;
        let records = self.registrations.load();
        let checks: Vec<Check> = keys
            .iter()
            // A check that moved to another target meanwhile was sent with that move.
            .filter(|key| records.target_of_check(key).is_some_and(|target| targets.contains(&target)))
            .filter_map(|key| Some(without_service_tags(records.check(key)?)))
            .collect();
        if checks.is_empty() {
            return Ok(());
        }
        let node = self.node.load().registration();
        let mut is_refused = false;
        for part in split_registration(Registration { skip_node_update: true, checks, ..node }) {
            let ids: Vec<CheckId> = part.checks.iter().map(|check| check.id.clone()).collect();
            let command = Command::Register(part);
            if let Err(error) = command.check_size() {
                tracing::warn!(target: "agent", %error, "The catalog refused check results: checks={ids:?}");
                continue;
            }
            let applied = self.proposer.try_propose_with_token(token, command).await;
            let failure = applied.as_ref().err().filter(|error| !matches!(error, ClusterError::Denied(_)));
            *self.unsent_reason.lock() = failure.map(ToString::to_string);
            let applied = applied?;
            self.writes.record_write(&targets, applied.index);
            if changing.is_ok() {
                targets.iter().for_each(|target| self.record_service(target));
            }
            match applied.outcome {
                Ok(_) => ids.iter().for_each(|id| tracing::debug!(target: "agent", "Synced check: check={id}")),
                // The catalog has lost the service, or does not have it yet: it is registered completely.
                Err(refusal) => {
                    tracing::debug!(target: "agent", error = %refusal, "The catalog refused check results");
                    is_refused = true;
                }
            }
        }
        let is_change_pending = changing.is_err();
        drop((sending, changing));
        match is_refused {
            true if is_change_pending => self.request_full_sync(),
            true => self.push_targets(targets.into_iter().collect(), SyncMode::AntiEntropy).await?,
            false => {}
        }
        Ok(())
    }
}
