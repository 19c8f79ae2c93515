//! `usher dns install` and `uninstall` on each kind of Linux host.

use usher_tests::binary::other_build;

use super::machines::{MachineNetwork, SERVER, TestMachine, WEB};

/// Prints all that an installation may change.
const HOST_STATE: &str = r"
    find /etc /usr/local /var/lib/usher-dns* -printf '%p %y %m %l\n' 2>/dev/null | sort || true
    find /etc -type f -exec cksum {} + | sort
    cat /etc/resolv.conf
    ip -brief link | cut -d' ' -f1 | cut -d@ -f1
    ip route show table local dev lo
    ss -Hnul sport = 53 | awk '{ print $4 }' | sort
    systemctl list-units --all --plain --no-legend 'usher-dns*'";
/// Prints whether queries wait at a stopped agent.
const AGENT_QUEUE: &str = r#"ss -Hnul sport = 8600 | awk '{ sum += $2 } END { print sum ? "queries" : "empty" }'"#;
/// Starts two name servers: 10.251.0.2 passes queries on with a delay, and 10.251.0.3 denies all names at once.
const TWO_SERVERS: &str = r#"
for number in 2 3; do
  ip address add 10.251.0.$number/24 dev lan
  /usr/bin/python3 -c '
import socket, sys, time
listener, upstream = (socket.socket(type=socket.SOCK_DGRAM) for _ in range(2))
listener.bind(("10.251.0." + sys.argv[1], 53))
while True:
    query, client = listener.recvfrom(4096)
    response = query[:2] + b"\x81\x83" + query[4:]
    if sys.argv[1] == "2":
        time.sleep(0.02)
        upstream.sendto(query, ("10.251.0.1", 53))
        response = upstream.recv(4096)
    listener.sendto(response, client)' $number &>/dev/null &
done
"#;
/// Address of a relay that is the only name server.
pub(super) const RELAY: &str = "169.254.86.53";
pub(super) const NAME_SERVERS: &str = "sed -n 's/^nameserver//p' /etc/resolv.conf | xargs";
pub(super) const OTHER_NAMES: &str = "wiki.corp.example www.example.com nosuch.example";
pub(super) const OTHER_ADDRESSES: &str = "10.251.0.80\n192.0.2.80";

/// A script that prints the addresses that applications get.
pub(super) fn lookup(names: &str) -> String {
    format!("for name in {names}; do getent ahosts $name | awk '/STREAM/ {{ print $1 }}'; done")
}

/// A host whose agent is the only server, and has the service `web`.
pub(super) fn host_with_agent<'n>(network: &'n MachineNetwork, kind: &str) -> TestMachine<'n> {
    let host = network.boot("one", kind);
    host.start_agent(&format!("{SERVER}{WEB}"));
    host.wait_for_service("web", &host.address);
    host
}

#[track_caller]
fn assert_resolves(host: &TestMachine<'_>) {
    host.wait_for(&lookup("web.service.consul"), &host.address);
}

/// Other names resolve while the agent hangs, and none of their queries reaches it.
#[track_caller]
fn assert_other_names_avoid_agent(host: &TestMachine<'_>) {
    host.wait_for(&lookup(OTHER_NAMES), OTHER_ADDRESSES);
    host.run("pkill -STOP -x usher");
    host.wait_for("ps -L -C usher -o state= | sort -u", "T");
    assert_eq!(host.run(&lookup(OTHER_NAMES)), OTHER_ADDRESSES);
    assert_eq!(host.run(AGENT_QUEUE), "empty");
    host.run("getent ahostsv4 web.service.consul &>/dev/null &");
    host.wait_for(AGENT_QUEUE, "queries");
    assert_eq!(host.run(&lookup(OTHER_NAMES)), OTHER_ADDRESSES);
    host.run("pkill -CONT -x usher");
}

#[track_caller]
fn assert_state(host: &TestMachine<'_>, expected: &str) {
    let state = host.run(HOST_STATE);
    let only_in = |one: &str, other: &str| -> Vec<String> {
        one.lines().filter(|line| other.lines().all(|it| it != *line)).map(str::to_owned).collect()
    };
    assert!(state == expected, "new: {:#?}\ngone: {:#?}", only_in(&state, expected), only_in(expected, &state));
}

