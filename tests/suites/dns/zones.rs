//! Answers that prefer the agent's availability zone, with an agent in each of three zones.

use serde_json::json;
use usher_tests::{
    cluster::{ClusterHost, HostRole, TestCluster},
    dns::{self, QuestionOptions, TIMEOUT},
    poll::eventually,
};

const INSTANCES_PER_ZONE: usize = 10;
const QUERIES: usize = 1000;

/// The percentage of answers with instances of zone `a`. None has these beside others.
fn local_percent(host: &ClusterHost) -> usize {
    let options = QuestionOptions { edns: Some(1232), ..QuestionOptions::default() };
    let is_local = |_: &usize| {
        let reply = dns::ask_at(host.dns_address(), "web.service.consul A", &options, TIMEOUT).unwrap();
        let lines = dns::lines(&reply.answers);
        let local = lines.iter().filter(|line| line.contains(" 10.1.")).count();
        assert!(!lines.is_empty() && (local == 0 || local == lines.len()), "{lines:?}");
        local > 0
    };
    (0..QUERIES).filter(is_local).count() * 100 / QUERIES
}

fn wait_for_instances(host: &ClusterHost, expected: usize) {
    let options = QuestionOptions { edns: Some(8192), ..QuestionOptions::default() };
    eventually("the healthy instances", || {
        let reply = dns::ask_at(host.dns_address(), "web.service.consul SRV", &options, TIMEOUT);
        let found = reply.map_err(|error| error.to_string())?.answers.len();
        (found == expected).ok_or_else(|| format!("{found}"))
    });
}

#[test]
fn answers_stay_in_the_zone_while_it_is_healthy_enough() {
    let mut cluster = TestCluster::loopback();
    let zones = [("b", HostRole::Server { bootstrap_expect: 1 }), ("a", HostRole::Client), ("c", HostRole::Client)];
    for (zone, role) in zones {
        cluster.add(zone, role, json!({"locality": {"region": "eu", "zone": zone}}));
    }
    cluster.wait_until_formed();
    for (network, zone) in (1..).zip(["a", "b", "c"]) {
        for number in 0..INSTANCES_PER_ZONE {
            let check = json!({"CheckID": format!("web{number}"), "TTL": "1h", "Status": "passing"});
            let address = format!("10.{network}.0.{number}");
            let web =
                json!({"Name": "web", "ID": format!("web{number}"), "Address": address, "Port": 80, "Check": check});
            cluster[zone].put("/v1/agent/service/register", &web);
        }
    }
    wait_for_instances(&cluster["a"], 3 * INSTANCES_PER_ZONE);
    assert_eq!(cluster["a"].answers("web.service.consul A").unwrap().len(), 3);
    let explained = cluster["a"].cli_ok(&["dns", "explain", "web.service.consul"]);
    assert!(explained.contains("30 of 30 instances"), "nothing is preferred by default: {explained}");

    cluster["a"].reload_with(json!({"dns_config": {"prefer_zone": ["we*"]}}));
    let host = &cluster["a"];
    for (healthy, percent) in [(10, 100..=100), (5, 79..=92), (1, 13..=28), (0, 0..=0)] {
        for number in healthy..INSTANCES_PER_ZONE {
            host.put(&format!("/v1/agent/check/fail/web{number}"), &json!(null));
        }
        wait_for_instances(host, 2 * INSTANCES_PER_ZONE + healthy);
        let local = local_percent(host);
        eprintln!("{healthy} of {INSTANCES_PER_ZONE} are healthy: {local} % of the answers are local");
        assert!(percent.contains(&local), "{local} % with {healthy} healthy instances");
        if healthy == 5 {
            let explained = host.cli_ok(&["dns", "explain", "web.service.consul"]);
            assert!(explained.contains("so it gets 86 % of the traffic"), "{explained}");
            assert!(explained.contains("zone \"c\" of \"eu\", in 14 % of the answers"), "{explained}");
        }
    }

    let own = json!({"Name": "db", "Locality": {"Region": "us", "Zone": "x"}});
    host.put("/v1/agent/service/register", &own);
    assert_eq!(host.json("/v1/agent/service/db")["Locality"], own["Locality"]);
    assert_eq!(host.json("/v1/agent/service/web0")["Locality"], json!({"Region": "eu", "Zone": "a"}));
}
