//! A leader, a follower and a client agent that deny by default.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use usher_tests::{
    cluster::{ClusterHost, HostRole, TestCluster},
    dns,
    http::{Request, Response},
    poll::{MAX_WAIT, eventually},
};

use super::access_path::{TSIG_SECRET, update_message};

const MANAGEMENT: &str = "11111111-1111-4111-8111-111111111111";
/// The token of the TSIG key. A record belongs to its key, so all updates use one, whose policy changes.
const DNS_SECRET: &str = "22222222-2222-4222-8222-222222222222";
const DNS_ACCESSOR: &str = "33333333-3333-4333-8333-333333333333";

pub(super) struct AclCluster {
    cluster: TestCluster,
    /// By their rules.
    tokens: RefCell<BTreeMap<String, Value>>,
    /// Prepared queries so far. Each has a new name, which no agent has cached.
    queries: Cell<u32>,
}

impl AclCluster {
    pub(super) fn start() -> Self {
        // The agents' own tokens may do everything, so a request that falls back on one is noticed.
        let tokens = json!({"initial_management": MANAGEMENT, "default": MANAGEMENT, "agent": MANAGEMENT});
        let acl = json!({"enabled": true, "default_policy": "deny", "tokens": tokens});
        let mut cluster = TestCluster::loopback().with(json!({"acl": acl}));
        let mut server = json!({"acl": acl});
        server["acl"]["tokens"]["dns_clients"] = json!({"key:k": DNS_SECRET});
        server["dns_config"] = json!({"keys": {"k": STANDARD.encode(TSIG_SECRET)}, "updates": ["key:k"]});
        cluster.add("s1", HostRole::Server { bootstrap_expect: 2 }, server.clone());
        cluster.add("s2", HostRole::Server { bootstrap_expect: 2 }, server);
        let cluster = Self { cluster: cluster.clients(1), tokens: RefCell::default(), queries: Cell::new(0) };
        cluster.cluster.wait_until_formed();
        cluster.manage("PUT /v1/acl/token", &json!({"AccessorID": DNS_ACCESSOR, "SecretID": DNS_SECRET}));
        cluster.manage("PUT /v1/catalog/register", &json!({"Node": "holder", "Address": "10.0.0.1"}));
        cluster
    }

    pub(super) fn hosts(&self) -> &[ClusterHost] {
        self.cluster.hosts()
    }

    /// Sends a request with all permissions.
    pub(super) fn manage(&self, line: &str, body: &Value) -> Response {
        let response = send(&self.cluster["s1"], MANAGEMENT, line, &body.to_string());
        assert!(response.status < 300 || response.status == 404, "{line}: {}", response.text());
        response
    }

    /// Waits until both servers have applied all acknowledged writes.
    pub(super) fn wait_until_applied(&self) {
        for server in ["s1", "s2"] {
            eventually("a consistent read", || self.cluster[server].try_json("/v1/catalog/services?consistent"));
        }
    }

    /// Sends a request with a token that has these rules.
    pub(super) fn request(&self, host: &ClusterHost, rules: &str, line: &str, body: &str) -> Response {
        send(host, self.token(rules)["SecretID"].as_str().unwrap(), line, body)
    }

    /// Sends a DNS update with a key whose token has these rules. Returns the response code.
    pub(super) fn update(&self, host: &ClusterHost, rules: &str, change: &str, record: &str) -> String {
        self.manage(&format!("PUT /v1/acl/token/{DNS_ACCESSOR}"), &json!({"Policies": self.token(rules)["Policies"]}));
        self.wait_until_applied();
        let reply = dns::exchange_at(host.dns_address(), &update_message(change, record), true, MAX_WAIT).unwrap();
        dns::code_text(dns::parse(&reply).unwrap().metadata.response_code)
    }

    /// The SRV records of a prepared query, while the agent's DNS token has these rules.
    pub(super) fn resolve_query(&self, host: &ClusterHost, rules: &str, name: &str) -> String {
        host.put("/v1/agent/token/dns", &json!({"Token": self.token(rules)["SecretID"]}));
        let answers = eventually("a response", || host.answers(&format!("{name}.query.consul SRV")));
        host.put("/v1/agent/token/dns", &json!({"Token": ""}));
        answers.join("\n")
    }

    /// Creates a query for the service `web`, whose own token has these rules. Returns its name.
    pub(super) fn create_query_with_token(&self, rules: &str) -> String {
        let name = format!("with-token-{}", self.queries.replace(self.queries.get() + 1));
        let query = json!({"Name": name, "Token": self.token(rules)["SecretID"], "Service": {"Service": "web"}});
        self.manage("POST /v1/query", &query);
        self.wait_until_applied();
        name
    }

    fn token(&self, rules: &str) -> Value {
        let mut tokens = self.tokens.borrow_mut();
        let name = format!("policy-{}", tokens.len());
        let token = tokens.entry(rules.to_owned()).or_insert_with(|| {
            self.manage("PUT /v1/acl/policy", &json!({"Name": name, "Rules": rules}));
            let token = self.manage("PUT /v1/acl/token", &json!({"Policies": [{"Name": name}]})).json();
            self.wait_until_applied();
            token
        });
        token.clone()
    }
}

fn send(host: &ClusterHost, secret: &str, line: &str, body: &str) -> Response {
    let mut request = Request::from_line(line).body(if body == "null" { "" } else { body });
    request.headers.push(("X-Consul-Token".to_owned(), secret.to_owned()));
    host.http().send(&request).unwrap()
}

/// A policy with these rules, each `RESOURCE NAME LEVEL`. It may also write the key `scratch`.
pub(super) fn policy<'a>(rules: impl IntoIterator<Item = &'a str>) -> String {
    let in_hcl = |rule: &str| {
        let [resource, name, level] = rule.split(' ').collect::<Vec<_>>()[..] else { panic!("invalid rule {rule}") };
        format!("{resource} \"{name}\" {{ policy = \"{level}\" }}\n")
    };
    rules.into_iter().chain(["key scratch write"]).map(in_hcl).collect()
}

/// A policy that permits everything but access control itself, and these permissions, of which it has the next lower level.
pub(super) fn policy_without<'a>(permissions: impl IntoIterator<Item = &'a str>) -> String {
    let lowered = permissions.into_iter().map(|rule| rule.replace(" read", " deny").replace(" write", " read"));
    let others =
        ["agent", "event", "key", "node", "query", "service", "session"].map(|it| format!("{it}_prefix  write"));
    let rules: Vec<String> = lowered.chain(others).collect();
    policy(rules.iter().map(String::as_str)) + "operator = \"write\"\nkeyring = \"write\"\n"
}
