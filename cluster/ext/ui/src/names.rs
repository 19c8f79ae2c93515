//! Pages about DNS names: the most frequent ones with their clients, and for a single name the answer, the reason why
//! it contains each instance or not, and the changes of the last hour.

use std::time::SystemTime;

use maud::{Html, html};
use usher_api::v1::agent::{
    dns::explain_to_caller,
    query_stats::{name_history, top_names},
};
use usher_http::{
    context::{AgentContext, render_report},
    reply::{ApiError, Reply},
};
use usher_model::{
    api::{
        ChangeView, ClientsView, Explanation, NameHistoryView, NameStatsView, SecondaryStatus, parse_time, plain_head,
        plain_reason, plain_step,
    },
    permission::{Permission, Resource},
};
use usher_syntax::counted;

use super::{
    actions::is_permitted,
    changes,
    chart::ChartWindow,
    clients,
    frame::{Site, UiSection},
    refusal_page, site_for, time, widgets,
};

/// Record types offered in the form.
const TYPES: [&str; 7] = ["A", "AAAA", "SRV", "TXT", "ANY", "PTR", "SOA"];
/// Names shown in each table.
const MAX_NAMES: usize = 50;
/// Clients that are named in the row of a name.
const MAX_NAMED_CLIENTS: usize = 3;

/// `GET /ui/names?name=NAME&type=TYPE`, answered by this agent's own DNS.
pub(crate) async fn names(cx: AgentContext) -> Result<Reply, ApiError> {
    let site = site_for(&cx, cx.api.agent.own_datacenter());
    let (name, kind) = question(&cx);
    let found = match (cx.api.dns.as_deref(), name) {
        (None, _) => html! { p.notice { "This agent does not answer DNS." } },
        (Some(dns), "") => {
            let may_read_agent =
                is_permitted(&cx, &Permission::read(Resource::Agent, &cx.api.agent.options().node_name));
            let secondaries = if may_read_agent { dns.secondaries() } else { Vec::new() };
            html! { (top_names_tables(&cx, &site).await) (secondaries_table(&secondaries)) }
        }
        (Some(_), name) => match explain_to_caller(&cx, name, kind, false).await {
            Err(denied) if denied.is_denial => return refusal_page(&cx, site, denied),
            Err(failure) => html! { p.notice.critical role="alert" { (failure.message) } },
            Ok(explanation) => {
                let history = name_history(&cx, name).await;
                return render_report(cx, move |cx| Ok(name_page(cx, &explanation, history))).await;
            }
        },
    };
    Ok(page(&cx, &site, &found))
}

/// The name and the record type in the form.
fn question(cx: &AgentContext) -> (&str, &str) {
    let kind = cx.params.value("type");
    (cx.params.value("name").trim(), if kind.is_empty() { "SRV" } else { kind })
}

fn name_page(cx: &AgentContext, explanation: &Explanation, history: Result<NameHistoryView, ApiError>) -> Reply {
    let site = site_for(cx, cx.api.agent.own_datacenter());
    let found = match history {
        Ok(history) => html! { (explained(&site, explanation, &history.changes)) (last_hour(&site, history)) },
        Err(denied) => html! {
            (explained(&site, explanation, &[]))
            p.notice { "The history is not shown: " (denied.message) "." }
        },
    };
    page(cx, &site, &found)
}

fn page(cx: &AgentContext, site: &Site<'_>, found: &Html) -> Reply {
    let (name, kind) = question(cx);
    let content = html! {
        form.filter.lookup role="search" data-keep {
            input type="search" name="name" value=(name) aria-label="DNS name" placeholder={ "web.service." (cx.options.ui.domain) };
            select name="type" aria-label="Record type" {
                @for known in TYPES { option selected[known.eq_ignore_ascii_case(kind)] { (known) } }
            }
            button.primary { "Explain" }
        }
        (found)
    };
    site.page(UiSection::Names, "Names", &content)
}

/// Tables of the names that the cluster was queried for most.
async fn top_names_tables(cx: &AgentContext, site: &Site<'_>) -> Html {
    let top = match top_names(cx, MAX_NAMES).await {
        Ok(top) => top,
        Err(failure) => return html! { p.notice { (failure.message) "." } },
    };
    let name_link = |name: &str| html! { a href=(site.link_to_name(name, "SRV")) { (name) } };
    let (failing, resolving): (Vec<_>, Vec<_>) = top.names.iter().partition(|it| it.failing);
    let missing = html! {
        @for it in &top.missing {
            tr data-key=(it.name) {
                th scope="row" {
                    (name_link(&it.name))
                    @if let Some(name) = &it.nearest { small { "Did they mean " (name_link(name)) "?" } }
                }
                td { (it.questions) } td { (client_labels(it)) } td.quiet { (time::ago(&it.last)) }
            }
        }
    };
    let missing_head = widgets::columns(&["Name", "Queries", "Clients", "Last query"]);
    html! {
        p.quiet { (top.coverage.describe()) }
        @if !failing.is_empty() { (names_card(site, "Failing names", &failing)) }
        @if !top.missing.is_empty() {
            (widgets::card("Nonexistent names", "", &widgets::table("Nonexistent names", &missing_head, &missing)))
        }
        @if !resolving.is_empty() { (names_card(site, "Names that resolve", &resolving)) }
        @if top.names.is_empty() && top.missing.is_empty() {
            p.notice { "There were no queries for names such as " code { "consul.service." (cx.options.ui.domain) } "." }
        }
    }
}

