//! The units of the package on a running host: restarts, reloads, failures and the sandbox.

use usher_tests::code_blocks;

use super::machines::{MachineNetwork, SERVER, TestMachine, WEB};

/// Prints the addresses of the sockets of DNS and of forwards, each once.
const SOCKETS: &str =
    "echo $(ss --no-header --listening --udp --tcp --numeric | grep -oE '[0-9.]+:8[06][0-9]{2} ' | sort -u)";

/// A check that records its environment and its open sockets, and one of each kind that the sandbox could break.
const CHECKS: &str = r#"
enable_local_script_checks = true
service {
  name = "checked"
  checks = [
    { args = ["sh", "-c", "(env; ls -l /proc/$$/fd) >/tmp/new && mv /tmp/new /tmp/inherited"], interval = "1s" },
    { args = ["pgrep", "systemd-journal"], interval = "1s" },
    { args = ["curl", "--silent", "http://localhost:8500/v1/status/leader"], interval = "1s" },
    { os_service = "dbus.service", interval = "1s" },
  ]
}
"#;

/// Stands in for Docker's socket, which only its group may use, and prints the first request.
const DOCKER_SOCKET: &str = r#"
groupadd --system docker
python3 -c '
import grp, os, socket
listener = socket.socket(socket.AF_UNIX)
listener.bind("/run/engine.sock")
os.chown("/run/engine.sock", 0, grp.getgrnam("docker").gr_gid)
os.chmod("/run/engine.sock", 0o660)
listener.listen()
print(listener.accept()[0].recv(4).decode())' &
echo 'FLAGS=-docker=unix:///run/engine.sock -tag=a' | install --mode=600 /dev/stdin /etc/default/usher-registrar
systemctl --quiet enable --now usher-registrar
wait
"#;

fn property(host: &TestMachine<'_>, name: &str) -> String {
    host.run(&format!("systemctl show --property={name} --value usher"))
}

/// Runs a script that ends the agent's process, and waits until systemd has started another one.
fn wait_for_restart_after(host: &TestMachine<'_>, script: &str) {
    let before = property(host, "MainPID");
    host.run(script);
    let has_restarted = format!("[ $(systemctl show --property=MainPID --value usher) != {before} ]");
    host.wait_for(&format!("{has_restarted} && systemctl is-active usher"), "active");
}

