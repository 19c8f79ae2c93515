//! The package from its installation to its removal, through boots and shutdowns.

use std::fs;

use tempfile::TempDir;
use usher_tests::{binary::other_build, environment::clean_command, workspace};

use super::machines::{MachineNetwork, SERVER, TestMachine, WEB};
use crate::packages::scripts::{output_of, stripped};

/// A unit that looks up a service when it starts, and when it stops. It stops only once its own instance has left DNS.
const APPLICATION: &str = r#"
[Unit]
After=nss-lookup.target
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/bin/sh -c 'getent hosts db.service.consul >/srv/at-start'
ExecStop=/bin/sh -c 'while getent hosts web.service.consul; do sleep 0.1; done'
ExecStop=/bin/sh -c 'getent hosts db.service.consul >/srv/at-stop'
[Install]
WantedBy=multi-user.target
"#;

/// Queries without a pause and without a second try, while the package is upgraded. Prints the answers of each round.
const UPGRADE: &str = r#"
yes web.service.consul | head -n 20 >/tmp/questions
ask() { echo $(dig @127.0.0.1 -p 8600 +short +tries=1 +time=60 -f /tmp/questions | uniq --count); }
(until [ -e /tmp/upgraded ]; do ask; done) >/tmp/answers 2>&1 &
until [ -s /tmp/answers ]; do sleep 0.1; done
dpkg --install /srv/usher.deb >/dev/null
touch /tmp/upgraded
wait
sort --unique /tmp/answers
"#;

/// The package of a release, made by the scripts of its commit from the binary that `variable` names.
fn released_package(commit: &str, variable: &str) -> Vec<u8> {
    let directory = TempDir::new().unwrap();
    let script = r#"git -C "$1" archive "$3" packages LICENSE-MIT | tar --extract
        packages/deb "$2" >/dev/null
        mv usher_*.deb before.deb"#;
    let program = stripped(&other_build(variable), directory.path());
    output_of(
        clean_command("sh")
            .current_dir(&directory)
            .args(["-euc", script, "sh"])
            .arg(workspace())
            .arg(program)
            .arg(commit),
    );
    fs::read(directory.path().join("before.deb")).unwrap()
}

/// Waits until applications on this host get these addresses for a service.
fn wait_for_lookup(host: &TestMachine<'_>, service: &str, addresses: &str) {
    host.wait_for(&format!("getent hosts {service}.service.consul | cut -d' ' -f1"), addresses);
}

#[test]
#[ignore = "needs root, and the machines of .ci/install-programs"]
fn applications_resolve_services_from_the_boot_to_the_shutdown() {
    let network = MachineNetwork::start();
    let server = network.boot("server", "resolved");
    server.start_agent(&format!("{SERVER}service {{ name = \"db\" }}"));
    let client = network.boot("client", "resolved");
    // The grace would outlast the test.
    client.start_agent(&format!("{WEB}retry_join = [\"{}\"]\nrestart_grace = \"30m\"", server.address));
    server.wait_for_service("web", &client.address);
    client.run("usher dns install");
    wait_for_lookup(&client, "db", &server.address);
    client.write("/etc/systemd/system/application.service", APPLICATION);
    client.run("systemctl enable --now application && systemctl restart usher");
    assert_eq!(server.run("journalctl --unit=usher | grep --count 'marking health critical' || :"), "0");

    client.control("reboot");
    assert_eq!(client.run("cut -d' ' -f1 /srv/at-stop /srv/at-start"), format!("{0}\n{0}", server.address));
    assert_eq!(client.run("systemctl is-system-running"), "running");
    server.wait_for_service("web", &client.address);

    // The next boot never ends.
    client.write("/etc/systemd/system/application.service", "[Service]\nType=oneshot\nExecStart=sleep 1h");
    client.control("poweroff");
    let explain = "usher dns explain web.service.consul | grep -om1 'the host was shut down' || :";
    server.wait_for(explain, "the host was shut down");

    // The agent counts as started without a network, and joins when that comes.
    client.control("unplug");
    client.control("start");
    client.wait_for("systemctl is-active usher", "active");
    client.control("plug");
    server.wait_for_service("web", &client.address);
    client.control("poweroff");
    server.wait_for(explain, "the host was shut down");

    // An only server has its own instances back when other units start, unless the machine is too busy for that.
    server.run("usher dns install");
    server.write("/etc/systemd/system/application.service", APPLICATION);
    server.run("systemctl enable application");
    server.control("reboot");
    let times = "systemctl show --value --property=ExecMainStartTimestampMonotonic,ActiveEnterTimestampMonotonic usher";
    let has_given_up =
        server.try_run(&format!("set -- $({times} | sort --numeric-sort); (($2 - $1 > 5000000))")).is_ok();
    assert!(has_given_up || server.run("cut -d' ' -f1 /srv/at-start") == server.address);
}

#[test]
#[ignore = "needs root, git, the machines of .ci/install-programs, and the release before in USHER_BEFORE"]
fn the_package_of_the_release_before_is_upgraded_and_downgraded_with_its_resolver() {
    let network = MachineNetwork::start();
    let host = network.boot("one", "ifupdown");
    let commit = fs::read_to_string(workspace().join("testdata/released/before")).unwrap();
    host.copy("/srv/before.deb", &released_package(commit.trim(), "USHER_BEFORE"));
    host.run("dpkg --install /srv/before.deb");
    host.write("/etc/usher.d/site.hcl", &format!("{SERVER}{WEB}"));
    host.run("systemctl enable --now usher");
    host.wait_for_service("web", &host.address);
    host.run("usher dns install");

    assert_eq!(host.run(UPGRADE), format!("20 {}", host.address));
    for step in ["usher dns uninstall; usher dns install", "dpkg --install /srv/before.deb", "usher dns install"] {
        host.run(step);
        wait_for_lookup(&host, "web", &host.address);
    }
}
