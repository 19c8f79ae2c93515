//! Plans in a temporary root, with an interruption at every point.

use std::{collections::BTreeMap, fs, os::unix::fs::symlink};

use tempfile::TempDir;

use super::*;
use crate::{
    detection::{FORWARDER, HostResolver, ResolvConfOwner, ResolverKind, StubListener},
    facts, hidden_servers,
    route::DnsRoute,
};

pub(crate) const RESOLV_CONF: &str = "# by hand\nsearch corp\nnameserver 192.0.2.1";

/// Records commands, and lets the one with an index fail.
#[derive(Default)]
pub(crate) struct FakeRunner {
    pub(crate) commands: Vec<String>,
    pub(crate) failing: Option<usize>,
}

impl CommandRunner for FakeRunner {
    fn run(&mut self, command: &HostCommand) -> Result<(), CommandFailure> {
        self.commands.push(command.to_string());
        if self.failing == Some(self.commands.len() - 1) {
            return Err(CommandFailure::Failed { command: command.to_string(), output: String::new() });
        }
        Ok(())
    }
}

/// The files of a host, whose `resolv.conf` is a link.
pub(crate) struct TestRoot {
    directory: TempDir,
    pub(crate) location: StateLocation,
}

impl TestRoot {
    pub(crate) fn new() -> Self {
        let directory = TempDir::new().unwrap();
        let root = Self { location: StateLocation::below(directory.path()), directory };
        fs::create_dir(root.path("etc")).unwrap();
        fs::write(root.path("etc/servers"), RESOLV_CONF).unwrap();
        symlink("servers", root.path("etc/resolv.conf")).unwrap();
        root
    }

    pub(crate) fn path(&self, path: &str) -> PathBuf {
        self.directory.path().join(path)
    }

    /// All files, links and directories.
    pub(crate) fn snapshot(&self) -> BTreeMap<PathBuf, String> {
        let (mut found, mut pending) = (BTreeMap::new(), vec![self.path("")]);
        while let Some(path) = pending.pop() {
            let content = if path.is_symlink() {
                format!("-> {}", fs::read_link(&path).unwrap().display())
            } else if path.is_dir() {
                pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
                "/".to_owned()
            } else {
                fs::read_to_string(&path).unwrap()
            };
            found.insert(path, content);
        }
        found
    }

    fn apply(&self, plan: &ResolverPlan) -> Result<(), ExecutorError> {
        PlanExecutor::open(&self.location)?.apply(plan, &mut FakeRunner::default())
    }

    fn undo(&self, runner: &mut FakeRunner) -> UndoReport {
        let mut executor = PlanExecutor::open(&self.location).unwrap();
        let report = executor.undo(runner).unwrap();
        executor.close().unwrap();
        report
    }
}

pub(crate) fn route(port: u16) -> DnsRoute {
    DnsRoute { domains: vec!["consul".parse().unwrap()], server: (FORWARDER, port).into() }
}

fn plan(kind: ResolverKind) -> ResolverPlan {
    ResolverPlan::new(HostResolver::of_kind(kind), &route(8600))
}

/// Together they have every kind of step, for a path that exists and for one that does not.
const RESOLVED: ResolverKind =
    ResolverKind::SystemdResolved { stub: StubListener::Bypassed, has_network_manager: false };
const DHCLIENT: ResolverKind = ResolverKind::Dnsmasq { owner: Some(ResolvConfOwner::Dhclient) };
const OPENRESOLV: ResolverKind = ResolverKind::NewForwarder { owner: ResolvConfOwner::Openresolv, has_systemd: false };

#[test]
fn a_kill_at_any_point_of_a_plan_is_undone() {
    for plan in [RESOLVED, DHCLIENT, OPENRESOLV].map(plan) {
        for (last, is_performed) in (0..plan.steps.len()).flat_map(|last| [(last, false), (last, true)]) {
            let root = TestRoot::new();
            let before = root.snapshot();
            let mut executor = PlanExecutor::open(&root.location).unwrap();
            for (index, step) in plan.steps[..=last].iter().enumerate() {
                let former = executor.begin(&plan, step).unwrap();
                if index < last || is_performed {
                    executor.perform(step, &former, &mut FakeRunner::default()).unwrap();
                } else if let Some(path) = step.path().map(|path| root.location.resolve(path)) {
                    files::create_directories(path.parent().unwrap()).unwrap();
                    fs::write(files::temporary_path(&path), "half").unwrap();
                }
            }
            drop(executor);
            assert!(root.undo(&mut FakeRunner::default()).kept.is_empty());
            assert_eq!(root.snapshot(), before, "{:?}", plan.steps[last]);
        }
    }
}

