//! The problems of a [`StatusReport`], each in one line that unfolds to what it affects and what to do.

use maud::{Html, html};
use usher_model::api::{ProblemKind, ProblemSeverity, ProblemView, StatusReport, StatusVerdict, parse_time};
use usher_syntax::counted;

use super::{frame::Site, time, widgets};

/// Problems that are seen at once. The others are folded.
const MAX_UNFOLDED: usize = 8;

/// Renders a card with the verdict and the problems.
pub(super) fn card(site: &Site<'_>, report: &StatusReport) -> Html {
    let (first, rest) = report.problems.split_at(report.problems.len().min(MAX_UNFOLDED));
    let count = |severity| report.problems.iter().filter(|it| it.severity == severity).count();
    let critical = count(ProblemSeverity::Critical);
    let warning = count(ProblemSeverity::Warning);
    let state = match (critical, warning) {
        (1.., _) => "critical",
        (0, 1..) => "warning",
        (0, 0) if report.verdict == StatusVerdict::Unknown => "unknown",
        (0, 0) => "passing",
    };
    html! {
        section class={ "card problems " (state) } data-key="problems" {
            div.head {
                @if report.healthy {
                    h2 { (widgets::marked(state, "No problems")) }
                    @if report.source.filtered { span.quiet { "in what this token may read" } }
                } @else if report.verdict == StatusVerdict::Unknown {
                    h2 { (widgets::marked(state, "Status unknown")) }
                    span.quiet { "it needs a token with node:read and service:read" }
                } @else {
                    h2 { (widgets::marked(state, &counted(critical + warning + report.omitted, "problem"))) }
                    span.quiet.extra { "grouped by cause, as in " code { "usher status" } }
                }
            }
            @for problem in first { (row(site, problem)) }
            @if !rest.is_empty() {
                details.more {
                    summary { (rest.len() + report.omitted) " more" }
                    @for problem in rest { (row(site, problem)) }
                    (widgets::cut_notice(rest.len(), rest.len() + report.omitted))
                }
            }
        }
    }
}

pub(super) fn row(site: &Site<'_>, problem: &ProblemView) -> Html {
    let state = match (problem.kind, problem.severity) {
        (ProblemKind::FailedHosts, _) => "failed",
        (ProblemKind::Maintenance, _) => "maintenance",
        (ProblemKind::Draining, _) => "draining",
        (_, severity) => severity.as_str(),
    };
    let links = |section: &str, names: &[String], all: usize| {
        html! {
            @for name in names { a href=(site.link(&[section, name])) { (name) } " " }
            @if all > names.len() { span.quiet { "and " (all - names.len()) " more" } }
        }
    };
    html! {
        details.row.problem data-key=(problem.id) {
            summary {
                (widgets::status(state)) " "
                span.reason { b { (problem.summary) } @if !problem.cause.is_empty() { ": " (problem.cause) } } " "
                @if let Some(since) = parse_time(&problem.since) {
                    @let is_young = since.elapsed().unwrap_or_default().as_secs() < 60;
                    // A lower limit of less than a minute says nothing.
                    @if !(problem.began_earlier && is_young) {
                        span.since.quiet { "for " @if problem.began_earlier { "more than " } (time::since(since, "")) }
                    }
                }
            }
            div.body {
                dl {
                    @if problem.service_count > 0 {
                        dt { "Services" } dd.links { (links("services", &problem.services, problem.service_count)) }
                    }
                    @if problem.node_count > 0 { dt { "Nodes" } dd.links { (links("nodes", &problem.nodes, problem.node_count)) } }
                    @if !problem.advice.is_empty() || !problem.commands.is_empty() {
                        dt { "Next" }
                        dd { (problem.advice) @for command in &problem.commands { div { code.command { (command) } } } }
                    }
                }
            }
        }
    }
}
