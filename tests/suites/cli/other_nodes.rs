//! `maint`, `services drain` and `services deregister` for the instances of other nodes.

use serde_json::json;
use usher_tests::{
    cluster::{ClusterHost, TestCluster},
    poll::eventually,
};

#[track_caller]
fn expect(host: &ClusterHost, command: &str, code: i32, text: &str) {
    let ended = host.cli(&command.split(' ').collect::<Vec<_>>());
    let output = ended.out() + &ended.err();
    assert!(ended.code == code && output.contains(text), "{command}: {} {output}", ended.code);
}

#[test]
fn an_instance_is_changed_only_if_its_node_is_named() {
    let cluster = TestCluster::loopback().servers(1).clients(1);
    cluster.wait_until_formed();
    let (server, client) = (&cluster["s1"], &cluster["c1"]);
    client.register("web", 80);
    server.wait_for_service("web", &["c1"]);
    for (command, code) in [("services drain", 1), ("maint -enable", 1), ("services deregister", 0)] {
        expect(server, &format!("{command} -id=web"), code, "use -node=c1");
        expect(server, &format!("{command} -id=web -node=s1"), code, "use -node=c1");
        expect(server, &format!("{command} -id=web -node=c2"), 1, "no node \"c2\"");
    }
    for (flags, is_draining) in [("", true), (" -off", false)] {
        expect(server, &format!("services drain -id=web -node=c1{flags}"), 0, "service: web");
        assert_eq!(client.json("/v1/agent/service/web")["Draining"] == true, is_draining);
    }
    for target in ["-node=c1", "-node=c1 -id=web"] {
        expect(server, &format!("maint -enable -reason=disk {target}"), 0, "enabled");
        expect(client, "maint", 0, "Reason: disk");
        expect(server, "maint -node=c1", 0, "Reason: disk");
        expect(server, &format!("maint -disable {target}"), 0, "disabled");
        assert_eq!(client.cli_ok(&["maint"]), "");
    }
    expect(server, &format!("maint -enable -node=c1 -reason={}", "x".repeat(600)), 1, "Shorten the reason");
    expect(client, "services deregister -id=consul -node=s1", 1, "usher leave");
    client.put("/v1/internal/ui/order", &json!({"Node": "c1", "ServiceID": "web", "Do": "drain", "Seconds": 1}));
    eventually("a draining with a time limit ends", || {
        let service = client.json("/v1/agent/service/web");
        if service["Draining"] == true { Err(service) } else { Ok(()) }
    });
    expect(server, "services deregister -id=web -node=c1 -drain=1ms", 0, "Deregistered service: web");
    assert_eq!(client.json("/v1/agent/services"), json!({}));

    server.put("/v1/catalog/register", &json!({"Node": "rds", "Address": "10.0.0.1", "Service": {"Service": "db"}}));
    expect(client, "services drain -id=db -node=rds", 1, "rds has no running agent");
    expect(client, "services deregister -id=db -node=rds", 0, "Deregistered service: db");
    assert_eq!(server.json("/v1/catalog/service/db"), json!([]));
}

/// The catalog has a host before gossip has told every agent of it. Here gossip never does.
#[test]
fn a_host_that_only_the_catalog_knows_is_not_taken_for_one_without_an_agent() {
    let cluster = TestCluster::loopback().servers(1).clients(1);
    cluster.wait_until_formed();
    let register = |status: &str| {
        let check = json!({"CheckID": "serfHealth", "Name": "Serf Health Status", "Status": status});
        let node = json!({"Node": "new", "Address": "127.0.0.9", "Service": {"Service": "db"}, "Check": check});
        cluster["s1"].put("/v1/catalog/register", &node);
    };
    let order = |action: &str| json!({"Node": "new", "ServiceID": "db", "Do": action});
    for asked in ["s1", "c1"] {
        register("passing");
        for action in ["drain", "remove"] {
            cluster[asked].put("/v1/internal/ui/order", &order(action));
        }
        assert_eq!(cluster["s1"].json("/v1/catalog/service/db")[0]["Node"], "new", "only its agent removes it");

        register("critical");
        expect(&cluster[asked], "services deregister -id=db -node=new", 0, "it registers the service again");
    }
}
