//! Query statistics: clients and names, and the history of a name's instances, by API and command, at servers and
//! client agents.

use serde_json::{Value, json};
#[cfg(target_os = "linux")]
use usher_tests::cluster::TestCluster;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    poll::eventually,
};

/// Names and query counts of a list.
fn counted(list: &Value) -> Vec<(&str, u64)> {
    let names = list.as_array().map_or_default(Vec::as_slice);
    names.iter().map(|it| (it["Name"].as_str().unwrap(), it["Questions"].as_u64().unwrap())).collect()
}

fn said(agent: &TestAgent, words: &[&str]) -> String {
    let ended = agent.cli(words);
    assert_eq!(ended.code, 0, "{words:?}");
    String::from_utf8(ended.stdout).unwrap()
}

#[test]
fn names_are_listed_with_who_asked_and_what_was_meant() {
    let agent = AgentBuilder::dev().config(json!({"node_name": "one"})).start();
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "billing", "Port": 80}));
    for _ in 0..3 {
        agent.dns("Billing.service.consul SRV");
    }
    agent.dns("biling.service.consul A");
    agent.dns("billing.service.consul A");
    // Each DNS thread reports its counts shortly after its responses.
    let all = |top: &Value| {
        let (names, missing) = (counted(&top["Names"]), counted(&top["Missing"]));
        names == [("billing.service.consul.", 4)] && missing == [("biling.service.consul.", 1)]
    };
    let top = eventually("what was asked", || match agent.get("/v1/agent/dns/top").json() {
        top if all(&top) => Ok(top),
        top => Err(top),
    });
    assert_eq!(top["Names"][0]["Askers"][0]["Address"], "127.0.0.1");
    assert_eq!(top["Missing"][0]["Nearest"], "billing.service.consul.");
    let told = said(&agent, &["dns", "top"]);
    assert!(told.contains("billing.service.consul.  4 ") && told.contains("one (4)"), "{told}");
    assert!(agent.get("/ui/names").text().contains("biling.service.consul."));
}

#[test]
#[cfg(target_os = "linux")]
fn the_last_hour_tells_by_which_check_an_instance_went() {
    let cluster = TestCluster::loopback().servers(1).clients(1);
    cluster.wait_until_formed();
    let client = &cluster["c1"];
    let check = json!({"TTL": "1h", "Status": "passing"});
    client.try_put("/v1/agent/service/register", &json!({"Name": "web", "Port": 80, "Check": check})).unwrap();
    cluster["s1"].wait_for_service("web", &["c1"]);
    // Changes in quick succession are reported as one.
    let after = |count: usize| {
        eventually("a change", || match client.json("/v1/agent/dns/history?name=web") {
            hour if hour["Changes"].as_array().is_some_and(|changes| changes.len() == count) => Ok(hour),
            hour => Err(hour),
        })
    };
    after(1);
    client.try_put("/v1/agent/check/fail/service:web?note=no+space+left", &json!(null)).unwrap();
    let hour = after(2);
    let change = &hour["Changes"][0];
    assert_eq!(
        (&change["Before"], &change["After"], &change["Answered"]),
        (&json!("passing"), &json!("critical"), &json!(false))
    );
    assert!(change["Why"].as_str().unwrap().contains("no space left"), "{change}");
    assert_eq!(hour["Changes"][1]["Why"], "registered");
    let told = client.cli_ok(&["dns", "history", "web.service.consul"]);
    assert!(told.contains("passing > critical") && told.contains("received no queries"), "{told}");
    client.put("/v1/agent/service/register", &json!({"Name": "web", "Port": 81, "Tags": ["v2"], "Check": check}));
    eventually("the new port and tag", || match client.cli_ok(&["dns", "history", "web"]) {
        told if told.contains("port changed from 80 to 81; tag \"v2\" added") => Ok(()),
        told => Err(told),
    });
}

#[test]
fn nothing_is_remembered_where_that_is_not_wanted() {
    let agent = AgentBuilder::dev().config(json!({"dns_config": {"history": false}})).start();
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "Port": 80}));
    agent.dns("web.service.consul A");
    for path in ["/v1/agent/dns/top", "/v1/catalog/history/web"] {
        let answer = agent.get(path);
        assert_eq!(answer.status, 404, "{path}");
        assert!(answer.text().contains("dns_config.history"), "{path}: {}", answer.text());
    }
    assert!(agent.get("/ui/names").text().contains("dns_config.history"));
}
