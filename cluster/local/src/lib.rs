//! Registrations of this agent: saved on disk, and synchronised with the catalog (anti-entropy).
//!
//! ```text
//!   definition ─► validate ─► registrations (a change tried on a draft) ─► store (on disk) ─► published
//!                                                                                                │
//!             catalog ◄── commands ◄── catalog_sync (what differs) ◄─────────────────────────────┘
//! ```
//!
//! `validate`, `from_definition` and `registrations` are pure. One task (`writer`) makes the changes in batches, so that
//! many registrations share the syncs of the disk. The caller then pushes its own change to the catalog by
//! `catalog_sync`, and a task (`anti_entropy`) compares everything periodically. Withdrawals and check results are
//! `published` at once, and results are not written to the store. `check_results` sends many to the catalog together.
//!
//! Changes of one service are serialised: the catalog never gets an older state of it after a newer one.

#![forbid(unsafe_code)]

mod anti_entropy;
pub mod catalog_sync;
mod check_ids;
mod check_results;
mod checks;
mod declared_tags;
mod draining;
mod from_definition;
mod growth;
pub mod health;
mod move_file;
pub mod node;
mod published;
pub(crate) mod registrations;
mod repair;
mod store;
mod store_journal;
pub mod validate;
mod writer;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::future::BoxFuture;
use imbl::OrdMap;
use tokio::sync::MutexGuard;
use tokio_util::sync::CancellationToken;
use usher_catalog::{
    Catalog, NodeEntry, SubscriptionSource, Topic, TopicWatch,
    acl::Secret,
    authz::AclResolver,
    command::Command,
    proposal::{AppliedCommand, ClusterError},
};
use usher_model::{
    AnyCase, Check, CheckId, HealthStatus, Service, ServiceDefinition, ServiceId, ServiceName, ServiceOrigin,
    check::CheckSpec, limits::LimitExceeded,
};
use usher_platform::{
    conditions::ConditionRegistry,
    datadir::{DataDirError, data_dir_error},
    supervisor,
};

pub use self::{
    anti_entropy::run as run_anti_entropy,
    check_ids::defined_id,
    check_results::push_task::run as run_check_sync,
    draining::run as run_draining_timer,
    from_definition::checks as declared_checks,
    registrations::{
        CheckSpecs, InstanceChanges, RegisteredDefinition, RegistrationTable, SyncTarget, maintenance_check,
        shared_check_ids,
    },
    repair::run as run_repair,
    validate::{service_warnings, validate_declared_check, validate_declared_service},
};
use self::{
    catalog_sync::{CatalogSync, SyncOptions, comparison::SyncMode},
    check_results::schedule::UnsentResults,
    move_file::MoveFile,
    node::OwnNode,
    published::PublishedTable,
    registrations::{
        AddressMoves, FileChange, OperationEffect, RegistrationOperation, StoredCheck, StoredService, UndoRecord,
    },
    store::RegistrationStore,
    validate::ScriptPolicy,
    writer::RegistrationEditor,
};

/// A registration that is saved and visible on this agent, and not in the catalog yet. Other changes of the same
/// service wait until it is dropped.
#[must_use]
pub struct PendingRegistration<'a> {
    local: &'a LocalRegistry,
    effect: OperationEffect,
    /// Ids of the registered checks.
    checks: Vec<CheckId>,
    /// State before the registration.
    undo_record: UndoRecord,
    _lock: MutexGuard<'a, ()>,
}

impl PendingRegistration<'_> {
    pub fn checks(&self) -> &[CheckId] {
        &self.checks
    }

    /// Whether the definition of its service differs from the one before.
    pub fn has_changed(&self) -> bool {
        self.effect.has_changed
    }

    /// Returns once the catalog has the registration or, without a leader, once its
    /// synchronisation is scheduled. If the catalog refuses it permanently, the previous state is restored.
    pub async fn push_to_catalog(self) -> Result<(), LocalError> {
        let Err(reason) = self.local.sync.push_effect(&self.effect).await else {
            self.local.sync.await_new_services(&self.effect).await;
            return Ok(());
        };
        let undone = self.local.sync.change(RegistrationOperation::Undo(Box::new(self.undo_record))).await?;
        // If it was sent in parts, the catalog may have some of them.
        self.local.sync.push_or_log(&undone).await;
        Err(LocalError::Refused(reason))
    }
}