#[test]
fn a_kill_at_any_point_of_an_update_is_undone_or_made_up_for() {
    let kind = ResolverKind::NewForwarder { owner: ResolvConfOwner::Dhclient, has_systemd: true };
    let resolver = HostResolver { uses_relay: true, is_relay_alone: true, ..HostResolver::of_kind(kind) };
    let [old, new] = [8600, 8653].map(|port| ResolverPlan::new(resolver, &route(port)));
    for (last, is_repeated) in (0..new.steps.len()).flat_map(|last| [(last, false), (last, true)]) {
        let root = TestRoot::new();
        let before = root.snapshot();
        root.apply(&old).unwrap();
        root.apply(&ResolverPlan { steps: new.steps[..last].to_vec(), ..new.clone() }).unwrap();
        let mut executor = PlanExecutor::open(&root.location).unwrap();
        executor.begin(&new, &new.steps[last]).unwrap();
        assert!(executor.is_intact().unwrap());
        if is_repeated {
            executor.apply(&new, &mut FakeRunner::default()).unwrap();
            executor.complete(&new).unwrap();
            assert_eq!(executor.record().unwrap().plan(), new);
        }
        drop(executor);
        assert!(root.undo(&mut FakeRunner::default()).kept.is_empty());
        assert_eq!(root.snapshot(), before, "{:?}", new.steps[last]);
    }
}

#[test]
fn a_kill_at_any_point_of_an_undo_is_made_up_for() {
    for plan in [RESOLVED, DHCLIENT, OPENRESOLV].map(plan) {
        for last in 0..plan.steps.len() {
            let root = TestRoot::new();
            let before = root.snapshot();
            root.apply(&plan).unwrap();
            let mut executor = PlanExecutor::open(&root.location).unwrap();
            let mut outdated = None;
            for _ in 0..=last {
                outdated = executor.record.clone();
                executor.undo_last(&mut FakeRunner::default(), &mut UndoReport::default()).unwrap();
            }
            executor.store.write(&outdated.unwrap()).unwrap();
            drop(executor);
            assert!(root.undo(&mut FakeRunner::default()).kept.is_empty());
            assert_eq!(root.snapshot(), before, "{last}");
        }
    }
}

#[test]
fn an_undo_goes_on_after_a_failed_command() {
    let root = TestRoot::new();
    let before = root.snapshot();
    root.apply(&plan(RESOLVED)).unwrap();
    let mut runner = FakeRunner { failing: Some(0), ..FakeRunner::default() };
    assert_eq!(root.undo(&mut runner).failures.len(), 1);
    assert_eq!(runner.commands[0], "systemctl stop usher-dns.service");
    assert!(runner.commands.iter().any(|command| command == "ip link delete usher0"));
    assert_eq!(root.snapshot(), before);
}

/// A host on which the keeper has hidden the name servers.
fn root_with_relay() -> TestRoot {
    let kind = ResolverKind::NewForwarder { owner: ResolvConfOwner::Nobody, has_systemd: true };
    let resolver = HostResolver { uses_relay: true, is_relay_alone: true, ..HostResolver::of_kind(kind) };
    let root = TestRoot::new();
    root.apply(&ResolverPlan::new(resolver, &route(8600))).unwrap();
    let path = root.path("etc/servers");
    fs::write(&path, hidden_servers::hide(&fs::read(&path).unwrap(), &[], "a command")).unwrap();
    root
}

#[test]
fn a_copy_that_a_vpn_client_will_restore_works_without_the_relay() {
    let root = root_with_relay();
    let copy = root.path("run/vpnc/resolv.conf-backup.7");
    fs::create_dir_all(copy.parent().unwrap()).unwrap();
    fs::copy(root.path("etc/servers"), &copy).unwrap();
    root.undo(&mut FakeRunner::default());
    assert_eq!(fs::read_to_string(copy).unwrap(), fs::read_to_string(root.path("etc/servers")).unwrap());
}

/// Not even root can write to a directory.
fn swap_file_and_directory(root: &TestRoot) {
    let (path, aside) = (root.path("etc/servers"), root.path("aside"));
    if path.is_dir() {
        fs::remove_dir(&path).unwrap();
        fs::rename(&aside, &path).unwrap();
    } else {
        fs::rename(&path, &aside).unwrap();
        fs::create_dir(&path).unwrap();
    }
}

