//! Servers that are cut off from the others while client agents use them.

use std::{
    net::Ipv4Addr,
    time::{Duration, Instant},
};

use serde_json::json;
use usher_tests::{
    binary,
    cluster::{ClusterHost, HostRole, TestCluster},
    dns::{self, QuestionOptions, TIMEOUT},
    poll::{MAX_WAIT, eventually, within},
};

/// A cluster of three voters without client agents.
fn three_servers() -> TestCluster {
    let settings = json!({"performance": {"rpc_hold_timeout": "1s"}, "autopilot": {"cleanup_dead_servers": false}});
    let cluster = TestCluster::namespaces().with(settings).servers(3);
    cluster.wait_until_formed();
    cluster
}

/// The addresses of all servers except `name`.
fn others(cluster: &TestCluster, name: &str) -> Vec<Ipv4Addr> {
    cluster.running_servers().iter().filter(|other| *other != name).map(|other| cluster.address(other)).collect()
}

/// Adds a client agent that uses `server`, since it cannot reach another one when it starts.
fn client_of(cluster: &mut TestCluster, server: &str) {
    cluster.prepare("c1", HostRole::Client, json!({ "retry_join": [cluster.address(server).to_string()] }));
    cluster.network().partition(&[cluster.address("c1")], &others(cluster, server));
    cluster["c1"].start();
    cluster["c1"].wait_for_answer("web.service.consul A", &["10.9.9.9"]);
    cluster.network().heal();
    cluster.wait_for_members(&["c1"], &["s1", "s2", "s3", "c1"].map(|name| (name, "alive")));
}

fn says_how_old(host: &ClusterHost) {
    let with_edns = QuestionOptions { edns: Some(1232), ..QuestionOptions::default() };
    eventually("an answer that says how old it may be", || {
        let reply = dns::ask_at(host.dns_address(), "web.service.consul A", &with_edns, TIMEOUT)
            .map_err(|error| error.to_string())?;
        let (code, words) = dns::extended_error(&reply).ok_or(format!("{}: {reply}", host.name))?;
        if code == 3 && reply.answers.len() == 1 { Ok(()) } else { Err(format!("{}: {code} {words}", host.name)) }
    });
    eventually("headers that say how old it may be", || {
        let response = host.try_get("/v1/health/service/web?stale")?;
        let header = |name: &str| response.header(name).unwrap_or_default().to_owned();
        let (known, contact) = (header("X-Consul-KnownLeader"), header("X-Consul-LastContact"));
        let old = contact.parse::<u64>().is_ok_and(|milliseconds| milliseconds > 0);
        if known == "false" && old { Ok(()) } else { Err(format!("{}: {known} {contact}", host.name)) }
    });
}

#[test]
#[ignore = "needs root, ip and nft"]
fn a_client_leaves_a_server_that_is_cut_off_from_the_others() {
    let mut cluster = three_servers();
    let (_, cut) = cluster.wait_for_roles();
    cluster["s1"].register_external("web");
    client_of(&mut cluster, &cut);
    let rest = others(&cluster, &cut);
    cluster.network().partition(&[cluster.address(&cut)], &rest);
    let other = cluster.running_servers().into_iter().find(|name| *name != cut).unwrap();
    eventually("a write without it", || {
        cluster[&other].try_put("/v1/catalog/deregister", &json!({"Node": "node-web"}))
    });
    let seen = within(MAX_WAIT, || match cluster["c1"].answers("web.service.consul A") {
        Ok(answers) if answers.is_empty() => Ok(()),
        other => Err(other),
    });
    assert_eq!(seen, Ok(()));
    cluster.network().heal();
    cluster.wait_until_formed();
}

#[test]
#[ignore = "needs root, ip and nft"]
fn who_reaches_only_a_server_that_is_cut_off_is_told_so() {
    let mut cluster = three_servers();
    let (_, cut) = cluster.wait_for_roles();
    cluster["s1"].register_external("web");
    client_of(&mut cluster, &cut);
    let rest = others(&cluster, &cut);
    cluster.network().partition(&[cluster.address(&cut), cluster.address("c1")], &rest);
    says_how_old(&cluster[&cut]);
    says_how_old(&cluster["c1"]);
    cluster.network().heal();
    eventually("it is up to date again", || {
        let response = cluster["c1"].try_get("/v1/health/service/web?stale")?;
        (response.header("X-Consul-KnownLeader") == Some("true")).ok_or_else(|| "still old".to_owned())
    });
}

#[test]
#[ignore = "needs root, ip and nft"]
fn a_leader_that_is_cut_off_does_not_say_that_it_leads() {
    let cluster = three_servers();
    let cut = cluster.wait_for_leader();
    cluster.network().isolate(cluster.address(&cut));
    let rest: Vec<String> = cluster.running_servers().into_iter().filter(|name| *name != cut).collect();
    eventually("a write without it", || cluster[&rest[0]].try_register_external("during"));
    let host = &cluster[&cut];
    eventually("it knows", || {
        let own = host.try_json("/v1/agent/self")?;
        let (server, raft) = (&own["Stats"]["consul"], &own["Stats"]["raft"]);
        if server["leader"] == "false" && server["leader_addr"] == "" && raft["state"] != "Leader" {
            return Ok(());
        }
        Err(format!("{server} {raft}"))
    });
    let info = host.cli_ok(&["info"]);
    assert!(info.contains("leader = false") && !info.contains("state = Leader"), "{info}");
    assert_eq!(host.json("/v1/status/leader"), "");
    if binary::is_ours() {
        let configuration = host.json("/v1/operator/raft/configuration?stale");
        let leads = configuration["Servers"].as_array().unwrap().iter().any(|server| server["Leader"] == true);
        assert!(!leads, "{configuration}");
    }
    cluster.network().heal();
    cluster.wait_until_formed();
}

/// The zone's serial is the same at a client agent as at the servers after any change.
#[test]
fn the_serial_of_a_client_is_that_of_its_servers() {
    let cluster = TestCluster::loopback().servers(1).clients(1);
    cluster.wait_until_formed();
    // A new agent first compares its registrations, which causes many updates.
    let begun = Instant::now();
    for count in 0.. {
        let last = begun.elapsed() > Duration::from_secs(3);
        cluster["s1"].register_external(&format!("web{count}"));
        eventually("the same serial", || {
            let [server, client] = ["s1", "c1"].map(|name| cluster[name].answers("consul SOA"));
            if server.is_ok() && server == client { Ok(()) } else { Err((server, client)) }
        });
        if last {
            break;
        }
    }
}
