//! Context of a request for its handler: the caller, the parameters, and the only access to permissions and
//! datacenters.
//!
//! Handlers never read headers or resolve tokens. The permission that the route requires is checked before the handler
//! runs. Handlers check permissions on names with [`RequestState::authorize`], and filter lists with
//! [`RequestState::retain_readable`].
//!
//! The datacenter is chosen before the handler runs. A handler for data of a datacenter gets its catalog and its
//! agent from [`RequestState::datacenter`]. Handlers for the agent's own state get an [`AgentContext`].

use std::{
    fs::File,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    net::IpAddr,
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use usher_catalog::{Origin, authz::Authorizer, proposal::ClusterError};
use usher_cluster::agent::Datacenter;
use usher_model::{
    Check,
    api::DnsInspector,
    permission::{Permission, Resource},
};
use usher_syntax::filter::{FieldTable, Filter};

use super::{
    access::GrantedAccess,
    options::Options,
    params::QueryParams,
    pinned_subscription::PinnedSubscription,
    render_queue::{MAX_WAIT, TurnKey},
    reply::{ApiError, Reply, RequestSource},
    shared_replies::SharedReplies,
    state::ApiState,
};

/// A request being handled. It is boxed because it passes through several futures, each of which would have a copy.
pub type RequestContext = Box<RequestState>;

/// The contents of a [`RequestContext`].
pub struct RequestState {
    /// The API's options when the request arrived.
    pub options: Arc<Options>,
    /// Whether `?cached` allows a stale result on this route.
    pub(crate) is_cacheable: bool,
    pub params: QueryParams,
    /// The pattern of the route.
    pub(crate) route: &'static str,
    /// The decoded path after the route's prefix; empty on exact routes.
    pub path_param: String,
    /// The node name of the agent that the client sent the request to. That agent may have forwarded it.
    pub source_node: String,
    /// The client's address, if known.
    pub client_ip: Option<IpAddr>,
    pub authorizer: Authorizer,
    /// The permissions granted to the request so far.
    pub access: Arc<GrantedAccess>,
    /// Whether results were left out because the caller may not read them.
    pub filtered_by_acls: Arc<AtomicBool>,
    /// The datacenter of `?dc=`, or the agent's own.
    pub datacenter: Result<Datacenter, ClusterError>,
    /// The DNS of this agent, for its statistics; `None` if it does not serve DNS.
    pub dns: Option<Arc<dyn DnsInspector>>,
    /// Whether the caller prefers text to JSON.
    pub wants_text: bool,
    /// Whether `Accept` names JSON.
    pub wants_json: bool,
    /// The ID of the login at the UI; empty without one, or if it has ended.
    pub login: String,
    /// Whether `Origin` is an HTTPS page, of this agent or of a proxy before it.
    pub has_https_origin: bool,
    /// The `Cache-Control` header, or empty.
    pub cache_control: String,
    /// The body; empty if it is in `body_file`.
    pub body: Bytes,
    /// The body as a file, for routes with [`BodyLimit::File`](super::body_limit::BodyLimit::File).
    pub body_file: Option<File>,
    /// The subscription that a client agent answers from.
    pub subscription: Option<Arc<PinnedSubscription>>,
    pub(crate) shared_replies: Arc<SharedReplies>,
    /// Ends blocking queries when the agent stops.
    pub shutdown: CancellationToken,
}

/// Context of a request about this agent, whatever datacenter it names.
pub struct AgentContext {
    pub cx: RequestContext,
    pub api: Arc<ApiState>,
    pub(crate) dispatcher: Arc<dyn InternalGet>,
}

pub(crate) trait InternalGet: Send + Sync {
    /// Runs a GET request of a handler with the caller's token, as if it came from `peer`.
    fn get<'a>(
        self: Arc<Self>,
        cx: &'a AgentContext,
        peer: RequestSource,
        uri: &'a str,
    ) -> BoxFuture<'a, Result<Reply, ApiError>>;
}

impl Deref for AgentContext {
    type Target = RequestContext;

    fn deref(&self) -> &RequestContext {
        &self.cx
    }
}

