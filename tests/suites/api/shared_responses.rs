//! Responses that readers share.

use serde_json::{Value, json};
#[cfg(target_os = "linux")]
use usher_tests::cluster::TestCluster;
use usher_tests::{
    agent::AgentBuilder,
    http::{HttpClient, Request},
    poll::eventually,
};

const ROOT: &str = "11111111-1111-4111-8111-111111111111";

/// The nodes in a list of instances, read as Go's client does.
fn nodes(client: &HttpClient, target: &str) -> Result<Vec<String>, String> {
    let mut request = Request::new("GET", target);
    request.headers.push(("Accept-Encoding".to_owned(), "gzip".to_owned()));
    let response = client.send(&request).map_err(|error| error.to_string())?;
    assert_eq!(response.header("Content-Encoding"), Some("gzip"));
    let text = response.decoded().unwrap().text();
    let entries: Vec<Value> = serde_json::from_str(&text).map_err(|_| text)?;
    Ok(entries.iter().map(|entry| entry["Node"]["Node"].as_str().unwrap().to_owned()).collect())
}

fn instance(node: &str, tag: &str, padding: usize) -> Value {
    json!({"Node": node, "Address": "10.0.0.1", "Service": {"Service": "web", "Tags": [tag, "x".repeat(padding)]}})
}

#[test]
#[cfg(target_os = "linux")]
fn each_reader_gets_the_current_instances_that_it_may_read() {
    let acl = json!({"enabled": true, "default_policy": "deny", "tokens": {"initial_management": ROOT, "agent": ROOT}});
    let cluster = TestCluster::loopback().with(json!({"acl": acl})).servers(1).clients(1);
    let put = |path: &str, body: Value| {
        eventually(path, || cluster["s1"].try_send("PUT", &format!("{path}?token={ROOT}"), &body)).json()
    };
    let rules = r#"service "web" { policy = "read" } node "n1" { policy = "read" }"#;
    put("/v1/acl/policy", json!({"Name": "n1", "Rules": rules}));
    let narrow = put("/v1/acl/token", json!({"Policies": [{"Name": "n1"}]}));
    let narrow = narrow["SecretID"].as_str().unwrap();
    eventually("the client agent has a server", || nodes(&cluster["c1"].http(), "/v1/health/service/web"));
    let expect = |all: &[&str], readable: &[&str]| {
        for (host, mode) in [("s1", ""), ("s1", "&stale"), ("c1", ""), ("c1", "&stale")] {
            for (token, expected) in [(ROOT, all), (narrow, readable), (ROOT, all)] {
                let target = format!("/v1/health/service/web?passing&token={token}{mode}");
                let read = || nodes(&cluster[host].http(), &target);
                if mode.is_empty() {
                    assert_eq!(read().unwrap(), expected, "{host} {target}");
                } else {
                    eventually(&target, || read().ok().filter(|found| found == expected).ok_or(host));
                }
            }
        }
    };
    // A small response, one that is forwarded in chunks, and one that is also streamed.
    for padding in [0, 50_000, 600_000] {
        put("/v1/catalog/register", instance("n1", "v1", padding));
        put("/v1/catalog/register", instance("n2", "v2", padding));
        expect(&["n1", "n2"], &["n1"]);
        put("/v1/catalog/deregister", json!({"Node": "n1"}));
        expect(&["n2"], &[]);
    }
    put("/v1/catalog/register", instance("n1", "v1", 0));
    expect(&["n1", "n2"], &["n1"]);
    put("/v1/catalog/traffic/web", json!({"Shares": [{"Tag": "v2", "Percent": 0}]}));
    expect(&["n1"], &["n1"]);
}

#[test]
fn each_reader_of_a_shared_response_learns_that_it_is_filtered() {
    let acl =
        json!({"enabled": true, "default_policy": "deny", "tokens": {"initial_management": ROOT, "default": ROOT}});
    let agent = AgentBuilder::dev().config(json!({"acl": acl})).start();
    agent.put_ok(&format!("/v1/catalog/register?token={ROOT}"), &instance("n1", "v1", 0));
    let token = agent.put(&format!("/v1/acl/token?token={ROOT}"), &json!({})).json();
    for _reader in 0..2 {
        let response = agent.get(&format!("/v1/health/service/web?token={}", token["SecretID"].as_str().unwrap()));
        assert_eq!(response.header("X-Consul-Results-Filtered-By-ACLs"), Some("true"));
    }
}

#[test]
fn without_enforcement_the_denials_of_each_reader_are_recorded() {
    let acl =
        json!({"enabled": true, "default_policy": "deny", "enforce": false, "tokens": {"initial_management": ROOT}});
    let agent = AgentBuilder::dev().config(json!({"acl": acl})).start();
    agent.put_ok(&format!("/v1/catalog/register?token={ROOT}"), &instance("n1", "v1", 0));
    for _ in 0..2 {
        let token = agent.http().put(&format!("/v1/acl/token?token={ROOT}"), &json!({})).unwrap().json();
        let [accessor, secret] = ["AccessorID", "SecretID"].map(|field| token[field].as_str().unwrap());
        assert_eq!(nodes(&agent.http(), &format!("/v1/health/service/web?token={secret}")).unwrap(), ["n1"]);
        eventually("the denial is listed", || {
            let denials = agent.get(&format!("/v1/acl/refused?token={ROOT}")).text();
            denials.contains(accessor).ok_or(denials)
        });
    }
}
