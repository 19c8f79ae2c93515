//! Page with the list of nodes.

use std::collections::HashMap;

use maud::html;
use usher_api::problems::{ClusterFacts, HostTable};
use usher_catalog::{KnownCatalog, NodeEntry};
use usher_cluster::agent::Datacenter;
use usher_http::{
    context::{ItemPermission, RequestContext},
    reply::Reply,
};

use super::{
    frame::{self, Site, UiSection},
    health::{InstanceCounts, NodeState},
    listing::ListQuery,
    widgets,
};

const ROWS_PER_PAGE: usize = 200;
const STATUSES: [&str; 5] = ["failed", "critical", "warning", "maintenance", "passing"];

struct NodeRow<'s> {
    entry: &'s NodeEntry,
    state: NodeState,
    counts: InstanceCounts,
}

impl NodeRow<'_> {
    /// Whether the host or one of its instances has this status; for `passing`, whether all of them have.
    fn has_status(&self, status: &str) -> bool {
        match status {
            "failed" => self.state == NodeState::Failed,
            "critical" => matches!(self.state, NodeState::Failed | NodeState::Critical) || self.counts.critical > 0,
            "warning" => matches!(self.state, NodeState::CutOff | NodeState::Warning) || self.counts.warning > 0,
            "maintenance" => self.state == NodeState::Maintenance || self.counts.maintenance > 0,
            "passing" => self.state >= NodeState::Restarting && self.counts.passing == self.counts.total(),
            _ => true,
        }
    }
}

/// The nodes that the caller may read, ordered by name.
pub(super) fn readable_nodes<'s>(cx: &RequestContext, state: &'s KnownCatalog) -> Vec<&'s NodeEntry> {
    let nodes = state.nodes().value;
    let readable = nodes.iter().filter(|node| cx.may_read_item(&ItemPermission::node(&node.name)));
    readable.filter_map(|node| state.stored_node(&node.name)).map(AsRef::as_ref).collect()
}

/// Renders the page: unhealthy hosts first, then those with failing instances. `?filter=` has words to find in names
/// and addresses.
pub(super) fn view(cx: &RequestContext, site: &Site<'_>, state: &KnownCatalog, datacenter: &Datacenter) -> Reply {
    let query = ListQuery::new(cx, site.link(&["nodes"]), ROWS_PER_PAGE).with_dns_names(cx);
    let facts = ClusterFacts::gather(cx, datacenter);
    let hosts = HostTable::of(&facts);
    let row = |entry| NodeRow {
        entry,
        state: NodeState::new(entry, hosts.state(&entry.node.name)),
        counts: InstanceCounts::of_node(cx, state, entry),
    };
    let mut rows: Vec<NodeRow<'_>> = readable_nodes(cx, state).into_iter().map(row).collect();
    let all = rows.len();
    rows.retain(|row| {
        let node = &row.entry.node;
        row.has_status(query.status) && query.matches(&[node.name.as_str(), &node.address].into_iter())
    });
    rows.sort_by_key(|row| (row.state.min(NodeState::Alive), row.counts.critical == 0, row.counts.warning == 0));
    query.rank(&mut rows, |row| &row.entry.node.name);
    let peers = datacenter.agent().status().peers;
    let members = datacenter.agent().pools().members_lan();
    let versions: HashMap<&str, &str> = members.iter().map(|it| (it.name.as_str(), frame::version(it))).collect();
    let has_leader = datacenter.agent().leadership().has_leader();
    let head = html! {
        (widgets::columns(&["Host", "Node", "Healthy instances"]))
        @for title in ["Not passing", "Address", "Version"] { th.extra scope="col" { (title) } }
    };
    let body = html! {
        @for NodeRow { entry, state, counts } in query.page_of(&rows) {
            @let node = &entry.node;
            tr data-key=(node.name) data-tone=(widgets::tone(state.as_str())) {
                td.state { (widgets::status(state.as_str())) }
                th scope="row" {
                    a href=(site.link(&["nodes", &node.name])) autofocus[query.is_exact(&node.name)] { (node.name) }
                    @if let Some(peer) = peers.iter().find(|peer| peer.node_id == node.id) {
                        " " span.tag { @if peer.leader && has_leader { "leader" } @else { "server" } }
                    }
                }
                td { @if counts.total() > 0 { (counts.meter()) } @else { span.quiet { "none" } } }
                td.extra {
                    @if *state == NodeState::Failed {
                        "Its agent does not respond."
                    } @else {
                        @for (state, count) in counts.exceptions() { (widgets::state_count(state, count)) " " }
                    }
                }
                td.extra { code { (node.address) } }
                td.extra { (versions.get(node.name.as_str()).copied().unwrap_or_default()) }
            }
        }
    };
    let content = html! {
        section.card {
            div.head {
                h2 { (query.heading(rows.len(), all, "node")) }
                (widgets::filter_form(Some(("Name or address", query.filter)), query.status, &STATUSES))
            }
            @if rows.is_empty() { (widgets::empty("No node matches.")) } @else { (widgets::table("Nodes", &head, &body)) }
            (query.pager(rows.len()))
        }
    };
    site.page(UiSection::Nodes, "Nodes", &content)
}
