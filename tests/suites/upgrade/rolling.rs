//! Rolling upgrades: agents of the release before are replaced one by one while the cluster works.
//!
//! `USHER_BEFORE` names its binary, which `.ci/build-release` builds.

use std::path::PathBuf;

use serde_json::{Value, json};
use usher_tests::{
    binary::other_build,
    cluster::{HostRole, TestCluster},
    poll::eventually,
    process::Signal,
};

/// The token with all permissions, in a cluster with access control.
const TOKEN: &str = "11111111-1111-1111-1111-111111111111";
/// Client agents of a pool in which gossip has the rules of large pools, which begin above 32 members.
const MANY_CLIENTS: usize = 33;

pub(super) fn release_before() -> PathBuf {
    other_build("USHER_BEFORE")
}

/// Settings with access control and encrypted gossip. Requests without a token have all permissions, as the helpers need.
pub(super) fn closed() -> Value {
    let tokens = json!({"initial_management": TOKEN, "agent": TOKEN, "default": TOKEN});
    json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}, "encrypt": "AAECAwQFBgcICQoLDA0ODw=="})
}

/// Restarts a host with this build, and waits until it and the others know each other.
fn replace(cluster: &mut TestCluster, name: &str) {
    cluster[name].kill();
    cluster[name].run_binary(None);
    cluster[name].start();
    wait_for_states(cluster, &[name, "s1"], &[]);
}

/// Waits until these hosts see all members alive, but for those in `others`.
pub(super) fn wait_for_states(cluster: &TestCluster, seen_by: &[&str], others: &[(&str, &str)]) {
    let all = cluster.hosts().iter().map(|host| (host.name.as_str(), "alive"));
    // Of two states for a name the later one counts.
    cluster.wait_for_members(seen_by, &all.chain(others.iter().copied()).collect::<Vec<_>>());
}

pub(super) fn running(cluster: &TestCluster) -> Vec<&str> {
    cluster.hosts().iter().filter(|host| host.is_running()).map(|host| host.name.as_str()).collect()
}

fn upgrade_one_by_one(settings: Value) {
    let mut cluster = TestCluster::loopback().with(settings).with_binary(&release_before()).servers(3).clients(2);
    cluster.wait_until_formed();
    // Any order works: meanwhile there are old servers and old client agents, and any server may lead.
    for name in ["c1", "s1", "s2", "s3", "c2"] {
        replace(&mut cluster, name);
        wait_for_states(&cluster, &running(&cluster), &[]);
        for host in running(&cluster) {
            assert_reaches_all(&cluster, host, &format!("{host}-after-{name}"));
        }
    }
    // Written while all servers ran the release before.
    cluster.wait_for_answer_everywhere("c2-after-c1.service.consul A", &[&cluster.address("c2").to_string()]);
}

#[test]
#[ignore = "needs the release before in USHER_BEFORE"]
fn agents_of_two_releases_work_in_one_cluster() {
    upgrade_one_by_one(json!({}));
}

#[test]
#[ignore = "needs the release before in USHER_BEFORE"]
fn agents_of_two_releases_work_in_one_cluster_with_access_control() {
    upgrade_one_by_one(closed());
}

#[test]
#[ignore = "needs the release before in USHER_BEFORE"]
fn agents_of_two_releases_work_in_one_large_pool() {
    let quiet = json!({"log_level": "info"});
    let mut cluster =
        TestCluster::loopback().with(quiet).with_binary(&release_before()).servers(3).clients(MANY_CLIENTS);
    cluster.wait_until_formed();
    let clients: Vec<String> = (1..=MANY_CLIENTS).map(|number| format!("c{number}")).collect();
    let (first, second) = clients.split_at(MANY_CLIENTS / 2);
    for name in first.iter().map(String::as_str).chain(["s1", "s2"]) {
        replace(&mut cluster, name);
    }

    // Half of the pool runs each release. Both halves hear of a registration and of a death in either.
    let (new, old) = (first[0].as_str(), second[0].as_str());
    for host in [new, old] {
        assert_reaches_all(&cluster, host, &format!("of-{host}"));
    }
    for host in [new, old] {
        cluster[host].kill();
    }
    wait_for_states(&cluster, &running(&cluster), &[(new, "failed"), (old, "failed")]);
    for host in [new, old] {
        cluster.wait_for_answer_everywhere(&format!("of-{host}.service.consul A"), &[]);
        cluster[host].start();
    }

    for name in second.iter().map(String::as_str).chain(["s3"]) {
        replace(&mut cluster, name);
    }
    wait_for_states(&cluster, &running(&cluster), &[]);
    cluster.wait_for_answer_everywhere(&format!("of-{old}.service.consul A"), &[&cluster.address(old).to_string()]);
}

