//! `usher services traffic`, and its effect on every agent.

use std::net::TcpStream;

use serde_json::json;
#[cfg(target_os = "linux")]
use usher_tests::cluster::TestCluster;
use usher_tests::{
    agent::AgentBuilder, backends::http::HttpBackend, http::HttpClient, poll::eventually, ports::free_port,
};

const WEB: &str = "web.service.consul A";
const OLD: &str = "10.0.0.1";
const NEW: &str = "10.0.0.2";

#[test]
#[cfg(target_os = "linux")]
fn every_agent_follows_a_rule_until_it_ends() {
    let cluster = TestCluster::loopback().with(json!({"ui": true})).servers(1).clients(1);
    cluster.wait_until_formed();
    let client = &cluster["c1"];
    let traffic = |words: &[&str]| client.cli_ok(&[&["services", "traffic"], words].concat());
    for (tag, address) in [("v1", OLD), ("v2", NEW)] {
        client.put("/v1/agent/service/register", &json!({"Name": "web", "ID": tag, "Tags": [tag], "Address": address}));
    }
    // Often enough for the agents to cache the answer.
    (0..100).for_each(|_| cluster.wait_for_answer_everywhere(WEB, &[OLD, NEW]));
    traffic(&["We*", "v2=100"]);
    cluster.wait_for_answer_everywhere(WEB, &[NEW]);
    assert_eq!(traffic(&[]), "Service  Rule    Until\nwe*      v2=100  -\n");
    for shown in [
        client.cli_ok(&["services", "list", "web"]),
        client.cli_ok(&["dns", "explain", "web.service.consul"]),
        client.try_get("/ui/dc1/services/web").unwrap().text(),
    ] {
        assert!(shown.contains("(v2=100): 100 % to v2 (1 in service), 0 % to the others (1 in service)"), "{shown}");
    }

    let snapshot = client.directory().join("with-rule.snap").display().to_string();
    client.cli_ok(&["snapshot", "save", &snapshot]);
    traffic(&["web", "v2=0"]);
    cluster.wait_for_answer_everywhere(WEB, &[OLD]);
    client.cli_ok(&["snapshot", "restore", &snapshot]);
    cluster.wait_for_answer_everywhere(WEB, &[NEW]);
    assert!(client.cli_ok(&["snapshot", "inspect", &snapshot]).contains("TrafficRule"));

    traffic(&["web", "v2=0", "-for=1s"]);
    traffic(&["we*", "-off"]);
    cluster.wait_for_answer_everywhere(WEB, &[OLD, NEW]);
    eventually("the leader has removed the rule", || {
        client.cli_ok(&["snapshot", "save", &snapshot]);
        Some(client.cli_ok(&["snapshot", "inspect", &snapshot])).filter(|it| it.contains("Traffic")).map_or(Ok(()), Err)
    });
}

#[test]
fn a_limit_of_addresses_outlasts_deploys_until_it_is_set_to_zero() {
    let agent = AgentBuilder::dev().start();
    for (tag, address) in [("v1", OLD), ("v2", NEW), ("v2", "10.0.0.3")] {
        let service = json!({"Name": "web", "ID": address, "Tags": [tag], "Address": address});
        agent.put_ok("/v1/agent/service/register", &service);
    }
    let traffic = |words: &str| {
        let ended = agent.cli(&["services", "traffic"].into_iter().chain(words.split(' ')).collect::<Vec<_>>());
        assert_eq!(ended.code, 0, "{words}: {ended:?}");
        ended.out()
    };
    for (words, addresses) in [
        ("web -addresses=1", 1),
        ("web v2=100", 1),
        ("web -addresses=0", 2),
        ("web -addresses=1", 1),
        ("web -off", 1),
        ("web -off", 1),
        ("web -addresses=0", 3),
        ("* -addresses=1", 1),
        ("web v2=100", 1),
        ("web -addresses=0", 2),
        ("web -off", 3),
        ("* -addresses=0", 3),
        ("web -addresses=5", 3),
        ("w* v2=100", 2),
        ("w* -off", 3),
    ] {
        traffic(words);
        assert_eq!(agent.dns_answers(WEB).len(), addresses, "{words}");
    }
    traffic("web v2=100 -for=1h");
    traffic("web -addresses=2");
    assert!(agent.get("/v1/catalog/traffic").json()[0]["Until"].is_string(), "the shares keep their end");
    traffic("web v2=100 -addresses=1 -for=1s");
    eventually("the limit alone remains", || {
        let rules = agent.get("/v1/catalog/traffic").json();
        let expected = json!([{"Service": "web", "Shares": [], "Addresses": 1, "Until": null}]);
        if rules == expected { Ok(()) } else { Err(rules) }
    });
    traffic("web -addresses=0");
    assert_eq!(agent.get("/v1/catalog/traffic").json(), json!([]));
}

