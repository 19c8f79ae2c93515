//! Page with what this agent knows by itself. It takes the place of the catalog's pages while no server can be reached.

use std::time::Duration;

use http::StatusCode;
use maud::{Markup, html};
use usher_catalog::{CatalogState, ServiceEntry, authz::EntryPoint};
use usher_model::HealthStatus;

use super::{
    frame::{self, Site, UiSection},
    link_root, site_for,
};
use crate::handler::{
    context::{AgentContext, ItemPermission, RequestContext},
    reply::{ApiError, Reply},
    response,
};

/// Services shown of each kind.
const MAX_SHOWN: usize = 500;

/// The redirect to this page.
pub(crate) fn redirect_to_agent_page(cx: &RequestContext) -> Reply {
    response::redirect(&format!("{}agent", link_root(cx)), false).with_status(StatusCode::TEMPORARY_REDIRECT)
}

/// `GET /ui/agent`.
pub(crate) async fn this_agent(mut cx: AgentContext) -> Result<Reply, ApiError> {
    let agent = cx.api.agent.clone();
    // The route is public, so that the page has its menu even if the token cannot be resolved.
    cx.cx.authorizer = agent.resolve_token(cx.authorizer.secret(), EntryPoint::Http).await;
    let (site, node) = (site_for(&cx, agent.own_datacenter()), &agent.options().node_name);
    let known = agent.catalog().known(Duration::MAX);
    let may_see_agent = cx.may_read_item(&ItemPermission::node(node));
    let content = html! {
        @if let Some(reason) = agent.server_outage() {
            p.warning role="status" {
                "This agent reaches no server" @if may_see_agent { " (" (reason) ")" } ". Its DNS answers from what it knows, "
                "and changes on this host are sent later."
            }
        } @else {
            p { "This page needs no server. The whole catalog is at " a href=(site.link(&["services"])) { "Services" } "." }
        }
        h2 { "Services of this host" }
        (own_services(&cx, &site, node))
        h2 { "Its copy of the catalog" @if let Some(age) = known.age { ", " (age.as_secs()) " s old" } }
        (known_services(&cx, &site, &known.state))
    };
    Ok(site.page(UiSection::None, "This agent", &content))
}

fn own_services(cx: &AgentContext, site: &Site<'_>, node: &str) -> Markup {
    let local = cx.api.agent.local().state();
    let readable = local.services.values().filter(|it| cx.may_read_item(&ItemPermission::instance(node, &it.name)));
    let services: Vec<_> = readable.take(MAX_SHOWN).collect();
    html! {
        @if services.is_empty() { p { "None." } }
        @for service in services {
            @let checks = || local.checks.values().map(AsRef::as_ref).filter(|it| ["", &service.id].contains(&&*it.service_id));
            @let status = frame::worst(checks());
            details open[status != "passing"] data-state=(status) data-key=(service.id) {
                summary { (frame::status(status)) " " b { (service.id) } " at port " (service.port) }
                p { (explain_link(cx, site, &service.name)) " " (frame::tags(&service.tags)) }
                (frame::checks(checks()))
            }
        }
    }
}

fn known_services(cx: &RequestContext, site: &Site<'_>, state: &CatalogState) -> Markup {
    let readable = state.service_entries().filter(|entry| cx.may_read_item(&ItemPermission::service(entry.name())));
    let row = |entry: &ServiceEntry| {
        let instances = entry.instances.iter().filter(|it| cx.may_read_item(&ItemPermission::node(&it.node.name)));
        let critical = instances.clone().filter(|it| it.status == HealthStatus::Critical).count();
        html! {
            tr {
                th scope="row" { (explain_link(cx, site, entry.name())) }
                td { (instances.count() - critical) }
                td class=[(critical > 0).then_some("critical")] { (critical) }
                td {
                    @if state.has_only_own_instances(&entry.name().to_ascii_lowercase()) {
                        "Instances on other hosts are not known."
                    } @else if state.is_overruled(entry.name()) {
                        "Corrected by this agent's checks and gossip."
                    }
                }
            }
        }
    };
    let rows: Vec<Markup> = readable.take(MAX_SHOWN).map(row).collect();
    let head = html! { @for title in ["Service", "Healthy", "Critical", "Note"] { th scope="col" { (title) } } };
    html! {
        @if rows.is_empty() {
            p { "It has no service." }
        } @else {
            (frame::table("Services in the copy", &head, &html! { @for row in rows { (row) } }))
        }
    }
}

fn explain_link(cx: &RequestContext, site: &Site<'_>, service: &str) -> Markup {
    let name = format!("{service}.service.{}", cx.options.ui.domain);
    html! { a href=(site.link_to_name(&name, "SRV")) { (name) } }
}
