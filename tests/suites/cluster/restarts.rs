//! Planned restarts: one server after another under load, and recovery of a cluster that has lost its quorum.

use std::{
    io,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use serde_json::json;
use usher_tests::{
    binary,
    cluster::{ClusterHost, HostRole, TestCluster},
    dns,
    http::Response,
    poll::{eventually, set_on_drop},
    process::Signal,
};

/// Queries a client agent repeatedly. Returns the number of queries and the failed ones.
fn asking(address: std::net::SocketAddr, expected: &str, end: &AtomicBool) -> (usize, Vec<String>) {
    let (mut asked, mut bad) = (0, Vec::new());
    let options = dns::QuestionOptions::default();
    while !end.load(Ordering::Relaxed) {
        asked += 1;
        match dns::ask_at(address, "web.service.consul A", &options, Duration::from_secs(3)) {
            Ok(message) if dns::lines(&message.answers).iter().any(|line| line.ends_with(expected)) => {}
            Ok(message) => {
                bad.push(format!("question {asked}: {} {:?}", message.metadata.response_code, message.answers))
            }
            Err(error) => bad.push(format!("question {asked}: {error:#}")),
        }
    }
    (asked, bad)
}

/// Three servers are restarted one after another, as for an upgrade, while a client agent answers queries.
#[test]
#[ignore = "needs time"]
fn a_rolling_restart_loses_no_answer() {
    let mut cluster = TestCluster::loopback().servers(3).clients(1);
    cluster.wait_until_formed();
    cluster["c1"].register("web", 80);
    let address = cluster.address("c1").to_string();
    cluster.wait_for_answer_everywhere("web.service.consul A", &[&address]);
    let end = AtomicBool::new(false);
    let dns_address = cluster["c1"].dns_address();
    let (asked, bad) = thread::scope(|scope| {
        let asking = scope.spawn(|| asking(dns_address, &address, &end));
        let ending = set_on_drop(&end);
        for name in ["s1", "s2", "s3"] {
            // A leader that leaves transfers its leadership first. A server that is to return is only stopped.
            cluster[name].stop(Signal::TERM);
            cluster[name].start();
            cluster.wait_until_formed();
        }
        drop(ending);
        asking.join().expect("the questions are asked")
    });
    eprintln!("{asked} questions during the restart of three servers, {} not answered well", bad.len());
    assert!(asked > 100);
    if binary::is_ours() {
        assert_eq!(bad, Vec::<String>::new());
    }
}

/// A read in progress is repeated at another server, or finished if its response has begun.
#[test]
fn a_rolling_restart_fails_no_read() {
    let mut cluster = TestCluster::loopback().with(json!({"leave_on_terminate": false})).servers(3).clients(1);
    cluster.wait_until_formed();
    for number in 0..8 {
        cluster["c1"].put(&format!("/v1/kv/large/{number}"), &json!("x".repeat(200_000)));
    }
    let (client, end) = (cluster["c1"].http(), AtomicBool::new(false));
    let read = |target: &str| match target {
        "/v1/txn" => client.put(target, &json!([{"KV": {"Verb": "get-tree", "Key": "small"}}])),
        _ => client.get(target),
    };
    let read_until_end = |target: &str| {
        let results = std::iter::repeat_with(|| read(target)).take_while(|_| !end.load(Ordering::Relaxed));
        let failure = |result: io::Result<Response>| match result {
            Ok(response) if response.status == 200 => None,
            Ok(response) => Some(format!("{target}: {}", response.text())),
            Err(error) => Some(format!("{target}: {error}")),
        };
        results.filter_map(failure).collect::<Vec<_>>()
    };
    let failures: Vec<String> = thread::scope(|scope| {
        let targets =
            ["/v1/health/service/consul", "/v1/kv/large?recurse", "/v1/operator/autopilot/configuration", "/v1/txn"];
        let readers = targets.map(|target| scope.spawn(move || read_until_end(target)));
        let ending = set_on_drop(&end);
        for name in ["s1", "s2", "s3"] {
            cluster[name].stop(Signal::TERM);
            cluster[name].start();
            cluster.wait_until_formed();
        }
        drop(ending);
        readers.into_iter().flat_map(|reader| reader.join().unwrap()).collect()
    });
    assert_eq!(failures, Vec::<String>::new());
}

/// As a pod does. With ACLs the leader waits for the agent to register its new address.
#[test]
fn an_agent_that_restarts_at_a_new_address_stays_healthy() {
    let tokens = json!({"initial_management": "root", "default": "root", "agent": "root"});
    let settings =
        json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}, "leave_on_terminate": false});
    let mut cluster = TestCluster::loopback().with(settings).servers(1).clients(1);
    cluster.wait_until_formed();
    cluster["c1"].register("web", 80);
    cluster.wait_for_answer_everywhere("web.service.consul A", &[&cluster.address("c1").to_string()]);
    let address = cluster.prepare("unused", HostRole::Client, json!({})).address;
    cluster["c1"].stop(Signal::TERM);
    cluster["c1"].address = address;
    cluster["c1"].start();
    eventually("the new address", || match cluster["s1"].answers("web.service.consul A")? {
        answers if answers.iter().any(|it| it.ends_with(&address.to_string())) => Ok(()),
        answers => Err(format!("{answers:?}")),
    });
    let log = cluster["s1"].log();
    assert!(!log.contains("marking health critical"), "{log}");
}