#[test]
fn the_relay_and_its_record_stay_while_the_name_servers_cannot_be_restored() {
    struct BreakingRunner<'r>(&'r TestRoot);
    impl CommandRunner for BreakingRunner<'_> {
        fn run(&mut self, command: &HostCommand) -> Result<(), CommandFailure> {
            assert_eq!(command.to_string(), "systemctl stop usher-dns-keeper.service");
            assert!(!self.0.path("etc/servers").is_dir(), "the keeper runs on if the fault is known");
            swap_file_and_directory(self.0);
            Ok(())
        }
    }
    for is_broken_before in [true, false] {
        let root = root_with_relay();
        let paths = || root.snapshot().into_keys().collect::<Vec<_>>();
        let installed = paths();
        if is_broken_before {
            swap_file_and_directory(&root);
        }
        let error = PlanExecutor::open(&root.location).unwrap().undo(&mut BreakingRunner(&root)).unwrap_err();
        assert!(error.to_string().contains("/etc/resolv.conf") && error.to_string().contains("again"), "{error}");
        swap_file_and_directory(&root);
        assert_eq!(paths(), installed);
        let mut runner = FakeRunner::default();
        root.undo(&mut runner);
        assert_eq!(runner.commands[0], "systemctl stop usher-dns-keeper.service", "a boot may have started it");
        assert_eq!(fs::read_to_string(root.path("etc/resolv.conf")).unwrap().trim_end(), RESOLV_CONF);
    }
}

#[test]
fn a_file_and_its_copies_that_have_only_the_relay_get_the_saved_servers() {
    let root = root_with_relay();
    let paths = [facts::RESOLV_CONF, facts::RESOLVCONF_RECORD, "/etc/resolv.conf.bak"]
        .map(|path| root.location.resolve(Path::new(path)));
    files::write(&root.location.resolve(Path::new(facts::SAVED_SERVERS)), b"nameserver 192.0.2.7\n").unwrap();
    paths.iter().for_each(|path| files::write(path, b"nameserver 169.254.86.53\n").unwrap());
    root.undo(&mut FakeRunner::default());
    assert_eq!(paths.map(|path| fs::read_to_string(path).unwrap()), ["nameserver 192.0.2.7\n"; 3]);
}

#[test]
fn the_relay_of_an_outer_host_stays() {
    let kind = ResolverKind::NewForwarder { owner: ResolvConfOwner::Nobody, has_systemd: true };
    let root = TestRoot::new();
    fs::write(root.path("etc/resolv.conf"), "nameserver 169.254.86.53\n").unwrap();
    let before = root.snapshot();
    root.apply(&ResolverPlan::new(HostResolver { uses_relay: true, ..HostResolver::of_kind(kind) }, &route(8600)))
        .unwrap();
    root.undo(&mut FakeRunner::default());
    assert_eq!(root.snapshot(), before);
}

#[test]
fn later_edits_are_kept() {
    let root = TestRoot::new();
    let (resolv_conf, edited) = (root.path("etc/resolv.conf"), root.path("etc/dnsmasq.d/usher-dns.conf"));
    root.apply(&plan(DHCLIENT)).unwrap();
    fs::write(&resolv_conf, fs::read_to_string(&resolv_conf).unwrap() + "\noptions edns0\n").unwrap();
    fs::write(&edited, "mine").unwrap();
    assert_eq!(root.undo(&mut FakeRunner::default()).kept, [Path::new("/etc/dnsmasq.d/usher-dns.conf")]);
    assert_eq!(fs::read_to_string(&resolv_conf).unwrap(), format!("{RESOLV_CONF}\noptions edns0\n"));
    assert!(matches!(root.apply(&plan(DHCLIENT)), Err(ExecutorError::ForeignFile(_))));
    root.undo(&mut FakeRunner::default());
    assert_eq!(fs::read_to_string(&edited).unwrap(), "mine");

    root.apply(&plan(RESOLVED)).unwrap();
    fs::remove_file(&resolv_conf).unwrap();
    fs::write(&resolv_conf, "mine").unwrap();
    assert_eq!(root.undo(&mut FakeRunner::default()).kept, [Path::new("/etc/resolv.conf")]);
    assert_eq!(fs::read_to_string(&resolv_conf).unwrap(), "mine");
}

#[test]
fn there_is_one_executor_at_a_time() {
    let root = TestRoot::new();
    let _first = PlanExecutor::open(&root.location).unwrap();
    assert!(matches!(PlanExecutor::open(&root.location), Err(ExecutorError::Locked)));
}
