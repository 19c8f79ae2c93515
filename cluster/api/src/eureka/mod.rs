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

#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
mod instance;
mod listing;
mod xml;

use std::{
    sync::Arc,
    time::{Instant, SystemTime},
};

use http::{
    HeaderMap, StatusCode, Uri,
    header::{ACCEPT, AUTHORIZATION},
};
use serde_json::Value;
use usher_catalog::{
    CatalogState, ServiceInstance, Topic,
    command::{Command, CommandRefusal, Deregistration, Registration},
    transaction::TxnOp,
    virtual_node::VirtualNode,
};
use usher_model::{
    Check, CheckId,
    permission::{Permission, Resource},
};
use usher_platform::blocking;

use self::{
    instance::{AppInstance, EurekaInstance, LeasedInstance},
    listing::EurekaFormat,
};
use crate::handler::{
    body,
    context::{AgentContext, RequestContext},
    eureka_deltas::DeltaBase,
    eureka_index::LookupKey,
    list_read, query,
    reply::{ApiError, Consistency, Reply},
    shared_replies::{DataVersion, RenderedData},
    state::ApiState,
};

/// Prefix of all Eureka routes.
pub(crate) const PATH: &str = "/eureka/";
/// Query parameter for the response format on forwarded requests.
const FORMAT_PARAM: &str = "usher-form";
/// A list with more instances, or from a catalog with more services, may be some seconds old, as those of Eureka's own
/// server are.
const MAX_ALWAYS_CURRENT: usize = 1000;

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
    let tail = tail.strip_prefix("v2/").unwrap_or(tail).trim_end_matches('/');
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
pub(crate) async fn read(cx: AgentContext) -> Result<Reply, ApiError> {
    let datacenter = cx.datacenter()?;
    query::ensure_consistency(datacenter, Consistency::Stale).await?;
    let state = datacenter.catalog().state();
    let format = match cx.params.value(FORMAT_PARAM) {
        "json" => EurekaFormat::Json,
        "" if cx.wants_json => EurekaFormat::Json,
        _ => EurekaFormat::Xml,
    };
    let one = |name: &str, value: Value| Ok(Reply::bytes(format.content_type(), format.write_element(name, &value)));
    let missing = || Err(ApiError::not_found());
    match parse_path(&cx.path_param)? {
        EurekaPath::Apps => read_list(cx, format, ListKind::All).await,
        EurekaPath::Vip(field, name) => {
            let kind = ListKind::Vip((field, name.to_ascii_lowercase()));
            read_list(cx, format, kind).await
        }
        EurekaPath::Delta => {
            let base = cx.api.eureka_deltas.base(&state, Instant::now());
            read_list(cx, format, ListKind::Delta(base)).await
        }
        EurekaPath::App(app) => {
            let may = |permission: &Permission<'_>| cx.may_see(permission);
            let entry = state.service_entry(app).found().ok_or_else(ApiError::not_found)?;
            let instances: Vec<Value> = listing::app_instances(&state, entry, &may).map(instance_json).collect();
            if instances.is_empty() {
                return missing();
            }
            one("application", serde_json::json!({"name": app.to_uppercase(), "instance": instances}))
        }
        EurekaPath::Instance(app, id) => one("instance", read_instance(&cx, Some(app), id).await?),
        EurekaPath::InstanceOfAnyApp(id) => one("instance", read_instance(&cx, None, id).await?),
        EurekaPath::Status(..) | EurekaPath::Metadata(..) => missing(),
    }
}

/// The instance with that ID, in one application or in any.
async fn read_instance(cx: &AgentContext, app: Option<&str>, id: &str) -> Result<Value, ApiError> {
    let api = cx.api.clone();
    let key = ("instanceId", id.to_owned());
    let found = blocking::run(move || look_up(&api, &key)).await;
    let (state, mut found) =
        found.map_err(|error| ApiError::internal(format!("cannot look up the instance: {error}")))?;
    found.retain(|instance| match app {
        Some(app) => instance.service.name == app,
        None => listing::is_listed(instance),
    });
    let listed = listing::selected_instances(&state, &found, &|permission| cx.may_see(permission));
    listed.first().map(|(instance, _)| instance_json(*instance)).ok_or_else(ApiError::not_found)
}

