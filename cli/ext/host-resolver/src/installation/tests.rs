//! Installations on a host whose commands and lookups are faked.

use std::fs;

use super::*;
use crate::{
    detection::tests::host,
    executor::{
        CommandFailure,
        tests::{FakeRunner, RESOLV_CONF, TestRoot, route},
    },
    step::HostCommand,
};

struct FakeHost {
    facts: ResolverFacts,
    runner: FakeRunner,
    unresolved: &'static str,
    mode: InstallMode,
}

impl FakeHost {
    fn new() -> Self {
        Self {
            facts: host(RESOLV_CONF).running("dhclient"),
            runner: FakeRunner::default(),
            unresolved: "",
            mode: InstallMode::Harmless,
        }
    }

    fn install(&mut self, root: &TestRoot, port: u16) -> Result<InstallOutcome, InstallError> {
        let expected = ExpectedNames { service: Some("service".into()), other: Some("other".into()) };
        install(&root.location, self, &route(port), self.mode, &expected)
    }
}

impl CommandRunner for FakeHost {
    fn run(&mut self, command: &HostCommand) -> Result<(), CommandFailure> {
        self.runner.run(command)
    }
}

impl HostAccess for FakeHost {
    fn facts(&self) -> Result<ResolverFacts, ExecutorError> {
        Ok(self.facts.clone())
    }

    fn resolves(&self, name: &str, _timeout: Duration) -> bool {
        name != self.unresolved
    }
}

#[test]
fn the_same_route_changes_nothing_and_another_replaces_it() {
    let (root, mut host) = (TestRoot::new(), FakeHost::new());
    let before = root.snapshot();
    assert!(uninstall(&root.location, &mut host).unwrap().is_none());
    assert!(host.install(&root, 8600).unwrap().is_changed);
    let (installed, command_count) = (root.snapshot(), host.runner.commands.len());
    assert!(!host.install(&root, 8600).unwrap().is_changed);
    assert_eq!((&root.snapshot(), host.runner.commands.len()), (&installed, command_count));

    fs::remove_file(root.path("etc/dhcp/dhclient-enter-hooks.d/usher-dns")).unwrap();
    assert!(host.install(&root, 8600).unwrap().is_changed);
    assert_eq!(root.snapshot(), installed);

    assert!(host.install(&root, 8653).unwrap().is_changed);
    assert!(root.snapshot().values().all(|content| !content.contains(":8600")));
    assert!(uninstall(&root.location, &mut host).unwrap().is_some());
    assert_eq!(root.snapshot(), before);
}

#[test]
fn every_failure_leaves_the_former_state() {
    // A replacement first runs the four commands of the undo.
    for (has_former, command_count) in [(false, 3), (true, 7)] {
        let failing =
            |index| FakeHost { runner: FakeRunner { failing: Some(index), commands: Vec::new() }, ..FakeHost::new() };
        let unresolved = |unresolved| FakeHost { unresolved, ..FakeHost::new() };
        let refused = FakeHost { facts: host(RESOLV_CONF).running("udhcpc"), ..FakeHost::new() };
        for mut host in (0..command_count).map(failing).chain(["service", "other"].map(unresolved)).chain([refused]) {
            let root = TestRoot::new();
            if has_former {
                FakeHost::new().install(&root, 8600).unwrap();
            }
            let before = root.snapshot();
            let error = host.install(&root, 8653).unwrap_err();
            assert!(matches!(error, InstallError::RolledBack(_) | InstallError::Refused(_)), "{error}");
            assert_eq!(root.snapshot(), before, "{error}");
        }
    }
}

#[test]
fn an_edited_installation_is_not_replaced() {
    let (root, mut host) = (TestRoot::new(), FakeHost::new());
    host.install(&root, 8600).unwrap();
    fs::write(root.path("etc/systemd/system/usher-dns.service"), "mine").unwrap();
    let before = root.snapshot();
    assert!(matches!(host.install(&root, 8653), Err(InstallError::Executor(ExecutorError::ForeignFile(_)))));
    assert_eq!(root.snapshot(), before);
}

#[test]
fn a_forced_installation_is_repaired_or_else_left_untouched() {
    let root = TestRoot::new();
    FakeHost { mode: InstallMode::Forced, ..FakeHost::new() }.install(&root, 8600).unwrap();
    let forced = root.snapshot();
    let mut node = FakeHost { facts: host(RESOLV_CONF).running("kubelet"), ..FakeHost::new() };
    assert!(matches!(node.install(&root, 8600), Err(InstallError::NotReplaced(_))));
    assert_eq!((root.snapshot(), node.runner.commands.len()), (forced, 0));
    let repaired = FakeHost::new().install(&root, 8600).unwrap();
    assert!(repaired.is_changed && repaired.plan.resolver.uses_relay);
}
