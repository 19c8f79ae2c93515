//! Checks from the report or run to the catalog. A catalog that applies commands at once takes the place of consensus.
//! Most tests run in virtual time; those that need answers from sockets do not.

use std::path::Path;

use usher_model::ServiceDefinition;
use usher_platform::tasks::TaskSet;
use usher_probe::ProbeOptions;
use usher_tests::size::small_or_full;

use super::*;
use crate::{self as local, RegistrationSource, node::OwnNode, tests::FakeConsensus, validate::ScriptPolicy};

struct Host {
    local: Arc<LocalRegistry>,
    health: HealthChecks,
    consensus: Arc<FakeConsensus>,
    tasks: TaskSet,
    stop: CancellationToken,
}

impl Host {
    async fn start(data_dir: Option<&Path>, consensus: &Arc<FakeConsensus>, options: Options) -> Self {
        let (tasks, stop) = (TaskSet::default(), CancellationToken::new());
        let node = OwnNode { name: "n1".into(), address: "10.0.0.1".to_owned(), ..OwnNode::default() };
        let data_dir = data_dir.map(Path::to_owned);
        let scripts = ScriptPolicy { from_config: true, from_api: true };
        let update_interval = options.update_interval;
        let local_options = local::Options {
            node,
            server: true,
            scripts,
            data_dir: data_dir.clone(),
            update_interval,
            acl_resolver: Arc::default(),
            source: None,
            conditions: Default::default(),
        };
        let catalog = consensus.catalog().clone();
        let local =
            LocalRegistry::start(local_options, catalog, consensus.clone(), &tasks, stop.clone()).await.unwrap();
        let restart_grace = Duration::from_secs(20);
        let storage = data_dir.map(|data_dir| ResultStorage { data_dir, restart_grace, boot_id: String::new() });
        let health = HealthChecks::start(local.clone(), options, storage, &tasks, stop.clone()).await;
        health.allow_runs();
        tasks.spawn(local::run_check_sync(local.clone(), stop.clone()));
        Self { local, health, consensus: consensus.clone(), tasks, stop }
    }

    async fn new() -> Self {
        Self::start(None, &Arc::default(), Options::default()).await
    }

    async fn stop(self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }

    async fn register(&self, id: &str, checks: Vec<CheckSpec>) {
        let definition =
            ServiceDefinition { id: id.into(), name: "web".into(), checks, ..ServiceDefinition::default() };
        let pending = self.local.register_service(definition, RegistrationSource::Api, false).await.unwrap();
        self.health.renew_ttls(pending.checks()).await;
        pending.push_to_catalog().await.unwrap();
    }

    async fn report(&self, id: &str, status: HealthStatus, output: &str) {
        self.health.report(id, status, output.to_owned()).await.unwrap();
    }

    /// Status and output of a check on this agent.
    fn shown(&self, id: &str) -> String {
        self.local.state().checks.get(id).map_or_else(|| "gone".to_owned(), |check| describe(check))
    }

    /// Status and output of a check in the catalog.
    fn in_catalog(&self, id: &str) -> String {
        let state = self.consensus.catalog().state();
        let check = state.stored_node("n1").and_then(|entry| entry.check(id).cloned());
        check.map_or_else(|| "gone".to_owned(), |check| describe(&check))
    }

    async fn until_in_catalog(&self, id: &str, expected: &str) {
        until(|| self.in_catalog(id) == expected).await;
    }
}

fn describe(check: &usher_model::Check) -> String {
    format!("{} {}", check.status.as_str(), check.output).trim_end().to_owned()
}

/// Polls a condition. In virtual time the pauses cost nothing.
async fn until(condition: impl Fn() -> bool) {
    let polled = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), polled).await.expect("it never came to that");
}

fn ttl(id: &str, seconds: u64) -> CheckSpec {
    CheckSpec { id: id.into(), name: id.to_owned(), ttl: Some(Duration::from_secs(seconds)), ..CheckSpec::default() }
}

fn after(seconds: u64) -> tokio::time::Sleep {
    tokio::time::sleep(Duration::from_secs(seconds))
}

