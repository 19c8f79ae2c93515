//! Pages about DNS names: the most frequent ones with their clients, and for a single name the answer, the reason why
//! it contains each instance or not, and the changes of the last hour.

use maud::{Markup, html};
use usher_model::api::{ClientStatsView, Explanation, NameHistoryView, NameStatsView, SecondaryStatus};

use super::{
    chart,
    frame::{self, Site, UiSection},
    site_for, time,
};
use crate::{
    handler::{
        context::AgentContext,
        reply::{ApiError, Reply},
    },
    v1::agent::{
        dns::explain_to_caller,
        query_stats::{name_history, top_names},
    },
};

/// Record types offered in the form.
const TYPES: [&str; 7] = ["A", "AAAA", "SRV", "TXT", "ANY", "PTR", "SOA"];
/// Names shown in each table.
const MAX_NAMES: usize = 25;

/// `GET /ui/names?name=NAME&type=TYPE`, answered by this agent's own DNS.
pub(crate) async fn names(cx: AgentContext) -> Result<Reply, ApiError> {
    let (name, kind) = (cx.params.value("name").trim(), cx.params.value("type"));
    let kind = if kind.is_empty() { "SRV" } else { kind };
    let site = site_for(&cx, cx.api.agent.own_datacenter());
    let found = match (cx.api.dns.as_deref(), name) {
        (None, _) => html! { p { "This agent does not answer DNS." } },
        (Some(dns), "") => {
            let secondaries = dns.secondaries();
            html! { (top_names_tables(&cx, &site).await) (secondaries_table(&secondaries)) }
        }
        (Some(dns), name) => match explain_to_caller(&cx, dns, name, kind, false).await {
            Err(failure) => html! { p role="alert" { (failure.message) } },
            Ok(explanation) => match name_history(&cx, name).await {
                Ok(history) => html! { (explained(&site, &explanation, &history)) (last_hour(&site, &history)) },
                Err(denied) => html! {
                    (explained(&site, &explanation, &NameHistoryView::default()))
                    p { "The history is not shown: " (denied.message) "." }
                },
            },
        },
    };
    let content = html! {
        form role="search" data-keep {
            label { "Name " input type="search" name="name" value=(name) size="40"; }
            label {
                "Type "
                select name="type" { @for known in TYPES { option selected[known.eq_ignore_ascii_case(kind)] { (known) } } }
            }
            button { "Explain" }
        }
        (found)
    };
    Ok(site.page(UiSection::Names, "Names", &content))
}

/// Tables of the names that this agent was queried for most.
async fn top_names_tables(cx: &AgentContext, site: &Site<'_>) -> Markup {
    let top = match top_names(cx, MAX_NAMES).await {
        Ok(top) => top,
        Err(failure) => return html! { p { (failure.message) "." } },
    };
    let row = |entry: &NameStatsView, last: Markup| {
        html! {
            tr {
                th scope="row" { a href=(site.link_to_name(&entry.name, "SRV")) { (entry.name) } }
                td { (entry.questions) } td { (time::ago(&entry.last)) } td { (last) }
            }
        }
    };
    let head = |last: &str| {
        html! { th scope="col" { "Name" } th scope="col" { "Queries" } th scope="col" { "Last" } th scope="col" { (last) } }
    };
    let client_names = |clients: &[ClientStatsView]| {
        let named: Vec<&str> = clients.iter().take(3).map(|client| client.address.as_str()).collect();
        let more = clients.len().saturating_sub(named.len());
        html! { (named.join(", ")) @if more > 0 { " and " (more) " more" } }
    };
    html! {
        p { "DNS queries that this agent received in the last hour." }
        @if top.names.is_empty() && top.missing.is_empty() {
            p { "There were no queries for names such as " code { "consul.service." (cx.options.ui.domain) } "." }
        }
        @if !top.names.is_empty() {
            h2 { "Queried names" }
            (frame::table("Queried names", &head("Clients"), &html! { @for it in &top.names { (row(it, client_names(&it.askers))) } }))
        }
        @if !top.missing.is_empty() {
            h2 { "Nonexistent names" }
            p { "Clients have queried these names, which do not exist." }
            (frame::table("Nonexistent names", &head("Similar name"), &html! {
                @for it in &top.missing {
                    (row(it, html! { @if let Some(name) = &it.nearest { a href=(site.link_to_name(name, "SRV")) { (name) } } }))
                }
            }))
        }
    }
}

