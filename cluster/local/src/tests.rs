//! Registrations from the call to the catalog. A catalog that applies commands at once takes the place of consensus.

use std::{
    assert_matches,
    path::Path,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

use usher_catalog::{
    ChangeSet,
    command::{CommandRefusal, Deregistration},
};
use usher_model::HealthStatus;
use usher_platform::{
    conditions::{ConditionKind, ConditionRegistry},
    tasks::TaskSet,
};

use super::*;

/// Applies every command at once, or fails as without a leader.
#[derive(Default)]
pub(crate) struct FakeConsensus {
    catalog: Arc<Catalog>,
    index: AtomicU64,
    leaderless: AtomicBool,
    applying: parking_lot::Mutex<()>,
    /// Commands that contain this text are refused.
    refused: parking_lot::Mutex<Option<&'static str>>,
}

impl FakeConsensus {
    /// Number of commands committed so far.
    pub(crate) fn writes(&self) -> u64 {
        self.index.load(Ordering::SeqCst)
    }

    pub(crate) fn catalog(&self) -> &Arc<Catalog> {
        &self.catalog
    }

    pub(crate) fn set_leaderless(&self, leaderless: bool) {
        self.leaderless.store(leaderless, Ordering::SeqCst);
    }
}

impl Proposer for FakeConsensus {
    fn propose(&self, command: Command) -> BoxFuture<'_, Result<AppliedCommand, ClusterError>> {
        Box::pin(async move {
            tokio::task::yield_now().await;
            if self.leaderless.load(Ordering::SeqCst) {
                return Err(ClusterError::NoLeader);
            }
            let _one_at_a_time = self.applying.lock();
            let index = self.index.fetch_add(1, Ordering::SeqCst) + 1;
            if self.refused.lock().is_some_and(|text| format!("{command:?}").contains(text)) {
                return Ok(AppliedCommand { index, outcome: Err(CommandRefusal::Invalid("it is refused".to_owned())) });
            }
            let (mut next, mut changes) = ((*self.catalog.state()).clone(), ChangeSet::default());
            let outcome = next.apply(index, command, &mut changes);
            self.catalog.publish(next, changes);
            Ok(AppliedCommand { index, outcome })
        })
    }

    fn propose_with_token(&self, _: &str, command: Command) -> BoxFuture<'_, Result<AppliedCommand, ClusterError>> {
        self.propose(command)
    }

    fn try_propose_with_token(&self, _: &str, command: Command) -> BoxFuture<'_, Result<AppliedCommand, ClusterError>> {
        self.propose(command)
    }

    fn refresh_own_node(&self, _: u64) -> BoxFuture<'_, Result<(), ClusterError>> {
        let is_leaderless = self.leaderless.load(Ordering::SeqCst);
        Box::pin(std::future::ready(if is_leaderless { Err(ClusterError::NoLeader) } else { Ok(()) }))
    }
}

struct Host {
    local: Arc<LocalRegistry>,
    consensus: Arc<FakeConsensus>,
    conditions: ConditionRegistry,
    tasks: TaskSet,
    stop: CancellationToken,
}

impl Host {
    async fn start(data_dir: Option<&Path>, consensus: &Arc<FakeConsensus>) -> Self {
        Self::try_start(data_dir, consensus).await.unwrap()
    }

    async fn try_start(data_dir: Option<&Path>, consensus: &Arc<FakeConsensus>) -> Result<Self, DataDirError> {
        let (tasks, stop) = (TaskSet::default(), CancellationToken::new());
        let node = OwnNode { name: "n1".into(), address: "10.0.0.1".to_owned(), ..OwnNode::default() };
        let scripts = ScriptPolicy::default();
        let conditions = ConditionRegistry::default();
        let options = Options {
            node,
            server: true,
            scripts,
            data_dir: data_dir.map(Path::to_owned),
            update_interval: Duration::ZERO,
            acl_resolver: Arc::default(),
            source: None,
            conditions: conditions.clone(),
        };
        let local =
            LocalRegistry::start(options, consensus.catalog.clone(), consensus.clone(), &tasks, stop.clone()).await?;
        Ok(Self { local, consensus: consensus.clone(), conditions, tasks, stop })
    }

    async fn stop(self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }

