//! glibc, musl, Go and c-ares behind each resolver that `usher dns install` configures.

use super::{
    lookups::{
        NAME_SERVER, QUICK_NAME, RunningLookups, SERVICE, SLOW_NAME, assert_no_false_result, leaked_names,
        start_name_server,
    },
    machines::{MachineNetwork, TestMachine},
    resolver::host_with_agent,
};

/// The agent is down for 1.5 s, with its sockets kept by systemd as the package has it, and with its port closed.
const RESTARTS: [&str; 2] = ["", "FileDescriptorStoreMax=0\n"];

/// `prepare` makes [`NAME_SERVER`] the server of the host's resolver.
fn assert_all_libraries_resolve(kind: &str, resolver: &str, prepare: impl FnOnce(&TestMachine<'_>)) {
    let network = MachineNetwork::start();
    let host = host_with_agent(&network, kind);
    start_name_server(&network, "plain");
    prepare(&host);
    let output = host.run("usher dns install");
    assert!(output.contains(&format!("Resolver: {resolver}\n")) && !output.contains("Warning"), "{output}");

    for mode in ["plain", "cookies"] {
        start_name_server(&network, mode);
        let lookups = RunningLookups::start(&network, &host, &[SERVICE, QUICK_NAME, SLOW_NAME]);
        for settings in RESTARTS {
            let drop_in = format!("[Service]\nExecStartPre=sleep 1.5\n{settings}");
            host.write("/etc/systemd/system/usher.service.d/restart.conf", &drop_in);
            host.run("systemctl daemon-reload; systemctl restart usher");
            lookups.wait_for_progress();
        }
        let counts = lookups.finish();
        println!("{resolver}, {mode}: {counts:?}");
        assert_no_false_result(&counts, mode);
        assert_eq!(leaked_names(&network), "");
    }
}

/// Gives dhclient's `resolv.conf` this name server.
fn supersede(host: &TestMachine<'_>, server: &str) {
    host.write("/etc/dhcp/dhclient.conf", &format!("supersede domain-name-servers {server};\n"));
    host.control("reboot");
    host.wait_for_service("web", &host.address);
}

#[test]
#[ignore = "needs root, and the machines and programs of .ci/install-programs"]
fn behind_the_relay() {
    assert_all_libraries_resolve("ifupdown", "Usher's relay", |host| supersede(host, NAME_SERVER));
}

#[test]
#[ignore = "needs root, and the machines and programs of .ci/install-programs"]
fn behind_dnsmasq() {
    assert_all_libraries_resolve("ifupdown", "the host's dnsmasq", |host| {
        host.run("apt-get -qy install dnsmasq");
        host.write("/etc/dnsmasq.d/site.conf", &format!("no-resolv\nserver={NAME_SERVER}\n"));
        supersede(host, "127.0.0.1");
    });
}

#[test]
#[ignore = "needs root, and the machines and programs of .ci/install-programs"]
fn behind_unbound() {
    assert_all_libraries_resolve("ifupdown", "Unbound", |host| {
        host.run("apt-get -qy install unbound; rm /etc/unbound/unbound.conf.d/root-auto*");
        // By default it gives up on a slow name of a server that is otherwise quick.
        let server = "server:\n  module-config: iterator\n  infra-cache-min-rtt: 1000\n";
        let settings = format!("{server}forward-zone:\n  name: .\n  forward-addr: {NAME_SERVER}\n");
        host.write("/etc/unbound/unbound.conf.d/site.conf", &settings);
        supersede(host, "127.0.0.1");
    });
}

#[test]
#[ignore = "needs root, and the machines and programs of .ci/install-programs"]
fn behind_systemd_resolved() {
    assert_all_libraries_resolve("resolved", "systemd-resolved", |host| {
        host.run(&format!("resolvectl dns eth0 {NAME_SERVER}"));
    });
}
