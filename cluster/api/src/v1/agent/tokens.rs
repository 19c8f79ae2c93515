//! The tokens that the agent itself uses, and the one for diagnosing it.

use std::net::IpAddr;

use http::StatusCode;
use usher_catalog::authz::EntryPoint;
use usher_cluster::agent::acl::AgentTokenKind;
use usher_http::{
    body::{self, BodyFields},
    context::AgentContext,
    reply::{ApiError, Reply},
};
use usher_model::{
    api::DiagnosisTokenView,
    permission::{Permission, Resource},
};
use usher_platform::net::interfaces;

/// Maps the configuration's names of the tokens, and older names, to their kind.
fn token_by_name(name: &str) -> Option<AgentTokenKind> {
    Some(match name {
        "default" | "acl_token" => AgentTokenKind::Default,
        "agent" | "acl_agent_token" => AgentTokenKind::Agent,
        "agent_recovery" | "recovery" | "agent_master" | "master" | "acl_agent_master_token" => {
            AgentTokenKind::Recovery
        }
        "replication" | "acl_replication_token" => AgentTokenKind::Replication,
        "dns" => AgentTokenKind::Dns,
        "config_file_service_registration" | "config_file_registration" => AgentTokenKind::ConfigFileRegistration,
        _ => return None,
    })
}

/// `PUT /v1/agent/token/:name`. An empty token removes the current one.
pub(crate) async fn set(cx: AgentContext) -> Result<Reply, ApiError> {
    let decode = |error| ApiError::bad_request(format!("Request decode failed: {error}"));
    let mut fields = body::parse(&cx.body).and_then(|value| BodyFields::of(value, "body")).map_err(decode)?;
    let secret = fields.string("Token").map_err(decode)?;
    fields.finish().map_err(decode)?;
    let unknown = || ApiError::new(StatusCode::NOT_FOUND, format!("Token {:?} is unknown", cx.path_param));
    let kind = token_by_name(&cx.path_param).ok_or_else(unknown)?;
    let set = cx.api.agent.set_agent_token(kind, secret.as_str().into()).await;
    set.map_err(|error| ApiError::internal(error.to_string()))?;
    tracing::info!(target: "agent", token = %kind, "Updated agent's ACL token");
    Ok(Reply::empty())
}

/// `GET /v1/internal/diagnosis-token`: tells programs on this host where the token is, unless they can do without.
pub(crate) async fn locate_diagnosis_token(cx: AgentContext) -> Result<Reply, ApiError> {
    let agent = &cx.api.agent;
    let is_needed = || {
        let of_agent = Permission::read(Resource::Agent, &agent.options().node_name);
        let without_token = agent.acl_resolver().resolve_token(&agent.catalog().load(), "", EntryPoint::AgentHttp);
        !without_token.is_ok_and(|caller| caller.explain(&of_agent).allowed)
    };
    let is_own = |client: IpAddr| client.is_loopback() || interfaces().iter().any(|own| own.address.addr() == client);
    match agent.diagnosis_token_file() {
        Some((file, fingerprint)) if is_needed() && cx.client_ip.is_none_or(|client| is_own(client.to_canonical())) => {
            Reply::json(&DiagnosisTokenView { file: file.display().to_string(), fingerprint })
        }
        _ => Err(ApiError::not_found()),
    }
}
