//! `usher secure rotate` in a closed cluster: all secrets are replaced while the cluster works.

use std::{
    fs,
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

use serde_json::json;
use usher_tests::{agent::TestAgent, poll::eventually};

use super::closed_cluster::{ClosedCluster, FAILED};

fn answers(agent: &TestAgent) -> Vec<String> {
    agent.dns_answers("web.service.consul A")
}

#[test]
fn all_secrets_are_replaced_while_the_cluster_works() {
    let cluster = ClosedCluster::start();
    let second = cluster.other_server("s2");
    let s2 = second.spawn();
    let service = json!({"Node": "web1", "Address": "10.0.0.1", "Service": {"Service": "web", "Port": 80}});
    cluster.server.put_ok(&format!("/v1/catalog/register?token={}", cluster.token()), &service);
    let c1 = cluster.join("c1", &cluster.ticket(&[]));
    c1.put_ok(&format!("/v1/agent/service/register?token={}", cluster.token()), &json!({"Name": "own", "Port": 80}));
    // This one shares its token with others, until it gets one of its own.
    let c2 = cluster.join("c2", &cluster.read("s1/secure/join-clients"));
    let (ticket, [accessor, of_user]) = (cluster.ticket(&["-reusable"]), cluster.user_token("backups"));
    let agents = [&cluster.server, &s2, &c1, &c2];
    for agent in agents {
        agent.wait_for_output("Started DNS server");
        eventually("DNS knows the service", || (answers(agent).len() == 1).ok_or_else(|| agent.output()));
    }
    let files = ["ca.pem", "agent.json", "token", "server.pem", "server-key.pem", "ca-key.pem", "join-clients"];
    let secrets = |node: &str| files.map(|file| cluster.read(&format!("{node}/secure/{file}")));
    let nodes = ["s1", "s2", "c1", "c2"];
    let (before, former_tokens) = (nodes.map(secrets), nodes.map(|node| cluster.host_token(node)));
    let planned = cluster.run(&["secure", "rotate", "-dry-run"]);
    assert!(
        planned.contains(&format!("{accessor} \"backups\"")) && planned.contains("Tickets that become invalid: 1"),
        "{planned}"
    );
    assert_eq!(nodes.map(secrets), before);

    let is_done = AtomicBool::new(false);
    let rotations = thread::scope(|scope| {
        for agent in agents {
            scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    assert_eq!(answers(agent).len(), 1, "DNS always answers");
                }
            });
        }
        let rotations = [&s2, &c1].map(|agent| cluster.run_at(agent, &["secure", "rotate"]));
        is_done.store(true, Ordering::Relaxed);
        rotations
    });
    assert!(rotations.iter().all(|it| it.code == 0), "{rotations:?}\n{}\n{}", cluster.server.output(), c1.output());
    cluster.run(&["event", "-name=after"]);
    eventually("events arrive", || {
        let events = c2.get(&format!("/v1/event/list?token={}", cluster.token())).text();
        events.contains("after").ok_or_else(|| c2.output())
    });

    for (node, before) in nodes.iter().zip(&before) {
        for ((file, old), new) in files.iter().zip(before).zip(secrets(node)) {
            assert!(old.is_empty() && new.is_empty() || *old != new, "{node}: {file} is replaced");
        }
    }
    assert!(
        former_tokens.iter().chain([&before[0][2]]).all(|token| !cluster.is_valid(token)) && cluster.is_valid(&of_user)
    );
    assert!(cluster.host("late", &ticket).start_refused().err().contains("the ticket is not valid"));
    cluster.wait_until_all_agree(4);

    // The files are enough to start again, and what was registered with the former token stays.
    drop((s2, c1));
    let deregister = format!("/v1/catalog/deregister?token={}", cluster.token());
    let _s2 = second.spawn();
    let node = json!({"Node": "c1", "ServiceID": "own"});
    eventually("a leader", || Some(cluster.server.put(&deregister, &node)).filter(|it| it.status == 200).ok_or("none"));
    let _c1 = cluster.join("c1", "");
    cluster.wait_for_instances("own", 1);
    cluster.wait_until_all_agree(4);
}