/// Follows the advice of `usher dns check`, after one attempt that is killed. Then runs `installed`, reboots, and uninstalls.
fn assert_life_cycle(host: &TestMachine<'_>, resolver: &str, installed: impl FnOnce()) {
    host.wait_for_service("web", &host.address);
    host.wait_for(&lookup(OTHER_NAMES), OTHER_ADDRESSES);
    let before = host.run(HOST_STATE);
    let advice = host.try_run("usher dns check web").unwrap_err();
    assert!(advice.ends_with(" sudo usher dns install"), "{advice}");
    host.run("usher dns install -dry-run");
    assert_state(host, &before);

    // The first command that a plan runs kills the installation, and the shell that would go on to reload a resolver.
    host.write("/srv/kill", "#!/bin/bash\nrm /usr/local/sbin/*; pkill -KILL -f '^(usher dns|(.*/)?sh -c )'\n");
    host.run("for name in systemctl nmcli; do install /srv/kill /usr/local/sbin/$name; done");
    host.try_run("usher dns install").unwrap_err();
    assert_eq!(host.run(&lookup(OTHER_NAMES)), OTHER_ADDRESSES);

    let output = host.run("umask 077; usher dns install");
    assert!(output.contains(&format!("Resolver: {resolver}\n")), "{output}");
    assert!(output.contains("consul.service.consul resolves"), "{output}");
    assert_eq!(host.run(&lookup("web.service.consul")), host.address);
    host.run("curl --silent --fail http://7f000001.addr.consul:8500/v1/status/leader");
    assert!(host.run("usher dns install").contains("has this route already"));
    assert_other_names_avoid_agent(host);
    installed();
    host.wait_for("systemctl show --value --property=Result --property=Job usher-dns | xargs", "success");

    host.control("reboot");
    assert_resolves(host);
    host.wait_for(&lookup(OTHER_NAMES), OTHER_ADDRESSES);
    if resolver == "Usher's relay" {
        host.wait_for(NAME_SERVERS, RELAY);
    }
    host.run("setpriv --reuid=nobody usher dns check web");

    host.run("usher dns uninstall");
    assert_state(host, &before);
    assert_eq!(host.run(&lookup(&format!("web.service.consul {OTHER_NAMES}"))), OTHER_ADDRESSES);
    assert_eq!(host.run("usher dns uninstall"), "");
}

/// The host is refused unchanged, and gets the route with `-force`.
fn assert_needs_force(host: &TestMachine<'_>, harm: &str) {
    host.wait_for(&lookup(OTHER_NAMES), OTHER_ADDRESSES);
    let before = host.run(HOST_STATE);
    let refusal = host.try_run("usher dns install").unwrap_err();
    assert!(refusal.contains(harm) && refusal.contains("-force"), "{refusal}");
    assert_state(host, &before);
    host.run("usher dns install -force");
    host.control("reboot");
    assert_resolves(host);
    host.wait_for(&lookup(OTHER_NAMES), OTHER_ADDRESSES);
    host.run("usher dns uninstall");
    assert_state(host, &before);
}

/// Neither command restarts a resolver that has a mistake in this file.
fn assert_invalid_file_is_reported(host: &TestMachine<'_>, path: &str) {
    for (before, command) in
        [("uninstall", "install"), ("install", "install -domain=a -dns-port=1"), ("install", "uninstall")]
    {
        host.run(&format!("usher dns {before}; echo bind-interfaces=wrong >{path}"));
        let processes = host.run("pgrep -x 'dnsmasq|unbound'");
        let failure = host.try_run(&format!("usher dns {command}")).unwrap_err();
        assert!(failure.contains(path) && !failure.contains("undone"), "{failure}");
        assert_eq!(host.run(&format!("rm {path}; pgrep -x 'dnsmasq|unbound'")), processes);
    }
}

/// Boots without a network, in which state services resolve and the route can be installed.
#[track_caller]
fn assert_works_offline(host: &TestMachine<'_>) {
    host.write("/etc/usher.d/offline.hcl", "bind_addr = \"127.0.0.1\"\ndata_dir = \"/var/lib/usher/offline\"\n");
    host.run("systemctl mask systemd-networkd-wait-online NetworkManager-wait-online");
    host.control("poweroff");
    host.control("unplug");
    host.control("boot");
    host.wait_for_service("web", "127.0.0.1");
    host.wait_for(&lookup("web.service.consul"), "127.0.0.1");
    host.run("usher dns uninstall; usher dns install");
    assert_eq!(host.run(&lookup("web.service.consul")), "127.0.0.1");
}

