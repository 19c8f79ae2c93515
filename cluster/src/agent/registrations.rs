//! Changes of an agent's registrations that also concern its running checks.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{FutureExt, future::BoxFuture};
use usher_local::{
    InstanceChanges, LocalError, LocalRegistry, PendingRegistration, PendingReload, RegistrationSource, SyncTarget,
    catalog_sync::comparison::SyncMode,
    health::{HealthChecks, ReportError},
};
use usher_model::{
    HealthStatus as CheckStatus, ServiceDefinition, ServiceId, api::ReloadReport, check::CheckSpec, lease_check_id,
};

/// How long a reload waits until the catalog has its changes.
const RELOAD_TIME: Duration = Duration::from_secs(4);

/// The part of the configuration files that a reload may change.
#[derive(Clone, Debug, Default)]
pub struct ReloadableConfig {
    pub services: Vec<ServiceDefinition>,
    pub checks: Vec<CheckSpec>,
    pub node_meta: BTreeMap<String, String>,
    pub discard_check_output: bool,
}

pub struct Registrations {
    pub(super) local: Arc<LocalRegistry>,
    pub(super) health: HealthChecks,
}

impl Registrations {
    /// Validates, stores and registers a service by the API. Returns once the catalog has it, or, without a leader
    /// within the hold time, once it is stored and will be synchronised later. An error changes nothing. TTL checks
    /// start a whole TTL, and a lease is renewed. The result is whether the definition has changed.
    pub fn register_service(
        &self,
        definition: ServiceDefinition,
        replace_existing_checks: bool,
    ) -> BoxFuture<'_, Result<bool, LocalError>> {
        async move {
            let registered =
                self.local.register_service(definition, RegistrationSource::Api, replace_existing_checks).await?;
            self.complete(registered).await
        }
        .boxed()
    }

    /// Like [`Self::register_service`], but fails if an instance of another name, address or port has the ID.
    pub fn claim_service(
        &self,
        definition: ServiceDefinition,
        replace_existing_checks: bool,
    ) -> BoxFuture<'_, Result<bool, LocalError>> {
        async move {
            let registered = self.local.claim_service(definition, replace_existing_checks).await?;
            self.complete(registered).await
        }
        .boxed()
    }

    /// [`Self::register_service`] for a check alone.
    pub fn register_check(&self, check: CheckSpec) -> BoxFuture<'_, Result<(), LocalError>> {
        async move {
            let registered = self.local.register_check(check, RegistrationSource::Api).await?;
            self.complete(registered).await.map(drop)
        }
        .boxed()
    }

    async fn complete(&self, registered: PendingRegistration<'_>) -> Result<bool, LocalError> {
        self.health.renew_ttls(registered.checks()).await;
        let has_changed = registered.has_changed();
        registered.push_to_catalog().await.map(|()| has_changed)
    }

    /// The checks of this agent, with their runs.
    pub fn health(&self) -> &HealthChecks {
        &self.health
    }

    /// Reports the status of a TTL check, by its id. It counts until the TTL has passed.
    pub fn report_check<'a>(
        &'a self,
        id: &'a str,
        status: CheckStatus,
        output: String,
    ) -> BoxFuture<'a, Result<(), ReportError>> {
        self.health.report(id, status, output).boxed()
    }

    /// Renews the lease of a service, by its id.
    pub async fn renew_lease(&self, service_id: &str) -> Result<(), ReportError> {
        let lease = self.local.own_check_id(&lease_check_id(service_id).into(), &service_id.into());
        self.report_check(&lease, CheckStatus::Passing, String::new()).await
    }

    /// Replaces the registrations of the configuration files, except unchanged ones, and the node's metadata. Without a
    /// data directory registrations by the API are dropped, as nothing stores them (as in Consul). An error changes
    /// nothing. [`Self::publish_reload`] then sends it to the catalog.
    pub fn reload(&self, declared: ReloadableConfig) -> BoxFuture<'_, Result<PendingReload, LocalError>> {
        async move {
            let reload = self.local.reload(declared.services, declared.checks).await?;
            let removed = Vec::from_iter(reload.changes.removed.iter().map(ServiceId::as_str)).join(", ");
            if !removed.is_empty() {
                tracing::info!(target: "agent", services = removed, "The reload has deregistered services");
            }
            self.health.reload(declared.discard_check_output);
            self.local.set_node_meta(|node| node.set_meta(declared.node_meta));
            Ok(reload)
        }
        .boxed()
    }

    /// Sends a reload to the catalog, and reports what has become of its instances. Without a leader it does not wait.
    pub fn publish_reload(&self, reload: PendingReload, has_leader: bool) -> BoxFuture<'_, ReloadReport> {
        async move {
            let PendingReload { changes: InstanceChanges { added, changed, removed }, targets } = reload;
            let mut warnings = Vec::new();
            if let Err(reason) = self.push_reload(targets, has_leader).await {
                tracing::warn!(target: "agent", error = reason, "The reloaded registrations will be synchronised later");
                self.local.request_full_sync();
                if [&added, &changed, &removed].iter().any(|ids| !ids.is_empty()) {
                    warnings.push(format!("the servers have not confirmed the instances, and get them as soon as possible: {reason}"));
                }
            }
            let mut refused_services = BTreeMap::new();
            for id in self.local.state().services.values().map(|service| &service.id) {
                let Some(reason) = self.local.refusal(id) else { continue };
                if added.contains(id) || changed.contains(id) {
                    refused_services.insert(id.to_string(), reason);
                } else {
                    warnings.push(format!("the servers still refuse service \"{id}\": {reason}"));
                }
            }
            let [added_services, changed_services, removed_services] =
                [added, changed, removed].map(|ids| ids.iter().map(ToString::to_string).collect());
            ReloadReport { added_services, changed_services, removed_services, refused_services, warnings, ..ReloadReport::default() }
        }
        .boxed()
    }

    async fn push_reload(&self, targets: Vec<SyncTarget>, has_leader: bool) -> Result<(), String> {
        if !has_leader {
            return Err("there is no leader".to_owned());
        }
        let pushed = tokio::time::timeout(RELOAD_TIME, self.local.push_targets(targets, SyncMode::Registration)).await;
        pushed.map_err(|_| format!("no response within {RELOAD_TIME:?}"))?.map_err(|error| error.to_string())
    }
}
