//! Pages with the list of nodes, and with a single node.

use std::collections::HashMap;

use maud::{Markup, html};
use usher_catalog::{CatalogState, NodeEntry};
use usher_cluster::agent::Datacenter;
use usher_model::{
    Check, Node, Service,
    permission::{Permission, Resource},
};

use super::frame::{self, Site, UiSection};
use crate::handler::{
    context::{ItemPermission, RequestContext},
    reply::Reply,
};

/// Rows per page.
const ROWS_PER_PAGE: usize = 200;
/// Other nodes whose round-trip time is shown.
const MAX_DISTANCES: usize = 10;

/// The list of nodes. `?filter=` has words to find in names and addresses, `?status=` the worst status of the checks,
/// `?page=` the page.
pub(super) fn list(cx: &RequestContext, site: &Site<'_>, state: &CatalogState, datacenter: &Datacenter) -> Reply {
    let filter = cx.params.value("filter");
    let status = cx.params.value("status");
    let health = |node: &Node| {
        let entry = state.node_entry(&node.name.to_ascii_lowercase());
        entry.map_or("passing", |entry| frame::worst(readable_checks(cx, entry)))
    };
    let words: Vec<String> = filter.to_lowercase().split_whitespace().map(str::to_owned).collect();
    let mut nodes = state.nodes().value;
    nodes.retain(|node| cx.may_read_item(&ItemPermission::node(&node.name)));
    let all = nodes.len();
    nodes.retain(|node| {
        let text = format!("{} {}", node.name, node.address).to_lowercase();
        words.iter().all(|word| text.contains(word)) && (status.is_empty() || health(node) == status)
    });
    let page = cx.params.value("page").parse::<usize>().unwrap_or(1).max(1);
    let pages = nodes.len().div_ceil(ROWS_PER_PAGE).max(1);
    let (peers, members) = (datacenter.status().peers, datacenter.members());
    let versions: HashMap<&str, &str> = members.iter().map(|it| (it.name.as_str(), frame::version(it))).collect();
    let leads = |id: &str| peers.iter().any(|peer| peer.leader && peer.node_id.eq_ignore_ascii_case(id));
    let head = html! {
        th scope="col" { "Node" } th scope="col" { "Address" } th scope="col" { "Health" } th scope="col" { "Instances" }
        th scope="col" { "Version" }
    };
    let body = html! {
        @for node in nodes.iter().skip((page - 1).saturating_mul(ROWS_PER_PAGE)).take(ROWS_PER_PAGE) {
            @if let Some(entry) = state.node_entry(&node.name.to_ascii_lowercase()) {
                tr {
                    th scope="row" {
                        a href=(site.link(&["nodes", &node.name])) { (node.name) }
                        @if leads(&node.id) { " " span.tag { "leader" } }
                    }
                    td { code { (node.address) } }
                    td { (frame::status(frame::worst(readable_checks(cx, entry)))) }
                    td { (readable_services(cx, entry).count()) }
                    td { (versions.get(node.name.as_str()).copied().unwrap_or_default()) }
                }
            }
        }
    };
    let content = html! {
        p { (all) " nodes." }
        form role="search" data-keep {
            label { "Name or address " input type="search" name="filter" value=(filter); }
            label {
                "State "
                select name="status" {
                    option value="" selected[status.is_empty()] { "any" }
                    @for known in ["passing", "warning", "critical"] { option selected[known == status] { (known) } }
                }
            }
            button { "Show" }
        }
        (frame::table("Nodes", &head, &body))
        @if pages > 1 {
            @let link = |page: usize| {
                let mut query = url::form_urlencoded::Serializer::new(String::new());
                query.extend_pairs([("filter", filter), ("status", status), ("page", &page.to_string())]);
                format!("{}?{}", site.link(&["nodes"]), query.finish())
            };
            nav aria-label="More nodes" {
                @if page > 1 { a href=(link(page - 1)) { "Previous" } " " }
                "Page " (page) " of " (pages)
                @if page < pages { " " a href=(link(page + 1)) { "Next" } }
            }
        }
    };
    site.page(UiSection::Nodes, "Nodes", &content)
}