/// The current catalog, and its instances with that key. The first call reads all instances.
fn look_up(api: &ApiState, key: &LookupKey) -> (Arc<CatalogState>, Vec<Arc<ServiceInstance>>) {
    let mut index = api.eureka_deltas.index.lock();
    index.update(api.agent.catalog().state(), instance::lookup_keys);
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
async fn read_list(cx: AgentContext, format: EurekaFormat, kind: ListKind) -> Result<Reply, ApiError> {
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
            ListKind::Vip(key) => look_up(&api, key),
            ListKind::All | ListKind::Delta(_) => (cx.datacenter()?.catalog().state(), Vec::new()),
        };
        selected.retain(|instance| listing::is_listed(instance));
        let may = |permission: &Permission<'_>| cx.may_see(permission);
        let class = cx.authorizer.read_class();
        let counts = listing::count_statuses(api.eureka_deltas.last_counts(class), &state, &may);
        let hash = listing::apps_hashcode(&counts);
        api.eureka_deltas.keep_counts(class, counts);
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
    let (reply, _) = list_read::share(cx, &Topic::Catalog, request, &seen, Arc::new(render)).await?;
    Ok(reply)
}

fn instance_json(instance: AppInstance<'_>) -> Value {
    instance::from_catalog(instance).into()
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
pub(crate) async fn register(cx: RequestContext) -> Result<Reply, ApiError> {
    let EurekaPath::App(app) = parse_path(&cx.path_param)? else {
        return Err(ApiError::plain_bad_request("POST is only supported at /eureka/apps/APP"));
    };
    authorize_write(&cx, app)?;
    let value = parse_body(&cx.body)?;
    let datacenter = cx.datacenter()?;
    let parse = |state: &CatalogState| {
        let known = |id: &str| lease_of(state, id).map(|lease| instance::extra_fields(lease));
        instance::parse_registration(app, value.clone(), known, SystemTime::now()).map_err(ApiError::bad_request)
    };
    // A bad registration creates nothing.
    parse(&datacenter.catalog().state())?;
    datacenter.ensure_node(VirtualNode::EUREKA.name(), VirtualNode::ADDRESS).await?;
    for may_renew in [true, false] {
        let mut renewed = None;
        let written = datacenter.write_derived(|state| {
            let registered = parse(state)?;
            let id = &registered.service.id;
            let changed = instance::changed_at(&registered.lease);
            let known = lease_of(state, id).and_then(|lease| instance::changed_at(lease));
            // A registration that was sent before the known one, and arrives after it, only renews that.
            let is_outdated = may_renew && changed.zip(known).is_some_and(|(changed, known)| changed < known);
            renewed = is_outdated.then(|| (VirtualNode::EUREKA.node_of(id, state), id.clone()));
            Ok::<_, ApiError>((!is_outdated).then(|| registration(datacenter.name(), registered, state)))
        });
        written.await??;
        let Some((node, id)) = renewed else { break };
        // Otherwise its lease has just run out, so that this registration is the newest.
        if datacenter.renew_lease(node, &id).await?.is_some() {
            break;
        }
    }
    Ok(Reply::empty().with_status(StatusCode::NO_CONTENT))
}

/// Handles `PUT`: renews an instance, or changes its status or metadata.
pub(crate) async fn change(cx: RequestContext) -> Result<Reply, ApiError> {
    match parse_path(&cx.path_param)? {
        EurekaPath::Instance(app, id) => {
            authorize_write(&cx, app)?;
            let datacenter = cx.datacenter()?;
            let service_id = instance::service_id(app, id);
            let state = datacenter.catalog().state();
            let known = lease_of(&state, &service_id).and_then(|lease| instance::changed_at(lease));
            let changed = instance::parse_changed_at(cx.params.value("lastDirtyTimestamp"));
            // Eureka's clients register again on 404. That is also needed if what is known of the instance is older than
            // its last change, as after the restore of a snapshot.
            if changed.is_some_and(|changed| known.is_some_and(|known| known < changed)) {
                return Err(ApiError::not_found());
            }
            let node = VirtualNode::EUREKA.node_of(&service_id, &state);
            datacenter.renew_lease(node, &service_id).await?.map(|_| Reply::empty()).ok_or_else(ApiError::not_found)
        }
        EurekaPath::Status(app, id) => {
            let status = cx.params.value("value");
            if status.is_empty() {
                return Err(ApiError::plain_bad_request("Missing ?value=: UP, OUT_OF_SERVICE or DOWN"));
            }
            edit_instance(&cx, app, id, |_, fields| instance::override_status(fields, Some(status))).await
        }
        EurekaPath::Metadata(app, id) => {
            edit_instance(&cx, app, id, |registered, fields| {
                let pairs = cx.params.pairs().filter(|(name, _)| !matches!(name.as_str(), "token" | FORMAT_PARAM));
                instance::put_metadata(&mut registered.service, fields, pairs.cloned());
            })
            .await
        }
        _ => Err(ApiError::plain_bad_request("PUT is only supported at /eureka/apps/APP/ID")),
    }
}

/// Handles `DELETE`: removes an instance, or its operator's status.
pub(crate) async fn remove(cx: RequestContext) -> Result<Reply, ApiError> {
    let (app, id) = match parse_path(&cx.path_param)? {
        EurekaPath::Instance(app, id) => (app, id),
        EurekaPath::Status(app, id) => {
            return edit_instance(&cx, app, id, |_, fields| instance::override_status(fields, None)).await;
        }
        _ => return Err(ApiError::plain_bad_request("DELETE is only supported at /eureka/apps/APP/ID")),
    };
    authorize_write(&cx, app)?;
    let datacenter = cx.datacenter()?;
    let service_id = instance::service_id(app, id);
    let state = datacenter.catalog().state();
    if lease_of(&state, &service_id).is_none() {
        return Err(ApiError::not_found());
    }
    let node = VirtualNode::EUREKA.node_of(&service_id, &state).to_owned();
    let deregistration =
        Deregistration { node: node.into(), service_id: service_id.into(), check_id: CheckId::default() };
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

/// The lease of an instance.
fn lease_of<'a>(state: &'a CatalogState, service_id: &str) -> Option<&'a Arc<Check>> {
    state.lease_of(VirtualNode::EUREKA.node_of(service_id, state), service_id)
}

