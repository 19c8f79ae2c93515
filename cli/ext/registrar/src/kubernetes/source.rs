//! Follows the Services and EndpointSlices of a cluster, and its nodes once a NodePort Service needs them.
//!
//! A refusal stops only what needs the refused collection: one namespace, or the NodePort Services. Any other error ends all
//! watches, and the core starts again with a list. A resumed watch would replay states that another replica has replaced.

use std::{collections::BTreeMap, time::Duration};

use futures_util::{
    FutureExt as _, StreamExt as _, TryStreamExt as _,
    stream::{self, SelectAll},
};
use serde::de::{DeserializeOwned, IgnoredAny};
use tokio::time::{Instant, sleep_until};
use usher_client::request_target::RequestTarget;
use usher_model::registrar::{EXPIRY_KEY, SOURCE_KEY};
use usher_syntax::duration;

use super::{
    api::{ChangeStream, KubernetesApi, KubernetesError},
    catalog_instance::CatalogInstance,
    cluster_identity::ClusterIdentity,
    cluster_state::{ClusterObject, ClusterState, LastValidSettings},
    lost_namespaces::{ForbiddenNamespaces, namespace_group},
    objects::SERVICE_LABEL,
    options::KubernetesOptions,
};
use crate::{
    instance::InstanceGroup,
    sync_loop::{InstanceSource, SourceFeed},
};

/// Maximum number of events that are applied before their instances are computed.
const MAX_EVENTS_AT_ONCE: usize = 256;
const MAX_CONCURRENT_NAMESPACES: usize = 16;
/// Interval at which refused collections and empty namespaces are requested again.
const RETRY_INTERVAL: Duration = Duration::from_secs(15);

pub(super) struct KubernetesSource<'a> {
    pub(super) api: KubernetesApi,
    pub(super) options: &'a KubernetesOptions,
    pub(super) identity: ClusterIdentity,
    pub(super) forbidden: ForbiddenNamespaces,
    pub(super) last_valid: LastValidSettings,
}

impl InstanceSource for KubernetesSource<'_> {
    type Instance = CatalogInstance;
    type Error = KubernetesError;

    async fn follow(&mut self, feed: &SourceFeed<'_, CatalogInstance>) -> Result<(), KubernetesError> {
        let Self { api, options, identity, forbidden, last_valid } = self;
        let ids = identity.verify(api).await?;
        let mut meta = BTreeMap::from_iter(ids.first().map(|id| (SOURCE_KEY.to_owned(), id.clone())));
        feed.set_source_ids([ids, options.takes_over.clone()].concat());
        meta.extend(options.expire_after.map(|time| (EXPIRY_KEY.to_owned(), duration::format(time))));
        let mut state = ClusterState::new(&options.selection, meta);
        state.last_valid = last_valid.clone();
        let mut cluster =
            WatchedCluster { api, options, forbidden, state, changes: SelectAll::new(), nodes: NodeWatch::Unneeded };
        cluster.watch_services().await?;
        let of_namespaces = cluster.review_namespaces(feed).await;
        feed.replace_all(cluster.state.take_changes(&|prefix| feed.own_instances(prefix)).chain(of_namespaces));
        match cluster.follow_changes(feed).await {
            Err(error) if error.is_expired() || error.is_refusal() => Ok(()),
            result => result,
        }
    }
}

#[derive(Clone, Copy, PartialEq)]
enum NodeWatch {
    Unneeded,
    Running,
    Refused,
}

/// The objects of a collection, and their later changes.
type WatchedCollection<'a> = (Vec<ClusterObject>, ChangeStream<'a, ClusterObject>);

struct WatchedCluster<'a> {
    api: &'a KubernetesApi,
    options: &'a KubernetesOptions,
    forbidden: &'a mut ForbiddenNamespaces,
    state: ClusterState<'a>,
    changes: SelectAll<ChangeStream<'a, ClusterObject>>,
    nodes: NodeWatch,
}

impl<'a> WatchedCluster<'a> {
    /// Watches the whole cluster, or the allowed namespaces, which need no ClusterRole. Fails if all are refused.
    async fn watch_services(&mut self) -> Result<(), KubernetesError> {
        let namespaces = &self.options.selection.allowed_namespaces;
        if namespaces.is_empty() {
            watch_namespace(self.api, None).await?.into_iter().for_each(|collection| self.add(collection));
        }
        let api = self.api;
        let watches = stream::iter(namespaces).map(|name| watch_namespace(api, Some(name)).map(move |it| (name, it)));
        let mut watches = watches.buffered(MAX_CONCURRENT_NAMESPACES);
        let mut refusal = None;
        while let Some((name, watched)) = watches.next().await {
            self.forbidden.record(name, watched.as_ref().err().map(ToString::to_string), Instant::now());
            match watched {
                Err(error) if error.is_refusal() => refusal = Some(error),
                watched => watched?.into_iter().for_each(|collection| self.add(collection)),
            }
        }
        match refusal {
            Some(error) if self.changes.is_empty() => Err(error),
            _ => self.watch_nodes_if_needed().await,
        }
    }