/// The services of a node that the caller may read.
fn readable_services<'n>(cx: &RequestContext, entry: &'n NodeEntry) -> impl Iterator<Item = &'n Service> {
    let services = entry.services.iter().map(AsRef::as_ref);
    services.filter(|service: &&Service| cx.may_read_item(&ItemPermission::service(&service.name)))
}

/// The checks of a node and its services that the caller may read.
fn readable_checks<'n>(cx: &RequestContext, entry: &'n NodeEntry) -> impl Iterator<Item = &'n Check> {
    let checks = entry.checks.iter().map(AsRef::as_ref);
    checks.filter(|check: &&Check| cx.may_read_item(&ItemPermission::check(check)))
}

/// A single node. The paths of Consul's page continue after the name.
pub(super) fn show(cx: &RequestContext, site: &Site<'_>, state: &CatalogState, path: &str) -> Reply {
    let name = path.split('/').next().unwrap_or_default();
    let named = [path, name].into_iter().find_map(|name| state.node_entry(&name.to_ascii_lowercase()));
    let Some(entry) = named.filter(|entry| cx.may_read_item(&ItemPermission::node(&entry.node.name))) else {
        return site.not_found(&format!("There is no node {name}."));
    };
    let node = &*entry.node;
    let mut sessions = state.sessions_of_node(&node.name).value;
    sessions.retain(|session| cx.may_see(&Permission::read(Resource::Session, &session.node)));
    let head = html! {
        th scope="col" { "Instance" } th scope="col" { "Service" } th scope="col" { "Port" } th scope="col" { "Health" } th scope="col" { "Tags" }
    };
    let body = html! {
        @for service in readable_services(cx, entry) {
            tr {
                th scope="row" { (service.id) }
                td { a href=(site.link(&["services", &service.name])) { (service.name) } }
                td { (service.port) }
                td { (frame::status(frame::worst(entry.checks_of(&service.id).map(AsRef::as_ref)))) }
                td { (frame::tags(&service.tags)) }
            }
        }
    };
    let in_maintenance = entry.checks.iter().any(|check| check.id == "_node_maintenance");
    let content = html! {
        p { "Address " code { (node.address) } @if !node.id.is_empty() { ", id " code { (node.id) } } }
        (frame::action_buttons(&node.name, ["", ""], in_maintenance, "DNS stops returning all instances on this node."))
        h2 { "Checks of the node" }
        (frame::checks(entry.checks.iter().map(AsRef::as_ref).filter(|check| check.service_id.is_empty())))
        h2 { "Instances" }
        (frame::table("Instances", &head, &body))
        (distances(cx, site, state, &node.name))
        (frame::pairs("Metadata", node.meta.iter()))
        (frame::pairs("Other addresses", node.tagged_addresses.iter()))
        @if !sessions.is_empty() {
            h2 { "Sessions" }
            ul { @for session in &sessions { li { code { (session.id) } " " (session.name) } } }
        }
    };
    site.page(UiSection::Nodes, &node.name, &content)
}

/// Round-trip times to the nearest other nodes that the caller may read, if they are known.
fn distances(cx: &RequestContext, site: &Site<'_>, state: &CatalogState, node: &str) -> Markup {
    let Some(own) = state.coordinate_of(node) else { return html! {} };
    let all = state.coordinates().value;
    let others = all.iter().filter(|it| !it.node.eq_ignore_ascii_case(node));
    let others = others.filter(|it| cx.may_read_item(&ItemPermission::node(&it.node)));
    let mut others: Vec<_> = others.map(|it| (own.distance_to(&it.coordinate), &it.node)).collect();
    others.sort();
    html! {
        @if !others.is_empty() {
            h2 { "Round-trip times" }
            ul { @for (time, other) in others.iter().take(MAX_DISTANCES) {
                li { a href=(site.link(&["nodes", other])) { (other) } ": " (format!("{:.1}", time.as_secs_f64() * 1e3)) " ms" }
            } }
            @if others.len() > MAX_DISTANCES { p { "The nearest " (MAX_DISTANCES) " of " (others.len()) " are shown." } }
        }
    }
}
