//! Processes a request, from its head to its response. Every request takes the same steps in the same order:
//!
//! ```text
//!   path ─► blocked? ─► route ─► method ─► write allowed? ─► parameters ─► token ─► permission ─► body ─► handler
//! ```
//!
//! A handler that panics costs its own request a 500 and nothing else.

mod audit;
mod cache_miss;
mod forwarded;
pub(crate) mod heartbeat;
mod new_token;
mod plain_read;
mod request_body;
mod request_head;
mod request_log;
mod route_lookup;

use std::{
    fmt,
    net::IpAddr,
    panic::AssertUnwindSafe,
    pin::pin,
    sync::{Arc, atomic::Ordering},
    time::Instant,
};

use bytes::Bytes;
use futures_util::{
    FutureExt, StreamExt as _,
    future::{BoxFuture, poll_immediate},
};
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode,
    header::{ACCEPT, CACHE_CONTROL, ORIGIN},
    request::Parts,
};
use hyper::body::Incoming;
use tokio_util::sync::CancellationToken;
use usher_catalog::{Freshness, acl::AclToken, authz::EntryPoint, command::Command};
use usher_cluster::agent::Destination;
use usher_model::permission::{Permission, Resource};
use usher_platform::tasks;

pub(crate) use self::cache_miss::CacheMissTracker;
pub use self::forwarded::ForwardedRequestHandler;
use self::{
    audit::{AuditedRequest, CallerSlot, add_report, take_report},
    request_body::{IncomingBody, RequestBody},
    request_head::{client_ip, request_token, wants_pretty, wants_text},
    request_log::{RequestLog, warn_about_token_param},
    route_lookup::{RequestedRoute, RouteLookup},
};
use super::origin_check;
use crate::{
    access::GrantedAccess,
    body_limit::BodyLimit,
    context::{AgentContext, InternalGet, RequestContext, RequestState},
    forward::{self, ForwardDecision, ForwardedRequest, OutgoingRequest},
    last_service_list,
    options::Options,
    params::QueryParams,
    pinned_subscription::PinnedSubscription,
    reply::{ApiError, FILTERED_BY_ACLS, Reply, ReplyBody, RequestSource},
    request_headers,
    response::{self, ResponseBody, ResponseFormat, accepts_json},
    response_memory::MemoryHolder,
    route::{AnsweredBy, Auth, Route, RouteHandler, WithoutServer},
    routed_api::RoutedApi,
};

/// Response header: the policy that applies where no ACL rule does.
const DEFAULT_POLICY: HeaderName = HeaderName::from_static("x-consul-default-acl-policy");
/// Seconds for which the locks of this host pass to nobody else, once the agent stops.
const RESTART_GRACE: HeaderName = HeaderName::from_static("x-usher-restart-grace");

/// Handles a client's request. The head is dropped before the handler runs: a blocking query may take minutes, and a
/// single header keeps the connection's whole read buffer alive.
pub(crate) async fn answer_client(
    api: &Arc<RoutedApi>,
    cache_misses: &CacheMissTracker,
    peer: RequestSource,
    shutdown: &CancellationToken,
    request: Request<Incoming>,
) -> Response<ResponseBody> {
    let started = Instant::now();
    let options = api.options.load_full();
    let log = RequestLog::of(&request);
    let format = ResponseFormat {
        pretty: options.pretty || wants_pretty(request.uri().query().unwrap_or_default()),
        gzip: response::accepts_gzip(request.headers()),
    };
    let audited = AuditedRequest::of(&api.log, &request, peer);
    let (head, body) = request.into_parts();
    let body = IncomingBody::new(body, &head.headers);
    let request = Request::from_parts(head, body);
    let outlasts_client = audited.as_deref().is_some_and(AuditedRequest::is_change);
    let outcome = if outlasts_client {
        // A change may take effect although its client is gone, so it runs to its end and is recorded then.
        let api = api.clone();
        let options = options.clone();
        let change = async move { process_and_record(&api, &options, peer, &api.stopping, request, audited).await };
        tasks::spawn(change).await.unwrap_or_else(|error| Err(ApiError::internal(error.to_string())))
    } else {
        process_and_record(api, &options, peer, shutdown, request, audited).await
    };
    let outcome = outcome.map(|reply| cache_misses.report_first_miss(&log.url, reply));
    log.log(peer, None, &outcome, started);
    let outcome = match &api.web_pages {
        Some(pages) => pages.explain_refusal(&options, api.agent.own_datacenter(), log.path(), outcome),
        None => outcome,
    };
    let mut response = response::build(outcome, format, &options, shutdown).await;
    let acl_settings = api.agent.acl_resolver().settings();
    if acl_settings.enabled {
        let policy = if acl_settings.allow_by_default { "allow" } else { "deny" };
        response.headers_mut().insert(DEFAULT_POLICY, HeaderValue::from_static(policy));
    }
    if let Some(grace) = api.agent.promised_grace() {
        response.headers_mut().insert(RESTART_GRACE, grace.as_secs().into());
    }
    response
}