/// A reload that is applied on this agent, and not in the catalog yet.
#[derive(Debug)]
pub struct PendingReload {
    pub changes: InstanceChanges,
    /// All that the files define, and all that has gone.
    pub targets: Vec<SyncTarget>,
}

/// Source of a definition: decides whether a reload replaces it and whether it is saved on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegistrationSource {
    /// A configuration file, which is read at every start and reload.
    Config,
    /// The HTTP API. The definition is saved on disk until it is deregistered.
    Api,
}

/// Snapshot of this agent's registrations. Clones share the data.
#[derive(Clone, Debug, Default)]
pub struct LocalState {
    pub services: OrdMap<ServiceId, Arc<Service>>,
    /// Checks by id.
    pub checks: OrdMap<String, Arc<Check>>,
}

impl LocalState {
    /// The service with that ID, ignoring case.
    pub fn service(&self, id: &str) -> Option<&Arc<Service>> {
        self.services.get(&AnyCase(id))
    }
}

/// Reason why a registration was refused. Nothing was changed. Clients match the texts.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LocalError {
    /// The definition is not valid; the text says where.
    #[error("{0}")]
    Invalid(String),
    /// It could not be saved on disk.
    #[error("cannot store the registration: {0}")]
    Io(#[from] std::io::Error),
    /// The service of a check is not registered on this agent.
    #[error("ServiceID \"{0}\" does not exist")]
    UnknownService(String),
    #[error("No service registered with ID \"{0}\"")]
    NoSuchService(String),
    #[error("another instance has the ID \"{0}\"")]
    IdTaken(String),
    /// A check runs a command, which checks from this source may not.
    #[error("{}", scripts_disabled(*.0))]
    ScriptsDisabled(RegistrationSource),
    #[error("the catalog refuses the registration, so nothing was changed: {0}")]
    Refused(String),
    #[error("the agent is stopping")]
    Stopped,
}

impl From<LimitExceeded> for LocalError {
    fn from(exceeded: LimitExceeded) -> Self {
        Self::Invalid(exceeded.to_string())
    }
}

fn scripts_disabled(source: RegistrationSource) -> &'static str {
    match source {
        RegistrationSource::Api => {
            "Scripts are disabled on this agent from remote calls; to enable, configure 'enable_script_checks' to true"
        }
        RegistrationSource::Config => {
            "Scripts are disabled on this agent; to enable, configure 'enable_script_checks' or \
             'enable_local_script_checks' to true"
        }
    }
}

/// Sends commands to the catalog by consensus, and waits for a leader for a limited time.
pub trait Proposer: Send + Sync + 'static {
    /// Commits and applies a command. When it returns `Ok`, the catalog of the servers has the change.
    fn propose(&self, command: Command) -> BoxFuture<'_, Result<AppliedCommand, ClusterError>>;

    /// The same with the permissions of a token.
    fn propose_with_token(&self, token: &str, command: Command) -> BoxFuture<'_, Result<AppliedCommand, ClusterError>>;

    /// The same, but fails at once without a leader.
    fn try_propose_with_token(
        &self,
        token: &str,
        command: Command,
    ) -> BoxFuture<'_, Result<AppliedCommand, ClusterError>>;

    /// Waits until this agent's own copy of the catalog has its own node as of log index `at_least`. With 0, an agent
    /// with a partial catalog asks a server, and one with a full catalog has nothing to do.
    fn refresh_own_node(&self, at_least: u64) -> BoxFuture<'_, Result<(), ClusterError>>;

    /// The same for the service with that name. The default suits an agent with a full catalog.
    fn refresh_service<'a>(&'a self, _name: &'a str, at_least: u64) -> BoxFuture<'a, Result<(), ClusterError>> {
        self.refresh_own_node(at_least)
    }
}