/// SIGHUP and `reload` apply changes of the configuration file, at servers and client agents.
#[test]
fn reloading_rereads_what_can_be_reread() {
    let mut cluster = TestCluster::loopback().servers(1).clients(1);
    cluster.wait_until_formed();
    let address = cluster.address("c1").to_string();
    let rewrite = |host: &ClusterHost, more: serde_json::Value| {
        let path = host.directory().join("agent.json");
        let mut config: serde_json::Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        std::fs::write(&path, config.to_string()).unwrap();
    };
    rewrite(&cluster["c1"], json!({"service": {"name": "web", "port": 80}}));
    assert_eq!(cluster["c1"].cli_ok(&["reload"]), "Configuration reload triggered\n");
    cluster.wait_for_answer_everywhere("web.service.consul A", &[&address]);
    rewrite(&cluster["c1"], json!({"service": {"name": "api", "port": 81}}));
    let id = rustix::process::Pid::from_raw(i32::try_from(cluster["c1"].id()).unwrap()).unwrap();
    rustix::process::kill_process(id, Signal::HUP).unwrap();
    cluster.wait_for_answer_everywhere("api.service.consul A", &[&address]);
    cluster.wait_for_answer_everywhere("web.service.consul A", &[]);
    assert!(cluster["c1"].exit_status().is_none());
}

/// Leadership can be transferred to another server before the leader stops.
#[test]
fn leadership_is_handed_on() {
    let cluster = TestCluster::loopback().servers(3);
    cluster.wait_until_formed();
    let (leader, heir) = cluster.wait_for_roles();
    let id = cluster[&heir].json("/v1/agent/self")["Config"]["NodeID"].as_str().unwrap().to_owned();
    let transfer =
        |host: &str, to: &str| cluster[host].cli(&["operator", "raft", "transfer-leader", &format!("-id={to}")]);
    let done = transfer(&leader, &id);
    assert_eq!((done.code, done.out().as_str()), (0, "Success\n"), "{}", done.err());
    assert_eq!(cluster.wait_for_leader(), heir);
    eventually("autopilot knows all servers", || {
        let state = cluster[&leader].json("/v1/operator/autopilot/state");
        let voters = state["Voters"].as_array().map_or(0, Vec::len);
        let known = (voters, state["Leader"].as_str(), state["Servers"][&id]["Status"].as_str());
        (known == (3, Some(&id), Some("leader"))).ok_or_else(|| state.to_string())
    });
    let refused = transfer(&leader, "nobody");
    assert!(refused.code != 0 && refused.err().contains("there is no other voter with the id"), "{}", refused.err());
}