    async fn register(&self, definition: ServiceDefinition) {
        self.local
            .register_service(definition, RegistrationSource::Api, false)
            .await
            .unwrap()
            .push_to_catalog()
            .await
            .unwrap();
    }

    fn writes(&self) -> u64 {
        self.consensus.index.load(Ordering::SeqCst)
    }

    /// The catalog's entry of the node, as `id:port` and `+check`.
    fn shown(&self) -> Vec<String> {
        let state = self.consensus.catalog.state();
        let Some(entry) = state.stored_node("n1") else { return Vec::new() };
        let services = entry.services.iter().map(|service| format!("{}:{}", service.id, service.port));
        services.chain(entry.checks.iter().map(|check| format!("+{}", check.id))).collect()
    }
}

fn service(id: &str, port: i64) -> ServiceDefinition {
    ServiceDefinition { id: id.into(), name: "web".into(), port, ..ServiceDefinition::default() }
}

fn ttl(id: &str, service_id: &str) -> CheckSpec {
    CheckSpec {
        id: id.into(),
        name: id.to_owned(),
        service_id: service_id.into(),
        ttl: Some(Duration::from_secs(1)),
        ..CheckSpec::default()
    }
}

fn with_check(id: &str, port: i64, check: &str) -> ServiceDefinition {
    ServiceDefinition { checks: vec![ttl(check, "")], ..service(id, port) }
}

#[tokio::test]
async fn a_registration_is_in_the_catalog_when_it_returns() {
    let host = Host::start(None, &Arc::default()).await;
    host.register(with_check("a", 1, "x")).await;
    assert_eq!(host.shown(), ["a:1", "+x"]);
    assert_eq!(host.writes(), 1, "a service and its checks are one command");
    host.register(with_check("a", 1, "x")).await;
    assert_eq!(host.writes(), 1, "the same again writes nothing");
    host.local.register_check(ttl("y", "a"), RegistrationSource::Api).await.unwrap().push_to_catalog().await.unwrap();
    host.local.register_check(ttl("n", ""), RegistrationSource::Api).await.unwrap().push_to_catalog().await.unwrap();
    assert_eq!(host.shown(), ["a:1", "+n", "+x", "+y"]);
    assert!(host.local.deregister_check("n").await.unwrap());
    assert!(host.local.deregister_service("a").await.unwrap());
    assert_eq!(host.shown(), Vec::<String>::new());
    assert!(!host.local.deregister_service("a").await.unwrap());
    assert!(!host.local.deregister_check("n").await.unwrap());
    host.stop().await;
}

#[tokio::test]
async fn the_accepted_version_of_a_service_outlasts_a_change_that_cannot_be_sent() {
    let host = Host::start(None, &Arc::default()).await;
    let ports_after = |index| Vec::from_iter(host.local.services_written_after(index).iter().map(|it| it.port));
    host.register(service("a", 1)).await;
    assert_eq!((ports_after(0), ports_after(host.writes())), (vec![1], vec![]));
    host.consensus.set_leaderless(true);
    host.register(service("a", 2)).await;
    assert_eq!(ports_after(0), [1]);
    host.stop().await;
}

#[tokio::test]
async fn without_a_leader_a_registration_is_kept_and_follows_later() {
    let host = Host::start(None, &Arc::default()).await;
    host.consensus.leaderless.store(true, Ordering::SeqCst);
    host.register(service("a", 1)).await;
    assert_eq!(host.local.state().services.len(), 1);
    assert_matches!(host.local.sync_full().await, Err(ClusterError::NoLeader));
    assert_eq!(host.shown(), Vec::<String>::new());
    host.consensus.leaderless.store(false, Ordering::SeqCst);
    host.local.sync_full().await.unwrap();
    assert_eq!(host.shown(), ["a:1"]);
    host.stop().await;
}

