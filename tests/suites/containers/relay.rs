//! Containers and other namespaces on a host whose only name server is the relay. The host has no systemd.

use super::sandbox::EngineSandbox;

const RELAY: &str = "169.254.86.53";
const NAME_SERVERS: &str = "sed -n 's/^nameserver//p' /etc/resolv.conf | xargs";
/// The network has another host, 10.250.0.1, which is its name server. This one gets an agent with the service `web`.
const HOST: &str = r#"
mount -t tmpfs none /usr/local/sbin
ip -n nowhere link set lo up
ip -n nowhere address add 10.250.0.1/24 dev eth0
ip netns exec nowhere dnsmasq --conf-file=/dev/null --pid-file= --no-resolv --no-hosts --local=/#/ \
  --host-record=wiki.example,192.0.2.80
echo nameserver 10.250.0.1 >/etc/resolv.conf
usher agent -dev -hcl='service { name = "web" address = "192.0.2.7" }' &>"$WORK/agent.log" &
until dig @127.0.0.1 -p 8600 +short web.service.consul | grep -q 192.0.2.7; do sleep 0.1; done
"#;
/// Three firewalls, each of which admits only loopback and responses. Two keep users from link-local addresses.
const FIREWALLS: &str = r#"
nft -f - <<END
table inet site
flush table inet site
table inet site {
  chain in { type filter hook input priority 0; policy drop; iif lo accept; ct state established accept; }
  chain out { type filter hook output priority 0; policy accept; oifname "docker0" udp sport 53 drop; }
}
END
for program in iptables-nft iptables-legacy; do
  $program -F INPUT
  $program -A INPUT -i lo -j ACCEPT
  $program -A INPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT
  $program -P INPUT DROP
  $program -F OUTPUT
  $program -A OUTPUT -d 169.254.0.0/16 -m owner ! --uid-owner 0 -j REJECT
done
"#;
const RULES: &str = "nft list table inet site; for chain in INPUT OUTPUT; do iptables-nft -S $chain 2>/dev/null; iptables-legacy -S $chain; done";
const BOTH_ADDRESSES: &str = "192.0.2.80 192.0.2.7";

fn start_host() -> EngineSandbox {
    let host = EngineSandbox::start("docker", &["--no-start"]);
    host.run(HOST);
    host
}

/// A script that prints the addresses that a container finds for another name and for the service.
fn lookups_in(container: &str) -> String {
    let lookup = format!("docker exec {container} nslookup -type=a -timeout=1 $name || true");
    format!("for name in wiki.example web.service.consul; do {lookup}; done | grep -o '192.0.2.*' | xargs")
}

fn assert_host_resolves(host: &EngineSandbox) {
    host.wait_for(
        "setpriv --reuid=nobody getent hosts wiki.example web.service.consul | cut -d' ' -f1 | xargs",
        BOTH_ADDRESSES,
    );
}

#[test]
#[ignore = "needs root, Docker in USHER_ENGINES, nft, iptables, dig and dnsmasq"]
fn containers_resolve_all_names_behind_a_firewall_and_other_hosts_none() {
    let host = start_host();
    host.run(FIREWALLS);
    let rules = host.run(RULES);
    assert!(host.run("usher dns install").contains("A firewall gets rules"));
    assert_eq!(host.run(NAME_SERVERS), RELAY);

    host.run("docker-engine start; docker network create own");
    for network in ["bridge", "own", "host"] {
        host.run(&format!("docker run --detach --init --name on-{network} --network {network} busybox sleep 1000"));
        host.wait_for(&lookups_in(&format!("on-{network}")), BOTH_ADDRESSES);
    }
    host.run(
        "ip netns add plain; ip link add to-plain up type veth peer name eth0 netns plain
        ip address add 10.9.0.1/24 dev to-plain; ip -n plain address add 10.9.0.2/24 dev eth0
        ip -n plain link set eth0 up; ip -n plain route add default via 10.9.0.1",
    );
    host.wait_for(
        "ip netns exec plain dig +short +tcp +time=1 wiki.example web.service.consul | xargs",
        BOTH_ADDRESSES,
    );

    // A reload removes the rules.
    host.run(FIREWALLS);
    host.wait_for(&lookups_in("on-bridge"), BOTH_ADDRESSES);

    host.run(&format!("ip -n nowhere route add {RELAY} via $HOST_IP"));
    for transport in ["+notcp", "+tcp"] {
        let query = format!("ip netns exec nowhere dig @{RELAY} {transport} +tries=1 +time=1 wiki.example");
        assert!(host.try_run(&query).unwrap_err().contains("no servers could be reached"));
    }
    host.wait_for("grep -c '10.250.0.1 is neither this host nor' /var/lib/usher-dns/relay.log", "1");

    host.run("pkill -KILL -x usher-dns");
    assert_host_resolves(&host);
    assert!(host.run("usher dns install").contains("has this route already"));
    let output = host.run("usher dns uninstall");
    for id in host.run("docker ps --quiet").lines() {
        assert!(
            output.contains("Warning: These have a copy") && output.contains(&format!("container {id} (")),
            "{output}"
        );
    }
    assert_eq!(host.run(RULES), rules);
    assert_eq!(
        host.run("cat /etc/resolv.conf; pgrep usher-dns || findmnt /etc/resolv.conf || true"),
        "nameserver 10.250.0.1"
    );
    assert_eq!(host.run(&format!("ip route show table local {RELAY}")), "");
}