impl AsRef<RequestContext> for AgentContext {
    fn as_ref(&self) -> &RequestContext {
        &self.cx
    }
}

impl AsRef<RequestContext> for RequestContext {
    fn as_ref(&self) -> &RequestContext {
        self
    }
}

/// Runs `render` on a blocking thread, for a response that may be large. The request must have changed nothing, since it
/// gets status 429 if too many others wait.
pub async fn render_in_queue<C: AsRef<RequestContext> + Send + 'static>(
    cx: C,
    render: impl FnOnce(&C) -> Result<Reply, ApiError> + Send + 'static,
) -> Result<Reply, ApiError> {
    let (queue, key) = (cx.as_ref().shared_replies.queue.clone(), cx.as_ref().turn_key());
    let reply = queue.run(key, Instant::now() + MAX_WAIT, move || render(&cx)).await?;
    Ok(Reply { is_of_read: true, ..reply })
}

/// The same for a report that an operator needs in an overload. It waits only for other such reports.
pub async fn render_report<C: AsRef<RequestContext> + Send + 'static>(
    cx: C,
    render: impl FnOnce(&C) -> Result<Reply, ApiError> + Send + 'static,
) -> Result<Reply, ApiError> {
    let (queue, key) = (cx.as_ref().shared_replies.report_queue.clone(), cx.as_ref().turn_key());
    queue.run(key, Instant::now() + MAX_WAIT, move || render(&cx)).await
}

impl RequestState {
    /// Runs a part of the handler as [`render_report`] does.
    pub async fn run_report<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        self.shared_replies.report_queue.run(self.turn_key(), Instant::now() + MAX_WAIT, move || Ok(work())).await
    }

    /// The same for work that rarely has to wait. If it does, it continues on the runtime, and leaves the queue to others.
    pub async fn begin_report<T: Send + 'static>(&self, mut work: BoxFuture<'static, T>) -> Result<T, ApiError> {
        match self.run_report(move || work.as_mut().now_or_never().ok_or(work)).await? {
            Ok(result) => Ok(result),
            Err(waiting) => Ok(waiting.await),
        }
    }
}

impl AgentContext {
    /// Runs a GET request for catalog data with the caller's token, on this agent or on a server if this one is a
    /// client.
    pub async fn ask_servers(&self, uri: &str) -> Result<Reply, ApiError> {
        self.dispatcher.clone().get(self, RequestSource::Agent, uri).await
    }

    /// Runs any GET request on this agent with the caller's token.
    pub async fn ask_this_agent(&self, uri: &str) -> Result<Reply, ApiError> {
        self.dispatcher.clone().get(self, RequestSource::Unix, uri).await
    }

    /// The token to store with a registration: the request's. Empty if that is the agent's default token, so that a
    /// later default takes its place.
    pub fn registration_token(&self) -> String {
        let token = self.authorizer.secret();
        let is_default = self.api.agent.acl_resolver().agent_tokens().default.reveal() == token;
        if is_default { String::new() } else { token.to_owned() }
    }
}

impl RequestState {
    /// Returns 403 unless the caller has the permission.
    pub fn authorize(&self, permission: &Permission<'_>) -> Result<(), ApiError> {
        Ok(self.access.require(permission)?)
    }

    /// Waits for `change`. Returns `false` after `deadline`, or if the agent stops. Every handler that waits does so
    /// here: whoever has lost a permission meanwhile gets 403.
    pub async fn wait<T>(&self, deadline: Instant, change: impl Future<Output = T>) -> Result<bool, ApiError> {
        let has_changed = tokio::select! {
            _ = change => true,
            () = tokio::time::sleep_until(deadline) => false,
            () = self.shutdown.cancelled() => false,
        };
        self.access.verify().await?;
        Ok(has_changed)
    }

    /// The request's place in the render queue. `?near=` only orders the items, so it makes no other selection.
    pub(crate) fn turn_key(&self) -> TurnKey {
        let mut hasher = DefaultHasher::new();
        self.path_param.hash(&mut hasher);
        self.params.content_pairs().filter(|(name, _)| name != "near").for_each(|pair| pair.hash(&mut hasher));
        TurnKey { route: self.route, selection: hasher.finish() }
    }

