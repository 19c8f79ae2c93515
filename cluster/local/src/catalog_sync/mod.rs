//! Synchronises this agent's registrations with the catalog: proposes the differences, under the locks that serialise
//! the changes of each service. A single registration is one command, or several if it is large. A full sync combines
//! many small ones into one transaction.
//!
//! ```text
//!   target ─► own_writes (is our copy of the catalog new enough?) ─► comparison ─► commands ─► parts ─► proposed ─► report
//! ```
//!
//! A registration that the catalog refuses, or that is too large for it, does not hold up the others.
//!
//! - `comparison`: what differs, and the commands for it. `parts`: splits large ones. `report`: what was changed.
//! - `own_writes`: the log indexes of what was sent. `former_tokens`: tokens of removed registrations.
//! - `check_results`: sends the results of checks. `target_locks`: a lock for each target.
//! - `lasting_outage`: keeps changes from waiting for a leader.

mod check_results;
pub mod comparison;
mod former_tokens;
mod lasting_outage;
mod own_writes;
mod parts;
mod report;
mod target_locks;

use std::{collections::BTreeSet, fmt::Display, sync::Arc};

use arc_swap::ArcSwap;
use futures_util::{StreamExt, stream};
use tokio::sync::{MutexGuard, Notify};
use tokio_util::sync::CancellationToken;
use usher_catalog::{
    Catalog, Lookup, NodeEntry,
    acl::Secret,
    authz::AclResolver,
    command::{Command, CommandRefusal, MAX_BATCH_BYTES},
    proposal::{AppliedCommand, ClusterError},
    transaction,
};
use usher_model::{CheckId, Service, ServiceId, msgpack::encoded_length, permission::PermissionDenied};
use usher_platform::conditions::{ConditionKind, ConditionRegistry};

use self::{
    comparison::{SyncComparison, SyncMode, SyncPlan},
    former_tokens::FormerTokens,
    lasting_outage::LastingOutage,
    own_writes::OwnWrites,
    parts::split_registration,
    report::{SyncReport, describe},
    target_locks::TargetLocks,
};
use super::{
    LocalError, Proposer,
    check_results::schedule::UnsentResults,
    declared_tags::DeclaredTags,
    node::OwnNode,
    registrations::{OperationEffect, RegistrationOperation, SyncTarget},
    writer::RegistrationEditor,
};

/// Targets per transaction in a full sync.
const MAX_BATCH_TARGETS: usize = 32;
/// Transactions proposed at a time.
const MAX_PUSHES: usize = 4;
/// Attempts for one target if the catalog changes meanwhile.
const MAX_PLAN_ATTEMPTS: usize = 4;

/// Changes of several targets for one transaction.
#[derive(Default)]
struct PushBatch {
    reports: Vec<SyncReport>,
    operations: Vec<transaction::TxnOp>,
    bytes: usize,
}

/// Keeps the catalog in sync with the registrations.
pub(crate) struct CatalogSync {
    /// This node. Its name never changes; a reload may change its metadata.
    node: ArcSwap<OwnNode>,
    is_server: bool,
    catalog: Arc<Catalog>,
    proposer: Arc<dyn Proposer>,
    acl_resolver: Arc<AclResolver>,
    registrations: RegistrationEditor,
    unsent_results: Arc<UnsentResults>,
    declared_tags: Arc<DeclaredTags>,
    former_tokens: FormerTokens,
    /// Held through a whole change of a target, from the disk to the catalog.
    change_locks: TargetLocks,
    /// Held from reading a target's state until the catalog has it, and never while waiting for the disk. Taken after
    /// `change_locks`.
    send_locks: TargetLocks,
    writes: OwnWrites,
    outage: LastingOutage,
    /// Requests a full sync from the task `anti_entropy`.
    full_sync_requested: Notify,
    /// The error of the last change that could not be sent, until one can.
    unsent_reason: parking_lot::Mutex<Option<String>>,
    /// Cancelled by the first full sync that succeeds.
    pub(crate) first_sync: CancellationToken,
    conditions: ConditionRegistry,
}

/// Dependencies of a [`CatalogSync`].
pub(crate) struct SyncOptions {
    pub(crate) node: OwnNode,
    pub(crate) is_server: bool,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) proposer: Arc<dyn Proposer>,
    pub(crate) acl_resolver: Arc<AclResolver>,
    pub(crate) registrations: RegistrationEditor,
    pub(crate) unsent_results: Arc<UnsentResults>,
    pub(crate) declared_tags: Arc<DeclaredTags>,
    pub(crate) conditions: ConditionRegistry,
}

