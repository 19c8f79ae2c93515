//! The table of the changes of a service's instances.

use std::collections::HashSet;

use maud::{Html, html};
use usher_model::api::{ChangeView, RecordedState};
use usher_syntax::counted;

use super::{frame::Site, time, widgets};

/// Changes that are seen at once. The others are folded.
const MAX_UNFOLDED: usize = 8;

/// Renders changes, which have the newest first. `since` is the start of the records; empty if there are none.
pub(super) fn table(site: &Site<'_>, since: &str, changes: &[ChangeView]) -> Html {
    let changes = with_states(changes);
    let (newest, earlier) = changes.split_at(changes.len().min(MAX_UNFOLDED));
    html! {
        @if since.is_empty() {
            (widgets::empty("No server has recorded changes of this service."))
        } @else if changes.is_empty() {
            p.empty { "No instance has changed. The records begin " (time::ago(since)) "." }
        } @else {
            (rows(site, "Changes", newest))
            @if !earlier.is_empty() {
                details.more {
                    summary { (counted(earlier.len(), "earlier change")) }
                    (rows(site, "Earlier changes", earlier))
                }
            }
        }
    }
}

/// Each change with the words for the states before and after it. The records have maintenance as critical.
fn with_states(changes: &[ChangeView]) -> Vec<(&ChangeView, [&str; 2])> {
    fn word<'s>(state: &'s RecordedState, is_in_maintenance: bool, absent: &'s str) -> &'s str {
        if is_in_maintenance && state.as_str() == "critical" { "maintenance" } else { state.text_or(absent) }
    }
    let mut in_maintenance = HashSet::new();
    let mut rows = Vec::new();
    for it in changes.iter().rev() {
        let instance = (&it.node, &it.service_id);
        let was = in_maintenance.remove(&instance);
        if it.maintenance {
            in_maintenance.insert(instance);
        }
        rows.push((it, [word(&it.before, was, "new"), word(&it.after, it.maintenance, "gone")]));
    }
    rows.reverse();
    rows
}

fn rows(site: &Site<'_>, label: &str, changes: &[(&ChangeView, [&str; 2])]) -> Html {
    let body = html! {
        @for (it, [before, after]) in changes {
            tr data-key={ (it.time) " " (it.node) " " (it.service_id) } {
                td.quiet { (time::ago(&it.time)) }
                th scope="row" {
                    (widgets::instance_id(&it.service_id)) " " span.quiet { "on" } " " a href=(site.link(&["nodes", &it.node])) { (it.node) }
                    small { (widgets::endpoint(&it.address, it.port)) }
                }
                td.change {
                    @if before == after { (widgets::status("changed")) } @else { (widgets::status(before)) " → " (widgets::status(after)) }
                }
                td.reason { (it.why) }
            }
        }
    };
    html! { div.stacks.changes { (widgets::table(label, &widgets::columns(&["When", "Instance", "Change", "Reason"]), &body)) } }
}