#[test]
#[ignore = "needs root, and the machines of .ci/install-programs"]
fn systemd_resolved_gets_a_link() {
    let network = MachineNetwork::start();
    let host = host_with_agent(&network, "resolved");
    let configure = |settings: &str| {
        host.write("/etc/systemd/resolved.conf.d/site.conf", &format!("[Resolve]\n{settings}\n"));
        host.run("systemctl reset-failed; systemctl restart systemd-resolved");
    };
    let refusal = host.try_run("setpriv --reuid=nobody usher dns install").unwrap_err();
    assert!(refusal.contains("needs root"), "{refusal}");

    configure("DNS=10.251.0.1");
    host.write("/etc/systemd/network/wired.network", "[Match]\nName=u*\n[Network]\nDHCP=yes\n");
    host.run("sed -i '/ one$/d' /etc/hosts; networkctl reload");
    assert_life_cycle(&host, "systemd-resolved", || {
        assert_eq!(host.run(&format!("{} | head -1", lookup("one"))), host.address);
        let failure = host.try_run("usher dns install -dns-port=8601").unwrap_err();
        assert!(failure.contains("does not answer DNS queries on this route"), "{failure}");
        for strict in ["DNSOverTLS=yes", "DNSSEC=yes"] {
            configure(strict);
            assert_resolves(&host);
            // The upstream server can do neither, so the setting still holds for other names.
            host.try_run("resolvectl query www.example.com").unwrap_err();
        }
        configure("DNS=10.251.0.1");
        host.run("systemctl restart systemd-networkd; pkill -KILL -x systemd-resolve");
        assert_resolves(&host);

        // A VPN that claims all names.
        host.run(
            "systemd-run --service-type=forking dnsmasq --port=5300 --no-resolv --address=/#/198.51.100.7
            ip link add vpn0 up type bridge; ip address add 169.254.7.1/32 scope global dev vpn0
            resolvectl dns vpn0 127.0.0.1:5300; resolvectl domain vpn0 '~.'",
        );
        host.wait_for(&lookup("www.example.com"), "198.51.100.7");
        assert_eq!(host.run(&lookup("web.service.consul")), host.address);
    });

    host.run("ln -sf /run/systemd/resolve/resolv.conf /etc/resolv.conf");
    assert_needs_force(&host, "names without a dot");
    configure("DNSStubListener=no");
    assert_needs_force(&host, "names without a dot");
    configure("");
    host.run("ln -sf /run/systemd/resolve/stub-resolv.conf /etc/resolv.conf; usher dns install");
    assert_works_offline(&host);
}

#[test]
#[ignore = "needs root, and the machines of .ci/install-programs"]
fn an_agent_that_was_down_returns_all_addresses() {
    let network = MachineNetwork::start();
    let host = network.boot("one", "resolved");
    let instance = |number| format!("services {{ name = \"many\" id = \"{number}\" address = \"10.0.0.{number}\" }}\n");
    host.start_agent(&format!("{SERVER}{}", (1..=12).map(instance).collect::<String>()));
    let count = format!("{} | wc -l", lookup("many.service.consul"));
    let query_before_start = || {
        assert_eq!(host.run(&format!("for _ in 1 2 3; do {count}; done")), "0\n0\n0");
        assert_eq!(host.run(&lookup(OTHER_NAMES)), OTHER_ADDRESSES);
        host.run("systemctl start usher");
        host.wait_for("dig @127.0.0.1 -p 8600 +short many.service.consul | wc -l", "12");
        assert_eq!(host.run(&count), "12");
    };

    host.run("systemctl disable --now usher");
    let output = host.run("usher dns install -domain=consul -dns-port=8600");
    assert!(output.contains("the agent does not answer"), "{output}");
    query_before_start();
    host.control("reboot");
    host.wait_for(&lookup(OTHER_NAMES), OTHER_ADDRESSES);
    query_before_start();
    host.run("systemctl stop usher");
    query_before_start();

    host.write("/etc/usher.d/moved.hcl", "ports { dns = 8653 }\nalt_domain = \"other\"\n");
    host.run("systemctl restart usher");
    let output =
        host.run("mount --bind -o ro /usr/local /usr/local; usher dns install -reverse-zone=0.0.10.in-addr.arpa");
    assert!(output.contains("Warning: Addresses in 0.0.10.in-addr.arpa"), "{output}");
    host.wait_for(&format!("{} | wc -l", lookup("many.service.consul many.service.other")), "24");
    assert!(host.run("getent hosts 10.0.0.1").contains("many.service"));
}

