//! Client agents: they keep their own registrations, forward other requests, and answer DNS from data that servers push
//! to them.

use std::time::Duration;

use serde_json::{Value, json};
use usher_tests::{cluster::TestCluster, dns, poll::eventually};

#[test]
fn a_client_registers_and_everybody_finds_it() {
    let cluster = TestCluster::loopback().servers(3).clients(2);
    cluster.wait_until_formed();
    cluster["c1"].register("web", 80);
    let address = cluster.address("c1").to_string();
    cluster.wait_for_answer_everywhere("web.service.consul A", &[&address]);
    cluster.wait_for_answer_everywhere("c1.node.consul A", &[&address]);
    for name in ["c1", "c2", "s1"] {
        cluster[name].wait_for_service("web", &["c1"]);
    }
    // A write through one client agent is visible at another at once, since both requests go through the leader.
    cluster["c1"].register_external("db");
    let found = cluster["c2"].json("/v1/catalog/service/db?consistent");
    assert_eq!(found[0]["ServiceName"], "db", "{found}");
}

/// After the first query for a name the agent is subscribed to it, so changes made elsewhere arrive by themselves.
#[test]
fn a_client_follows_changes_made_elsewhere() {
    let cluster = TestCluster::loopback().servers(3).clients(2);
    cluster.wait_until_formed();
    let (first, second) = (cluster.address("c1").to_string(), cluster.address("s2").to_string());
    cluster["c2"].wait_for_answer("web.service.consul A", &[]);
    cluster["c1"].register("web", 80);
    cluster["c2"].wait_for_answer("web.service.consul A", &[&first]);
    cluster["s2"].register("web", 81);
    cluster["c2"].wait_for_answer("web.service.consul A", &[&first, &second]);
    cluster["c2"].wait_for_service("web", &["c1", "s2"]);
    cluster["c1"].put("/v1/agent/service/deregister/web", &json!({}));
    cluster["c2"].wait_for_answer("web.service.consul A", &[&second]);
    cluster["c2"].wait_for_service("web", &["s2"]);
}

/// A client agent gets only the changes of a service, and renders only these again.
#[test]
#[ignore = "needs time"]
fn a_client_follows_the_deploy_of_a_large_service() {
    let cluster = TestCluster::loopback().servers(1).clients(1);
    cluster.wait_until_formed();
    let server = &cluster["s1"];
    // Two instances that are far apart in the list have each address.
    let address = |number: u32, version: u32| format!("10.{version}.0.{}", number % 100);
    let register = |number: u32, version: u32, status: &str| {
        let id = format!("web{number:03}");
        let service = json!({"ID": id, "Service": "web", "Address": address(number, version)});
        let check = json!({"CheckID": id, "Name": id, "ServiceID": id, "Status": status});
        server.put(
            "/v1/catalog/register",
            &json!({"Node": "far", "Address": "10.9.9.9", "Service": service, "Check": check}),
        );
    };
    let wait_for = |mut expected: Vec<String>| {
        expected.sort();
        let options = dns::QuestionOptions { tcp: true, ..dns::QuestionOptions::default() };
        for name in ["s1", "c1"] {
            eventually(&format!("the answer of {name}"), || {
                let reply =
                    dns::ask_at(cluster[name].dns_address(), "web.service.consul A", &options, Duration::from_secs(3));
                let reply = reply.map_err(|error| error.to_string())?;
                let mut found: Vec<String> = reply.answers.iter().map(|record| record.data.to_string()).collect();
                found.sort();
                (found == expected).ok_or_else(|| format!("{found:?}"))
            });
        }
    };
    (0..200).for_each(|number| register(number, 1, "passing"));
    wait_for((0..100).map(|number| address(number, 1)).collect());
    (0..100).for_each(|number| register(number, 2, if number < 10 { "critical" } else { "passing" }));
    wait_for((10..100).map(|number| address(number, 2)).chain((0..100).map(|number| address(number, 1))).collect());
    for number in 50..200 {
        server.put("/v1/catalog/deregister", &json!({"Node": "far", "ServiceID": format!("web{number:03}")}));
    }
    wait_for((10..50).map(|number| address(number, 2)).collect());
}

