//! Page with the prepared queries.

use maud::{Html, html};
use usher_catalog::{
    CatalogState,
    prepared_query::{PreparedQuery, QueryFailover},
};
use usher_consul::prepared;
use usher_http::{context::RequestContext, reply::Reply};
use usher_model::{
    discoverability::{DottedNames, name_problem},
    permission::{Permission, Resource},
};
use usher_syntax::counted;

use super::{
    actions::is_permitted,
    frame::{Site, UiSection},
    widgets,
};

/// Queries shown.
const MAX_ROWS: usize = 1_000;

/// Renders the page, without the queries' tokens.
pub(super) fn list(cx: &RequestContext, site: &Site<'_>, state: &CatalogState) -> Reply {
    let mut queries = state.prepared_queries().value;
    queries.retain(|query| prepared::is_listed(cx, query));
    queries.sort_by_cached_key(|query| (!query.is_named(), query.name.to_lowercase()));
    let head = widgets::columns(&["Query", "Service", "Instances", "Failover"]);
    let body = html! {
        @for query in queries.iter().take(MAX_ROWS) {
            @let service = &query.service;
            @let is_readable = is_permitted(cx, &Permission::read(Resource::Service, &service.name));
            tr data-key=(query.id) {
                th scope="row" { (name(cx, site, query, is_readable)) }
                td {
                    @if is_readable && state.stored_service(&service.name).is_some() {
                        a href=(site.link(&["services", &service.name])) { (service.name) }
                    } @else {
                        (service.name)
                    }
                }
                td.reason {
                    (["those in service".to_owned()].into_iter().chain(service.describe_rules()).collect::<Vec<_>>().join(", "))
                    @if !query.ttl.is_empty() { small { "TTL " (query.ttl) } }
                }
                td { (failover(&service.failover)) }
            }
        }
    };
    let content = html! {
        p.lead { "Stored rules that answer at " code { "NAME.query." (cx.options.ui.domain) } ", with failover to other datacenters." }
        section.card {
            @if queries.is_empty() {
                (site.none_readable("prepared queries"))
            } @else {
                div.stacks { (widgets::table("Prepared queries", &head, &body)) }
            }
            (widgets::cut_notice(MAX_ROWS, queries.len()))
        }
    };
    site.page(UiSection::Queries, "Prepared queries", &content)
}

/// The name of a query, with a link to its answer if it has one that the caller may read.
fn name(cx: &RequestContext, site: &Site<'_>, query: &PreparedQuery, is_readable: bool) -> Html {
    let name = if query.is_named() { query.name.clone() } else { query.id.to_string() };
    html! {
        @if query.template.is_set() {
            (name) "… " span.tag { "template" }
            @if !query.template.regexp.is_empty() { small { code { (query.template.regexp) } } }
        } @else if is_readable && name_problem(&name, DottedNames::Found).is_none() {
            a href=(site.link_to_name(&site.dns_name(&name, "query", &cx.options.ui.domain), "SRV")) { (name) }
        } @else {
            (name)
        }
    }
}

/// The datacenters in the order in which they are tried.
fn failover(QueryFailover { nearest, datacenters, .. }: &QueryFailover) -> String {
    let nearest = (*nearest > 0).then(|| format!("the nearest {}", counted(nearest, "datacenter")));
    let all: Vec<_> = nearest.iter().chain(datacenters).map(String::as_str).collect();
    if all.is_empty() { "none".to_owned() } else { all.join(", then ") }
}
