//! Holds back the response that has a new token until this agent knows the token.
//!
//! The leader creates it, or the primary datacenter does. Each agent that passes the response on waits, so the server of a
//! client agent has the token as well.

use serde::Deserialize;
use usher_catalog::acl::Secret;
use usher_cluster::agent::Agent;

use crate::{
    reply::{Reply, ReplyBody},
    route::Route,
};

/// The fields of a token in a response.
#[derive(Deserialize)]
struct ReturnedToken {
    #[serde(rename = "SecretID")]
    secret: String,
    #[serde(rename = "Local", default)]
    is_local: bool,
}

/// Whether the route's response may have a token that is new.
pub(super) fn may_create_token(route: &Route) -> bool {
    route.method != "GET" && route.is_acl_route
}

/// The secret of the token in a reply, if that token is going to reach this agent. `is_remote`: the request was for
/// another datacenter.
pub(super) fn expected_secret(agent: &Agent, reply: &Reply, is_remote: bool) -> Option<Secret> {
    let ReplyBody::Json(json) = &reply.body else { return None };
    // Other objects have no secret.
    let token: ReturnedToken = serde_json::from_slice(json).ok()?;
    let is_expected = if token.is_local { !is_remote } else { agent.receives_global_tokens() };
    is_expected.then(|| Secret::new(token.secret))
}
