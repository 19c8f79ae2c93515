//! Page about the cluster: its servers with their Raft roles, its agents, and the size of the catalog.

use maud::{Markup, html};
use usher_catalog::CatalogState;
use usher_cluster::agent::Datacenter;
use usher_gossip::membership::MemberStatus;
use usher_model::permission::{Permission, Resource};

use super::frame::{self, Site, UiSection};
use crate::handler::{
    context::{ItemPermission, RequestContext},
    reply::{ApiError, Reply},
};

/// Agents shown.
const MAX_AGENTS: usize = 200;

/// Renders the page. Requires `operator:read`.
pub(super) fn view(
    cx: &RequestContext,
    site: &Site<'_>,
    state: &CatalogState,
    datacenter: &Datacenter,
) -> Result<Reply, ApiError> {
    cx.authorize(&Permission::read(Resource::Operator, ""))?;
    let status = datacenter.status();
    // Only the leader knows the health of servers.
    let health = datacenter.server_health();
    let server_health = |id: &str| health.as_ref().and_then(|all| all.servers.iter().find(|it| it.id == id));
    let head = html! {
        th scope="col" { "Server" } th scope="col" { "Address" } th scope="col" { "Part" }
        @if health.is_some() { th scope="col" { "State" } th scope="col" { "Last contact" } th scope="col" { "Log index" } }
    };
    let body = html! {
        @for peer in &status.peers {
            tr {
                th scope="row" { a href=(site.link(&["nodes", &peer.node_name])) { (peer.node_name) } }
                td { code { (peer.address) } }
                td { @if peer.leader { "leader" } @else if peer.voter { "voter" } @else { "non-voter" } }
                @if health.is_some() {
                    td { @if let Some(it) = server_health(&peer.node_id) { (frame::status(if it.healthy { "healthy" } else { "not healthy" })) } }
                    td { @if let Some(contact) = server_health(&peer.node_id).and_then(|it| it.last_contact) { (contact.as_millis()) " ms ago" } }
                    td { @if let Some(server) = server_health(&peer.node_id) { (server.last_index) } }
                }
            }
        }
    };
    let content = html! {
        @if let Some(health) = &health {
            p {
                (frame::status(if health.healthy { "passing" } else { "critical" }))
                " " (health.failure_tolerance) " more servers can fail without an interruption."
            }
        }
        (frame::table("Servers", &head, &body))
        (agents(cx, site, datacenter))
        p {
            (state.nodes().value.len()) " nodes, " (state.services(&[]).value.len()) " services, "
            (state.key_count()) " keys; log index " (state.applied_index()) "."
        }
    };
    Ok(site.page(UiSection::Overview, "Cluster", &content))
}

/// The gossip members; those that are not alive come first.
fn agents(cx: &RequestContext, site: &Site<'_>, datacenter: &Datacenter) -> Markup {
    let mut members = datacenter.members();
    members.retain(|member| cx.may_read_item(&ItemPermission::node(&member.name)));
    members.sort_by_key(|member| member.status == MemberStatus::Alive);
    let head = html! {
        th scope="col" { "Agent" } th scope="col" { "Address" } th scope="col" { "State" } th scope="col" { "Version" }
    };
    let body = html! {
        @for member in members.iter().take(MAX_AGENTS) {
            tr {
                th scope="row" { a href=(site.link(&["nodes", &member.name])) { (member.name) } }
                td { code { (member.address) ":" (member.port) } }
                td { (frame::status(member.status.as_str())) }
                td { (frame::version(member)) }
            }
        }
    };
    html! {
        h2 { "Agents" }
        p {
            @match datacenter.gossip_keys() {
                0 => "Gossip is not encrypted.",
                1 => "Gossip is encrypted with one key.",
                keys => { "Gossip is encrypted. There are " (keys) " keys: " code { "usher keyring -list" } " lists which agents have them." }
            }
        }
        (frame::table("Agents", &head, &body))
        @if members.len() > MAX_AGENTS { p { "The first " (MAX_AGENTS) " of " (members.len()) " are shown." } }
    }
}
