//! Pages through outages, and across datacenters.

use serde_json::json;
use usher_tests::{
    browser::Browser,
    cluster::{HostRole, TestCluster},
    poll::eventually,
};

fn with_ui() -> TestCluster {
    TestCluster::loopback().with(json!({"ui": true, "autopilot": {"cleanup_dead_servers": false}}))
}

#[test]
#[ignore = "needs chromium and chromedriver"]
fn a_page_says_that_it_is_behind_while_a_server_or_its_agent_hangs_and_then_follows() {
    let mut cluster = with_ui().servers(1).clients(1);
    cluster.wait_until_formed();
    cluster["c1"]
        .put("/v1/agent/service/register", &json!({"Name": "web", "Check": {"TTL": "1h", "Status": "passing"}}));
    let browser = Browser::start();
    browser.open(&format!("http://{}/ui/dc1/services/web", cluster["c1"].http()));
    for host in ["s1", "c1"] {
        browser.wait_until_live(true);
        cluster[host].freeze();
        browser.wait_for_text("Not updated since");
        browser.wait_until_live(false);
        cluster[host].thaw();
        cluster["c1"].put(&format!("/v1/agent/check/fail/service:web?note=after+{host}"), &json!(null));
        browser.wait_for_text(&format!("after {host}"));
    }

    cluster["s1"].kill();
    browser.wait_for_text("this agent reaches no server");
    browser.follow("This agent");
    browser.wait_for_text("after c1");
    browser.wait_until_live(false);
    cluster["s1"].start();
    browser.wait_until_live(true);
}

#[test]
#[ignore = "needs chromium and chromedriver"]
fn without_a_leader_failed_hosts_are_failed_and_the_page_is_not_live() {
    let mut cluster = with_ui().servers(3).clients(1);
    cluster.wait_until_formed();
    let browser = Browser::start();
    browser.open(&format!("http://{}/ui/dc1/nodes", cluster["s1"].http()));
    browser.wait_until_live(true);
    ["s2", "s3", "c1"].into_iter().for_each(|host| cluster[host].kill());
    browser.wait_for_value("document.querySelectorAll('td.state .dead').length", 3);
    browser.wait_until_live(false);
}

#[test]
#[ignore = "needs chromium and chromedriver"]
fn another_datacenter_has_live_pages_and_answers_a_query_that_fails_over() {
    let mut cluster = with_ui();
    let server = HostRole::Server { bootstrap_expect: 1 };
    cluster.add("s1", server, json!({"retry_join": null}));
    let here = cluster.address("s1").to_string();
    cluster.add("t1", server, json!({"retry_join": null, "datacenter": "dc2", "retry_join_wan": [here]}));
    eventually("the agent there", || cluster["t1"].try_put("/v1/agent/service/register", &json!({"Name": "web"})));
    let query = json!({"Name": "near", "Service": {"Service": "web", "Failover": {"NearestN": 1}}});
    eventually("a leader", || cluster["s1"].try_send("POST", "/v1/query", &query));
    let there = cluster.address("t1").to_string();
    cluster["s1"].wait_for_answer("near.query.consul A", &[&there]);

    let browser = Browser::start();
    browser.open(&format!("http://{}/ui/dc1/queries", cluster["s1"].http()));
    browser.wait_for_text("the nearest 1 datacenter");
    browser.follow("near");
    browser.wait_for_text("datacenter \"dc2\" answers");
    browser.wait_for_text(&there);
    browser.follow("Services");
    browser.follow("dc2");
    browser.click("//th/a[.='web']");
    cluster["t1"].cli_ok(&["services", "drain", "-id=web"]);
    browser.wait_for_text("DNS still returns it");
    assert_eq!(browser.value_of("document.querySelectorAll('form[data-node]').length"), 0);
    cluster["t1"].kill();
    browser.wait_until_live(false);
}
