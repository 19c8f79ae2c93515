//! Incidents, and the reports on them.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use usher_catalog::{
    CatalogState, ChangeSet, KnownCatalog,
    command::{Command, Registration},
};
use usher_cluster::history::{ChangeOrigin, InstanceTransition};
use usher_http::context::ItemPermission;
use usher_model::{
    Check, NODE_MAINTENANCE_ID, SERF_HEALTH, Service,
    api::{ProblemSeverity, StatusReport, parse_time},
};

use super::{
    InstanceFilter,
    facts::{CallerView, ClusterFacts, HistoryFacts},
    list_instances, report,
    timeline::ServiceTimeline,
};

/// The report on these facts. A scrape must find the same critical problems.
fn find_problems(facts: &ClusterFacts<'_>) -> StatusReport {
    let whole = report::find_problems(facts);
    let critical = whole.problems.iter().filter(|problem| problem.severity == ProblemSeverity::Critical);
    let scraped = report::find_critical(facts).into_iter().map(|(problem, _)| (problem.id, problem.nodes));
    assert_eq!(Vec::from_iter(scraped), Vec::from_iter(critical.map(|it| (it.id.clone(), it.nodes.clone()))));
    whole
}

/// A caller who may read all but the node or service with this name.
struct CallerWithout(&'static str);

impl CallerView for CallerWithout {
    fn may_read(&self, item: ItemPermission<'_>) -> bool {
        item.node != Some(self.0) && item.service != Some(self.0)
    }

    fn is_operator(&self) -> bool {
        true
    }

    fn may_read_agent(&self, node: &str) -> bool {
        node != self.0
    }

    fn has_hidden_items(&self) -> bool {
        self.is_filtered()
    }

    fn is_filtered(&self) -> bool {
        !self.0.is_empty()
    }
}

fn ago(seconds: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(1_000_000 - seconds)
}

#[derive(Default)]
struct IncidentFixture {
    state: CatalogState,
    index: u64,
    /// The oldest first. The id of an instance is the name of its service.
    changes: Vec<InstanceTransition>,
}

impl IncidentFixture {
    /// Registers a check of an instance, or of the node if `service` is empty.
    fn check(&mut self, node: &str, service: &str, id: &str, status: &str, output: &str) {
        let check = Check {
            node: node.into(),
            id: id.into(),
            status: status.into(),
            output: output.into(),
            notes: output.into(),
            service_id: service.into(),
            ..Check::default()
        };
        let service =
            (!service.is_empty()).then(|| Service { id: service.into(), name: service.into(), ..Service::default() });
        let (node, address) = (node.into(), "10.0.0.1".into());
        let registration = Registration { node, address, service, checks: vec![check], ..Registration::default() };
        self.index += 1;
        self.state.apply(self.index, Command::Register(registration), &mut ChangeSet::default()).unwrap();
    }

    fn instance(&mut self, node: &str, service: &str, status: &str, output: &str) {
        self.check(node, service, service, status, output);
    }

    fn change(&mut self, seconds_ago: u64, node: &str, service: &str, [before, after, cause]: [&str; 3]) {
        let [node, id, address, cause] = [node, service, "", cause].map(str::to_owned);
        let [before, after] = [before, after].map(Into::into);
        self.changes.push(InstanceTransition {
            was_answered: false,
            is_answered: false,
            at: ago(seconds_ago),
            node,
            id,
            address,
            port: 0,
            before,
            after,
            cause,
            origin: Default::default(),
        });
    }

    fn facts(&self, hidden: &'static str) -> ClusterFacts<'_> {
        let changes_of = |service: &str| self.changes.iter().rev().filter(|it| it.id == service).cloned().collect();
        ClusterFacts {
            now: ago(0),
            datacenter: "dc1".into(),
            node: "s1".into(),
            state: KnownCatalog::uncorrected(self.state.clone()),
            age: None,
            dns_criteria: Default::default(),
            stable_domain: None,
            members: Vec::new(),
            cut_off: Vec::new(),
            is_held_back: false,
            conditions: Vec::new(),
            raft: None,
            server_error: None,
            history: Some(HistoryFacts { start: ago(3600), changes_of: Box::new(changes_of) }),
            failed_names: std::cell::LazyCell::new(Box::new(Default::default)),
            caller: Box::new(CallerWithout(hidden)),
            dns: None,
        }
    }

    fn problems(&self) -> Vec<String> {
        lines(&find_problems(&self.facts("")))
    }
}

/// Each problem as `severity|summary|cause|seconds`; `>` marks one that began earlier.
fn lines(report: &StatusReport) -> Vec<String> {
    let lines = report.problems.iter().map(|it| {
        let seconds = parse_time(&it.since).map(|since| ago(0).duration_since(since).unwrap().as_secs().to_string());
        let more = if it.began_earlier { ">" } else { "" };
        format!("{}|{}|{}|{more}{}", it.severity.as_str(), it.summary, it.cause, seconds.unwrap_or_default())
    });
    lines.collect()
}

#[test]
fn a_dependency_that_fails_is_one_cause() {
    let mut fixture = IncidentFixture::default();
    for (node, seconds) in [("a", 180), ("b", 170)] {
        for service in ["orders", "payments"] {
            let output = format!(r#"HTTP GET http://{node}/{service}: 503 Oops Output: {{"error":"db refused"}}"#);
            fixture.instance(node, service, "critical", &output);
            fixture.change(seconds, node, service, ["passing", "critical", ""]);
        }
    }
    // A changed tag is no change of health.
    fixture.change(5, "a", "orders", ["critical", "critical", ""]);
    fixture.instance("a", "email", "warning", "slow");
    fixture.instance("a", "web", "passing", "");
    let expected = [
        "critical|orders, payments have no healthy instance||170",
        "critical|4 instances of 2 services|db refused|180",
        "warning|email has no instance that passes||",
        "warning|1 instance of email|slow|>3600",
    ];
    assert_eq!(fixture.problems(), expected);
}

#[test]
fn a_shared_cause_names_no_address_of_one_instance() {
    let mut fixture = IncidentFixture::default();
    fixture.instance("a", "web", "critical", "dial tcp 10.0.0.1:80: no route");
    assert!(fixture.problems()[1].contains("|dial tcp 10.0.0.1:80: no route|"));
    fixture.instance("b", "db", "critical", "dial tcp 10.0.0.1:81: no route");
    assert!(fixture.problems()[1].contains("|dial tcp <own address>: no route|"), "{:?}", fixture.problems());
}

#[test]
fn a_critical_problem_has_every_node_that_takes_a_service_down() {
    let mut fixture = IncidentFixture::default();
    for node in ["a", "b"] {
        fixture.instance(node, "web", "passing", "");
        fixture.check(node, "", "disk", "critical", &format!("disk {node} is full"));
        fixture.check(node, "", "memory", "critical", &format!("swapping on {node}{node}"));
    }
    assert!(fixture.problems().iter().all(|problem| problem.starts_with("critical|")), "{:?}", fixture.problems());
}

#[test]
fn an_expired_lease_is_no_ttl() {
    let mut fixture = IncidentFixture::default();
    fixture.check("a", "web", "lease:web", "critical", "TTL expired");
    assert!(fixture.problems()[1].contains("|its lease was not renewed in time|"), "{:?}", fixture.problems());
}

#[test]
fn failing_open_is_suggested_only_for_failing_checks() {
    let mut fixture = IncidentFixture::default();
    let advice = |fixture: &IncidentFixture| find_problems(&fixture.facts("")).problems[0].advice.clone();
    fixture.instance("a", "web", "passing", "");
    fixture.check("a", "", SERF_HEALTH, "critical", "");
    assert_eq!(advice(&fixture), "");
    fixture.instance("b", "web", "critical", "refused");
    assert!(advice(&fixture).contains("fail-open") && advice(&fixture).contains("primary"));
}

#[test]
fn a_dead_host_hides_its_checks() {
    let mut fixture = IncidentFixture::default();
    fixture.instance("a", "web", "critical", "refused");
    fixture.change(900, "a", "web", ["passing", "critical", "check web"]);
    fixture.instance("b", "web", "passing", "");
    fixture.check("a", "", "disk", "warning", "full");
    fixture.check("a", "", SERF_HEALTH, "critical", "");
    fixture.check("idle", "", "disk", "warning", "full");
    assert_eq!(
        fixture.problems(),
        ["warning|Host a does not respond (1 instance of web)||", "warning|Host idle|full|"]
    );
}

#[test]
fn the_removal_of_a_failed_instance_is_no_loss() {
    let mut fixture = IncidentFixture::default();
    fixture.change(900, "a", "web", ["passing", "critical", "check web"]);
    fixture.change(60, "a", "web", ["critical", "", "deregistered"]);
    assert_eq!(ServiceTimeline::of(&fixture.facts(""), "web").last_loss(), Some(ago(900)));
}

#[test]
fn an_outage_is_not_dated_from_an_earlier_one() {
    let mut fixture = IncidentFixture::default();
    fixture.instance("a", "web", "critical", "refused");
    fixture.change(900, "a", "web", ["passing", "critical", "host"]);
    fixture.change(720, "a", "web", ["critical", "passing", "host"]);
    fixture.instance("b", "db", "passing", "");
    fixture.change(720, "b", "db", ["critical", "passing", "host"]);
    fixture.changes.iter_mut().for_each(|change| change.origin = ChangeOrigin::Host);
    let facts = ClusterFacts { age: Some(Duration::from_secs(60)), ..fixture.facts("") };
    assert_eq!(lines(&find_problems(&facts))[0], "critical|web has no healthy instance||");
    let recovered = fixture.state.stored_service("db").unwrap().instance("b", "db").unwrap();
    assert_eq!(ServiceTimeline::of(&facts, "db").since_by_host(recovered), None);
}

#[test]
fn a_label_that_live_hosts_share_is_a_notice_and_so_is_an_invalid_one() {
    let mut fixture = IncidentFixture::default();
    for (node, name, id, address, label) in [
        ("a", "zk", "z1", "10.1.0.1", None),
        ("b", "zk", "other", "10.1.0.2", Some("Z1")),
        ("c", "zk", "z3", "10.1.0.3", Some("z_3")),
        ("dead", "zk", "z3", "10.1.0.4", None),
        ("a", "external", "main", "10.2.0.1", None),
        ("b", "external", "main", "10.2.0.1", None),
        ("a", "pod", "v4", "10.3.0.1", Some("p0")),
        ("a", "pod", "v6", "fd00::1", Some("p0")),
    ] {
        let meta = label.into_iter().map(|label| ("dns-label".to_owned(), label.to_owned())).collect();
        let service =
            Some(Service { id: id.into(), name: name.into(), address: address.into(), meta, ..Service::default() });
        let registration =
            Registration { node: node.into(), address: "10.0.0.1".into(), service, ..Registration::default() };
        fixture.index += 1;
        fixture.state.apply(fixture.index, Command::Register(registration), &mut ChangeSet::default()).unwrap();
    }
    fixture.check("dead", "", SERF_HEALTH, "critical", "");
    assert_eq!(fixture.problems().len(), 1, "without stable names only the host counts");
    let found =
        lines(&find_problems(&ClusterFacts { stable_domain: Some("instance.consul".into()), ..fixture.facts("") }));
    let [_, shared, invalid] = found.as_slice() else { panic!("{found:?}") };
    assert_eq!(shared, "notice|2 instances of zk share a label|several hosts claim z1.zk.instance.consul|");
    assert!(
        invalid.starts_with("notice|1 instance of zk has an invalid label|dns-label \"z_3\" is ignored"),
        "{invalid}"
    );
}

#[test]
fn maintenance_is_no_problem() {
    let mut fixture = IncidentFixture::default();
    fixture.instance("a", "web", "critical", "refused");
    fixture.instance("b", "web", "passing", "");
    fixture.check("a", "", NODE_MAINTENANCE_ID, "critical", "new disk");
    let report = find_problems(&fixture.facts(""));
    assert_eq!(lines(&report), ["notice|1 instance of web is in maintenance|new disk|>3600"]);
    assert!(report.healthy);
}

#[test]
fn an_instance_flaps_after_three_recent_failures() {
    for (failures, flaps) in
        [(&[90, 60, 30][..], true), (&[60, 30], false), (&[700, 60, 30], false), (&[400, 300, 200], false)]
    {
        let mut fixture = IncidentFixture::default();
        fixture.instance("a", "search", "passing", "");
        for seconds in failures {
            fixture.change(*seconds, "a", "search", ["passing", "critical", "timeout"]);
            fixture.change(seconds - 5, "a", "search", ["critical", "passing", ""]);
        }
        let expected =
            flaps.then_some("warning|1 instance of search is flapping, with 3 failures in 10 min|timeout|90");
        assert_eq!(fixture.problems(), expected.as_slice(), "{failures:?}");
    }
}

#[test]
fn nothing_is_said_of_what_the_caller_may_not_read() {
    let mut fixture = IncidentFixture::default();
    fixture.instance("a", "secret", "critical", "secret output");
    fixture.instance("secret", "web", "critical", "secret output");
    fixture.check("secret", "", "disk", "critical", "secret output");
    fixture.instance("a", "web", "passing", "");
    let mut facts = fixture.facts("secret");
    facts.cut_off = vec!["secret".into()];
    let report = find_problems(&facts);
    assert_eq!((lines(&report), report.instances.total(), report.hosts.total()), (vec![], 1, 0));
    let failing = InstanceFilter { only_failing: true, ..InstanceFilter::default() };
    assert_eq!(list_instances(&facts, failing).instances, []);
    assert_eq!(list_instances(&fixture.facts(""), failing).instances.len(), 2);
}

#[test]
fn a_report_is_bounded() {
    let mut fixture = IncidentFixture::default();
    for number in 0..300 {
        let output = if number < 100 { "common".to_owned() } else { format!("e{number} {}", "x".repeat(4_000)) };
        fixture.instance(&format!("n{number}"), &format!("s{number}"), "critical", &output);
    }
    let report = find_problems(&fixture.facts(""));
    assert_eq!((report.problems.len(), report.omitted), (11, 191));
    let largest = &report.problems[1];
    assert_eq!((largest.cause.as_str(), largest.instance_count, largest.instances.len()), ("common", 100, 20));
    assert!(serde_json::to_string(&report).unwrap().len() < 12_000);
}

#[test]
fn a_failure_is_critical_only_if_its_service_is_down() {
    let mut fixture = IncidentFixture::default();
    fixture.instance("a", "db", "passing", "");
    fixture.instance("b", "db", "critical", "standby");
    fixture.check("idle", "", SERF_HEALTH, "critical", "");
    assert_eq!(fixture.problems(), ["warning|Host idle does not respond||", "warning|1 instance of db|standby|>3600"]);
    fixture.check("a", "", SERF_HEALTH, "critical", "");
    let expected = [
        "critical|db has no healthy instance||>3600",
        "critical|Host a does not respond (1 instance of db)||",
        "critical|1 instance of db|standby|>3600",
        "warning|Host idle does not respond||",
    ];
    assert_eq!(fixture.problems(), expected);
}
