//! `/v1/acl/policies` and `/v1/acl/policy…`.

use usher_catalog::acl::{AclChange, AclPolicy};
use usher_cluster::acl_rules;
use uuid::Uuid;

use super::{
    check_name, forward_to_primary, not_found, parse_id, require_existing,
    views::{PolicySummaryView, PolicyView},
    write,
};
use crate::handler::{
    body::{self, BodyError, BodyFields},
    context::RequestContext,
    reply::{ApiError, Reply},
};

/// Namespace of built-in policies, the part of the name before the slash.
const BUILT_IN: &str = "builtin";

/// `GET /v1/acl/policies`.
pub(crate) async fn list(cx: RequestContext) -> Result<Reply, ApiError> {
    let (policies, meta) = super::read(&cx, |state| state.policies()).await?;
    Ok(Reply::json(&policies.iter().map(|policy| PolicySummaryView::of(policy)).collect::<Vec<_>>())?.with_meta(meta))
}

/// `GET /v1/acl/policy/:id` and `/v1/acl/policy/name/:name`.
pub(crate) async fn read(cx: RequestContext) -> Result<Reply, ApiError> {
    let (found, meta) = match cx.path_param.strip_prefix("name/") {
        Some(name) => super::read(&cx, |state| state.policy_named(name)).await?,
        None => {
            let id = parse_id(&cx.path_param)?;
            super::read(&cx, |state| state.policy(&id)).await?
        }
    };
    let policy = found.ok_or_else(|| not_found("policy", cx.path_param.trim_start_matches("name/")))?;
    Ok(Reply::json(&PolicyView::of(&policy))?.with_meta(meta))
}

/// `PUT /v1/acl/policy` creates a policy; with an ID in the path it replaces that one.
pub(crate) async fn put(cx: RequestContext) -> Result<Reply, ApiError> {
    let (given, mut policy) =
        decode(&cx.body).map_err(|error| ApiError::bad_request(format!("Policy decoding failed: {error}")))?;
    let is_new = cx.path_param.is_empty();
    match (is_new, given.as_str()) {
        (_, "") => {}
        (true, _) => return Err(ApiError::bad_request("Cannot specify the ID when creating a new policy")),
        (false, given) if !given.eq_ignore_ascii_case(&cx.path_param) => {
            return Err(ApiError::bad_request("Policy ID in URL and payload do not match"));
        }
        _ => {}
    }
    let path =
        if is_new { "/v1/acl/policy".to_owned() } else { format!("/v1/acl/policy/{}", parse_id(&cx.path_param)?) };
    if let Some(reply) = forward_to_primary(&cx, "PUT", &path).await? {
        return Ok(reply);
    }
    let datacenter = cx.datacenter()?;
    let known = match is_new {
        true => None,
        false => {
            let id = parse_id(&cx.path_param)?;
            let known = datacenter.catalog().load().policy(&id).value;
            Some(known.ok_or_else(|| ApiError::internal(format!("cannot find policy {id}")))?)
        }
    };
    if let Some(known) =
        known.as_ref().filter(|known| [AclPolicy::MANAGEMENT, AclPolicy::READ_ONLY].contains(&known.id))
    {
        let fixed = |part: &str| {
            ApiError::internal(format!("Changing the {part} builtin {} policy is not permitted", known.name))
        };
        if !policy.datacenters.is_empty() {
            return Err(fixed("Datacenters of the"));
        }
        if policy.text != known.text || known.id == AclPolicy::READ_ONLY {
            return Err(fixed("Rules for the"));
        }
    }
    match policy.name.split_once('/') {
        Some((BUILT_IN, _)) => {
            let text = format!("Invalid Policy: names that begin with {BUILT_IN}/ are reserved");
            return Err(ApiError::internal(text));
        }
        Some((area, name)) => [area, name].into_iter().try_for_each(|part| check_name(part, "Policy"))?,
        None => check_name(&policy.name, "Policy")?,
    }
    policy.rules = acl_rules::parse(&policy.text).map_err(ApiError::internal)?;
    policy.id = known.map_or_else(Uuid::new_v4, |known| known.id);
    let id = policy.id;
    write(datacenter, AclChange::PutPolicy(Box::new(policy))).await?;
    let written = datacenter.catalog().load().policy(&id).value;
    Reply::json(&PolicyView::of(&*written.ok_or_else(|| not_found("policy", &id.to_string()))?))
}

/// `DELETE /v1/acl/policy/:id`.
pub(crate) async fn delete(cx: RequestContext) -> Result<Reply, ApiError> {
    if cx.path_param.is_empty() {
        return Err(ApiError::bad_request("Missing policy ID"));
    }
    let id = parse_id(&cx.path_param)?;
    if let Some(reply) = forward_to_primary(&cx, "DELETE", &format!("/v1/acl/policy/{id}")).await? {
        return Ok(reply);
    }
    if id == AclPolicy::MANAGEMENT {
        return Err(ApiError::internal("Delete operation not permitted on the builtin global-management policy"));
    }
    require_existing(&cx, "policy", |state| state.policy(&id)).await?;
    write(cx.datacenter()?, AclChange::DeletePolicy(id)).await?;
    Reply::json(&true)
}

/// Returns the ID that the body has, and the policy without its parsed rules.
fn decode(bytes: &[u8]) -> Result<(String, AclPolicy), BodyError> {
    let mut fields = BodyFields::of(body::parse(bytes)?, "Policy")?;
    let id = fields.string("ID")?;
    let policy = AclPolicy {
        name: fields.string("Name")?,
        description: fields.string("Description")?,
        text: fields.string("Rules")?,
        datacenters: fields.strings("Datacenters")?,
        ..AclPolicy::default()
    };
    // Fields of a GET reply that clients send back.
    fields.ignore(&["Hash", "CreateIndex", "ModifyIndex"]);
    fields.finish()?;
    Ok((id, policy))
}
