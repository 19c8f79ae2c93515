//! Rotations and revocations in a cluster that was secured with `-secure`. The leader answers.
//!
//! ```text
//!   PUT rotation ─► the plan      GET rotation ─► phase `ready` ─► PUT rotation/finish ─► the former secrets are refused
//! ```

use std::time::Duration;

use usher_http::{
    body::{self, BodyError, BodyFields},
    context::AgentContext,
    reply::{ApiError, Reply},
};
use usher_model::permission::{Permission, Resource};
use usher_syntax::{duration, values::go_duration_or_zero};

/// Time in which hosts that are down may return, unless the request has another: as long as a failed host is a member.
const DEFAULT_GRACE: Duration = Duration::from_hours(72);

/// `GET /v1/operator/rotation`. The permission to begin a rotation includes this.
pub(crate) async fn status(cx: AgentContext) -> Result<Reply, ApiError> {
    let may_begin = |resource| cx.authorizer.may(&Permission::write(resource, ""));
    if !may_begin(Resource::Acl) && !may_begin(Resource::Keyring) {
        cx.access.require(&Permission::read(Resource::Operator, ""))?;
    }
    cx.api.agent.linearize().await?;
    Reply::json(&cx.api.agent.secrets().rotation_status())
}

/// `PUT /v1/operator/rotation`.
pub(crate) async fn rotate(cx: AgentContext) -> Result<Reply, ApiError> {
    let invalid = |error: &dyn std::fmt::Display| ApiError::bad_request(format!("Request decode failed: {error}"));
    let (grace, is_dry_run) = decode(&cx.body).map_err(|error| invalid(&error))?;
    let grace = match grace.as_str() {
        "" => DEFAULT_GRACE,
        text => go_duration_or_zero(text).map_err(|error| invalid(&format_args!("Grace: {error}")))?,
    };
    let plan = cx.api.agent.secrets().rotate_secrets(grace, true, is_dry_run).await?;
    if !is_dry_run {
        cx.access.name_object(format_args!("all secrets, with a grace of {}", duration::format(grace)));
    }
    Reply::json(&plan)
}

fn decode(bytes: &[u8]) -> Result<(String, bool), BodyError> {
    let mut fields = BodyFields::of(body::parse(if bytes.is_empty() { b"{}" } else { bytes })?, "Rotation")?;
    let given = (fields.string("Grace")?, fields.bool("DryRun")?);
    fields.finish()?;
    Ok(given)
}

/// `PUT /v1/operator/rotation/gossip`.
pub(crate) async fn rotate_gossip(cx: AgentContext) -> Result<Reply, ApiError> {
    cx.api.agent.secrets().rotate_gossip_key().await?;
    Ok(Reply::empty())
}

/// `PUT /v1/operator/rotation/finish`: replies with the status afterwards.
pub(crate) async fn finish(cx: AgentContext) -> Result<Reply, ApiError> {
    cx.api.agent.secrets().finish_rotation().await?;
    Reply::json(&cx.api.agent.secrets().rotation_status())
}

/// `PUT /v1/operator/revoke/:name`.
pub(crate) async fn revoke(cx: AgentContext) -> Result<Reply, ApiError> {
    Reply::json(&cx.api.agent.secrets().revoke_host(cx.require_path_param("Missing node name")?).await?)
}
