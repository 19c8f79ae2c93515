//! Changes of an agent's registrations that also concern its running checks.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{FutureExt, future::BoxFuture};
use usher_local::{
    LocalError, LocalRegistry, PendingRegistration, RegistrationSource,
    catalog_sync::comparison::SyncMode,
    health::{DiscoveryReadGuard, HealthChecks, ReportError},
};
use usher_model::{HealthStatus as CheckStatus, ServiceDefinition, check::CheckSpec, lease_check_id};

/// How long a reload waits until the catalog has its changes.
const RELOAD_TIME: Duration = Duration::from_secs(2);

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
    /// Records a discovery read of a client, which may be an application that works out the result of its check.
    pub fn begin_discovery_read(&self) -> DiscoveryReadGuard<'_> {
        self.health.begin_discovery_read()
    }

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
    /// nothing.
    ///
    /// Returns the IDs of the services that it has deregistered.
    pub fn reload(&self, declared: ReloadableConfig) -> BoxFuture<'_, Result<Vec<String>, LocalError>> {
        async move {
            let local = &self.local;
            let before = local.state();
            let targets = local.reload(declared.services, declared.checks).await?;
            let removed: Vec<String> = before.services.keys().filter(|id| !local.has_service(id)).cloned().collect();
            if !removed.is_empty() {
                tracing::info!(target: "agent", services = removed.join(", "), "The reload has deregistered services");
            }
            self.health.reload(declared.discard_check_output);
            local.set_node_meta(|node| node.set_meta(declared.node_meta));
            let pushed = tokio::time::timeout(RELOAD_TIME, local.push_targets(targets, SyncMode::Registration)).await;
            let reason = match pushed {
                Ok(Ok(())) => return Ok(removed),
                Ok(Err(error)) => error.to_string(),
                Err(_) => format!("the catalog does not have it after {RELOAD_TIME:?}"),
            };
            tracing::warn!(target: "agent", error = reason, "The reloaded registrations will be synchronised later");
            local.request_full_sync();
            Ok(removed)
        }
        .boxed()
    }
}
