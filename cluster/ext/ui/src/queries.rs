//! Page with the prepared queries.

use maud::html;
use usher_catalog::CatalogState;
use usher_consul::prepared;
use usher_http::{context::RequestContext, reply::Reply};

use super::{
    frame::{Site, UiSection},
    widgets,
};

/// Queries shown.
const MAX_ROWS: usize = 1_000;

/// Renders the page, without the queries' tokens.
pub(super) fn list(cx: &RequestContext, site: &Site<'_>, state: &CatalogState) -> Reply {
    let mut queries = state.prepared_queries().value;
    queries.retain(|query| prepared::is_listed(cx, query));
    let head = widgets::columns(&["Query", "Service", "Tags", "Returns", "Failover"]);
    let body = html! {
        @for query in queries.iter().take(MAX_ROWS) {
            @let id = query.id.to_string();
            @let name = if query.name.is_empty() { &id } else { &query.name };
            @let service = &query.service;
            tr data-key=(id) {
                th scope="row" {
                    a href=(site.link_to_name(&format!("{name}.query.{}", cx.options.ui.domain), "SRV")) { (name) }
                    @if query.template.is_set() { " " span.tag { "template" } }
                }
                td { a href=(site.link(&["services", &service.name])) { (service.name) } }
                td { (widgets::tags(&service.tags)) }
                td { @if service.only_passing { "passing instances" } @else { "healthy instances" } @if service.limit > 0 { ", at most " (service.limit) } }
                td { (service.failover.datacenters.join(", ")) }
            }
        }
    };
    let content = html! {
        p.lead { "Stored rules that answer at " code { "NAME.query." (cx.options.ui.domain) } ", with failover to other datacenters." }
        section.card {
            @if queries.is_empty() {
                (widgets::empty("There are no prepared queries."))
            } @else {
                (widgets::table("Prepared queries", &head, &body))
            }
            (widgets::cut_notice(MAX_ROWS, queries.len()))
        }
    };
    site.page(UiSection::Queries, "Prepared queries", &content)
}
