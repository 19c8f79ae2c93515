//! Decides which agent answers a request, and forwards it.
//!
//! ```text
//!   client agent:  lists, Raft state, data of servers ─► any server
//!                  one service ─► the agent's subscription, once a server has confirmed its version; else that server
//!                  one service or node, if staleness is allowed ─► the agent's subscription
//!                  the same with the caller's own token or `?near=` ─► any server; without one, the subscription
//!                  the leader's address and the list of services, without a server ─► this agent
//!   server:        data that only the leader has ─► the leader
//!                  a read that must be current, while this follower lags ─► the leader
//!   both:          another datacenter (`?dc=`) ─► a server there; a client agent goes through its own servers
//!   receiver:      ApiRequest ─► dispatch, as if a client had sent it ─► ApiResponse
//! ```
//!
//! The agent that received the request from the client applies its own limits, restrictions, response format and
//! configured headers. ACL permissions are checked where the data is read.

use std::{borrow::Cow, io::Read as _, net::IpAddr, sync::Arc};

use bytes::Bytes;
use http::{StatusCode, header::HeaderName};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tokio_util::sync::CancellationToken;
use usher_catalog::{
    SubscriptionKey, SubscriptionSource as _,
    authz::{Authorizer, EntryPoint, NeedsSubscription},
    proposal::ClusterError,
};
use usher_cluster::agent::{Agent, Datacenter, Destination};
use usher_model::api::WARNING_HEADER;
use usher_rpc::{
    message::{ApiRequest, ApiResponse},
    subscription::{ProgramRoom, SubscriptionCache},
};

use super::{
    cache_coverage,
    context::RequestContext,
    list_read,
    params::QueryParams,
    pinned_subscription::PinnedSubscription,
    query::QueryOptions,
    reply::{ApiError, Consistency, Reply, ReplyBody, SNAPSHOT},
    route::{AnsweredBy, Route, RouteHandler, WithoutServer},
    shared_replies::{ReplyKey, SharedReplies},
    state::ApiState,
    wan_addresses,
};

/// Header with the caller's token.
pub(crate) const TOKEN_HEADER: HeaderName = HeaderName::from_static("x-consul-token");

/// Header of a forwarded request: the node name of the agent that received it from the client.
pub(crate) const SOURCE_NODE_HEADER: HeaderName = HeaderName::from_static("x-usher-asked");

/// Header of a forwarded request: the client's address.
pub(crate) const CLIENT_IP_HEADER: HeaderName = HeaderName::from_static("x-usher-client");

/// Header of a response to another agent: the accessor ID and description of the caller's token, for the audit log.
pub(crate) const CALLER_HEADER: &str = "x-usher-caller";

/// Another one: the creation time of that token and the objects of the request, as percent-encoded JSON.
pub(crate) const AUDIT_HEADER: &str = "x-usher-audit";

/// Limit of a body sent to another datacenter, in bytes. Only a snapshot to restore can be larger.
const MAX_CROSS_DATACENTER_BODY: u64 = 7 * 1024 * 1024;

/// The most of a streamed response that waits in this agent: the window of the call, and the buffers of the HTTP connection.
const MAX_WAITING_BYTES: u32 = 2 * 1024 * 1024;

/// The agent that answers a request.
pub(crate) enum ForwardDecision {
    /// This agent.
    AnswerLocally,
    /// This agent, from a subscription.
    AnswerFromSubscription(PinnedSubscription),
    /// The same if a server confirms that the subscription is current, and otherwise any server.
    ConfirmOrForward(PinnedSubscription),
    ForwardTo(Destination),
    /// Any server, or this agent from a subscription once it reaches none.
    ForwardUntilCutOff(PinnedSubscription),
}

/// Whether another agent of the datacenter may have to answer requests for the route.
pub(crate) fn may_need_forwarding(route: &Route) -> bool {
    !matches!(route.answered_by, AnsweredBy::ThisAgent | AnsweredBy::AnyAgent)
}

/// Whether this agent is a server, and any server of its datacenter can answer the request.
pub(crate) fn is_for_this_server(route: &Route, agent: &Agent, cx: &RequestContext) -> bool {
    agent.is_server()
        && matches!(route.answered_by, AnsweredBy::Server | AnsweredBy::Subscription(_))
        && !agent.is_remote_datacenter(requested_datacenter(route, &cx.params, &cx.path_param))
}

