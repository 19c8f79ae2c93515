//! Hosts that join a secured cluster with a ticket: each has the permissions of its own node alone, and can be revoked.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use serde_json::{Value, json};
use usher_tests::{binary::usher, poll::eventually};

use super::closed_cluster::{ALIVE, ClosedCluster, FAILED, LEFT};

#[test]
fn a_host_gets_its_own_node_and_nothing_else() {
    let wan_key = "AAECAwQFBgcICQoLDA0ODw==";
    let cluster = ClosedCluster::start_with(usher().to_owned(), json!({"encrypt_wan": wan_key}));
    let ticket = cluster.ticket(&["-service=web"]);
    let c1 = cluster.join("c1", &ticket);
    let own = cluster.host_token("c1");
    let write = |node: &str| {
        cluster
            .server
            .put(&format!("/v1/catalog/register?token={own}"), &json!({"Node": node, "Address": "10.0.0.9"}))
            .status
    };
    assert_eq!((write("c1"), write("s1")), (200, 403));
    let register =
        |name: &str| c1.put(&format!("/v1/agent/service/register?token={own}"), &json!({"Name": name})).status;
    assert_eq!((register("web"), register("bank")), (200, 403));
    let read = |path: &str| cluster.server.get(&format!("{path}?token={own}")).text();
    assert!(read("/v1/catalog/nodes").contains("s1"), "it answers DNS for all nodes");
    assert!(!read("/v1/operator/keyring").contains(wan_key) && cluster.run(&["keyring", "-list"]).contains(wan_key));

    let refused = cluster.host("c2", &ticket).start_refused().err();
    assert!(refused.contains("the ticket is not valid"), "{refused}");
    // The name of a known host is no one else's, whatever the ticket.
    let image = cluster.ticket(&["-reusable"]);
    let refused = cluster.host("other", &image).flag("-node=c1").start_refused().err();
    assert!(refused.contains("usher secure ticket -node=c1"), "{refused}");
    let _new = [cluster.join("c2", &image), cluster.join("c3", &image)];
}

#[test]
#[ignore = "needs root, unshare and /etc/machine-id"]
fn a_copy_of_a_host_keeps_the_former_identity_until_it_is_admitted() {
    let cluster = ClosedCluster::start();
    let used = cluster.ticket(&[]);
    let original = cluster.host("c1", &used).on_machine("c1", 1).spawn();
    cluster.wait_until_it_works("c1", &original);
    eventually("its name is stored", || (cluster.read("c1/node-name") == "c1").ok_or(()));
    drop(original);
    let [image, copy] = ["c1", "c2"].map(|name| cluster.directory.path().join(name));
    usher_tests::file_tree::copy_tree(&image, &copy);
    let identity = |node: &str| (cluster.read(&format!("{node}/node-id")), cluster.host_token(node));

    let refused = cluster.host("c2", &used).on_machine("c2", 2).spawn();
    refused.wait_for_output("the ticket is not valid");
    refused.wait_for_output("The node keeps the name c1");
    drop(refused);
    assert_eq!(identity("c2"), identity("c1"));

    let admitted = cluster.host("c2", &cluster.ticket(&["-reusable"])).on_machine("c2", 2).spawn();
    cluster.wait_until_it_works("c2", &admitted);
    let (former, new) = (identity("c1"), identity("c2"));
    assert!(former.0 != new.0 && former.1 != new.1 && cluster.is_valid(&former.1));
}

#[test]
#[ignore = "needs time"]
fn a_new_host_of_an_image_takes_the_name_of_a_failed_one() {
    let cluster = ClosedCluster::start();
    let image = cluster.ticket(&["-reusable"]);
    drop(cluster.join("app", &image));
    eventually("the host is out", || {
        let checks = cluster.get("/v1/health/node/app");
        (checks[0]["Status"] == "critical").ok_or(checks)
    });
    let former = cluster.host_token("app");
    std::fs::remove_dir_all(cluster.directory.path().join("app")).unwrap();
    let _successor = cluster.join("app", &image);
    cluster.wait_for_status("app", ALIVE);
    assert!(!cluster.is_valid(&former));
}

#[test]
fn tickets_permit_nothing_and_are_listed_and_deleted() {
    let cluster = ClosedCluster::start();
    let ticket = cluster.ticket(&["-reusable", "-service=web"]);
    let secret = serde_json::from_slice::<Value>(&BASE64.decode(&ticket).unwrap()).unwrap()["ticket"].take();
    let path = format!("/v1/agent/service/register?token={}", secret.as_str().unwrap());
    assert_eq!(cluster.server.put(&path, &json!({"Name": "web"})).status, 403);
    let listed = cluster.run(&["secure", "ticket", "-list"]);
    let row: Vec<&str> = listed.lines().nth(1).unwrap().split_whitespace().collect();
    assert_eq!(row[1..3], ["reusable", "web"], "{listed}");
    let [of_user, _] = cluster.user_token("no ticket");
    assert_eq!(cluster.run_at(&cluster.server, &["secure", "ticket", &format!("-delete={of_user}")]).code, 1);
    cluster.run(&["secure", "ticket", &format!("-delete={}", row[0])]);
    assert_eq!(cluster.run(&["secure", "ticket", "-list"]).trim(), "No tickets");
    assert!(cluster.host("c1", &ticket).start_refused().err().contains("the ticket is not valid"));
}