#[test]
#[cfg(target_os = "linux")]
fn simultaneous_changes_of_the_shares_and_of_the_limit_both_last() {
    let cluster = TestCluster::loopback().servers(3);
    cluster.wait_until_formed();
    let changes = [("s1", json!({"Shares": [{"Tag": "v2", "Percent": 10}]})), ("s2", json!({"Addresses": 1}))];
    for service in 0..20 {
        let target = format!("/v1/catalog/traffic/web{service}");
        std::thread::scope(|scope| {
            for (server, change) in &changes {
                let (client, target) = (cluster[server].http(), &target);
                scope.spawn(move || assert_eq!(client.put(target, change).unwrap().status, 200));
            }
        });
    }
    for rule in cluster["s3"].json("/v1/catalog/traffic").as_array().unwrap() {
        assert!(rule["Addresses"] == 1 && rule["Shares"][0]["Percent"] == 10, "{rule}");
    }
}

#[test]
fn mistakes_are_refused_or_get_a_warning() {
    let agent = AgentBuilder::dev().start();
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "Tags": ["a=b"]}));
    for (words, is_stored, message) in [
        ("web a=b=100%", true, ""),
        ("web a=b=10", true, "follow only shares of 0 and 100 %"),
        ("web v2=0", true, "No instance with the tag \"v2\""),
        ("wbe v2=10", true, "no service \"wbe\""),
        ("web -for=1h", false, "TAG=PERCENT"),
        ("web -addresses=1 -for=1h", false, "only shares can expire"),
        ("v2=0", false, "TAG=PERCENT"),
        ("", false, "TAG=PERCENT"),
        ("web v2=10 -off", false, "TAG=PERCENT"),
        ("web v2=0.5", false, "whole percentage"),
        ("web =5", false, "a tag must have"),
        ("web a=60 b=60", false, "add up to 120 %"),
        ("web a=1 A=2", false, "two shares"),
        ("web a=1 b=1 c=1 d=1 e=1 f=1 g=1 h=1 i=1", false, "8 tags"),
        ("w*b -addresses=1", false, "* before its end"),
    ] {
        let ended = agent.cli(&["services", "traffic"].into_iter().chain(words.split(' ')).collect::<Vec<_>>());
        assert_eq!((ended.code == 0, ended.err().is_empty()), (is_stored, message.is_empty()), "{words}: {ended:?}");
        assert!(ended.err().contains(message), "{words}: {}", ended.err());
    }
    let shown = agent.cli(&["services", "traffic", "web"]).out();
    assert!(shown.contains("web      v2=0") && !shown.contains("wbe"), "{shown}");
    assert_eq!(agent.cli(&["services", "traffic", "db"]).out().trim(), "\"db\" has no traffic rule.");
}

