//! A host whose agent gossips, but reaches no server.

use hickory_proto::op::ResponseCode::{NXDomain, NoError, ServFail};
use serde_json::{Value, json};
use usher_tests::{cluster::TestCluster, poll::eventually, process::Signal};

use super::{WEB, ask, fail_check, register_checked, wait_for_gauge, wait_for_page, wait_for_reply, with_web};

#[test]
#[ignore = "needs root, ip and nft"]
fn the_servers_stop_vouching_for_what_it_cannot_report() {
    let cluster = with_web(TestCluster::namespaces().with(json!({"ui": true})).servers(1).clients(2));
    let (server, client) = (&cluster["s1"], &cluster["c1"]);
    let database = "database.service.consul A";
    register_checked(client, "database");
    register_checked(client, "single");
    wait_for_reply(server, database, (NoError, 1), "");
    cluster.network().close_port(cluster.address("c1"), cluster.address("s1"), 8300);
    client.wait_for_output("This agent reaches no server, although gossip does");
    server.wait_for_output("member reaches no server, marking health warning: member=c1");
    wait_for_gauge(server, "usher.members.cut_off", 1.0);
    wait_for_reply(server, WEB, (NoError, 2), "");

    fail_check(client, "single");
    wait_for_reply(server, "single.service.consul A", (NXDomain, 0), "");
    fail_check(client, "web");
    cluster["c2"].wait_for_answer(WEB, &[&cluster.address("c2").to_string()]);
    let refusal = client.cli(&["catalog", "services"]).err();
    assert!(refusal.contains(&format!("cannot reach server {}:8300", cluster.address("s1"))), "{refusal}");
    wait_for_page(client, "/ui/agent", &format!("{}:8300", cluster.address("s1")));
    let (here, there) = (client.cli(&["status"]).out(), server.cli(&["status"]).out());
    assert!(here.contains(&format!("cannot reach server {}:8300", cluster.address("s1"))), "{here}");
    assert!(there.contains("Host c1 gossips, but reaches no server"), "{there}");
    let deregistered = client.cli(&["services", "deregister", "-id=database"]).err();
    assert!(deregistered.contains("the hosts that this agent reaches by gossip follow it"), "{deregistered}");
    wait_for_reply(server, database, (NXDomain, 0), "");
    wait_for_reply(server, "c1.database.instance.consul A", (NXDomain, 0), "");
    wait_for_reply(server, "c1.single.instance.consul A", (NoError, 1), "");

    client.put("/v1/agent/check/pass/service:web", &Value::Null);
    cluster.network().heal();
    server.wait_for_service("web", &["c1", "c2"]);
    wait_for_gauge(server, "usher.members.cut_off", 0.0);
}

/// A health check has less time than a silent connection.
#[test]
#[ignore = "needs root, ip and nft"]
fn it_answers_plain_reads_before_its_connection_ends() {
    let cluster = with_web(TestCluster::namespaces().servers(1).clients(1));
    let client = &cluster["c1"];
    eventually("the agent has a current copy of the service", || {
        let response = client.try_get("/v1/health/service/web?stale")?;
        (response.header("X-Consul-KnownLeader") == Some("true")).ok_or_else(|| response.text())
    });
    let services = client.json("/v1/catalog/services");
    cluster.network().close_port(cluster.address("c1"), cluster.address("s1"), 8300);
    assert_eq!(client.json("/v1/catalog/services"), services);
    let stale = client.try_get("/v1/health/service/web?stale").unwrap();
    assert_eq!(stale.header("X-Consul-KnownLeader"), Some("false"));
    let age: u64 = stale.header("X-Consul-LastContact").unwrap().parse().unwrap();
    assert!(age >= 4000, "the age counts from the last sign of life, and not from the end of the connection: {age}");
}