/// Options of [`LocalRegistry::start`].
pub struct Options {
    pub node: OwnNode,
    pub server: bool,
    pub scripts: ScriptPolicy,
    /// Data directory for registrations; `None` saves nothing.
    pub data_dir: Option<std::path::PathBuf>,
    /// Approximate delay until the catalog gets a changed output, if the status is the same.
    pub update_interval: Duration,
    /// Has the agent's own tokens.
    pub acl_resolver: Arc<AclResolver>,
    /// Fetches what the catalog of a client agent lacks.
    pub source: Option<Arc<dyn SubscriptionSource>>,
    pub conditions: ConditionRegistry,
}

/// Registry of the services and checks of this agent.
pub struct LocalRegistry {
    server: bool,
    scripts: ScriptPolicy,
    /// Whether registrations of the API survive a reload, as they do if they are saved on disk.
    keep_api: bool,
    catalog: Arc<Catalog>,
    source: Option<Arc<dyn SubscriptionSource>>,
    registrations: RegistrationEditor,
    move_file: MoveFile,
    unsent_results: Arc<UnsentResults>,
    sync: CatalogSync,
}

impl LocalRegistry {
    /// Loads the saved registrations and starts the writer on `tasks`. It ends after `stop`, when all queued requests
    /// are done.
    pub async fn start(
        options: Options,
        catalog: Arc<Catalog>,
        proposer: Arc<dyn Proposer>,
        tasks: &usher_platform::tasks::TaskSet,
        stop: CancellationToken,
    ) -> Result<Arc<Self>, DataDirError> {
        let node = options.node.clone();
        let keep_api = options.data_dir.is_some();
        let (move_file, moves) = MoveFile::open(options.data_dir.as_deref(), &node.address).await;
        let (store, records) = match options.data_dir {
            None => (None, RegistrationTable::new(&node)),
            Some(path) => {
                let directory = path.clone();
                let loaded = usher_platform::blocking::run(move || load(&path, &node, moves, options.scripts)).await;
                let (store, records) = loaded.map_err(|error| data_dir_error(&directory, error.to_string()))??;
                (Some(store), records)
            }
        };
        let published = Arc::new(PublishedTable::new(records));
        let declared_tags = published.declared_tags.clone();
        let (registrations, writer) = RegistrationEditor::new(published, store, options.conditions.clone());
        let unsent_results = Arc::new(UnsentResults::new(options.update_interval));
        tasks.spawn(supervisor::essential("registrations", writer.run(stop)));
        let sync = CatalogSync::new(SyncOptions {
            node: options.node,
            is_server: options.server,
            catalog: catalog.clone(),
            proposer,
            acl_resolver: options.acl_resolver,
            registrations: registrations.clone(),
            unsent_results: unsent_results.clone(),
            declared_tags,
            conditions: options.conditions,
        });
        Ok(Arc::new(Self {
            server: options.server,
            scripts: options.scripts,
            keep_api,
            source: options.source,
            catalog,
            registrations,
            move_file,
            unsent_results,
            sync,
        }))
    }

    /// Current registrations.
    pub fn state(&self) -> Arc<LocalState> {
        self.registrations.load().state().clone()
    }

    /// The reason why the catalog lacks a change that was made here; `None` once a later one has reached it.
    pub fn unsent_reason(&self) -> Option<String> {
        self.sync.unsent_reason()
    }

    /// The reason why the disk may lack withdrawals, which a restart would then undo.
    pub fn unstored_reason(&self) -> Option<String> {
        self.registrations.unstored_reason()
    }

    /// The reason why the servers have refused the last attempt to register the instance with this id.
    pub fn refusal(&self, id: &ServiceId) -> Option<String> {
        self.sync.refusal(&SyncTarget::Service(id.clone()))
    }

    /// The services that this agent has written to the catalog after log index `index`, or whose checks it has. Other
    /// agents may know these versions although this agent's copy of the catalog does not.
    pub fn services_written_after(&self, index: u64) -> Vec<Arc<Service>> {
        self.sync.services_written_after(index)
    }

