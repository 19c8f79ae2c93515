//! Page with what this agent knows by itself. It takes the place of the catalog's pages while no server can be reached.

use std::time::Duration;

use http::StatusCode;
use maud::{Html, html};
use usher_api::{
    problems::{ClusterFacts, own_conditions},
    v1::catalog::service_rules::judge_service,
};
use usher_catalog::{KnownCatalog, authz::EntryPoint};
use usher_http::{
    context::{AgentContext, ItemPermission, RequestContext, render_in_queue},
    reply::{ApiError, Reply},
    response,
};
use usher_model::Check;
use usher_syntax::counted;

use super::{
    dns_view,
    frame::{Site, UiSection},
    health::{InstanceCounts, ServiceState, state_of},
    link_root,
    listing::ListQuery,
    site_for, time, widgets,
};

/// Services shown of this host, and on a page of the cache.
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
            p.notice.critical role="status" data-behind {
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
    let mut services: Vec<_> = readable.map(|service| (service, checks(&service.id))).collect();
    services.sort_by_key(|(_, checks)| widgets::severity(state_of(checks.iter().copied())));
    html! {
        @if services.is_empty() { (widgets::empty("No service is registered at this agent.")) }
        @for (service, checks) in services.iter().take(MAX_SHOWN) {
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
        (widgets::cut_notice(MAX_SHOWN, services.len()))
    }
}

fn known_services(cx: &RequestContext, site: &Site<'_>, state: &KnownCatalog) -> Html {
    let query = ListQuery::new(cx, format!("{}agent", link_root(cx)), MAX_SHOWN).with_dns_names(cx);
    let is_listed = |name| cx.may_read_item(&ItemPermission::service(name)) && query.matches(&std::iter::once(name));
    let judged = state.service_entries().filter(|entry| is_listed(entry.name())).map(|entry| {
        let counts = InstanceCounts::of_service(cx, entry);
        (ServiceState::of(cx, entry.name(), counts, &judge_service(&cx.options, state, entry)), entry.name(), counts)
    });
    let mut rows: Vec<_> = judged.collect();
    rows.sort_by_key(|(service_state, ..)| *service_state);
    query.rank(&mut rows, |(_, name, _)| name);
    let body = html! {
        @for (service_state, name, counts) in query.page_of(&rows) {
            tr data-key=(name) {
                td.state { (widgets::status(service_state.as_str())) }
                th scope="row" { (explain_link(cx, site, name)) }
                td { (counts.meter()) }
                td.reason {
                    @if state.has_only_own_instances(name) {
                        "Instances on other hosts are not known."
                    } @else if state.is_overruled(name) {
                        "Corrected by this agent's checks and gossip."
                    }
                }
            }
        }
    };
    let head = widgets::columns(&["State", "Service", "Healthy instances", "Note"]);
    html! {
        div.head {
            span { (counted(rows.len(), "service")) }
            (widgets::filter_form(Some(("Name", query.filter)), "", &[]))
        }
        @if !rows.is_empty() { div.stacks { (widgets::table("Services in the cache", &head, &body)) } }
        (query.pager(rows.len()))
    }
}

fn explain_link(cx: &RequestContext, site: &Site<'_>, service: &str) -> Html {
    let name = format!("{service}.service.{}", cx.options.ui.domain);
    html! { @if dns_view::name_fault(cx, service).is_some() { (service) } @else { a href=(site.link_to_name(&name, "SRV")) { (name) } } }
}