/// Two of three servers are lost permanently. A file tells the third that it is alone, and it has all data.
#[test]
fn a_lost_quorum_is_recovered_by_a_file() {
    let mut cluster = TestCluster::loopback().servers(3);
    cluster.wait_until_formed();
    let last = cluster.wait_for_leader();
    cluster[&last].register_external("web");
    let id = cluster[&last].json("/v1/agent/self")["Config"]["NodeID"].as_str().unwrap().to_owned();
    cluster.hosts_mut().iter_mut().for_each(ClusterHost::kill);
    let peers = json!([{"id": id, "address": format!("{}:8300", cluster.address(&last)), "non_voter": false}]);
    std::fs::write(cluster[&last].data_dir().join("raft/peers.json"), peers.to_string()).unwrap();
    cluster[&last].start();
    let host = &cluster[&last];
    eventually("it leads alone", || {
        let peers = host.try_json("/v1/operator/raft/configuration")?;
        let servers = peers["Servers"].as_array().map_or(0, Vec::len);
        if servers == 1 && peers["Servers"][0]["Leader"] == true { Ok(()) } else { Err(peers.to_string()) }
    });
    host.wait_for_answer("web.service.consul A", &["10.9.9.9"]);
    eventually("a write", || host.try_register_external("after"));
    assert!(!host.data_dir().join("raft/peers.json").exists(), "the file is used once");
}

/// The server has a new address and knows no other member, and the client agent knows only its old address.
#[test]
fn a_client_agent_joins_again_when_its_servers_have_moved() {
    let mut cluster = TestCluster::loopback().with(json!({"retry_interval": "1s"})).servers(1).clients(1);
    cluster.wait_until_formed();
    cluster["c1"].register("web", 80);
    cluster["s1"].kill();
    let former = cluster["s1"].data_dir();
    std::fs::remove_dir_all(former.join("serf")).unwrap();
    let settings = json!({"node_name": "s1", "data_dir": former, "retry_join": null});
    cluster.add("moved", HostRole::Server { bootstrap_expect: 1 }, settings);
    eventually("the client agent reaches the server", || cluster["c1"].try_put("/v1/kv/after", &json!(1)));
    let address = cluster.address("c1").to_string();
    eventually("its service is healthy there", || match cluster["moved"].answers("web.service.consul A")? {
        answers if answers.iter().any(|answer| answer.ends_with(&address)) => Ok(()),
        answers => Err(format!("{answers:?}")),
    });
}

/// The server has a new address and starts first, so its `retry_join` reaches only itself. The others know its old one.
#[test]
#[ignore = "needs time"]
fn a_server_that_has_joined_only_itself_joins_again() {
    let mut cluster = TestCluster::loopback().with(json!({"retry_interval": "1s"})).servers(3);
    cluster.wait_until_formed();
    ["s1", "s2", "s3"].into_iter().for_each(|server| cluster[server].kill());
    std::fs::remove_dir_all(cluster["s1"].data_dir().join("serf")).unwrap();
    let [a, b, c, d] = cluster.address("s1").octets();
    cluster["s1"].address = [a, b, c, d + 100].into();
    let targets = [cluster.address("s1"), cluster.address("s2")];
    cluster["s1"].change_settings(json!({ "retry_join": targets }));
    cluster["s1"].start();
    cluster["s1"].wait_for_output("Join cluster completed");
    ["s2", "s3"].into_iter().for_each(|server| cluster[server].start());
    cluster.wait_for_members(&["s1", "s2", "s3"], &[("s1", "alive"), ("s2", "alive"), ("s3", "alive")]);
    cluster.wait_until_formed();
}
