//! Hosts whose addresses go, return and change, with agents that select their own.

use std::fs;

use serde_json::json;
use usher_tests::{
    cluster::{ClusterHost, HostRole, TestCluster},
    poll::eventually,
};

const PUBLIC: &str = "203.0.113.7";
const LOCAL_API: &str = "-http-addr=127.0.0.1:8500";

/// Servers that have not started. Each selects its address by `bind_addr`.
fn servers(count: usize, bind_addr: &str) -> TestCluster {
    let mut cluster = TestCluster::namespaces().with(json!({"bind_addr": bind_addr, "client_addr": "0.0.0.0"}));
    for number in 1..=count {
        let settings = if count == 1 { json!({"retry_join": []}) } else { json!({}) };
        cluster.prepare(&format!("s{number}"), HostRole::Server { bootstrap_expect: count }, settings);
    }
    cluster
}

/// Runs commands of `ip` on a host. `OWN` stands for its first address.
fn ip(cluster: &TestCluster, name: &str, commands: &[&str]) {
    let address = cluster.address(name);
    for command in commands {
        cluster.network().ip(address, &command.replace("OWN", &format!("{address}/24")));
    }
}

/// Gives a host an interface in a network that leads nowhere.
fn add_public_interface(cluster: &TestCluster, name: &str) {
    let add = format!("address add {PUBLIC}/24 dev wan0");
    ip(cluster, name, &["link add wan0 type veth peer name uplink", "link set wan0 up", "link set uplink up", &add]);
}

fn wait_for_advertised(host: &ClusterHost, address: &str) {
    eventually(&format!("a leader at {address}"), || {
        let peers = host.cli(&["operator", "raft", "list-peers", LOCAL_API]).out();
        peers.lines().any(|line| line.contains(&format!("{address}:8300")) && line.contains("leader")).ok_or(peers)
    });
}

fn starts(host: &ClusterHost) -> usize {
    host.log().matches("Starting Usher agent").count()
}

#[test]
#[ignore = "needs root, ip and nft"]
fn servers_wait_for_their_addresses_also_through_a_restart() {
    let names = ["s1", "s2", "s3"];
    let mut cluster = servers(3, "0.0.0.0");
    for name in names {
        add_public_interface(&cluster, name);
        cluster[name].start();
    }
    cluster.wait_until_formed();
    names.iter().for_each(|name| ip(&cluster, name, &["address del OWN dev lan0"]));
    cluster["s1"].kill();
    cluster["s1"].start();
    for name in names {
        let waiting = format!("Waiting for the address {}", cluster.address(name));
        assert!(cluster[name].wait_for_output(&waiting).contains(&format!("{PUBLIC} is in another network")));
    }
    eventually("the status says what to do", || {
        let status = cluster["s1"].cli(&["status", LOCAL_API]).out().split_whitespace().collect::<Vec<_>>().join(" ");
        status.contains("remove advertise-address").ok_or(status)
    });
    eventually("the condition", || {
        let status = cluster["s2"].cli(&["status", LOCAL_API]).out();
        status.contains("The agent's address is gone").ok_or(status)
    });
    names.iter().for_each(|name| ip(&cluster, name, &["address add OWN dev lan0"]));
    for name in names {
        cluster[name].wait_for_output("assigned to this host again");
        eventually("a write", || cluster[name].try_put("/v1/kv/after", &json!("x")));
    }
    cluster["s2"].conditions().wait_until_cleared("address-lost");
    assert_eq!(names.map(|name| starts(&cluster[name])), [2, 1, 1]);
}

#[test]
#[ignore = "needs root, ip and nft"]
fn only_the_operator_moves_an_agent_to_another_network() {
    let mut cluster =
        servers(1, "{{ GetAllInterfaces | include \"type\" \"IPv4\" | exclude \"name\" \"lo\" | attr \"address\" }}");
    let own = cluster.address("s1").to_string();
    add_public_interface(&cluster, "s1");
    cluster["s1"].start();
    let file = cluster["s1"].data_dir().join("bind-address");
    let stored = eventually("the stored address", || fs::read(&file));
    wait_for_advertised(&cluster["s1"], &own);
    ip(&cluster, "s1", &["address del OWN dev lan0"]);
    let restart = |host: &mut ClusterHost| {
        host.kill();
        host.start();
    };
    restart(&mut cluster["s1"]);
    cluster["s1"].wait_for_output("remove bind-address");
    fs::remove_file(&file).unwrap();
    restart(&mut cluster["s1"]);
    wait_for_advertised(&cluster["s1"], PUBLIC);

    fs::write(&file, stored).unwrap();
    cluster["s1"].change_settings(json!({"bind_addr": "{{ GetInterfaceIP \"wan0\" }}"}));
    restart(&mut cluster["s1"]);
    wait_for_advertised(&cluster["s1"], PUBLIC);

    fs::write(&file, b"\xff").unwrap();
    restart(&mut cluster["s1"]);
    assert!(cluster["s1"].wait_for_output("Ignoring").contains("bind-address"));
    wait_for_advertised(&cluster["s1"], PUBLIC);
}

/// With `ip_nonlocal_bind`, a socket can be bound to an address that the host has lost.
#[test]
#[ignore = "needs root, ip and nft"]
fn an_agent_follows_its_host_to_another_subnet_and_returns_with_its_former_address() {
    let mut cluster = servers(1, "0.0.0.0");
    let own = cluster.address("s1");
    cluster.network().set_sysctl(own, "net/ipv4/ip_nonlocal_bind", "1");
    add_public_interface(&cluster, "s1");
    cluster["s1"].start();
    wait_for_advertised(&cluster["s1"], &own.to_string());
    ip(&cluster, "s1", &["address del OWN dev lan0", "address add 192.168.77.5/24 dev lan0"]);
    wait_for_advertised(&cluster["s1"], "192.168.77.5");
    ip(&cluster, "s1", &["address add OWN dev lan0"]);
    wait_for_advertised(&cluster["s1"], &own.to_string());
    assert_eq!(starts(&cluster["s1"]), 3);
}

