//! Page of one service: its instances, their changes, and its clients.

use std::{borrow::Cow, collections::HashMap, time::SystemTime};

use maud::{Html, html};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use regex::{Captures, Regex};
use usher_api::{
    problems::{ClusterFacts, HostTable, InstanceFilter, list_instances},
    v1::catalog::{history::change_view, query_reports::clients_of, service_rules::judge_service},
};
use usher_catalog::{
    KnownCatalog, ServiceEntry, ServiceInstance, in_service::ExclusionReason, service_verdict::ServiceVerdict,
};
use usher_cluster::{
    agent::{Datacenter, ServerRole},
    history::{History, InstanceTransition},
};
use usher_http::{
    context::{ItemPermission, RequestContext},
    reply::Reply,
};
use usher_model::{
    api::{InstanceStatus, format_time, parse_time},
    permission::{Permission, Resource},
};
use usher_rpc::query_reports::QuerySubject;
use usher_syntax::counted;

use super::{
    actions::{self, Actions, ServiceSupply},
    changes,
    chart::ChartWindow,
    clients, dns_view,
    frame::{Site, UiSection},
    health::{InstanceCounts, ServiceState, instance_state},
    listing::ListQuery,
    time, traffic_form, widgets,
};

const INSTANCES_PER_PAGE: usize = 200;
/// With fewer instances, the page has no form that selects among them.
const MIN_FILTERED: usize = 8;

/// The changes of a service on the nodes that the caller may read, the newest first, and its instances after them.
pub(super) fn readable_changes(
    cx: &RequestContext,
    history: &History,
    service: &str,
) -> (Vec<InstanceTransition>, InstanceCounts) {
    let (mut changes, state) = history.with_state(service);
    cx.retain_readable(&mut changes, |change| ItemPermission::node(&change.node));
    (changes, state.stored_service(service).map_or_default(|entry| InstanceCounts::of_service(cx, entry)))
}

/// Renders the page.
pub(super) fn view(
    cx: &RequestContext,
    site: &Site<'_>,
    state: &KnownCatalog,
    datacenter: &Datacenter,
    path: &str,
) -> Reply {
    let entry = state.stored_service(path).map(AsRef::as_ref);
    let name = entry.map_or(path, ServiceEntry::name);
    let absence = format!("There is no service {path}.");
    if !cx.may_read_item(&ItemPermission::service(name)) {
        return site.not_found(&absence);
    }
    let (changes, recorded) = datacenter
        .agent()
        .server()
        .and_then(ServerRole::history)
        .map_or_default(|history| readable_changes(cx, history, name));
    let Some(entry) = entry else {
        if changes.is_empty() {
            return site.not_found(&absence);
        }
        // Its past shows why it went, and who still asks for it.
        let past = past(cx, site, datacenter, name, recorded, changes);
        let page = site.page(UiSection::Services, name, &html! { p.notice.warning { (absence) } (past) });
        return page.with_status(http::StatusCode::NOT_FOUND);
    };
    let counts = InstanceCounts::of_service(cx, entry);
    let verdict = judge_service(&cx.options, state, entry);
    let dns_name = site.dns_name(name, "service", &cx.options.ui.domain);
    let name_fault = dns_view::name_fault(cx, name);
    let beside_title = html! {
        (widgets::status(ServiceState::of(cx, name, counts, &verdict).as_str()))
        span.actions {
            @if name_fault.is_none() { a.button href=(site.link_to_name(&dns_name, "SRV")) { "Explain the DNS answer" } }
            @if let Some(template) = &cx.options.ui.dashboard {
                a.button href=(dashboard_link(template, site.datacenter(), name)) rel="noreferrer" { "Metrics" }
            }
        }
    };
    let content = html! {
        @match (&name_fault, cx.options.ui.dns_port) {
            (Some(fault), _) => p.notice.warning { (fault) },
            // Whoever registers chooses the name, which must not become a part of a shell's command.
            (None, Some(port)) if is_plain_name(name) => p.lead { code.command { "dig @127.0.0.1 -p " (port) " " (dns_name) " SRV" } },
            (None, _) => p.lead { code { (dns_name) } },
        }
        @if let Some(open) = verdict.traffic.failing_open {
            p.notice.warning {
                "Fewer than " (open.below)
                " % of the instances are healthy, so this service fails open: DNS also returns unhealthy ones."
            }
        }
        @if state.is_overruled(name) {
            p.notice.warning { "This server's own checks and gossip override its cached state of this service." }
        }
        (instances(cx, site, datacenter, entry, counts, &verdict))
        @if actions::is_permitted(cx, &Permission::write(Resource::Service, name)) {
            (traffic_form::card(site, name, state.traffic_rule_of_pattern(name), verdict.rule, SystemTime::now()))
        }
        (past(cx, site, datacenter, name, recorded, changes))
    };
    site.page_with(UiSection::Services, name, &beside_title, &content)
}

