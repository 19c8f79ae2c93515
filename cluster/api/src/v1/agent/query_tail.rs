//! `GET /v1/agent/dns/tail`: streams this agent's DNS queries with their answers, a line of JSON for each, until the client
//! disconnects. Consul has no such route.

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::StatusCode;
use usher_http::{
    context::AgentContext,
    reply::{ApiError, Reply, ReplyBody},
};
use usher_model::{
    api::{AnsweredQueryView, TailEvent, TailFilter},
    permission::{Permission, Resource},
};

use super::dns::own_dns;

/// `?name=TEXT` selects the names that contain it, and `?failed` the queries that get an error.
pub(crate) async fn tail(cx: AgentContext) -> Result<Reply, ApiError> {
    let only_failed = cx.params.flag("failed").ok_or_else(|| ApiError::bad_request("failed must be true or false"))?;
    let filter = TailFilter { name: cx.params.value("name").to_ascii_lowercase(), only_failed };
    let too_many = || ApiError::new(StatusCode::TOO_MANY_REQUESTS, "too many clients follow this agent's queries");
    let feed = own_dns(&cx)?.follow_queries(filter).ok_or_else(too_many)?;
    let batches = stream::unfold((cx, feed), async |(cx, mut feed)| {
        let mut lines = Vec::new();
        while lines.is_empty() {
            for event in feed.next().await.into_iter().filter_map(|event| readable_event(&cx, event)) {
                serde_json::to_writer(&mut lines, &event).ok()?;
                lines.push(b'\n');
            }
        }
        Some((Bytes::from(lines), (cx, feed)))
    });
    let reply = Reply { body: ReplyBody::Endless(batches.boxed()), ..Reply::empty() };
    Ok(reply.with_header("content-type", "application/x-ndjson"))
}

/// The event as far as the caller may read it. Another client's answer may name any node, and that for a name of no service
/// any service.
fn readable_event(cx: &AgentContext, event: TailEvent) -> Option<TailEvent> {
    let TailEvent::Query(query) = event else { return Some(event) };
    let service = cx.dns.as_ref()?.service_of(&query.name);
    let may_read_service =
        cx.authorizer.may(&Permission::read(Resource::Service, service.as_deref().unwrap_or_default()));
    if service.is_some() && !may_read_service {
        return None;
    }
    let may_read_nodes = !cx.authorizer.settings().enforce
        || cx.authorizer.compiled_rules().is_none_or(|rules| rules.may_read_all_nodes());
    Some(TailEvent::Query(match may_read_service && may_read_nodes {
        true => query,
        false => AnsweredQueryView { answers: Vec::new(), reason: String::new(), hidden: true, ..query },
    }))
}