async fn process_and_record(
    api: &Arc<RoutedApi>,
    options: &Arc<Options>,
    peer: RequestSource,
    shutdown: &CancellationToken,
    request: Request<IncomingBody>,
    audited: Option<Box<AuditedRequest>>,
) -> Result<Reply, ApiError> {
    let caller = CallerSlot::new();
    let is_read = request.method() == Method::GET;
    let mut outcome = process_request(api, options, peer, shutdown, request, &caller).await;
    let remote = take_report(&mut outcome);
    let holders = || match peer {
        RequestSource::Tcp(address) => {
            vec![MemoryHolder::Address(Some(address.ip().to_canonical())), MemoryHolder::Connection(address)]
        }
        RequestSource::Unix | RequestSource::Agent => vec![MemoryHolder::Address(None)],
    };
    let outcome = admit(api, outcome, holders, is_read).await;
    if let Some(audited) = audited {
        audited.finish(&caller, remote, &outcome);
    }
    outcome
}

/// Charges the memory of a reply to its client.
async fn admit(
    api: &RoutedApi,
    outcome: Result<Reply, ApiError>,
    holders: impl FnOnce() -> Vec<MemoryHolder>,
    is_read: bool,
) -> Result<Reply, ApiError> {
    match outcome? {
        reply if reply.waiting_bytes > 0 => Box::pin(api.shared_replies.admit_stream(reply, holders(), is_read)).await,
        reply => api.shared_replies.admit(reply, holders, is_read),
    }
}

/// Handles a request that another agent forwarded.
pub(crate) async fn answer_agent(
    api: Arc<RoutedApi>,
    shutdown: CancellationToken,
    request: Request<Bytes>,
) -> Result<Reply, ApiError> {
    let started = Instant::now();
    let options = api.options.load_full();
    let log = RequestLog::of(&request);
    let caller = CallerSlot::new();
    let is_read = request.method() == Method::GET;
    let node = request_headers::text(request.headers(), &forward::SOURCE_NODE_HEADER).to_owned();
    let address = client_ip(RequestSource::Agent, request.headers());
    let outcome = process_request(&api, &options, RequestSource::Agent, &shutdown, request, &caller).await;
    let holders = || vec![MemoryHolder::Agent(node.clone())];
    let outcome = admit(&api, outcome, holders, is_read).await;
    let accessor = caller.get().and_then(|access| access.accessor());
    log.log(client_name(&node, address), accessor, &outcome, started);
    add_report(&caller, outcome)
}

impl InternalGet for RoutedApi {
    fn get<'a>(
        self: Arc<Self>,
        cx: &'a AgentContext,
        peer: RequestSource,
        uri: &'a str,
    ) -> BoxFuture<'a, Result<Reply, ApiError>> {
        async move {
            let mut request = Request::get(uri);
            let secret = cx.authorizer.secret_for_reads();
            if !secret.is_empty() {
                request = request.header(forward::TOKEN_HEADER, secret);
            }
            let request = request.body(Bytes::new()).map_err(ApiError::bad_request)?;
            process_request(&self, &self.options.load_full(), peer, &cx.shutdown, request, &CallerSlot::new()).await
        }
        .boxed()
    }
}

