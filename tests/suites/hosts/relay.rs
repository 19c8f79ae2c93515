//! The relay as the only name server of a host with systemd: no fault of its own costs the host its names.

use super::{
    lookups::{
        NAME_SERVER, QUICK_NAME, RunningLookups, SERVICE, assert_no_false_result, leaked_names, start_name_server,
    },
    machines::{MachineNetwork, TestMachine},
    resolver::{NAME_SERVERS, OTHER_ADDRESSES, OTHER_NAMES, RELAY, host_with_agent, lookup},
};

const RELAY_PROCESS: &str = "systemctl show --value --property=MainPID usher-dns";
const HIDDEN_SERVERS: &str = "sed -n 's/^#usher-dns//p' /etc/resolv.conf | xargs";

/// A host whose relay has [`NAME_SERVER`] behind it.
fn host_with_relay<'n>(network: &'n MachineNetwork, flags: &str) -> TestMachine<'n> {
    let host = host_with_agent(network, "ifupdown");
    start_name_server(network, "plain");
    host.write("/etc/resolv.conf", &format!("nameserver {NAME_SERVER}\n"));
    host.run(&format!("usher dns install {flags}"));
    start_name_server(network, "plain");
    host
}

#[test]
#[ignore = "needs root, and the machines and programs of .ci/install-programs"]
fn programs_keep_their_names_through_a_crash_a_hang_and_an_update() {
    let network = MachineNetwork::start();
    let host = host_with_relay(&network, "");
    let file = host.run("stat --format='%i %y' /etc/resolv.conf");
    let lookups = RunningLookups::start(&network, &host, &[SERVICE, QUICK_NAME]);
    for fault in [
        "pkill -KILL -x usher-dns",
        "systemctl restart usher-dns usher-dns-keeper",
        "usher dns install -domain=consul -domain=other -dns-port=8600",
        "systemctl stop usher-dns",
    ] {
        let process = host.run(RELAY_PROCESS);
        host.run(fault);
        lookups.wait_for_progress();
        assert_ne!(host.run(RELAY_PROCESS), process, "{fault}");
    }
    let counts = lookups.finish();
    assert!(counts.keys().all(|[.., result]| result == "found"), "{counts:#?}");
    assert_eq!(leaked_names(&network), "");
    assert_eq!(host.run("stat --format='%i %y' /etc/resolv.conf"), file, "the other name servers have not returned");

    let process = host.run(RELAY_PROCESS);
    host.run(&format!("kill -STOP {process}"));
    host.wait_for(&format!("test -e /proc/{process} || {}", lookup(SERVICE)), &host.address);
    let keeper = host.run(&format!("{RELAY_PROCESS}-keeper"));
    host.run(&format!("kill -STOP {keeper}; echo nameserver {NAME_SERVER} >/etc/resolv.conf"));
    host.wait_for(NAME_SERVERS, RELAY);
    host.run(&format!("ip route delete local {RELAY} dev lo"));
    host.wait_for(&format!("dig @{RELAY} +short +time=1 {SERVICE}"), &host.address);
}

#[test]
#[ignore = "needs root, and the machines and programs of .ci/install-programs"]
fn while_the_agent_is_down_services_fail_and_are_not_denied() {
    let network = MachineNetwork::start();
    let host = host_with_relay(&network, "");
    let lookups = RunningLookups::start(&network, &host, &[SERVICE, QUICK_NAME]);
    host.run("systemctl stop usher");
    host.wait_for(&format!("dig +tries=1 +time=1 {SERVICE} | grep -o SERVFAIL"), "SERVFAIL");
    host.run("systemctl start usher");
    assert_no_false_result(&lookups.finish(), "after an outage");
    assert_eq!(leaked_names(&network), "");
    host.wait_for("journalctl --unit=usher-dns | grep -m1 -o 'The agent fails.*refused' | wc -l", "1");

    // A name server whose port is closed, beside one that works.
    network.run("ip address add 10.251.0.4/24 dev lan");
    host.write("/etc/resolv.conf", &format!("nameserver 10.251.0.4\nnameserver {NAME_SERVER}\n"));
    host.wait_for(NAME_SERVERS, RELAY);
    assert_eq!(host.run(&format!("{} | uniq -c", lookup("{1..20}.example"))), "20 192.0.2.80");
    host.wait_for("journalctl --unit=usher-dns | grep -c 'server=10.251.0.4:53.*refused.*1.example'", "1");
}

#[test]
#[ignore = "needs root, and the machines and programs of .ci/install-programs"]
fn the_other_name_servers_return_while_the_relay_cannot_run() {
    let network = MachineNetwork::start();
    let host = host_with_agent(&network, "ifupdown");
    host.write("/etc/network/interfaces", &format!("auto eth0\niface eth0 inet static\naddress {}/24\n", host.address));
    host.control("reboot");
    host.wait_for_service("web", &host.address);
    host.run("usher dns install");
    let assert_servers = |expected: &str| {
        host.wait_for(NAME_SERVERS, expected);
        assert_eq!(host.run(&lookup(OTHER_NAMES)), OTHER_ADDRESSES);
    };
    for (fault, remedy) in [
        ("systemctl stop 'usher-dns*'", "usher dns install"),
        ("$(sed -n 's/^# The relay.* with \\(.*\\)[.]$/\\1/p' /etc/resolv.conf)", "systemctl start usher-dns-keeper"),
        ("systemctl stop usher-dns.socket", "systemctl start usher-dns"),
        (
            "mv /usr/local/sbin/usher-dns /srv; systemctl kill --signal=KILL usher-dns",
            "mv /srv/usher-dns /usr/local/sbin",
        ),
    ] {
        host.run(fault);
        assert_servers("127.0.0.1 10.251.0.1");
        host.run(remedy);
        assert_servers(RELAY);
    }

    // After a loss of power the file has only the relay. Even the first units find their names.
    let early = "[Unit]\nDefaultDependencies=no\nAfter=networking.service usher-dns-keeper.service\nBefore=sysinit.target\n\
                 [Service]\nType=oneshot\nExecStart=sh -c 'getent hosts wiki.corp.example >/run/early'\n\
                 [Install]\nWantedBy=sysinit.target\n";
    host.write("/etc/systemd/system/early.service", early);
    host.run("systemctl enable early");
    for (preparation, expected) in [("true", RELAY), ("rm /usr/local/sbin/usher-dns", "127.0.0.1 10.251.0.1")] {
        host.run(preparation);
        host.control("kill");
        host.control("boot");
        assert_eq!(host.run("cut -d' ' -f1 /run/early"), "10.251.0.80");
        assert_servers(expected);
        assert_eq!(host.run("journalctl --boot | grep -c 'ordering cycle' || true"), "0");
    }
}

