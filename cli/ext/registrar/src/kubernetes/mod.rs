//! Registers the Services of a Kubernetes cluster on a virtual node of the catalog.
//!
//! ```text
//!   api: list, watch ─► cluster_state ─► annotations, service_instances ─► reconciler ─► catalog_store
//! ```
//!
//! Replicas need no leader: they derive the same instances from the same objects, and equal writes change nothing.
//!
//! They repair a foreign change only after a new list, so none undoes another's work from an old view.
//!
//! The HTTP client is that of auto-join. The crate `kube` would add the generated types of the whole API to every build,
//! for three kinds of objects.

mod annotations;
mod api;
mod catalog_instance;
mod catalog_store;
mod cluster_identity;
mod cluster_state;
mod credentials;
mod lost_namespaces;
mod objects;
mod options;
mod service_instances;
mod source;
#[cfg(test)]
mod tests;

use usher_client::{ApiClient, settings::process_environment};
use usher_cloud::cluster_access::{AccessOptions, ClusterAccess};

pub use self::{annotations::ServiceSelection, options::KubernetesOptions};
use self::{
    api::KubernetesApi, catalog_store::CatalogStore, cluster_identity::ClusterIdentity, credentials::CredentialCache,
    lost_namespaces::ForbiddenNamespaces, source::KubernetesSource,
};
use super::sync_loop::{self, RegistrarReport};

/// The registrar has no address or no credentials for the API server.
#[derive(Debug, thiserror::Error)]
#[error("cannot log in to Kubernetes: {0}. Run the registrar in a pod, or set -kubeconfig or KUBECONFIG")]
pub struct KubernetesAccessError(String);

/// Keeps the Services of a cluster registered until the future is dropped.
pub async fn run(
    agent: &ApiClient,
    options: &KubernetesOptions,
    report: &dyn Fn(RegistrarReport),
) -> Result<!, KubernetesAccessError> {
    let access = AccessOptions { kubeconfig: options.kubeconfig.clone(), ..AccessOptions::default() };
    let access = ClusterAccess::new(access, &process_environment).map_err(KubernetesAccessError)?;
    let access = access.pin_context(options.context.as_deref()).await;
    let credentials = CredentialCache::new(access.map_err(|error| KubernetesAccessError(error.to_string()))?);
    let login = credentials.get(None).await.map_err(|error| KubernetesAccessError(error.to_string()))?;
    let api = KubernetesApi { credentials };
    let source = KubernetesSource {
        api,
        options,
        identity: ClusterIdentity::new(&login.server),
        forbidden: ForbiddenNamespaces::default(),
        last_valid: Default::default(),
    };
    sync_loop::run(source, CatalogStore::new(agent, &options.cluster), report).await
}
