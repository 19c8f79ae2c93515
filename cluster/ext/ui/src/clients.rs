//! The clients of a service or name in the whole cluster: their queries of the last hour, and those that failed.

use maud::{Html, html};
use usher_model::api::ClientsView;
use usher_syntax::counted;

use super::{chart::ChartWindow, frame::Site, time, widgets};

/// Clients that are shown.
const MAX_CLIENTS: usize = 100;

/// Renders a card. Clients whose queries failed come first.
pub(super) fn card(site: &Site<'_>, window: ChartWindow, clients: &ClientsView) -> Html {
    let body = html! {
        @for it in clients.askers.iter().take(MAX_CLIENTS) {
            tr data-key={ (it.node) " " (it.address) } {
                th scope="row" {
                    @if it.label() == it.node { a href=(site.link(&["nodes", &it.node])) { (it.node) } } @else { (it.label()) }
                }
                td { (it.questions) }
                td { (failures(it.failed)) }
                td.quiet { (time::ago(&it.last)) }
            }
        }
    };
    let content = html! {
        @if clients.questions == 0 {
            (widgets::empty("No client has queried it in the last hour."))
        } @else {
            div.plot { (window.queries(&clients.minutes, &clients.failed_minutes)) (window.axis()) }
            (widgets::table("Clients", &widgets::columns(&["Client", "Queries", "Failed", "Last query"]), &body))
            (widgets::cut_notice(clients.askers.len().min(MAX_CLIENTS), clients.clients))
        }
        p.quiet { (clients.coverage.describe()) }
    };
    let remark = match (counted(clients.questions, "DNS query"), clients.failed) {
        _ if clients.questions == 0 => String::new(),
        (queries, 0) => queries,
        (queries, failed) => format!("{queries}, {failed} failed"),
    };
    widgets::card("Clients", &remark, &content)
}

/// A number of failed queries.
pub(super) fn failures(failed: u64) -> Html {
    html! { @if failed > 0 { (widgets::marked("critical", &failed.to_string())) } @else { span.quiet { "0" } } }
}
