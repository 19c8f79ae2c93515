//! `/eureka/…`: registration and discovery for clients of Netflix's Eureka, such as Spring Cloud.
//!
//! ```text
//!   POST apps/APP            registers an instance    DELETE apps/APP/ID           removes it
//!   PUT  apps/APP/ID         renews it                PUT    apps/APP/ID/status    sets the operator's status
//!   GET  apps, apps/delta, apps/APP, apps/APP/ID, instances/ID, vips/NAME, svips/NAME
//! ```
//!
//! Instances are ordinary services on a virtual node. No agent looks after them: the lease of an instance ends unless
//! it is renewed ([`usher_catalog::lease`]).

#![forbid(unsafe_code)]

mod action;
mod app_instance;
pub(crate) mod deltas;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
pub(crate) mod index;
mod instance;
mod leased_instance;
mod listing;
mod protocol;
mod values;
mod xml;

use std::{
    sync::Arc,
    time::{Instant, SystemTime},
};

use http::{HeaderMap, StatusCode, header::AUTHORIZATION};
use serde_json::Value;
use usher_catalog::{
    Catalog, CatalogState, ServiceInstance, Topic,
    command::{Command, CommandRefusal, Deregistration},
    virtual_node::VirtualNode,
};
use usher_http::{
    body,
    context::{AgentContext, RequestContext},
    list_read, query,
    reply::{ApiError, Consistency, Reply},
    route::{
        AnsweredBy::{Leader, Server},
        Auth, Route, delete, get, post, put,
    },
    shared_replies::{DataVersion, RenderedData},
    state::ApiState,
};
use usher_model::permission::{Permission, Resource};
use usher_platform::blocking;
use usher_telemetry::metrics::UPKEEP_INTERVAL;

pub use self::{action::agentless_node, deltas::EurekaDeltas};
use self::{
    deltas::DeltaBase,
    index::LookupKey,
    instance::EurekaStatus,
    leased_instance::{LeasedInstance, service_id},
    listing::EurekaFormat,
    protocol::EurekaProtocol,
};

/// Prefix of all Eureka routes.
const PATH: &str = "/eureka/";
/// Query parameter for the response format on forwarded requests.
const FORMAT_PARAM: &str = "usher-form";
/// A list with more instances, or from a catalog with more services, may be some seconds old, as those of Eureka's own
/// server are.
const MAX_ALWAYS_CURRENT: usize = 1000;

/// All routes. On a server, [`keep_deltas`] has to run.
pub fn routes(deltas: Arc<EurekaDeltas>) -> Vec<Route> {
    let routes = [
        get(PATH, Auth::Filtered, move |cx: AgentContext| read(cx, deltas.clone())).by(Server),
        post(PATH, Auth::InHandler, register).by(Leader),
        put(PATH, Auth::InHandler, change).by(Leader).unlimited(),
        delete(PATH, Auth::InHandler, remove).by(Leader),
    ];
    routes.map(|route| route.with_protocol(&EurekaProtocol)).into()
}

/// Keeps past versions of a server's catalog, until it is dropped.
pub async fn keep_deltas(catalog: Arc<Catalog>, deltas: Arc<EurekaDeltas>) {
    let mut ticks = tokio::time::interval(UPKEEP_INTERVAL);
    loop {
        ticks.tick().await;
        deltas.observe(&catalog.state(), Instant::now());
    }
}

