//! Page with what this agent knows by itself. It takes the place of the catalog's pages while no server can be reached.

use std::time::Duration;

use http::StatusCode;
use maud::{Html, html};
use usher_api::{
    problems::{ClusterFacts, own_conditions},
    v1::catalog::service_rules::judge_service,
};
use usher_catalog::{KnownCatalog, ServiceEntry, authz::EntryPoint};
use usher_http::{
    context::{AgentContext, ItemPermission, RequestContext, render_in_queue},
    reply::{ApiError, Reply},
    response,
};
use usher_model::Check;

use super::{
    frame::{Site, UiSection},
    health::{InstanceCounts, ServiceState, state_of},
    link_root, site_for, time, widgets,
};

/// Services shown of each kind.
const MAX_SHOWN: usize = 500;

/// The redirect to this page.
pub(crate) fn redirect_to_agent_page(cx: &RequestContext) -> Reply {
    response::redirect(&format!("{}agent", link_root(cx)), false).with_status(StatusCode::TEMPORARY_REDIRECT)
}

/// `GET /ui/agent`.
pub(crate) async fn this_agent(mut cx: AgentContext) -> Result<Reply, ApiError> {
    // The route is public, so that the page has its menu even if the token cannot be resolved.
    cx.cx.authorizer = cx.api.agent.resolve_token(cx.authorizer.secret(), EntryPoint::Http).await;
    render_in_queue(cx, render).await
}

fn render(cx: &AgentContext) -> Result<Reply, ApiError> {
    let agent = &cx.api.agent;
    let site = site_for(cx, agent.own_datacenter());
    let node = &agent.options().node_name;
    let known = agent.catalog().known(Duration::MAX);
    let may_see_agent = cx.may_read_item(&ItemPermission::node(node));
    let age = known.age().map_or_default(|age| format!("{} old", time::exact_words(age)));
    let conditions = own_conditions(&ClusterFacts::gather(cx, &agent.datacenter("", &cx.authorizer)?));
    let content = html! {
        @if let Some(reason) = agent.role().server_outage() {
            p.notice.critical role="status" {
                "This agent reaches no server" @if may_see_agent { " (" (reason) ")" } ". Its DNS answers from the cache, "
                "and changes on this host are sent later."
            }
        } @else {
            p.lead { "This page needs no server. The whole catalog is at " a href=(site.link(&["services"])) { "Services" } "." }
        }
        @if !conditions.is_empty() {
            section.card.problems data-key="conditions" {
                div.head { h2 { "Problems of this agent" } }
                @for problem in &conditions { (super::problems::row(&site, problem)) }
            }
        }
        (widgets::card("Services of this host", "", &own_services(cx, &site, node)))
        (widgets::card("Its catalog cache", &age, &known_services(cx, &site, &known)))
    };
    Ok(site.page(UiSection::Agent, "This agent", &content))
}

fn own_services(cx: &AgentContext, site: &Site<'_>, node: &str) -> Html {
    let local = cx.api.agent.local().state();
    let own = cx.api.agent.local().node_entry(&local);
    let readable = local.services.values().filter(|it| cx.may_read_item(&ItemPermission::instance(node, &it.name)));
    let checks = |id: &str| -> Vec<&Check> {
        local.checks.values().map(AsRef::as_ref).filter(|it: &&Check| ["", id].contains(&&*it.service_id)).collect()
    };
    let mut services: Vec<_> = readable.take(MAX_SHOWN).map(|service| (service, checks(&service.id))).collect();
    services.sort_by_key(|(_, checks)| widgets::severity(state_of(checks.iter().copied())));
    html! {
        @if services.is_empty() { (widgets::empty("No service is registered at this agent.")) }
        @for (service, checks) in services {
            details.row.instance data-key=(service.id) {
                summary {
                    (widgets::status(state_of(checks.iter().copied()))) " " b { (widgets::instance_id(&service.id)) } " "
                    span.quiet { "port " (service.port) } " "
                    span.reason { (widgets::failure_reason(checks.iter().copied(), &own.node, &service.address)) }
                }
                div.body {
                    p { (explain_link(cx, site, &service.name)) " " (widgets::tags(&service.tags)) }
                    (widgets::checks(checks.iter().copied()))
                }
            }
        }
    }
}

fn known_services(cx: &RequestContext, site: &Site<'_>, state: &KnownCatalog) -> Html {
    let readable = state.service_entries().filter(|entry| cx.may_read_item(&ItemPermission::service(entry.name())));
    let row = |entry: &ServiceEntry| {
        let counts = InstanceCounts::of_service(cx, entry);
        let service_state = ServiceState::of(counts, &judge_service(&cx.options, state, entry));
        let row = html! {
            tr data-key=(entry.name()) {
                td.state { (widgets::status(service_state.as_str())) }
                th scope="row" { (explain_link(cx, site, entry.name())) }
                td { (counts.meter()) }
                td.reason {
                    @if state.has_only_own_instances(entry.name()) {
                        "Instances on other hosts are not known."
                    } @else if state.is_overruled(entry.name()) {
                        "Corrected by this agent's checks and gossip."
                    }
                }
            }
        };
        (service_state, row)
    };
    let mut rows: Vec<_> = readable.take(MAX_SHOWN).map(row).collect();
    rows.sort_by_key(|(service_state, _)| *service_state);
    let head = widgets::columns(&["State", "Service", "Healthy instances", "Note"]);
    html! {
        @if rows.is_empty() {
            (widgets::empty("It has no service."))
        } @else {
            div.stacks { (widgets::table("Services in the cache", &head, &html! { @for (_, row) in rows { (row) } })) }
        }
    }
}

fn explain_link(cx: &RequestContext, site: &Site<'_>, service: &str) -> Html {
    let name = format!("{service}.service.{}", cx.options.ui.domain);
    html! { a href=(site.link_to_name(&name, "SRV")) { (name) } }
}