    /// Returns a token that ends the waits of this request alone.
    pub fn new_interruption(&mut self) -> CancellationToken {
        self.shutdown = self.shutdown.child_token();
        self.shutdown.clone()
    }

    /// Removes the items that the caller may not read.
    pub fn retain_readable<T>(&self, items: &mut Vec<T>, needs: impl for<'a> Fn(&'a T) -> ItemPermission<'a>) {
        items.retain(|item| self.may_read_item(&needs(item)));
    }

    /// Whether the caller may read an item. If not, the response says that results were filtered.
    pub fn may_read_item(&self, needed: &ItemPermission<'_>) -> bool {
        let may = needed.is_granted_to(&self.authorizer);
        if !may {
            self.filtered_by_acls.store(true, Ordering::Relaxed);
        }
        may
    }

    /// Like [`Self::may_read_item`], for any permission.
    pub fn may_see(&self, permission: &Permission<'_>) -> bool {
        let sees = self.authorizer.may(permission);
        if !sees {
            self.filtered_by_acls.store(true, Ordering::Relaxed);
        }
        sees
    }

    /// The datacenter of the request, for reading its catalog and writing to it.
    pub fn datacenter(&self) -> Result<&Datacenter, ClusterError> {
        self.datacenter.as_ref().map_err(Clone::clone)
    }

    /// Sorts by distance from the node in `?near=`, if given. `_agent` is the node of the agent that the client sent
    /// the request to.
    pub fn sort_by_distance<T>(&self, items: &mut [T], node_of: impl Fn(&T) -> &str) {
        let near = match self.params.value("near") {
            "" => return,
            "_agent" => &self.source_node,
            node => node,
        };
        if let Ok(datacenter) = &self.datacenter {
            datacenter.catalog().load().sort_by_distance(Origin::Node(near), items, node_of);
        }
    }

    /// Compiles `?filter=` for a list whose items have these fields.
    pub fn compile_filter<T>(&self, fields: FieldTable<T>) -> Result<Filter<T>, ApiError> {
        // Consul's status for this error is 500, too.
        let failed = |error| ApiError::internal(format!("Failed to create boolean expression evaluator: {error}"));
        Filter::compile(self.params.value("filter"), fields).map_err(failed)
    }

    /// Like [`Self::compile_filter`], with the headers of a catalog read on an error.
    pub fn compile_read_filter<T>(&self, fields: FieldTable<T>) -> Result<Filter<T>, ApiError> {
        self.compile_filter(fields).map_err(ApiError::with_read_headers)
    }

    /// The path after the route's prefix. If that is empty, returns 400 with the text `missing`.
    pub fn require_path_param(&self, missing: &str) -> Result<&str, ApiError> {
        if self.path_param.is_empty() {
            return Err(ApiError::plain_bad_request(missing));
        }
        Ok(&self.path_param)
    }
}

/// The permissions needed to read an item.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ItemPermission<'a> {
    /// The node that must be readable.
    pub node: Option<&'a str>,
    /// The service that must be readable.
    pub service: Option<&'a str>,
}

impl<'a> ItemPermission<'a> {
    /// Whether the caller has all of them.
    pub fn is_granted_to(&self, authorizer: &Authorizer) -> bool {
        self.node.is_none_or(|name| authorizer.may(&Permission::read(Resource::Node, name)))
            && self.service.is_none_or(|name| authorizer.may(&Permission::read(Resource::Service, name)))
    }

    /// Permission to read a node.
    pub fn node(name: &'a str) -> Self {
        Self { node: Some(name), service: None }
    }

    /// Permission to read a service.
    pub fn service(name: &'a str) -> Self {
        Self { node: None, service: Some(name) }
    }

    /// Permission to read an instance: its node and its service.
    pub fn instance(node: &'a str, service: &'a str) -> Self {
        Self { node: Some(node), service: Some(service) }
    }

    /// Permission to read a check: its node, and its service if it has one.
    pub fn check(check: &'a Check) -> Self {
        let service = Some(check.service_name.as_str()).filter(|name| !name.is_empty());
        Self { node: Some(&check.node), service }
    }
}