/// Runs all steps of a request.
async fn process_request<B: RequestBody>(
    api: &Arc<RoutedApi>,
    options: &Arc<Options>,
    peer: RequestSource,
    shutdown: &CancellationToken,
    request: Request<B>,
    caller: &CallerSlot,
) -> Result<Reply, ApiError> {
    let (head, body) = request.into_parts();
    let (route, forwarded, cx) = match prepare(api, options, peer, shutdown, &head, caller).await? {
        PreparedRequest::Handler(route, forwarded, cx) => (route, forwarded, cx),
        PreparedRequest::Reply(reply) => return Ok(reply),
    };
    let body = (route.method != "GET").then_some(body);
    let head = plain_read::is_plain_discovery(&route, &cx).then_some(head);
    let mut strict = pin!(handle(api, &route, forwarded, cx, body));
    let Some(head) = head else { return strict.await };
    if !api.agent.catalog().freshness().is_leaderless()
        && let Some(result) = poll_immediate(strict.as_mut()).await
    {
        return result;
    }
    let stale = || async move {
        match prepare(api, options, peer, shutdown, &plain_read::with_stale(head)?, caller).await? {
            PreparedRequest::Handler(route, forwarded, cx) => handle(api, &route, forwarded, cx, None::<B>).await,
            PreparedRequest::Reply(reply) => Ok(reply),
        }
    };
    // Boxed: it must not enlarge the future of every blocking query.
    Box::pin(plain_read::answer(&api.agent, strict, stale)).await
}

/// Result of the steps before the body is read.
enum PreparedRequest {
    /// A handler to run, here or on another agent.
    Handler(Arc<Route>, Option<ForwardedRequest>, RequestContext),
    Reply(Reply),
}

/// Runs all steps before the body is read.
async fn prepare(
    api: &Arc<RoutedApi>,
    options: &Arc<Options>,
    peer: RequestSource,
    shutdown: &CancellationToken,
    head: &Parts,
    caller: &CallerSlot,
) -> Result<PreparedRequest, ApiError> {
    let RequestedRoute { route, path, tail } = match route_lookup::find_route(api, options, peer, head)? {
        RouteLookup::Route(requested) => requested,
        RouteLookup::Reply(reply) => return Ok(PreparedRequest::Reply(reply)),
    };
    let params = QueryParams::parse(head.uri.query().unwrap_or_default()).map_err(ApiError::bad_request)?;
    reject_enterprise_params(&route, &params, &head.headers)?;
    reject_other_datacenter(&route, &params, &api.agent.options().datacenter)?;
    if !api.agent.acl_resolver().settings().enabled && route.is_acl_route {
        return Err(ApiError::new(StatusCode::UNAUTHORIZED, "ACL support disabled"));
    }
    if peer != RequestSource::Agent && params.has("token") {
        warn_about_token_param(&path);
    }
    let (mut secret, login) = caller_secret(api, &route, peer, &params, &head.headers);
    let entry_point = match (peer, &route.handler) {
        (RequestSource::Agent, _) => EntryPoint::Rpc,
        (_, RouteHandler::Agent(_)) => EntryPoint::AgentHttp,
        (_, RouteHandler::Datacenter(_)) => EntryPoint::Http,
    };
    if entry_point == EntryPoint::Http && forward::reads_catalog(route.method, route.pattern) {
        secret = api.agent.acl_resolver().secret_for_reads(secret);
    }
    // A request that another agent answers is authorized there.
    let authorizes_here = forward::is_authorized_here(&route, &api.agent, &secret) && route.auth != Auth::Public;
    let authorizer = if authorizes_here {
        api.agent.resolve_token(&secret, entry_point).await
    } else {
        api.agent.acl_resolver().resolve_token_offline(&secret, entry_point)
    };
    let access = GrantedAccess::new(api.agent.clone(), authorizer.clone(), entry_point);
    // A request has one caller.
    let _first = caller.set(access.clone());
    let mut datacenter = api.agent.datacenter(params.datacenter(), &authorizer);
    // The agent that has forwarded a request may have an audit log.
    if route.method != "GET" && (peer == RequestSource::Agent || api.log.audit_log().is_some()) {
        let access = access.clone();
        let name_objects = move |command: &Command| command.objects().iter().for_each(|it| access.name_object(it));
        datacenter = datacenter.map(|datacenter| datacenter.observed_by(Arc::new(name_objects)));
    }
    let cx = Box::new(RequestState {
        options: Arc::clone(options),
        is_cacheable: route.is_cacheable,
        source_node: match peer {
            RequestSource::Agent => request_headers::text(&head.headers, &forward::SOURCE_NODE_HEADER).to_owned(),
            RequestSource::Tcp(_) | RequestSource::Unix => api.agent.options().node_name.clone(),
        },
        client_ip: client_ip(peer, &head.headers),
        datacenter,
        dns: api.dns.clone(),
        access,
        authorizer,
        filtered_by_acls: Arc::default(),
        wants_text: wants_text(request_headers::text(&head.headers, &ACCEPT)),
        wants_json: accepts_json(&head.headers),
        login,
        has_https_origin: request_headers::text(&head.headers, &ORIGIN).starts_with("https://"),
        cache_control: request_headers::text(&head.headers, &CACHE_CONTROL).to_owned(),
        route: route.pattern,
        params,
        path_param: tail,
        body: Bytes::new(),
        body_file: None,
        subscription: None,
        shared_replies: api.shared_replies.clone(),
        shutdown: shutdown.clone(),
    });
    // If the datacenter cannot be reached, the handler reports that rather than a missing permission.
    if authorizes_here && (cx.datacenter.is_ok() || matches!(route.handler, RouteHandler::Agent(_))) {
        authorize_route(&cx, route.auth, &api.agent.options().node_name)?;
    }
    let is_remote = api.agent.is_remote_datacenter(forward::requested_datacenter(&route, &cx.params, &cx.path_param));
    let may_forward = is_remote || forward::may_need_forwarding(&route);
    let forwarded = may_forward
        .then(|| ForwardedRequest { method: route.method, uri: route.protocol.forwarded_uri(options, &path, head) });
    Ok(PreparedRequest::Handler(route, forwarded, cx))
}

