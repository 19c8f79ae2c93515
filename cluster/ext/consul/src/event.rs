//! `/v1/event/…`: user events, sent to all agents of a datacenter by gossip.
//!
//! ```text
//!   PUT fire ─► gossip ─► every agent ─► event_buffer: do the filters match? ─► newest events ─► GET list
//! ```

use std::sync::Arc;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::StatusCode;
use tokio::{sync::broadcast::error::RecvError, time::Instant};
use usher_cluster::agent::Agent;
use usher_gossip::event::{ACTION_EVENT, EVENT_VERSION, NewEvent, RENEWAL_EVENT, UserEvent};
use usher_http::{
    context::{AgentContext, RequestContext},
    query::{self, QueryOptions},
    reply::{ApiError, Reply},
};
use usher_model::{
    api::ApiEvent,
    permission::{Permission, Resource},
};
use uuid::Uuid;

use crate::event_buffer::{Audience, EventBuffer, SharedEvent};

/// The events that agents send to each other.
const RESERVED_NAMES: [&str; 2] = [ACTION_EVENT, RENEWAL_EVENT];

/// Stores the events that `agent` receives from this call on. Ends when the agent does.
pub fn collect_events(agent: Agent, buffer: Arc<EventBuffer>) -> impl Future<Output = ()> {
    let mut events = agent.pools().events();
    async move {
        loop {
            match events.recv().await {
                Ok(event) if RESERVED_NAMES.contains(&event.event.name.as_str()) => {}
                Ok(event) => buffer.ingest(event, &agent.options().node_name, &agent.local().state()),
                Err(RecvError::Lagged(missed)) => {
                    tracing::warn!(target: "agent", missed, "too many events at once: some were dropped");
                }
                Err(RecvError::Closed) => return,
            }
        }
    }
}

/// `PUT /v1/event/fire/:name`. The body is the payload.
pub(crate) async fn fire(cx: RequestContext) -> Result<Reply, ApiError> {
    let datacenter = cx.datacenter()?;
    let event = NewEvent {
        name: cx.require_path_param("Missing name")?.to_owned(),
        payload: cx.body.to_vec(),
        node_filter: cx.params.value("node").to_owned(),
        service_filter: cx.params.value("service").to_owned(),
        tag_filter: cx.params.value("tag").to_owned(),
    };
    cx.authorize(&Permission::write(Resource::Event, &event.name))?;
    if RESERVED_NAMES.contains(&event.name.as_str()) {
        return Err(ApiError::new(StatusCode::FORBIDDEN, "events with this name are reserved for agents"));
    }
    Audience::of(&event).map_err(ApiError::internal)?;
    let fired = datacenter.fire(event).await?;
    Reply::json(&event_view(&fired))
}

/// `GET /v1/event/list`: the newest events of this agent; `?name=` selects those of one name. The index identifies the
/// last event, and is no counter: a blocking query returns as soon as another event is the last.
pub(crate) async fn list(cx: AgentContext, buffer: Arc<EventBuffer>) -> Result<Reply, ApiError> {
    let query = QueryOptions::of(&cx)?;
    let deadline = Instant::now() + query::with_jitter(query.wait);
    let mut changes = buffer.subscribe();
    loop {
        changes.mark_unchanged();
        let is_known = last_event_index(&visible_events(&cx, &buffer)) == query.index;
        if !is_known || !cx.wait(deadline, changes.changed()).await? {
            break;
        }
    }
    let shown = visible_events(&cx, &buffer);
    let views: Vec<_> = shown.iter().map(|event| event_view(event)).collect();
    Ok(Reply::json(&views)?.with_header("x-consul-index", last_event_index(&shown).to_string()))
}

/// The events that match the request and that the caller may read.
fn visible_events(cx: &AgentContext, buffer: &EventBuffer) -> Vec<SharedEvent> {
    let name = cx.params.value("name");
    let is_shown = |event: &UserEvent| {
        let own = &event.event.name;
        (name.is_empty() || own == name) && cx.may_see(&Permission::read(Resource::Event, own))
    };
    buffer.snapshot().iter().map(|(event, _)| event).filter(|event| is_shown(event)).cloned().collect()
}

fn last_event_index(events: &[SharedEvent]) -> u64 {
    events.last().map_or(1, |last| event_index(last.id).max(1))
}

/// The index of an event. Clients compute it from the ID, too, to find the event again.
fn event_index(id: Uuid) -> u64 {
    let (high, low) = id.as_u64_pair();
    high ^ low
}

fn event_view(UserEvent { id, time, event }: &UserEvent) -> ApiEvent {
    let NewEvent { name, payload, node_filter, service_filter, tag_filter } = event.clone();
    let payload = (!payload.is_empty()).then(|| STANDARD.encode(payload));
    ApiEvent {
        id: id.to_string(),
        name,
        payload,
        node_filter,
        service_filter,
        tag_filter,
        version: EVENT_VERSION,
        time: *time,
    }
}

#[cfg(test)]
mod tests {
    use usher_gossip::event::EventError;
    use usher_model::permission::PermissionDenied;

    use super::*;

    #[test]
    fn a_server_that_refuses_an_event_is_no_failure_of_this_agent() {
        let denied = EventError::Denied(PermissionDenied::with_reason("no"));
        assert_eq!(ApiError::from(denied).status, StatusCode::FORBIDDEN);
        assert_eq!(ApiError::from(EventError::Left).status, StatusCode::INTERNAL_SERVER_ERROR);
    }

    // Recorded from Consul, whose Go client computes the same.
    #[test]
    fn an_event_stands_for_an_index() {
        let id: Uuid = "b17f35cf-ff0f-0608-cb30-f271de2858be".parse().unwrap();
        assert_eq!(event_index(id), 8_813_482_615_201_291_958);
    }
}
