//! Hosts that join a secured cluster with a ticket: each has the permissions of its own node alone, and can be revoked.

use std::{fs, path::Path};

use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    http::Request,
    poll::eventually,
};

/// A secured agent. The HTTPS API has no port, so that tests can run in parallel.
fn agent(folder: &Path, node: &str) -> AgentBuilder {
    let settings = json!({"secure": true, "node_name": node, "ports": {"https": -1}});
    AgentBuilder::server(&folder.join(node)).config(settings)
}

fn client(folder: &Path, node: &str, ticket: &str) -> AgentBuilder {
    agent(folder, node).flag("-server=false").flag("-bootstrap-expect=0").env("USHER_JOIN", ticket)
}

struct ClosedCluster {
    server: TestAgent,
    /// The token with all permissions.
    token: String,
    folder: tempfile::TempDir,
}

impl ClosedCluster {
    fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let server = agent(folder.path(), "s1").spawn();
        let token = eventually("the first token counts", || {
            let token = fs::read_to_string(folder.path().join("s1/secure/token")).map_err(|error| error.to_string())?;
            match server.http().get(&format!("/v1/acl/token/self?token={token}")) {
                Ok(response) if response.status == 200 => Ok(token),
                other => Err(format!("{other:?}")),
            }
        });
        Self { server, token, folder }
    }

    fn ticket(&self, flags: &[&str]) -> String {
        let token = format!("-token={}", self.token);
        let words = [&["secure", "ticket", token.as_str()], flags].concat();
        let made = eventually("a ticket", || {
            let made = self.server.cli(&words);
            if made.code == 0 { Ok(made) } else { Err(made) }
        });
        made.out().trim().to_owned()
    }

    /// Starts a host that joins with this ticket, and waits until its node is in the catalog.
    fn join(&self, node: &str, ticket: &str) -> TestAgent {
        let host = client(self.folder.path(), node, ticket).spawn();
        eventually("the node registers itself", || {
            let found = self.server.get(&format!("/v1/catalog/node/{node}?token={}", self.token)).json();
            // Metadata come from the agent itself, with its own token.
            if found["Node"]["TaggedAddresses"]["lan"].is_string() { Ok(()) } else { Err(host.output()) }
        });
        host
    }

    fn host_token(&self, node: &str) -> String {
        let path = self.folder.path().join(node).join("secure/agent.json");
        let config: Value = serde_json::from_slice(&fs::read(path).unwrap()).unwrap();
        config["acl"]["tokens"]["agent"].as_str().unwrap().to_owned()
    }
}

#[test]
fn a_host_gets_its_own_node_and_nothing_else() {
    let cluster = ClosedCluster::start();
    let ticket = cluster.ticket(&[]);
    let _c1 = cluster.join("c1", &ticket);
    let own = cluster.host_token("c1");
    let write = |node: &str, token: &str| {
        let body = json!({"Node": node, "Address": "10.0.0.9"}).to_string();
        let request = Request::new("PUT", &format!("/v1/catalog/register?token={token}")).body(body);
        cluster.server.http().send(&request).unwrap().status
    };
    assert_eq!((write("c1", &own), write("s1", &own)), (200, 403));
    let ticket_alone = cluster.ticket(&["-reusable"]);
    let read = |token: &str| cluster.server.get(&format!("/v1/catalog/nodes?token={token}")).text();
    assert!(read(&own).contains("s1"), "it answers DNS for all nodes");

    let refused = client(cluster.folder.path(), "c2", &ticket).start_refused().err();
    assert!(refused.contains("the ticket is not valid"), "{refused}");
    // The name of a known host is no one else's, whatever the ticket.
    fs::remove_dir_all(cluster.folder.path().join("c2")).unwrap();
    let refused = client(&cluster.folder.path().join("other"), "c1", &ticket_alone).start_refused().err();
    assert!(refused.contains("usher secure ticket -node=c1"), "{refused}");
    let _new = [cluster.join("c2", &ticket_alone), cluster.join("c3", &ticket_alone)];
}

#[test]
fn a_lost_host_is_refused_within_seconds() {
    let cluster = ClosedCluster::start();
    let lost = cluster.join("lost", &cluster.ticket(&["-node=lost"]));
    let nodes = || lost.http().get(&format!("/v1/catalog/nodes?token={}", cluster.token));
    eventually("it reaches a server", || match nodes() {
        Ok(response) if response.status == 200 => Ok(()),
        other => Err(format!("{other:?}")),
    });
    let token = format!("-token={}", cluster.token);
    let revoked = cluster.server.cli(&["secure", "revoke", &token, "lost"]);
    assert_eq!(revoked.code, 0, "{revoked:?}");
    assert!(revoked.out().contains("usher secure rotate -gossip"), "it is a member, and knows the key: {revoked:?}");
    cluster.server.wait_for_output("the token of its certificate was deleted");
    eventually("no server takes its requests", || match nodes() {
        Ok(response) if response.status != 200 => Ok(()),
        other => Err(format!("{other:?}")),
    });
    let again = cluster.server.cli(&["secure", "revoke", &token, "lost"]);
    assert_eq!(again.code, 1, "{again:?}");
}

#[test]
fn a_host_that_was_off_gets_the_new_gossip_key_and_a_lost_one_does_not() {
    let cluster = ClosedCluster::start();
    let hosts = ["off", "lost"].map(|node| cluster.join(node, &cluster.ticket(&[])));
    for node in ["off", "lost"] {
        eventually("the server is remembered", || {
            let snapshot = fs::read(cluster.folder.path().join(node).join("serf/local.snapshot")).unwrap_or_default();
            let snapshot: Value = serde_json::from_slice(&snapshot).unwrap_or_default();
            if snapshot["servers"][0].is_string() { Ok(()) } else { Err(snapshot) }
        });
    }
    drop(hosts);
    let wait_for_status = |node: &str, status: u64| {
        eventually("a member's status", || {
            let members = cluster.server.get(&format!("/v1/agent/members?token={}", cluster.token)).json();
            let member = members.as_array().into_iter().flatten().find(|member| member["Name"] == node);
            if member.is_some_and(|member| member["Status"] == status) { Ok(()) } else { Err(members) }
        });
    };
    let (alive, failed) = (1, 4);
    wait_for_status("off", failed);
    wait_for_status("lost", failed);
    let revoked = cluster.server.cli(&["secure", "revoke", &format!("-token={}", cluster.token), "lost"]);
    assert!(revoked.out().contains("Gossip has a new key"), "{revoked:?}");

    let [_off, lost] = ["off", "lost"].map(|node| client(cluster.folder.path(), node, "").spawn());
    wait_for_status("off", alive);
    lost.wait_for_output("does not tell the gossip key");
    wait_for_status("lost", failed);
}
