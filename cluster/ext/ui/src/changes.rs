//! The table of the changes of a service's instances.

use maud::{Html, html};
use usher_model::api::ChangeView;

use super::{frame::Site, time, widgets};

/// Changes that are seen at once. The others are folded.
const MAX_UNFOLDED: usize = 8;

/// Renders changes, which have the newest first. `since` is the start of the records; empty if there are none.
pub(super) fn table(site: &Site<'_>, since: &str, changes: &[ChangeView]) -> Html {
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
                    summary { (widgets::counted(earlier.len(), "earlier change")) }
                    (rows(site, "Earlier changes", earlier))
                }
            }
        }
    }
}

fn rows(site: &Site<'_>, label: &str, changes: &[ChangeView]) -> Html {
    let body = html! {
        @for it in changes {
            tr data-key={ (it.time) " " (it.node) " " (it.service_id) } {
                td.quiet { (time::ago(&it.time)) }
                th scope="row" {
                    (widgets::instance_id(&it.service_id)) " " span.quiet { "on" } " " a href=(site.link(&["nodes", &it.node])) { (it.node) }
                    small { (widgets::endpoint(&it.address, it.port)) }
                }
                td.change {
                    @if it.before == it.after { (widgets::status("changed")) } @else { (widgets::status(it.before.text_or("new"))) " → " (widgets::status(it.after.text_or("gone"))) }
                }
                td.reason { (it.why) }
            }
        }
    };
    html! { div.stacks.changes { (widgets::table(label, &widgets::columns(&["When", "Instance", "Change", "Reason"]), &body)) } }
}
