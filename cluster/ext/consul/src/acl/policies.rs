//! `/v1/acl/policies` and `/v1/acl/policy…`.

use std::sync::Arc;

use usher_catalog::{
    CatalogState, Indexed,
    acl::{AclChange, AclPolicy},
    acl_rules,
};
use usher_http::{
    body::{self, BodyError, BodyFields},
    context::RequestContext,
    reply::{ApiError, Reply},
};
use usher_model::limits;
use uuid::Uuid;

use super::{
    check_name,
    object::{self, AclObject, FindNamed},
    views,
};

/// Namespace of built-in policies, the part of the name before the slash.
const BUILT_IN: &str = "builtin";

/// `GET /v1/acl/policies`.
pub(crate) async fn list(cx: RequestContext) -> Result<Reply, ApiError> {
    let reply = super::read_list(cx, |_, state| {
        Reply::json(&state.policies().value.iter().map(|policy| views::policy_summary(policy)).collect::<Vec<_>>())
    });
    reply.await
}

impl AclObject for AclPolicy {
    type Key = Uuid;
    const KIND: &'static str = "policy";
    const TYPE_NAME: &'static str = "Policy";
    const FIND_NAMED: Option<FindNamed<Self>> = Some(CatalogState::policy_named);

    fn find(state: &CatalogState, key: &Uuid) -> Indexed<Option<Arc<Self>>> {
        state.policy(key)
    }

    fn reply(&self, _: &RequestContext, _: &CatalogState) -> Result<Reply, ApiError> {
        Reply::json(&views::policy(self))
    }

    fn deletion(_: &RequestContext, key: &Uuid) -> Result<AclChange, ApiError> {
        if *key == Self::MANAGEMENT {
            return Err(ApiError::internal("Delete operation not permitted on the builtin global-management policy"));
        }
        Ok(AclChange::DeletePolicy(*key))
    }
}

/// `PUT /v1/acl/policy` creates a policy; with an ID in the path it replaces that one.
pub(crate) async fn put(cx: RequestContext) -> Result<Reply, ApiError> {
    let (given, mut policy) = decode(&cx.body).map_err(object::decoding_failed::<AclPolicy>)?;
    let id = object::replaced_id::<AclPolicy>(&cx, &given)?;
    if let Some(reply) = object::put_in_primary::<AclPolicy>(&cx, id).await? {
        return Ok(reply);
    }
    let known = object::replaced::<AclPolicy>(&cx.datacenter()?.catalog().state(), id)?;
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
    validate(&mut policy)?;
    policy.id = id.unwrap_or_else(Uuid::new_v4);
    object::put::<AclPolicy>(&cx, policy.id, AclChange::PutPolicy(Box::new(policy))).await
}

pub(crate) fn check(body: &[u8]) -> Result<(), ApiError> {
    validate(&mut decode(body).map_err(object::decoding_failed::<AclPolicy>)?.1)
}

/// Checks the name and the limits, and parses the rules.
fn validate(policy: &mut AclPolicy) -> Result<(), ApiError> {
    match policy.name.split_once('/') {
        Some((BUILT_IN, _)) => {
            let text = format!("Invalid Policy: names that begin with {BUILT_IN}/ are reserved");
            return Err(ApiError::internal(text));
        }
        Some((area, name)) => [area, name].into_iter().try_for_each(|part| check_name(part, "Policy"))?,
        None => check_name(&policy.name, "Policy")?,
    }
    policy.rules = acl_rules::parse(&policy.text).map_err(ApiError::internal)?;
    limits::check_policy(&policy.name, policy.rules.len(), &policy.datacenters).map_err(ApiError::bad_request)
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