#[test]
#[ignore = "needs root, and the machines and programs of .ci/install-programs"]
fn the_relay_follows_dhcp_and_a_renewal_shows_no_other_server() {
    let network = MachineNetwork::start();
    let host = host_with_agent(&network, "ifupdown");
    start_name_server(&network, "plain");
    host.run("usher dns install");
    let renew = |old: &str, new: &str| {
        let lease = format!("old_domain_name_servers='{old}' new_domain_name_servers='{new}' new_domain_name=corp");
        host.run(&format!("reason=RENEW interface=eth0 old_domain_name=corp {lease} /sbin/dhclient-script"));
    };
    renew("10.251.0.1", NAME_SERVER);
    host.wait_for(HIDDEN_SERVERS, &format!("127.0.0.1 {NAME_SERVER}"));
    assert_eq!(host.run(&lookup("only.there.example")), "192.0.2.80");
    // The keeper touches the file a moment after its change.
    host.wait_for("find /etc/resolv.conf -not -newermt '2 seconds ago'", "/etc/resolv.conf");
    let file = host.run("stat --format=%y /etc/resolv.conf");
    renew(NAME_SERVER, NAME_SERVER);
    assert_eq!(host.run("stat --format=%y /etc/resolv.conf"), file);

    // Without servers in the lease, dhclient keeps the lines of the former ones, and drops the comments.
    renew(NAME_SERVER, "");
    host.wait_for(HIDDEN_SERVERS, NAME_SERVER);
    host.run("usher dns uninstall");
    assert_eq!(host.run(NAME_SERVERS), NAME_SERVER);
}

#[test]
#[ignore = "needs root, and the machines and programs of .ci/install-programs"]
fn a_relay_beside_other_servers_is_announced_reported_and_kept() {
    let network = MachineNetwork::start();
    let host = host_with_agent(&network, "ifupdown");
    for flags in ["-keep-name-servers", "", "-force"] {
        let output = host.run(&format!("usher dns install {flags}"));
        let (before, _) = output.split_once("Resolver: Usher's relay").unwrap();
        assert!(before.contains("musl") && before.contains("c-ares") && before.contains("dns uninstall"), "{output}");
        assert_eq!(host.run(NAME_SERVERS), "127.0.0.1 10.251.0.1");
    }
    let report = host.run("usher dns check web");
    assert!(report.contains("lists 10.251.0.1, which denies the name"), "{report}");
    host.run("usher dns uninstall; systemd-run --unit=guarded --property=IPAddressDeny=link-local sleep 1000");
    assert!(host.run("usher dns install").contains("because IPAddressDeny keeps guarded.service"));
    host.run("systemctl stop guarded; usher dns uninstall; usher dns install");
    let report = host.run("usher dns check web");
    assert!(!report.contains("warning"), "{report}");
}

#[test]
#[ignore = "needs root, and the machines and programs of .ci/install-programs"]
fn no_later_resolver_and_no_failed_removal_ends_other_names() {
    let network = MachineNetwork::start();
    let host = host_with_agent(&network, "NetworkManager");
    let assert_resolves = || host.wait_for(&lookup(OTHER_NAMES), OTHER_ADDRESSES);
    host.run("usher dns install; mount --bind --read-only /etc/resolv.conf /etc/resolv.conf");
    let error = host.try_run("usher dns uninstall").unwrap_err();
    assert!(error.contains("The relay stays"), "{error}");
    assert_eq!(host.run("systemctl is-active usher-dns usher-dns-keeper | xargs"), "active active");
    assert_resolves();
    host.run("umount /etc/resolv.conf");

    host.write("/etc/NetworkManager/conf.d/dns.conf", "[main]\ndns=dnsmasq\n");
    host.run("systemctl restart NetworkManager; nmcli connection up eth0");
    host.wait_for(HIDDEN_SERVERS, "127.0.0.1");
    assert_resolves();

    // NetworkManager's dnsmasq takes the address on loopback. With its socket, any query would start the relay before that.
    host.run("systemctl stop usher-dns.socket usher-dns; systemctl restart NetworkManager");
    host.wait_for("ss -Hnulp src 127.0.0.1:53 | grep -om1 dnsmasq", "dnsmasq");
    host.run("systemctl start usher-dns.socket");
    host.wait_for(&format!("dig @{RELAY} +short +time=1 {SERVICE}"), &host.address);
    assert_resolves();
    host.run("usher dns uninstall");
    assert_resolves();
}