#[test]
fn a_forward_keeps_the_shares_beside_idle_connections_and_falls_back_to_any_group() {
    let port = free_port();
    let agent = AgentBuilder::dev().config(json!({"forward": {format!("127.0.0.1:{port}"): "web"}})).start();
    let register = |tag: &str, port: u16| {
        agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "ID": tag, "Tags": [tag], "Port": port}))
    };
    let set_share = |share| assert_eq!(agent.cli(&["services", "traffic", "web", share]).code, 0);
    let wait_for = |port: u16, field: &str, expected: serde_json::Value| {
        eventually(field, || {
            let listed = agent.get("/v1/agent/forwards").json();
            let mut instances = listed[0]["Instances"].as_array().into_iter().flatten();
            instances
                .find(|it| it["Address"] == format!("127.0.0.1:{port}") && it[field] == expected)
                .map(drop)
                .ok_or(listed.clone())
        });
    };
    let request = || assert_eq!(HttpClient::local(port).get("/").unwrap().status, 200);
    let [old, new] = [(); 2].map(|()| HttpBackend::start());
    set_share("v2=50");
    register("v1", old.acceptor().port());
    wait_for(old.acceptor().port(), "State", "ready".into());
    let _idle = [(); 5].map(|()| TcpStream::connect(("127.0.0.1", port)).unwrap());
    wait_for(old.acceptor().port(), "Open", 5.into());
    register("v2", new.acceptor().port());
    wait_for(new.acceptor().port(), "State", "ready".into());
    (0..100).for_each(|_| request());
    assert!((40..=60).contains(&new.count()), "{}", new.count());

    register("v2", free_port());
    set_share("v2=100");
    wait_for(old.acceptor().port(), "State", "draining".into());
    request();
}

#[test]
#[cfg(target_os = "linux")]
fn a_rule_ends_blocking_queries_and_shortens_the_ttl() {
    let settings = json!({"dns_config": {"service_ttl": {"*": "30s"}}});
    let cluster = TestCluster::loopback().with(settings).servers(1).clients(1);
    cluster.wait_until_formed();
    let client = &cluster["c1"];
    for (tag, address) in [("v1", OLD), ("v2", NEW)] {
        client.put("/v1/agent/service/register", &json!({"Name": "web", "ID": tag, "Tags": [tag], "Address": address}));
    }
    cluster.wait_for_answer_everywhere(WEB, &[OLD, NEW]);
    let ttl = || client.try_dns(WEB).unwrap().answers[0].ttl;
    assert_eq!(ttl(), 30);
    for (target, idle) in [("service/web?stale", "v2"), ("service/web?consistent", "v1"), ("state/any?stale", "v2")] {
        let target = format!("/v1/health/{target}");
        let index = client.try_get(&target).unwrap().header("x-consul-index").unwrap().to_owned();
        std::thread::scope(|scope| {
            let blocking = scope.spawn(|| client.try_get(&format!("{target}&index={index}")).unwrap().text());
            client.cli_ok(&["services", "traffic", "web", &format!("{idle}=0")]);
            assert!(blocking.join().unwrap().contains(&format!("_service_traffic:{idle}")), "{target}");
        });
    }
    assert_eq!(ttl(), 1);
}

#[test]
fn a_filter_sees_instances_as_they_are_returned() {
    let agent = AgentBuilder::dev().start();
    for version in ["v1", "v2"] {
        agent.put_ok("/v1/agent/service/register", &json!({"Name": "shop", "ID": version, "Tags": [version]}));
    }
    assert_eq!(agent.cli(&["services", "traffic", "shop", "v2=0"]).code, 0);
    for (query, expected) in [
        ("filter=AggregatedStatus==passing", "v1 passing"),
        ("filter=AggregatedStatus==critical", "v2 critical"),
        ("filter=Checks.Status==critical", "v2 critical"),
        ("filter=AggregatedStatus==critical&passing", ""),
        ("filter=Service.ID==v2&passing", "v2 passing"),
    ] {
        let entries = agent.get(&format!("/v1/health/service/shop?{query}")).json();
        let found =
            entries.as_array().unwrap().iter().map(|it| format!("{} {}", it["Service"]["ID"], it["AggregatedStatus"]));
        assert_eq!(found.collect::<String>().replace('"', ""), expected, "{query}");
    }
}
