//! Definition of a route: a path and method, the permission it needs, the agents that can answer, and the handler's type.

use std::{pin::Pin, sync::OnceLock};

use http::{HeaderMap, request::Parts};
use usher_catalog::SubscriptionKey;
use usher_telemetry::metrics::RequestDurations;

use super::{
    body_limit::BodyLimit,
    context::{AgentContext, RequestContext, render_in_queue},
    options::Options,
    params::QueryParams,
    reply::{ApiError, Reply},
};

/// A handler, by the context it needs.
pub enum RouteHandler {
    /// For requests about the agent itself.
    Agent(BoxedHandler<AgentContext>),
    /// For requests about the data of a datacenter.
    Datacenter(BoxedHandler<RequestContext>),
}

pub type BoxedHandler<C> = Box<dyn Fn(C) -> HandlerFuture + Send + Sync>;

/// An async function that takes the context `C`.
pub trait Handler<C> {
    fn boxed(self) -> RouteHandler;
}

impl<H, F> Handler<AgentContext> for H
where
    H: Fn(AgentContext) -> F + Send + Sync + 'static,
    F: Future<Output = Result<Reply, ApiError>> + Send + 'static,
{
    fn boxed(self) -> RouteHandler {
        RouteHandler::Agent(Box::new(move |cx| Box::pin(self(cx))))
    }
}

impl<H, F> Handler<RequestContext> for H
where
    H: Fn(RequestContext) -> F + Send + Sync + 'static,
    F: Future<Output = Result<Reply, ApiError>> + Send + 'static,
{
    fn boxed(self) -> RouteHandler {
        RouteHandler::Datacenter(Box::new(move |cx| Box::pin(self(cx))))
    }
}

/// The future that a handler returns.
pub type HandlerFuture = Pin<Box<dyn Future<Output = Result<Reply, ApiError>> + Send>>;

/// The permission that is checked before the handler runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Auth {
    /// None; the token may even be unknown.
    Public,
    /// `agent:read`.
    AgentRead,
    /// `agent:write`.
    AgentWrite,
    /// `keyring:read`.
    KeyringRead,
    /// `keyring:write`.
    KeyringWrite,
    /// `operator:read`.
    OperatorRead,
    /// `operator:write`.
    OperatorWrite,
    /// `acl:read`.
    AclRead,
    /// `acl:write`. Also needed for snapshots, which contain all secrets.
    AclWrite,
    /// None in advance; results that the caller may not read are left out.
    Filtered,
    /// Depends on names in the path and body, so the handler checks it.
    InHandler,
}

/// The agents that can answer a route.
#[derive(Clone, Copy)]
pub enum AnsweredBy {
    /// The one that the client sent the request to.
    ThisAgent,
    /// Any agent; it also answers requests from other agents.
    AnyAgent,
    /// Any server, since each has the whole catalog.
    Server,
    Leader,
    /// The leader, or with `?stale` any server.
    LeaderUnlessStale,
    /// A server, or a client agent with a subscription to the key. The key is that of the path's last part.
    Subscription(fn(&str) -> SubscriptionKey),
}

/// The reply of a client agent that reaches no server, for a route that servers answer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum WithoutServer {
    Error,
    /// That of the handler, which needs no data.
    Handler,
    /// The last list of all services that the caller got.
    LastServiceList,
}

/// A path, or all paths below one, with a single method. A path with several methods has several routes.
pub struct Route {
    /// The path, or the common part of the paths below it, which ends in a slash.
    pub pattern: &'static str,
    /// The method, besides `OPTIONS`.
    pub method: &'static str,
    pub(crate) auth: Auth,
    pub answered_by: AnsweredBy,
    pub body: BodyLimit,
    pub handler: RouteHandler,
    pub(crate) protocol: &'static dyn RouteProtocol,
    pub(crate) is_acl_route: bool,
    pub(crate) is_cacheable: bool,
    /// By the path's last part.
    pub(crate) is_discovery: fn(&str) -> bool,
    pub(crate) without_server: WithoutServer,
    pub(crate) is_unlimited: bool,
    pub(crate) is_partitioned: bool,
    pub(crate) is_namespaced: bool,
    pub(crate) lists_options: bool,
    /// Set by its first request, so that an unused route has no series.
    pub(crate) durations: OnceLock<RequestDurations>,
}