/// The target of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EurekaPath<'a> {
    Apps,
    Delta,
    App(&'a str),
    Instance(&'a str, &'a str),
    Status(&'a str, &'a str),
    Metadata(&'a str, &'a str),
    InstanceOfAnyApp(&'a str),
    /// Instances by `vipAddress` or `secureVipAddress`: the field's name, and its value.
    Vip(&'static str, &'a str),
}

fn parse_path(tail: &str) -> Result<EurekaPath<'_>, ApiError> {
    // Netflix's own servers have a version in the path.
    let tail = tail.trim_prefix("v2/").trim_end_matches('/');
    let (kind, rest) = tail.split_once('/').unwrap_or((tail, ""));
    let (name, more) = rest.split_once('/').unwrap_or((rest, ""));
    Ok(match (kind, name, more) {
        ("apps", "", _) => EurekaPath::Apps,
        ("apps", "delta", "") => EurekaPath::Delta,
        ("apps", app, "") => EurekaPath::App(app),
        // An ID may contain slashes.
        ("apps", app, id) => match (id.strip_suffix("/status"), id.strip_suffix("/metadata")) {
            (Some(id), _) => EurekaPath::Status(app, id),
            (_, Some(id)) => EurekaPath::Metadata(app, id),
            _ => EurekaPath::Instance(app, id),
        },
        ("instances", _, _) if !rest.is_empty() => EurekaPath::InstanceOfAnyApp(rest),
        ("vips", _, _) if !rest.is_empty() => EurekaPath::Vip("vipAddress", rest),
        ("svips", _, _) if !rest.is_empty() => EurekaPath::Vip("secureVipAddress", rest),
        _ => {
            return Err(ApiError::new(StatusCode::NOT_FOUND, "Unknown endpoint: the Eureka API is at /eureka/apps"));
        }
    })
}

/// Handles `GET`.
async fn read(cx: AgentContext, deltas: Arc<EurekaDeltas>) -> Result<Reply, ApiError> {
    let datacenter = cx.datacenter()?;
    query::ensure_consistency(datacenter, Consistency::Stale).await?;
    let state = datacenter.catalog().state();
    let format = match cx.params.value(FORMAT_PARAM) {
        "json" => EurekaFormat::Json,
        "" if cx.wants_json => EurekaFormat::Json,
        _ => EurekaFormat::Xml,
    };
    let one = |name: &str, value: Value| Ok(Reply::bytes(format.content_type(), format.write_element(name, &value)));
    match parse_path(&cx.path_param)? {
        EurekaPath::Apps => read_list(cx, deltas, format, ListKind::All).await,
        EurekaPath::Vip(field, name) => {
            let kind = ListKind::Vip((field, name.to_ascii_lowercase()));
            read_list(cx, deltas, format, kind).await
        }
        EurekaPath::Delta => {
            let base = deltas.base(&state, Instant::now());
            read_list(cx, deltas, format, ListKind::Delta(base)).await
        }
        EurekaPath::App(app) => {
            let app = app.to_owned();
            read_app(cx.cx, format, app).await
        }
        EurekaPath::Instance(app, id) => one("instance", read_instance(&cx, deltas, format, Some(app), id).await?),
        EurekaPath::InstanceOfAnyApp(id) => one("instance", read_instance(&cx, deltas, format, None, id).await?),
        EurekaPath::Status(..) | EurekaPath::Metadata(..) => Err(ApiError::not_found()),
    }
}

/// Replies with one application, which all clients with the same permissions share.
async fn read_app(cx: RequestContext, format: EurekaFormat, app: String) -> Result<Reply, ApiError> {
    let request = format!("{format:?} application {app}");
    let seen = DataVersion::Catalog(cx.datacenter()?.catalog().load().applied_index());
    let render = move |cx: &RequestContext| {
        let state = cx.datacenter()?.catalog().state();
        let may = |permission: &Permission<'_>| cx.may_see(permission);
        let entry = state.stored_service(&app).ok_or_else(ApiError::not_found)?;
        let instances: Vec<Value> =
            listing::app_instances(&state, entry, &may).map(|it| format.instance_fields((it, "ADDED"))).collect();
        if instances.is_empty() {
            return Err(ApiError::not_found());
        }
        let application = serde_json::json!({"name": app.to_uppercase(), "instance": instances});
        let index = state.applied_index();
        let data = RenderedData { version: DataVersion::Catalog(index), index, is_filtered: false, may_age: false };
        Ok((Reply::bytes(format.content_type(), format.write_element("application", &application)), data))
    };
    let (reply, _) = list_read::share(cx, &Topic::Catalog, request.into_bytes(), &seen, render).await?;
    Ok(reply)
}