/// The caller's token, and the ID of its login on the UI unless that has ended. Both may be empty.
fn caller_secret(
    api: &RoutedApi,
    route: &Route,
    peer: RequestSource,
    params: &QueryParams,
    headers: &HeaderMap,
) -> (String, String) {
    let is_page = peer != RequestSource::Agent && origin_check::is_same_origin(headers);
    let pages = if is_page { api.web_pages.as_deref() } else { None };
    let login = pages.map_or_default(|pages| pages.login(headers));
    let of_login = pages.map_or_default(|pages| pages.token(&login));
    let login = if of_login.is_empty() { String::new() } else { login };
    let secret = match request_token(params, headers) {
        "" => route.protocol.token(headers).unwrap_or(of_login),
        secret => secret.to_owned(),
    };
    (secret, login)
}

/// Reads the body if there is one, and runs the handler here or on another agent.
async fn handle<B: RequestBody>(
    api: &Arc<RoutedApi>,
    route: &Arc<Route>,
    forwarded: Option<ForwardedRequest>,
    mut cx: RequestContext,
    body: Option<B>,
) -> Result<Reply, ApiError> {
    let max_bytes = max_body_size(route.body, &cx.options);
    if route.body == BodyLimit::File {
        let agent = api.agent.options();
        let directory = agent.data_dir.clone().unwrap_or_else(std::env::temp_dir);
        cx.body_file = match body {
            Some(body) => Some(Box::pin(body.save_to_temp_file(max_bytes, &directory)).await?),
            None => None,
        };
    } else if let Some(body) = body {
        cx.body = Box::pin(body.collect(route.body, max_bytes, cx.options.read_timeout)).await?;
    }
    let started = Instant::now();
    // Boxed: the rare paths must not enlarge the future of every blocking query.
    let result = match forwarded {
        Some(forwarded) if new_token::may_create_token(route) => Box::pin(change_acl(api, route, forwarded, cx)).await,
        Some(forwarded) if route.protocol.is_heartbeat(route.method, &cx.path_param) => {
            let owned = api.clone();
            let route = route.clone();
            let renewal = Box::pin(async move { forward_or_run(&owned, &route, forwarded, cx).await });
            heartbeat::respond_in_time(api.agent.catalog(), renewal).boxed().await
        }
        Some(forwarded) if forward::is_for_this_server(route, &api.agent, &cx) => {
            run_or_pass_to_leader(api, route, forwarded, cx).await
        }
        Some(forwarded) => Box::pin(forward_or_run(api, route, forwarded, cx)).await,
        None => run_handler(api, route, cx).await,
    };
    route
        .durations
        .get_or_init(|| api.metrics.request_durations(route.method, route.pattern))
        .record(started.elapsed());
    result
}

