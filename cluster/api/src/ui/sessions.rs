//! Page with the sessions.

use maud::html;
use usher_catalog::{CatalogState, session::SessionBehavior};
use usher_model::permission::{Permission, Resource};

use super::frame::{self, Site, UiSection};
use crate::handler::{context::RequestContext, reply::Reply};

/// Sessions shown.
const MAX_ROWS: usize = 1_000;

/// Renders the page.
pub(super) fn list(cx: &RequestContext, site: &Site<'_>, state: &CatalogState) -> Reply {
    let mut sessions = state.sessions().value;
    sessions.retain(|session| cx.may_see(&Permission::read(Resource::Session, &session.node)));
    let head = html! {
        th scope="col" { "Session" } th scope="col" { "Node" } th scope="col" { "Ends" } th scope="col" { "Keys are then" }
    };
    let body = html! {
        @for session in sessions.iter().take(MAX_ROWS) {
            tr {
                th scope="row" { code { (session.id) } " " (session.name) }
                td { a href=(site.link(&["nodes", &session.node])) { (session.node) } }
                td {
                    @if !session.ttl.is_empty() { (session.ttl) " after its last renewal, or " }
                    "with its checks: " (session.node_checks.iter().chain(&session.service_checks).map(String::as_str).collect::<Vec<_>>().join(", "))
                }
                td { @if session.behavior == SessionBehavior::Delete { "deleted" } @else { "released" } }
            }
        }
    };
    let content = html! {
        @if sessions.is_empty() { p { "There are no sessions." } } @else { (frame::table("Sessions", &head, &body)) }
        @if sessions.len() > MAX_ROWS { p { "The first " (MAX_ROWS) " of " (sessions.len()) " are shown." } }
    };
    site.page(UiSection::Sessions, "Sessions", &content)
}
