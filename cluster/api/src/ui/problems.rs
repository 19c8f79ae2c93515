//! Current problems, at the head of the first page: services without a healthy instance, failed hosts,
//! hosts that reach no server, services that fail open, servers that lag,
//! definitions that agents left out, and failing checks with their output.

use std::{collections::HashSet, time::SystemTime};

use maud::{Markup, html};
use usher_catalog::{CatalogState, fail_open::FailingOpen};
use usher_cluster::agent::Datacenter;
use usher_model::{
    Check, HealthStatus, INVALID_DEFINITIONS, SERF_HEALTH,
    permission::{Permission, Resource},
};

use super::{
    frame::{self, Site},
    time,
};
use crate::{
    handler::context::{ItemPermission, RequestContext},
    v1::catalog::maintenance::is_maintenance,
};

/// Entries shown of each kind.
const MAX_SHOWN: usize = 20;
/// Characters shown of a check's output: at its beginning, and at its end, where errors have their cause.
const OUTPUT_START: usize = 80;
const OUTPUT_END: usize = 120;

/// Renders the problems that the caller may read. `unanswered` are the services without a healthy instance.
pub(super) fn section(
    cx: &RequestContext,
    site: &Site<'_>,
    state: &CatalogState,
    datacenter: &Datacenter,
    unanswered: &[&str],
    failing_open: &[(&str, FailingOpen)],
) -> Markup {
    let mut critical = state.checks_in_state(Some(&HealthStatus::Critical)).value;
    critical.retain(|check| !is_maintenance(&check.id));
    cx.retain_readable(&mut critical, |check| ItemPermission::check(check));
    let failed: HashSet<String> =
        critical.iter().filter(|check| check.id == SERF_HEALTH).map(|check| check.node.to_ascii_lowercase()).collect();
    let (hosts, checks): (Vec<_>, Vec<_>) = critical
        .iter()
        .filter(|check| check.id == SERF_HEALTH || !failed.contains(&check.node.to_ascii_lowercase()))
        .partition(|check| check.id == SERF_HEALTH);
    let may_see_servers = cx.authorizer.may(&Permission::read(Resource::Operator, ""));
    let health = datacenter.server_health().filter(|_| may_see_servers);
    let servers: Vec<_> = health.iter().flat_map(|health| &health.servers).filter(|it| !it.healthy).collect();
    let invalid = invalid_definitions(cx, state);
    let mut cut_off = datacenter.cut_off_agents();
    cx.retain_readable(&mut cut_off, |name| ItemPermission::node(name));
    let counts =
        [unanswered.len(), failing_open.len(), cut_off.len(), hosts.len(), servers.len(), invalid.len(), checks.len()];
    let since = |check: &Check| {
        let changes = datacenter.history().map(|history| history.of(&check.service_name)).unwrap_or_default();
        let last = changes.into_iter().find(|change| change.node == check.node && change.id == check.service_id);
        last.map(|change| change.at)
    };
    html! {
        @if counts.iter().all(|count| *count == 0) {
            p { (frame::status("passing")) " Every service has healthy instances, and no check fails." }
        } @else {
            h2 { "Problems" }
            ul.checks {
                @for name in unanswered.iter().take(MAX_SHOWN) {
                    li data-key={ "service " (name) } {
                        (frame::status("critical")) " No instance of "
                        a href=(site.link(&["services", name])) { (name) } " is returned by DNS."
                    }
                }
                @for (name, open) in failing_open.iter().take(MAX_SHOWN) {
                    li data-key={ "open " (name) } {
                        (frame::status("warning")) " " a href=(site.link(&["services", name])) { (name) } " fails open: "
                        (open.healthy) " of " (open.total) " instances are healthy, so DNS returns failing ones, too."
                    }
                }
                @for name in cut_off.iter().take(MAX_SHOWN) {
                    li data-key={ "cut off " (name) } {
                        (frame::status("warning")) " Host " a href=(site.link(&["nodes", name])) { (name) }
                        " gossips, but reaches no server. Its log has the server's port and the error."
                    }
                }
                @for host in hosts.iter().take(MAX_SHOWN) {
                    li data-key={ "host " (host.node) } {
                        (frame::status("failed")) " Host " a href=(site.link(&["nodes", &host.node])) { (host.node) }
                        " does not respond."
                    }
                }
                @for server in servers.iter().take(MAX_SHOWN) {
                    li data-key={ "server " (server.name) } {
                        (frame::status("not healthy")) " Server " (server.name) " lags behind the leader, or does not respond."
                    }
                }
                @for (node, reason) in invalid.iter().take(MAX_SHOWN) {
                    li data-key={ "definition " (node) " " (reason) } {
                        (frame::status("warning")) " Host " a href=(site.link(&["nodes", node])) { (node) }
                        " left out an invalid definition: " code { (reason) }
                    }
                }
                @for check in checks.iter().take(MAX_SHOWN) { (failing(site, check, since(check))) }
            }
            @if counts.iter().any(|count| *count > MAX_SHOWN) {
                p { "The first " (MAX_SHOWN) " of each kind are shown." }
            }
        }
    }
}

/// The definitions that agents left out of their files: node and reason, sorted.
fn invalid_definitions<'s>(cx: &RequestContext, state: &'s CatalogState) -> Vec<(&'s str, &'s str)> {
    let reports = state.agent_nodes().filter_map(|entry| entry.check(INVALID_DEFINITIONS));
    let readable = reports.filter(|check| cx.may_read_item(&ItemPermission::check(check)));
    let mut found: Vec<_> =
        readable.flat_map(|check| check.notes.lines().map(move |reason| (check.node.as_str(), reason))).collect();
    found.sort_unstable();
    found
}

/// A failing check of an instance or node.
fn failing(site: &Site<'_>, check: &Check, since: Option<SystemTime>) -> Markup {
    let name = if check.name.is_empty() { &check.id } else { &check.name };
    html! {
        li data-key={ "check " (check.node) " " (check.id) } {
            (frame::status("critical")) " "
            @if !check.service_id.is_empty() {
                a href=(site.link(&["services", &check.service_name])) { (check.service_id) } " on "
            }
            a href=(site.link(&["nodes", &check.node])) { (check.node) } ": " (name)
            @if let Some(since) = since { ", for " (time::since(since, "")) }
            @if !check.output.trim().is_empty() { ": " code { (shortened(&check.output)) } }
        }
    }
}

/// The output in one line, without its middle if it is long.
fn shortened(output: &str) -> String {
    let line: Vec<char> = output.split_whitespace().collect::<Vec<_>>().join(" ").chars().collect();
    if line.len() <= OUTPUT_START + OUTPUT_END {
        return line.into_iter().collect();
    }
    let start = line.iter().take(OUTPUT_START);
    let end = line.iter().skip(line.len() - OUTPUT_END);
    start.chain(&[' ', '…', ' ']).chain(end).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cause_at_the_end_of_an_output_stays() {
        assert_eq!(shortened(" a\n b "), "a b");
        let long = format!("Get \"http://{}\": connect: connection refused", "x".repeat(300));
        let shown = shortened(&long);
        assert!(shown.starts_with("Get \"http://") && shown.ends_with("connect: connection refused"), "{shown}");
        assert_eq!(shown.chars().count(), OUTPUT_START + OUTPUT_END + 3);
    }
}