/// The command that registers an instance, unless it has changed since `state`.
fn registration(datacenter: &str, LeasedInstance { service, lease }: LeasedInstance, state: &CatalogState) -> Command {
    let registration = Registration {
        node: VirtualNode::EUREKA.node_of(&service.id, state).into(),
        datacenter: datacenter.to_owned(),
        skip_node_update: true,
        service: Some(service),
        checks: vec![lease],
        ..Registration::default()
    };
    state.conditional(vec![TxnOp::Register(Box::new(registration))], &[])
}

/// Changes the service, lease or extra fields of a registered instance. `change` is repeated if others change it, too.
async fn edit_instance(
    cx: &RequestContext,
    app: &str,
    id: &str,
    change: impl Fn(&mut LeasedInstance, &mut EurekaInstance) + Send + Sync,
) -> Result<Reply, ApiError> {
    authorize_write(cx, app)?;
    let datacenter = cx.datacenter()?;
    let service_id = instance::service_id(app, id);
    let written = datacenter.write_derived(|state| {
        let node = state.node_entry(VirtualNode::EUREKA.node_of(&service_id, state)).found();
        let service = node.and_then(|node| node.service(&service_id));
        let (service, lease) = service.zip(lease_of(state, &service_id)).ok_or_else(ApiError::not_found)?;
        let mut registered = LeasedInstance { service: service.as_ref().clone(), lease: lease.as_ref().clone() };
        let mut fields = instance::extra_fields(lease);
        change(&mut registered, &mut fields);
        let lease = instance::build_lease(registered.lease, &registered.service, fields);
        let edited = LeasedInstance { service: registered.service, lease };
        Ok::<_, ApiError>(Some(registration(datacenter.name(), edited, state)))
    });
    written.await??;
    Ok(Reply::empty())
}

/// The ACL token of a Eureka client, which can only send it as the password in its server URL
/// (`http://usher:TOKEN@HOST:8500/eureka/`).
pub(crate) fn password(headers: &HeaderMap) -> String {
    let header = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let encoded = header.trim().split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"));
    let decoded =
        encoded.and_then(|(_, encoded)| base64::Engine::decode(&base64::prelude::BASE64_STANDARD, encoded.trim()).ok());
    let text = decoded.and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_default();
    text.split_once(':').map(|(_, password)| password.to_owned()).unwrap_or_default()
}

/// Whether the client accepts JSON. Eureka's server writes XML to all others.
pub(crate) fn wants_json(headers: &HeaderMap) -> bool {
    headers.get(ACCEPT).and_then(|value| value.to_str().ok()).is_some_and(|accepted| accepted.contains("json"))
}

/// The URI of a forwarded request. Headers are not forwarded, so the format becomes a parameter.
pub(crate) fn forwarded_uri(uri: &Uri, headers: &HeaderMap) -> String {
    let format = if wants_json(headers) { "json" } else { "xml" };
    let query = uri.query().map(|query| format!("{query}&")).unwrap_or_default();
    format!("{}?{query}{FORMAT_PARAM}={format}", uri.path())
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
