//! Registration and deregistration of services and checks on this agent.
//!
//! A body becomes the same definition as a configuration file's. The store of local registrations validates it, writes
//! it to disk, and syncs it to the catalog before the reply is sent.

use http::StatusCode;
use serde_json::{Map, Value};
use tokio::time::Instant;
use usher_http::{
    body,
    context::AgentContext,
    reply::{ApiError, Reply},
    warnings,
};
use usher_local::{LocalError, service_warnings};
use usher_model::{
    CheckId, ServiceOrigin,
    api::CHANGED_HEADER,
    definition::{self as definition, InputSource},
    permission::{Permission, Resource},
};

use super::{definitions, find_check, replacement};

/// `PUT /v1/agent/service/register`. `?replace-existing-checks` removes checks that the new definition lacks. With
/// `?keep-other` the status is 409 if an instance of another name, address or port has the ID.
/// With `?report-changes` warnings name what was replaced and kept, and what will undo the change. `?source` names the
/// command that calls. `?run-checks` runs the checks at once, so that the instance's readiness rests on no earlier run.
pub(crate) async fn register_service(cx: AgentContext) -> Result<Reply, ApiError> {
    let value = null_to_object(body::parse(&cx.body).map_err(ApiError::decode_failed)?);
    let mut definition = definition::service_from_json(&value, InputSource::Api).map_err(ApiError::decode_failed)?;
    let replace = cx
        .params
        .flag("replace-existing-checks")
        .ok_or_else(|| ApiError::plain_bad_request("Invalid value for \"replace-existing-checks\""))?;
    cx.authorize(&Permission::write(Resource::Service, &definition.name))?;
    let id = &definition.effective_id();
    if let Some(known) = cx.api.agent.local().state().service(id).filter(|known| known.name != definition.name) {
        cx.authorize(&Permission::write(Resource::Service, &known.name)).map_err(|failure| {
            let text = format!("{}, which has the ID that is requested for {:?}", failure.message, definition.name);
            ApiError { message: text, ..failure }
        })?;
    }
    if definition.token.is_empty() {
        definition.token = cx.registration_token();
    }
    definition.origin = ServiceOrigin::of_request(cx.params.value("source"), &definition.meta);
    let mut warnings = service_warnings(&definition, cx.options.dotted_names);
    let reported = cx.params.has("report-changes").then(|| (definition.clone(), cx.api.agent.local().state()));
    if reported.is_some() {
        warnings.splice(..0, definitions::advice(&cx, id, &definition.origin));
    }
    let began = Instant::now();
    let changed = match cx.params.has("keep-other") {
        true => cx.api.agent.registrations().claim_service(definition, replace).await?,
        false => cx.api.agent.registrations().register_service(definition, replace).await?,
    };
    if cx.params.has("run-checks")
        && let Some(registered) = cx.api.agent.local().definition(id)
    {
        registered.checks.iter().for_each(|(spec, _)| cx.api.agent.registrations().health().run_again(spec, began));
    }
    if let Some((definition, before)) = reported {
        warnings = [replacement::describe(&definition, &before, &cx.api.agent.local().state()), warnings].concat();
    }
    Ok(warnings::report(change_reply(&cx, changed), &warnings))
}

fn change_reply(cx: &AgentContext, changed: bool) -> Reply {
    let reply = Reply::empty();
    if cx.params.has("report-changes") { reply.with_header(CHANGED_HEADER, changed.to_string()) } else { reply }
}

/// `PUT /v1/agent/service/deregister/:id`. An unknown ID is an error only with ACLs enabled. With `?report-changes`
/// warnings say what will undo it.
pub(crate) async fn deregister_service(cx: AgentContext) -> Result<Reply, ApiError> {
    if cx.path_param.is_empty() {
        return Err(ApiError::internal("ServiceID missing"));
    }
    let local = cx.api.agent.local();
    match super::require_service(&cx, &cx.path_param) {
        Ok(service) => cx.authorize(&Permission::write(Resource::Service, &service.name))?,
        Err(_) => reject_unknown_id(&cx, StatusCode::INTERNAL_SERVER_ERROR, "service")?,
    }
    let is_reported = cx.params.has("report-changes");
    let advice = is_reported.then(|| definitions::advice(&cx, &cx.path_param.as_str().into(), &ServiceOrigin::Command));
    let changed = local.deregister_service(&cx.path_param).await?;
    let mut warnings = Vec::from_iter(warnings::unsent(&cx.api.agent).into_iter().chain(advice.into_iter().flatten()));
    let id = &cx.path_param;
    if is_reported && changed && local.kept_maintenance().iter().any(|mark| mark.service_id == id.as_str()) {
        warnings.push(format!(
            "The next instance with this ID inherits its maintenance. To end that: usher maint -disable -service={id}"
        ));
    }
    Ok(warnings::report(change_reply(&cx, changed), &warnings))
}

