//! Page with the newest user events that this agent received.

use std::sync::Arc;

use maud::html;
use usher_consul::EventBuffer;
use usher_http::{
    context::AgentContext,
    reply::{ApiError, Reply},
};
use usher_model::permission::{Permission, Resource};

use super::{frame::UiSection, site_for, time, widgets};

/// `GET /ui/events`.
pub(crate) async fn events(cx: AgentContext, buffer: Arc<EventBuffer>) -> Result<Reply, ApiError> {
    let site = site_for(&cx, cx.api.agent.own_datacenter());
    let events = buffer.snapshot();
    let shown: Vec<_> =
        events.iter().rev().filter(|(it, _)| cx.may_see(&Permission::read(Resource::Event, &it.event.name))).collect();
    let head = widgets::columns(&["Event", "Received", "Payload", "Sent to"]);
    let body = html! {
        @for (it, received) in &shown {
            @let event = &it.event;
            tr data-key=(it.id) {
                th scope="row" { (event.name) }
                td.quiet { (time::since(*received, " ago")) }
                td.reason { (String::from_utf8_lossy(&event.payload)) }
                td {
                    @if event.node_filter.is_empty() && event.service_filter.is_empty() { "all agents" }
                    @for (kind, filter) in [("node ", &event.node_filter), ("service ", &event.service_filter), ("tag ", &event.tag_filter)] {
                        @if !filter.is_empty() { (kind) code { (filter) } " " }
                    }
                }
            }
        }
    };
    let content = html! {
        p.lead { "The events that this agent has received recently, newest first. Send one with " code { "usher event -name=deploy" } "." }
        section.card {
            @if shown.is_empty() { (site.none_readable("events")) } @else { (widgets::table("Events", &head, &body)) }
        }
    };
    Ok(site.page(UiSection::Events, "Events", &content))
}