/// Limit of a body in bytes. A transaction may be at least as large as a single value.
fn max_body_size(limit: BodyLimit, options: &Options) -> usize {
    let own = limit.max_bytes(options);
    if limit == BodyLimit::Transaction { own.max(options.kv_max_value_size) } else { own }
}

/// Runs a request that changes access control. If it creates a token, that works here once the caller has it.
async fn change_acl(
    api: &Arc<RoutedApi>,
    route: &Route,
    forwarded: ForwardedRequest,
    cx: RequestContext,
) -> Result<Reply, ApiError> {
    let is_remote = api.agent.is_remote_datacenter(cx.params.datacenter());
    let reply = forward_or_run(api, route, forwarded, cx).await?;
    if let Some(secret) = new_token::expected_secret(&api.agent, &reply, is_remote) {
        api.agent.wait_for_token(&secret).await;
    }
    Ok(reply)
}

/// Runs the request on the agent that can answer it.
async fn forward_or_run(
    api: &Arc<RoutedApi>,
    route: &Route,
    forwarded: ForwardedRequest,
    mut cx: RequestContext,
) -> Result<Reply, ApiError> {
    let datacenter = forward::requested_datacenter(route, &cx.params, &cx.path_param).to_owned();
    if api.agent.is_remote_datacenter(&datacenter) {
        return match forward::forward_to_datacenter(api, &mut cx, forwarded, &datacenter).await? {
            Some(reply) => Ok(reply),
            // The datacenter is unreachable; the handler reports that in its own format.
            None => run_handler(api, route, cx).await,
        };
    }
    match forward::decide(route, &api.agent, &cx).await? {
        ForwardDecision::ForwardTo(_) if route.without_server != WithoutServer::Error => {
            return forward_or_substitute(api, route, forwarded, cx).await;
        }
        ForwardDecision::ForwardTo(destination) => {
            let own_page = route.protocol.reply_without_server(&cx);
            let is_cut_off = || api.agent.role().server_outage().is_some();
            let request = OutgoingRequest::new(&cx, forwarded).shared_by_readers(route, &cx);
            return match own_page {
                Some(page) if is_cut_off() => Ok(page),
                Some(page) => request.send(api, destination).await.or(Ok(page)),
                None => request.send(api, destination).await,
            };
        }
        ForwardDecision::ForwardUntilCutOff(subscription) => {
            if api.agent.role().server_outage().is_none() {
                let request = OutgoingRequest::new(&cx, forwarded).shared_by_readers(route, &cx);
                tokio::select! {
                    reply = request.send(api, Destination::Any) => return reply,
                    () = api.agent.catalog().wait_until(Freshness::is_cut_off) => {}
                }
                // A second wait could outlast the client's timeout.
                cx.new_interruption().cancel();
            }
            // Resolves the caller's token, which was left to the server.
            cx.access.verify().await?;
            cx.subscription = Some(subscription.into());
        }
        ForwardDecision::AnswerFromSubscription(subscription) => cx.subscription = Some(subscription.into()),
        ForwardDecision::ConfirmOrForward(subscription) => {
            return run_or_pass_to_server(api, route, forwarded, cx, subscription).await;
        }
        ForwardDecision::AnswerLocally => return run_or_pass_to_leader(api, route, forwarded, cx).await,
    }
    run_handler(api, route, cx).await
}