/// `PUT /v1/agent/check/register`.
pub(crate) async fn register_check(cx: AgentContext) -> Result<Reply, ApiError> {
    let value = null_to_object(body::parse(&cx.body).map_err(ApiError::decode_failed)?);
    let mut check = definition::check_from_json(&value, InputSource::Api).map_err(ApiError::decode_failed)?;
    authorize_check(&cx, &check.service_id)?;
    if check.token.is_empty() {
        check.token = cx.registration_token();
    }
    cx.api.agent.registrations().register_check(check).await?;
    Ok(Reply::empty())
}

/// `PUT /v1/agent/check/deregister/:id`. An unknown ID is an error only with ACLs enabled. So is always one that stands for
/// the checks of several instances: the others would stay in DNS when they are dead.
pub(crate) async fn deregister_check(cx: AgentContext) -> Result<Reply, ApiError> {
    if cx.path_param.is_empty() {
        return Err(ApiError::internal("CheckID missing"));
    }
    match writable_checks(&cx)?.as_slice() {
        [] => reject_unknown_id(&cx, StatusCode::NOT_FOUND, "check")?,
        [id] => _ = cx.api.agent.local().deregister_check(id).await?,
        _ => {
            let id = &cx.path_param;
            let text = format!("Several instances have a check with the ID {id:?}. Select one as \"{id}~INSTANCE\".");
            return Err(ApiError::new(StatusCode::CONFLICT, text));
        }
    }
    Ok(warnings::report_unsent(&cx.api.agent))
}

/// With ACLs enabled, an unknown ID is an error: the permission it needs depends on the service.
fn reject_unknown_id(cx: &AgentContext, status: StatusCode, kind: &str) -> Result<(), ApiError> {
    cx.authorizer.require_known_token()?;
    let message =
        || format!("Unknown {kind} ID {:?}. Ensure that the {kind} ID is passed, not the {kind} name.", cx.path_param);
    match cx.api.agent.acl_resolver().settings().enabled {
        true => Err(ApiError::new(status, message())),
        false => Ok(()),
    }
}

/// The checks that are defined with the ID in the path, and that the token may write. Fails if it may write none of them.
pub(super) fn writable_checks(cx: &AgentContext) -> Result<Vec<CheckId>, ApiError> {
    let local = cx.api.agent.local();
    let authorize = |id: &CheckId| match (find_check(&local.state(), id), local.reaped_service_with(id)) {
        (Some(check), _) => authorize_check(cx, &check.service_id),
        (None, Some(service)) => cx.authorize(&Permission::write(Resource::Service, &service.name)),
        // It was deregistered just now.
        (None, None) => authorize_check(cx, ""),
    };
    let mut ids = local.checks_named(&cx.path_param);
    let mut denial = None;
    ids.retain(|id| authorize(id).map_err(|error| denial = Some(error)).is_ok());
    denial.filter(|_| ids.is_empty()).map_or(Ok(ids), Err)
}

/// Requires write permission for the check's service, or for the node if it has none.
fn authorize_check(cx: &AgentContext, service_id: &str) -> Result<(), ApiError> {
    let on_node = || cx.authorize(&Permission::write(Resource::Node, &cx.api.agent.options().node_name));
    if service_id.is_empty() {
        return on_node();
    }
    let state = cx.api.agent.local().state();
    let Some(service) = state.service(service_id) else {
        on_node()?;
        return Err(LocalError::UnknownService(service_id.to_owned()).into());
    };
    cx.authorize(&Permission::write(Resource::Service, &service.name))
}

/// A `null` body counts as an empty object.
fn null_to_object(value: Value) -> Value {
    if value.is_null() { Value::Object(Map::new()) } else { value }
}