/// Whether this agent checks the caller's permissions. A client agent leaves that to the servers, except on its own
/// endpoints and for subscriptions read with one of its own tokens.
pub(crate) fn is_authorized_here(route: &Route, agent: &Agent, token: &str) -> bool {
    match route.answered_by {
        AnsweredBy::ThisAgent | AnsweredBy::AnyAgent => true,
        AnsweredBy::Server | AnsweredBy::Leader | AnsweredBy::LeaderUnlessStale => agent.is_server(),
        AnsweredBy::Subscription(_) => agent.is_server() || agent.acl_resolver().is_agent_token(&token.into()),
    }
}

/// The datacenter that a request names; empty if none.
pub(crate) fn requested_datacenter<'a>(route: &Route, params: &'a QueryParams, tail: &'a str) -> &'a str {
    match route.handler {
        RouteHandler::Agent(_) => "",
        RouteHandler::Datacenter(_) => route.protocol.datacenter(params, tail),
    }
}

/// Whether the token of DNS stands in for the diagnosis token in a request. Other routes could reveal secrets.
pub(crate) fn reads_catalog(method: &str, path: &str) -> bool {
    method == "GET" && ["/v1/catalog/", "/v1/health/", "/v1/status/"].iter().any(|routes| path.starts_with(routes))
}

/// Forwards a request to another datacenter. Returns `None` if that is unreachable, and puts the reason into
/// `cx.datacenter` for the handler.
pub async fn forward_to_datacenter(
    api: &ApiState,
    cx: &mut RequestContext,
    forwarded: ForwardedRequest,
    datacenter: &str,
) -> Result<Option<Reply>, ApiError> {
    let body = match cx.body_file.take() {
        None => std::mem::take(&mut cx.body).to_vec(),
        Some(mut file) => {
            let read = tokio::task::spawn_blocking(move || {
                let mut bytes = Vec::new();
                file.by_ref().take(MAX_CROSS_DATACENTER_BODY + 1).read_to_end(&mut bytes).map(|_| bytes)
            });
            let bytes =
                read.await.map_err(|error| error.to_string()).and_then(|read| read.map_err(|it| it.to_string()));
            bytes.map_err(ApiError::internal)?
        }
    };
    if body.len() as u64 > MAX_CROSS_DATACENTER_BODY {
        let text = format!(
            "requests to another datacenter are limited to {MAX_CROSS_DATACENTER_BODY} bytes: send it to an agent there"
        );
        return Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, text));
    }
    let mut token = cx.authorizer.secret_for_remote_datacenter().to_owned();
    if reads_catalog(forwarded.method, &forwarded.uri) {
        token = api.agent.acl_resolver().secret_for_reads(token);
    }
    let request = ApiRequest {
        method: forwarded.method.to_owned(),
        uri: forwarded.uri,
        node: cx.source_node.clone(),
        client: cx.client_ip.map_or_else(String::new, |client| client.to_string()),
        token,
        cache_control: cx.cache_control.clone(),
        asks_for_chunks: true,
        body,
    };
    let result = tokio::select! {
        result = api.agent.role().forward_to_datacenter(datacenter, request) => result,
        () = cx.shutdown.cancelled() => return Err(ended_early(api)),
    };
    match result {
        Ok(response) if cx.options.translate_wan_addrs => {
            wan_addresses::translate_reply(reply_from_agent(response)).await.map(Some)
        }
        Ok(response) => Ok(Some(reply_from_agent(response))),
        Err(no_path) => {
            cx.datacenter = Err(no_path);
            Ok(None)
        }
    }
}

/// Sends the body of `cx` to another datacenter as a new request, with the caller's token.
pub async fn ask_datacenter(
    cx: &RequestContext,
    datacenter: &Datacenter,
    target: &str,
    method: &str,
    path: &str,
) -> Result<Reply, ClusterError> {
    let request = ApiRequest {
        method: method.to_owned(),
        uri: format!("{path}?dc={}", utf8_percent_encode(target, NON_ALPHANUMERIC)),
        node: cx.source_node.clone(),
        token: cx.authorizer.secret_for_remote_datacenter().to_owned(),
        body: cx.body.to_vec(),
        ..ApiRequest::default()
    };
    datacenter.agent().role().forward_to_datacenter(target, request).await.map(reply_from_agent)
}

