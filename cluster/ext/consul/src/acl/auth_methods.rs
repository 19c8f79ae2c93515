//! `/v1/acl/auth-method…` and `/v1/acl/binding-rule…`: whose JSON web tokens a login accepts, and the permissions it
//! gets for them. Both belong to their datacenter.

use std::{fmt::Display, sync::Arc};

use serde_json::{Map, Value};
use usher_catalog::{
    CatalogState, Indexed,
    acl::{AclChange, AuthMethod, BindType, BindingRule},
};
use usher_http::{
    body::{self, BodyError, BodyFields},
    context::RequestContext,
    reply::{ApiError, Reply},
};
use usher_syntax::duration;
use uuid::Uuid;

use super::{
    bound_names, check_name, issuer_keys, milliseconds,
    object::{self, AclObject},
    views,
};
use crate::{jwt, jwt::JwtConfig};

/// The limit of `MaxTokenTTL`.
const MAX_TOKEN_TTL: std::time::Duration = std::time::Duration::from_hours(24);

/// `GET /v1/acl/auth-methods`.
pub(crate) async fn list_methods(cx: RequestContext) -> Result<Reply, ApiError> {
    let reply = super::read_list(cx, |_, state| {
        Reply::json(&state.auth_methods().value.iter().map(|it| views::auth_method(it, false)).collect::<Vec<_>>())
    });
    reply.await
}

/// Its binding rules and tokens are deleted with it.
impl AclObject for AuthMethod {
    type Key = String;
    const KIND: &'static str = "auth method";
    const TYPE_NAME: &'static str = "AuthMethod";

    fn is_global(_: &CatalogState, _: &String) -> bool {
        false
    }

    fn find(state: &CatalogState, key: &String) -> Indexed<Option<Arc<Self>>> {
        state.auth_method(key)
    }

    fn reply(&self, _: &RequestContext, _: &CatalogState) -> Result<Reply, ApiError> {
        Reply::json(&views::auth_method(self, true))
    }

    fn deletion(_: &RequestContext, key: &String) -> Result<AclChange, ApiError> {
        Ok(AclChange::DeleteMethod(key.clone()))
    }
}

/// `PUT /v1/acl/auth-method` creates a method; with a name in the path it replaces that one.
pub(crate) async fn put_method(cx: RequestContext) -> Result<Reply, ApiError> {
    let (mut method, locality, ttl) = decode_method(&cx.body).map_err(object::decoding_failed::<AuthMethod>)?;
    if !cx.path_param.is_empty() {
        if !method.name.is_empty() && method.name != cx.path_param {
            return Err(ApiError::bad_request("AuthMethod Name in URL and payload do not match"));
        }
        method.name.clone_from(&cx.path_param);
    }
    let datacenter = cx.datacenter()?;
    check_name(&method.name, "Auth Method")?;
    let known = datacenter.catalog().load().auth_method(&method.name).value;
    if known.as_ref().is_some_and(|known| known.kind != method.kind) {
        return Err(ApiError::internal("the Type field of an Auth Method is immutable"));
    }
    if known.is_none() && !cx.path_param.is_empty() {
        return Err(ApiError::internal(format!("cannot find auth method with name {:?}", method.name)));
    }
    if known.is_some() && cx.path_param.is_empty() {
        return Err(invalid_method(format!("An Auth Method with Name {:?} already exists", method.name)));
    }
    let config = configure(&mut method, &locality, ttl, datacenter.remote_primary().is_none())?;
    if let Some(server) = config.key_server() {
        let checked = Box::pin(issuer_keys::check_server(server)).await;
        checked.map_err(|error| invalid_method(format!("error checking {}: {error}", server.setting())))?;
    }
    object::put::<AuthMethod>(&cx, method.name.clone(), AclChange::PutMethod(Box::new(method))).await
}

pub(crate) fn check_method(body: &[u8]) -> Result<(), ApiError> {
    let (mut method, locality, ttl) = decode_method(body).map_err(object::decoding_failed::<AuthMethod>)?;
    check_name(&method.name, "Auth Method")?;
    configure(&mut method, &locality, ttl, true).map(drop)
}

/// Sets the `TokenLocality` and `MaxTokenTTL` of a method, and reads its `Config`.
fn configure(method: &mut AuthMethod, locality: &str, ttl: i64, is_primary: bool) -> Result<JwtConfig, ApiError> {
    let ttl = duration::from_nanos(ttl);
    if ttl > MAX_TOKEN_TTL {
        let ttl = duration::format(ttl);
        let limit = duration::format(MAX_TOKEN_TTL);
        return Err(ApiError::internal(format!("MaxTokenTTL {ttl} cannot be more than {limit}")));
    }
    method.max_ttl = milliseconds(ttl);
    method.global = match locality {
        "" | "local" => false,
        "global" if is_primary => true,
        "global" => return Err(invalid_method("TokenLocality \"global\" is only valid in the primary datacenter")),
        other => return Err(invalid_method(format!("TokenLocality {other:?} should be one of 'local' or 'global'"))),
    };
    let config = parse_config(&method.config);
    match method.kind.as_str() {
        "jwt" => JwtConfig::read(&config).map_err(invalid_method),
        "kubernetes" if !config.contains_key("Host") => Err(invalid_method("Config.Host is required")),
        "" => Err(invalid_method("no Type is set: expected \"jwt\"")),
        other => Err(invalid_method(format!("Type {other:?} is not supported: expected \"jwt\""))),
    }
}

fn invalid_method(problem: impl Display) -> ApiError {
    ApiError::internal(format!("Invalid Auth Method: {problem}"))
}

/// Parses the configuration of a method.
pub(super) fn parse_config(config: &str) -> Map<String, Value> {
    serde_json::from_str(config).unwrap_or_default()
}