    /// This agent's node with `state`, as the catalog would store it, without the entries that the leader manages.
    pub fn node_entry(&self, state: &LocalState) -> NodeEntry {
        NodeEntry::new(
            Arc::new(self.sync.node().to_node()),
            state.services.values().cloned(),
            state.checks.values().cloned(),
        )
    }

    /// Validates and saves a service. [`PendingRegistration::push_to_catalog`] then sends it to the catalog.
    pub async fn register_service(
        &self,
        definition: ServiceDefinition,
        source: RegistrationSource,
        replace_existing_checks: bool,
    ) -> Result<PendingRegistration<'_>, LocalError> {
        self.save_service(definition, source, replace_existing_checks, |_| false).await
    }

    /// Like [`Self::register_service`] by the API, but an instance of another name, address or port keeps its ID.
    pub async fn claim_service(
        &self,
        definition: ServiceDefinition,
        replace_existing_checks: bool,
    ) -> Result<PendingRegistration<'_>, LocalError> {
        let address =
            self.registrations.load().present_address(&definition.effective_id(), &definition.address).to_owned();
        let (name, port) = (definition.name.clone(), definition.port);
        let is_other =
            |known: &Service| !known.name.is_spelled(&name) || known.address != address || known.port != port;
        self.save_service(definition, RegistrationSource::Api, replace_existing_checks, is_other).await
    }

    /// Saves a service, unless the one that has its ID `is_in_the_way`.
    async fn save_service(
        &self,
        definition: ServiceDefinition,
        source: RegistrationSource,
        replace_existing_checks: bool,
        is_in_the_way: impl Fn(&Service) -> bool,
    ) -> Result<PendingRegistration<'_>, LocalError> {
        validate::service(&definition, source, self.scripts)?;
        let target = SyncTarget::Service(definition.effective_id());
        let checks: Vec<CheckId> = from_definition::checks(&definition).iter().map(|spec| spec.id.clone()).collect();
        let definition = Box::new(definition);
        let lock = self.sync.lock(&target).await;
        let key = definition.effective_id();
        if let Some(known) = self.registrations.load().service(&key).filter(|known| is_in_the_way(known)) {
            return Err(LocalError::IdTaken(known.id.to_string()));
        }
        self.check_service_growth(&definition, &checks, replace_existing_checks)?;
        let undo_record = self.registrations.load().undo_record_of_service(&key, &checks);
        let effect = self
            .sync
            .change(RegistrationOperation::RegisterService { definition, source, replace_existing_checks })
            .await?;
        let checks = checks.iter().map(|id| self.own_check_id(id, &key)).collect();
        Ok(PendingRegistration { local: self, effect, checks, undo_record, _lock: lock })
    }

    /// Changes a target under its lock, and sends the change to the catalog. Returns whether the target existed.
    pub(crate) fn change_target(
        &self,
        target: SyncTarget,
        operation: RegistrationOperation,
    ) -> BoxFuture<'_, Result<bool, LocalError>> {
        Box::pin(async move {
            let is_withdrawal = self.registrations.load().is_withdrawal(&operation);
            let _lock = tokio::select! {
                biased;
                lock = self.sync.lock(&target) => Some(lock),
                // The holder of the lock may wait for the disk.
                () = self.registrations.wait_for_stall(), if is_withdrawal => None,
            };
            let effect = self.sync.change(operation).await?;
            self.sync.push_or_log(&effect).await;
            Ok(effect.existed)
        })
    }

    /// Deregisters a service with its checks. Returns `false` for an unknown id.
    pub async fn deregister_service(&self, id: &str) -> Result<bool, LocalError> {
        self.change_target(SyncTarget::Service(id.into()), RegistrationOperation::DeregisterService { id: id.into() })
            .await
    }

    /// The same for a single check.
    pub async fn register_check(
        &self,
        check: CheckSpec,
        source: RegistrationSource,
    ) -> Result<PendingRegistration<'_>, LocalError> {
        validate::check(&check, source, self.scripts)?;
        let key = check.effective_id();
        let owner = check.service_id.clone();
        let target = match owner.as_str() {
            "" => SyncTarget::Check(self.own_check_id(&key, &owner)),
            service => SyncTarget::Service(service.into()),
        };
        let lock = self.sync.lock(&target).await;
        self.check_check_growth(&key, &check)?;
        let undo_record = self.registrations.load().undo_record_of_check(&key, &owner);
        let effect = self.sync.change(RegistrationOperation::RegisterCheck { spec: Box::new(check), source }).await?;
        Ok(PendingRegistration {
            local: self,
            effect,
            checks: vec![self.own_check_id(&key, &owner)],
            undo_record,
            _lock: lock,
        })
    }

    /// Deregisters a check. Returns `false` for an unknown id.
    pub async fn deregister_check(&self, id: &str) -> Result<bool, LocalError> {
        let Some(target) = self.registrations.load().target_of_check(&id.into()) else { return Ok(false) };
        self.change_target(target, RegistrationOperation::DeregisterCheck { id: id.into() }).await
    }

    /// Waits until the registrations differ from the snapshot `seen`, and returns the current ones.
    pub async fn wait_for_change(&self, seen: &Arc<LocalState>) -> Arc<LocalState> {
        let mut versions = self.watch_states();
        // The sender lives in `self`, so the wait cannot fail. If it did, the newest snapshot would be the right
        // result.
        let _ = versions.wait_for(|version| !Arc::ptr_eq(version, seen)).await;
        versions.borrow().clone()
    }

    /// Waits until the service `id` differs from the one in the snapshot `seen`. The results of checks do not wake it.
    pub async fn wait_for_definition(&self, id: &str, seen: Arc<LocalState>) {
        let known = seen.service(id).cloned();
        drop(seen);
        let mut versions = self.registrations.published.services.subscribe();
        // The sender lives in `self`, so the wait cannot fail.
        let _ = versions.wait_for(|services| services.get(&AnyCase(id)) != known.as_ref()).await;
    }

    /// Replaces the definitions of configuration files; on an error nothing changes.
    pub async fn reload(
        &self,
        services: Vec<ServiceDefinition>,
        checks: Vec<CheckSpec>,
    ) -> Result<PendingReload, LocalError> {
        for definition in &services {
            let named = |error| registration_error("service", &definition.effective_id(), error);
            validate::service(definition, RegistrationSource::Config, self.scripts).map_err(named)?;
        }
        for spec in &checks {
            validate::check(spec, RegistrationSource::Config, self.scripts)
                .map_err(|error| registration_error("check", &spec.name, error))?;
        }
        let (keep_api, before) = (self.keep_api, self.registrations.load());
        let effect = self.sync.change(RegistrationOperation::Reload { services, checks, keep_api }).await?;
        self.move_file.update(self.registrations.load().moves()).await;
        for waiting in self.registrations.load().waiting_checks() {
            let check = &waiting.id;
            let service = &waiting.service_id;
            tracing::warn!(
                target: "agent",
                "Check of a configuration file waits until its service is registered: check={check} service={service}"
            );
        }
        let changes = self.registrations.load().changes_since(&before, &effect.targets);
        for id in changes.added.iter().chain(&changes.changed) {
            self.sync.forget_refusal(&SyncTarget::Service(id.clone()));
        }
        Ok(PendingReload { changes, targets: effect.targets })
    }

    /// Full sync: compares all registrations with the catalog, and sends those that differ.
    pub async fn sync_full(&self) -> Result<(), ClusterError> {
        self.sync.sync_full().await
    }

    /// Synchronises these targets. An error applies to all of them.
    pub async fn push_targets(&self, targets: Vec<SyncTarget>, mode: SyncMode) -> Result<(), ClusterError> {
        self.sync.push_targets(targets, mode).await
    }

    /// Changes the node's metadata, and requests a full sync if it differs.
    pub fn set_node_meta(&self, change: impl FnOnce(&mut OwnNode)) {
        self.sync.set_node_meta(change);
    }

    /// Subscribes to the services of this agent's node in the catalog.
    pub(crate) fn watch_own_services(&self) -> TopicWatch {
        self.catalog.watch(Topic::NodeServices(self.sync.node().name.folded()))
    }

    /// Subscribes to the replacement of the whole catalog by a restored one.
    pub(crate) fn watch_restored(&self) -> TopicWatch {
        self.catalog.watch(Topic::Restored)
    }

    /// Log index at which the catalog's entry of this agent's node was created, if there is one.
    pub(crate) fn own_node_create_index(&self) -> Option<u64> {
        self.sync.catalog_entry().map(|entry| entry.node.create_index)
    }

    /// Whether a full sync has succeeded since the start.
    pub fn has_synced(&self) -> bool {
        self.sync.first_sync.is_cancelled()
    }

    /// Waits until [`Self::has_synced`].
    pub async fn wait_for_first_sync(&self) {
        self.sync.first_sync.cancelled().await;
    }

    /// Sets whether there has been no leader for longer than a failover takes. Changes then return once they are stored.
    pub fn set_lasting_outage(&self, is_ongoing: bool) {
        self.sync.set_lasting_outage(is_ongoing);
    }

    /// Requests a full sync.
    pub fn request_full_sync(&self) {
        self.sync.request_full_sync();
    }

    /// Names of the services that were registered with such a token, or one of whose checks was, and those tokens.
    pub fn services_registered_with(&self, matches: impl Fn(&Secret) -> bool) -> (Vec<String>, Vec<Secret>) {
        self.sync.services_registered_with(matches)
    }

    /// The names of the services that have a token of their own, by that token.
    pub fn services_by_token(&self) -> BTreeMap<Secret, BTreeSet<String>> {
        self.registrations.load().services_by_token()
    }

    /// The present definition of the instance with this id.
    pub fn definition(&self, id: &ServiceId) -> Option<RegisteredDefinition> {
        self.registrations.load().definition(id)
    }

    /// Those who will register this id again, each with the name that it gives the service.
    pub fn origins(&self, id: &ServiceId) -> Vec<(ServiceName, ServiceOrigin)> {
        self.registrations.load().origins(id)
    }

    /// The target of a check of `service`, without credentials, query, headers and arguments.
    pub fn shown_target(&self, spec: &CheckSpec, service: &Service) -> String {
        let followed = self.registrations.load().followed_check(spec);
        usher_probe::shown_target(followed.as_ref().unwrap_or(spec), service, &self.node_address())
    }

    /// Whether a service with this id is registered on this agent.
    pub fn has_service(&self, id: &str) -> bool {
        self.registrations.load().service(&id.into()).is_some()
    }

    pub(crate) fn is_server(&self) -> bool {
        self.server
    }
}