/// Decides which agent answers, and subscribes if that is this client agent.
pub(crate) async fn decide(route: &Route, agent: &Agent, cx: &RequestContext) -> Result<ForwardDecision, ApiError> {
    let by_leader = match route.answered_by {
        AnsweredBy::Leader => true,
        AnsweredBy::LeaderUnlessStale => !cx.params.has("stale"),
        _ => false,
    };
    match route.answered_by {
        AnsweredBy::ThisAgent | AnsweredBy::AnyAgent => Ok(ForwardDecision::AnswerLocally),
        _ if by_leader && agent.is_server() && !agent.leadership().is_leader => {
            Ok(ForwardDecision::ForwardTo(Destination::Leader))
        }
        _ if agent.is_server() => Ok(ForwardDecision::AnswerLocally),
        AnsweredBy::Subscription(subscription_key) if !cx.path_param.is_empty() => {
            subscribe_for_read(subscription_key(&cx.path_param), agent, cx).await
        }
        AnsweredBy::Subscription(_) | AnsweredBy::Server | AnsweredBy::Leader | AnsweredBy::LeaderUnlessStale => {
            Ok(ForwardDecision::ForwardTo(Destination::Any))
        }
    }
}

/// Subscribes a client agent to the requested data, if it can answer from that; otherwise chooses a server.
async fn subscribe_for_read(
    subscription_key: SubscriptionKey,
    agent: &Agent,
    cx: &RequestContext,
) -> Result<ForwardDecision, ApiError> {
    let any_server = Ok(ForwardDecision::ForwardTo(Destination::Any));
    let query = QueryOptions::of(cx)?;
    cx.datacenter().map_err(|error| ApiError::from(error).with_read_headers())?;
    let Some(source) = agent.role().subscription_cache().cloned() else { return any_server };
    if !query.consistency.allows_stale() {
        let subscription = subscribe_for_current_read(subscription_key, source, agent, cx, query).await;
        return subscription.map(ForwardDecision::ConfirmOrForward).map_or(any_server, Ok);
    }
    let age = source.age(&subscription_key);
    if age.is_some_and(|age| query.max_stale.is_some_and(|max| age > max)) {
        return any_server;
    }
    let is_agent_token = agent.acl_resolver().is_agent_token(&cx.authorizer.secret().into());
    if !is_agent_token && !cache_coverage::covers_read(agent, cx.authorizer.secret(), &subscription_key).await {
        return any_server;
    }
    // The agent's tokens may lose permissions that the caller keeps, and only servers have the coordinates for `?near=`.
    let prefers_server = !is_agent_token || !cx.params.value("near").is_empty();
    if source.start_for_program(&subscription_key, ProgramRoom::StaleReads).is_err() {
        return any_server;
    }
    let pin = source.subscribe(subscription_key.clone()).await;
    match pin.map(|pin| PinnedSubscription::new(pin, subscription_key, source, age.is_some())) {
        Ok(subscription) if prefers_server => Ok(ForwardDecision::ForwardUntilCutOff(subscription)),
        Ok(subscription) => Ok(ForwardDecision::AnswerFromSubscription(subscription)),
        Err(_) if prefers_server => any_server,
        Err(error) => Err(ApiError::internal(error.to_string()).with_read_headers()),
    }
}

/// The subscription for a read that must not be stale: one that is current, and has all that a server would show the caller.
async fn subscribe_for_current_read(
    key: SubscriptionKey,
    source: Arc<SubscriptionCache>,
    agent: &Agent,
    cx: &RequestContext,
    query: QueryOptions,
) -> Option<PinnedSubscription> {
    if query.consistency != Consistency::Leader
        || !matches!(key, SubscriptionKey::Service(_))
        || agent.role().server_outage().is_some()
    {
        return None;
    }
    let authorizer =
        agent.acl_resolver().resolve_token(&agent.catalog().load(), cx.authorizer.secret(), EntryPoint::Http);
    if let Err(NeedsSubscription(rights)) = authorizer {
        source.start_for_program(&rights, ProgramRoom::Tokens).ok()?;
    }
    cx.access.verify().await.ok().filter(|()| cx.authorizer.may_read_whole_service(&cx.path_param))?;
    source.start_for_program(&key, if query.index == 0 { ProgramRoom::Lookups } else { ProgramRoom::Watches }).ok()?;
    let pin = source.pin_whole(&key).await?;
    // Only servers have the coordinates for `?near=`. The subscription answers such a read in an outage.
    cx.params.value("near").is_empty().then(|| PinnedSubscription::new(pin, key, source, true))
}

/// A request as another agent of this datacenter gets it. It outlives the context, which a local handler consumes.
pub(crate) struct OutgoingRequest {
    forwarded: ForwardedRequest,
    source_node: String,
    client_ip: Option<IpAddr>,
    caller: Authorizer,
    cache_control: String,
    body: Bytes,
    shutdown: CancellationToken,
    shared: Option<(Arc<SharedReplies>, ReplyKey)>,
}