#[tokio::test]
async fn a_full_sync_takes_few_commands_and_survives_a_refusal() {
    let host = Host::start(None, &Arc::default()).await;
    host.consensus.leaderless.store(true, Ordering::SeqCst);
    for number in 0..100 {
        host.register(service(&format!("s{number:03}"), number)).await;
    }
    host.consensus.leaderless.store(false, Ordering::SeqCst);
    host.local.sync_full().await.unwrap();
    assert_eq!(host.shown().len(), 100);
    assert!(host.writes() <= 5, "{} commands", host.writes());

    *host.consensus.refused.lock() = Some("bad");
    host.consensus.leaderless.store(true, Ordering::SeqCst);
    host.register(service("bad", 1)).await;
    host.register(service("good", 2)).await;
    host.consensus.leaderless.store(false, Ordering::SeqCst);
    host.local.sync_full().await.unwrap();
    let last = host.shown().into_iter().filter(|it| !it.starts_with('s')).collect::<Vec<_>>();
    assert_eq!(last, ["good:2"]);
    host.stop().await;
}

#[tokio::test]
async fn anti_entropy_runs_by_itself() {
    let host = Host::start(None, &Arc::default()).await;
    host.tasks.spawn(run_anti_entropy(host.local.clone(), || 1, || 0.0, host.stop.clone()));
    host.consensus.leaderless.store(true, Ordering::SeqCst);
    host.register(service("a", 1)).await;
    host.consensus.leaderless.store(false, Ordering::SeqCst);
    let followed = async {
        while host.shown().is_empty() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), followed).await.unwrap();
    assert_eq!(host.shown(), ["a:1"]);
    host.stop().await;
}

#[tokio::test]
async fn a_full_sync_reverts_changes_of_others() {
    let host = Host::start(None, &Arc::default()).await;
    host.register(with_check("a", 1, "x")).await;
    host.register(service("b", 2)).await;
    let deregistration = Deregistration { node: "n1".into(), service_id: "a".into(), ..Deregistration::default() };
    host.consensus.propose(Command::Deregister(deregistration)).await.unwrap();
    let stray = Service { id: "stray".into(), name: "stray".into(), ..Service::default() };
    let node = host.local.sync.node().registration();
    let stray = usher_catalog::command::Registration { service: Some(stray), ..node };
    host.consensus.propose(Command::Register(stray)).await.unwrap();
    assert_eq!(host.shown(), ["b:2", "stray:0"]);
    host.local.sync_full().await.unwrap();
    assert_eq!(host.shown(), ["a:1", "b:2", "+x"]);
    let writes = host.writes();
    host.local.sync_full().await.unwrap();
    assert_eq!(host.writes(), writes);
    host.stop().await;
}

#[tokio::test]
async fn tags_changed_by_others_are_taken_over_once_and_shown() {
    let host = Host::start(None, &Arc::default()).await;
    let with_tags = |tags: &[&str]| ServiceDefinition {
        tags: tags.iter().map(|tag| (*tag).to_owned()).collect(),
        enable_tag_override: true,
        ..service("a", 1)
    };
    host.register(with_tags(&[])).await;
    let theirs = Service { tags: vec!["theirs".to_owned()], ..(**host.local.state().service("a").unwrap()).clone() };
    let command =
        usher_catalog::command::Registration { service: Some(theirs), ..host.local.sync.node().registration() };
    host.consensus.propose(Command::Register(command)).await.unwrap();
    let writes = host.writes();
    host.local.sync_full().await.unwrap();
    assert_eq!(host.local.state().service("a").unwrap().tags, ["theirs"]);
    assert_eq!(host.writes(), writes);
    host.register(with_tags(&[])).await;
    assert_eq!((host.local.state().service("a").unwrap().tags[0].as_str(), host.writes()), ("theirs", writes));
    host.consensus.leaderless.store(true, Ordering::SeqCst);
    host.register(with_tags(&["new"])).await;
    host.consensus.leaderless.store(false, Ordering::SeqCst);
    host.local.sync_full().await.unwrap();
    assert_eq!(
        host.local.state().service("a").unwrap().tags,
        ["new"],
        "a new definition counts, however late it is sent"
    );
    assert_eq!(host.writes(), writes + 1);
    host.stop().await;
}

