//! Pages with the list of services, and with a single service and its instances.

use std::{borrow::Cow, collections::HashMap, time::SystemTime};

use maud::{Markup, html};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use regex::{Captures, Regex};
use usher_catalog::{CatalogState, ServiceEntry, ServiceInstance, fail_open::FailingOpen};
use usher_cluster::{
    agent::Datacenter,
    history::{History, InstanceTransition},
};
use usher_model::{HealthStatus, api::MINUTES};

use super::{
    chart,
    frame::{self, Site, UiSection, status_form},
    problems, time,
};
use crate::{
    handler::{
        context::{ItemPermission, RequestContext},
        reply::Reply,
    },
    v1::catalog::{fail_open::failing_open, views::aggregated_status},
};

/// Rows per page.
const ROWS_PER_PAGE: usize = 100;
/// Instances shown of a service.
const MAX_INSTANCES: usize = 500;

/// A row of the list.
struct ServiceRow<'s> {
    name: &'s str,
    tags: Vec<&'s str>,
    passing: usize,
    warning: usize,
    critical: usize,
    failing_open: Option<FailingOpen>,
}

impl<'s> ServiceRow<'s> {
    /// Counts the instances that the caller may read.
    fn new(cx: &RequestContext, state: &CatalogState, entry: &'s ServiceEntry) -> Self {
        let (all, answerable, passing) = match cx.authorizer.settings().enabled {
            false => (entry.instances.len(), entry.non_critical().len(), entry.passing().len()),
            true => {
                let may = |it: &&ServiceInstance| cx.may_read_item(&ItemPermission::node(&it.node.name));
                let readable = || entry.instances.iter().map(AsRef::as_ref).filter(may);
                let passing = readable().filter(|it| it.status == HealthStatus::Passing).count();
                (readable().count(), readable().filter(|it| is_healthy(it)).count(), passing)
            }
        };
        let tags = entry.tags().collect();
        Self {
            name: entry.name(),
            tags,
            passing,
            warning: answerable - passing,
            critical: all - answerable,
            failing_open: failing_open(state, entry),
        }
    }

    /// Whether each word is part of the name or of a tag.
    fn matches(&self, words: &[String]) -> bool {
        let within = |text: &str, word: &str| text.to_lowercase().contains(word);
        words.iter().all(|word| within(self.name, word) || self.tags.iter().any(|tag| within(tag, word)))
    }

    fn has_status(&self, status: &str) -> bool {
        match status {
            "passing" => self.warning + self.critical == 0,
            "warning" => self.warning > 0,
            "critical" => self.critical > 0,
            _ => true,
        }
    }
}

/// The sortable columns: parameter and title.
const COLUMNS: [(&str, &str); 5] =
    [("name", "Service"), ("passing", "Healthy"), ("warning", "Warning"), ("critical", "Critical"), ("tags", "Tags")];