impl CatalogSync {
    pub(crate) fn new(options: SyncOptions) -> Self {
        Self {
            node: ArcSwap::from_pointee(options.node),
            is_server: options.is_server,
            catalog: options.catalog,
            proposer: options.proposer,
            acl_resolver: options.acl_resolver,
            registrations: options.registrations,
            unsent_results: options.unsent_results,
            declared_tags: options.declared_tags,
            former_tokens: FormerTokens::default(),
            change_locks: TargetLocks::new(),
            send_locks: TargetLocks::new(),
            writes: OwnWrites::default(),
            outage: LastingOutage::default(),
            full_sync_requested: Notify::new(),
            unsent_reason: parking_lot::Mutex::default(),
            first_sync: CancellationToken::new(),
            conditions: options.conditions,
        }
    }

    /// This agent's node.
    pub(crate) fn node(&self) -> Arc<OwnNode> {
        self.node.load_full()
    }

    /// Changes the node's metadata, and requests a full sync if it differs.
    pub(crate) fn set_node_meta(&self, change: impl FnOnce(&mut OwnNode)) {
        let mut node = OwnNode::clone(&self.node.load());
        change(&mut node);
        if node != **self.node.load() {
            self.node.store(Arc::new(node));
            self.request_full_sync();
        }
    }

    /// The error of the last change that could not be sent, until one can.
    pub(crate) fn unsent_reason(&self) -> Option<String> {
        self.unsent_reason.lock().clone()
    }

    pub(crate) fn set_lasting_outage(&self, is_ongoing: bool) {
        self.outage.set(is_ongoing);
    }

    pub(crate) fn has_access_control(&self) -> bool {
        self.acl_resolver.settings().enabled
    }

    /// Requests a full sync.
    pub(crate) fn request_full_sync(&self) {
        self.full_sync_requested.notify_one();
    }

    /// Waits until a full sync is requested.
    pub(crate) async fn full_sync_requested(&self) {
        self.full_sync_requested.notified().await;
    }

    /// Changes the registrations. See [`RegistrationEditor::change`].
    pub(crate) async fn change(&self, operation: RegistrationOperation) -> Result<OperationEffect, LocalError> {
        let before = self.registrations.load();
        let effect = self.registrations.change(operation).await?;
        if self.has_access_control() {
            let after = self.registrations.load();
            for target in effect.targets.iter().filter(|target| after.token_of(target).is_none()) {
                if let Some(registered) = before.token_of(target) {
                    self.former_tokens.keep(target.clone(), self.registration_token(registered));
                }
            }
        }
        Ok(effect)
    }

    /// Full sync: compares all registrations with the catalog, and sends those that differ.
    pub(crate) async fn sync_full(&self) -> Result<(), ClusterError> {
        let written = self.writes.last();
        self.proposer.refresh_own_node(0).await?;
        if let Some(index) = written {
            self.proposer.refresh_own_node(index).await?;
            self.writes.mark_visible(index);
        }
        // Take over the node first if it has another agent's ID: until then, comparisons ignore its services and
        // checks.
        if !self.with_comparison(|comparison| comparison.owns_node()) {
            self.push_targets(vec![SyncTarget::Node], SyncMode::AntiEntropy).await?;
            self.await_own_writes([&SyncTarget::Node]).await?;
        }
        let mut targets = self.with_comparison(|comparison| comparison.differing_targets());
        targets.extend(self.former_tokens.targets());
        targets.sort_unstable();
        targets.dedup();
        let differing: BTreeSet<String> = targets.iter().map(describe).collect();
        self.conditions.retain(ConditionKind::SyncRefused, |subject| differing.contains(subject));
        self.push_targets(targets, SyncMode::AntiEntropy).await?;
        *self.unsent_reason.lock() = None;
        self.first_sync.cancel();
        Ok(())
    }

    /// The catalog's entry of this node; `None` also until a client agent has loaded it. Then everything counts as
    /// missing, and sending it again changes nothing.
    pub(crate) fn catalog_entry(&self) -> Option<Arc<NodeEntry>> {
        match self.catalog.load().node_entry(&self.node.load().name) {
            Lookup::Found(entry) => Some(entry.clone()),
            Lookup::Absent | Lookup::NotLoaded(_) => None,
        }
    }