#[test]
#[ignore = "needs root, and the machines of .ci/install-programs"]
fn network_manager_leaves_the_link_alone() {
    let network = MachineNetwork::start();
    let host = host_with_agent(&network, "resolved");
    host.run("systemctl disable systemd-networkd; systemctl enable NetworkManager");
    host.run(
        "nmcli --offline connection add type ethernet ifname eth0 ipv6.method disabled |
        install --mode=600 /dev/stdin /etc/NetworkManager/system-connections/eth0.nmconnection",
    );
    host.control("reboot");
    assert_life_cycle(&host, "systemd-resolved", || {
        host.run("systemctl restart NetworkManager; nm-online --wait-for-startup; nmcli general reload");
        assert_resolves(&host);
    });
}

#[test]
#[ignore = "needs root, and the machines of .ci/install-programs"]
fn network_manager_keeps_its_name_servers_behind_the_relay() {
    let network = MachineNetwork::start();
    let host = host_with_agent(&network, "NetworkManager");
    assert_life_cycle(&host, "Usher's relay", || {
        host.run("systemctl restart NetworkManager");
        assert_resolves(&host);
    });

    host.run("mkdir -p /var/lib/kubelet/pods; echo resolvConf: /etc/resolv.conf >/var/lib/kubelet/config.yaml");
    assert_needs_force(&host, "CoreDNS");
    host.run("echo resolvConf: /run/NetworkManager/no-stub-resolv.conf >/var/lib/kubelet/config.yaml");

    network.run(TWO_SERVERS);
    host.run("nmcli connection modify eth0 ipv4.ignore-auto-dns yes ipv4.dns '10.251.0.2 10.251.0.3'");
    host.run("nmcli connection up eth0");
    host.wait_for(&lookup(OTHER_NAMES), OTHER_ADDRESSES);
    host.run("usher dns install");
    assert_eq!(host.run(&lookup(OTHER_NAMES)), OTHER_ADDRESSES);
    // The port of 10.251.0.4 is closed.
    network.run("ip address add 10.251.0.4/24 dev lan");
    host.run("nmcli connection modify eth0 ipv4.dns '10.251.0.4 10.251.0.2' ipv4.dns-options timeout:30");
    host.run("nmcli device reapply eth0");
    host.wait_for("grep -c '^#usher-dns 10.251.0.[42]' /etc/resolv.conf", "2");
    assert_eq!(host.run(NAME_SERVERS), RELAY);
    assert_eq!(host.run("dig +short +tries=1 +time=20 wiki.corp.example"), "10.251.0.80");
    host.run("systemctl stop NetworkManager; usher dns uninstall; systemctl start NetworkManager");
    host.run("nmcli connection modify eth0 ipv4.ignore-auto-dns no ipv4.dns ''; nmcli connection up eth0");

    host.run("usher dns install");
    assert_works_offline(&host);
}

#[test]
#[ignore = "needs root, and the machines of .ci/install-programs"]
fn dhclient_and_resolvconf_keep_the_relay() {
    let network = MachineNetwork::start();
    let host = host_with_agent(&network, "ifupdown");
    assert_life_cycle(&host, "Usher's relay", || {
        host.run("systemctl stop 'usher-dns*'");
        assert_eq!(host.run(&lookup(OTHER_NAMES)), OTHER_ADDRESSES);
    });
    // The owner of the file changes after an installation.
    host.run("usher dns install");
    for package in ["openresolv", "resolvconf"] {
        host.run(&format!("dpkg --purge openresolv; dpkg --install /var/cache/apt/archives/{package}_*.deb"));
        host.control("reboot");
        host.wait_for(&lookup(OTHER_NAMES), OTHER_ADDRESSES);
        host.run("usher dns uninstall");
        assert_life_cycle(&host, "Usher's relay", || {});
    }
}