fn sort(rows: &mut [ServiceRow<'_>], by: &str) {
    let (by, descending) = by.strip_prefix('-').map_or((by, false), |by| (by, true));
    match by {
        "passing" => rows.sort_by_key(|row| std::cmp::Reverse(row.passing)),
        "warning" => rows.sort_by_key(|row| std::cmp::Reverse(row.warning)),
        "critical" => rows.sort_by_key(|row| std::cmp::Reverse(row.critical)),
        // Services without tags come last.
        "tags" => {
            rows.sort_by(|one, other| (one.tags.is_empty(), &one.tags).cmp(&(other.tags.is_empty(), &other.tags)))
        }
        // The rows are already sorted by name.
        _ => {}
    }
    if descending {
        rows.reverse();
    }
}

/// The problems of this moment, and the list of services. `?filter=` has words to find in names and tags; `?status=`,
/// `?sort=` and `?page=` select the rest.
pub(super) fn list(cx: &RequestContext, site: &Site<'_>, state: &CatalogState, datacenter: &Datacenter) -> Reply {
    let (filter, status, by) = (cx.params.value("filter"), cx.params.value("status"), cx.params.value("sort"));
    let words: Vec<String> = filter.to_lowercase().split_whitespace().map(str::to_owned).collect();
    let listed = state.service_entries().filter(|entry| cx.may_read_item(&ItemPermission::service(entry.name())));
    let mut rows: Vec<ServiceRow<'_>> = listed.map(|entry| ServiceRow::new(cx, state, entry)).collect();
    let (all, with_critical) = (rows.len(), rows.iter().filter(|row| row.critical > 0).count());
    let is_unanswered =
        |row: &&ServiceRow<'_>| row.critical > 0 && row.passing + row.warning == 0 && row.failing_open.is_none();
    let open: Vec<_> = rows.iter().filter_map(|row| Some((row.name, row.failing_open?))).collect();
    let unanswered: Vec<&str> = rows.iter().filter(is_unanswered).map(|row| row.name).collect();
    let problems = if all == 0 {
        html! {}
    } else {
        problems::section(cx, site, state, datacenter, &unanswered, &open)
    };
    rows.retain(|row| row.has_status(status) && row.matches(&words));
    sort(&mut rows, by);
    let page = cx.params.value("page").parse::<usize>().unwrap_or(1).max(1);
    let pages = rows.len().div_ceil(ROWS_PER_PAGE).max(1);
    let start = (page - 1).saturating_mul(ROWS_PER_PAGE).min(rows.len());
    let shown = rows.get(start..rows.len().min(start + ROWS_PER_PAGE)).unwrap_or_default();
    let queries = queries_by_service(cx, shown);

    let link = |sort: &str, page: usize| {
        let mut query = url::form_urlencoded::Serializer::new(String::new());
        let page = page.to_string();
        let pairs =
            [("filter", filter), ("status", status), ("sort", sort), ("page", if page == "1" { "" } else { &page })];
        query.extend_pairs(pairs.iter().filter(|(_, value)| !value.is_empty()));
        format!("{}?{}", site.link(&["services"]), query.finish())
    };
    let head = html! {
        @for (column, title) in COLUMNS {
            @let current = if by.is_empty() { "name" } else { by.trim_start_matches('-') };
            @let next = if by == column || (by.is_empty() && column == "name") { format!("-{column}") } else { column.to_owned() };
            @let order = if by.starts_with('-') { "descending" } else { "ascending" };
            th scope="col" aria-sort=[(current == column).then_some(order)] { a href=(link(&next, 1)) { (title) } }
        }
        @if datacenter.history().is_some() { th scope="col" { "Last hour" } }
        @if queries.is_some() { th scope="col" { "DNS queries" } }
    };
    let now = SystemTime::now();
    let body = html! {
        @for row in shown {
            tr {
                th scope="row" { a href=(site.link(&["services", row.name])) { (row.name) } }
                td { (row.passing) }
                td class=[(row.warning > 0).then_some("warning")] { (row.warning) }
                td class=[(row.critical > 0).then_some("critical")] { (row.critical) }
                td { (frame::tags(&row.tags)) }
                @if let Some(history) = datacenter.history() { td { (last_hour(cx, row, history, now)) } }
                @if let Some(queries) = &queries { td { (queries_of(queries, row)) } }
            }
        }
    };
    let content = html! {
        (problems)
        p { (all) " services, " (with_critical) " of them with critical instances." }
        (search_form(filter, status))
        @if rows.is_empty() {
            p { "No service matches." }
        } @else {
            (frame::table("Services", &head, &body))
            @if queries.is_some() { p.quiet { "DNS queries are those of the last hour to the server that shows this page." } }
        }
        @if pages > 1 {
            nav aria-label="More services" {
                @if page > 1 { a href=(link(by, page - 1)) { "Previous" } " " }
                "Page " (page) " of " (pages)
                @if page < pages { " " a href=(link(by, page + 1)) { "Next" } }
            }
        }
    };
    site.page(UiSection::Services, "Services", &content)
}

/// The form that selects services by words in names and tags, and by their status.
fn search_form(filter: &str, status: &str) -> Markup {
    html! {
        form role="search" data-keep {
            label { "Name or tag " input type="search" name="filter" value=(filter); }
            label {
                "State "
                select name="status" {
                    @for (value, title) in [("", "any"), ("passing", "healthy"), ("warning", "warning"), ("critical", "critical")] {
                        option value=(value) selected[value == status] { (title) }
                    }
                }
            }
            button { "Show" }
        }
    }
}

/// The healthy instances of a service in the last hour.
fn last_hour(cx: &RequestContext, row: &ServiceRow<'_>, history: &History, now: SystemTime) -> Markup {
    let mut changes = history.of(row.name);
    cx.retain_readable(&mut changes, |change| ItemPermission::node(&change.node));
    chart::bars(&chart::healthy_by_minute(now, row.passing + row.warning, &changes), "Healthy instances")
}

/// DNS queries to this agent in the last hour, by service and minute.
type QueriesByService = HashMap<String, [u32; MINUTES]>;

/// Adds up the queries for all names of each of these services. `None` if they are not counted.
fn queries_by_service(cx: &RequestContext, rows: &[ServiceRow<'_>]) -> Option<QueriesByService> {
    let dns = cx.dns.as_ref()?;
    let mut queries: QueriesByService = rows.iter().map(|row| (row.name.to_lowercase(), [0; MINUTES])).collect();
    for name in dns.query_stats()?.names {
        // Only these names are parsed. In `_web._tcp.service.consul` the service has an underscore.
        let is_candidate =
            |label: &str| queries.contains_key(label) || queries.contains_key(label.trim_start_matches('_'));
        let service = name.name.split('.').any(is_candidate).then(|| dns.service_of(&name.name)).flatten();
        let Some(total) = service.and_then(|service| queries.get_mut(&service.to_lowercase())) else { continue };
        total.iter_mut().zip(name.minutes).for_each(|(total, count)| *total = total.saturating_add(count));
    }
    Some(queries)
}

fn queries_of(queries: &QueriesByService, row: &ServiceRow<'_>) -> Markup {
    let minutes = queries.get(&row.name.to_lowercase()).copied().unwrap_or([0; MINUTES]);
    let total: u64 = minutes.iter().copied().map(u64::from).sum();
    html! { (total) @if total > 0 { " " (chart::bars(&minutes, "Queries")) } }
}

/// Finds the service in a path. The paths of Consul's page continue after the name, which may itself contain slashes.
fn find_service<'s>(state: &'s CatalogState, path: &str) -> Option<&'s ServiceEntry> {
    let mut name = path.trim_end_matches('/');
    loop {
        if let Some(entry) = state.service_entry(&name.to_ascii_lowercase()) {
            return Some(entry);
        }
        name = name.rsplit_once('/')?.0;
    }
}