impl OutgoingRequest {
    pub(crate) fn new(cx: &RequestContext, mut forwarded: ForwardedRequest) -> Self {
        let has_consistency = || ["stale", "leader", "consistent", "max_stale"].iter().any(|name| cx.params.has(name));
        // `discovery_max_stale` applies if the request does not choose a consistency.
        if !cx.options.discovery_max_stale.is_zero() && !has_consistency() {
            let milliseconds = cx.options.discovery_max_stale.as_millis();
            let uri = &mut forwarded.uri;
            uri.push_str(if uri.contains('?') { "&" } else { "?" });
            uri.push_str(&format!("max_stale={milliseconds}ms"));
        }
        Self {
            forwarded,
            source_node: cx.source_node.clone(),
            client_ip: cx.client_ip,
            caller: cx.authorizer.clone(),
            cache_control: cx.cache_control.clone(),
            body: cx.body.clone(),
            shutdown: cx.shutdown.clone(),
            shared: None,
        }
    }

    /// Returns the other agent's reply. Dropping the future cancels the request there, too.
    pub(crate) async fn send(self, api: &ApiState, destination: Destination) -> Result<Reply, ApiError> {
        let request = ApiRequest {
            method: self.forwarded.method.to_owned(),
            uri: self.forwarded.uri,
            node: self.source_node,
            client: self.client_ip.map_or_default(|client| client.to_string()),
            token: self.caller.secret().to_owned(),
            cache_control: self.cache_control,
            asks_for_chunks: true,
            body: self.body.into(),
        };
        let forward = async {
            let response = api.agent.role().forward(request, destination).await?;
            match self.shared {
                Some((replies, key)) if response.status == StatusCode::OK => share(&replies, key, response).await,
                _ => Ok(reply_from_agent(response)),
            }
        };
        let result = tokio::select! {
            result = forward => result,
            () = self.shutdown.cancelled() => return Err(ended_early(api)),
        };
        result.map_err(|error| ApiError::internal(error.to_string()).with_read_headers())
    }

    /// Makes a blocking query return at once, since it has waited here. The first of several values counts.
    pub(crate) fn without_waiting(mut self) -> Self {
        self.forwarded.uri = self.forwarded.uri.replacen('?', "?index=0&", 1);
        self
    }

    /// Lets equal responses for discovery share their compressed form, since applications ask their own agent.
    pub(crate) fn shared_by_readers(self, route: &Route, cx: &RequestContext) -> Self {
        let is_lookup = matches!(route.answered_by, AnsweredBy::Subscription(_))
            || route.without_server == WithoutServer::LastServiceList;
        Self { shared: is_lookup.then(|| (cx.shared_replies.clone(), list_read::forwarded_key(cx))), ..self }
    }
}

/// Receives a response whole, and shares it with its equals. It stays a stream if its length is unknown, or finds no room.
async fn share(replies: &SharedReplies, key: ReplyKey, mut response: ApiResponse) -> Result<Reply, ClusterError> {
    let room = content_length(&response).and_then(|length| replies.room_to_receive(length));
    if let Some(room) = &room
        && let Some(mut chunks) = response.rest.take()
    {
        response.body.reserve_exact(room.num_permits());
        while let Some(chunk) = chunks.recv().await {
            response.body.extend_from_slice(&chunk.map_err(ClusterError::refused)?);
        }
    }
    Ok(replies.share_equal(key, reply_from_agent(response)).await)
}

/// The error for a forwarded request that is given up: the agent stops, or the client has closed its connection.
fn ended_early(api: &ApiState) -> ApiError {
    match api.stopping.is_cancelled() {
        true => ApiError::internal("the agent is stopping").with_read_headers(),
        false => ApiError::new(StatusCode::REQUEST_TIMEOUT, "the client has closed its side of the connection"),
    }
}

/// Method and URI of a request to forward.
#[derive(Clone, Debug)]
pub struct ForwardedRequest {
    pub method: &'static str,
    pub uri: String,
}