/// RFC 8020: a name with names below it exists, even if only a server knows these.
#[test]
fn a_client_knows_of_names_above_those_of_nodes() {
    let cluster = TestCluster::loopback().servers(1).clients(1);
    cluster.wait_until_formed();
    let code = |wanted: &str| {
        eventually(wanted, || match cluster["c1"].try_dns("rack.node.consul A") {
            Ok(reply) if dns::code_text(reply.metadata.response_code) == wanted => Ok(()),
            other => Err(other.map(|reply| reply.to_string())),
        });
    };
    code("NXDOMAIN");
    cluster["s1"].put("/v1/catalog/register", &json!({"Node": "db.rack", "Address": "10.0.0.9"}));
    code("NOERROR");
    cluster["s1"].put("/v1/catalog/deregister", &json!({"Node": "db.rack"}));
    code("NXDOMAIN");
}

/// Only servers have all services: a client agent subscribes to their names.
#[test]
fn a_client_tells_which_types_of_services_there_are() {
    let cluster = TestCluster::loopback().servers(1).clients(1);
    cluster.wait_until_formed();
    let (types, instances) = ("_services._dns-sd._udp.service.consul PTR", "_web._tcp.service.consul PTR");
    cluster["c1"].wait_for_answer(types, &["_consul._tcp.service.consul."]);
    cluster["s1"].register("web", 80);
    cluster["c1"].wait_for_answer(types, &["_consul._tcp.service.consul.", "_web._tcp.service.consul."]);
    cluster["c1"].wait_for_answer(instances, &["web._web._tcp.service.consul."]);
    cluster["s1"].put("/v1/agent/service/deregister/web", &json!({}));
    cluster["c1"].wait_for_answer(types, &["_consul._tcp.service.consul."]);
}

#[test]
#[ignore = "needs time"]
fn a_client_outlives_the_death_of_its_server() {
    let mut cluster = TestCluster::loopback().servers(3).clients(1);
    cluster.wait_until_formed();
    cluster["c1"].register("web", 80);
    let address = cluster.address("c1").to_string();
    cluster["c1"].wait_for_answer("web.service.consul A", &[&address]);
    // This holds for any server the client agent uses: each is killed once and returns before the next.
    for name in ["s1", "s2", "s3"] {
        cluster[name].kill();
        assert_eq!(cluster["c1"].answers("web.service.consul A").unwrap().len(), 1, "answered while {name} is dead");
        eventually("a write through the client", || cluster["c1"].try_register_external(&format!("without-{name}")));
        cluster["c1"].wait_for_answer(&format!("without-{name}.service.consul A"), &["10.9.9.9"]);
        cluster["c1"].wait_for_service("web", &["c1"]);
        cluster[name].start();
        cluster.wait_until_formed();
    }
}

#[test]
fn a_client_answers_dns_without_any_server() {
    let mut cluster = TestCluster::loopback().servers(1).clients(1);
    cluster.wait_until_formed();
    cluster["c1"].register("web", 80);
    let address = cluster.address("c1").to_string();
    cluster["c1"].wait_for_answer("web.service.consul A", &[&address]);
    cluster["s1"].kill();
    if usher_tests::binary::is_ours() {
        // The reference answers SERVFAIL here, since it does not cache.
        assert_eq!(cluster["c1"].answers("web.service.consul A").unwrap().len(), 1);
    }
    cluster["s1"].start();
    eventually("a write again", || cluster["c1"].try_register_external("after"));
    cluster["c1"].wait_for_answer("after.service.consul A", &["10.9.9.9"]);
}

#[test]
fn registrations_outlive_the_agent() {
    let mut cluster = TestCluster::loopback().servers(1).clients(1);
    cluster.wait_until_formed();
    cluster["c1"].register("web", 80);
    cluster["c1"].register("api", 81);
    cluster["c1"].put("/v1/agent/service/deregister/api", &json!({}));
    let address = cluster.address("c1").to_string();
    cluster["c1"].kill();
    cluster["c1"].start();
    cluster.wait_until_formed();
    cluster.wait_for_answer_everywhere("web.service.consul A", &[&address]);
    cluster.wait_for_answer_everywhere("api.service.consul A", &[]);
    let services = cluster["c1"].json("/v1/agent/services");
    assert!(services.get("web").is_some() && services.get("api").is_none(), "{services}");
}