fn names_card(site: &Site<'_>, title: &str, names: &[&NameStatsView]) -> Html {
    let head = html! {
        (widgets::columns(&["State", "Name"])) th.extra scope="col" { "Queries" } th.extra scope="col" { "Failed" }
        th scope="col" { "Clients" } th.extra scope="col" { "Last query" }
    };
    let body = html! {
        @for it in names {
            tr data-key=(it.name) data-tone=[it.failing.then_some("critical")] {
                td.state { @if it.failing { (widgets::marked("critical", "fails")) } @else { (widgets::marked("passing", "resolves")) } }
                th scope="row" { a href=(site.link_to_name(&it.name, "SRV")) { (it.name) } }
                td.extra { (it.questions) } td.extra { (clients::failures(it.failed)) }
                td { (client_labels(it)) } td.extra.quiet { (time::ago(&it.last)) }
            }
        }
    };
    widgets::card(title, "", &html! { div.stacks { (widgets::table(title, &head, &body)) } })
}

fn client_labels(name: &NameStatsView) -> Html {
    let labels: Vec<String> = name.askers.iter().take(MAX_NAMED_CLIENTS).map(|client| client.label()).collect();
    let more = name.clients.saturating_sub(labels.len());
    html! { (labels.join(", ")) @if more > 0 { span.quiet { " and " (more) " more" } } }
}

/// The secondaries that this agent notifies, if there are any.
fn secondaries_table(secondaries: &[SecondaryStatus]) -> Html {
    let serial = |serial: Option<u32>| html! { @match serial { Some(serial) => (serial), None => "unknown" } };
    let head = widgets::columns(&["Server", "Zone", "Its serial", "Newest serial", "Last NOTIFY", "Last error"]);
    let body = html! {
        @for it in secondaries {
            tr {
                th scope="row" { (it.server) } td { (it.zone) } td { (serial(it.serial)) } td { (serial(it.newest_serial)) }
                td { @if !it.notified.is_empty() { (time::ago(&it.notified)) } }
                td { @if !it.failed.is_empty() { (time::ago(&it.failed)) ": " (it.error) } }
            }
        }
    };
    html! {
        @if !secondaries.is_empty() {
            (widgets::card("Secondary name servers", "", &widgets::table("Secondary name servers", &head, &body)))
        }
    }
}

fn explained(site: &Site<'_>, explanation: &Explanation, changes: &[ChangeView]) -> Html {
    let since = |node: &str, id: &str| {
        let last = changes.iter().find(|it| it.node == node && it.service_id == id && it.before != it.after);
        html! { @if let Some(change) = last { (time::ago(&change.time)) } }
    };
    let mut instances: Vec<_> = explanation.instances.iter().collect();
    instances.sort_by_key(|it| it.answerable);
    let body = html! {
        @for it in &instances {
            tr data-key={ (it.node) " " (it.id) } {
                td.state { (widgets::status(&it.status)) }
                th scope="row" {
                    (widgets::instance_id(&it.id)) " " span.quiet { "on" } " " a href=(site.link(&["nodes", &it.node])) { (it.node) }
                    small { (widgets::endpoint(&it.address, it.port)) }
                }
                td.change { @if it.answerable { "returned" } @else { b { "left out" } } }
                td.reason { (it.why) }
                td.quiet { (since(&it.node, &it.id)) }
            }
        }
    };
    let head = widgets::columns(&["State", "Instance", "In DNS", "Reason", "Last change"]);
    html! {
        (widgets::card("Answer of this agent", &counted(explanation.size, "byte"), &html! {
            pre {
                @if let Some((head, records)) = explanation.reply.split_first() {
                    (plain_head(head)) "\n" @for line in records { (line) "\n" }
                }
            }
            @if let Some(reason) = &explanation.reason { p { (plain_reason(reason)) } }
        }))
        (widgets::card("Why", &explanation.read_as, &html! {
            @if !explanation.steps.is_empty() {
                ul.steps { @for step in &explanation.steps { li { (plain_step(step)) } } }
            }
            @if !instances.is_empty() { div.stacks { (widgets::table("Instances", &head, &body)) } }
        }))
    }
}

fn last_hour(site: &Site<'_>, history: NameHistoryView) -> Html {
    let NameHistoryView { questions, failed, minutes, failed_minutes, names, askers, clients, coverage, .. } = history;
    let clients = ClientsView { questions, failed, minutes, failed_minutes, names, askers, clients, coverage };
    let changes = html! {
        @if !history.changes_error.is_empty() { p.notice { "The changes are not known: " (history.changes_error) "." } }
        (changes::table(site, &history.since, &history.changes))
        p { a href=(site.link(&["services", &history.service])) { "The page of " (history.service) } }
    };
    html! {
        div.columns.uneven {
            (clients::card(site, ChartWindow::new(SystemTime::now(), parse_time(&history.since)), &clients))
            @if !history.service.is_empty() { (widgets::card("History", "", &changes)) }
        }
    }
}