/// Registrations of a new agent.
#[derive(Debug, Default)]
pub struct InitialRegistrations {
    pub services: Vec<ServiceDefinition>,
    pub checks: Vec<(CheckSpec, HealthStatus, String)>,
}

/// Saves registrations in a data directory that has none, for the agent that opens it next.
pub fn write_initial_registrations(
    data_dir: &std::path::Path,
    registered: InitialRegistrations,
) -> Result<(), DataDirError> {
    let services = registered.services.into_iter().map(|definition| {
        let key = definition.effective_id();
        FileChange::WriteService(key, Box::new(StoredService { definition }))
    });
    let checks = registered.checks.into_iter().map(|(spec, status, output)| {
        FileChange::WriteCheck(spec.id.clone(), Box::new(StoredCheck { spec, status, output, ended_service: None }))
    });
    let written = RegistrationStore::open(data_dir)?.commit(vec![services.chain(checks).collect()]);
    written.map_err(|error| data_dir_error(data_dir, error.to_string()))
}

fn load(
    data_dir: &std::path::Path,
    node: &OwnNode,
    moves: AddressMoves,
    scripts: ScriptPolicy,
) -> Result<(RegistrationStore, RegistrationTable), DataDirError> {
    let store = RegistrationStore::open(data_dir)?;
    let restored = store.load()?;
    let mut table = RegistrationTable::restore(node, moves, restored.services, restored.checks, scripts);
    table.restore_draining(restored.draining);
    Ok((store, table))
}

fn registration_error(kind: &str, id: &str, error: LocalError) -> LocalError {
    LocalError::Invalid(format!("Failed to register {kind} \"{id}\": {error}"))
}

#[cfg(test)]
pub(crate) mod tests;