/// A single service: its DNS name and its instances.
pub(super) fn show(
    cx: &RequestContext,
    site: &Site<'_>,
    state: &CatalogState,
    path: &str,
    history: Option<&History>,
) -> Reply {
    let entry = find_service(state, path).filter(|entry| cx.may_read_item(&ItemPermission::service(entry.name())));
    let Some(entry) = entry else {
        return site.not_found(&format!("There is no service {path}."));
    };
    let name = entry.name();
    let may = |it: &&ServiceInstance| cx.may_read_item(&ItemPermission::instance(&it.node.name, name));
    let mut instances: Vec<&ServiceInstance> = entry.instances.iter().map(AsRef::as_ref).filter(may).collect();
    instances.sort_by_key(|it| severity(aggregated_status(it)));
    let wanted = cx.params.value("status");
    let is_shown = |it: &&&ServiceInstance| wanted.is_empty() || aggregated_status(it) == wanted;
    let changes = history.map(|history| history.of(name)).unwrap_or_default();
    let since = |instance: &ServiceInstance| {
        let same = |change: &&InstanceTransition| change.node == instance.node.name && change.id == instance.service.id;
        changes.iter().find(same).map(|change| change.at)
    };
    let dns_name = format!("{name}.service.{}", cx.options.ui.domain);
    let healthy = instances.iter().filter(|it| is_healthy(it)).count();
    let open = failing_open(state, entry);
    let content = html! {
        @if let Some(open) = open {
            p.warning { "Fewer than " (open.below) " % of the instances are healthy, so this service fails open: DNS returns failing ones, too." }
        }
        @if state.is_overruled(name) { p.warning { "This server's own checks and gossip overrule its copy of this service." } }
        @if let Some(template) = &cx.options.ui.dashboard {
            p { a href=(link(template, site.datacenter(), name)) rel="noreferrer" { "Metrics" } }
        }
        p {
            a href=(site.link_to_name(&dns_name, "SRV")) { "Explain the DNS answer for " (dns_name) }
            @if let Some(port) = cx.options.ui.dns_port { ", or query it:" pre { "dig @127.0.0.1 -p " (port) " " (dns_name) " SRV" } }
        }
        h2 { (instances.len()) @if instances.len() == 1 { " instance" } @else { " instances" } }
        (status_form(wanted, &["critical", "warning", "maintenance", "passing"]))
        @for instance in instances.iter().filter(is_shown).take(MAX_INSTANCES) {
            (details(site, instance, since(instance), healthy - usize::from(is_healthy(instance)), open))
        }
        @if instances.iter().filter(is_shown).count() > MAX_INSTANCES { p { "The first " (MAX_INSTANCES) " are shown." } }
    };
    site.page(UiSection::Services, name, &content)
}