fn is_plain_name(name: &str) -> bool {
    !name.starts_with('-') && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

/// The instances, the worst first. `?filter=` has words to find in IDs, nodes, addresses and tags.
fn instances(
    cx: &RequestContext,
    site: &Site<'_>,
    datacenter: &Datacenter,
    entry: &ServiceEntry,
    counts: InstanceCounts,
    verdict: &ServiceVerdict<'_>,
) -> Html {
    let query = ListQuery::new(cx, site.link(&["services", entry.name()]), INSTANCES_PER_PAGE);
    let is_shown = |it: &&ServiceInstance| {
        let endpoints = dns_view::endpoints(it);
        let texts = [it.service.id.as_str(), &it.node.name].into_iter().chain(endpoints.iter().map(String::as_str));
        cx.may_read_item(&ItemPermission::node(&it.node.name))
            && (query.status.is_empty() || instance_state(cx, it) == query.status)
            && query.matches(&texts.chain(it.service.tags.iter().map(String::as_str)))
    };
    let mut instances: Vec<&ServiceInstance> = entry.instances.iter().map(AsRef::as_ref).filter(is_shown).collect();
    instances.sort_by_cached_key(|it| widgets::severity(instance_state(cx, it)));
    let facts = ClusterFacts::gather(cx, datacenter);
    let hosts = HostTable::of_nodes(&facts, query.page_of(&instances).iter().map(|it| it.node.name.as_str()));
    let report = list_instances(&facts, InstanceFilter { service: entry.name(), ..InstanceFilter::default() });
    let supply = ServiceSupply::of(cx, entry, verdict);
    let findings: HashMap<_, _> = report.instances.iter().map(|it| ((&*it.node, &*it.id), it)).collect();
    let has_name = dns_view::name_fault(cx, entry.name()).is_none();
    let stable_domain = has_name.then(|| cx.options.stable_domain(site.datacenter_in_names())).flatten();
    html! {
        @for traffic in &report.traffic { p.notice { "This service follows the " (traffic) "." } }
        section.card data-key="instances" {
            div.head {
                h2 { (counted(counts.total(), "instance")) }
                @for (state, count) in counts.exceptions() { (widgets::state_count(state, count)) }
                @if counts.total() >= MIN_FILTERED || instances.len() < counts.total() {
                    (widgets::filter_form(Some(("ID, node, address or tag", query.filter)), query.status, &["critical", "warning", "maintenance", "passing"]))
                }
            }
            @if instances.is_empty() { (widgets::empty("No instance matches.")) }
            @for instance in query.page_of(&instances) {
                @let finding = findings.get(&(&*instance.node.name, &*instance.service.id)).copied();
                @let effect = supply.removal_effect(instance, verdict);
                @let actions = Actions::on_instance(cx, site, instance, hosts.state(&instance.node.name), &effect);
                (instance_row(cx, site, instance, finding, verdict, stable_domain.as_deref(), &actions))
            }
            (query.pager(instances.len()))
        }
    }
}

/// An instance in one line, which unfolds to its checks and settings.
fn instance_row(
    cx: &RequestContext,
    site: &Site<'_>,
    instance: &ServiceInstance,
    finding: Option<&InstanceStatus>,
    verdict: &ServiceVerdict<'_>,
    stable_domain: Option<&str>,
    actions: &Actions<'_>,
) -> Html {
    let service = &*instance.service;
    let node = &instance.node.name;
    let state = instance_state(cx, instance);
    let is_last_resort = service.draining && verdict.judge(instance).is_ok();
    let reason = match (finding.map_or("", |it| &it.reason), dns_view::alias_fault(cx, instance)) {
        ("", Some(fault)) => fault,
        ("", None) if is_last_resort => "DNS still returns it, because no other instance is in service".to_owned(),
        (reason, _) => reason.to_owned(),
    };
    html! {
        div.row.with-action data-key={ (node) " " (service.id) } {
            details.instance {
                summary {
                    (widgets::status(state)) " "
                    span { b { (node) } " " small { (widgets::instance_id(&service.id)) } } " "
                    (widgets::endpoints(&dns_view::endpoints(instance))) " "
                    span.reason {
                        @if finding.is_some_and(|it| it.flapping) { (widgets::status("flapping")) " " }
                        @if service.draining { (widgets::status("draining")) " " }
                        @match verdict.judge(instance) {
                            Err(ExclusionReason::NoShare) => { (widgets::status("no share")) " " }
                            Err(ExclusionReason::Standby) => { (widgets::status("standby")) " " }
                            _ => {}
                        }
                        (widgets::first_tags(&service.tags))
                        @if !reason.is_empty() { span.cause { (reason) } }
                    } " "
                    @if let Some(since) = finding.and_then(|it| parse_time(&it.since)) { span.since.quiet { "for " (time::since(since, "")) } }
                }
                div.body {
                    (widgets::checks(instance.checks.iter().map(AsRef::as_ref)))
                    dl {
                        dt { "ID" } dd { code { (service.id) } }
                        dt { "Node" } dd { a href=(site.link(&["nodes", node])) { (node) } }
                        @if let Some(name) = stable_domain.map(|domain| instance.stable_name(domain)) {
                            dt { "DNS name" } dd { a href=(site.link_to_name(&name, "A")) { code { (name) } } }
                        }
                        @if !service.tags.is_empty() { dt { "Tags" } dd { (widgets::tags(&service.tags)) } }
                        dt { "Priority" } dd { (service.srv_priority()) }
                        dt { "Weight" } dd {
                            (service.weights.passing)
                            @if service.weights.warning != service.weights.passing { ", or " (service.weights.warning) " while a check warns" }
                        }
                        (widgets::pairs(service.meta.iter()))
                    }
                    (actions.buttons())
                }
            }
            (actions.drain_button())
        }
    }
}

/// The last hour of a service: its changes and its clients.
fn past(
    cx: &RequestContext,
    site: &Site<'_>,
    datacenter: &Datacenter,
    name: &str,
    counts: InstanceCounts,
    changes: Vec<InstanceTransition>,
) -> Html {
    let Some(since) = datacenter.agent().server().and_then(ServerRole::history).map(History::since) else {
        return html! { p.quiet { "This server records neither changes nor clients: dns_config.history is false." } };
    };
    let window = ChartWindow::new(SystemTime::now(), Some(since));
    let chart = window.health(counts, &changes, since);
    let changes: Vec<_> = changes.into_iter().map(change_view).collect();
    let history = html! { div.plot { (chart) (window.axis()) } (changes::table(site, &format_time(since), &changes)) };
    html! {
        div.columns.uneven {
            @match clients_of(cx, QuerySubject::Service(name)) {
                Ok(found) => (clients::card(site, window, &found)),
                Err(failure) => (widgets::card("Clients", "", &widgets::empty(&failure.message))),
            }
            (widgets::card("History", "healthy and failing instances", &history))
        }
    }
}

/// Replaces the placeholders of a template with URL-encoded values; unknown ones become empty.
fn dashboard_link(template: &str, datacenter: &str, service: &str) -> String {
    let Ok(placeholder) = Regex::new(r"\{\{\s*([A-Za-z0-9._-]+)\s*\}\}") else { return template.to_owned() };
    let value = |captures: &Captures<'_>| {
        let value = match captures.get(1).map(|name| name.as_str()) {
            Some("Service.Name") => service,
            Some("Datacenter") => datacenter,
            Some("Service.Namespace" | "Service.Partition") => "default",
            _ => "",
        };
        Cow::from(utf8_percent_encode(value, NON_ALPHANUMERIC)).into_owned()
    };
    placeholder.replace_all(template, value).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_put_in_as_parts_of_a_url() {
        let template = "https://grafana.example/d/x?service={{Service.Name}}&dc={{ Datacenter }}{{Other}}";
        let link = dashboard_link(template, "dc1", "a&b=<c>");
        assert_eq!(link, "https://grafana.example/d/x?service=a%26b%3D%3Cc%3E&dc=dc1");
    }
}