/// Forwards the request of a client agent. Once that reaches no server, the route's substitute answers if it can.
async fn forward_or_substitute(
    api: &Arc<RoutedApi>,
    route: &Route,
    forwarded: ForwardedRequest,
    cx: RequestContext,
) -> Result<Reply, ApiError> {
    let request = OutgoingRequest::new(&cx, forwarded).shared_by_readers(route, &cx);
    let cut_off = api.agent.catalog().wait_until(Freshness::is_cut_off);
    if route.without_server == WithoutServer::Handler {
        return tokio::select! {
            biased;
            () = cut_off => run_handler(api, route, cx).await,
            reply = request.send(api, Destination::Any) => reply,
        };
    }
    let last_list = cut_off.then(|()| last_service_list::reply(&api.agent, &cx));
    tokio::select! {
        biased;
        Ok(Some(reply)) = last_list => Ok(reply),
        reply = request.send(api, Destination::Any) => reply.inspect(|reply| last_service_list::keep(&api.agent, &cx, reply)),
    }
}

/// Runs the handler on a client agent's subscription. A server answers instead unless that has succeeded with all instances.
async fn run_or_pass_to_server(
    api: &Arc<RoutedApi>,
    route: &Route,
    forwarded: ForwardedRequest,
    mut cx: RequestContext,
    subscription: PinnedSubscription,
) -> Result<Reply, ApiError> {
    let request = OutgoingRequest::new(&cx, forwarded).shared_by_readers(route, &cx).without_waiting();
    let is_filtered = cx.filtered_by_acls.clone();
    let subscription = Arc::new(subscription);
    cx.subscription = Some(subscription.clone());
    tokio::select! {
        biased;
        () = subscription.wait_while_whole() => {}
        () = api.agent.catalog().wait_until(Freshness::is_cut_off) => {}
        result = run_handler(api, route, cx) => match result {
            Ok(reply) if !is_filtered.load(Ordering::Relaxed) && subscription.is_whole() => return Ok(reply),
            Err(error) if !error.needs_leader && error.status != StatusCode::FORBIDDEN => return Err(error),
            _ => {}
        }
    }
    Box::pin(request.send(api, Destination::Any)).await
}

/// Runs the handler here, and then on the leader if it has found that this server lags.
async fn run_or_pass_to_leader(
    api: &Arc<RoutedApi>,
    route: &Route,
    forwarded: ForwardedRequest,
    cx: RequestContext,
) -> Result<Reply, ApiError> {
    let request = OutgoingRequest::new(&cx, forwarded);
    match run_handler(api, route, cx).await {
        Err(error) if error.needs_leader => Box::pin(request.send(api, Destination::Leader)).await,
        result => result,
    }
}

async fn run_handler(api: &Arc<RoutedApi>, route: &Route, mut cx: RequestContext) -> Result<Reply, ApiError> {
    if api.agent.is_server() && is_limited(route) {
        let reads = route.method == "GET";
        let leader_only = matches!(route.answered_by, AnsweredBy::Leader);
        let (client, accessor) = (client_name(&cx.source_node, cx.client_ip), || cx.authorizer.accessor());
        api.request_limiter.take(&cx.options.rate_limits, client, accessor, reads, leader_only, Instant::now())?;
    } else if route.method != "GET" && is_limited(route) {
        // The server that gets the write counts it.
        let client = client_name(&cx.source_node, cx.client_ip).to_string();
        cx.datacenter = cx.datacenter.map(|datacenter| datacenter.for_client(&client));
    }
    let filtered = cx.filtered_by_acls.clone();
    let access = cx.access.clone();
    let handler = match &route.handler {
        RouteHandler::Agent(handler) => handler(AgentContext { cx, api: api.state.clone(), dispatcher: api.clone() }),
        RouteHandler::Datacenter(handler) => handler(cx),
    };
    let result = AssertUnwindSafe(handler).catch_unwind().await;
    let result = result.unwrap_or_else(|_| {
        tracing::error!(path = route.pattern, "a request handler panicked");
        Err(ApiError::internal("internal error: the request could not be handled"))
    });
    // Callers without a token do not learn that there is more.
    let reports_filtering =
        filtered.load(Ordering::Relaxed) && access.accessor().is_some_and(|it| it != AclToken::ANONYMOUS);
    let reply = end_when_revoked(result?, access);
    Ok(if reports_filtering { reply.with_header(FILTERED_BY_ACLS, "true") } else { reply })
}