#[tokio::test(start_paused = true)]
async fn a_report_counts_until_its_time_has_passed() {
    let host = Host::new().await;
    host.register("a", vec![ttl("c", 10)]).await;
    host.report("C", HealthStatus::Passing, "fine").await;
    assert_eq!(host.shown("c"), "passing fine");
    host.until_in_catalog("c", "passing fine").await;
    after(9).await;
    host.report("c", HealthStatus::Passing, "fine").await;
    after(9).await;
    assert_eq!(host.shown("c"), "passing fine");
    after(2).await;
    let expired = "critical TTL expired (last output before timeout follows): fine";
    assert_eq!(host.shown("c"), expired);
    host.until_in_catalog("c", expired).await;
    host.report("c", HealthStatus::Warning, "back").await;
    host.until_in_catalog("c", "warning back").await;
    host.stop().await;
}

#[tokio::test(start_paused = true)]
async fn only_checks_with_a_ttl_take_reports() {
    let host = Host::new().await;
    host.local.set_maintenance(None, true, "", "").await.unwrap();
    for id in ["nosuch", "_node_maintenance"] {
        let refused = host.health.report(id, HealthStatus::Passing, String::new()).await.unwrap_err();
        assert_eq!(refused.to_string(), format!("CheckID \"{id}\" does not have associated TTL"));
    }
    let health = host.health.clone();
    host.register("a", vec![ttl("c", 10)]).await;
    host.stop().await;
    assert_eq!(health.report("c", HealthStatus::Passing, String::new()).await, Err(ReportError::Stopped));
}

#[tokio::test(start_paused = true)]
async fn renewals_that_say_nothing_new_cost_no_write_and_no_command() {
    let host = Host::new().await;
    let ids: Vec<String> = (0..small_or_full(500, 10_000)).map(|n| format!("c{n}")).collect();
    for (n, service_checks) in ids.chunks(50).enumerate() {
        host.register(&format!("s{n}"), service_checks.iter().map(|id| ttl(id, 30)).collect()).await;
    }
    let first = ids.iter().map(|id| host.health.report(id, HealthStatus::Passing, "fine".to_owned()));
    futures_util::future::try_join_all(first).await.unwrap();
    until(|| ids.iter().all(|id| host.in_catalog(id) == "passing fine")).await;
    let (table, writes) = (host.local.registrations(), host.consensus.writes());
    for _ in 0..4 {
        after(10).await;
        for id in &ids {
            host.report(id, HealthStatus::Passing, "fine").await;
        }
    }
    assert!(Arc::ptr_eq(&table, &host.local.registrations()), "the writer had nothing to do");
    assert_eq!(host.consensus.writes(), writes);
    host.stop().await;
}

#[tokio::test(start_paused = true)]
async fn many_results_are_one_command() {
    let host = Host::new().await;
    let ids: Vec<String> = (0..200).map(|n| format!("c{n}")).collect();
    host.register("a", ids.iter().map(|id| ttl(id, 30)).collect()).await;
    host.register("b", vec![ttl("other", 30)]).await;
    let writes = host.consensus.writes();
    let reports = ids.iter().map(|id| host.health.report(id, HealthStatus::Passing, String::new()));
    futures_util::future::try_join_all(reports).await.unwrap();
    until(|| ids.iter().all(|id| host.in_catalog(id) == "passing")).await;
    assert!(host.consensus.writes() - writes <= 4, "{}", host.consensus.writes() - writes);
    host.stop().await;
}

#[tokio::test(start_paused = true)]
async fn pauses_of_the_process_extend_ttls() {
    let host = Host::new().await;
    host.register("a", vec![ttl("c", 10)]).await;
    host.report("c", HealthStatus::Passing, "").await;
    after(5).await;
    // The clock advances, and no task runs.
    tokio::time::advance(Duration::from_secs(60)).await;
    after(3).await;
    assert_eq!(host.shown("c"), "passing");
    after(8).await;
    assert_eq!(host.shown("c"), "critical TTL expired");
    host.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_run_that_failed_during_a_pause_is_repeated() {
    let host = Host::new().await;
    // Accepts connections and never answers.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = CheckSpec {
        id: "h".into(),
        name: "h".to_owned(),
        http: format!("http://{}/", listener.local_addr().unwrap()),
        interval: Some(Duration::from_secs(1000)),
        timeout: Some(Duration::from_secs(10)),
        status: Some(HealthStatus::Passing),
        ..CheckSpec::default()
    };
    host.register("a", vec![silent]).await;
    after(1).await;
    tokio::time::advance(Duration::from_secs(60)).await;
    after(5).await;
    assert_eq!(host.shown("h"), "passing");
    after(6).await;
    assert!(host.shown("h").starts_with("critical"), "{}", host.shown("h"));
    host.stop().await;
}