    async fn watch_nodes_if_needed(&mut self) -> Result<(), KubernetesError> {
        if self.nodes == NodeWatch::Unneeded && self.state.changes_need_nodes() {
            self.watch_nodes().await
        } else {
            Ok(())
        }
    }

    async fn watch_nodes(&mut self) -> Result<(), KubernetesError> {
        match watch(self.api, RequestTarget::new("/api/v1/nodes"), ClusterObject::Node).await {
            // A role for single namespaces cannot grant this.
            Err(error) if error.is_refusal() => {
                self.nodes = NodeWatch::Refused;
                self.state.set_nodes_error(Some(error.to_string()));
            }
            watched => {
                self.add(watched?);
                self.nodes = NodeWatch::Running;
                self.state.set_nodes_error(None);
            }
        }
        Ok(())
    }

    fn add(&mut self, (objects, changes): WatchedCollection<'a>) {
        objects.into_iter().for_each(|object| self.state.apply(object, false));
        self.changes.push(changes);
    }

    /// Passes changes to the feed. Returns `Ok` once a forbidden namespace can be read.
    async fn follow_changes(&mut self, feed: &SourceFeed<'_, CatalogInstance>) -> Result<(), KubernetesError> {
        let mut retry_at = Instant::now() + RETRY_INTERVAL;
        loop {
            tokio::select! {
                change = self.changes.next() => self.apply_changes(change).await?,
                () = sleep_until(retry_at) => {
                    if self.has_regained_namespace().await {
                        return Ok(());
                    }
                    if self.nodes == NodeWatch::Refused {
                        self.watch_nodes().await?;
                    }
                    self.review_namespaces(feed).await.into_iter().for_each(|group| feed.replace_group(group));
                    retry_at = Instant::now() + RETRY_INTERVAL;
                }
            }
            self.state.take_changes(&|prefix| feed.own_instances(prefix)).for_each(|group| feed.replace_group(group));
        }
    }

    /// Applies a change with those that have arrived behind it.
    async fn apply_changes(
        &mut self,
        first: Option<Result<(ClusterObject, bool), KubernetesError>>,
    ) -> Result<(), KubernetesError> {
        let arrived = std::iter::from_fn(|| self.changes.next().now_or_never().flatten());
        for change in first.into_iter().chain(arrived).take(MAX_EVENTS_AT_ONCE) {
            let (object, is_deleted) = change?;
            self.state.apply(object, is_deleted);
        }
        self.watch_nodes_if_needed().await
    }

    async fn has_regained_namespace(&self) -> bool {
        let names = self.options.selection.allowed_namespaces.iter().filter(|name| self.forbidden.contains(name));
        let watches = stream::iter(names).map(|name| watch_namespace(self.api, Some(name)));
        watches.buffer_unordered(MAX_CONCURRENT_NAMESPACES).any(async |watched| watched.is_ok()).await
    }

    /// The groups for the problems of the allowed namespaces.
    async fn review_namespaces(&self, feed: &SourceFeed<'_, CatalogInstance>) -> Vec<InstanceGroup<CatalogInstance>> {
        let readable = self.options.selection.allowed_namespaces.iter().filter(|name| !self.forbidden.contains(name));
        let reviews = stream::iter(readable).map(async |name| {
            // A namespace that does not exist has empty lists. Without the permission to get it, it passes for an empty one.
            let request = RequestTarget::new("/api/v1/namespaces").segment(name);
            let is_missing = !self.state.has_services_in(name)
                && matches!(self.api.get::<IgnoredAny>(&request).await, Err(KubernetesError::Status { code: 404, .. }));
            namespace_group(name, is_missing.then_some("does not exist: correct -allow-namespace"))
        });
        let mut groups: Vec<_> = reviews.buffered(MAX_CONCURRENT_NAMESPACES).collect().await;
        groups.extend(self.forbidden.groups(
            &|prefix| feed.own_instances(prefix),
            self.options.expire_after,
            Instant::now(),
        ));
        groups
    }
}

/// The Services and the slices of a namespace, or of all.
async fn watch_namespace<'a>(
    api: &'a KubernetesApi,
    namespace: Option<&str>,
) -> Result<[WatchedCollection<'a>; 2], KubernetesError> {
    let collection = |group: &str, resource| match namespace {
        Some(name) => RequestTarget::new(group).segment("namespaces").segment(name).segment(resource),
        None => RequestTarget::new(group).segment(resource),
    };
    let services = watch(api, collection("/api/v1", "services"), ClusterObject::Service).await?;
    let slices = collection("/apis/discovery.k8s.io/v1", "endpointslices").with("labelSelector", SERVICE_LABEL);
    Ok([services, watch(api, slices, ClusterObject::Slice).await?])
}

async fn watch<T: DeserializeOwned + 'static>(
    api: &KubernetesApi,
    collection: RequestTarget,
    wrap: fn(T) -> ClusterObject,
) -> Result<WatchedCollection<'_>, KubernetesError> {
    let mut objects = Vec::new();
    let changes = api.list_and_watch(collection, |object| objects.push(wrap(object))).await?;
    Ok((objects, changes.map_ok(move |(object, is_deleted)| (wrap(object), is_deleted)).boxed_local()))
}