/// Ends an endless response once the caller has lost the permission for it.
fn end_when_revoked(reply: Reply, access: Arc<GrantedAccess>) -> Reply {
    let body = match reply.body {
        ReplyBody::Endless(content) => {
            let revoked = async move { access.revoked().await };
            ReplyBody::Endless(content.take_until(Box::pin(revoked)).boxed())
        }
        body => body,
    };
    Reply { body, ..reply }
}

/// Whether requests to the route count towards `limits.request_limits`: those for catalog data.
fn is_limited(route: &Route) -> bool {
    let is_operators =
        matches!(route.auth, Auth::Public | Auth::OperatorRead | Auth::OperatorWrite | Auth::AclRead | Auth::AclWrite);
    matches!(route.handler, RouteHandler::Datacenter(_)) && !is_operators && !route.is_unlimited
}

/// The client as rate limits and the log tell it from others: the node of the agent that it uses, and its address.
fn client_name(node: &str, address: Option<IpAddr>) -> impl fmt::Display {
    fmt::from_fn(move |text| match address {
        Some(address) => write!(text, "{node} {address}"),
        None => text.write_str(node),
    })
}

/// Checks the permission that a route requires. `node` is the name of this agent's node.
fn authorize_route(cx: &RequestContext, required: Auth, node: &str) -> Result<(), ApiError> {
    let permission = match required {
        Auth::Public => return Ok(()),
        Auth::Filtered | Auth::InHandler => return Ok(cx.authorizer.require_known_token()?),
        Auth::AclRead => Permission::read(Resource::Acl, ""),
        Auth::AclWrite => Permission::write(Resource::Acl, ""),
        Auth::AgentRead => Permission::read(Resource::Agent, node),
        Auth::AgentWrite => Permission::write(Resource::Agent, node),
        Auth::KeyringRead => Permission::read(Resource::Keyring, ""),
        Auth::KeyringWrite => Permission::write(Resource::Keyring, ""),
        Auth::OperatorRead => Permission::read(Resource::Operator, ""),
        Auth::OperatorWrite => Permission::write(Resource::Operator, ""),
    };
    cx.authorize(&permission)
}

/// Refuses a request that is meant for another datacenter. Consul's clients also send `dc` where it has no effect, so this
/// has parameters of its own.
fn reject_other_datacenter(route: &Route, params: &QueryParams, own: &str) -> Result<(), ApiError> {
    let meant = params.value(if route.method == "GET" { "only-read-dc" } else { "only-dc" });
    if meant.is_empty() || meant.eq_ignore_ascii_case(own) {
        return Ok(());
    }
    Err(ApiError::plain_bad_request(format!("this agent is in {own:?}, not in {meant:?}: use an agent there")))
}

/// Parameters for features that Usher lacks, with the error text.
const ENTERPRISE_PARAMS: [(&[&str], &str); 4] = [
    (&["ns", "namespace"], NO_NAMESPACES),
    (&["ap", "partition"], "Partitions are a Consul Enterprise feature"),
    (&["sg"], "Sameness groups are a Consul Enterprise feature"),
    (&["peer"], "cluster peering is not supported: query other datacenters with \"dc\""),
];
const NO_NAMESPACES: &str = "Namespaces are a Consul Enterprise feature";

/// Refuses requests for another namespace, partition, sameness group or peer, whose data a client would otherwise take
/// local data for. `default` is accepted.
fn reject_enterprise_params(route: &Route, params: &QueryParams, headers: &HeaderMap) -> Result<(), ApiError> {
    const HEADER: HeaderName = HeaderName::from_static("x-consul-namespace");
    for (names, reason) in ENTERPRISE_PARAMS {
        let is_divided = if names.contains(&"ns") { route.is_namespaced } else { route.is_partitioned };
        if !is_divided {
            continue;
        }
        if let Some(name) = names.iter().find(|name| !matches!(params.value(name), "" | "default")) {
            return Err(ApiError::bad_request(format!("Invalid query parameter: {name:?} - {reason}")));
        }
    }
    if route.is_namespaced
        && !matches!(request_headers::text(headers, &HEADER), "" | "default")
        && params.value("ns").is_empty()
    {
        return Err(ApiError::bad_request(format!("Invalid header: \"X-Consul-Namespace\" - {NO_NAMESPACES}")));
    }
    Ok(())
}
