//! Installations on a host whose commands and lookups are faked.

use std::{assert_matches, fs};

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
    does_keeper_hide: bool,
    mode: InstallMode,
    /// The warnings of each plan.
    announced: Vec<Vec<ResolverWarning>>,
}

impl FakeHost {
    fn new() -> Self {
        Self {
            facts: host(RESOLV_CONF).running("dhclient"),
            runner: FakeRunner::default(),
            unresolved: "",
            does_keeper_hide: true,
            mode: InstallMode::Harmless,
            announced: Vec::new(),
        }
    }

    fn in_mode(mode: InstallMode) -> Self {
        Self { mode, ..Self::new() }
    }

    fn install(&mut self, root: &TestRoot, port: u16) -> Result<InstallOutcome, InstallError> {
        let expected = ExpectedNames { service: Some("service".into()), other: Some("other".into()) };
        let request = InstallRequest { route: route(port), mode: self.mode, expected };
        let mut announced = Vec::new();
        let outcome = install(&root.location, self, &request, &mut |_, warnings| announced.push(warnings.to_vec()));
        self.announced = announced;
        outcome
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

    fn is_relay_alone(&self, _timeout: Duration) -> bool {
        self.does_keeper_hide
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
    // A relay is updated in place, and dnsmasq is replaced. A relay that fails alone gets another attempt.
    let table = [
        (InstallMode::KeepingServers, false),
        (InstallMode::KeepingServers, true),
        (InstallMode::Harmless, true),
        (InstallMode::Forced, true),
    ];
    for (mode, has_former) in table {
        let prepared = || {
            let root = TestRoot::new();
            if has_former {
                FakeHost::in_mode(mode).install(&root, 8600).unwrap();
            }
            root
        };
        let mut healthy = FakeHost::in_mode(mode);
        healthy.install(&prepared(), 8653).unwrap();
        let failing = |index| FakeHost {
            runner: FakeRunner { failing: Some(index), commands: Vec::new() },
            ..FakeHost::in_mode(mode)
        };
        let unresolved = |unresolved| FakeHost { unresolved, ..FakeHost::in_mode(mode) };
        let refused = FakeHost { facts: host(RESOLV_CONF).running("udhcpc"), ..unresolved("service") };
        let hosts = (0..healthy.runner.commands.len()).map(failing).chain(["service", "other"].map(unresolved));
        for mut host in hosts.chain([refused]) {
            let root = prepared();
            let before = root.snapshot();
            let error = host.install(&root, 8653).unwrap_err();
            assert_matches!(error, InstallError::RolledBack(_) | InstallError::Refused(_));
            assert_eq!(root.snapshot(), before, "{error}");
        }
    }
}

#[test]
fn a_relay_that_is_not_safe_alone_is_put_first_after_a_warning() {
    let expected = TestRoot::new();
    let first = FakeHost::in_mode(InstallMode::KeepingServers).install(&expected, 8600).unwrap().plan;
    let failing = FakeHost { runner: FakeRunner { failing: Some(1), commands: Vec::new() }, ..FakeHost::new() };
    for (mut host, cause) in
        [(FakeHost { does_keeper_hide: false, ..FakeHost::new() }, "keeper"), (failing, "ip route")]
    {
        let root = TestRoot::new();
        assert_eq!(host.install(&root, 8600).unwrap().plan, first);
        assert_eq!(root.snapshot().len(), expected.snapshot().len());
        assert!(
            host.announced[0].is_empty() && host.announced[1][0].to_string().contains(cause),
            "{:?}",
            host.announced
        );
    }
}

#[test]
fn a_relay_is_updated_without_being_stopped() {
    for mode in [InstallMode::Harmless, InstallMode::KeepingServers] {
        let root = TestRoot::new();
        FakeHost::in_mode(mode).install(&root, 8600).unwrap();
        let mut host = FakeHost::new();
        let plan = host.install(&root, 8653).unwrap().plan;
        let commands = host.runner.commands.join("\n");
        assert!(commands.contains("restart usher-dns.service") && !commands.contains("stop"), "{commands}");
        assert_eq!(root.location.read_record().unwrap().unwrap().plan(), plan);
        assert_eq!(fs::read_to_string(root.path("etc/resolv.conf")).unwrap().matches("127.0.0.1").count(), 1);
    }
}

#[test]
fn a_keeper_that_has_stopped_is_restarted_and_one_with_a_reason_is_not() {
    let root = TestRoot::new();
    FakeHost::new().install(&root, 8600).unwrap();
    let mut host = FakeHost { does_keeper_hide: false, ..FakeHost::new() };
    let error = host.install(&root, 8600).unwrap_err();
    assert!(error.to_string().contains("keeper") && !host.runner.commands.is_empty(), "{error}");
    host.facts.keeper_notice = Some("macvlan".into());
    assert!(!host.install(&root, 8600).unwrap().is_changed);
    assert!(host.announced[0][0].to_string().contains("because macvlan"));
}

#[test]
fn an_edited_installation_is_not_replaced() {
    let (root, mut host) = (TestRoot::new(), FakeHost::new());
    host.install(&root, 8600).unwrap();
    fs::write(root.path("etc/systemd/system/usher-dns.service"), "mine").unwrap();
    let before = root.snapshot();
    assert_matches!(host.install(&root, 8653), Err(InstallError::Executor(ExecutorError::ForeignFile(_))));
    assert_eq!(root.snapshot(), before);
}

#[test]
fn the_installed_mechanism_stays_whatever_the_host_or_the_flags_ask_for() {
    let modes = [InstallMode::Harmless, InstallMode::KeepingServers, InstallMode::Forced];
    for (first, second) in modes.into_iter().flat_map(|first| modes.map(|second| (first, second))) {
        // With a deleted file and an agent that does not answer, the host is examined again.
        for is_damaged in [false, true] {
            let root = TestRoot::new();
            let installed = FakeHost::in_mode(first).install(&root, 8600).unwrap().plan.resolver;
            let mut node = FakeHost { facts: host(RESOLV_CONF).running("kubelet"), ..FakeHost::in_mode(second) };
            let mut expected = ExpectedNames { service: Some("service".into()), other: None };
            if is_damaged {
                fs::remove_file(root.path("etc/systemd/system/usher-dns.service")).unwrap();
                expected.service = None;
            }
            let request = InstallRequest { route: route(8653), mode: second, expected };
            let mut text = String::new();
            let mut observer =
                |_: &ResolverPlan, all: &[ResolverWarning]| text.extend(all.iter().map(ToString::to_string));
            assert_eq!(install(&root.location, &mut node, &request, &mut observer).unwrap().plan.resolver, installed);
            assert!(text.contains("CoreDNS") && text.contains("run 'usher dns uninstall'"), "{text}");
            assert_eq!(text.contains("mechanism stays"), installed.contradicts(second), "{text}");
        }
    }
}

#[test]
fn a_host_that_has_got_another_resolver_gets_its_mechanism() {
    let root = TestRoot::new();
    FakeHost::new().install(&root, 8600).unwrap();
    fs::write(root.path("etc/resolv.conf"), "nameserver 127.0.0.53\n").unwrap();
    let mut host = FakeHost { facts: host("nameserver 127.0.0.53\n").running("systemd-resolve"), ..FakeHost::new() };
    let request =
        InstallRequest { route: route(8600), mode: InstallMode::Harmless, expected: ExpectedNames::default() };
    let outcome = install(&root.location, &mut host, &request, &mut |_, _| {}).unwrap();
    assert_eq!(outcome.plan.resolver.to_string(), "systemd-resolved");
}

#[test]
fn a_file_that_another_program_has_taken_is_refused_before_any_change() {
    let root = TestRoot::new();
    FakeHost::new().install(&root, 8600).unwrap();
    let content = "# managed by Puppet\nnameserver 192.0.2.1\n";
    fs::write(root.path("etc/resolv.conf"), content).unwrap();
    let before = root.snapshot();
    let mut host = FakeHost { facts: host(content), unresolved: "service", ..FakeHost::new() };
    let error = host.install(&root, 8600).unwrap_err().to_string();
    assert!(error.contains("Puppet") && error.contains("nameserver 127.0.0.1"), "{error}");
    assert_eq!((root.snapshot(), host.runner.commands.len()), (before, 0));
}