#[tokio::test(start_paused = true)]
async fn without_a_leader_reports_reach_the_catalog_later() {
    let host = Host::new().await;
    host.register("a", vec![ttl("c", 100), ttl("d", 100)]).await;
    host.consensus.set_leaderless(true);
    host.report("c", HealthStatus::Passing, "one").await;
    host.report("d", HealthStatus::Passing, "once").await;
    assert_eq!(host.shown("c"), "passing one");
    after(20).await;
    host.report("c", HealthStatus::Warning, "two").await;
    assert_eq!((host.shown("c").as_str(), host.in_catalog("c").as_str()), ("warning two", "critical"));
    host.consensus.set_leaderless(false);
    host.until_in_catalog("c", "warning two").await;
    host.until_in_catalog("d", "passing once").await;
    host.stop().await;
}

#[tokio::test(start_paused = true)]
async fn results_of_what_the_catalog_lost_bring_it_back() {
    let host = Host::new().await;
    host.register("a", vec![ttl("c", 100)]).await;
    let deregistration =
        usher_catalog::command::Deregistration { node: "n1".into(), service_id: "a".into(), ..Default::default() };
    let deregistration = usher_catalog::command::Command::Deregister(deregistration);
    local::Proposer::propose(&*host.consensus, deregistration).await.unwrap();
    host.report("c", HealthStatus::Passing, "").await;
    host.until_in_catalog("c", "passing").await;
    host.stop().await;
}

