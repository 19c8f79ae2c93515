//! `PUT /v1/acl/ticket`: makes a ticket with which a host joins the cluster.

use std::time::Duration;

use usher_catalog::acl::{AclChange, AclToken, Secret};
use usher_model::api::TicketView;
use usher_syntax::duration;
use uuid::Uuid;

use super::{milliseconds, now, views};
use crate::handler::{
    body::{self, BodyError, BodyFields},
    context::AgentContext,
    reply::{ApiError, Reply},
};

/// Lifetime of a ticket without one of its own.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(60 * 60);
/// The shortest and the longest lifetime.
const LIFETIMES: [Duration; 2] = [Duration::from_secs(60), Duration::from_secs(365 * 24 * 60 * 60)];

/// `PUT /v1/acl/ticket`. Only a server has what a ticket contains.
pub(crate) async fn create(cx: AgentContext) -> Result<Reply, ApiError> {
    let (node, lifetime, is_reusable) =
        decode(&cx.body).map_err(|error| ApiError::bad_request(format!("Ticket decoding failed: {error}")))?;
    let [shortest, longest] = LIFETIMES;
    if lifetime < shortest || lifetime > longest {
        let [given, shortest, longest] = [lifetime, shortest, longest].map(duration::format);
        return Err(ApiError::bad_request(format!("ExpirationTTL {given} must be between {shortest} and {longest}")));
    }
    if is_reusable && !node.is_empty() {
        return Err(ApiError::bad_request("Reusable and Node cannot be combined: several hosts cannot have one name"));
    }
    let secret = Secret::new(Uuid::new_v4().to_string());
    let ticket = cx.api.agent.join_ticket(secret.clone()).map_err(ApiError::bad_request)?;
    let datacenter = cx.datacenter()?;
    let created = now();
    let until = created + milliseconds(lifetime);
    let token = AclToken {
        accessor: Uuid::new_v4(),
        secret,
        local: datacenter.remote_primary().is_some(),
        created,
        until: Some(until),
        ..AclToken::new_ticket(&node, is_reusable)
    };
    let accessor = token.accessor;
    datacenter.change_acl(AclChange::CreateToken(Box::new(token))).await?.outcome.map_err(ApiError::from)?;
    let expiration_time = views::format_time(until);
    Reply::json(&TicketView { ticket: ticket.to_text(), accessor_id: accessor.to_string(), expiration_time })
}

/// Returns the host's name, the lifetime, and whether several hosts may use the ticket.
fn decode(bytes: &[u8]) -> Result<(String, Duration, bool), BodyError> {
    let mut fields = BodyFields::of(body::parse(bytes)?, "Ticket")?;
    let lifetime = duration::from_nanos(fields.duration("ExpirationTTL")?);
    let given = (
        fields.string("Node")?,
        if lifetime.is_zero() { DEFAULT_LIFETIME } else { lifetime },
        fields.bool("Reusable")?,
    );
    fields.finish()?;
    Ok(given)
}
