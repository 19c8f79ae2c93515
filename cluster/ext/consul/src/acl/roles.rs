//! `/v1/acl/roles` and `/v1/acl/role…`.

use std::sync::Arc;

use usher_catalog::{
    CatalogState, Indexed,
    acl::{AclChange, AclRole},
};
use usher_http::{
    body::{self, BodyError, BodyFields},
    context::RequestContext,
    reply::{ApiError, Reply},
};
use uuid::Uuid;

use super::{
    check_name,
    links::{AclLinks, ResolvedLinks},
    object::{self, AclObject, FindNamed},
    parse_id, views,
};

/// `GET /v1/acl/roles`. `?policy=` selects the roles with that policy.
pub(crate) async fn list(cx: RequestContext) -> Result<Reply, ApiError> {
    let policy = Some(cx.params.value("policy")).filter(|id| !id.is_empty()).map(parse_id).transpose()?;
    let reply = super::read_list(cx, move |_, state| {
        let mut roles = state.roles().value;
        roles.retain(|role| policy.is_none_or(|policy| role.policies.contains(&policy)));
        Reply::json(&roles.iter().map(|role| views::role(role, state)).collect::<Vec<_>>())
    });
    reply.await
}

impl AclObject for AclRole {
    type Key = Uuid;
    const KIND: &'static str = "role";
    const TYPE_NAME: &'static str = "Role";
    const FIND_NAMED: Option<FindNamed<Self>> = Some(CatalogState::role_named);

    fn find(state: &CatalogState, key: &Uuid) -> Indexed<Option<Arc<Self>>> {
        state.role(key)
    }

    fn reply(&self, _: &RequestContext, state: &CatalogState) -> Result<Reply, ApiError> {
        Reply::json(&views::role(self, state))
    }

    fn deletion(_: &RequestContext, key: &Uuid) -> Result<AclChange, ApiError> {
        Ok(AclChange::DeleteRole(*key))
    }
}

/// `PUT /v1/acl/role` creates a role; with an ID in the path it replaces that one.
pub(crate) async fn put(cx: RequestContext) -> Result<Reply, ApiError> {
    let (given, role, links) = decode(&cx.body).map_err(object::decoding_failed::<AclRole>)?;
    let id = object::replaced_id::<AclRole>(&cx, &given)?;
    if let Some(reply) = object::put_in_primary::<AclRole>(&cx, id).await? {
        return Ok(reply);
    }
    let state = cx.datacenter()?.catalog().state();
    object::replaced::<AclRole>(&state, id)?;
    check_name(&role.name, "Role")?;
    let ResolvedLinks { policies, services, nodes, templates, .. } = links.resolve(&state, "role")?;
    let role = AclRole { id: id.unwrap_or_else(Uuid::new_v4), policies, services, nodes, templates, ..role };
    object::put::<AclRole>(&cx, role.id, AclChange::PutRole(Box::new(role))).await
}

pub(crate) fn check(body: &[u8]) -> Result<(), ApiError> {
    let (_, role, links) = decode(body).map_err(object::decoding_failed::<AclRole>)?;
    check_name(&role.name, "Role")?;
    links.validate("role")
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
