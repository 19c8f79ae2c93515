//! The text of `usher status`. Pure.

use usher_model::api::{
    HealthCounts, ProblemKind, ProblemSeverity, ProblemView, StatusReport, StatusSource, parse_time,
};
use usher_syntax::counted;
use usher_syntax::one_line;

use crate::output::{
    fitted_table::labelled,
    style::{StyledText, TextStyle},
};

/// Width of the first column, which has labels and severities.
const LABEL_WIDTH: usize = 10;
/// Problems shown of each kind and severity.
const MAX_OF_KIND: usize = 4;
/// Names shown of the services and of the nodes of a problem.
const MAX_NAMES: usize = 4;

/// The summary, then the problems. Sentences are broken to fit a `width`; commands are not.
pub(super) fn render(report: &StatusReport, width: Option<usize>) -> StyledText {
    let mut lines = vec![headline(report)];
    lines.extend(servers(report).map(|text| label("Servers") + text));
    lines.push(label("Hosts") + counts(&report.hosts, ["alive", "cut off", "failed"]));
    lines.push(label("Services") + counts(&report.services, ["passing", "degraded", "down"]));
    lines.push(label("Instances") + counts(&report.instances, ["passing", "warning", "critical"]));
    lines.extend(
        describe_source(&report.source).iter().map(|note| labelled(label("Note"), TextStyle::Plain, note, width)),
    );
    if !report.problems.is_empty() {
        lines.push("".into());
    }
    let mut omitted = report.omitted;
    for problems in report.problems.chunk_by(|one, other| (one.kind, one.severity) == (other.kind, other.severity)) {
        omitted += problems.len().saturating_sub(MAX_OF_KIND);
        let mut previous: Option<&ProblemView> = None;
        for problem in problems.iter().take(MAX_OF_KIND) {
            lines.push(problem_line(problem, &report.source, width));
            lines.extend(affected(problem).map(|text| labelled(label(""), TextStyle::Faint, &text, width)));
            // The others of a kind would repeat it with another name. Each condition of agents is a kind of its own.
            let is_new =
                |other: &ProblemView| other.kind == ProblemKind::AgentCondition && other.advice != problem.advice;
            if previous.replace(problem).is_none_or(is_new) {
                lines.extend(next_steps(problem, width));
            }
        }
    }
    if omitted > 0 {
        let command = TextStyle::Strong.paint("$ usher services list -failing");
        lines.push(label("") + format!("{} not shown: ", counted(omitted, "more problem")) + command);
    }
    if report.healthy {
        // A name that is mistyped, or whose last instance is deregistered, is not in the catalog.
        lines.push(
            StyledText::from("\nIf a name does not resolve: ") + TextStyle::Strong.paint("usher dns explain NAME"),
        );
    }
    StyledText::from_lines(lines)
}

/// The parts of a report whose change triggers new output: not its times, outputs or numbers of failures.
pub(super) fn essence(report: &StatusReport) -> String {
    let problems: Vec<_> =
        report.problems.iter().map(|it| (&it.id, &it.services, &it.nodes, it.instance_count)).collect();
    format!("{:?}", (&report.leader, report.living_voters, &report.hosts, problems, report.omitted))
}

/// Sentences on the limits of the data; none if it is whole and current.
pub fn describe_source(source: &StatusSource) -> Vec<String> {
    let agent = if source.node.is_empty() { "the agent".to_owned() } else { one_line(&source.node) };
    let notes = [
        (!source.complete).then(|| format!("This covers only the part of the catalog that {agent} has cached.")),
        source.age_seconds.map(|age| format!("The catalog of {agent} was last current {} ago.", duration(age))),
        source.filtered.then(|| "Results are filtered by the token's permissions.".to_owned()),
    ];
    notes.into_iter().flatten().collect()
}

/// The time from `since` to a report, by the clock of its agent; `None` if there is no such time.
pub fn time_since(since: &str, source: &StatusSource) -> Option<String> {
    let passed = parse_time(&source.time)?.duration_since(parse_time(since)?).unwrap_or_default();
    Some(duration(passed.as_secs()))
}

