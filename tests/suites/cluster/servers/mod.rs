//! Servers that die, hang and return: no acknowledged write is lost, and writes continue while there is a quorum.

mod catching_up;
mod leaving;
mod slow_disks;

use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

use serde_json::json;
use usher_tests::{
    cluster::{ClusterHost, HostRole, TestCluster},
    dns::{self, QuestionOptions, TIMEOUT},
    http::{HttpClient, Request},
    poll::{eventually, set_on_drop},
};

/// Registers services in sequence, through any server that responds, until `end` is set. Returns the acknowledged ones.
fn writer(servers: &[HttpClient], prefix: &str, end: &AtomicBool) -> Vec<String> {
    let mut acknowledged = Vec::new();
    for (count, server) in (0..).zip(servers.iter().cycle()) {
        if end.load(Ordering::Relaxed) {
            break;
        }
        let name = format!("{prefix}-{count}");
        let body = json!({"Node": format!("node-{name}"), "Address": "10.9.9.9", "Service": {"Service": name}});
        let request = Request::new("PUT", "/v1/catalog/register").body(body.to_string());
        if server.send(&request).is_ok_and(|response| response.status == 200) {
            acknowledged.push(name);
        }
    }
    acknowledged
}

/// Writes during `fault`, and after it until writes are acknowledged again. Returns the acknowledged ones.
fn writing_through(
    cluster: &mut TestCluster,
    survivors: &[String],
    fault: impl FnOnce(&mut TestCluster),
) -> Vec<String> {
    let end = AtomicBool::new(false);
    let servers: Vec<HttpClient> = survivors.iter().map(|name| cluster[name].http()).collect();
    thread::scope(|scope| {
        let ending = set_on_drop(&end);
        let writers: Vec<_> = (0..3)
            .map(|number| {
                let (servers, end) = (&servers, &end);
                scope.spawn(move || writer(servers, &format!("w{number}"), end))
            })
            .collect();
        let first = &cluster[&survivors[0]];
        eventually("some writes", || wrote(first, "w0-5"));
        fault(cluster);
        let first = &cluster[&survivors[0]];
        eventually("a write after the fault", || first.try_register_external("after"));
        drop(ending);
        writers.into_iter().flat_map(|writer| writer.join().expect("a writer does not fail")).collect()
    })
}

fn wrote(host: &ClusterHost, service: &str) -> Result<(), String> {
    let services = host.try_json("/v1/catalog/services?stale")?;
    services.get(service).is_some().ok_or_else(|| format!("{service} is not there"))
}

/// Checks that every server has all of these services.
fn all_there(cluster: &TestCluster, names: &[String]) {
    for server in cluster.running_servers() {
        eventually("everything acknowledged", || {
            let services = cluster[&server].try_json("/v1/catalog/services?stale")?;
            let missing: Vec<&String> = names.iter().filter(|name| services.get(name.as_str()).is_none()).collect();
            missing.is_empty().ok_or_else(|| format!("{server} has lost {missing:?}"))
        });
    }
}

#[test]
fn killing_the_leader_loses_nothing() {
    let mut cluster = TestCluster::loopback().servers(3);
    cluster.wait_until_formed();
    let leader = cluster.wait_for_leader();
    let survivors: Vec<String> = cluster.running_servers().into_iter().filter(|name| *name != leader).collect();
    let acknowledged = writing_through(&mut cluster, &survivors, |cluster| cluster[&leader].kill());
    all_there(&cluster, &acknowledged);
    cluster[&leader].start();
    cluster.wait_until_formed();
    all_there(&cluster, &acknowledged);
}

#[test]
#[ignore = "needs time"]
fn killing_all_loses_nothing() {
    let mut cluster = TestCluster::loopback().servers(3);
    cluster.wait_until_formed();
    let all = cluster.running_servers();
    let acknowledged = writing_through(&mut cluster, &all, |cluster| {
        cluster.hosts_mut().iter_mut().for_each(ClusterHost::kill);
        cluster.hosts_mut().iter_mut().for_each(ClusterHost::start);
    });
    cluster.wait_until_formed();
    all_there(&cluster, &acknowledged);
}

#[test]
#[ignore = "needs time"]
fn a_leader_that_hangs_is_replaced_and_comes_back_as_a_follower() {
    let mut cluster = TestCluster::loopback().servers(3);
    cluster.wait_until_formed();
    let hung = cluster.wait_for_leader();
    let survivors: Vec<String> = cluster.running_servers().into_iter().filter(|name| *name != hung).collect();
    let acknowledged = writing_through(&mut cluster, &survivors, |cluster| cluster[&hung].freeze());
    let leader = eventually("another leader", || {
        let told = cluster[&survivors[0]].try_json("/v1/status/leader")?;
        let told = told.as_str().unwrap_or_default().to_owned();
        if told.is_empty() || told.starts_with(&format!("{}:", cluster.address(&hung))) { Err(told) } else { Ok(told) }
    });
    cluster[&hung].thaw();
    eventually("the one that hung follows", || {
        let told = cluster[&hung].try_json("/v1/status/leader")?;
        (told == leader.as_str()).ok_or_else(|| told.to_string())
    });
    cluster.wait_until_formed();
    all_there(&cluster, &acknowledged);
}

