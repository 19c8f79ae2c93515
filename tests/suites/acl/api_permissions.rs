//! Responses of the HTTP API and the UI to callers with few permissions, or with permissions that were revoked.

use std::{
    cell::Cell,
    io::{BufRead, BufReader, ErrorKind, Read},
};

use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    http::{Connection, Request, Response},
    poll::{MAX_WAIT, eventually},
};

const MANAGEMENT: &str = "11111111-2222-4333-8444-555555555555";

/// An agent with access control, and its management token.
struct ClosedAgent(TestAgent);

impl ClosedAgent {
    fn start(more: Value) -> Self {
        let tokens = json!({"initial_management": MANAGEMENT, "agent": MANAGEMENT});
        let acl = json!({"enabled": true, "default_policy": "deny", "tokens": tokens});
        let agent = Self(AgentBuilder::dev().config(json!({"node_name": "one", "acl": acl})).config(more).spawn());
        eventually("its node in its catalog", || match agent.try_send(MANAGEMENT, "GET", "/v1/catalog/nodes", "") {
            Some(response) if response.text().contains("\"one\"") => Ok(()),
            other => Err(other),
        });
        agent
    }

    fn request(token: &str, method: &str, target: &str, body: &str) -> Request {
        let mut request = Request::new(method, target).body(body).timeout(MAX_WAIT);
        request.headers.push(("X-Consul-Token".to_owned(), token.to_owned()));
        request
    }

    fn try_send(&self, token: &str, method: &str, target: &str, body: &str) -> Option<Response> {
        self.0.http().send(&Self::request(token, method, target, body)).ok()
    }

    /// Sends a GET with a token.
    fn get(&self, token: &str, target: &str) -> Response {
        self.try_send(token, "GET", target, "").expect("the agent answers")
    }

    /// Sends a PUT with the management token.
    fn put(&self, target: &str, body: &Value) -> Response {
        let response = self.try_send(MANAGEMENT, "PUT", target, &body.to_string()).expect("the agent answers");
        assert_eq!(response.status, 200, "PUT {target}: {}", response.text());
        response
    }

    /// Creates a token with a policy. Returns the secret, the accessor, and the policy's ID.
    fn token(&self, rules: &str) -> [String; 3] {
        let name: String = rules.chars().filter(char::is_ascii_alphanumeric).take(100).collect();
        let policy = self.put("/v1/acl/policy", &json!({"Name": name, "Rules": rules})).json();
        let token = self.put("/v1/acl/token", &json!({"Policies": [{"ID": policy["ID"]}]})).json();
        [&token["SecretID"], &token["AccessorID"], &policy["ID"]].map(|id| id.as_str().expect("an ID").to_owned())
    }

    fn delete_token(&self, accessor: &str) {
        let deleted = self.try_send(MANAGEMENT, "DELETE", &format!("/v1/acl/token/{accessor}"), "");
        assert_eq!(deleted.expect("the agent answers").status, 200);
    }

    /// Removes all rules from the policy.
    fn empty_policy(&self, id: &str) {
        self.put(&format!("/v1/acl/policy/{id}"), &json!({"Name": format!("empty-{id}"), "Rules": ""}));
    }

    /// Starts a blocking query with a token, and returns once it waits.
    fn wait_for_change(&self, token: &str, path: &str) -> Connection {
        let index = self.get(token, path).index().expect("a blocking query needs an index");
        let more = if path.contains('?') { '&' } else { '?' };
        let request = Self::request(token, "GET", &format!("{path}{more}index={index}&wait=5s"), "");
        self.0.http().open(&request).expect("the agent answers")
    }
}