    /// Calls `look` with the current registrations and the catalog's entry of this node.
    fn with_comparison<T>(&self, look: impl FnOnce(SyncComparison<'_>) -> T) -> T {
        let entry = self.catalog_entry();
        let records = self.registrations.load();
        let node = self.node.load();
        let is_output_pending = |key: &CheckId| self.unsent_results.queue.lock().is_output_pending(key);
        let are_tags_pending = |key: &ServiceId| self.declared_tags.is_pending(key);
        look(SyncComparison {
            node: &node,
            records: &records,
            entry: entry.as_deref(),
            server: self.is_server,
            is_output_pending: &is_output_pending,
            are_tags_pending: &are_tags_pending,
            is_node_separate: self.has_access_control(),
        })
    }

    /// Synchronises these targets. An error applies to all of them.
    pub(crate) async fn push_targets(&self, targets: Vec<SyncTarget>, mode: SyncMode) -> Result<(), ClusterError> {
        let groups: Vec<BTreeSet<SyncTarget>> =
            targets.chunks(MAX_BATCH_TARGETS).map(|group| group.iter().cloned().collect()).collect();
        let mut pushes = stream::iter(groups)
            .map(|group| {
                self.outage.give_way(async move {
                    for target in self.push_batched(group, mode).await? {
                        let _lock = self.change_locks.lock(&target).await;
                        self.push_and_report(&target, mode).await?;
                    }
                    Ok(())
                })
            })
            .buffer_unordered(MAX_PUSHES);
        while let Some(pushed) = pushes.next().await {
            pushed?;
        }
        Ok(())
    }

    /// Synchronises several targets in few transactions. Returns those that have to be handled one by one: services
    /// that adopt the catalog's tags, large ones, and all of a transaction if the catalog refuses one of them.
    async fn push_batched(
        &self,
        targets: BTreeSet<SyncTarget>,
        mode: SyncMode,
    ) -> Result<Vec<SyncTarget>, ClusterError> {
        // With ACLs enabled, each target has its own token.
        if targets.len() < 2 || self.has_access_control() {
            return Ok(Vec::from_iter(targets));
        }
        let _changing = self.change_locks.lock_all(&targets).await;
        let _sending = self.send_locks.lock_all(&targets).await;
        self.await_own_writes(&targets).await?;
        let mut batch = PushBatch::default();
        let mut separate = Vec::new();
        for target in targets {
            let commands = match self.plan(&target, mode) {
                SyncPlan::InSync => continue,
                SyncPlan::AdoptTags(_) => {
                    separate.push(target);
                    continue;
                }
                SyncPlan::Propose(commands) => commands,
            };
            let report = SyncReport::new(&target, mode, &commands);
            let operations: Vec<_> = commands.into_iter().filter_map(operation).collect();
            let bytes = encoded_length(&operations);
            if bytes > MAX_BATCH_BYTES {
                separate.push(target);
                continue;
            }
            if batch.bytes + bytes > MAX_BATCH_BYTES {
                separate.extend(self.propose_batch(std::mem::take(&mut batch)).await?);
            }
            batch.reports.push(report);
            batch.operations.extend(operations);
            batch.bytes += bytes;
        }
        separate.extend(self.propose_batch(batch).await?);
        Ok(separate)
    }

    /// Proposes a batch. Returns its targets if the catalog refuses it.
    async fn propose_batch(&self, batch: PushBatch) -> Result<Vec<SyncTarget>, ClusterError> {
        let PushBatch { reports, operations, .. } = batch;
        if reports.is_empty() {
            return Ok(Vec::new());
        }
        let applied = self.proposer.propose_with_token("", Command::Transaction(operations)).await?;
        self.writes.record_write(reports.iter().map(|report| &report.target), applied.index);
        if applied.outcome.is_err() {
            return Ok(reports.into_iter().map(|report| report.target).collect());
        }
        for report in &reports {
            report.finish(&self.declared_tags);
            self.record_service(&report.target);
        }
        Ok(Vec::new())
    }

    /// Sends a change to the catalog; the caller holds its lock. Without a leader it is sent later. An error says why
    /// the catalog refuses it permanently.
    pub(crate) async fn push_effect(&self, effect: &OperationEffect) -> Result<(), String> {
        let mut outcome = Ok(());
        for target in &effect.targets {
            match self.outage.cut_short(self.push_and_report(target, SyncMode::Registration)).await {
                Ok(None) => {}
                Ok(Some(refusal)) => outcome = outcome.and(Err(refusal.to_string())),
                Err(error) => {
                    tracing::warn!(
                        target: "agent",
                        error = %error,
                        "Registration is stored and will be synchronised later: {}",
                        describe(target)
                    );
                    *self.unsent_reason.lock() = Some(error.to_string());
                    self.request_full_sync();
                    break;
                }
            }
        }
        if effect.is_ahead_of_disk {
            self.registrations.flush().await;
        }
        outcome
    }

    /// The same, but a refusal is only logged.
    pub(crate) async fn push_or_log(&self, effect: &OperationEffect) {
        let _logged = self.push_effect(effect).await;
    }

    /// Waits until this agent's copy of the catalog has the services of a change that was sent, if it denies that they exist.
    /// Resolvers would cache that denial.
    pub(crate) async fn await_new_services(&self, effect: &OperationEffect) {
        let records = self.registrations.load();
        for target in &effect.targets {
            let SyncTarget::Service(key) = target else { continue };
            let Some(name) = records.service(key).map(|service| service.name.clone()) else { continue };
            let state = self.catalog.state();
            if state.service_entry(&name).is_absent()
                && self.unsent_reason().is_none()
                && let Err(error) = self.proposer.refresh_service(&name, self.writes.highest()).await
            {
                tracing::debug!(target: "agent", %error, service = name.as_str(), "cannot fetch a new service from the catalog");
            }
        }
    }

    /// Calls [`Self::push_locked`]. A refusal or an ACL denial is logged and raises a condition, but a denial does not
    /// fail the call.
    async fn push_and_report(
        &self,
        target: &SyncTarget,
        mode: SyncMode,
    ) -> Result<Option<CommandRefusal>, ClusterError> {
        match self.push_locked(target, mode).await {
            Ok(None) => {
                self.forget_refusal(target);
                Ok(None)
            }
            Ok(Some(refusal)) => {
                tracing::warn!(target: "agent", error = %refusal, "The catalog refused {}", describe(target));
                self.raise_refusal(target, &refusal);
                Ok(Some(refusal))
            }
            Err(ClusterError::Denied(denied)) => {
                tracing::warn!(target: "agent", error = %denied, "Blocked by access control: {}", describe(target));
                // A denial for the node itself is harmless: the leader registers every member.
                if *target != SyncTarget::Node {
                    self.raise_refusal(target, &PermissionDenied::for_people(&denied.to_string()));
                }
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// The reason why the servers have refused the last attempt for a target.
    pub(crate) fn refusal(&self, target: &SyncTarget) -> Option<String> {
        let subject = describe(target);
        let detail = self.conditions.detail(ConditionKind::SyncRefused, &subject)?;
        Some(detail.trim_prefix(&format!("{subject}: ")).to_owned())
    }

    pub(crate) fn forget_refusal(&self, target: &SyncTarget) {
        self.conditions.clear(ConditionKind::SyncRefused, &describe(target));
    }

    fn raise_refusal(&self, target: &SyncTarget, reason: &dyn Display) {
        let subject = describe(target);
        self.conditions.raise(ConditionKind::SyncRefused, &subject, format!("{subject}: {reason}"));
    }

    /// Returns the refusal if the catalog refuses the target permanently. After a denial every full sync tries again,
    /// since the token may get the permission.
    async fn push_locked(&self, target: &SyncTarget, mode: SyncMode) -> Result<Option<CommandRefusal>, ClusterError> {
        for _ in 0..MAX_PLAN_ATTEMPTS {
            let sending = self.send_locks.lock(target).await;
            self.await_own_writes([target]).await?;
            if let Some(refusal) = self.ensure_node_registered(target).await? {
                return Ok(Some(refusal));
            }
            match self.plan(target, mode) {
                SyncPlan::InSync => {
                    if let Some(removal) = self.unseen_removal(target) {
                        // A refusal only means that the catalog has no such registration.
                        let _refusal = self.propose_all(target, mode, vec![removal]).await?;
                    }
                    self.former_tokens.forget(target);
                    return Ok(None);
                }
                SyncPlan::Propose(commands) => match self.propose_all(target, mode, commands).await? {
                    None => return Ok(None),
                    // The catalog has lost the service meanwhile. The next attempt registers it, too.
                    Some(CommandRefusal::MissingService { .. }) => {}
                    Some(refusal) => return Ok(Some(refusal)),
                },
                SyncPlan::AdoptTags(tags) => {
                    let SyncTarget::Service(id) = target else { return Ok(None) };
                    drop(sending);
                    let adopted = self.change(RegistrationOperation::AdoptTags { id: id.clone(), tags }).await;
                    adopted.map_err(|error| ClusterError::Stopped(error.to_string()))?;
                }
            }
        }
        // The catalog changes faster than it can be read. The next full sync continues.
        Ok(None)
    }

    /// With ACLs enabled, the targets on a node are written with other tokens than the node itself, which has to exist
    /// first. If it differs, the next full sync updates it. An agent without permission to see and write its node relies on
    /// the leader, which registers all members: its services do not wait for that permission.
    async fn ensure_node_registered(&self, target: &SyncTarget) -> Result<Option<CommandRefusal>, ClusterError> {
        if *target == SyncTarget::Node
            || !self.acl_resolver.settings().enabled
            || self.with_comparison(|comparison| comparison.entry.is_some() && comparison.owns_node())
        {
            return Ok(None);
        }
        let node = vec![Command::Register(self.node.load().registration())];
        match self.propose_all(&SyncTarget::Node, SyncMode::Registration, node).await {
            Ok(None) => self.await_own_writes([&SyncTarget::Node]).await.map(|()| None),

            // If it belongs to another agent, so does everything on it.
            Err(ClusterError::Denied(denied)) if self.with_comparison(|comparison| comparison.owns_node()) => {
                tracing::debug!(target: "agent", error = %denied, "The leader manages this node");
                Ok(None)
            }
            result => result,
        }
    }

    /// An unconditional removal for a deregistered target, used if ACLs hide the catalog's entry so that it cannot be
    /// compared.
    fn unseen_removal(&self, target: &SyncTarget) -> Option<Command> {
        let is_removed =
            self.former_tokens.get(target).is_some() && self.registrations.load().token_of(target).is_none();
        let removal = |service_id, check_id| Some(self.with_comparison(|it| it.deregister(service_id, check_id)));
        match target {
            _ if !is_removed || self.with_comparison(|comparison| comparison.entry.is_some()) => None,
            SyncTarget::Node => None,
            SyncTarget::Service(key) => removal(key, ""),
            SyncTarget::Check(key) => removal("", key),
        }
    }

    /// Token with which a target is written: its own, or one of the agent's.
    fn token_of(&self, target: &SyncTarget) -> Secret {
        // A target that is not registered here any more is removed with the agent token, which may write the node.
        match self.registrations.load().token_of(target) {
            None => self.acl_resolver.agent_tokens().agent_token().clone(),
            Some(registered) => self.registration_token(registered),
        }
    }

    /// Token that a registration is written with. `declared` tells whether a configuration file declares it.
    fn registration_token(&self, (token, declared): (String, bool)) -> Secret {
        let agent_tokens = self.acl_resolver.agent_tokens();
        match token.as_str() {
            "" if declared && !agent_tokens.config_file_registration.is_empty() => {
                agent_tokens.config_file_registration.clone()
            }
            "" if agent_tokens.default.is_empty() => agent_tokens.agent.clone(),
            "" => agent_tokens.default.clone(),
            token => token.into(),
        }
    }

    /// Waits until this agent's copy of the catalog has the last writes of these targets.
    async fn await_own_writes<'a>(
        &self,
        targets: impl IntoIterator<Item = &'a SyncTarget>,
    ) -> Result<(), ClusterError> {
        match self.writes.last_of(targets) {
            None => Ok(()),
            Some(index) => {
                self.proposer.refresh_own_node(index).await?;
                self.writes.mark_visible(index);
                Ok(())
            }
        }
    }

    fn plan(&self, target: &SyncTarget, mode: SyncMode) -> SyncPlan {
        self.with_comparison(|comparison| {
            let plan = comparison.plan(target, mode);
            if plan == SyncPlan::InSync
                && let SyncTarget::Service(key) = target
                && let Some(service) = comparison.records.service(key)
            {
                self.declared_tags.mark_known(key, &service.tags);
            }
            plan
        })
    }

    /// Proposes all commands, and returns the first refusal.
    async fn propose_all(
        &self,
        target: &SyncTarget,
        mode: SyncMode,
        commands: Vec<Command>,
    ) -> Result<Option<CommandRefusal>, ClusterError> {
        let mut refusal = None;
        let token = self.token_of(target);
        let report = SyncReport::new(target, mode, &commands);
        for command in commands.into_iter().flat_map(in_parts) {
            if let Err(error) = command.check_size() {
                refusal = refusal.or(Some(CommandRefusal::Invalid(error.to_string())));
                continue;
            }
            let applied = match &command {
                Command::Deregister(_) => self.propose_removal(target, mode, &token, command).await?,
                _ => self.propose_registration(&token, command).await?,
            };
            self.writes.record_write([target], applied.index);
            *self.unsent_reason.lock() = None;
            refusal = refusal.or(applied.outcome.err());
        }
        if refusal.is_none() {
            report.finish(&self.declared_tags);
            self.record_service(target);
            self.former_tokens.forget(target);
        }
        Ok(refusal)
    }

    /// Records that the catalog has accepted the current version of `target`. The caller holds its change lock.
    fn record_service(&self, target: &SyncTarget) {
        if let SyncTarget::Service(key) = target
            && let Some(service) = self.registrations.load().service(key)
        {
            self.writes.record_service(target, service.clone());
        }
    }

    /// See [`LocalRegistry::services_written_after`](crate::LocalRegistry::services_written_after).
    pub(crate) fn services_written_after(&self, index: u64) -> Vec<Arc<Service>> {
        self.writes.services_after(index)
    }

    /// Proposes a removal with `token`, and falls back to other tokens: the service's token may be deleted, and the
    /// agent token may be unset. This is safe because the local deregistration was already authorized.
    async fn propose_removal(
        &self,
        target: &SyncTarget,
        mode: SyncMode,
        token: &Secret,
        removal: Command,
    ) -> Result<AppliedCommand, ClusterError> {
        let mut result = self.proposer.propose_with_token(token.reveal(), removal.clone()).await;
        let own_token = match mode {
            SyncMode::Registration => self.own_token(),
            SyncMode::AntiEntropy => self.acl_resolver.agent_tokens().agent_token().clone(),
        };
        for other in [Some(own_token), self.former_tokens.get(target)].into_iter().flatten() {
            if !matches!(result, Err(ClusterError::Denied(_))) {
                break;
            }
            if other != *token {
                result = self.proposer.propose_with_token(other.reveal(), removal.clone()).await;
            }
        }
        result
    }

    /// Proposes a registration with `token`, or with the agent's own if a rotation has replaced that one.
    async fn propose_registration(&self, token: &Secret, command: Command) -> Result<AppliedCommand, ClusterError> {
        let again = self.acl_resolver.agent_tokens().is_replaced(token).then(|| command.clone());
        match (self.proposer.propose_with_token(token.reveal(), command).await, again) {
            (Err(ClusterError::Denied(_)), Some(command)) => {
                self.proposer.propose_with_token(self.own_token().reveal(), command).await
            }
            (result, _) => result,
        }
    }

    pub(crate) fn services_registered_with(&self, matches: impl Fn(&Secret) -> bool) -> (Vec<String>, Vec<Secret>) {
        let registrations = self.registrations.load();
        let all = registrations.service_tokens().map(|(name, token)| (name.to_owned(), Secret::from(token)));
        let (names, tokens): (BTreeSet<_>, BTreeSet<_>) = all.filter(|(_, token)| matches(token)).unzip();
        (Vec::from_iter(names), Vec::from_iter(tokens))
    }

    /// Token of the agent itself. Servers share an internal token with all permissions.
    fn own_token(&self) -> Secret {
        let of_servers = self.catalog.load().server_secret().clone();
        if of_servers.is_empty() { self.acl_resolver.agent_tokens().agent_token().clone() } else { of_servers }
    }

    /// Serialises the changes of a target.
    pub(crate) async fn lock(&self, target: &SyncTarget) -> MutexGuard<'_, ()> {
        self.outage.take_precedence(self.change_locks.lock(target)).await
    }
}

/// A planned command as operation of a transaction. Plans have only registrations and deregistrations.
fn operation(command: Command) -> Option<transaction::TxnOp> {
    match command {
        Command::Register(registration) => Some(transaction::TxnOp::Register(Box::new(registration))),
        Command::Deregister(deregistration) => Some(transaction::TxnOp::Deregister(deregistration)),
        _ => None,
    }
}

/// A planned command in parts that fit into the log.
fn in_parts(command: Command) -> Vec<Command> {
    match command {
        Command::Register(registration) => {
            split_registration(registration).into_iter().map(Command::Register).collect()
        }
        other => vec![other],
    }
}
