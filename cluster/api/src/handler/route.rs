//! Definition of a route: a path and method, the permission it needs, the agents that can answer, and the handler's type.

use std::pin::Pin;

use usher_catalog::SubscriptionKey;

use super::{
    body_limit::BodyLimit,
    context::{AgentContext, RequestContext},
    reply::{ApiError, Reply},
};

/// Path of the UI in the routing table.
pub(crate) const UI_PATH: &str = "/ui/";

/// A handler, by the context it needs.
#[derive(Clone, Copy)]
pub(crate) enum RouteHandler {
    /// For requests about the agent itself.
    Agent(fn(AgentContext) -> HandlerFuture),
    /// For requests about the data of a datacenter.
    Datacenter(fn(RequestContext) -> HandlerFuture),
}

/// The future that a handler returns.
pub(crate) type HandlerFuture = Pin<Box<dyn Future<Output = Result<Reply, ApiError>> + Send>>;

/// The permission that is checked before the handler runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Auth {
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
pub(crate) enum AnsweredBy {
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

/// A path, or all paths below one, with a single method. A path with several methods has several routes.
pub(crate) struct Route {
    /// The path, or the common part of the paths below it, which ends in a slash.
    pub(crate) pattern: &'static str,
    /// The method, besides `OPTIONS`.
    pub(crate) method: &'static str,
    pub(crate) auth: Auth,
    pub(crate) answered_by: AnsweredBy,
    pub(crate) body: BodyLimit,
    pub(crate) handler: RouteHandler,
}

impl Route {
    /// Sets the agents that can answer.
    pub(crate) const fn by(self, answered_by: AnsweredBy) -> Self {
        Self { answered_by, ..self }
    }

    /// Sets the limit of the body.
    pub(crate) const fn with_body_limit(self, body: BodyLimit) -> Self {
        Self { body, ..self }
    }

    /// Whether the route is available only with ACLs enabled.
    pub(crate) fn is_acl_route(&self) -> bool {
        ["/v1/acl/", "/v1/agent/token/"].iter().any(|prefix| self.pattern.starts_with(prefix))
    }
}

/// A `GET` route that this agent answers.
pub(crate) const fn get(pattern: &'static str, auth: Auth, handler: RouteHandler) -> Route {
    Route { pattern, method: "GET", auth, answered_by: AnsweredBy::ThisAgent, body: BodyLimit::Plain, handler }
}

/// A `PUT` route that this agent answers.
pub(crate) const fn put(pattern: &'static str, auth: Auth, handler: RouteHandler) -> Route {
    Route { pattern, method: "PUT", auth, answered_by: AnsweredBy::ThisAgent, body: BodyLimit::Plain, handler }
}

/// A `POST` route that this agent answers.
pub(crate) const fn post(pattern: &'static str, auth: Auth, handler: RouteHandler) -> Route {
    Route { pattern, method: "POST", auth, answered_by: AnsweredBy::ThisAgent, body: BodyLimit::Plain, handler }
}

/// A `DELETE` route that this agent answers.
pub(crate) const fn delete(pattern: &'static str, auth: Auth, handler: RouteHandler) -> Route {
    Route { pattern, method: "DELETE", auth, answered_by: AnsweredBy::ThisAgent, body: BodyLimit::Plain, handler }
}