#[test]
#[ignore = "needs time"]
fn another_leader_goes_on_with_a_rotation_that_waits_for_a_server() {
    let mut cluster = ClosedCluster::start();
    let [s2, s3] = ["s2", "s3"].map(|node| cluster.other_server(node).spawn());
    cluster.wait_for_voters(3);
    let former = cluster.token();
    // This server cannot write its files.
    let obstacle = cluster.directory.path().join("s3/secure/former-ca.pem");
    fs::create_dir(&obstacle).unwrap();
    s2.put_ok(&format!("/v1/operator/rotation?token={former}"), &json!({}));
    let wait_for_status = |expected: &str| {
        eventually(expected, || {
            let status = s2.cli(&["secure", "rotate", "-status", &format!("-token={former}")]);
            if status.code == 2 && status.out().contains(expected) { Ok(()) } else { Err(status) }
        });
    };
    wait_for_status("Waiting for s3: it cannot install new secrets");
    s3.conditions().with_token(&former).wait_until_raised("secrets-outdated");
    let checked = s3.cli(&["secure", "check", &format!("-token={former}")]);
    assert!(checked.code == 2 && checked.out().contains("are being replaced"), "{checked:?}");

    // On a busy host another server may lead, which has seen that s1 has the new secrets.
    let is_leader = s2.get("/v1/status/leader").text().contains(&format!(":{}\"", cluster.server.ports.server));
    cluster.server.kill();
    fs::remove_dir(&obstacle).unwrap();
    if is_leader {
        wait_for_status("Waiting for s1: it is down");
    }
    cluster.server = cluster.builder.spawn();
    wait_for_status("All agents that are up have the new secrets");
    let ended = s3.cli(&["secure", "rotate", &format!("-token={former}")]);
    assert_eq!(ended.code, 0, "{ended:?}");
    cluster.wait_until_all_agree(3);
    s3.conditions().with_token(&cluster.token()).wait_until_cleared("secrets-outdated");
    assert!(
        !cluster.is_valid(&former) && cluster.run(&["secure", "rotate", "-status"]).contains("The last one completed")
    );
}

/// While the rotation waits for one host, the leader also reminds the other, which has nothing left to replace.
#[test]
#[ignore = "needs time"]
fn hosts_report_failed_renewals_until_one_succeeds() {
    let cluster = ClosedCluster::start();
    let [late, early] = ["late", "early"].map(|node| cluster.join(node, &cluster.ticket(&[])));
    let former = cluster.token();
    let obstacles = ["late", "early"].map(|node| cluster.directory.path().join(node).join("secure/next-token"));
    fs::create_dir(&obstacles[0]).unwrap();
    cluster.server.put_ok(&format!("/v1/operator/rotation?token={former}"), &json!({}));
    early.wait_for_output("This agent has a new token and a new certificate");
    eventually("an obstacle", || fs::create_dir(&obstacles[1]));
    let conditions = [&late, &early].map(|host| host.conditions().with_token(&cluster.token()));
    conditions.iter().for_each(|host| host.wait_until_raised("secrets-outdated"));
    for (obstacle, host) in obstacles.iter().zip(&conditions).rev() {
        fs::remove_dir(obstacle).unwrap();
        host.wait_until_cleared("secrets-outdated");
    }
}

#[test]
#[ignore = "needs time"]
fn hosts_that_are_down_return_within_the_grace_or_with_a_ticket() {
    let cluster = ClosedCluster::start();
    let own = cluster.join("own", &cluster.ticket(&[]));
    let shares = cluster.join("shares", &cluster.read("s1/secure/join-clients"));
    let start = |node, ticket: &str| {
        let host = cluster.host(node, ticket).config(json!({"ports": {"server": cluster.server.ports.server}})).spawn();
        cluster.wait_until_it_works(node, &host);
        host
    };
    let former = cluster.host_token("own");
    drop((own, shares));
    ["own", "shares"].into_iter().for_each(|node| cluster.wait_for_status(node, FAILED));
    for _ in 0..2 {
        let said = cluster.run(&["secure", "rotate"]);
        assert!(said.contains("rejoin without a ticket within 72h") && said.contains(": own, shares\n"), "{said}");
    }
    assert!(!cluster.is_valid(&former) && cluster.run(&["secure", "rotate", "-status"]).contains("own is down"));
    let [own, _shares] = ["own", "shares"].map(|node| start(node, ""));
    cluster.wait_until_all_agree(3);

    drop(own);
    cluster.wait_for_status("own", FAILED);
    assert!(
        cluster
            .run(&["secure", "rotate", "-grace=0"])
            .contains("need a ticket to return (usher secure ticket -node=…): own")
    );
    cluster.host("own", "").spawn().wait_for_output("usher secure ticket -node=own");
    let _own = start("own", &cluster.ticket(&["-node=own"]));
    cluster.wait_until_all_agree(3);
}

#[test]
#[ignore = "needs time"]
#[cfg(unix)]
fn a_host_that_slept_through_a_rotation_gets_a_certificate_that_is_accepted() {
    use usher_tests::process::Signal;

    let cluster = ClosedCluster::start();
    let mut host = cluster.join("c1", &cluster.ticket(&[]));
    host.signal(Signal::STOP);
    cluster.wait_for_status("c1", FAILED);
    cluster.run(&["secure", "rotate"]);
    host.signal(Signal::CONT);
    cluster.wait_until_it_works("c1", &host);
    cluster.wait_until_all_agree(2);
}