#[test]
#[ignore = "needs root, ip and nft"]
fn a_restart_gives_a_former_primary_no_further_time() {
    const WARNING: &str = "This agent reaches no server, although gossip does";
    let settings = json!({"leave_on_terminate": false});
    let mut cluster = with_web(TestCluster::namespaces().with(settings).servers(1).clients(3));
    fail_check(&cluster["c2"], "web");
    fail_check(&cluster["c3"], "web");
    cluster["c3"].wait_for_answer(WEB, &[&cluster.address("c1").to_string()]);
    cluster.network().close_port(cluster.address("c3"), cluster.address("s1"), 8300);
    let client = &mut cluster["c3"];
    wait_for_reply(client, WEB, (ServFail, 0), "has replaced the selected one");
    client.stop(Signal::TERM);
    let earlier = client.log().matches(WARNING).count();
    client.start();
    eventually("the new process warns", || (client.log().matches(WARNING).count() > earlier).ok_or(()));
    // The warning precedes the effect of the same look at the servers. This gauge changes with a later one.
    let age = || {
        let metrics = client.try_get("/v1/agent/metrics?format=prometheus").unwrap().text();
        metrics.lines().find(|line| line.starts_with("consul_usher_catalog_stale_seconds")).map(str::to_owned)
    };
    let first = age();
    eventually("another look", || (age() != first).ok_or(()));
    assert_eq!(ask(client, WEB).map(|reply| reply.code), Ok(ServFail));
}

#[test]
#[ignore = "needs root, ip and nft"]
fn it_omits_a_primary_whose_successor_it_knows() {
    let cluster = with_web(TestCluster::namespaces().servers(1).clients(3));
    let set_primary = |primary: &str| {
        for name in ["c1", "c2"] {
            let (tag, status) = if name == primary { ("primary", "pass") } else { ("standby", "fail") };
            cluster[name].put("/v1/agent/service/register", &json!({"Name": "db", "Port": 80, "Tags": [tag]}));
            cluster[name].put(&format!("/v1/agent/check/{status}/service:pg"), &Value::Null);
        }
        for host in ["c2", "c3"] {
            for question in ["primary.db.service.consul A", "pg.service.consul A"] {
                cluster[host].wait_for_answer(question, &[&cluster.address(primary).to_string()]);
            }
        }
    };
    ["c1", "c2"].iter().for_each(|name| register_checked(&cluster[*name], "pg"));
    set_primary("c1");
    cluster.network().close_port_to_all(&["c2", "c3"].map(|name| cluster.address(name)), cluster.address("s1"), 8300);
    // Until then the server's updates still arrive.
    for (name, service) in [("c2", "db"), ("c2", "pg"), ("c3", "db"), ("c3", "pg")] {
        eventually("the subscription has ended", || {
            let is_end =
                |line: &str| line.contains("subscription ended") && line.contains(&format!("\\\"{service}\\\""));
            cluster[name].log().lines().any(is_end).ok_or((name, service))
        });
    }
    set_primary("c2");
}

#[test]
#[ignore = "needs root, ip and nft"]
fn it_refuses_a_primary_that_may_have_changed_meanwhile() {
    const PRIMARY: &str = "primary.db.service.consul A";
    let cluster = with_web(
        TestCluster::namespaces().with(json!({"performance": {"rpc_hold_timeout": "1s"}})).servers(1).clients(3),
    );
    let set_primary = |primary: &str| {
        for name in ["c1", "c2"] {
            let tag = if name == primary { "primary" } else { "standby" };
            cluster[name].put("/v1/agent/service/register", &json!({"Name": "db", "Port": 80, "Tags": [tag]}));
        }
    };
    let cut_off = |name| cluster.network().close_port(cluster.address(name), cluster.address("s1"), 8300);
    let client = &cluster["c3"];
    set_primary("c1");
    wait_for_reply(client, "db.service.consul A", (NoError, 2), "");
    cut_off("c3");
    set_primary("c2");
    wait_for_reply(client, PRIMARY, (ServFail, 0), "has replaced the selected one");
    wait_for_reply(client, "db.service.consul A", (NoError, 2), "");
    wait_for_reply(client, "c1.db.instance.consul A", (NoError, 1), "");
    let for_forwards = client.json("/v1/agent/dns/instances?name=primary.db.service.consul");
    assert_eq!(for_forwards["Instances"], json!([]), "{for_forwards}");
    for path in ["/v1/health/service/db", "/v1/catalog/service/db"] {
        assert_eq!(client.json(path).as_array().unwrap().len(), 2);
        assert_eq!(client.http().get(&format!("{path}?tag=primary")).unwrap().status, 500);
    }
    cluster.network().heal();
    client.wait_for_answer(PRIMARY, &[&cluster.address("c2").to_string()]);
}