/// Anti-entropy restores the agent's own registrations and does not touch those of external nodes.
#[test]
fn what_differs_in_the_catalog_is_put_right() {
    let mut cluster = TestCluster::loopback().servers(1).clients(1);
    cluster.wait_until_formed();
    cluster["c1"].register("web", 80);
    cluster["s1"].register_external("agentless");
    cluster["s1"].wait_for_service("web", &["c1"]);
    cluster["s1"].put("/v1/catalog/deregister", &json!({"Node": "c1", "ServiceID": "web"}));
    cluster["s1"].put("/v1/catalog/register", &json!({"Node": "c1", "Address": cluster.address("c1").to_string(), "SkipNodeUpdate": true, "Service": {"Service": "stranger"}}));
    // An agent compares its registrations with the catalog at its start at the latest.
    cluster["c1"].kill();
    cluster["c1"].start();
    cluster["s1"].wait_for_service("web", &["c1"]);
    cluster["s1"].wait_for_service("stranger", &[]);
    cluster["s1"].wait_for_answer("agentless.service.consul A", &["10.9.9.9"]);
}

#[test]
fn the_instances_of_a_dead_host_vanish_and_come_back() {
    let mut cluster = TestCluster::loopback().servers(3).clients(2);
    cluster.wait_until_formed();
    for name in ["c1", "c2"] {
        cluster[name].register("web", 80);
    }
    let (first, second) = (cluster.address("c1").to_string(), cluster.address("c2").to_string());
    cluster.wait_for_answer_everywhere("web.service.consul A", &[&first, &second]);
    cluster["c2"].kill();
    cluster.wait_for_answer_everywhere("web.service.consul A", &[&first]);
    let checks = cluster["s1"].json("/v1/health/node/c2");
    assert_eq!(checks[0]["Status"], "critical", "{checks}");
    cluster["c2"].start();
    cluster.wait_for_answer_everywhere("web.service.consul A", &[&first, &second]);
}

/// A service registered at a client agent without a leader is kept, reported in the log and synchronized later.
#[test]
#[ignore = "needs time"]
fn a_registration_without_a_leader_is_kept_and_comes_later() {
    let mut cluster = TestCluster::loopback().servers(1).clients(1);
    cluster.wait_until_formed();
    cluster["s1"].kill();
    // The registration is kept whether the request succeeds or fails.
    let _ = cluster["c1"].try_put("/v1/agent/service/register", &json!({"Name": "web", "Port": 80}));
    let services = cluster["c1"].json("/v1/agent/services");
    assert!(services.get("web").is_some(), "{services}");
    cluster["s1"].start();
    cluster["s1"].wait_for_service("web", &["c1"]);
}

/// The API names the agents whose answers leave out an instance that was taken out of service, including client agents.
#[test]
fn who_still_answers_an_instance_is_known() {
    let cluster = TestCluster::loopback().servers(1).clients(2);
    cluster.wait_until_formed();
    cluster["c1"].register("web", 80);
    let address = cluster.address("c1").to_string();
    // A client agent is listed only if it caches the service.
    cluster.wait_for_answer_everywhere("web.service.consul A", &[&address]);
    let standing = |expected: &Value| {
        eventually("who answers the instance", || {
            let uri = "/v1/internal/ui/answering?service=web&node=c1&id=web";
            match cluster["c1"].try_json(uri)? {
                standing if standing == *expected => Ok(()),
                other => Err(other.to_string()),
            }
        });
    };
    standing(&json!({"With": ["c1", "c2", "s1"], "Without": [], "Silent": []}));
    assert_eq!(cluster["c1"].json("/v1/internal/ui/answering?service=web&node=c2&id=web")["With"], json!([]));
    let order = json!({"Node": "c1", "ServiceID": "web", "Do": "maintain"});
    cluster["c2"].put("/v1/internal/ui/order", &order);
    standing(&json!({"With": [], "Without": ["c1", "c2", "s1"], "Silent": []}));
    cluster["c2"].wait_for_answer("web.service.consul A", &[]);
}