/// Converts another agent's response to a reply of this agent. Headers that the other agent's configuration adds are
/// dropped.
pub fn reply_from_agent(response: ApiResponse) -> Reply {
    let status = StatusCode::from_u16(response.status).unwrap_or(StatusCode::BAD_GATEWAY);
    let length = content_length(&response).unwrap_or(MAX_WAITING_BYTES);
    let content_type = response.headers.iter().find(|(name, _)| name == "content-type").map(|(_, value)| value);
    let body = match (content_type.map(String::as_str), response.rest) {
        (Some(kind @ SNAPSHOT), Some(pieces)) => ReplyBody::Stream(Cow::Owned(kind.to_owned()), pieces),
        (Some(kind), Some(pieces)) => ReplyBody::Pieces(Cow::Owned(kind.to_owned()), pieces),
        (None, _) => ReplyBody::Empty,
        (Some("application/json"), None) => ReplyBody::Json(response.body),
        (Some(other), None) => ReplyBody::Text(Cow::Owned(other.to_owned()), response.body),
    };
    let waiting_bytes = if matches!(body, ReplyBody::Pieces(..)) { length.min(MAX_WAITING_BYTES) as usize } else { 0 };
    let belongs = |name: &str| {
        name.starts_with("x-consul-")
            || matches!(name, CALLER_HEADER | AUDIT_HEADER | WARNING_HEADER | "x-cache" | "age" | "location")
    };
    let headers = response.headers.into_iter().filter(|(name, _)| belongs(name));
    let headers = headers.map(|(name, value)| (Cow::Owned(name), value)).collect();
    Reply { status, body, headers, waiting_bytes, ..Reply::empty() }
}

fn content_length(response: &ApiResponse) -> Option<u32> {
    response.headers.iter().find(|(name, _)| name == "content-length")?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    use usher_catalog::authz::ReadClass;

    use super::*;

    /// The body that a reader gets for a response of two chunks.
    async fn received(replies: &SharedReplies, last: std::io::Result<Bytes>) -> Result<ReplyBody, ClusterError> {
        let (sender, chunks) = tokio::sync::mpsc::channel(2);
        sender.send(Ok(Bytes::from("["))).await.unwrap();
        sender.send(last).await.unwrap();
        drop(sender);
        let headers = [("content-type", "application/json"), ("content-length", "2")];
        let headers = headers.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let response = ApiResponse { status: 200, headers, rest: Some(chunks), ..ApiResponse::default() };
        let key = ReplyKey { route: "test", request: Vec::new(), read_class: ReadClass::UnknownToken };
        Ok(share(replies, key, response).await?.body)
    }

    #[tokio::test]
    async fn a_response_is_received_whole_while_there_is_room() {
        let replies = SharedReplies::default();
        let end = || Ok(Bytes::from("]"));
        assert!(matches!(received(&replies, end()).await, Ok(ReplyBody::Shared(body, _)) if body.plain == "[]"));
        assert!(received(&replies, Err(std::io::ErrorKind::BrokenPipe.into())).await.is_err());
        let _others: Vec<_> = std::iter::from_fn(|| replies.room_to_receive(1024)).collect();
        assert!(matches!(received(&replies, end()).await, Ok(ReplyBody::Pieces(..))));
    }

    #[test]
    fn forwarded_replies_keep_consuls_headers() {
        let header = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let response = ApiResponse {
            status: 200,
            headers: vec![
                header("content-type", "application/json"),
                header("x-consul-index", "7"),
                header("x-cache", "HIT"),
                header("x-extra", "of the other agent"),
            ],
            body: b"[]".to_vec(),
            ..ApiResponse::default()
        };
        let reply = reply_from_agent(response);
        assert!(matches!(&reply.body, ReplyBody::Json(json) if json == b"[]"));
        let names: Vec<&str> = reply.headers.iter().map(|(name, _)| name.as_ref()).collect();
        assert_eq!(names, ["x-consul-index", "x-cache"]);
    }

    #[test]
    fn text_and_empty_replies_are_kept() {
        let text = ApiResponse {
            status: 500,
            headers: vec![("content-type".to_owned(), "text/plain; charset=utf-8".to_owned())],
            body: b"No cluster leader".to_vec(),
            ..ApiResponse::default()
        };
        let reply = reply_from_agent(text);
        assert_eq!(reply.status, StatusCode::INTERNAL_SERVER_ERROR);
        assert!(
            matches!(&reply.body, ReplyBody::Text(kind, text) if kind.starts_with("text/") && text == b"No cluster leader")
        );
        let nothing = reply_from_agent(ApiResponse { status: 404, ..ApiResponse::default() });
        assert!(matches!(nothing.body, ReplyBody::Empty));
        assert_eq!(
            reply_from_agent(ApiResponse { status: 7, ..ApiResponse::default() }).status,
            StatusCode::BAD_GATEWAY
        );
    }
}