#[test]
#[ignore = "needs time"]
fn who_waits_is_told_nothing_that_he_may_no_longer_read() {
    let agent = ClosedAgent::start(json!({}));
    agent.put("/v1/kv/plan", &json!("old"));
    // Each permission, a blocking query that needs it, and the change that would end the query.
    let changes = Cell::new(0);
    let change_key = || {
        changes.set(changes.get() + 1);
        agent.put("/v1/kv/plan", &json!(format!("new secret {}", changes.get())))
    };
    let create_token = || agent.put("/v1/acl/token", &json!({"Description": "new secret"}));
    let fire_event = || agent.put("/v1/event/fire/news", &json!("new secret"));
    let waiting: [(&str, &str, &dyn Fn() -> Response); 4] = [
        ("key \"plan\" { policy = \"read\" }", "/v1/kv/plan?raw", &change_key),
        ("key_prefix \"\" { policy = \"read\" }", "/v1/kv/?recurse", &change_key),
        ("acl = \"read\"", "/v1/acl/tokens", &create_token),
        ("event_prefix \"\" { policy = \"read\" }", "/v1/event/list", &fire_event),
    ];
    for (rules, path, change) in waiting {
        let [secret, _, policy] = agent.token(rules);
        let connection = agent.wait_for_change(&secret, path);
        agent.empty_policy(&policy);
        change();
        let told = connection.response().expect("the wait ends");
        let text = told.text();
        assert!(!text.contains("new secret") && !text.contains("SecretID"), "{path}: {} {text}", told.status);
    }
    let [secret, accessor, _] = agent.token("key_prefix \"p\" { policy = \"read\" }");
    let connection = agent.wait_for_change(&secret, "/v1/kv/plan?raw");
    agent.delete_token(&accessor);
    change_key();
    let told = connection.response().expect("the wait ends");
    assert_eq!((told.status, told.text().as_str()), (403, "ACL not found"));
}

#[test]
fn streams_end_with_their_token() {
    let agent = ClosedAgent::start(json!({}));
    let [secret, accessor, _] = agent.token("agent_prefix \"\" { policy = \"read\" }");
    let streams = ["/v1/agent/monitor?loglevel=debug", "/v1/agent/metrics/stream"]
        .map(|path| agent.0.http().open(&ClosedAgent::request(&secret, "GET", path, "")).expect("the agent answers"));
    let [mut log, metrics] = streams.map(BufReader::new);
    let mut line = String::new();
    while !line.contains("Request finished") {
        line.clear();
        log.read_line(&mut line).expect("the log is told while the token exists");
    }
    agent.delete_token(&accessor);
    for mut stream in [log, metrics] {
        match stream.read_to_end(&mut Vec::new()) {
            Ok(_) => {}
            Err(error) => assert_ne!(error.kind(), ErrorKind::WouldBlock, "the stream goes on"),
        }
    }
}

#[test]
fn an_open_page_shows_the_refusal_once_its_token_is_gone() {
    let agent = ClosedAgent::start(json!({"ui": true}));
    agent.put("/v1/catalog/register", &json!({"Node": "n1", "Address": "10.0.0.1", "Service": {"Service": "payroll"}}));
    let [secret, accessor, _] = agent.token("service_prefix \"\" { policy = \"read\" }");
    let request = ClosedAgent::request(&secret, "GET", "/ui/live?path=/ui/dc1/services", "");
    let mut page = BufReader::new(agent.0.http().open(&request).expect("the agent answers"));
    let mut read_until = |part: &str| {
        let mut line = String::new();
        while !line.contains(part) {
            line.clear();
            assert_ne!(page.read_line(&mut line).expect("the page is kept current"), 0, "it ended before {part:?}");
        }
        line
    };
    read_until("payroll");
    agent.delete_token(&accessor);
    let refusal = read_until("ACL not found");
    assert!(refusal.contains("Not allowed") && !refusal.contains("payroll"), "{refusal}");
}

