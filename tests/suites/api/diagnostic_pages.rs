//! The diagnostic pages of the HTTP API.

use serde_json::json;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    poll::eventually,
};

/// Registers an instance of `web` on a node without an agent, with a check in this status.
fn register(agent: &TestAgent, node: &str, status: &str) {
    let output = format!("Get \"http://10.0.0.1/{}\": connect: connection refused", "x".repeat(300));
    let check = json!({"Name": "answers", "ServiceID": "web", "Status": status, "Output": output});
    let web = json!({"Node": node, "Address": "10.0.0.1", "Service": {"Service": "web"}, "Check": check});
    agent.put_ok("/v1/catalog/register", &web);
}

#[test]
fn the_first_page_begins_with_what_is_wrong() {
    let agent = AgentBuilder::dev().start();
    let page = |path: &str| agent.get(path).text();
    eventually("nothing is wrong", || match page("/ui/dc1/services") {
        well if well.contains("Every service has healthy instances, and no check fails.") => Ok(()),
        other => Err(other),
    });
    register(&agent, "n1", "critical");
    let services = page("/ui/dc1/services");
    let position = |part: &str| services.find(part).unwrap_or_else(|| panic!("{part} is not in\n{services}"));
    assert!(position("web</a> is returned by DNS.") < position("<table>"));
    // The cause is at the end of a check's output.
    assert!(position("connect: connection refused") < position("<table>"));
    register(&agent, "n0", "passing");
    register(&agent, "n2", "warning");
    assert!(!page("/ui/dc1/services").contains("web</a> is returned by DNS."));
    let instances = |path: &str| {
        let page = page(path);
        let places = ["n1", "n2", "n0"].map(|node| page.find(&format!("data-key=\"{node} web\"")));
        (places.is_sorted(), places.map(|place| place.is_some()))
    };
    assert_eq!(instances("/ui/dc1/services/web"), (true, [true; 3]), "the worst comes first");
    assert_eq!(instances("/ui/dc1/services/web?status=warning").1, [false, true, false]);
    let nodes = page("/ui/dc1/nodes?status=critical");
    assert!(nodes.contains(">n1</a>") && !nodes.contains(">n0</a>"), "{nodes}");
}