/// The instance with that ID, in one application or in any.
async fn read_instance(
    cx: &AgentContext,
    deltas: Arc<EurekaDeltas>,
    format: EurekaFormat,
    app: Option<&str>,
    id: &str,
) -> Result<Value, ApiError> {
    let api = cx.api.clone();
    let key = ("instanceId", id.to_owned());
    let found = blocking::run(move || look_up(&api, &deltas, &key)).await;
    let (state, mut found) =
        found.map_err(|error| ApiError::internal(format!("cannot look up the instance: {error}")))?;
    found.retain(|instance| match app {
        Some(app) => instance.service.name == app,
        None => listing::is_listed(instance),
    });
    let listed = listing::selected_instances(&state, &found, &|permission| cx.may_see(permission));
    listed.first().map(|instance| format.instance_fields(*instance)).ok_or_else(ApiError::not_found)
}

/// The current catalog, and its instances with that key. The first call reads all instances.
fn look_up(api: &ApiState, deltas: &EurekaDeltas, key: &LookupKey) -> (Arc<CatalogState>, Vec<Arc<ServiceInstance>>) {
    let mut index = deltas.index.lock();
    index.update(api.agent.catalog().state(), app_instance::lookup_keys);
    (index.state.clone(), index.find(key))
}

/// The instances in a list of applications.
enum ListKind {
    All,
    /// Those with a virtual address.
    Vip(LookupKey),
    Delta(DeltaBase),
}

/// Replies with a list of applications, which all clients with the same permissions share.
async fn read_list(
    cx: AgentContext,
    deltas: Arc<EurekaDeltas>,
    format: EurekaFormat,
    kind: ListKind,
) -> Result<Reply, ApiError> {
    let AgentContext { cx, api, .. } = cx;
    let request = match &kind {
        ListKind::All => format!("{format:?}"),
        ListKind::Vip((field, name)) => format!("{format:?} {field} {name}"),
        ListKind::Delta(base) => {
            format!("{format:?} since {} {}", base.state.applied_index(), base.covers_window)
        }
    };
    let seen = DataVersion::Catalog(cx.datacenter()?.catalog().load().applied_index());
    let render = move |cx: &RequestContext| {
        let (state, mut selected) = match &kind {
            ListKind::Vip(key) => look_up(&api, &deltas, key),
            ListKind::All | ListKind::Delta(_) => (cx.datacenter()?.catalog().state(), Vec::new()),
        };
        selected.retain(|instance| listing::is_listed(instance));
        let may = |permission: &Permission<'_>| cx.may_see(permission);
        let class = cx.authorizer.read_class();
        let counts = listing::count_statuses(deltas.last_counts(class), &state, &may);
        let hash = listing::apps_hashcode(&counts);
        deltas.keep_counts(class, counts);
        let instances = match &kind {
            ListKind::Delta(base) if base.covers_window => listing::changes_between(&base.state, &state, &may),
            ListKind::Delta(base) => listing::changes_and_all_others(&base.state, &state, &may),
            ListKind::Vip(_) => listing::selected_instances(&state, &selected, &may),
            ListKind::All => listing::all_instances(&state, &may).collect(),
        };
        let may_age = instances.len().max(state.service_count()) > MAX_ALWAYS_CURRENT;
        let text = listing::write_applications(format, instances.into_iter(), &hash);
        let index = state.applied_index();
        let data = RenderedData { version: DataVersion::Catalog(index), index, is_filtered: false, may_age };
        Ok((Reply::bytes(format.content_type(), text), data))
    };
    let (reply, _) = list_read::share(cx, &Topic::Catalog, request.into_bytes(), &seen, render).await?;
    Ok(reply)
}

/// Parses a body in XML or JSON.
fn parse_body(bytes: &[u8]) -> Result<Value, ApiError> {
    let text = String::from_utf8_lossy(bytes);
    match text.trim_start().starts_with('<') {
        true => xml::read(text.trim_start()).map_err(ApiError::decode_failed),
        false => body::parse(bytes).map_err(ApiError::decode_failed),
    }
}