#[test]
#[ignore = "needs root, Docker in USHER_ENGINES, dig and dnsmasq"]
fn a_container_that_bypasses_the_host_gets_the_other_name_servers() {
    let host = start_host();
    host.run("docker-engine start; usher dns install");
    host.run(
        "docker network create --driver macvlan --opt parent=eth0 --subnet 10.250.0.0/24 --gateway 10.250.0.1 lan
        docker run --detach --init --name direct --network lan --ip 10.250.0.9 busybox sleep 1000",
    );
    host.wait_for(NAME_SERVERS, "127.0.0.1 10.250.0.1");
    host.run("docker restart direct");
    assert!(host.run(&lookups_in("direct")).starts_with("192.0.2.80"));
    assert_host_resolves(&host);
    for command in ["usher dns check web", "usher dns install", "usher dns uninstall; usher dns install"] {
        let output = host.run(command);
        assert!(output.contains("(docker-init) reaches the name servers, but not the relay"), "{output}");
        assert_eq!(host.run(NAME_SERVERS), "127.0.0.1 10.250.0.1");
    }

    host.run("docker rm --force direct; docker run --detach --network lan --ip 10.250.0.9 --dns 10.250.0.1 busybox sleep 1000");
    host.run("usher dns uninstall; usher dns install");
    assert_eq!(host.run(NAME_SERVERS), RELAY);
}

/// A running nft owns its table, as firewalld does. That admits Docker's bridge, and no other.
#[test]
#[ignore = "needs root, Docker in USHER_ENGINES, nft, dig and dnsmasq"]
fn beside_a_firewall_that_cannot_be_changed_the_probes_decide() {
    let host = start_host();
    host.run(
        r#"docker-engine start
        rules='add table inet owned { flags owner; }; add chain inet owned in { type filter hook input priority 0; };'
        (echo "$rules add rule inet owned in iifname own udp dport 53 reject"; sleep 1000) | nft --interactive &>/dev/null &"#,
    );
    host.wait_for("nft list table inet owned | grep -c reject", "1");
    host.run("usher dns install; docker run --detach --init --name admitted busybox sleep 1000");
    host.wait_for(&lookups_in("admitted"), BOTH_ADDRESSES);
    assert_eq!(host.run(NAME_SERVERS), RELAY);

    // The kubelet has such a rule.
    host.run(
        "nft 'add table ip guard
        add chain ip guard out { type filter hook output priority 0; }
        add rule ip guard out ip saddr != 127.0.0.0/8 ip daddr 127.0.0.0/8 udp dport 8600 drop'",
    );
    assert!(host.run("usher dns check web").contains("Containers find no service"));
    assert!(host.run("docker exec admitted nslookup -type=a web.service.consul || true").contains("SERVFAIL"));

    host.run(
        "docker network create --opt com.docker.network.bridge.name=own own
        docker run --detach --init --name rejected --network own busybox sleep 1000",
    );
    host.wait_for(NAME_SERVERS, "127.0.0.1 10.250.0.1");
    host.run("docker restart rejected");
    assert!(host.run(&lookups_in("rejected")).starts_with("192.0.2.80"));
}

