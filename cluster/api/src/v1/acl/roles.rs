//! `/v1/acl/roles` and `/v1/acl/role…`.

use usher_catalog::{
    Indexed,
    acl::{AclChange, AclRole},
};
use uuid::Uuid;

use super::{
    check_name, forward_to_primary,
    links::{AclLinks, ResolvedLinks},
    not_found, parse_id, require_existing,
    views::RoleView,
    write,
};
use crate::handler::{
    body::{self, BodyError, BodyFields},
    context::RequestContext,
    reply::{ApiError, Reply},
};

/// `GET /v1/acl/roles`. `?policy=` selects the roles with that policy.
pub(crate) async fn list(cx: RequestContext) -> Result<Reply, ApiError> {
    let policy = Some(cx.params.value("policy")).filter(|id| !id.is_empty()).map(parse_id).transpose()?;
    let (views, meta) = super::read(&cx, |state| {
        let mut roles = state.roles();
        roles.value.retain(|role| policy.is_none_or(|policy| role.policies.contains(&policy)));
        let views = roles.value.iter().map(|role| RoleView::of(role, state)).collect::<Vec<_>>();
        Indexed { index: roles.index, value: views }
    })
    .await?;
    Ok(Reply::json(&views)?.with_meta(meta))
}

/// `GET /v1/acl/role/:id` and `/v1/acl/role/name/:name`.
pub(crate) async fn read(cx: RequestContext) -> Result<Reply, ApiError> {
    let by_name = cx.path_param.strip_prefix("name/");
    let id = if by_name.is_some() { Uuid::nil() } else { parse_id(&cx.path_param)? };
    let (found, meta) = super::read(&cx, |state| {
        let found = by_name.map_or_else(|| state.role(&id), |name| state.role_named(name));
        Indexed { index: found.index, value: found.value.map(|role| RoleView::of(&role, state)) }
    })
    .await?;
    let role = found.ok_or_else(|| not_found("role", by_name.unwrap_or(&cx.path_param)))?;
    Ok(Reply::json(&role)?.with_meta(meta))
}

/// `PUT /v1/acl/role` creates a role; with an ID in the path it replaces that one.
pub(crate) async fn put(cx: RequestContext) -> Result<Reply, ApiError> {
    let (given, mut role, links) =
        decode(&cx.body).map_err(|error| ApiError::bad_request(format!("Role decoding failed: {error}")))?;
    let is_new = cx.path_param.is_empty();
    match (is_new, given.as_str()) {
        (_, "") => {}
        (true, _) => return Err(ApiError::bad_request("Cannot specify the ID when creating a new role")),
        (false, given) if !given.eq_ignore_ascii_case(&cx.path_param) => {
            return Err(ApiError::bad_request("Role ID in URL and payload do not match"));
        }
        _ => {}
    }
    let path = if is_new { "/v1/acl/role".to_owned() } else { format!("/v1/acl/role/{}", parse_id(&cx.path_param)?) };
    if let Some(reply) = forward_to_primary(&cx, "PUT", &path).await? {
        return Ok(reply);
    }
    let datacenter = cx.datacenter()?;
    let state = datacenter.catalog().state();
    role.id = match is_new {
        true => Uuid::new_v4(),
        false => {
            let id = parse_id(&cx.path_param)?;
            state.role(&id).value.ok_or_else(|| ApiError::internal(format!("cannot find role {id}")))?.id
        }
    };
    check_name(&role.name, "Role")?;
    let ResolvedLinks { policies, services, nodes, templates, .. } = links.resolve(&state, "role")?;
    let role = AclRole { policies, services, nodes, templates, ..role };
    let id = role.id;
    write(datacenter, AclChange::PutRole(Box::new(role))).await?;
    let state = datacenter.catalog().state();
    let written = state.role(&id).value.ok_or_else(|| not_found("role", &id.to_string()))?;
    Reply::json(&RoleView::of(&written, &state))
}

/// `DELETE /v1/acl/role/:id`.
pub(crate) async fn delete(cx: RequestContext) -> Result<Reply, ApiError> {
    if cx.path_param.is_empty() {
        return Err(ApiError::bad_request("Missing role ID"));
    }
    let id = parse_id(&cx.path_param)?;
    if let Some(reply) = forward_to_primary(&cx, "DELETE", &format!("/v1/acl/role/{id}")).await? {
        return Ok(reply);
    }
    require_existing(&cx, "role", |state| state.role(&id)).await?;
    write(cx.datacenter()?, AclChange::DeleteRole(id)).await?;
    Reply::json(&true)
}

fn decode(bytes: &[u8]) -> Result<(String, AclRole, AclLinks), BodyError> {
    let mut fields = BodyFields::of(body::parse(bytes)?, "Role")?;
    let id = fields.string("ID")?;
    let role =
        AclRole { name: fields.string("Name")?, description: fields.string("Description")?, ..AclRole::default() };
    let links = AclLinks::of_role(&mut fields)?;
    fields.ignore(&["Hash", "CreateIndex", "ModifyIndex"]);
    fields.finish()?;
    Ok((id, role, links))
}