#[test]
#[ignore = "needs time"]
fn a_revoked_host_is_refused_and_returns_only_with_a_new_ticket() {
    let cluster = ClosedCluster::start();
    let image = cluster.ticket(&["-reusable"]);
    let [lost, other] = ["lost", "other"].map(|node| cluster.join(node, &image));
    let former = cluster.host_token("lost");
    let revoked = cluster.run_at(&other, &["secure", "revoke", "lost"]);
    assert!(revoked.code == 0 && revoked.out().contains("-delete="), "it knows the ticket of its image: {revoked:?}");
    cluster.server.wait_for_output("the token of its certificate was deleted");
    lost.wait_for_output("lost was revoked");
    assert_ne!(cluster.read("lost/serf/local.keyring"), cluster.read("other/serf/local.keyring"));
    let checked = cluster.run_at(&other, &["secure", "check"]);
    assert!(checked.code == 2 && checked.out().contains("lost  membership  it is revoked"), "{checked:?}");
    drop(lost);
    let refused = cluster.host("fresh", &image).flag("-node=lost").start_refused().err();
    assert!(refused.contains("lost was revoked"), "{refused}");

    let _back = cluster.join("lost", &cluster.ticket(&["-node=lost"]));
    assert!(!cluster.is_valid(&former));
    cluster.wait_until_all_agree(3);
}

#[test]
#[ignore = "needs time"]
fn a_host_that_was_off_gets_the_new_gossip_key_and_a_lost_one_does_not() {
    let cluster = ClosedCluster::start();
    drop(["off", "lost"].map(|node| cluster.join(node, &cluster.ticket(&[]))));
    cluster.wait_for_status("off", FAILED);
    cluster.wait_for_status("lost", FAILED);
    assert!(cluster.run(&["secure", "revoke", "lost"]).contains("Gossip has a new key"));

    let start = |node| cluster.host(node, "").config(json!({"ports": {"server": cluster.server.ports.server}})).spawn();
    let [_off, lost] = ["off", "lost"].map(start);
    cluster.wait_for_status("off", ALIVE);
    lost.wait_for_output("does not return the gossip key");
    cluster.wait_for_status("lost", FAILED);
}

#[test]
#[ignore = "needs time"]
fn the_name_of_a_host_that_is_gone_is_free() {
    let cluster = ClosedCluster::start();
    let image = cluster.ticket(&["-reusable"]);
    for node in ["left", "pruned"] {
        let mut host = cluster.join(node, &image);
        host.put_ok(&format!("/v1/agent/leave?token={}", cluster.token()), &json!({}));
        host.wait();
        cluster.wait_for_status(node, LEFT);
    }
    cluster.run(&["force-leave", "-prune", "pruned"]);
    eventually("its token ends", || (!cluster.is_valid(&cluster.host_token("pruned"))).ok_or("valid"));
    let _back_by_itself = cluster.join("pruned", "");

    let _next = cluster.host("next", &image).flag("-node=left").spawn();
    cluster.wait_for_status("left", ALIVE);
    assert!(!cluster.is_valid(&cluster.host_token("left")));
}

#[test]
#[ignore = "needs time"]
fn a_host_waits_for_a_leader_and_asks_the_servers_of_retry_join() {
    let mut cluster = ClosedCluster::start();
    let mut ticket: Value = serde_json::from_slice(&BASE64.decode(cluster.ticket(&[])).unwrap()).unwrap();
    // The server of the ticket has another address by now, at which nobody listens.
    ticket["servers"] = json!([format!("[::1]:{}", cluster.server.ports.server)]);
    let second = cluster.other_server("s2");
    let mut s2 = second.spawn();
    eventually("two voters", || {
        let peers = cluster.get("/v1/operator/raft/configuration");
        if peers["Servers"][1]["Voter"] == true && peers["Servers"][0]["Voter"] == true { Ok(()) } else { Err(peers) }
    });
    s2.kill();
    cluster.server.kill();
    cluster.server = cluster.builder.clone().config(json!({"performance": {"rpc_hold_timeout": "200ms"}})).spawn();
    cluster.server.wait_for_output("Started DNS server");
    let host = cluster.host("c1", &BASE64.encode(ticket.to_string())).flag("-retry-join=127.0.0.1:1").spawn();
    eventually("it says what it waits for", || {
        let says_it =
            |line: &str| line.contains("Waiting for a server to admit this host") && line.contains("No cluster leader");
        Some(host.output()).filter(|output| !output.lines().any(says_it)).map_or(Ok(()), Err)
    });
    let _s2 = second.spawn();
    cluster.wait_until_it_works("c1", &host);
}