#[test]
#[ignore = "needs root, and the machines of .ci/install-programs"]
fn a_resolver_of_the_host_gets_the_route() {
    let network = MachineNetwork::start();
    let host = host_with_agent(&network, "ifupdown");
    host.run("apt-get -qy install dnsmasq");
    assert_life_cycle(&host, "the host's dnsmasq", || {});
    assert_invalid_file_is_reported(&host, "/etc/dnsmasq.d/wrong.conf");

    // If it denies other names, it must not become the host's name server.
    host.write("/etc/dnsmasq.d/site.conf", "local=/example.com/\n");
    host.run("systemctl restart dnsmasq");
    host.write("/etc/resolv.conf", "nameserver 10.251.0.1\n");
    let before = host.run(HOST_STATE);
    assert!(host.try_run("usher dns install").unwrap_err().contains("local=/example.com/"));
    let failure = host.try_run("usher dns install -force").unwrap_err();
    assert!(failure.contains("www.example.com does not resolve") && failure.contains("undone"), "{failure}");
    assert_state(&host, &before);

    host.run("dpkg --purge dnsmasq; apt-get -qy install unbound; rm /etc/unbound/unbound.conf.d/root-auto*");
    let settings = "server:\n  module-config: iterator\nforward-zone:\n  name: .\n  forward-addr: 10.251.0.1\n";
    host.write("/etc/unbound/unbound.conf.d/site.conf", settings);
    host.run("systemctl reset-failed; systemctl restart unbound");
    let refusal = host.try_run("usher dns install").unwrap_err();
    assert!(refusal.contains("unbound has port 53"), "{refusal}");
    host.write("/etc/dhcp/dhclient.conf", "supersede domain-name-servers 127.0.0.1;\n");
    host.control("reboot");
    assert_life_cycle(&host, "Unbound", || {});
    assert_invalid_file_is_reported(&host, "/etc/unbound/unbound.conf.d/wrong.conf");
}

#[test]
#[ignore = "needs root, and the machines of .ci/install-programs"]
fn a_plain_resolv_conf_gets_a_line() {
    let network = MachineNetwork::start();
    let host = host_with_agent(&network, "ifupdown");
    host.write("/etc/network/interfaces", &format!("auto eth0\niface eth0 inet static\naddress {}/24\n", host.address));
    host.control("reboot");
    host.run("dpkg --purge isc-dhcp-client; rm -rf /etc/dhcp");
    assert_life_cycle(&host, "Usher's relay", || {});

    host.run("touch /lib/ld-musl-$(uname -m).so.1; mv /etc/ld.so.conf /srv");
    assert!(host.try_run("usher dns install -keep-name-servers").unwrap_err().contains("musl"));
    host.run("usher dns install; usher dns uninstall");
    host.run("usher dns install -force");
    host.control("reboot");
    assert_resolves(&host);
    host.run("usher dns uninstall");
    host.run("rm /lib/ld-musl-*; mv /srv/ld.so.conf /etc");

    // As in a container: without systemd and privileges, and with a mount point as resolv.conf.
    let before = host.run(HOST_STATE);
    host.write("/srv/resolv.conf", "nameserver 10.251.0.1\n");
    let in_container = |script: &str| {
        host.write("/srv/script", script);
        let mounts = "mount -t tmpfs none /run/systemd; mount --bind /srv/resolv.conf /etc/resolv.conf";
        host.try_run(&format!(
            "unshare --mount bash -euc '{mounts}; setpriv --bounding-set=-net_admin,-sys_admin bash -eu /srv/script'"
        ))
    };
    let refusal = in_container("mv /usr/sbin/dnsmasq /srv; usher dns install -force").unwrap_err();
    host.run("mv /srv/dnsmasq /usr/sbin");
    assert!(refusal.contains("install dnsmasq-base"), "{refusal}");
    for _start in 0..2 {
        assert!(in_container("usher dns install").unwrap().contains("at each start"));
        let addresses = in_container(&lookup(&format!("web.service.consul {OTHER_NAMES}")));
        assert_eq!(addresses, Ok(format!("{}\n{OTHER_ADDRESSES}", host.address)));
        host.run("pkill -KILL -x usher-dns");
    }
    in_container("usher dns uninstall; usher dns install -force; usher dns install; usher dns uninstall").unwrap();
    assert_eq!(host.run("cat /srv/resolv.conf"), "nameserver 10.251.0.1");
    assert_state(&host, &before);

    // nscd remembers the failed lookup.
    host.run("apt-get -qy install nscd; systemctl start nscd; ! getent ahostsv4 consul.service.consul");
    assert!(host.run("usher dns install").contains("Warning: nscd"));
}

