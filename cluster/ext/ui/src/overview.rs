//! Page about the cluster: its servers with their Raft roles, its agents, and the size of the catalog.

use maud::{Html, html};
use usher_api::problems::{ClusterFacts, HostState, HostTable};
use usher_catalog::KnownCatalog;
use usher_cluster::agent::{Datacenter, ServerRole};
use usher_gossip::membership::Member;
use usher_http::{
    context::{ItemPermission, RequestContext},
    reply::{ApiError, Reply},
};
use usher_model::permission::{Permission, Resource};
use usher_syntax::counted;

use super::{
    frame::{self, Site, UiSection},
    widgets,
};

/// Agents shown.
const MAX_AGENTS: usize = 200;

/// Renders the page. Requires `operator:read`.
pub(super) fn view(
    cx: &RequestContext,
    site: &Site<'_>,
    state: &KnownCatalog,
    datacenter: &Datacenter,
) -> Result<Reply, ApiError> {
    cx.authorize(&Permission::read(Resource::Operator, ""))?;
    let status = datacenter.agent().status();
    // Only the leader knows the health of servers, and one that has lost its majority knows what it was before.
    let has_leader = datacenter.agent().leadership().has_leader();
    let health = datacenter.agent().server().and_then(ServerRole::cluster_health).filter(|_| has_leader);
    let server_health = |id: &str| health.as_ref().and_then(|all| all.servers.iter().find(|it| it.id == id));
    let members = datacenter.agent().pools().members_lan();
    let facts = ClusterFacts::gather(cx, datacenter);
    let hosts = HostTable::of_nodes(&facts, members.iter().map(|member| member.name.as_str()));
    let head = html! {
        (widgets::columns(&["State", "Server", "Role", "Address"]))
        @if health.is_some() { (widgets::columns(&["Last contact", "Log index"])) }
    };
    let body = html! {
        @for peer in &status.peers {
            @let member = members.iter().find(|it| it.name == peer.node_name);
            @let known = server_health(&peer.node_id);
            tr data-key=(peer.node_id) {
                td.state {
                    @match member.map_or("unknown", |member| state_of(member, &hosts)) {
                        "alive" if known.is_some_and(|it| !it.healthy) => (widgets::status("not healthy")),
                        state => (widgets::status(state)),
                    }
                }
                th scope="row" { a href=(site.link(&["nodes", &peer.node_name])) { (peer.node_name) } }
                td { @if peer.leader && has_leader { "leader" } @else if peer.voter { "voter" } @else { "non-voter" } }
                td { code { (peer.address) } }
                @if health.is_some() {
                    td { @if let Some(contact) = known.and_then(|it| it.last_contact) { (contact.as_millis()) " ms ago" } }
                    td { @if let Some(server) = known { (server.last_index) } }
                }
            }
        }
    };
    let tolerance = match health.as_ref().map(|health| health.failure_tolerance) {
        None => String::new(),
        Some(0) => "The cluster loses its quorum if a server fails.".to_owned(),
        Some(servers) => format!("{} can fail without an interruption.", counted(servers, "server")),
    };
    let content = html! {
        (widgets::card("Servers", &tolerance, &widgets::table("Servers", &head, &body)))
        (agents(cx, site, members, &hosts, datacenter.agent().pools().gossip_keys()))
        p.quiet {
            "The catalog has " (counted(state.node_count(), "node")) ", "
            (counted(state.service_count(), "service")) " and "
            (counted(state.key_count(), "key")) ", at log index " (state.applied_index()) "."
        }
    };
    Ok(site.page(UiSection::Overview, "Cluster", &content))
}

/// The state of a member in `usher status`, or else in gossip.
fn state_of(member: &Member, hosts: &HostTable<'_>) -> &'static str {
    match hosts.state(&member.name) {
        Some(HostState::Alive) => "alive",
        Some(HostState::Restarting) => "restarting",
        Some(HostState::CutOff) => "no server",
        Some(HostState::Failed) => "failed",
        None => member.status.as_str(),
    }
}

/// The gossip members; those that are not alive come first.
fn agents(
    cx: &RequestContext,
    site: &Site<'_>,
    mut members: Vec<Member>,
    hosts: &HostTable<'_>,
    gossip_keys: usize,
) -> Html {
    members.retain(|member| cx.may_read_item(&ItemPermission::node(&member.name)));
    members.sort_by_key(|member| state_of(member, hosts) == "alive");
    let body = html! {
        @for member in members.iter().take(MAX_AGENTS) {
            tr data-key=(member.name) data-tone=(widgets::tone(state_of(member, hosts))) {
                td.state { (widgets::status(state_of(member, hosts))) }
                th scope="row" { a href=(site.link(&["nodes", &member.name])) { (member.name) } }
                td { (frame::version(member)) }
                td { (widgets::endpoint(&member.address.to_string(), member.port)) }
            }
        }
    };
    let encryption = match gossip_keys {
        0 => "Gossip is not encrypted.".to_owned(),
        1 => "Gossip is encrypted with one key.".to_owned(),
        keys => {
            format!("Gossip is encrypted. There are {keys} keys: \"usher keyring -list\" lists which agents have them.")
        }
    };
    let content = html! {
        (widgets::table("Agents", &widgets::columns(&["State", "Agent", "Version", "Address"]), &body))
        (widgets::cut_notice(MAX_AGENTS, members.len()))
    };
    widgets::card("Agents", &encryption, &content)
}