#[test]
#[ignore = "needs root, and the machines of .ci/install-programs"]
fn kept_sockets_neither_block_a_start_nor_stay_without_a_reader() {
    let network = MachineNetwork::start();
    let host = network.boot("one", "resolved");
    host.start_agent(&format!("{SERVER}{WEB}"));
    let forwards = r#"forward { "8081" = "web", "8082" = "web", "udp://8083" = "web" }"#;
    for (settings, sockets) in [
        (forwards, "127.0.0.1:8081 127.0.0.1:8082 127.0.0.1:8083 127.0.0.1:8600"),
        (
            r#"ports { dns = 8081 } forward { "0.0.0.0:8082" = "web", "8600" = "web" }"#,
            "0.0.0.0:8082 127.0.0.1:8081 127.0.0.1:8600",
        ),
        (r#"client_addr = "0.0.0.0""#, "0.0.0.0:8600"),
        ("ports { http = 8600 dns = 8601 }", "127.0.0.1:8600 127.0.0.1:8601"),
        ("", "127.0.0.1:8600"),
    ] {
        host.write("/etc/usher.d/listen.hcl", settings);
        host.run("systemctl restart usher");
        assert_eq!(host.run(SOCKETS), sockets, "{settings}");
    }

    let (file, drop_in) = ("/etc/usher.d/listen.hcl", "/etc/systemd/system/usher.service.d/start.conf");
    host.write("/etc/usher.d/forwards.hcl", forwards);
    host.run("useradd --system --gid usher other");
    host.write(drop_in, "[Service]\nUser=other");
    host.run("systemctl daemon-reload && systemctl restart usher");
    for (path, text) in [
        (file, "service {"),
        (drop_in, "[Service]\nExecStart=\nExecStart=/usr/bin/usher agent -unknown-flag"),
        (drop_in, "[Service]\nExecStart=\nExecStart=/usr/bin/missing"),
    ] {
        host.write(path, text);
        assert!(host.try_run("systemctl daemon-reload && systemctl restart usher").is_err(), "{text}");
        host.wait_for(SOCKETS, "");
        host.run(&format!("rm {path} && systemctl daemon-reload"));
        host.wait_for("systemctl is-active usher", "active");
    }

    // The agent waits for an address.
    host.write(file, "server = false\nbootstrap_expect = 0\nretry_join = [\"10.251.0.12\"]");
    host.run("rm /etc/usher.d/site.hcl /var/lib/usher/*-address; systemctl stop systemd-networkd{.socket,}");
    host.run("ip address flush dev eth0; systemctl restart usher");
    assert_eq!(host.run(SOCKETS), "");
}

#[test]
#[ignore = "needs root, and the machines of .ci/install-programs"]
fn only_a_leave_keeps_the_agent_down() {
    let network = MachineNetwork::start();
    let server = network.boot("server", "resolved");
    server.start_agent(SERVER);
    let client = network.boot("client", "resolved");
    client.write(
        "/etc/usher.d/z.hcl",
        "leave_on_terminate = true\nrestart_grace = \"30m\"\nperformance { leave_drain_time = \"1ms\" }",
    );
    client.start_agent(&format!("{WEB}retry_join = [\"{}\"]", server.address));
    server.wait_for_service("web", &client.address);

    client.run("systemctl restart usher");
    wait_for_restart_after(&client, "pkill -TERM --exact usher");
    assert_eq!(server.run("journalctl --unit=usher | grep --count -E 'deregistering|health critical' || :"), "0");
    for signal in ["INT", "QUIT", "KILL", "STOP"] {
        wait_for_restart_after(&client, &format!("pkill -{signal} --exact usher"));
        server.wait_for_service("web", &client.address);
    }
    assert_eq!(client.run("journalctl --unit=usher | grep --count 'Watchdog timeout'"), "1");

    let status = "usher members | awk '$1 == \"client\" { print $3 }'";
    client.run("systemctl stop usher");
    server.wait_for(status, "left");
    client.run("systemctl start usher");
    server.wait_for(status, "alive");
    client.run("usher leave");
    client.wait_for("systemctl show --property=SubState --value usher", "dead");
}

#[test]
#[ignore = "needs root, and the machines of .ci/install-programs"]
fn the_unit_reloads_logs_and_confines_the_agent() {
    let network = MachineNetwork::start();
    let host = network.boot("one", "resolved");
    // A reload does not go through the API.
    host.start_agent(&format!("{SERVER}{CHECKS}http_config {{ block_endpoints = [\"/v1/agent/reload\"] }}"));
    assert_eq!(property(&host, "NoNewPrivileges"), "no");
    host.run(&code_blocks::of_section("production.md", "systemd service")[0]);
    host.run("rm -f /tmp/inherited");
    host.wait_for_service("checked", &host.address);
    host.wait_for("grep --count -E 'NOTIFY_|LISTEN_|WATCHDOG_|USHER_|socket:' /tmp/inherited || [ $? = 1 ]", "0");
    host.run("systemd-analyze verify --man=no /lib/systemd/system/usher*.service");
    host.run("for unit in usher usher-registrar; do systemd-analyze security --threshold=30 $unit; done");
    host.write("/etc/systemd/system/usher.service.d/override.conf", "[Service]\nProtectHome=yes");
    host.run("systemctl daemon-reload");
    assert_eq!(property(&host, "ProtectHome"), "yes");

    host.write("/etc/usher.d/web.hcl", "service {");
    assert!(host.try_run("systemctl reload usher").is_err());
    host.wait_for("journalctl --unit=usher | grep --count 'Error reloading: .*web.hcl'", "1");
    host.write("/etc/usher.d/web.hcl", WEB);
    host.run("systemctl reload usher");
    host.wait_for_service("web", &host.address);

    host.write("/etc/usher.d/web.hcl", "service {");
    host.run("pkill -HUP --exact usher");
    let with_priority = |priority| format!("journalctl --identifier=usher --priority={priority} --output=cat");
    host.wait_for(&format!("{} | grep --count 'ERROR.*Failed to reload'", with_priority("err")), "1");
    assert_eq!(host.run(&format!("{} | grep --count INFO || :", with_priority("warning"))), "0");

    host.write("/etc/usher.d/web.hcl", "ports { dns = 53 }\naddresses { dns = \"0.0.0.0\" }");
    assert!(host.try_run("systemctl restart usher").is_err());
    host.wait_for(
        &format!("{} | grep -om1 'such as systemd-resolved'", with_priority("err")),
        "such as systemd-resolved",
    );

    host.run("rm /etc/usher.d/web.hcl && systemctl restart usher");
    assert_eq!(host.run(DOCKER_SOCKET), "GET");
}

#[test]
#[ignore = "needs root, and the machines of .ci/install-programs"]
fn the_child_of_a_wrapper_gets_its_signals_and_no_watchdog() {
    let network = MachineNetwork::start();
    let host = network.boot("one", "resolved");
    host.start_agent(&format!("{SERVER}{WEB}"));
    let wrapper = "Type=simple\nExecStart=\nExecStart=sh -c 'usher agent -config-dir=/etc/usher.d; exit'";
    for (settings, timeout) in [("", "30s"), ("WatchdogSec=0", "0"), ("WatchdogSec=5min", "5min"), (wrapper, "100y")] {
        host.write("/etc/systemd/system/usher.service.d/override.conf", &format!("[Service]\n{settings}"));
        host.run("systemctl daemon-reload && systemctl restart usher");
        host.wait_for_service("web", &host.address);
        assert_eq!(property(&host, "WatchdogUSec"), timeout);
    }
    for (verb, signal) in [("restart", "terminated"), ("stop", "quit")] {
        host.wait_for_service("web", &host.address);
        let journal = format!("journalctl _SYSTEMD_INVOCATION_ID={}", property(&host, "InvocationID"));
        host.run(&format!("systemctl {verb} usher"));
        host.wait_for(&format!("{journal} | grep -cE 'signal={signal}|shutdown complete'"), "2");
    }
    host.write(
        "/etc/systemd/system/usher.service.d/ready.conf",
        "[Service]\nType=notify\nNotifyAccess=all\nWatchdogSec=0",
    );
    host.run("systemctl daemon-reload && systemctl start usher && systemctl restart usher");
}
