//! Makes and lists the tickets with which hosts join the cluster.

use std::{sync::Arc, time::Duration};

use usher_catalog::acl::{AclChange, AclToken, Secret, ServiceIdentity, Ticket};
use usher_cluster::secure::JoinString;
use usher_http::{
    body::{self, BodyError, BodyFields},
    context::{AgentContext, RequestContext},
    reply::{ApiError, Reply},
};
use usher_model::api::{TicketEntry, TicketView};
use usher_platform::clock::unix_millis;
use usher_syntax::duration;
use uuid::Uuid;

use super::{links, milliseconds, views};

/// Lifetime of a ticket without one of its own.
const DEFAULT_LIFETIME: Duration = Duration::from_hours(1);
/// The shortest and the longest lifetime.
const LIFETIMES: [Duration; 2] = [Duration::from_secs(60), Duration::from_hours(365 * 24)];

/// `PUT /v1/acl/ticket`. Only a server has what a ticket contains.
pub(crate) async fn create(cx: AgentContext) -> Result<Reply, ApiError> {
    let TicketRequest { node, lifetime, is_reusable, services } =
        decode(&cx.body).map_err(|error| ApiError::bad_request(format!("Ticket decoding failed: {error}")))?;
    let [shortest, longest] = LIFETIMES;
    if lifetime < shortest || lifetime > longest {
        let [given, shortest, longest] = [lifetime, shortest, longest].map(duration::format);
        return Err(ApiError::bad_request(format!("ExpirationTTL {given} must be between {shortest} and {longest}")));
    }
    if is_reusable && !node.is_empty() {
        return Err(ApiError::bad_request("Reusable and Node cannot be combined: several hosts cannot have one name"));
    }
    let services: Vec<_> = services.into_iter().map(|name| ServiceIdentity { name, datacenters: Vec::new() }).collect();
    services.iter().try_for_each(|service| links::validate_service_identity(service, "ticket"))?;
    let secret = Secret::new(Uuid::new_v4().to_string());
    let ticket = cx.api.agent.secrets().join_ticket(secret.clone()).map_err(ApiError::bad_request)?;
    let datacenter = cx.datacenter()?;
    let created = unix_millis();
    let until = created + milliseconds(lifetime);
    let token = AclToken {
        accessor: Uuid::new_v4(),
        secret,
        local: datacenter.remote_primary().is_some(),
        services,
        created,
        until: Some(until),
        ..AclToken::new_ticket(&node, is_reusable)
    };
    let accessor = token.accessor;
    datacenter.change_acl(AclChange::CreateToken(Box::new(token))).await?.outcome.map_err(ApiError::from)?;
    let expiration_time = views::format_time(until);
    Reply::json(&TicketView {
        ticket: JoinString::Ticket(Box::new(ticket)).to_text(),
        accessor_id: accessor.to_string(),
        expiration_time,
    })
}

/// `GET /v1/acl/tickets`.
pub(crate) async fn list(cx: RequestContext) -> Result<Reply, ApiError> {
    let entry = |token: &Arc<AclToken>| {
        let ticket = token.as_ticket()?;
        let kind = match ticket {
            Ticket { is_for_return: true, .. } => "return",
            Ticket { is_reusable: true, .. } => "reusable",
            _ => "once",
        };
        Some(TicketEntry {
            accessor_id: token.accessor.to_string(),
            kind: kind.to_owned(),
            node: ticket.node.to_owned(),
            services: token.services.iter().map(|service| service.name.clone()).collect(),
            expiration_time: token.until.map_or_default(views::format_time),
        })
    };
    super::read_list(cx, move |_, state| Reply::json(&Vec::from_iter(state.tokens().value.iter().filter_map(entry))))
        .await
}

struct TicketRequest {
    node: String,
    lifetime: Duration,
    is_reusable: bool,
    /// Services that the host may register.
    services: Vec<String>,
}

fn decode(bytes: &[u8]) -> Result<TicketRequest, BodyError> {
    let mut fields = BodyFields::of(body::parse(bytes)?, "Ticket")?;
    let lifetime = duration::from_nanos(fields.duration("ExpirationTTL")?);
    let request = TicketRequest {
        node: fields.string("Node")?,
        lifetime: if lifetime.is_zero() { DEFAULT_LIFETIME } else { lifetime },
        is_reusable: fields.bool("Reusable")?,
        services: fields.strings("Services")?,
    };
    fields.finish()?;
    Ok(request)
}
