//! The gossip key also admits to the server port, while keys are introduced and rotated, and between releases.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

use serde_json::{Value, json};
use usher_tests::{
    binary::{other_build, usher},
    cluster::{HostRole, TestCluster},
    dns,
    poll::{MAX_WAIT, eventually, set_on_drop, within},
    process::Signal,
};

const KEY: &str = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=";
const HOSTS: [&str; 4] = ["s1", "c1", "s2", "s3"];
const SERVERS: [&str; 3] = ["s1", "s2", "s3"];

/// Whether a caller without a key may make calls.
fn admits_stranger(cluster: &TestCluster, server: &str) -> bool {
    let mut stream = TcpStream::connect((cluster.address(server), 8300)).unwrap();
    stream.write_all(&[&b"\x02USH\x01"[..], &[0; 16]].concat()).unwrap();
    let mut answer = [0];
    stream.read_exact(&mut answer).unwrap();
    if answer == [2] {
        stream.read_exact(&mut [0; 32]).unwrap();
        stream.write_all(&[28; 29]).unwrap();
        stream.read_exact(&mut answer).unwrap();
    }
    answer == [0]
}

fn wait_for_port(cluster: &TestCluster, servers: &[&str], is_open: bool) {
    for server in servers {
        eventually("the port changes", || (admits_stranger(cluster, server) == is_open).ok_or(server));
    }
}

fn start(cluster: TestCluster) -> TestCluster {
    let cluster = cluster.with(json!({"leave_on_terminate": false})).servers(3).clients(1);
    cluster.wait_until_formed();
    cluster["s1"].register_external("db");
    cluster.wait_for_answer_everywhere("db.service.consul A", &["10.9.9.9"]);
    cluster
}

/// Takes a step while another host than `changed` is queried. Afterwards a write at any host reaches all.
fn under_queries(cluster: &mut TestCluster, changed: &str, step: impl FnOnce(&mut TestCluster)) {
    let queried = cluster[if changed == "c1" { "s1" } else { "c1" }].dns_address();
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let _end = set_on_drop(&is_over);
        scope.spawn(|| {
            let ask = || {
                let response = dns::ask_at(queried, "db.service.consul A", &Default::default(), MAX_WAIT).unwrap();
                assert_eq!(response.answers.len(), 1, "{response}");
                is_over.load(Ordering::Relaxed).ok_or("the step has not ended")
            };
            within(4 * MAX_WAIT, ask).unwrap();
        });
        step(cluster);
        cluster.wait_for_members(&HOSTS, &HOSTS.map(|name| (name, "alive")));
        for host in HOSTS {
            eventually("a write", || cluster[host].try_put("/v1/kv/last", &json!(host)));
            assert_eq!(eventually("a read", || cluster["c1"].try_json("/v1/kv/last?raw&consistent")), host);
        }
    });
}

fn restart(cluster: &mut TestCluster, name: &str, settings: Value) {
    under_queries(cluster, name, |cluster| {
        cluster[name].stop(Signal::TERM);
        cluster[name].change_settings(settings);
        cluster[name].start();
    });
}

#[test]
fn a_key_closes_the_port_and_is_rotated_under_queries() {
    let mut cluster = start(TestCluster::loopback().with(json!({"encrypt": KEY})));
    wait_for_port(&cluster, &SERVERS, false);
    let next = cluster["s1"].cli_ok(&["keygen"]);
    for (flag, key) in [("-install", next.trim()), ("-use", next.trim()), ("-remove", KEY)] {
        under_queries(&mut cluster, "", |cluster| drop(cluster["s1"].cli_ok(&["keyring", flag, key])));
        // Only new connections need a proof.
        restart(&mut cluster, "c1", json!({}));
    }
    restart(&mut cluster, "s2", json!({}));
    wait_for_port(&cluster, &SERVERS, false);
}

#[test]
#[ignore = "needs time"]
fn the_port_closes_in_the_third_round_of_encryption() {
    let mut cluster = start(TestCluster::loopback());
    for (settings, is_open) in [
        (json!({"encrypt": KEY, "encrypt_verify_incoming": false, "encrypt_verify_outgoing": false}), true),
        (json!({"encrypt_verify_outgoing": null}), true),
        (json!({"encrypt_verify_incoming": null}), false),
    ] {
        HOSTS.iter().for_each(|name| restart(&mut cluster, name, settings.clone()));
        wait_for_port(&cluster, &SERVERS, is_open);
    }
}

#[test]
fn datacenters_with_their_own_keys_reach_each_other() {
    let mut cluster = TestCluster::loopback().with(json!({"encrypt_wan": KEY}));
    for (name, key) in [("dc1", "AAECAwQFBgcICQoLDA0ODw=="), ("dc2", "AQEBAQEBAQEBAQEBAQEBAQ==")] {
        let wan = Vec::from_iter(cluster.hosts().iter().map(|host| host.address.to_string()));
        let settings = json!({"datacenter": name, "encrypt": key, "retry_join": [], "retry_join_wan": wan});
        cluster.add(name, HostRole::Server { bootstrap_expect: 1 }, settings);
    }
    for (from, to) in [("dc1", "dc2"), ("dc2", "dc1")] {
        eventually("a write there", || cluster[from].try_put(&format!("/v1/kv/key?dc={to}"), &json!(1)));
        assert!(!admits_stranger(&cluster, to));
    }
}

#[test]
#[ignore = "needs the release before in USHER_BEFORE"]
fn the_port_closes_with_the_last_upgrade_and_opens_for_a_downgrade() {
    let before = other_build("USHER_BEFORE");
    let mut cluster = start(TestCluster::loopback().with(json!({"encrypt": KEY})).with_binary(&before));
    for (binary, order) in [(None, ["s1", "s2", "s3", "c1"]), (Some(before), ["c1", "s1", "s2", "s3"])] {
        for name in order {
            cluster[name].run_binary(binary.clone());
            restart(&mut cluster, name, json!({}));
            wait_for_port(&cluster, &SERVERS, binary.is_some() || name != "c1");
            if binary.is_none() && name == "s3" {
                cluster["c1"].kill();
                wait_for_port(&cluster, &SERVERS, false);
                cluster["c1"].start();
                wait_for_port(&cluster, &SERVERS, true);
            }
        }
    }
}

/// Its gossip is on the network, and has no key. A host with a named binary does not get `secure = false` from the tests.
#[test]
#[ignore = "needs root, for network namespaces, and the release before in USHER_BEFORE"]
fn an_open_cluster_is_upgraded_and_downgraded_without_a_new_setting() {
    let before = other_build("USHER_BEFORE");
    let mut cluster = start(TestCluster::namespaces().with_binary(&before));
    for binary in [None, Some(before)] {
        for name in HOSTS {
            cluster[name].run_binary(Some(binary.clone().unwrap_or_else(|| usher().to_owned())));
            restart(&mut cluster, name, json!({}));
        }
        assert_eq!(cluster["s1"].cli(&["status"]).out().contains("The cluster is open"), binary.is_none());
    }
}