#[tokio::test(start_paused = true)]
async fn flapping_floods_nobody_and_ends_as_it_is() {
    let host = Host::new().await;
    host.register("a", vec![ttl("c", 1000)]).await;
    let writes = host.consensus.writes();
    for n in 0..1_000 {
        let status = if n % 2 == 0 { HealthStatus::Passing } else { HealthStatus::Critical };
        host.report("c", status, "").await;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    host.report("c", HealthStatus::Warning, "").await;
    host.until_in_catalog("c", "warning").await;
    let commands = host.consensus.writes() - writes;
    assert!((10..=24).contains(&commands), "{commands} commands for a thousand changes in ten seconds");
    host.stop().await;
}

#[tokio::test(start_paused = true)]
async fn changed_output_is_sent_later_even_with_a_full_sync() {
    let host = Host::new().await;
    host.register("a", vec![ttl("c", 10_000)]).await;
    host.report("c", HealthStatus::Passing, "one").await;
    host.until_in_catalog("c", "passing one").await;
    host.report("c", HealthStatus::Passing, "two").await;
    host.local.sync_full().await.unwrap();
    after(140).await;
    assert_eq!((host.shown("c").as_str(), host.in_catalog("c").as_str()), ("passing two", "passing one"));
    after(320).await;
    assert_eq!(host.in_catalog("c"), "passing two");
    host.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_service_that_is_critical_for_too_long_goes() {
    let host = Host::new().await;
    let doomed = |id: &str| CheckSpec {
        deregister_critical_service_after: Some(Duration::from_secs(30)),
        status: Some(HealthStatus::Passing),
        ..ttl(id, 10)
    };
    host.register("a", vec![doomed("c"), ttl("d", 1000)]).await;
    host.register("b", vec![doomed("e")]).await;
    after(39).await;
    assert_eq!(host.shown("c"), "critical TTL expired");
    host.report("e", HealthStatus::Passing, "").await;
    after(1).await;
    until(|| !host.local.has_service("a")).await;
    assert_eq!((host.in_catalog("c").as_str(), host.in_catalog("d").as_str()), ("gone", "gone"));
    assert!(host.local.has_service("b"));
    host.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_removal_does_not_wait_for_a_long_ttl() {
    let host = Host::new().await;
    let check = CheckSpec { deregister_critical_service_after: Some(Duration::from_secs(5)), ..ttl("beat", 3600) };
    host.register("a", vec![CheckSpec { status: Some(HealthStatus::Passing), ..check }]).await;
    host.report("beat", HealthStatus::Critical, "").await;
    host.until_in_catalog("beat", "gone").await;
}

#[tokio::test(start_paused = true)]
async fn registering_again_begins_the_time_anew_and_leaves_the_rest() {
    let host = Host::new().await;
    host.register("a", vec![ttl("c", 10)]).await;
    host.report("c", HealthStatus::Passing, "").await;
    after(6).await;
    host.register("a", vec![ttl("c", 10)]).await;
    after(9).await;
    assert_eq!(host.shown("c"), "passing", "its time began anew");
    after(2).await;
    assert_eq!(host.shown("c"), "critical TTL expired");
    host.register("a", vec![ttl("c", 10)]).await;
    assert_eq!(host.shown("c"), "critical TTL expired", "it says itself that it is well");
    host.report("c", HealthStatus::Passing, "").await;
    after(6).await;
    host.register("a", vec![ttl("c", 9)]).await;
    after(6).await;
    assert_eq!(host.shown("c"), "passing", "it has its time from the change on");
    after(4).await;
    assert_eq!(host.shown("c"), "critical TTL expired");
    host.stop().await;
}

#[tokio::test(start_paused = true)]
async fn alias_checks_follow_the_reports_of_their_target() {
    let host = Host::new().await;
    let alias = CheckSpec { id: "f".into(), name: "f".to_owned(), alias_service: "a".into(), ..CheckSpec::default() };
    host.register("a", vec![ttl("c", 1000)]).await;
    host.register("b", vec![alias]).await;
    until(|| host.shown("f") == "critical Aliased check \"c\" failing:").await;
    host.report("c", HealthStatus::Passing, "").await;
    host.until_in_catalog("f", "passing All checks passing.").await;
    host.local.set_maintenance(Some("a"), true, "", "").await.unwrap();
    host.until_in_catalog("f", "critical Aliased check \"Service Maintenance Mode\" failing:").await;
    host.local.deregister_service("a").await.unwrap();
    until(|| host.shown("f") == "critical Service a could not be found on node n1").await;
    host.stop().await;
}

#[tokio::test(start_paused = true)]
async fn output_is_limited_or_not_kept_at_all() {
    let host = Host::start(
        None,
        &Arc::default(),
        Options { probe: ProbeOptions { output_max_size: 4, ..ProbeOptions::default() }, ..Options::default() },
    )
    .await;
    host.register("a", vec![ttl("c", 10), CheckSpec { output_max_size: Some(2), ..ttl("d", 10) }]).await;
    host.report("c", HealthStatus::Passing, "12345").await;
    host.report("d", HealthStatus::Passing, "12345").await;
    assert_eq!(host.shown("c"), "passing 1234 ... (captured 4 of 5 bytes)");
    assert_eq!(host.shown("d"), "passing 12 ... (captured 2 of 5 bytes)");
    host.stop().await;
    let host = Host::start(None, &Arc::default(), Options { discard_output: true, ..Options::default() }).await;
    host.register("a", vec![ttl("c", 10)]).await;
    host.report("c", HealthStatus::Passing, "12345").await;
    assert_eq!(host.shown("c"), "passing");
    host.stop().await;
}

#[tokio::test]
async fn results_survive_a_restart() {
    let (directory, consensus) = (tempfile::tempdir().unwrap(), Arc::default());
    let start = || Host::start(Some(directory.path()), &consensus, Options::default());
    let host = start().await;
    host.register("a", vec![ttl("c", 1000), ttl("d", 1000)]).await;
    host.report("c", HealthStatus::Passing, "one").await;
    host.report("c", HealthStatus::Passing, "two").await;
    host.report("d", HealthStatus::Warning, "hm").await;
    host.stop().await;

    let host = start().await;
    assert_eq!((host.shown("c").as_str(), host.shown("d").as_str()), ("passing two", "warning hm"));
    host.local.deregister_check("d").await.unwrap();
    host.stop().await;

    let host = start().await;
    assert_eq!((host.shown("c").as_str(), host.shown("d").as_str()), ("passing two", "gone"));
    host.register("a", vec![ttl("d", 1000)]).await;
    assert_eq!(host.shown("d"), "critical", "what was removed is not remembered");
    host.stop().await;
}

#[tokio::test]
async fn a_ttl_that_ended_during_a_restart_has_expired() {
    let (directory, consensus) = (tempfile::tempdir().unwrap(), Arc::default());
    let start = || Host::start(Some(directory.path()), &consensus, Options::default());
    let host = start().await;
    host.register("a", vec![ttl("short", 10), ttl("long", 10_000)]).await;
    host.report("short", HealthStatus::Passing, "fine").await;
    host.report("long", HealthStatus::Passing, "fine").await;
    host.stop().await;
    result_file::tests::age(directory.path(), 60);

    let host = start().await;
    let expired = "critical TTL expired (last output before timeout follows): fine";
    assert_eq!((host.shown("short").as_str(), host.shown("long").as_str()), (expired, "passing fine"));
    host.report("short", HealthStatus::Passing, "").await;
    assert_eq!(host.shown("short"), "passing");
    host.stop().await;
}

#[tokio::test]
async fn only_a_report_removes_the_deadline_of_a_restored_result() {
    let (directory, consensus) = (tempfile::tempdir().unwrap(), Arc::default());
    let start = || Host::start(Some(directory.path()), &consensus, Options::default());
    let deadline = || result_file::read(directory.path()).results[&"c".into()].deadline();
    let host = start().await;
    host.register("a", vec![ttl("c", 1000)]).await;
    host.report("c", HealthStatus::Passing, "").await;
    host.stop().await;
    start().await.stop().await;
    let first = deadline().unwrap();
    start().await.stop().await;
    assert_eq!(deadline(), Some(first));
    let host = start().await;
    host.report("c", HealthStatus::Passing, "").await;
    host.stop().await;
    assert_eq!(deadline(), None);
}

#[tokio::test]
async fn a_report_that_was_acknowledged_is_written() {
    let (directory, consensus) = (tempfile::tempdir().unwrap(), Arc::default());
    let host = Host::start(Some(directory.path()), &consensus, Options::default()).await;
    host.register("a", vec![ttl("c", 1000)]).await;
    for status in [HealthStatus::Passing, HealthStatus::Critical, HealthStatus::Warning].into_iter().cycle().take(30) {
        host.report("c", status.clone(), "").await;
        let saved = result_file::read(directory.path()).results;
        assert_eq!(saved.get(&"c".into()).map(|saved| saved.status.clone()), Some(status));
    }
    host.stop().await;
}

#[tokio::test]
async fn a_ttl_without_a_status_change_expires_during_a_restart_too() {
    let (directory, consensus) = (tempfile::tempdir().unwrap(), Arc::default());
    let start = || Host::start(Some(directory.path()), &consensus, Options::default());
    let host = start().await;
    host.register("a", vec![CheckSpec { status: Some(HealthStatus::Passing), ..ttl("c", 10) }]).await;
    host.report("c", HealthStatus::Passing, "").await;
    until(|| result_file::read(directory.path()).results.contains_key(&"c".into())).await;
    host.stop().await;
    result_file::tests::age(directory.path(), 60);
    let host = start().await;
    assert_eq!(host.shown("c"), "critical TTL expired");
    host.stop().await;
}

/// The time of the last report is known to about a second, and the clock may differ after a restart.
#[tokio::test]
async fn an_inexact_clock_does_not_expire_ttls() {
    let (directory, consensus) = (tempfile::tempdir().unwrap(), Arc::default());
    let start = || Host::start(Some(directory.path()), &consensus, Options::default());
    for seconds in [1, -3600] {
        let host = start().await;
        host.register("a", vec![ttl("c", 1)]).await;
        host.report("c", HealthStatus::Critical, "").await;
        host.report("c", HealthStatus::Passing, "").await;
        host.stop().await;
        result_file::tests::age(directory.path(), seconds);
        let host = start().await;
        assert_eq!(host.shown("c"), "passing", "{seconds}");
        host.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn to_register_a_lease_is_to_renew_it() {
    let host = Host::new().await;
    let register = async || {
        let definition = ServiceDefinition {
            name: "web".into(),
            lease: Some(Duration::from_secs(10)),
            ..ServiceDefinition::default()
        };
        let pending = host.local.register_service(definition, RegistrationSource::Api, false).await.unwrap();
        host.health.renew_ttls(pending.checks()).await;
        pending.push_to_catalog().await.unwrap();
    };
    register().await;
    after(9).await;
    register().await;
    after(9).await;
    assert_eq!(host.shown("lease:web"), "passing");
    after(2).await;
    assert_eq!(host.shown("lease:web"), "critical TTL expired");
    register().await;
    host.until_in_catalog("lease:web", "passing").await;
    after(9).await;
    assert_eq!(host.shown("lease:web"), "passing");
    after(2).await;
    assert_eq!(host.shown("lease:web"), "critical TTL expired");
    host.stop().await;
}

#[tokio::test]
async fn a_tcp_check_runs_and_changes_its_status() {
    let host = Host::new().await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let tcp = CheckSpec {
        id: "t".into(),
        name: "t".to_owned(),
        tcp: address.clone(),
        interval: Some(Duration::from_millis(100)),
        failures_before_critical: 3,
        ..CheckSpec::default()
    };
    host.register("a", vec![tcp]).await;
    until(|| host.in_catalog("t").starts_with("passing")).await;
    drop(listener);
    until(|| host.in_catalog("t").starts_with("critical")).await;
    let listener = tokio::net::TcpListener::bind(&address).await.unwrap();
    until(|| host.in_catalog("t").starts_with("passing")).await;
    drop(listener);
    host.stop().await;
}

fn tcp(listener: &tokio::net::TcpListener, interval: Duration) -> CheckSpec {
    let tcp = listener.local_addr().unwrap().to_string();
    CheckSpec { id: "t".into(), name: "t".to_owned(), tcp, interval: Some(interval), ..CheckSpec::default() }
}

#[tokio::test]
async fn the_first_run_counts_at_once_if_a_restart_comes_before_it() {
    let (directory, consensus) = (tempfile::tempdir().unwrap(), Arc::default());
    let start = || Host::start(Some(directory.path()), &consensus, Options::default());
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let hourly = tcp(&listener, Duration::from_hours(1));
    let http = format!("http://{}/", hourly.tcp);
    let timeout = Some(Duration::from_hours(1));
    let status = Some(HealthStatus::Passing);
    let host = start().await;
    let hanging = CheckSpec { tcp: String::new(), http, timeout, status, failures_before_critical: 3, ..hourly };
    host.register("a", vec![hanging]).await;
    host.stop().await;
    drop(listener);
    let host = start().await;
    until(|| host.shown("t").starts_with("critical")).await;
    host.stop().await;
}

#[tokio::test]
async fn runs_ahead_of_the_schedule_do_not_postpone_it() {
    let host = Host::new().await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    host.register("a", vec![tcp(&listener, Duration::from_secs(1))]).await;
    let spec = host.local.spec(&"t".into()).unwrap();
    let has_passed_since =
        |since| host.health.shared.checks.lock().state(&spec.id).is_some_and(|state| state.has_passed_since(since));
    for _ in 0..100 {
        let since = Instant::now();
        until(|| {
            host.health.run_again(&spec, since);
            has_passed_since(since)
        })
        .await;
    }
    // One run may still be asked for. The other follows the schedule.
    for _ in 0..2 {
        let since = Instant::now();
        until(|| has_passed_since(since)).await;
    }
    host.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_time_is_saved_every_second_while_a_ttl_runs() {
    let directory = tempfile::tempdir().unwrap();
    let host = Host::start(Some(directory.path()), &Arc::default(), Options::default()).await;
    host.register("a", vec![ttl("c", 1000)]).await;
    after(30).await;
    let times = std::fs::read_to_string(directory.path().join("check-results")).unwrap().matches("heard").count();
    assert!(times >= 29, "{times}");
    host.stop().await;
}

/// With one kind of slot the last two checks would never get one: those before them hang for ten minutes.
#[tokio::test]
#[ignore = "needs 1,024 open files for itself"]
#[cfg(unix)]
async fn hanging_checks_do_not_hold_up_others() {
    usher_platform::process::raise_open_file_limit(4096).unwrap();
    let host = Host::new().await;
    let (silent, connections) =
        (tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap(), Arc::<Mutex<Vec<_>>>::default());
    let hanging = |number| CheckSpec {
        id: format!("h{number}").into(),
        name: "h".to_owned(),
        http: format!("http://{}/", silent.local_addr().unwrap()),
        interval: Some(Duration::from_secs(1)),
        timeout: Some(Duration::from_secs(600)),
        ..CheckSpec::default()
    };
    host.register("a", (0..300).map(hanging).collect()).await;
    let accepted = connections.clone();
    let holding = tokio::spawn(async move {
        while let Ok(connection) = silent.accept().await {
            accepted.lock().push(connection);
        }
    });
    let started = tempfile::tempdir().unwrap();
    let stuck = |number| CheckSpec {
        id: format!("s{number}").into(),
        name: "s".to_owned(),
        args: ["/bin/sh", "-c", ": >$0/$$; exec /bin/sleep 600", started.path().to_str().unwrap()]
            .map(str::to_owned)
            .into(),
        interval: Some(Duration::from_secs(1)),
        timeout: Some(Duration::from_secs(600)),
        ..CheckSpec::default()
    };
    host.register("b", (0..80).map(stuck).collect()).await;
    until(|| connections.lock().len() >= 256 && std::fs::read_dir(started.path()).unwrap().count() >= 64).await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let well = CheckSpec {
        id: "t".into(),
        name: "t".to_owned(),
        tcp: listener.local_addr().unwrap().to_string(),
        interval: Some(Duration::from_millis(100)),
        ..CheckSpec::default()
    };
    let program = CheckSpec {
        id: "p".into(),
        name: "p".to_owned(),
        args: ["/bin/sh", "-c", ":"].map(str::to_owned).into(),
        interval: Some(Duration::from_millis(100)),
        ..CheckSpec::default()
    };
    host.register("c", vec![well, program]).await;
    until(|| host.in_catalog("t").starts_with("passing") && host.in_catalog("p").starts_with("passing")).await;
    drop(listener);
    until(|| host.in_catalog("t").starts_with("critical")).await;
    holding.abort();
    host.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_reaped_service_returns_only_within_a_minute() {
    let host = Host::new().await;
    let check = CheckSpec { deregister_critical_service_after: Some(Duration::from_secs(10)), ..ttl("beat", 3600) };
    host.register("a", vec![check]).await;
    for seconds in [15, 59] {
        after(seconds).await;
        assert_eq!([host.shown("beat"), host.in_catalog("beat")], ["gone"; 2]);
        host.report("beat", HealthStatus::Passing, "").await;
        host.until_in_catalog("beat", "passing").await;
        host.report("beat", HealthStatus::Critical, "").await;
    }
    after(61).await;
    let late = host.health.report("beat", HealthStatus::Passing, String::new()).await;
    assert_eq!(late, Err(ReportError::NoTtl("beat".to_owned())));
}

#[tokio::test(start_paused = true)]
async fn a_reaped_service_returns_with_its_latest_results_and_maintenance() {
    let host = Host::new().await;
    let check = CheckSpec { deregister_critical_service_after: Some(Duration::from_secs(10)), ..ttl("beat", 3600) };
    host.register("a", vec![check, ttl("other", 3600)]).await;
    host.until_in_catalog("beat", "gone").await;
    host.local.set_maintenance(Some("a"), true, "", "").await.unwrap();
    assert_eq!(host.shown("beat"), "critical");
    after(30).await;
    host.until_in_catalog("beat", "gone").await;
    host.report("other", HealthStatus::Warning, "").await;
    after(1).await;
    assert_eq!(host.shown("other"), "gone");
    host.report("beat", HealthStatus::Passing, "").await;
    host.until_in_catalog("beat", "passing").await;
    assert_eq!(["other", "_service_maintenance:a"].map(|id| host.in_catalog(id)), ["warning", "critical"]);
}

#[tokio::test(start_paused = true)]
async fn a_reaped_service_that_a_reload_has_dropped_stays_away() {
    let host = Host::new().await;
    let check = CheckSpec { deregister_critical_service_after: Some(Duration::from_secs(10)), ..ttl("beat", 3600) };
    let service = ServiceDefinition { name: "web".into(), checks: vec![check], ..ServiceDefinition::default() };
    host.local.reload(vec![service], Vec::new()).await.unwrap();
    until(|| host.shown("beat") == "gone").await;
    host.local.reload(Vec::new(), Vec::new()).await.unwrap();
    assert!(host.health.report("beat", HealthStatus::Passing, String::new()).await.is_err());
}
