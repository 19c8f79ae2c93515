//! Follows the Services and EndpointSlices of a cluster, and its nodes once a NodePort Service needs them.

use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream::SelectAll};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep_until};

use super::{
    annotations::ServiceSelection,
    api::{ChangeStream, KubernetesApi, KubernetesError},
    catalog_instance::CatalogInstance,
    cluster_state::{ClusterObject, ClusterState},
    objects::SERVICE_LABEL,
};
use crate::{
    registrar::sync_loop::{InstanceSource, SourceFeed},
    request_target::RequestTarget,
};

/// Maximum number of events that are applied before their instances are computed.
const MAX_EVENTS_AT_ONCE: usize = 256;
/// Pause before the nodes are listed again after the server has refused that.
const NODES_RETRY: Duration = Duration::from_secs(30);

pub(super) struct KubernetesSource<'a> {
    pub(super) api: KubernetesApi,
    pub(super) selection: &'a ServiceSelection,
}

impl InstanceSource for KubernetesSource<'_> {
    type Instance = CatalogInstance;
    type Error = KubernetesError;

    /// After an error the core starts again with a list. A resumed watch would replay states that another replica has
    /// long replaced.
    async fn follow(&mut self, feed: &SourceFeed<'_, CatalogInstance>) -> Result<(), KubernetesError> {
        let state = ClusterState::new(self.selection);
        let mut cluster =
            WatchedCluster { api: &self.api, state, changes: SelectAll::new(), nodes: NodeWatch::Unneeded };
        cluster.watch_services(self.selection).await?;
        feed.replace_all(cluster.state.take_changes());
        loop {
            match cluster.apply_next_changes().await {
                Ok(()) => cluster.state.take_changes().for_each(|group| feed.replace_group(group)),
                Err(error) if error.is_expired() => return Ok(()),
                Err(error) => return Err(error),
            }
        }
    }
}

#[derive(Clone, Copy, PartialEq)]
enum NodeWatch {
    Unneeded,
    Running,
    RetryAt(Instant),
}

struct WatchedCluster<'a> {
    api: &'a KubernetesApi,
    state: ClusterState<'a>,
    changes: SelectAll<ChangeStream<'a, ClusterObject>>,
    nodes: NodeWatch,
}

impl WatchedCluster<'_> {
    async fn watch_services(&mut self, selection: &ServiceSelection) -> Result<(), KubernetesError> {
        for request in collections("/api/v1", "services", selection) {
            self.watch(request, ClusterObject::Service).await?;
        }
        for request in collections("/apis/discovery.k8s.io/v1", "endpointslices", selection) {
            self.watch(request.with("labelSelector", SERVICE_LABEL), ClusterObject::Slice).await?;
        }
        self.watch_nodes_if_needed().await
    }

    async fn watch_nodes_if_needed(&mut self) -> Result<(), KubernetesError> {
        let is_due = match self.nodes {
            NodeWatch::Unneeded => self.state.changes_need_nodes(),
            NodeWatch::Running => false,
            NodeWatch::RetryAt(at) => at <= Instant::now(),
        };
        if !is_due {
            return Ok(());
        }
        match self.watch(RequestTarget::new("/api/v1/nodes"), ClusterObject::Node).await {
            Ok(()) => {
                self.nodes = NodeWatch::Running;
                self.state.set_nodes_error(None);
            }
            // A role for single namespaces cannot grant this. Only NodePort Services are affected.
            Err(error @ KubernetesError::Status { code: 403, .. }) => {
                self.nodes = NodeWatch::RetryAt(Instant::now() + NODES_RETRY);
                self.state.set_nodes_error(Some(error.to_string()));
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    async fn watch<T: DeserializeOwned + 'static>(
        &mut self,
        collection: RequestTarget,
        wrap: fn(T) -> ClusterObject,
    ) -> Result<(), KubernetesError> {
        let changes = self.api.list_and_watch(collection, |object| self.state.apply(wrap(object), false)).await?;
        self.changes.push(changes.map_ok(move |(object, is_deleted)| (wrap(object), is_deleted)).boxed_local());
        Ok(())
    }

    /// Waits for a change, and applies it with those that have arrived behind it.
    async fn apply_next_changes(&mut self) -> Result<(), KubernetesError> {
        let retry_at = if let NodeWatch::RetryAt(at) = self.nodes { Some(at) } else { None };
        let first = tokio::select! {
            change = self.changes.next() => change,
            () = sleep_until(retry_at.unwrap_or_else(Instant::now)), if retry_at.is_some() => None,
        };
        let arrived = std::iter::from_fn(|| self.changes.next().now_or_never().flatten());
        for change in first.into_iter().chain(arrived).take(MAX_EVENTS_AT_ONCE) {
            let (object, is_deleted) = change?;
            self.state.apply(object, is_deleted);
        }
        self.watch_nodes_if_needed().await
    }
}

/// The collection of the whole cluster, or those of the allowed namespaces, which need no ClusterRole.
fn collections(group: &str, resource: &str, selection: &ServiceSelection) -> Vec<RequestTarget> {
    if selection.allowed_namespaces.is_empty() {
        return vec![RequestTarget::new(group).segment(resource)];
    }
    let in_namespace = |name: &String| RequestTarget::new(group).segment("namespaces").segment(name).segment(resource);
    selection.allowed_namespaces.iter().map(in_namespace).collect()
}