#[test]
#[ignore = "needs root, ip and nft"]
fn a_lone_server_leaves_loopback_when_its_host_gets_an_address() {
    let mut cluster = servers(1, "0.0.0.0");
    ip(&cluster, "s1", &["address del OWN dev lan0"]);
    cluster["s1"].start();
    wait_for_advertised(&cluster["s1"], "127.0.0.1");
    ip(&cluster, "s1", &["address add OWN dev lan0"]);
    wait_for_advertised(&cluster["s1"], &cluster.address("s1").to_string());
    ip(&cluster, "s1", &["link set lan0 down"]);
    cluster["s1"].wait_for_output("Waiting for the address");
    assert_eq!(starts(&cluster["s1"]), 2);
}

/// Duplicate address detection does not begin on a link without a carrier.
#[test]
#[ignore = "needs root, ip, nft and IPv6"]
fn an_agent_waits_until_its_ipv6_address_can_be_bound() {
    let mut cluster = servers(1, "{{ GetInterfaceIP \"six0\" }}");
    ip(
        &cluster,
        "s1",
        &["link add six0 type veth peer name far", "link set six0 up", "address add fd00::7/64 dev six0"],
    );
    cluster["s1"].start();
    cluster["s1"].wait_for_output("Waiting for the address fd00::7");
    ip(&cluster, "s1", &["link set far up"]);
    wait_for_advertised(&cluster["s1"], "[fd00::7]");
}

#[test]
#[ignore = "needs root, ip and nft"]
fn a_late_address_gets_its_listeners_and_a_further_one_is_reported() {
    let mut cluster = servers(1, "0.0.0.0");
    let own = cluster.address("s1");
    cluster["s1"]
        .change_settings(json!({"client_addr": format!("127.0.0.1 {own} {}", "{{ GetInterfaceIPs `wan0` }}")}));
    cluster["s1"].start();
    let wait_for_status = |address: &str, expected: &str| {
        eventually(expected, || {
            let status = cluster["s1"].cli(&["status", &format!("-http-addr={address}:8500")]).out();
            status.contains(expected).ok_or(status)
        });
    };
    wait_for_status("127.0.0.1", "fewer listeners");
    add_public_interface(&cluster, "s1");
    wait_for_status(PUBLIC, "all is well");
    ip(&cluster, "s1", &["address add 198.51.100.7/24 dev wan0"]);
    wait_for_status(PUBLIC, "fewer listeners");
    assert_eq!(starts(&cluster["s1"]), 2);
}

#[test]
#[ignore = "needs root, ip and nft"]
fn instances_and_checks_at_the_nodes_address_move_with_it() {
    let mut cluster = servers(1, "0.0.0.0");
    let own = cluster.address("s1").to_string();
    let check = json!({"tcp": format!("{own}:8500"), "interval": "1s"});
    let service = json!({"name": "web", "address": own, "port": 8500, "check": check});
    cluster["s1"].change_settings(json!({"service": service, "check_update_interval": "0s"}));
    cluster["s1"].start();
    wait_for_advertised(&cluster["s1"], &own);
    let mut former = own;
    for address in ["192.168.77.5", "192.168.77.6"] {
        ip(
            &cluster,
            "s1",
            &[&format!("address del {former}/24 dev lan0"), &format!("address add {address}/24 dev lan0")],
        );
        eventually("the instance and its check have moved", || {
            let health = cluster["s1"].cli(&["watch", "-type=service", "-service=web", LOCAL_API]).out();
            let has_moved = health.contains(&format!("TCP connect {address}:8500: Success"));
            (has_moved && !health.contains(&former)).ok_or(health)
        });
        former = address.to_owned();
    }
}

#[test]
#[ignore = "needs root, ip, nft and IPv6"]
fn the_address_of_a_template_follows_a_new_prefix() {
    let mut cluster = servers(1, "0.0.0.0");
    let template = r#"{{ GetAllInterfaces | include "network" "2001:db8::/32" | attr "address" }}"#;
    cluster["s1"].change_settings(json!({"advertise_addr_ipv6": template}));
    ip(&cluster, "s1", &["address add 2001:db8:1::7/64 dev lan0 nodad"]);
    cluster["s1"].start();
    cluster["s1"].wait_for_answer("s1.node.consul AAAA", &["2001:db8:1::7"]);
    ip(&cluster, "s1", &["address add 2001:db8:2::7/64 dev lan0 nodad", "address del 2001:db8:1::7/64 dev lan0"]);
    cluster["s1"].wait_for_answer("s1.node.consul AAAA", &["2001:db8:2::7"]);
}

#[test]
#[ignore = "needs root, ip, nft and IPv6"]
fn an_advertised_ipv6_address_is_served() {
    let mut cluster = servers(1, "0.0.0.0");
    cluster["s1"].change_settings(json!({"advertise_addr": "2001:db8::7"}));
    ip(&cluster, "s1", &["address add 2001:db8::7/64 dev lan0 nodad"]);
    cluster["s1"].start();
    wait_for_advertised(&cluster["s1"], "[2001:db8::7]");
    cluster["s1"].cli_ok(&["join", LOCAL_API, "[2001:db8::7]:8301"]);
}