#[tokio::test]
async fn refused_definitions_change_nothing() {
    let host = Host::start(None, &Arc::default()).await;
    let refused = host.local.register_service(ServiceDefinition::default(), RegistrationSource::Api, false).await.err();
    assert_eq!(refused.unwrap().to_string(), "Missing service name");
    let refused = host.local.register_check(ttl("x", "nosuch"), RegistrationSource::Api).await.err();
    assert_eq!(refused.unwrap().to_string(), "ServiceID \"nosuch\" does not exist");
    let refused = host.local.reload(vec![service("a", 1), ServiceDefinition::default()], vec![]).await;
    assert_eq!(refused.unwrap_err().to_string(), "Failed to register service \"\": Missing service name");
    assert!(host.local.state().services.is_empty() && host.local.state().checks.is_empty());
    assert_eq!(host.writes(), 0);
    host.stop().await;
}

#[tokio::test]
async fn acknowledged_registrations_survive_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let consensus = Arc::default();
    let host = Host::start(Some(directory.path()), &consensus).await;
    host.register(with_check("a", 1, "x")).await;
    host.register(service("b", 2)).await;
    let passing = CheckSpec { status: Some(HealthStatus::Passing), ..ttl("n", "") };
    host.local.register_check(passing, RegistrationSource::Api).await.unwrap().push_to_catalog().await.unwrap();
    host.local
        .register_service(service("conf", 3), RegistrationSource::Config, false)
        .await
        .unwrap()
        .push_to_catalog()
        .await
        .unwrap();
    host.local.deregister_service("b").await.unwrap();
    host.stop().await;

    let host = Host::start(Some(directory.path()), &consensus).await;
    let state = host.local.state();
    assert_eq!(state.services.keys().collect::<Vec<_>>(), ["a"]);
    assert_eq!(state.checks.keys().collect::<Vec<_>>(), ["n", "x"]);
    assert_eq!(state.checks["n"].status, HealthStatus::Passing);
    host.local.sync_full().await.unwrap();
    assert_eq!(host.shown(), ["a:1", "+n", "+x"], "what files declared and no longer do is gone");
    host.stop().await;
}

#[tokio::test]
async fn copies_under_exec_keep_their_own_labels_and_marks() {
    let directory = tempfile::tempdir().unwrap();
    let copy = |name: &str, port| {
        let mut definition =
            ServiceDefinition { name: name.into(), port, origin: ServiceOrigin::Exec, ..ServiceDefinition::default() };
        (definition.id, definition.lease) = (definition.exec_id(false), Some(Duration::from_secs(3600)));
        definition
    };
    let labels =
        |host: &Host| Vec::from_iter(host.local.state().services.values().map(|it| it.meta["dns-label"].clone()));
    let host = Host::start(Some(directory.path()), &Arc::default()).await;
    for (name, port) in [("shop", 2), ("shop", 1), ("shop", 1), ("shop", 2), ("web", 3)] {
        host.register(copy(name, port)).await;
    }
    assert_eq!(labels(&host), ["n1-shop-1", "n1", "n1"]);
    host.stop().await;
    let host = Host::start(Some(directory.path()), &Arc::default()).await;
    assert_eq!(labels(&host), ["n1-shop-1", "n1", "n1"]);

    host.local.set_maintenance(Some("shop-2"), true, "", "").await.unwrap();
    host.local.deregister_service("shop-2").await.unwrap();
    let marked = || {
        Vec::from_iter(
            host.local.state().checks.values().filter(|it| it.is_maintenance()).map(|it| it.service_id.to_string()),
        )
    };
    host.register(copy("shop", 4)).await;
    host.register(copy("shop", 2)).await;
    assert_eq!(marked(), ["shop-2"]);
    host.stop().await;
}

#[tokio::test]
async fn a_damaged_registration_keeps_the_agent_from_starting() {
    let directory = tempfile::tempdir().unwrap();
    let consensus = Arc::default();
    let host = Host::start(Some(directory.path()), &consensus).await;
    host.register(service("a", 1)).await;
    host.stop().await;
    let path = std::fs::read_dir(directory.path().join("services")).unwrap().next().unwrap().unwrap().path();
    std::fs::write(&path, "damaged").unwrap();
    let error = Host::try_start(Some(directory.path()), &consensus).await.err().unwrap().to_string();
    assert!(error.contains(path.to_str().unwrap()), "{error}");
    assert_eq!(std::fs::read(&path).unwrap(), b"damaged");
}