/// Handles `POST apps/APP`.
async fn register(cx: RequestContext) -> Result<Reply, ApiError> {
    let EurekaPath::App(app) = parse_path(&cx.path_param)? else {
        return Err(ApiError::plain_bad_request("POST is only supported at /eureka/apps/APP"));
    };
    authorize_write(&cx, app)?;
    let value = parse_body(&cx.body)?;
    let datacenter = cx.datacenter()?;
    let parsed = LeasedInstance::parse(app, &value, SystemTime::now()).map_err(ApiError::bad_request)?;
    datacenter.ensure_node(VirtualNode::EUREKA.name(), VirtualNode::ADDRESS).await?;
    let id = &parsed.service.id;
    for may_renew in [true, false] {
        let mut renewed = None;
        let written = datacenter.write_derived(|state| {
            let mut registered = parsed.clone();
            renewed = None;
            if let Some(known) = LeasedInstance::find(state, id) {
                // A registration that was sent before the known one, and arrives after it, only renews that.
                if may_renew && is_earlier(parsed.changed_at(), known.changed_at()) {
                    renewed = Some(VirtualNode::EUREKA.node_of(id, state));
                    return Ok(None);
                }
                registered.inherit(&known);
            }
            Ok::<_, ApiError>(Some(registered.into_command(datacenter.name(), state)))
        });
        written.await??;
        let Some(node) = renewed else { break };
        // Otherwise its lease has just run out, so that this registration is the newest.
        if datacenter.renew_lease(node, id).await?.is_some() {
            break;
        }
    }
    Ok(Reply::empty().with_status(StatusCode::NO_CONTENT))
}

/// Whether both times are known, and `one` is before `other`.
fn is_earlier(one: Option<i64>, other: Option<i64>) -> bool {
    one.is_some() && one < other
}

/// Handles `PUT`: renews an instance, or changes its status or metadata.
async fn change(cx: RequestContext) -> Result<Reply, ApiError> {
    match parse_path(&cx.path_param)? {
        EurekaPath::Instance(app, id) => renew(&cx, app, id).await,
        EurekaPath::Status(app, id) => {
            let value = cx.params.value("value");
            let status = EurekaStatus::parse(value).ok_or_else(|| {
                let valid = EurekaStatus::ALL.map(EurekaStatus::as_str).join(", ");
                ApiError::plain_bad_request(format!("Invalid status {value:?}: set ?value= to one of {valid}"))
            })?;
            edit_instance(&cx, app, id, |instance| instance.override_status(Some(status))).await
        }
        EurekaPath::Metadata(app, id) => {
            let pairs = || cx.params.pairs().filter(|(name, _)| !matches!(name.as_str(), "token" | FORMAT_PARAM));
            edit_instance(&cx, app, id, |instance| instance.put_metadata(pairs().cloned())).await
        }
        _ => Err(ApiError::plain_bad_request("PUT is only supported at /eureka/apps/APP/ID")),
    }
}

/// Handles a heartbeat. Eureka's clients register again on 404.
async fn renew(cx: &RequestContext, app: &str, id: &str) -> Result<Reply, ApiError> {
    authorize_write(cx, app)?;
    let datacenter = cx.datacenter()?;
    let service_id = service_id(app, id);
    let state = datacenter.catalog().state();
    let known = LeasedInstance::find(&state, &service_id);
    let changed_at = cx.params.value("lastDirtyTimestamp").trim().parse().ok();
    // As after the restore of a snapshot.
    if is_earlier(known.as_ref().and_then(LeasedInstance::changed_at), changed_at) {
        return Err(ApiError::not_found());
    }
    let node = VirtualNode::EUREKA.node_of(&service_id, &state);
    let renewed = datacenter.renew_lease(node, &service_id).await?;
    // The renewal counts in any case. But a leader that is cut off may have a successor, which ends the lease.
    query::ensure_consistency(datacenter, Consistency::Leader).await?;
    renewed.ok_or_else(ApiError::not_found)?;
    if known.is_some_and(|known| !known.is_stored_in(&state)) {
        return edit_instance(cx, app, id, |_| {}).await;
    }
    Ok(Reply::empty())
}

