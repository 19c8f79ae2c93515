//! The parts that views are made of: cards, tables, states, lists of checks, forms. Pure.
//!
//! A state is a word with a shape of its own, so that colour is never the only sign. The class `extra` marks what a
//! narrow window leaves out.

use std::fmt::Display;

use maud::{Html, html};
use usher_model::{Check, HealthStatus, Node};

/// Tags shown in a row, and their length together. The first one is always shown.
const MAX_TAGS: usize = 4;
const MAX_TAG_BYTES: usize = 32;

/// The class that gives a state its shape and colour.
pub(super) fn tone(state: &str) -> &'static str {
    match state {
        "passing" | "alive" | "healthy" | "ready" => "passing",
        "warning" | "degraded" | "flapping" | "fails open" | "no server" | "leaving" | "not in DNS" => "warning",
        "critical" | "down" | "not healthy" | "refusing" => "critical",
        "failed" => "dead",
        "maintenance" | "draining" | "no share" | "standby" | "restarting" => "paused",
        _ => "other",
    }
}

/// A state as a word with its mark.
pub(super) fn status(state: &str) -> Html {
    marked(state, state)
}

/// Any text with the mark of a state.
pub(super) fn marked(state: &str, text: &str) -> Html {
    html! { span class={ "status " (tone(state)) } { (text) } }
}

/// A number of things in a state.
pub(super) fn state_count(state: &str, count: usize) -> Html {
    let words = match (state, count) {
        ("maintenance", _) => "in maintenance",
        ("no server", _) => "without a server",
        ("fails open", 2..) => "fail open",
        _ => state,
    };
    marked(state, &format!("{count} {words}"))
}

/// A box with a title, and a remark beside it.
pub(super) fn card(title: &str, remark: &str, content: &Html) -> Html {
    html! {
        section.card data-key=(title) {
            div.head { h2 { (title) } @if !remark.is_empty() { span.quiet { (remark) } } }
            (content)
        }
    }
}

/// The text in place of a list without entries.
pub(super) fn empty(text: &str) -> Html {
    html! { p.empty { (text) } }
}

/// Says that a list was cut; nothing if it was not.
pub(super) fn cut_notice(shown: usize, all: usize) -> Html {
    html! { @if all > shown { p.quiet { "The first " (shown) " of " (all) " are shown." } } }
}

/// A table that scrolls on its own in a narrow window.
pub(super) fn table(label: &str, head: &Html, rows: &Html) -> Html {
    html! {
        div.table role="region" aria-label=(label) tabindex="0" {
            table { thead { tr { (head) } } tbody { (rows) } }
        }
    }
}

/// The head of a table.
pub(super) fn columns(titles: &[&str]) -> Html {
    html! { @for title in titles { th scope="col" { (title) } } }
}

/// A form that selects entries: by `?filter=` if `search` has a label and the present text, and by `?status=` if there
/// are `statuses`.
pub(super) fn filter_form(search: Option<(&str, &str)>, selected: &str, statuses: &[&str]) -> Html {
    html! {
        // The action drops a fragment of the URL, with which a browser would not focus the exact match.
        form.filter role="search" action="?" data-keep {
            @if let Some((label, text)) = search {
                input type="search" name="filter" value=(text) aria-label=(label) placeholder=(label);
            }
            @if !statuses.is_empty() {
                select name="status" aria-label="State" {
                    option value="" selected[selected.is_empty()] { "any state" }
                    @for status in statuses { option selected[*status == selected] { (status) } }
                }
            }
            button { "Filter" }
        }
    }
}

/// The order of states in lists: the worst comes first.
pub(super) fn severity(state: &str) -> u8 {
    match state {
        "critical" => 0,
        "warning" => 1,
        "passing" => 3,
        _ => 2,
    }
}

fn check_name(check: &Check) -> &str {
    if check.name.is_empty() { &check.id } else { &check.name }
}

