//! The first page: a summary, the problems of this moment, and the list of services.

use std::{cmp::Reverse, time::SystemTime};

use maud::{Html, html};
use usher_api::{
    problems::status_report,
    v1::catalog::{query_reports::minutes_by_service, service_rules::judge_service},
};
use usher_catalog::{KnownCatalog, ServiceEntry};
use usher_cluster::{
    agent::{Datacenter, ServerRole},
    history::History,
};
use usher_http::{
    context::{ItemPermission, RequestContext},
    reply::Reply,
};
use usher_model::{
    ServiceName,
    api::{MINUTES, ProblemKind},
};

use super::{
    chart::ChartWindow,
    dns_view,
    frame::{Site, UiSection},
    health::{InstanceCounts, ServiceState},
    listing::ListQuery,
    problems,
    service_page::readable_changes,
    summary, widgets,
};

const ROWS_PER_PAGE: usize = 100;
const STATUSES: [&str; 5] = ["down", "critical", "warning", "maintenance", "passing"];

/// A row of the list.
struct ServiceRow<'s> {
    name: &'s str,
    tags: Vec<&'s str>,
    counts: InstanceCounts,
    state: ServiceState,
    is_flapping: bool,
    /// DNS queries by minute; `None` without any.
    queries: Option<&'s [u32; MINUTES]>,
}

impl ServiceRow<'_> {
    /// Whether an instance has this status; for `passing`, whether all have.
    fn has_status(&self, status: &str) -> bool {
        match status {
            "down" => self.state == ServiceState::Down,
            "critical" => self.counts.critical > 0,
            "warning" => self.counts.warning > 0,
            "maintenance" => self.counts.maintenance > 0,
            "passing" => self.counts.passing == self.counts.total(),
            _ => true,
        }
    }

    fn query_count(&self) -> u64 {
        self.queries.into_iter().flatten().copied().map(u64::from).sum()
    }
}

/// Sorts rows that are ordered by name.
fn sort(rows: &mut [ServiceRow<'_>], by: &str) {
    let (by, descending) = by.strip_prefix('-').map_or((by, false), |by| (by, true));
    match by {
        "name" => {}
        "passing" => rows.sort_by_key(|row| Reverse(row.counts.healthy())),
        "warning" => rows.sort_by_key(|row| Reverse(row.counts.warning)),
        "critical" => rows.sort_by_key(|row| Reverse(row.counts.critical)),
        "queries" => rows.sort_by_cached_key(|row| Reverse(row.query_count())),
        // Services without tags come last.
        "tags" => {
            rows.sort_by(|one, other| (one.tags.is_empty(), &one.tags).cmp(&(other.tags.is_empty(), &other.tags)))
        }
        // A service that flaps stays among the unhealthy ones while it passes.
        _ => rows.sort_by_key(|row| if row.is_flapping { row.state.min(ServiceState::Degraded) } else { row.state }),
    }
    if descending {
        rows.reverse();
    }
}

/// Renders the page. `?filter=` has words to find in names, tags and addresses.
pub(super) fn view(cx: &RequestContext, site: &Site<'_>, state: &KnownCatalog, datacenter: &Datacenter) -> Reply {
    let query = ListQuery::new(cx, site.link(&["services"]), ROWS_PER_PAGE).with_dns_names(cx);
    let queries = minutes_by_service(cx);
    let has_queries = queries.is_some();
    let queries = queries.unwrap_or_default();
    let report = status_report(cx, datacenter);
    let flapping = report.problems.iter().filter(|it| it.kind == ProblemKind::Flapping);
    let flapping: Vec<&str> = flapping.flat_map(|it| &it.services).map(String::as_str).collect();
    let listed = state.service_entries().filter(|entry| cx.may_read_item(&ItemPermission::service(entry.name())));
    let listed: Vec<_> = listed.collect();
    let rows = listed.iter().filter(|entry| matches_filter(cx, &query, entry)).map(|entry| {
        let name = entry.name();
        let counts = InstanceCounts::of_service(cx, entry);
        let state = ServiceState::of(cx, name, counts, &judge_service(&cx.options, state, entry));
        let is_flapping = flapping.contains(&name);
        let queries = queries.get(&ServiceName::from(name));
        ServiceRow { name, tags: entry.tags().collect(), counts, state, is_flapping, queries }
    });
    let mut rows: Vec<ServiceRow<'_>> = rows.collect();
    let services: Vec<_> = rows.iter().map(|row| (row.state, row.counts)).collect();
    rows.retain(|row| row.has_status(query.status));
    sort(&mut rows, query.sort);
    query.rank(&mut rows, |row| row.name);
    let content = html! {
        // A caller who may read nothing is not told that all is well. The result of a search is at the top.
        @if query.filter.is_empty() && (!services.is_empty() || report.hosts.total() > 0) {
            (summary::tiles(site, &report, &services))
            (problems::card(site, &report))
        }
        section.card #services data-key="services" {
            div.head {
                h2 { (query.heading(rows.len(), listed.len(), "service")) }
                (widgets::filter_form(Some(("Name, tag or address", query.filter)), query.status, &STATUSES))
            }
            @if rows.is_empty() {
                (widgets::empty("No service matches."))
            } @else {
                (table(cx, site, &query, query.page_of(&rows), datacenter.agent().server().and_then(ServerRole::history), has_queries))
            }
            (query.pager(rows.len()))
        }
    };
    site.page(UiSection::Services, "Services", &content)
}

