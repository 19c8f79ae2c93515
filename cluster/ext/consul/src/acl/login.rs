//! `POST /v1/acl/login` and `/v1/acl/logout`: exchanges a JSON web token of an identity provider for an ACL token.

use std::{collections::BTreeMap, fmt::Display};

use http::StatusCode;
use usher_catalog::{
    CatalogState,
    acl::{
        AclChange, AclTemplatedPolicy, AclToken, AuthMethod, BindType, BindingRule, NodeIdentity, Secret,
        ServiceIdentity,
    },
};
use usher_http::{
    body::{self, BodyError, BodyFields},
    context::RequestContext,
    reply::{ApiError, Reply},
};
use usher_model::permission::PermissionDenied;
use usher_platform::clock::unix_millis;
use usher_telemetry::audit::AuditCaller;
use uuid::Uuid;

use super::{auth_methods::parse_config, bound_names, issuer_keys, links, not_found, views};
use crate::jwt::{self, Claims, JwtConfig, JwtError};

/// `POST /v1/acl/login`.
pub(crate) async fn login(cx: RequestContext) -> Result<Reply, ApiError> {
    let (name, bearer, meta) =
        decode(&cx.body).map_err(|error| ApiError::bad_request(format!("Failed to decode request body: {error}")))?;
    let datacenter = cx.datacenter()?;
    let state = datacenter.catalog().state();
    let method = state.auth_method(&name).value.ok_or_else(|| not_found("auth method", &name))?;
    let failed = |status, problem: &dyn Display| ApiError::new(status, format!("the token is not accepted: {problem}"));
    if bearer.is_empty() {
        return Err(ApiError::new(StatusCode::FORBIDDEN, "missing jwt"));
    }
    let config = JwtConfig::read(&parse_config(&method.config));
    let config = config.map_err(|problem| failed(StatusCode::INTERNAL_SERVER_ERROR, &problem))?;
    let claims = Box::pin(issuer_keys::verify(&config, &bearer)).await.map_err(|error| match error {
        JwtError::NoKeys(_) => failed(StatusCode::INTERNAL_SERVER_ERROR, &error),
        JwtError::UnknownKey | JwtError::Invalid(_) => failed(StatusCode::FORBIDDEN, &error),
    })?;
    cx.access.name_object(format_args!("subject {:?} of auth method {name:?}", claims.subject));
    let token = apply_binding_rules(&state, &method, &config, &claims, datacenter.name())?;
    let created = unix_millis();
    let description = match meta.is_empty() {
        true => "token created via login".to_owned(),
        false => format!("token created via login: {}", serde_json::json!(meta)),
    };
    let token = AclToken {
        accessor: Uuid::new_v4(),
        secret: Secret::new(Uuid::new_v4().to_string()),
        description,
        local: !method.global,
        method: method.name.clone(),
        created,
        until: (method.max_ttl > 0).then(|| created + method.max_ttl),
        ..token
    };
    let accessor = token.accessor;
    datacenter.change_acl(AclChange::CreateToken(Box::new(token))).await?.outcome.map_err(ApiError::from)?;
    let state = datacenter.catalog().state();
    let token = state.token(&accessor).value.ok_or_else(|| not_found("token", &accessor.to_string()))?;
    cx.access.log_in(AuditCaller { accessor, description: token.description.clone(), created });
    Reply::json(&views::token(&token, &state, true))
}

/// Applies the method's binding rules to the claims. Returns a token without IDs.
fn apply_binding_rules(
    state: &CatalogState,
    method: &AuthMethod,
    config: &JwtConfig,
    claims: &Claims,
    datacenter: &str,
) -> Result<AclToken, ApiError> {
    let mut token = AclToken::default();
    let rules = state.binding_rules().value;
    for rule in rules.iter().filter(|rule| rule.method == method.name) {
        // Like Consul, skip a rule with an invalid selector: it must not lock out the users of the other rules.
        let matches = jwt::selector_matches(&rule.selector, claims).unwrap_or_else(|error| {
            tracing::warn!(target: "agent.acl", rule = %rule.id, error, "Skipping a binding rule with an invalid selector");
            false
        });
        if matches {
            apply_binding_rule(state, rule, config, claims, datacenter, &mut token).map_err(|problem| {
                ApiError::new(StatusCode::FORBIDDEN, format!("binding rule {}: {problem}", rule.id))
            })?;
        }
    }
    let AclToken { policies, roles, services, nodes, templates, .. } = &token;
    if policies.is_empty() && roles.is_empty() && services.is_empty() && nodes.is_empty() && templates.is_empty() {
        return Err(PermissionDenied::with_reason("no binding rule matches this token").into());
    }
    Ok(token)
}

fn apply_binding_rule(
    state: &CatalogState,
    rule: &BindingRule,
    config: &JwtConfig,
    claims: &Claims,
    datacenter: &str,
    token: &mut AclToken,
) -> Result<(), String> {
    let name = config.bind_name(&rule.bind_name, claims)?;
    bound_names::validate(rule.kind, &name).map_err(|error| error.to_string())?;
    match rule.kind {
        BindType::Service => add_new(&mut token.services, Some(ServiceIdentity { name, datacenters: Vec::new() })),
        BindType::Node => add_new(&mut token.nodes, Some(NodeIdentity { name, datacenter: datacenter.to_owned() })),
        BindType::Role => add_new(&mut token.roles, bound_names::find_role(state, &name)),
        BindType::Policy => add_new(&mut token.policies, bound_names::find_policy(state, &name)),
        BindType::TemplatedPolicy => {
            let variable = config.bind_name(&rule.bind_vars_name, claims)?;
            if !variable.is_empty() {
                // It names a service or a node. The template decides whether it needs one.
                bound_names::validate(BindType::Node, &variable).map_err(|error| error.to_string())?;
            }
            let templated = AclTemplatedPolicy { template: name, name: variable, datacenters: Vec::new() };
            links::validate_templated_policy(&templated).map_err(|failure| failure.message)?;
            add_new(&mut token.templates, Some(templated));
        }
    }
    Ok(())
}

fn add_new<T: PartialEq>(list: &mut Vec<T>, item: Option<T>) {
    let new = item.filter(|item| !list.contains(item));
    list.extend(new);
}

/// `POST /v1/acl/logout` deletes the caller's token, if a login created it.
pub(crate) async fn logout(cx: RequestContext) -> Result<Reply, ApiError> {
    let datacenter = cx.datacenter()?;
    let token = datacenter.catalog().load().token_by_secret(&cx.authorizer.secret().into());
    let Some(token) = token else {
        return Err(ApiError::new(StatusCode::UNAUTHORIZED, "Supplied token does not exist"));
    };
    if token.method.is_empty() {
        return Err(PermissionDenied::with_reason("the token was not created by a login").into());
    }
    let change = AclChange::DeleteTokens(vec![token.accessor]);
    datacenter.change_acl(change).await?.outcome.map_err(ApiError::from)?;
    Reply::json(&true)
}

/// Returns the auth method, the JSON web token, and the metadata of the login.
fn decode(bytes: &[u8]) -> Result<(String, String, BTreeMap<String, String>), BodyError> {
    let mut fields = BodyFields::of(body::parse(bytes)?, "LoginRequest")?;
    let method = fields.string("AuthMethod")?;
    let bearer = fields.string("BearerToken")?;
    let meta = fields.string_map("Meta")?;
    fields.ignore(&["Datacenter"]);
    fields.finish()?;
    Ok((method, bearer, meta))
}
