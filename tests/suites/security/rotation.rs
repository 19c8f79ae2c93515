//! `usher secure rotate` in a closed cluster: all secrets are replaced while the cluster works.

use std::{
    fs,
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

use serde_json::json;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    poll::eventually,
};

fn agent(folder: &Path, node: &str) -> AgentBuilder {
    let settings = json!({"secure": true, "node_name": node, "ports": {"https": -1}});
    AgentBuilder::server(&folder.join(node)).config(settings).flag("-bootstrap-expect=2")
}

fn client(folder: &Path, node: &str) -> AgentBuilder {
    agent(folder, node).flag("-server=false").flag("-bootstrap-expect=0")
}

fn read(folder: &Path, file: &str) -> String {
    fs::read_to_string(folder.join(file)).unwrap_or_default()
}

fn answers(agent: &TestAgent) -> Vec<String> {
    agent.dns_answers("web.service.consul A")
}

#[test]
fn all_secrets_are_replaced_while_the_cluster_works() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let s1 = agent(folder, "s1").spawn();
    let join = |file: &str| eventually(file, || Some(read(folder, file)).filter(|text| !text.is_empty()).ok_or(()));
    let s2 = agent(folder, "s2").env("USHER_JOIN", &join("s1/secure/join-servers")).spawn();
    let token = format!("-token={}", join("s1/secure/token"));
    let ticket = || {
        eventually("a ticket", || {
            let made = s1.cli(&["secure", "ticket", &token]);
            if made.code == 0 { Ok(made.out().trim().to_owned()) } else { Err(made) }
        })
    };
    // This host is gone when the secrets are replaced, and still has its token.
    let lost = client(folder, "lost").env("USHER_JOIN", &ticket()).spawn();
    lost.wait_for_output("Started DNS server");
    s1.wait_for_output("EventMemberJoin: lost");
    drop(lost);
    eventually("the lost host is no member", || {
        s1.cli(&["force-leave", "-prune", &token, "lost"]);
        Some(s1.cli(&["members", &token])).filter(|it| it.code == 0 && !it.out().contains("lost")).ok_or("it is")
    });
    let knows_lost = |token: &str| s1.get(&format!("/v1/acl/tokens?{}", &token[1..])).text().contains("\"lost\"");
    assert!(knows_lost(&token));
    let service = json!({"Node": "web1", "Address": "10.0.0.1", "Service": {"Service": "web", "Port": 80}});
    s1.put_ok(&format!("/v1/catalog/register?{}", &token[1..]), &service);
    let c1 = client(folder, "c1").env("USHER_JOIN", &ticket()).spawn();
    // This one shares its token with others, until it gets one of its own.
    let c2 = client(folder, "c2").env("USHER_JOIN", &join("s1/secure/join-clients")).spawn();
    let agents = [&s1, &s2, &c1, &c2];
    for agent in agents {
        agent.wait_for_output("Started DNS server");
        eventually("DNS knows the service", || if answers(agent).len() == 1 { Ok(()) } else { Err(agent.output()) });
    }
    let files = ["ca.pem", "agent.json", "token", "server.pem", "server-key.pem", "ca-key.pem", "join-clients"];
    let secrets = |node: &str| files.map(|file| read(folder, &format!("{node}/secure/{file}")));
    let nodes = ["s1", "s2", "c1", "c2"];
    let before = nodes.map(secrets);

    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        for agent in agents {
            scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    assert_eq!(answers(agent).len(), 1, "DNS always answers");
                }
            });
        }
        let rotated = s2.cli(&["secure", "rotate", &token]);
        is_done.store(true, Ordering::Relaxed);
        assert_eq!(rotated.code, 0, "{rotated:?}\n{}\n{}\n{}", s1.output(), c1.output(), c2.output());
    });

    for (node, before) in nodes.iter().zip(&before) {
        for ((file, old), new) in files.iter().zip(before).zip(secrets(node)) {
            assert!(old.is_empty() && new.is_empty() || *old != new, "{node}: {file} is replaced");
        }
    }
    assert_eq!(s1.cli(&["members", &token]).code, 1, "the former token is refused");
    let token = format!("-token={}", read(folder, "s1/secure/token"));
    let all_agree = |agent: &TestAgent| {
        let checked = agent.cli(&["secure", "check", &token]);
        if checked.out().contains("No differences (agents: 4)") { Ok(()) } else { Err(checked) }
    };
    eventually("all agree", || all_agree(&s1));
    assert!(!knows_lost(&token), "the token of the lost host is deleted");

    // The files are enough to start again.
    drop((s2, c1));
    let s2 = agent(folder, "s2").spawn();
    let c1 = client(folder, "c1").spawn();
    eventually("all agree after a restart", || all_agree(&s2));
    eventually("DNS answers with the new secrets alone", || match c1.http().get("/v1/status/leader") {
        Ok(_) if answers(&c1).len() == 1 => Ok(()),
        _ => Err(c1.output()),
    });
}