/// Returns the method, its `TokenLocality`, and its `MaxTokenTTL` in nanoseconds.
fn decode_method(bytes: &[u8]) -> Result<(AuthMethod, String, i64), BodyError> {
    let mut fields = BodyFields::of(body::parse(bytes)?, "AuthMethod")?;
    let method = AuthMethod {
        name: fields.string("Name")?,
        kind: fields.string("Type")?,
        display_name: fields.string("DisplayName")?,
        description: fields.string("Description")?,
        config: Value::Object(fields.map("Config")?).to_string(),
        ..AuthMethod::default()
    };
    let locality = fields.string("TokenLocality")?;
    let ttl = fields.duration("MaxTokenTTL")?;
    fields.ignore(&["CreateIndex", "ModifyIndex"]);
    fields.finish()?;
    Ok((method, locality, ttl))
}

/// `GET /v1/acl/binding-rules`. `?authmethod=` selects those of a method.
pub(crate) async fn list_bindings(cx: RequestContext) -> Result<Reply, ApiError> {
    let reply = super::read_list(cx, |cx, state| {
        let mut rules = state.binding_rules().value;
        if cx.params.has("authmethod") {
            rules.retain(|rule| rule.method == cx.params.value("authmethod"));
        }
        Reply::json(&rules.iter().map(|rule| views::binding_rule(rule)).collect::<Vec<_>>())
    });
    reply.await
}

impl AclObject for BindingRule {
    type Key = Uuid;
    const KIND: &'static str = "binding rule";
    const TYPE_NAME: &'static str = "BindingRule";

    fn is_global(_: &CatalogState, _: &Uuid) -> bool {
        false
    }

    fn find(state: &CatalogState, key: &Uuid) -> Indexed<Option<Arc<Self>>> {
        state.binding_rule(key)
    }

    fn reply(&self, _: &RequestContext, _: &CatalogState) -> Result<Reply, ApiError> {
        Reply::json(&views::binding_rule(self))
    }

    fn deletion(_: &RequestContext, key: &Uuid) -> Result<AclChange, ApiError> {
        Ok(AclChange::DeleteBinding(*key))
    }
}

/// `PUT /v1/acl/binding-rule` creates a rule; with an ID in the path it replaces that one.
pub(crate) async fn put_binding(cx: RequestContext) -> Result<Reply, ApiError> {
    let (given, kind, mut rule) = decode_binding(&cx.body).map_err(object::decoding_failed::<BindingRule>)?;
    let datacenter = cx.datacenter()?;
    let state = datacenter.catalog().state();
    let id = object::replaced_id::<BindingRule>(&cx, &given)?;
    rule.id = id.unwrap_or_else(Uuid::new_v4);
    if let Some(known) = object::replaced::<BindingRule>(&state, id)? {
        if rule.method.is_empty() {
            rule.method.clone_from(&known.method);
        }
        if rule.method != known.method {
            return Err(ApiError::internal("the AuthMethod field of an Binding Rule is immutable"));
        }
    }
    if rule.method.is_empty() {
        return Err(invalid_binding("no AuthMethod is set"));
    }
    let method = state.auth_method(&rule.method).value;
    let method =
        method.ok_or_else(|| ApiError::internal(format!("cannot find auth method with name {:?}", rule.method)))?;
    validate_binding(&mut rule, &kind, &parse_config(&method.config))?;
    object::put::<BindingRule>(&cx, rule.id, AclChange::PutBinding(Box::new(rule))).await
}

pub(crate) fn check_binding_rule(body: &[u8], config: &Map<String, Value>) -> Result<(), ApiError> {
    let (_, kind, mut rule) = decode_binding(body).map_err(object::decoding_failed::<BindingRule>)?;
    validate_binding(&mut rule, &kind, config)
}

/// Sets the `BindType` of a rule, and checks its names and selector by the `Config` of its method.
fn validate_binding(rule: &mut BindingRule, kind: &str, config: &Map<String, Value>) -> Result<(), ApiError> {
    rule.kind = BindType::parse(kind).ok_or_else(|| invalid_binding(format!("unknown BindType {kind:?}")))?;
    if rule.bind_name.is_empty() {
        return Err(invalid_binding("no BindName is set"));
    }
    let example = jwt::check_binding(config, &rule.bind_name, &rule.selector).map_err(invalid_binding)?;
    bound_names::validate(rule.kind, &example)
        .map_err(|error| invalid_binding(format!("invalid BindName: {error}")))?;
    if !rule.bind_vars_name.is_empty() {
        jwt::check_binding(config, &rule.bind_vars_name, "").map_err(invalid_binding)?;
    }
    Ok(())
}

fn invalid_binding(problem: impl Display) -> ApiError {
    ApiError::internal(format!("Invalid Binding Rule: {problem}"))
}

/// Returns the ID, the `BindType` and the rule that a body has.
fn decode_binding(bytes: &[u8]) -> Result<(String, String, BindingRule), BodyError> {
    let mut fields = BodyFields::of(body::parse(bytes)?, "BindingRule")?;
    let id = fields.string("ID")?;
    let kind = fields.string("BindType")?;
    let mut variables = fields.object("BindVars")?.unwrap_or_default();
    let rule = BindingRule {
        description: fields.string("Description")?,
        method: fields.string("AuthMethod")?,
        selector: fields.string("Selector")?,
        bind_name: fields.string("BindName")?,
        bind_vars_name: variables.string("Name")?,
        ..BindingRule::default()
    };
    variables.finish()?;
    fields.ignore(&["CreateIndex", "ModifyIndex"]);
    fields.finish()?;
    Ok((id, kind, rule))
}