#[test]
#[ignore = "needs root, the machines of .ci/install-programs, and the release before in USHER_BEFORE"]
fn an_installation_of_the_release_before_is_updated_and_either_release_removes_it() {
    let released = std::fs::read(other_build("USHER_BEFORE")).unwrap();
    for kind in ["NetworkManager", "resolved", "ifupdown"] {
        let network = MachineNetwork::start();
        let host = host_with_agent(&network, kind);
        host.copy("/srv/before", &released);
        host.run("chmod +x /srv/before");
        host.wait_for(&lookup(OTHER_NAMES), OTHER_ADDRESSES);
        let without = host.run(HOST_STATE);
        host.run("usher dns install");
        host.run("/srv/before dns uninstall");
        assert_state(&host, &without);

        for flags in ["", "-force"] {
            host.run(&format!("/srv/before dns install {flags}"));
            let servers = host.run(NAME_SERVERS);
            let output = host.run("usher dns install");
            let is_first_of_several = kind != "resolved" && flags == "-force";
            assert_eq!(output.contains("run 'usher dns uninstall', and then"), is_first_of_several, "{output}");
            assert_eq!(host.run(NAME_SERVERS), servers);
            if kind != "resolved" && flags.is_empty() {
                host.run("cmp /usr/bin/usher /proc/$(systemctl show --value --property=MainPID usher-dns)/exe");
            }
            assert_resolves(&host);
            host.run("usher dns uninstall");
            assert_state(&host, &without);
        }
    }
}

#[test]
#[ignore = "needs root, and the machines of .ci/install-programs"]
fn a_zone_of_the_hosts_name_server_is_not_hidden() {
    let network = MachineNetwork::start();
    let company = network.boot("company", "ifupdown");
    company.run("systemd-run dnsmasq -k --no-resolv --auth-server=ns.corp.example,eth0 --auth-zone=corp.example");
    let host = network.boot("one", "ifupdown");
    host.start_agent(&format!("{SERVER}{WEB}domain = \"corp.example\""));
    host.write("/etc/resolv.conf", &format!("nameserver {}\n", company.address));
    host.wait_for("dig +short corp.example SOA | cut -d' ' -f1", "ns.corp.example.");
    let refusal = host.try_run("usher dns install").unwrap_err();
    assert!(refusal.contains("-domain=service.corp.example"), "{refusal}");
    host.run("usher dns install -force");
    assert!(host.run("usher dns install").starts_with("Route: corp.example "), "an upgrade keeps the route");
    host.run("usher dns uninstall; usher dns install -domain=service.corp.example");
    host.wait_for(&lookup("web.service.corp.example"), &host.address);
}

#[test]
#[ignore = "needs root, and the machines of .ci/install-programs"]
fn the_fallback_servers_of_systemd_resolved_stay_in_use() {
    let network = MachineNetwork::start();
    let host = host_with_agent(&network, "resolved");
    host.write("/etc/systemd/resolved.conf.d/site.conf", "[Resolve]\nFallbackDNS=10.251.0.1\n");
    host.run("systemctl restart systemd-resolved");
    host.wait_for("resolvectl dns eth0 | grep -o 10.251.0.1", "10.251.0.1");
    host.run("usher dns install; resolvectl dns eth0 ''");
    for script in ["usher dns install", "usher dns uninstall; resolvectl dns eth0 ''; usher dns install"] {
        let (Ok(output) | Err(output)) = host.try_run(script);
        let addresses = host.run(&format!("resolvectl flush-caches; {}", lookup(OTHER_NAMES)));
        assert!(addresses == OTHER_ADDRESSES || output.contains("only fallback servers"), "{output}");
    }
    assert_eq!(host.run(&lookup(OTHER_NAMES)), OTHER_ADDRESSES);
}
