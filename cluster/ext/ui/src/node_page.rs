//! Page of one node: its state, instances, checks and neighbours.

use maud::{Html, html};
use usher_api::problems::{ClusterFacts, HostTable};
use usher_catalog::{KnownCatalog, NodeEntry};
use usher_cluster::agent::Datacenter;
use usher_http::{
    context::{ItemPermission, RequestContext},
    reply::Reply,
};
use usher_model::{
    NODE_MAINTENANCE_ID,
    discoverability::describe_unusable,
    permission::{Permission, Resource},
};

use super::{
    actions::Actions,
    dns_view,
    frame::{self, Site, UiSection},
    health::{NodeState, instance_state, instances_on},
    widgets,
};

/// Other nodes whose round-trip time is shown.
const MAX_DISTANCES: usize = 10;

/// Renders the page.
pub(super) fn view(
    cx: &RequestContext,
    site: &Site<'_>,
    state: &KnownCatalog,
    datacenter: &Datacenter,
    name: &str,
) -> Reply {
    let Some(entry) = state.stored_node(name).filter(|entry| cx.may_read_item(&ItemPermission::node(&entry.node.name)))
    else {
        return site.not_found(&format!("There is no node {name}."));
    };
    let node = &*entry.node;
    let host = HostTable::of_nodes(&ClusterFacts::gather(cx, datacenter), [node.name.as_str()]).state(&node.name);
    let node_state = NodeState::new(entry, host);
    let mut sessions = state.sessions_of_node(&node.name).value;
    sessions.retain(|session| cx.may_see(&Permission::read(Resource::Session, &session.node)));
    let in_maintenance = entry.check(NODE_MAINTENANCE_ID).is_some();
    let beside_title = html! {
        (widgets::status(node_state.as_str()))
        (Actions::on_node(cx, site, &node.name, host, in_maintenance).buttons())
    };
    let facts = html! {
        dl {
            dt { "Address" } dd { code { (node.address) } }
            (widgets::pairs(node.tagged_addresses.iter().filter(|(_, address)| **address != node.address)))
            @if let Some(member) = datacenter.agent().pools().members_lan().iter().find(|it| node.name.is_spelled(&it.name)) {
                dt { "Version" } dd { (frame::version(member)) }
            }
            @if !node.id.is_empty() { dt { "ID" } dd { code { (node.id) } } }
            (widgets::pairs(node.meta.iter().filter(|(_, value)| !value.is_empty())))
        }
    };
    let content = html! {
        @if node_state == NodeState::Failed {
            p.notice.critical {
                "The agent of this host does not respond. If the host is permanently gone, remove it with "
                code { "usher force-leave" } "."
            }
        }
        @if node_state == NodeState::CutOff {
            p.notice.warning { "The agent of this host gossips, but reaches no server. Its log has the server's port and the error." }
        }
        (widgets::card("Instances", "", &instances(cx, site, state, entry)))
        div.columns {
            @if entry.checks_of("").next().is_some() {
                (widgets::card("Checks of the node", "", &widgets::checks(entry.checks_of("").map(AsRef::as_ref))))
            }
            (widgets::card("Addresses and metadata", "", &facts))
            (distances(cx, site, state, &node.name))
            @if !sessions.is_empty() {
                (widgets::card("Sessions", "", &html! { dl { @for it in &sessions { dt { code { (it.id) } } dd { (it.name) } } } }))
            }
        }
    };
    site.page_with(UiSection::Nodes, &node.name, &beside_title, &content)
}

/// The instances that the caller may read, the worst first.
fn instances(cx: &RequestContext, site: &Site<'_>, state: &KnownCatalog, entry: &NodeEntry) -> Html {
    let mut rows: Vec<_> = instances_on(cx, state, entry).map(|it| (instance_state(cx, it), it)).collect();
    rows.sort_by_key(|(state, _)| widgets::severity(state));
    let body = html! {
        @for (state, instance) in &rows {
            @let service = &instance.service;
            @let address = service.address_or(&entry.node.address);
            tr data-key=(service.id) {
                td.state { (widgets::status(state)) @if service.draining { " " (widgets::status("draining")) } }
                th scope="row" { a href=(site.link(&["services", &service.name])) { (service.name) } }
                td { (widgets::instance_id(&service.id)) }
                td { (widgets::endpoints(&dns_view::endpoints(instance))) }
                td { (widgets::first_tags(&service.tags)) }
                td.reason {
                    @if let Some(fault) = dns_view::alias_fault(cx, instance) {
                        (fault)
                    } @else if instance.has_usable_address() {
                        (widgets::failure_reason(instance.checks.iter().map(AsRef::as_ref), &entry.node, address))
                    } @else {
                        (describe_unusable(instance.dns_address()))
                    }
                }
            }
        }
    };
    let head = widgets::columns(&["State", "Service", "Instance", "Address", "Tags", "Reason"]);
    html! {
        @if rows.is_empty() {
            (widgets::empty("No instance runs on this node."))
        } @else {
            div.stacks { (widgets::table("Instances", &head, &body)) }
        }
    }
}

/// Round-trip times to the nearest other nodes that the caller may read, if they are known.
fn distances(cx: &RequestContext, site: &Site<'_>, state: &KnownCatalog, node: &str) -> Html {
    let Some(own) = state.coordinate_of(node) else { return html! {} };
    let all = state.coordinates().value;
    let others = all.iter().filter(|it| it.node != node);
    let others = others.filter(|it| cx.may_read_item(&ItemPermission::node(&it.node)));
    let mut others: Vec<_> = others.map(|it| (own.distance_to(&it.coordinate), &it.node)).collect();
    others.sort();
    let list = html! {
        dl { @for (time, other) in others.iter().take(MAX_DISTANCES) {
            dt { a href=(site.link(&["nodes", other])) { (other) } } dd { (format!("{:.1}", time.as_secs_f64() * 1e3)) " ms" }
        } }
        (widgets::cut_notice(MAX_DISTANCES, others.len()))
    };
    html! { @if !others.is_empty() { (widgets::card("Round-trip times", "nearest first", &list)) } }
}
