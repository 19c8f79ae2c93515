//! Page with the sessions.

use maud::{Html, html};
use usher_catalog::{CatalogState, session::SessionBehavior};
use usher_http::{context::RequestContext, reply::Reply};
use usher_model::{
    CheckId,
    permission::{Permission, Resource},
};
use uuid::Uuid;

use super::{
    frame::{Site, UiSection},
    locks::LockRole,
    widgets,
};

/// Sessions shown.
const MAX_ROWS: usize = 1_000;
/// Keys shown of each.
const MAX_KEYS: usize = 10;

/// Renders the page.
pub(super) fn list(cx: &RequestContext, site: &Site<'_>, state: &CatalogState) -> Reply {
    let mut sessions = state.sessions().value;
    sessions.retain(|session| cx.may_see(&Permission::read(Resource::Session, &session.node)));
    let head = widgets::columns(&["Session", "Node", "Holds", "Ends", "Its keys are then"]);
    let body = html! {
        @for session in sessions.iter().take(MAX_ROWS) {
            tr data-key=(session.id) {
                th scope="row" { (session.name) small { code { (session.id) } } }
                td { a href=(site.link(&["nodes", &session.node])) { (session.node) } }
                td { (held_keys(cx, site, state, &session.id)) }
                td {
                    @if !session.ttl.is_empty() { (session.ttl) " after its last renewal, or " }
                    "with its checks: " (session.node_checks.iter().chain(&session.service_checks).map(CheckId::as_str).collect::<Vec<_>>().join(", "))
                }
                td { @if session.behavior == SessionBehavior::Delete { "deleted" } @else { "released" } }
            }
        }
    };
    let content = html! {
        p.lead { "Sessions hold the locks on keys." }
        section.card {
            @if sessions.is_empty() { (site.none_readable("sessions")) } @else { div.stacks { (widgets::table("Sessions", &head, &body)) } }
            (widgets::cut_notice(MAX_ROWS, sessions.len()))
        }
    };
    site.page(UiSection::Sessions, "Sessions", &content)
}

fn held_keys(cx: &RequestContext, site: &Site<'_>, state: &CatalogState, session: &Uuid) -> Html {
    let mut keys = state.keys_held_by(session);
    keys.retain(|key| cx.may_see(&Permission::read(Resource::Key, key)));
    html! {
        @for pair in keys.iter().take(MAX_KEYS).filter_map(|key| state.key(key).value) {
            div {
                a href=(site.link(&["kv", &pair.key])) { (pair.key) }
                @if let Some(role) = LockRole::of(cx, state, &pair) { " " span.tag { (role.label()) } }
            }
        }
        (widgets::cut_notice(MAX_KEYS, keys.len()))
    }
}