#[test]
#[ignore = "needs the release before in USHER_BEFORE"]
fn restarts_keep_locks_and_deaths_end_them_under_a_leader_of_either_release() {
    let settings = json!({"leave_on_terminate": false, "restart_grace": "10m"});
    for (first, second) in [(Some(release_before()), None), (None, Some(release_before()))] {
        let mut cluster = TestCluster::loopback().with(settings.clone());
        let roles = [
            HostRole::Server { bootstrap_expect: 1 },
            HostRole::Server { bootstrap_expect: 0 },
            HostRole::Client,
            HostRole::Client,
        ];
        for (name, (role, binary)) in
            ["s1", "s2", "c1", "c2"].into_iter().zip(roles.into_iter().zip([first, second].iter().cycle()))
        {
            let host = cluster.prepare(name, role, json!({}));
            host.run_binary(binary.clone());
            host.start();
        }
        cluster.wait_until_formed();
        let sessions = |cluster: &TestCluster| cluster["s2"].json("/v1/session/list").as_array().unwrap().len();
        for name in ["c1", "c2"] {
            cluster[name].send("PUT", "/v1/session/create", &json!({}));
            cluster[name].stop(Signal::TERM);
            wait_for_states(&cluster, &["s1"], &[(name, "failed")]);
            cluster[name].start();
            wait_for_states(&cluster, &["s1", name], &[]);
            assert_reaches_all(&cluster, name, &format!("of-{name}"));
        }
        assert_eq!(sessions(&cluster), 2);
        ["c1", "c2"].iter().for_each(|name| cluster[*name].kill());
        eventually("the sessions end", || (sessions(&cluster) == 0).ok_or(()));
    }
}

/// With access control a member has left only if a server has signed that. Servers of each release sign for members of
/// the other, and believe the other's signatures.
#[test]
#[ignore = "needs the release before in USHER_BEFORE"]
fn agents_of_two_releases_leave_a_cluster_with_access_control() {
    let mut cluster = TestCluster::loopback().with(closed()).servers(2).clients(2).with_binary(&release_before());
    cluster.add("s3", HostRole::Server { bootstrap_expect: 0 }, json!({}));
    let mut cluster = cluster.clients(2);
    cluster.wait_until_formed();
    let servers = ["s1", "s2", "s3"];
    for name in ["c1", "c3"] {
        cluster[name].cli_ok(&["leave"]);
    }
    for name in ["c2", "c4"] {
        cluster[name].kill();
    }
    let states = |killed| [("c1", "left"), ("c3", "left"), ("c2", killed), ("c4", killed)];
    wait_for_states(&cluster, &servers, &states("failed"));
    cluster["s3"].cli_ok(&["force-leave", "c2"]);
    cluster["s1"].cli_ok(&["force-leave", "c4"]);
    wait_for_states(&cluster, &servers, &states("left"));
    eventually("only the nodes of the servers are left", || {
        let nodes = cluster["s1"].try_json("/v1/catalog/nodes")?;
        let names: Vec<&str> =
            nodes.as_array().into_iter().flatten().filter_map(|node| node["Node"].as_str()).collect();
        (names == servers).ok_or_else(|| format!("{names:?}"))
    });
}

/// Checks that data written at one agent reaches all: services by HTTP and DNS, checks, keys and events.
pub(super) fn assert_reaches_all(cluster: &TestCluster, host: &str, what: &str) {
    let check = json!({"TTL": "1h", "Status": "passing"});
    let service = json!({"Name": what, "Port": 80, "Tags": ["a"], "Meta": {"k": "v"}, "Check": check});
    for (path, body) in [("/v1/agent/service/register".to_owned(), service), (format!("/v1/kv/{what}"), json!(what))] {
        // The replaced agent may have been the leader.
        eventually("a write", || cluster[host].try_put(&path, &body));
    }
    cluster[host].cli_ok(&["event", "-name", what]);
    for other in running(cluster) {
        cluster[other].wait_for_service(what, &[host]);
        cluster[other].wait_for_answer(&format!("a.{what}.service.consul A"), &[&cluster.address(host).to_string()]);
        eventually(&format!("{other} knows the key and the event {what}"), || {
            let value = cluster[other].try_json(&format!("/v1/kv/{what}?raw"))?;
            let heard = cluster[other].try_json(&format!("/v1/event/list?name={what}"))?;
            let all = value == what && heard.as_array().is_some_and(|list| !list.is_empty());
            all.ok_or_else(|| format!("{value} {heard}"))
        });
    }
}
