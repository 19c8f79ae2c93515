//! Page with the prepared queries.

use maud::html;
use usher_catalog::CatalogState;

use super::frame::{self, Site, UiSection};
use crate::{
    handler::{context::RequestContext, reply::Reply},
    v1::prepared,
};

/// Queries shown.
const MAX_ROWS: usize = 1_000;

/// Renders the page, without the queries' tokens.
pub(super) fn list(cx: &RequestContext, site: &Site<'_>, state: &CatalogState) -> Reply {
    let mut queries = state.prepared_queries().value;
    queries.retain(|query| prepared::is_listed(cx, query));
    let head = html! {
        th scope="col" { "Query" } th scope="col" { "Service" } th scope="col" { "Tags" } th scope="col" { "Only" }
        th scope="col" { "Failover" }
    };
    let body = html! {
        @for query in queries.iter().take(MAX_ROWS) {
            @let id = query.id.to_string();
            @let name = if query.name.is_empty() { &id } else { &query.name };
            @let service = &query.service;
            tr {
                th scope="row" {
                    a href=(site.link_to_name(&format!("{name}.query.{}", cx.options.ui.domain), "SRV")) { (name) }
                    @if query.template.is_set() { " " span.tag { "template" } }
                }
                td { a href=(site.link(&["services", &service.name])) { (service.name) } }
                td { (frame::tags(&service.tags)) }
                td { @if service.only_passing { "passing" } @else { "not critical" } @if service.limit > 0 { ", " (service.limit) " of them" } }
                td { (service.failover.datacenters.join(", ")) }
            }
        }
    };
    let content = html! {
        @if queries.is_empty() {
            p { "There are no prepared queries." }
        } @else {
            (frame::table("Prepared queries", &head, &body))
        }
        @if queries.len() > MAX_ROWS { p { "The first " (MAX_ROWS) " of " (queries.len()) " are shown." } }
    };
    site.page(UiSection::Queries, "Prepared queries", &content)
}
