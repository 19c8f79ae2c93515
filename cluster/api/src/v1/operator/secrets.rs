//! Rotations and revocations in a cluster that was secured with `-secure`. The leader answers.
//!
//! ```text
//!   PUT rotation ─► the plan      GET rotation ─► phase `ready` ─► PUT rotation/finish ─► the former secrets are refused
//! ```

use std::time::Duration;

use serde::Deserialize;
use usher_catalog::rotation::ClusterSecrets;
use usher_http::{
    body::{self, BodyError, BodyFields},
    context::AgentContext,
    reply::{ApiError, Reply},
};
use usher_model::{
    api::WaitingAgents,
    permission::{Permission, Resource},
};
use usher_platform::backoff::{Backoff, Retries};
use usher_syntax::{duration, values::go_duration_or_zero};

/// Time in which hosts that are down may return, unless the request has another: as long as a failed host is a member.
const DEFAULT_GRACE: Duration = Duration::from_hours(72);
/// Time that `/v1/operator/secrets` waits for a rotation to get on.
const PROGRESS_TIME: Duration = Duration::from_secs(5);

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

/// `PUT /v1/operator/secrets`, for the command of 0.1.0: it replaces the gossip key itself, and repeats `?finish` until
/// nobody is waited for.
pub(crate) async fn released_rotate(cx: AgentContext) -> Result<Reply, ApiError> {
    let agent = &cx.api.agent;
    let is_finish = cx.params.has("finish");
    if is_finish && agent.secrets().rotation_status().phase.is_empty() {
        return Err(ApiError::bad_request("no renewal is in progress on this server"));
    }
    let plan = agent.secrets().rotate_secrets(DEFAULT_GRACE, false, is_finish).await?;
    let mut retries = Retries::within(PROGRESS_TIME, Backoff::constant(PROGRESS_TIME / 100));
    let waiting = loop {
        let status = agent.secrets().rotation_status();
        if if is_finish { agent.secrets().finish_rotation().await? } else { status.phase != "servers" } {
            break if is_finish { Vec::new() } else { status.waiting.into_keys().collect() };
        }
        if !retries.wait().await {
            // An empty list would say that it has ended.
            let names: Vec<String> = status.waiting.into_keys().collect();
            break if names.is_empty() { vec![agent.options().node_name.clone()] } else { names };
        }
    };
    Reply::json(&WaitingAgents { waiting, down: plan.locked_out })
}

/// A step of a rotation that a server of 0.1.0 drives.
#[derive(Deserialize)]
enum ReleasedStep {
    Use(Box<ClusterSecrets>),
    Finish,
}

/// `PUT /v1/internal/secrets`.
pub(crate) async fn released_step(cx: AgentContext) -> Result<Reply, ApiError> {
    let secrets = match serde_json::from_slice(&cx.body).map_err(ApiError::bad_request)? {
        ReleasedStep::Use(secrets) => Some(*secrets),
        ReleasedStep::Finish => None,
    };
    cx.api.agent.secrets().take_released_step(secrets).await.map_err(|error| ApiError::internal(error.to_string()))?;
    Ok(Reply::empty())
}