#[tokio::test(start_paused = true)]
async fn withdrawals_take_effect_without_the_disk_and_are_stored_later() {
    let directory = tempfile::tempdir().unwrap();
    let host = Host::start(Some(directory.path()), &Arc::default()).await;
    for name in ["drained", "gone", "marked", "replaced"] {
        host.register(service(name, 1)).await;
    }
    let (checks, aside) = (directory.path().join("checks"), directory.path().join("aside"));
    std::fs::rename(&checks, &aside).unwrap();
    host.local.set_maintenance(Some("marked"), true, "", "").await.unwrap();
    host.local.set_draining(&"drained".into(), true, None).await.unwrap();
    host.register(ServiceDefinition { draining: true, ..service("replaced", 1) }).await;
    assert!(host.local.deregister_service("gone").await.unwrap());
    let withdrawn = ["drained:1", "marked:1", "replaced:1", "+_service_maintenance:marked"];
    assert_eq!(host.shown(), withdrawn);
    assert!(host.local.unstored_reason().is_some());
    assert!(
        host.local.register_service(with_check("refused", 2, "ttl"), RegistrationSource::Api, false).await.is_err()
    );
    host.local.reload(vec![service("declared", 1)], Vec::new()).await.expect("it needs no disk");

    std::fs::rename(&aside, &checks).unwrap();
    // The time is virtual.
    tokio::time::sleep(Duration::from_secs(61)).await;
    assert_eq!(host.local.unstored_reason(), None);
    host.stop().await;
    let host = Host::start(Some(directory.path()), &Arc::default()).await;
    host.local.sync_full().await.unwrap();
    assert_eq!(host.shown(), withdrawn);
    assert!(["drained", "replaced"].iter().all(|id| host.local.state().service(id).unwrap().draining));
    host.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_registration_that_cannot_be_saved_is_refused_and_reported_until_the_disk_works() {
    let directory = tempfile::tempdir().unwrap();
    let host = Host::start(Some(directory.path()), &Arc::default()).await;
    let services = directory.path().join("services");
    std::fs::remove_dir_all(&services).unwrap();
    let refused = host.local.register_service(service("a", 1), RegistrationSource::Api, false).await.err();
    assert_matches!(refused, Some(LocalError::Io(_)));
    assert!(host.local.state().services.is_empty());
    assert_eq!(host.writes(), 0);
    let kinds_after_a_minute = async || {
        // The time is virtual, and stands still during a write.
        tokio::time::sleep(Duration::from_secs(61)).await;
        host.conditions.active().into_iter().map(|condition| condition.kind).collect::<Vec<_>>()
    };
    assert_eq!(kinds_after_a_minute().await, [ConditionKind::DiskError]);
    std::fs::create_dir(&services).unwrap();
    assert_eq!(kinds_after_a_minute().await, []);
    assert_eq!(std::fs::read_dir(&services).unwrap().count(), 0, "the probe leaves no file");
    host.stop().await;
}

#[tokio::test]
async fn changes_of_one_service_reach_the_catalog_in_their_order() {
    let directory = tempfile::tempdir().unwrap();
    let host = Host::start(Some(directory.path()), &Arc::default()).await;
    let all = (0..64).map(|n| host.register(service(&format!("s{}", n % 4), n)));
    futures_util::future::join_all(all).await;
    let state = host.local.state();
    let local: Vec<_> = state.services.iter().map(|(id, service)| format!("{id}:{}", service.port)).collect();
    assert_eq!(host.shown(), local);
    host.stop().await;
}

#[tokio::test]
async fn a_change_wakes_who_waits_for_it() {
    let host = Host::start(None, &Arc::default()).await;
    let seen = host.local.state();
    let woken = async { tokio::join!(host.local.wait_for_change(&seen), host.register(service("a", 1))) };
    let (newer, ()) = tokio::time::timeout(Duration::from_secs(10), woken).await.unwrap();
    assert_eq!(newer.services.len(), 1);
    assert!(Arc::ptr_eq(&newer, &host.local.wait_for_change(&seen).await));
    host.stop().await;
}

#[tokio::test]
async fn a_stopped_agent_refuses() {
    let host = Host::start(None, &Arc::default()).await;
    let local = host.local.clone();
    host.stop().await;
    let refused = local.register_service(service("a", 1), RegistrationSource::Api, false).await.err();
    assert_matches!(refused, Some(LocalError::Stopped));
}