/// Handles `DELETE`: removes an instance, or its operator's status.
async fn remove(cx: RequestContext) -> Result<Reply, ApiError> {
    let (app, id) = match parse_path(&cx.path_param)? {
        EurekaPath::Instance(app, id) => (app, id),
        EurekaPath::Status(app, id) => {
            return edit_instance(&cx, app, id, |instance| instance.override_status(None)).await;
        }
        _ => return Err(ApiError::plain_bad_request("DELETE is only supported at /eureka/apps/APP/ID")),
    };
    authorize_write(&cx, app)?;
    let datacenter = cx.datacenter()?;
    let service_id = service_id(app, id);
    let state = datacenter.catalog().state();
    if LeasedInstance::find(&state, &service_id).is_none() {
        return Err(ApiError::not_found());
    }
    let node = VirtualNode::EUREKA.node_of(&service_id, &state).to_owned();
    let deregistration =
        Deregistration { node: node.into(), service_id: service_id.into(), ..Deregistration::default() };
    match datacenter.write(Command::Deregister(deregistration)).await?.outcome {
        // Deregistered since the check above.
        Ok(_) | Err(CommandRefusal::Invalid(_)) => Ok(Reply::empty()),
        Err(refusal) => Err(refusal.into()),
    }
}

/// All changes of an application's instances require write permission for its service.
fn authorize_write(cx: &RequestContext, app: &str) -> Result<(), ApiError> {
    cx.authorize(&Permission::write(Resource::Service, &app.to_ascii_lowercase()))
}

/// Changes a registered instance. `change` is repeated if others change it, too.
async fn edit_instance(
    cx: &RequestContext,
    app: &str,
    id: &str,
    change: impl Fn(&mut LeasedInstance) + Send + Sync,
) -> Result<Reply, ApiError> {
    authorize_write(cx, app)?;
    let datacenter = cx.datacenter()?;
    let service_id = service_id(app, id);
    let written = datacenter.write_derived(|state| {
        let mut instance = LeasedInstance::find(state, &service_id).ok_or_else(ApiError::not_found)?;
        change(&mut instance);
        Ok::<_, ApiError>(Some(instance.into_command(datacenter.name(), state)))
    });
    written.await??;
    Ok(Reply::empty())
}

/// The ACL token of a Eureka client, which can only send it as the password in its server URL
/// (`http://usher:TOKEN@HOST:8500/eureka/`).
fn password(headers: &HeaderMap) -> String {
    let header = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let encoded = header.trim().split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"));
    let decoded =
        encoded.and_then(|(_, encoded)| base64::Engine::decode(&base64::prelude::BASE64_STANDARD, encoded.trim()).ok());
    let text = decoded.and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_default();
    text.split_once(':').map_or_default(|(_, password)| password.to_owned())
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn paths() {
        for (tail, expected) in [
            ("apps", EurekaPath::Apps),
            ("apps/", EurekaPath::Apps),
            ("v2/apps/delta", EurekaPath::Delta),
            ("apps/WEB", EurekaPath::App("WEB")),
            ("apps/WEB/h:web:80", EurekaPath::Instance("WEB", "h:web:80")),
            ("apps/WEB/a/b/status", EurekaPath::Status("WEB", "a/b")),
            ("apps/WEB/a/metadata", EurekaPath::Metadata("WEB", "a")),
            ("instances/a/b", EurekaPath::InstanceOfAnyApp("a/b")),
            ("vips/web", EurekaPath::Vip("vipAddress", "web")),
        ] {
            assert_eq!(parse_path(tail), Ok(expected), "{tail}");
        }
        for tail in ["", "apps2", "instances", "vips/"] {
            assert_eq!(parse_path(tail).unwrap_err().status, 404, "{tail}");
        }
    }

    #[test]
    fn the_password_is_the_token() {
        let token =
            |value: &'static str| password(&HeaderMap::from_iter([(AUTHORIZATION, HeaderValue::from_static(value))]));
        assert_eq!(token("Basic dXNoZXI6czpjcmV0"), "s:cret");
        for value in ["Basic !", "Basic dXNoZXI=", "Bearer x", ""] {
            assert_eq!(token(value), "", "{value}");
        }
    }
}