impl Route {
    /// A route that this agent answers.
    fn new(method: &'static str, pattern: &'static str, auth: Auth, handler: RouteHandler) -> Self {
        Self {
            pattern,
            method,
            auth,
            answered_by: AnsweredBy::ThisAgent,
            body: BodyLimit::Plain,
            handler,
            protocol: &ConsulProtocol,
            is_acl_route: false,
            is_cacheable: false,
            is_discovery: |_| false,
            without_server: WithoutServer::Error,
            is_unlimited: false,
            is_partitioned: false,
            is_namespaced: false,
            lists_options: true,
            durations: OnceLock::new(),
        }
    }

    /// Sets the agents that can answer.
    pub fn by(self, answered_by: AnsweredBy) -> Self {
        Self { answered_by, ..self }
    }

    pub fn with_body_limit(self, body: BodyLimit) -> Self {
        Self { body, ..self }
    }

    pub fn with_protocol(self, protocol: &'static dyn RouteProtocol) -> Self {
        Self { protocol, ..self }
    }

    /// Makes the route available only with ACLs enabled.
    pub fn needs_acls(self) -> Self {
        Self { is_acl_route: true, ..self }
    }

    /// Lets `?cached` allow a stale result. Consul ignores it for keys, sessions and access control, whose readers rely on
    /// their consistency.
    pub fn cacheable(self) -> Self {
        Self { is_cacheable: true, ..self }
    }

    /// Marks a read by which programs find each other. It is [cacheable](Self::cacheable), and needs no leader in an outage.
    pub fn discovery(self) -> Self {
        self.discovery_if(|_| true)
    }

    /// The same for some values of the path's last part.
    pub fn discovery_if(self, is_discovery: fn(&str) -> bool) -> Self {
        Self { is_discovery, ..self.cacheable() }
    }

    pub fn without_server(self, without_server: WithoutServer) -> Self {
        Self { without_server, ..self }
    }

    /// Exempts the route from rate limits: operators need it in an emergency, or a refusal would end sessions or leases.
    pub fn unlimited(self) -> Self {
        Self { is_unlimited: true, ..self }
    }

    /// Marks data that Consul Enterprise divides by partition and peer. Requests for another one are refused.
    pub fn partitioned(self) -> Self {
        Self { is_partitioned: true, ..self }
    }

    /// The same for data that is also divided by namespace.
    pub fn namespaced(self) -> Self {
        Self { is_namespaced: true, is_partitioned: true, ..self }
    }

    /// Leaves `OPTIONS` out of the `Allow` header of status 405, as Consul does on this path.
    pub fn omits_options(self) -> Self {
        Self { lists_options: false, ..self }
    }
}

pub fn get<C>(pattern: &'static str, auth: Auth, handler: impl Handler<C>) -> Route {
    Route::new("GET", pattern, auth, handler.boxed())
}

pub fn put<C>(pattern: &'static str, auth: Auth, handler: impl Handler<C>) -> Route {
    Route::new("PUT", pattern, auth, handler.boxed())
}

pub fn post<C>(pattern: &'static str, auth: Auth, handler: impl Handler<C>) -> Route {
    Route::new("POST", pattern, auth, handler.boxed())
}

pub fn delete<C>(pattern: &'static str, auth: Auth, handler: impl Handler<C>) -> Route {
    Route::new("DELETE", pattern, auth, handler.boxed())
}

/// The handler of a list that may be large, and that needs no waiting. See [`render_in_queue`].
pub fn queued<C: AsRef<RequestContext> + Send + 'static>(
    render: fn(&C) -> Result<Reply, ApiError>,
) -> impl Fn(C) -> HandlerFuture {
    move |cx| Box::pin(render_in_queue(cx, render))
}

/// The points in which the clients of a route differ from those of Consul's API.
pub trait RouteProtocol: Sync {
    /// The token of a request that has none in the usual places.
    fn token(&self, _headers: &HeaderMap) -> Option<String> {
        None
    }

    /// The datacenter that a request names; empty if none.
    fn datacenter<'a>(&self, params: &'a QueryParams, _path_param: &'a str) -> &'a str {
        params.datacenter()
    }

    /// Path and query for the agent that a request is forwarded to. Headers are not forwarded.
    fn forwarded_uri(&self, _options: &Options, path: &str, head: &Parts) -> String {
        head.uri.query().map_or_else(|| path.to_owned(), |query| [path, "?", query].concat())
    }

    /// The reply that replaces the error if no server responds.
    fn reply_without_server(&self, _cx: &RequestContext) -> Option<Reply> {
        None
    }

    /// Whether a request renews a lease, and must fail quickly in an outage.
    fn is_heartbeat(&self, _method: &str, _path_param: &str) -> bool {
        false
    }
}

struct ConsulProtocol;

impl RouteProtocol for ConsulProtocol {}
