//! Reports from statistics to sums, as time passes and in large clusters.

use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use usher_model::api::{
    ClientStats, FailureStreak, MINUTES, NameStats, NameStatsView,
    QueryOutcome::{self, Answered, Failed, Missing},
    QueryStats,
};

use super::*;

fn minute(number: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(60 * (1_000 + number))
}

/// A name of the service in its last label, with queries of one client in the minute `at`.
fn queried(name: &str, queries: u32, outcome: QueryOutcome, at: SystemTime) -> NameStats {
    let failed = if outcome == Answered { 0 } else { queries };
    let newest = |count| std::array::from_fn(|slot| if slot == MINUTES - 1 { count } else { 0 });
    let client = ClientStats {
        address: [127, 0, 0, 1].into(),
        queries: queries.into(),
        failed: failed.into(),
        last: at,
        last_failed: (failed > 0).then_some(at),
    };
    NameStats {
        name: name.to_owned(),
        service: name.rsplit('.').next().unwrap().to_owned(),
        queries: queries.into(),
        minutes: newest(queries),
        failed_minutes: newest(failed),
        last: at,
        last_outcome: outcome,
        failures: FailureStreak {
            attempts: failed,
            seconds: failed.saturating_sub(1) * FailureStreak::ATTEMPT_SECONDS,
        },
        clients: vec![client],
    }
}

fn report_of(names: &[(&str, u32, QueryOutcome)], at: SystemTime) -> QueryReport {
    let names = names.iter().map(|(name, queries, outcome)| queried(name, *queries, *outcome, at)).collect();
    QueryReport::new(QueryStats { names, missing: Vec::new() }, at)
}

fn insert(table: &QueryReportTable, node: &str, names: &[(&str, u32, QueryOutcome)], at: SystemTime) {
    table.insert(NodeReport::new(node.to_owned(), &report_of(names, at), at));
}

fn summary(table: &QueryReportTable, now: SystemTime) -> QuerySummary<'static> {
    QuerySummary {
        reports: table.reports_at(now),
        expected_nodes: Some(vec!["a".into(), "B".into(), "c".into()]),
        agents: 3,
        may_read_service: Box::new(|service| service != "secret"),
        may_read_node: Box::new(|node| node != "hidden"),
        may_read_agent: Box::new(|node| node == "a"),
        now,
    }
}

fn totals(names: &[NameStatsView]) -> Vec<(&str, u64, u64, usize)> {
    names.iter().map(|it| (it.name.as_str(), it.questions, it.failed, it.clients)).collect()
}

#[test]
fn the_newest_reports_add_up_and_failing_names_come_first() {
    let table = QueryReportTable::default();
    insert(&table, "a", &[("web", 99, Answered)], minute(0));
    insert(&table, "A", &[("web", 9, Answered), ("pay", 1, Answered), ("secret", 5, Answered)], minute(0));
    insert(
        &table,
        "b",
        &[("web", 4, Missing), ("pay", 2, Failed), ("v2.pay", 3, Answered), ("wbe", 1, Missing)],
        minute(0),
    );
    insert(&table, "gone", &[("web", 1, Answered)], minute(1));
    let summary = summary(&table, minute(1));
    let top = summary.top_names(2);
    assert_eq!(totals(&top.names), [("pay", 3, 2, 2), ("web", 14, 4, 3)]);
    assert_eq!(totals(&top.missing), [("wbe", 1, 1, 1)]);
    assert_eq!(top.coverage.describe(), "Counted at 3 nodes in the last hour. No current report from c.");

    let pay = summary.clients_of(QuerySubject::Service("Pay"));
    let clients: Vec<_> = pay.askers.iter().map(|it| (it.node.as_str(), it.questions, it.failed)).collect();
    assert_eq!(clients, [("b", 5, 2), ("A", 1, 0)]);
    assert_eq!((pay.names, pay.minutes[58], pay.failed_minutes[58]), (vec!["pay".into(), "v2.pay".into()], 6, 2));
    assert_eq!(summary.clients_of(QuerySubject::Name("v2.pay")).questions, 3);
    assert_eq!(summary.clients_of(QuerySubject::Name("secret")).questions, 0);
    assert_eq!(summary.minutes_by_service()[&"Web".into()][58..], [13, 1]);
}

#[test]
fn the_processes_of_a_node_add_up() {
    let table = QueryReportTable::default();
    for (node, process, queries, at) in
        [("a", 7, 2, 0), ("a", 5, 0, 1), ("a", 3, 1, 2), ("a", 3, 4, 3), ("own", 1, 8, 3)]
    {
        let names = Vec::from_iter((queries > 0).then_some(("web", queries, Answered)));
        table.insert(NodeReport::new(node.into(), &report_of(&names, minute(at)).of_process(process), minute(at)));
    }
    let web = summary(&table, minute(3)).clients_of(QuerySubject::Name("web"));
    assert_eq!((web.questions, web.clients, web.coverage.nodes, table.reports_at(minute(3)).len()), (14, 2, 2, 3));
}

#[test]
fn a_service_needs_no_permission_for_agents_and_its_clients_need_that_for_their_node() {
    let table = QueryReportTable::default();
    for node in ["a", "b", "hidden"] {
        insert(&table, node, &[("web", 1, Answered), ("n1.node.", 1, Answered)], minute(0));
    }
    assert_eq!(totals(&summary(&table, minute(0)).top_names(9).names), [("web", 3, 0, 2), ("n1.node.", 1, 0, 1)]);
}