/// A list of checks with their output, the worst first.
pub(super) fn checks<'c>(checks: impl Iterator<Item = &'c Check>) -> Html {
    let mut checks: Vec<&Check> = checks.collect();
    checks.sort_by_key(|check| severity(check.status.as_str()));
    html! {
        ul.checks {
            @for check in checks {
                li data-key=(check.id) {
                    (status(check.status.as_str())) " " b { (check_name(check)) }
                    @if !check.notes.is_empty() { " " span.quiet { (check.notes) } }
                    @if !check.output.trim().is_empty() { pre { (check.output.trim_end()) } }
                }
            }
        }
    }
}

/// The reason why an instance with these checks does not pass, in one line; empty if it passes. The checks of its node
/// must come first: they explain the failures of its own.
pub(super) fn failure_reason<'c>(checks: impl Iterator<Item = &'c Check>, node: &Node, address: &str) -> String {
    let failing = checks.filter(|check| check.status != HealthStatus::Passing);
    let Some(check) = failing.min_by_key(|check| severity(check.status.as_str())) else { return String::new() };
    match check.cause(node, address) {
        output if !output.is_empty() => output,
        _ if !check.notes.is_empty() => format!("{}: {}", check_name(check), check.notes),
        _ => check_name(check).to_owned(),
    }
}

/// Tags in one line.
pub(super) fn tags<T: AsRef<str>>(tags: &[T]) -> Html {
    html! { @for tag in tags { span.tag title=(tag.as_ref()) { (tag.as_ref()) } " " } }
}

/// The first tags for a row of a list, and the number of the others. Those like `KEY=VALUE` are mostly settings of other
/// programs, and come last.
pub(super) fn first_tags<T: AsRef<str>>(all: &[T]) -> Html {
    let mut sorted: Vec<&str> = all.iter().map(AsRef::as_ref).collect();
    sorted.sort_by_key(|tag| tag.contains('='));
    let fits = |count: &usize| sorted.iter().take(*count).map(|tag| tag.len()).sum::<usize>() <= MAX_TAG_BYTES;
    let shown = (1..=MAX_TAGS).rfind(fits).unwrap_or(1);
    let (first, others) = sorted.split_at(sorted.len().min(shown));
    html! { (tags(first)) @if !others.is_empty() { span.quiet { "+" (others.len()) } } }
}

/// The ID of an instance in one line. A long one is cut, and shown whole under the pointer.
pub(super) fn instance_id(id: &str) -> Html {
    html! { span.id title=(id) { (id) } }
}

/// The entries of a `dl` of names and values.
pub(super) fn pairs<'p>(pairs: impl Iterator<Item = (&'p String, &'p String)>) -> Html {
    html! { @for (name, value) in pairs { dt { (name) } dd { (value) } } }
}

/// An address with its port.
pub(super) fn endpoint(address: &str, port: impl Display) -> Html {
    html! { code.endpoint { (endpoint_text(address, port)) } }
}

pub(super) fn endpoints(texts: &[String]) -> Html {
    html! { span { @for text in texts { code.endpoint { (text) } " " } } }
}

pub(super) fn endpoint_text(address: &str, port: impl Display) -> String {
    if address.contains(':') { format!("[{address}]:{port}") } else { format!("{address}:{port}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_is_that_of_the_first_of_the_worst_checks() {
        let check = |status: &str, output: &str| Check {
            id: "disk".into(),
            status: status.into(),
            output: output.to_owned(),
            ..Check::default()
        };
        let checks = [check("passing", "a"), check("warning", "b"), check("critical", "c"), check("critical", "d")];
        assert_eq!(failure_reason(checks.iter(), &Node::default(), ""), "c");
        assert_eq!(failure_reason(checks.iter().take(1), &Node::default(), ""), "");
        assert_eq!(failure_reason([check("warning", " ")].iter(), &Node::default(), ""), "disk");
    }
}