#[test]
#[ignore = "needs root, the engines of .ci/install-programs, nft, dig and dnsmasq"]
fn the_other_name_servers_return_while_a_firewall_blocks_the_relay() {
    let host = start_host();
    host.run("usher dns install");
    assert!(host.run("usher dns check web").contains("The relay answers for other names"));
    let keeper = "$(pgrep -f '^/usr/local/sbin/usher-dns.*keep-alone')";
    host.run(&format!(
        "kill -STOP {keeper}
        nft 'add table inet site; add chain inet site out {{ type filter hook output priority 0; }}
          add rule inet site out oifname eth0 meta skuid nobody drop'"
    ));
    let report = host.try_run("usher dns check web").unwrap_err();
    assert!(report.contains("10.250.0.1 answers for other names, and the relay does not"), "{report}");
    host.run(&format!("kill -CONT {keeper}"));
    host.wait_for(NAME_SERVERS, "127.0.0.1 10.250.0.1");
    host.wait_for("getent hosts wiki.example web.service.consul | cut -d' ' -f1 | xargs", BOTH_ADDRESSES);
    host.run("nft delete table inet site");
    host.wait_for(NAME_SERVERS, RELAY);
}

#[test]
#[ignore = "needs root, the engines of .ci/install-programs, dig and dnsmasq"]
fn a_resolver_of_this_host_that_reads_the_file_gets_its_servers_back() {
    let host = start_host();
    host.run(
        r#"usher dns install
        dnsmasq --conf-file=/dev/null --pid-file= --bind-interfaces --listen-address=$HOST_IP --no-hosts
        printf 'nameserver %s\n' $HOST_IP 10.250.0.1 >/etc/resolv.conf"#,
    );
    host.wait_for("grep -c 'forwards to the relay' /var/lib/usher-dns/relay.log", "1");
    host.wait_for(NAME_SERVERS, &host.run("echo 127.0.0.1 $HOST_IP 10.250.0.1"));
    host.wait_for("dig @$HOST_IP +short +time=1 +tries=1 wiki.example", "192.0.2.80");
}

#[test]
#[ignore = "needs root, the engines of .ci/install-programs, dig and dnsmasq"]
fn a_container_with_a_user_namespace_is_probed_too() {
    let host = start_host();
    host.run(
        r#"usher dns install
        unshare --user --map-root-user --net sleep 1000 &>/dev/null &
        until [[ $(</proc/$!/comm) == sleep ]]; do sleep 0.05; done
        ip link add link eth0 name lan netns $! type macvlan mode bridge
        nsenter --target $! --net sh -ec 'ip link set lan up; ip address add 10.250.0.9/24 dev lan'"#,
    );
    host.wait_for(NAME_SERVERS, "127.0.0.1 10.250.0.1");
}

#[test]
#[ignore = "needs root, the engines of .ci/install-programs, dig and dnsmasq"]
fn without_systemd_the_other_name_servers_outlast_the_processes() {
    let host = start_host();
    let original = "unshare --mount sh -c 'umount /etc/resolv.conf; cat /etc/resolv.conf'";
    for flags in ["", "-domain=consul -domain=other -dns-port=8600"] {
        host.run(&format!("usher dns install {flags}"));
        assert_eq!(host.run(NAME_SERVERS), RELAY);
        assert!(host.run(original).ends_with("nameserver 127.0.0.1\nnameserver 10.250.0.1"), "a boot leaves this");
        assert_eq!(host.run("pgrep -x usher-dns | wc -l"), "2");
    }
    host.run("pkill -f '/usher-dn[s] '");
    host.wait_for(NAME_SERVERS, "127.0.0.1 10.250.0.1");
    host.run("usher dns install");
    assert_eq!(host.run(NAME_SERVERS), RELAY);
    assert_host_resolves(&host);

    host.run("echo options edns0 >>/etc/resolv.conf; usher dns uninstall");
    assert_eq!(host.run("cat /etc/resolv.conf"), "nameserver 10.250.0.1\noptions edns0");
    let output = host.run("setpriv --bounding-set=-net_admin usher dns install");
    assert!(output.contains("because root may not change routes"), "{output}");
    assert_host_resolves(&host);
}