/// One of three servers remains: requests that need a leader fail with that reason, others are answered.
#[test]
#[ignore = "needs time"]
fn without_a_quorum_reads_that_allow_it_are_answered() {
    let settings = json!({"performance": {"rpc_hold_timeout": "1s"}});
    let mut cluster = TestCluster::loopback().with(settings).servers(3);
    cluster.wait_until_formed();
    let (_, last) = cluster.wait_for_roles();
    cluster[&last].register_external("web");
    cluster[&last].wait_for_answer("web.service.consul A", &["10.9.9.9"]);
    for name in cluster.running_servers().into_iter().filter(|name| *name != last) {
        cluster[&name].kill();
    }
    let host = &cluster[&last];
    for target in ["/v1/catalog/nodes?leader", "/v1/catalog/nodes?consistent", "/v1/health/service/web?leader"] {
        eventually("an error that says why", || {
            let response = host.try_get(target)?;
            match (response.status, response.text().trim()) {
                (500, "No cluster leader") => Ok(()),
                (status, text) => Err(format!("{target}: {status} {text}")),
            }
        });
    }
    let stale = host.try_get("/v1/catalog/service/web?stale").unwrap();
    assert_eq!((stale.status, stale.header("X-Consul-KnownLeader")), (200, Some("false")), "{}", stale.text());
    assert_eq!(stale.json()[0]["ServiceName"], "web");
    host.wait_for_answer("web.service.consul A", &["10.9.9.9"]);
    let with_edns = QuestionOptions { edns: Some(1232), ..QuestionOptions::default() };
    for (question, code) in [("web.service.consul A", 3), ("nosuch.service.consul A", 19)] {
        eventually("answers that say how old they may be", || {
            let reply =
                dns::ask_at(host.dns_address(), question, &with_edns, TIMEOUT).map_err(|error| error.to_string())?;
            match dns::extended_error(&reply) {
                Some((told, words)) if told == code && words.contains("no leader") => Ok(()),
                other => Err(format!("{question}: {other:?}")),
            }
        });
    }
    let refused = host.try_register_external("more").unwrap_err();
    assert!(refused.contains("500 No cluster leader"), "{refused}");
}

/// A server with a replaced disk returns under its name as a new voter.
#[test]
#[ignore = "needs time"]
fn a_wiped_server_rejoins() {
    let mut cluster = TestCluster::loopback().servers(3);
    cluster.wait_until_formed();
    let (leader, wiped) = cluster.wait_for_roles();
    cluster[&leader].register_external("web");
    cluster[&wiped].kill();
    cluster.wait_for_members(&[&leader], &states(&cluster, &wiped, "failed"));
    cluster[&wiped].wipe();
    cluster[&wiped].change_settings(json!({"bootstrap_expect": null}));
    cluster[&wiped].start();
    cluster.wait_until_formed();
    cluster[&wiped].wait_for_answer("web.service.consul A", &["10.9.9.9"]);
    // Its vote counts, so another server may die.
    let dead = cluster.running_servers().into_iter().find(|name| *name != wiped).unwrap();
    cluster[&dead].kill();
    let leader = cluster.wait_for_leader();
    eventually("a write with the newcomer's vote", || cluster[&leader].try_register_external("after"));
}

/// Autopilot removes a dead server once another has replaced it.
#[test]
#[ignore = "needs time"]
fn a_dead_server_is_replaced() {
    let settings = json!({"autopilot": {"cleanup_dead_servers": true}});
    let mut cluster = TestCluster::loopback().with(settings).servers(3);
    cluster.wait_until_formed();
    let (_, dead) = cluster.wait_for_roles();
    cluster[&dead].kill();
    cluster.add("s4", HostRole::Server { bootstrap_expect: 0 }, json!({}));
    eventually("the dead one is out, the new one votes", || {
        let leader = cluster.try_leader()?;
        let peers = cluster[&leader].cli(&["operator", "raft", "list-peers"]).out();
        let votes = |name: &str| peers.lines().any(|line| line.starts_with(name) && line.contains("true"));
        if votes("s4") && !votes(&dead) { Ok(()) } else { Err(peers) }
    });
    let leader = cluster.wait_for_leader();
    eventually("a write", || cluster[&leader].try_register_external("after"));
    // Only the leader knows the progress of each server.
    let told = |name: &str, flags: &[&str]| {
        let peers = cluster[name].cli(&[&["operator", "raft", "list-peers"], flags].concat()).out();
        (peers.lines().filter(|line| line.ends_with("commits") || line.ends_with("commit")).count(), peers)
    };
    for server in cluster.running_servers() {
        eventually("any server tells of the two that follow", || match told(&server, &[]) {
            (2, _) => Ok(()),
            (_, peers) => Err(peers),
        });
    }
    let (_, follower) = cluster.wait_for_roles();
    assert_eq!(told(&follower, &["-stale"]).0, 0);
}

/// The expected states of all members if `other` has this state and the rest are alive.
fn states<'a>(cluster: &'a TestCluster, other: &str, state: &'static str) -> Vec<(&'a str, &'static str)> {
    let of = |host: &'a ClusterHost| (host.name.as_str(), if host.name == other { state } else { "alive" });
    cluster.hosts().iter().map(of).collect()
}