fn matches_filter(cx: &RequestContext, query: &ListQuery<'_>, entry: &ServiceEntry) -> bool {
    if query.filter.is_empty() {
        return true;
    }
    let readable = entry.instances.iter().filter(|it| cx.may_read_item(&ItemPermission::node(&it.node.name)));
    let endpoints: Vec<String> = readable.flat_map(|it| dns_view::endpoints(it)).collect();
    let texts: Vec<&str> = entry.tags().chain([entry.name()]).chain(endpoints.iter().map(String::as_str)).collect();
    query.matches(&texts.into_iter())
}

fn table(
    cx: &RequestContext,
    site: &Site<'_>,
    query: &ListQuery<'_>,
    rows: &[ServiceRow<'_>],
    history: Option<&History>,
    has_queries: bool,
) -> Html {
    let window = ChartWindow::new(SystemTime::now(), history.map(History::since));
    let column = |column, title, class| query.sortable_column(column, title, "state", class);
    let head = html! {
        (column("state", "State", None)) (column("name", "Service", None)) (column("passing", "Healthy", None))
        @if history.is_some() {
            th.extra scope="col" { (window.title()) }
        }
        @if has_queries {
            (column("queries", "DNS queries", Some("extra")))
        }
        (column("tags", "Tags", Some("extra")))
    };
    let body = html! {
        @for row in rows {
            tr data-key=(row.name) data-tone=(widgets::tone(row.state.as_str())) {
                td.state { (widgets::status(row.state.as_str())) }
                th scope="row" {
                    a href=(site.link(&["services", row.name])) autofocus[query.is_exact(row.name)] { (row.name) }
                    @if row.is_flapping { " " span.tag { "flapping" } }
                }
                td { (row.counts.meter()) }
                @if let Some(history) = history {
                    @let (changes, recorded) = readable_changes(cx, history, row.name);
                    td.extra { (window.health(recorded, &changes, history.since())) }
                }
                @if has_queries {
                    td.extra {
                        span.meter {
                            span.number { (row.query_count()) }
                            @if let Some(minutes) = row.queries { (window.queries(minutes, &[])) }
                        }
                    }
                }
                td.extra { (widgets::first_tags(&row.tags)) }
            }
        }
    };
    widgets::table("Services", &head, &body)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(name: &'static str, tag: &'static str, [passing, warning, critical]: [usize; 3]) -> ServiceRow<'static> {
        let counts = InstanceCounts { passing, warning, critical, maintenance: 0 };
        ServiceRow {
            name,
            tags: vec![tag],
            counts,
            state: ServiceState::new(counts, true, false),
            is_flapping: false,
            queries: None,
        }
    }

    #[test]
    fn rows_are_selected_and_sorted() {
        let mut rows = [row("Api", "v1", [4, 0, 0]), row("db", "primary", [1, 0, 2]), row("web", "v2", [2, 1, 0])];
        let found = |status| rows.iter().filter(|row| row.has_status(status)).map(|row| row.name).collect::<String>();
        assert_eq!(["critical", "passing", "warning", "down"].map(found), ["db", "Api", "web", ""]);
        let mut order = |by: &str| {
            rows.sort_by(|one, other| one.name.cmp(other.name));
            sort(&mut rows, by);
            rows.iter().map(|row| row.name).collect::<Vec<_>>()
        };
        assert_eq!(order(""), ["db", "web", "Api"]);
        assert_eq!(order("-name"), ["web", "db", "Api"]);
        assert_eq!(order("critical")[0], "db");
        assert_eq!(order("tags"), ["db", "Api", "web"]);
        assert_eq!(order("-passing")[0], "db");
    }
}