/// The order of instances on a page: those with problems come first.
fn severity(status: &str) -> u8 {
    match status {
        "critical" => 0,
        "warning" => 1,
        "passing" => 3,
        _ => 2,
    }
}

fn is_healthy(instance: &ServiceInstance) -> bool {
    instance.status != HealthStatus::Critical
}

/// An instance; `others` is the number of other healthy ones.
fn details(
    site: &Site<'_>,
    instance: &ServiceInstance,
    since: Option<SystemTime>,
    others: usize,
    open: Option<FailingOpen>,
) -> Markup {
    let service = &*instance.service;
    let address = if service.address.is_empty() { &instance.node.address } else { &service.address };
    let state = aggregated_status(instance);
    let effect = match others {
        _ if !is_healthy(instance) && open.is_some_and(|open| open.admits(instance)) => {
            "DNS returns this instance although it fails.".to_owned()
        }
        _ if !is_healthy(instance) => "DNS does not return this instance at the moment.".to_owned(),
        0 => format!("It is the last healthy instance of {}.", service.name),
        1 => "One other healthy instance remains.".to_owned(),
        others => format!("{others} other healthy instances remain."),
    };
    html! {
        details open[state != "passing"] data-state=(state) data-key={ (instance.node.name) " " (service.id) } {
            summary {
                (frame::status(state)) " " b { (service.id) } " on " (instance.node.name) " at " code { (address) ":" (service.port) }
                @if service.draining { " " span.tag { "draining" } }
                @if let Some(since) = since { ", for " (time::since(since, "")) }
            }
            p {
                a href=(site.link(&["nodes", &instance.node.name])) { "Node " (instance.node.name) }
                ", tier " (service.srv_priority()) ", weight " (service.weights.passing) " (" (service.weights.warning) " with a warning) "
                (frame::tags(&service.tags))
            }
            (frame::checks(instance.checks.iter().map(AsRef::as_ref)))
            (frame::pairs("Metadata", service.meta.iter()))
            (frame::action_buttons(&instance.node.name, [&service.name, &service.id], state == "maintenance", &effect))
        }
    }
}

/// Replaces the placeholders of a template with URL-encoded values; unknown ones become empty.
fn link(template: &str, datacenter: &str, service: &str) -> String {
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

    fn row(name: &'static str, tag: &'static str, [passing, warning, critical]: [usize; 3]) -> ServiceRow<'static> {
        ServiceRow { failing_open: None, name, tags: vec![tag], passing, warning, critical }
    }

    #[test]
    fn rows_are_found_and_sorted() {
        let mut rows = [row("Api", "v1", [3, 0, 0]), row("db", "primary", [1, 0, 2]), row("web", "v2", [2, 1, 0])];
        let found = |words: &[&str], status: &str| -> Vec<&str> {
            let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
            rows.iter().filter(|row| row.matches(&words) && row.has_status(status)).map(|row| row.name).collect()
        };
        assert_eq!(found(&["api", "v"], ""), ["Api"]);
        assert_eq!(
            (found(&[], "critical"), found(&[], "passing"), found(&["v"], "warning")),
            (vec!["db"], vec!["Api"], vec!["web"])
        );
        let mut order = |by: &str| {
            rows.sort_by(|one, other| one.name.cmp(other.name));
            sort(&mut rows, by);
            rows.iter().map(|row| row.name).collect::<Vec<_>>()
        };
        assert_eq!(order(""), ["Api", "db", "web"]);
        assert_eq!(order("-name"), ["web", "db", "Api"]);
        assert_eq!(order("critical")[0], "db");
        assert_eq!(order("tags"), ["db", "Api", "web"]);
        assert_eq!(order("-passing")[0], "db");
    }

    #[test]
    fn names_are_put_in_as_parts_of_a_url() {
        let template = "https://grafana.example/d/x?service={{Service.Name}}&dc={{ Datacenter }}{{Other}}";
        assert_eq!(link(template, "dc1", "a&b=<c>"), "https://grafana.example/d/x?service=a%26b%3D%3Cc%3E&dc=dc1");
    }
}
