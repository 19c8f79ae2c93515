//! Servers that swap addresses or return empty, and keys that change while a host is off.

use std::time::{Duration, Instant};

use serde_json::json;
use usher_tests::{
    cluster::{ClusterHost, HostRole, TestCluster},
    poll::eventually,
};

use crate::security::tls::Authority;

/// TTL of the sessions.
const TTL: Duration = Duration::from_secs(3);
const OLD_KEY: &str = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=";

/// Containers get addresses in the order in which they start.
#[test]
#[ignore = "needs time"]
fn servers_that_exchange_their_addresses_elect_a_leader() {
    let mut cluster = TestCluster::loopback().servers(3);
    cluster.wait_until_formed();
    let leader = cluster.wait_for_leader();
    cluster[&leader].put("/v1/kv/kept", &json!("x"));
    let mut addresses: Vec<_> = cluster.hosts().iter().map(|host| host.address).collect();
    addresses.rotate_left(1);
    cluster.hosts_mut().iter_mut().for_each(ClusterHost::kill);
    for (host, address) in cluster.hosts_mut().iter_mut().zip(addresses) {
        host.address = address;
        host.start();
    }
    cluster.wait_until_formed();
    for name in ["s1", "s2", "s3"] {
        eventually("what was written before", || cluster[name].try_json("/v1/kv/kept?consistent"));
    }
}

/// The log of the new server is shorter than that of the old one, so its indexes are below those that the client agent
/// knows.
#[test]
#[ignore = "needs time"]
fn client_agents_register_anew_at_a_server_that_returns_empty() {
    let mut cluster = TestCluster::loopback().with(json!({"await_restore": false})).servers(1).clients(1);
    cluster.wait_until_formed();
    for number in 0..300 {
        cluster["s1"].put(&format!("/v1/kv/{number}"), &json!("x"));
    }
    cluster["c1"].register("web", 80);
    cluster["s1"].wait_for_service("web", &["c1"]);
    cluster["s1"].kill();
    cluster["s1"].wipe();
    cluster["s1"].start();
    cluster["s1"].wait_for_service("web", &["c1"]);
    cluster["c1"].register("later", 81);
    cluster["s1"].wait_for_service("later", &["c1"]);
    cluster["c1"].wait_for_service("later", &["c1"]);
    let index = cluster["s1"].json("/v1/agent/self")["Stats"]["raft"]["last_log_index"].clone();
    let index = index.as_str().and_then(|index| index.parse::<u64>().ok()).unwrap();
    assert!(index < 300, "it did not wait until the log is as long as the former: {index}");
}

#[test]
fn a_host_that_missed_a_change_of_keys_gets_in_with_the_new_one_in_its_settings() {
    let mut cluster = TestCluster::loopback().with(json!({"encrypt": OLD_KEY})).servers(1).clients(1);
    cluster.wait_until_formed();
    cluster["c1"].kill();
    cluster.wait_for_members(&["s1"], &[("s1", "alive"), ("c1", "failed")]);
    let new = cluster["s1"].cli_ok(&["keygen"]).trim().to_owned();
    cluster["s1"].cli_ok(&["keyring", "-install", &new]);
    cluster["s1"].cli_ok(&["keyring", "-use", &new]);
    cluster["s1"].cli_ok(&["keyring", "-remove", OLD_KEY]);
    let listed = cluster["s1"].cli_ok(&["keyring", "-list"]);
    assert!(listed.contains("c1: it has failed and misses changes of the keys"), "{listed}");
    cluster["c1"].change_settings(json!({ "encrypt": new }));
    cluster["c1"].start();
    cluster.wait_for_members(&["s1", "c1"], &[("s1", "alive"), ("c1", "alive")]);
}

#[test]
#[ignore = "needs time"]
fn a_server_that_became_a_client_agent_has_no_vote() {
    let settings = json!({"autopilot": {"cleanup_dead_servers": false}});
    let mut cluster = TestCluster::loopback().with(settings).servers(3);
    cluster.wait_until_formed();
    let (_, follower) = cluster.wait_for_roles();
    cluster[&follower].kill();
    cluster[&follower].change_settings(json!({"server": false, "bootstrap_expect": 0}));
    cluster[&follower].start();
    let leader = eventually("a leader that counts two voters", || {
        let others = ["s1", "s2", "s3"].into_iter().filter(|name| *name != follower);
        others
            .into_iter()
            .find_map(|name| {
                let configuration = cluster[name].try_json("/v1/operator/raft/configuration").ok()?;
                (configuration["Servers"].as_array()?.len() == 2).then_some(name)
            })
            .ok_or("three voters")
    });
    cluster[leader].wait_for_service("consul", &{
        let mut others: Vec<&str> = ["s1", "s2", "s3"].into_iter().filter(|name| *name != follower).collect();
        others.sort_unstable();
        others
    });
}

/// The server's machine is suspended, so no session can be renewed.
#[test]
#[ignore = "needs time"]
fn sessions_outlive_a_server_that_stands_still() {
    let mut cluster = TestCluster::loopback().with(json!({"session_ttl_min": "1s"})).servers(1);
    cluster.wait_until_formed();
    let create = || {
        cluster["s1"].send(
            "PUT",
            "/v1/session/create",
            &json!({"TTL": format!("{}s", TTL.as_secs()), "NodeChecks": []}),
        )
    };
    let sessions: Vec<String> = (0..5).map(|_| create()["ID"].as_str().unwrap().to_owned()).collect();
    // A session expires after twice its TTL, which creating them all may take on a busy machine.
    for session in &sessions {
        cluster["s1"].put(&format!("/v1/session/renew/{session}"), &json!(null));
    }
    cluster["s1"].freeze();
    let since = Instant::now();
    eventually("the sessions would have ended", || (since.elapsed() > 3 * TTL).ok_or("not yet"));
    cluster["s1"].thaw();
    for round in 0..2 {
        for session in &sessions {
            let renewed = cluster["s1"].try_put(&format!("/v1/session/renew/{session}"), &json!(null));
            renewed.unwrap_or_else(|error| panic!("round {round}: {error}"));
        }
        // Expired sessions would be removed before this write takes effect.
        cluster["s1"].put("/v1/kv/written", &json!("x"));
    }
}

#[test]
fn a_client_agent_says_that_its_certificate_is_refused() {
    let (own, other) = (Authority::new(), Authority::new());
    own.usher(&["tls", "cert", "create", "-server"]);
    other.usher(&["tls", "cert", "create", "-client"]);
    let settings = |authority: &Authority, kind: &str| {
        json!({
            "ca_file": own.file("consul-agent-ca.pem"), "verify_outgoing": true,
            "cert_file": authority.file(&format!("dc1-{kind}-consul-0.pem")),
            "key_file": authority.file(&format!("dc1-{kind}-consul-0-key.pem")),
        })
    };
    let mut cluster = TestCluster::loopback();
    let mut server = settings(&own, "server");
    server["verify_incoming"] = true.into();
    cluster.add("s1", HostRole::Server { bootstrap_expect: 1 }, server);
    cluster.add("c1", HostRole::Client, settings(&other, "client"));
    cluster["c1"].wait_for_output("it refuses this agent's certificate");
    cluster["s1"].wait_for_output("its certificate is not accepted");
}