fn duration(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3_600 => format!("{} min", seconds / 60),
        3_600..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

fn label(text: &str) -> StyledText {
    format!("{text:LABEL_WIDTH$}").into()
}

fn headline(report: &StatusReport) -> StyledText {
    let problems = report.problems.iter().filter(|problem| problem.severity != ProblemSeverity::Notice).count();
    let more = if report.omitted > 0 { "more than " } else { "" };
    let verdict = match report.problems.first().filter(|_| !report.healthy) {
        Some(worst) => style_of(worst.severity).paint(format!("{more}{}", counted(problems, "problem"))),
        None => TextStyle::Good.paint("all is well"),
    };
    TextStyle::Strong.paint(one_line(&report.source.datacenter)) + ": " + verdict
}

fn style_of(severity: ProblemSeverity) -> TextStyle {
    match severity {
        ProblemSeverity::Critical => TextStyle::Bad,
        ProblemSeverity::Warning => TextStyle::Warning,
        ProblemSeverity::Notice => TextStyle::Faint,
    }
}

/// Leader and quorum; `None` if the report knows of no voter.
fn servers(report: &StatusReport) -> Option<StyledText> {
    let voters = Some(report.voters).filter(|voters| *voters > 0)?;
    let leader = match report.leader.as_str() {
        "" => TextStyle::Bad.paint("no leader"),
        name => format!("leader {}", one_line(name)).into(),
    };
    let all = counted(voters, "voter");
    Some(match report.living_voters.filter(|_| voters > 1) {
        Some(living) => leader + format!(", {living} of {all} alive, {} needed", voters / 2 + 1),
        None => leader + format!(", {all}"),
    })
}

/// The number of those that are well, and the others if there are any.
fn counts(counts: &HealthCounts, [good, warning, bad]: [&str; 3]) -> StyledText {
    let mut text = StyledText::from(format!("{} {good}", counts.passing));
    for (count, word, style) in [(counts.warning, warning, TextStyle::Warning), (counts.critical, bad, TextStyle::Bad)]
    {
        if count > 0 {
            text = text + ", " + style.paint(format!("{count} {word}"));
        }
    }
    text
}

fn problem_line(problem: &ProblemView, source: &StatusSource, width: Option<usize>) -> StyledText {
    let cause = if problem.cause.is_empty() { String::new() } else { format!(": {}", problem.cause) };
    let more = if problem.began_earlier { "more than " } else { "" };
    let time = time_since(&problem.since, source).map_or_default(|time| format!(", for {more}{time}"));
    let severity = style_of(problem.severity).paint(format!("{:LABEL_WIDTH$}", problem.severity.as_str()));
    labelled(severity, TextStyle::Plain, &one_line(&format!("{}{cause}{time}", problem.summary)), width)
}

/// The services and nodes of a problem whose summary only counts its instances.
fn affected(problem: &ProblemView) -> Option<String> {
    let names = |names: &[String], count: usize| {
        let shown: Vec<String> = names.iter().take(MAX_NAMES).map(|name| one_line(name)).collect();
        let others = count.saturating_sub(shown.len());
        if others == 0 { shown.join(", ") } else { format!("{} and {others} more", shown.join(", ")) }
    };
    let is_counted = matches!(
        problem.kind,
        ProblemKind::FailingChecks | ProblemKind::Flapping | ProblemKind::Maintenance | ProblemKind::Draining
    );
    (is_counted && problem.instance_count > 0).then(|| {
        format!("{} on {}", names(&problem.services, problem.service_count), names(&problem.nodes, problem.node_count))
    })
}

fn next_steps(problem: &ProblemView, width: Option<usize>) -> impl Iterator<Item = StyledText> {
    let advice = one_line(&problem.advice);
    let advice = (!advice.is_empty()).then(|| labelled(label(""), TextStyle::Plain, &advice, width));
    let commands = problem.commands.iter();
    let commands = commands.map(|command| label("") + TextStyle::Strong.paint(format!("$ {}", one_line(command))));
    advice.into_iter().chain(commands)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_condition_has_its_advice_once() {
        let problem = |advice: &str| ProblemView {
            kind: ProblemKind::AgentCondition,
            advice: advice.into(),
            ..ProblemView::default()
        };
        let problems = ["Check the disks.", "Check the disks.", "Accept the name."].map(problem).into();
        let text = render(&StatusReport { problems, ..StatusReport::default() }, None).to_string();
        assert_eq!(
            ["Check the disks.", "Accept the name."].map(|advice| text.matches(advice).count()),
            [1, 1],
            "{text}"
        );
    }

    #[test]
    fn many_problems_of_one_kind_fit_a_screen() {
        let problem = ProblemView {
            kind: ProblemKind::FailingChecks,
            summary: "9 instances of web".into(),
            cause: "refused".into(),
            since: "2026-01-02T03:00:00Z".into(),
            began_earlier: true,
            services: vec!["web".into()],
            service_count: 1,
            nodes: vec!["a\ncritical".into()],
            node_count: 9,
            instance_count: 9,
            commands: vec!["usher services list web".into()],
            ..ProblemView::default()
        };
        let source = StatusSource { time: "2026-01-02T03:03:10Z".into(), complete: true, ..StatusSource::default() };
        let report = StatusReport { source, problems: vec![problem; 10], omitted: 90, ..StatusReport::default() };
        let text = render(&report, None).to_string();
        let first = "warning   9 instances of web: refused, for more than 3 min\n          \
                     web on a critical and 8 more\n          $ usher services list web\n";
        assert!(text.contains(first) && text.contains("96 more problems not shown"), "{text}");
        assert!(text.lines().count() < 24, "{text}");
        let narrow = render(&report, Some(44)).to_string();
        assert!(narrow.contains("warning   9 instances of web: refused, for\n          more than 3 min\n"), "{narrow}");
    }
}