#[test]
fn the_page_and_summaries_leave_out_what_the_api_does() {
    let agent = ClosedAgent::start(json!({"ui": true}));
    for (node, check) in [("hidden-host", "critical"), ("open-host", "passing")] {
        let check = json!({"Name": "disk", "ServiceID": "web", "Status": check});
        let service = json!({"Service": "web"});
        agent.put(
            "/v1/catalog/register",
            &json!({"Node": node, "Address": "10.0.0.1", "Service": service, "Check": check}),
        );
        let hidden = json!({"Service": "hidden-service"});
        agent.put("/v1/catalog/register", &json!({"Node": node, "Address": "10.0.0.1", "Service": hidden}));
    }
    let session = json!({"Node": "open-host", "Name": "hidden-session", "NodeChecks": []});
    let id = agent.put("/v1/session/create", &session).json()["ID"].as_str().expect("an ID").to_owned();
    agent.put(&format!("/v1/kv/app/lock?acquire={id}"), &json!("x"));
    for node in ["hidden-host", "open-host"] {
        let coordinate = json!({"Vec": [0.01, 0, 0, 0, 0, 0, 0, 0], "Error": 1, "Adjustment": 0, "Height": 0.0001});
        agent.put("/v1/coordinate/update", &json!({"Node": node, "Coord": coordinate}));
    }
    eventually("the coordinates", || match agent.get(MANAGEMENT, "/v1/coordinate/nodes").text() {
        both if both.contains("hidden-host") && both.contains("open-host") => Ok(()),
        other => Err(other),
    });
    let rules = "node \"open-host\" { policy = \"read\" } service \"web\" { policy = \"read\" }
        key_prefix \"app/\" { policy = \"read\" } agent_prefix \"\" { policy = \"read\" }";
    let [secret, ..] = agent.token(rules);
    for path in [
        "/ui/dc1/services",
        "/ui/dc1/services/web",
        "/ui/dc1/nodes",
        "/ui/dc1/nodes/open-host",
        "/ui/dc1/kv/app%2Flock",
        "/ui/names?name=web.service.consul",
        "/v1/internal/ui/services",
        "/v1/internal/ui/nodes",
        "/v1/agent/dns/explain?name=web.service.consul&type=SRV",
        "/v1/catalog/services?filter=Node==%22hidden-host%22",
    ] {
        let (all, some) = (agent.get(MANAGEMENT, path), agent.get(&secret, path));
        assert_eq!((all.status, some.status), (200, 200), "{path}: {}", some.text());
        let text = some.text();
        let found = ["hidden-host", "hidden-session", "hidden-service"].into_iter().find(|name| text.contains(name));
        assert_eq!(found, None, "{path}: {text}");
    }
    let services = agent.get(&secret, "/v1/internal/ui/services").json();
    assert_eq!((services[0]["InstanceCount"].as_u64(), services[0]["ChecksCritical"].as_u64()), (Some(1), Some(0)));
    let page = agent.get(&secret, "/ui/dc1/services").text();
    assert!(page.contains("<h2>1 service</h2>") && page.contains(">1 of 1<") && !page.contains("1 critical"), "{page}");
}

#[test]
fn a_closed_cluster_does_not_look_empty() {
    let agent = ClosedAgent::start(json!({"ui": true}));
    let [secret, ..] = agent.token("node_prefix \"\" { policy = \"read\" }");
    for path in ["/ui/dc1/services", "/ui/dc1/nodes", "/ui/dc1/kv", "/ui/events"] {
        let notice = "You are not logged in";
        assert!(agent.get("", path).text().contains(notice), "{path}");
        assert!(!agent.get(&secret, path).text().contains(notice), "{path}");
    }
}

/// Sends a request as a browser does after a login: with its cookies and its origin.
fn browse(agent: &ClosedAgent, cookie: &str, method: &str, path: &str, body: &str) -> Response {
    let mut request = Request::new(method, path).body(body);
    request.headers = vec![
        ("Cookie".to_owned(), cookie.to_owned()),
        ("Origin".to_owned(), format!("http://127.0.0.1:{}", agent.0.ports.http)),
    ];
    agent.0.http().send(&request).expect("the agent answers")
}

#[test]
fn the_browser_never_holds_the_secret_of_a_token() {
    let agent = ClosedAgent::start(json!({"ui": true}));
    agent.put("/v1/kv/plan", &json!("x"));
    let login = browse(&agent, "", "POST", "/ui/login", &format!("token={MANAGEMENT}"));
    assert_eq!(login.status, 303, "{}", login.text());
    let cookie = login.header("set-cookie").expect("a cookie").to_owned();
    assert!(!cookie.contains("11111111") && cookie.contains("; Path=/ui/; HttpOnly; SameSite=Strict"), "{cookie}");
    let pair = cookie.split(';').next().expect("name and value");
    // The page's script uses the API below `/ui/~`, where the browser sends the cookie.
    assert!(browse(&agent, pair, "GET", "/ui/dc1/kv", "").text().contains(">plan</a>"));
    assert_eq!(browse(&agent, pair, "GET", "/ui/~/v1/kv/plan?raw", "").text(), "\"x\"");
    assert_eq!(browse(&agent, pair, "PUT", "/ui/~/v1/kv/plan", "new").text().trim(), "true");
    assert_eq!(browse(&agent, "", "GET", "/ui/~/v1/kv/plan?raw", "").status, 403);
    assert_eq!(browse(&agent, pair, "POST", "/ui/login", "token=").status, 303);
    assert_eq!(browse(&agent, pair, "GET", "/ui/~/v1/kv/plan?raw", "").status, 403, "the login has ended");
}