#[test]
fn the_report_of_a_host_that_is_gone_ends_after_an_hour() {
    let table = QueryReportTable::default();
    insert(&table, "a", &[("web", 2, Failed)], minute(0));
    let web = summary(&table, minute(59)).clients_of(QuerySubject::Name("web"));
    assert_eq!((web.minutes[0], web.failed, web.clients, web.coverage.silent.len()), (2, 2, 1, 3));
    let web = summary(&table, minute(60)).clients_of(QuerySubject::Name("web"));
    assert_eq!((web.questions, web.clients, web.coverage.nodes), (0, 0, 0));
}

#[test]
fn the_clock_of_the_reporting_host_does_not_matter() {
    let table = QueryReportTable::default();
    table.insert(NodeReport::new("a".into(), &report_of(&[("web", 2, Answered)], minute(500)), minute(0)));
    let top = summary(&table, minute(0)).top_names(1);
    assert_eq!(top.names[0].last, usher_model::api::format_time(minute(0)));
}

#[test]
fn a_delayed_report_keeps_its_times() {
    let table = QueryReportTable::default();
    let report = report_of(&[("web", 2, Answered)], minute(0)).delayed_by(Duration::from_mins(10));
    table.insert(NodeReport::new("a".into(), &report, minute(10)));
    assert_eq!(summary(&table, minute(10)).top_names(1).names[0].last, usher_model::api::format_time(minute(0)));
}

#[test]
fn a_large_cluster_reports_its_frequent_names_less_often() {
    let names: Vec<String> = (0..1_000).map(|number| format!("service-{number}")).collect();
    let names: Vec<_> = names.iter().zip(1..).map(|(name, queries)| (name.as_str(), queries, Answered)).collect();
    let report = report_of(&names, minute(0));
    assert!(!report.clone().limited_to(limits::report_bytes(10)).is_partial);
    let limited = report.limited_to(limits::report_bytes(5_000));
    assert!(limited.is_partial && limited.bytes() <= limits::report_bytes(5_000));
    assert_eq!(limited.names[0].name, "service-999");
    for (agents, bytes, seconds) in [(3, 1_000, 5), (200, 200_000, 38), (5_000, 10_000, 100)] {
        assert_eq!(limits::interval(agents, bytes).as_secs(), seconds, "{agents}");
    }
}

#[test]
fn a_name_with_a_line_break_is_left_out() {
    let report = report_of(&[("web", 1, Answered), ("web\nforged", 1, Answered)], minute(0));
    assert_eq!(report.without_invalid_names(), report_of(&[("web", 1, Answered)], minute(0)));
}

#[test]
fn a_full_table_drops_the_oldest_reports() {
    let (table, long) = (QueryReportTable::default(), "x".repeat(limits::MAX_TABLE_BYTES / 10));
    for number in 0..6 {
        insert(&table, &number.to_string(), &[(&long, 1, Answered)], minute(number));
    }
    let reports = table.reports_at(minute(6));
    assert_eq!(reports.iter().map(|report| report.node()).collect::<Vec<_>>(), ["2", "3", "4", "5"]);
}

#[test]
fn a_failed_name_has_lost_its_instances_only_if_some_node_has_answered_it() {
    let table = QueryReportTable::default();
    insert(&table, "a", &[("lost.db", 2, Answered)], minute(0));
    insert(&table, "b", &[("lost.db", 3, QueryOutcome::Failed), ("typo.db", 3, QueryOutcome::Failed)], minute(0));
    let failed = failed_names(&table.reports_at(minute(1)), minute(0));
    let names: Vec<_> = failed.values().flatten().map(|name| (name.text.as_str(), name.was_answered)).collect();
    assert_eq!(names, [("lost.db", true), ("typo.db", false)]);
}

/// Whether a name is in use, given at each node its attempts, their seconds, and the seconds since the last.
fn is_in_use(nodes: &[(u32, u32, u64)]) -> bool {
    let now = minute(60);
    let report = |&(attempts, seconds, silence): &(u32, u32, u64)| {
        let failures = FailureStreak { attempts, seconds };
        let name = NameStats { failures, ..queried("db", attempts, Missing, now - Duration::from_secs(silence)) };
        Arc::new(NodeReport::own("node", QueryStats { names: Vec::new(), missing: vec![name] }, now))
    };
    !failed_names(&nodes.iter().map(report).collect::<Vec<_>>(), minute(55)).is_empty()
}

#[test]
fn a_name_is_in_use_only_while_clients_keep_asking() {
    for (who, nodes, expected) in [
        ("one command", &[(1, 2, 0)][..], false),
        ("two commands", &[(2, 200, 0)], false),
        ("one command at each agent", &[(1, 0, 3), (1, 0, 2), (1, 0, 1), (1, 0, 0)], false),
        ("three commands, a minute ago", &[(3, 40, 60)], false),
        ("a busy client", &[(3, 10, 0)], true),
        ("a client with a cache", &[(3, 60, 29)], true),
        ("clients that ask once each", &[(1, 0, 40), (1, 0, 20), (1, 0, 5)], true),
        ("a client that has moved to another agent", &[(2, 5, 100), (1, 0, 30)], true),
        ("a client that has stopped", &[(300, 1500, 301)], false),
        ("one command after it", &[(300, 1500, 301), (1, 0, 0)], false),
    ] {
        assert_eq!(is_in_use(nodes), expected, "{who}");
    }
}

#[test]
fn without_a_reported_streak_each_minute_with_failures_is_an_attempt() {
    for (failed_minutes, expected) in [(vec![9], false), (vec![1, 1, 0, 1], false), (vec![0, 1, 1, 1], true)] {
        let mut report = report_of(&[("db", 1, Missing)], minute(5));
        (report.names[0].failures, report.names[0].failed_minutes) = (None, failed_minutes);
        let reports = [Arc::new(NodeReport::new("old".to_owned(), &report, minute(5)))];
        assert_eq!(!failed_names(&reports, minute(0)).is_empty(), expected, "{report:?}");
    }
}