/// The secondaries that this agent notifies, if there are any.
fn secondaries_table(secondaries: &[SecondaryStatus]) -> Markup {
    let serial = |serial: Option<u32>| html! { @match serial { Some(serial) => (serial), None => "unknown" } };
    let head = html! {
        th scope="col" { "Server" } th scope="col" { "Zone" } th scope="col" { "Its serial" } th scope="col" { "Newest serial" }
        th scope="col" { "Last NOTIFY" } th scope="col" { "Last error" }
    };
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
            h2 { "Secondary name servers" }
            (frame::table("Secondary name servers", &head, &body))
        }
    }
}

fn explained(site: &Site<'_>, explanation: &Explanation, history: &NameHistoryView) -> Markup {
    let head = html! {
        th scope="col" { "Instance" } th scope="col" { "Node" } th scope="col" { "Health" } th scope="col" { "Answered" }
        th scope="col" { "Why" } th scope="col" { "Since" }
    };
    let since = |node: &str, id: &str| {
        let last = history.changes.iter().find(|change| change.node == node && change.service_id == id);
        html! { @if let Some(change) = last { (time::ago(&change.time)) } }
    };
    let body = html! {
        @for it in &explanation.instances {
            tr {
                th scope="row" { (it.id) " " code { (it.address) ":" (it.port) } }
                td { a href=(site.link(&["nodes", &it.node])) { (it.node) } }
                td { (frame::status(&it.status)) }
                td { @if it.answerable { "yes" } @else { "no" } }
                td { (it.why) }
                td { (since(&it.node, &it.id)) }
            }
        }
    };
    html! {
        h2 { "Answer, " (explanation.size) " bytes" }
        pre tabindex="0" { @for line in &explanation.reply { (line) "\n" } }
        @if let Some(reason) = &explanation.reason { p { (reason) } }
        h2 { "Why" }
        p { (explanation.read_as) }
        ul { @for step in &explanation.steps { li { (step) } } }
        @if !explanation.instances.is_empty() { (frame::table("Instances", &head, &body)) }
    }
}

fn last_hour(site: &Site<'_>, history: &NameHistoryView) -> Markup {
    html! {
        h2 { "The last hour" }
        @if !history.service.is_empty() {
            @if history.since.is_empty() {
                p { "No server has recorded changes of " (history.service) "." }
            } @else if history.changes.is_empty() {
                p { "No instance has changed. The records begin " (time::ago(&history.since)) "." }
            } @else {
                (changes(site, history))
            }
        }
        h2 { "Clients" }
        @if history.questions == 0 {
            p { "This agent received no queries for this name in the last hour." }
        } @else {
            p { (history.questions) " queries in the last hour, by minute:" }
            (chart::bars(&history.minutes, "Queries"))
            (frame::table("Clients", &html! {
                th scope="col" { "Address" } th scope="col" { "Queries" } th scope="col" { "Last" }
            }, &html! {
                @for client in &history.askers { tr { th scope="row" { (client.address) } td { (client.questions) } td { (time::ago(&client.last)) } } }
            }))
        }
    }
}

fn changes(site: &Site<'_>, history: &NameHistoryView) -> Markup {
    let head = html! {
        th scope="col" { "When" } th scope="col" { "Instance" } th scope="col" { "Node" } th scope="col" { "Change" }
        th scope="col" { "Why" }
    };
    let state = |state: &str, none: &str| html! { @if state.is_empty() { (none) } @else { (frame::status(state)) } };
    let body = html! {
        @for it in &history.changes {
            tr {
                th scope="row" { (time::ago(&it.time)) }
                td { (it.service_id) " " code { (it.address) ":" (it.port) } }
                td { a href=(site.link(&["nodes", &it.node])) { (it.node) } }
                td { (state(&it.before, "new")) " → " (state(&it.after, "gone")) }
                td { (it.why) }
            }
        }
    };
    frame::table("Changes", &head, &body)
}
