//! Tests the permissions of every route: exactly those it needs suffice, and without any one of them it refuses or
//! filters.

use std::{collections::BTreeMap, net::Ipv4Addr, time::Duration};

use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::mpsc,
};
use usher_catalog::authz::{AclSettings, EntryPoint};
use usher_cluster::agent::{self, Agent};
use usher_http::{Control, Options, UiOptions, access::GrantedAccess};
use usher_model::permission::{Permission, Resource};

use super::{TestServer, agent_options, routing::ROUTER, serve_agent};

/// Secret of a token with all permissions.
pub(super) const KEY: &str = "5ec2e7a0-1111-4222-8333-444455556666";
/// Timeout of each step; no step should come near it.
const TIMEOUT: Duration = Duration::from_secs(30);

const RESOURCES: [&str; 10] =
    ["acl", "agent", "event", "key", "keyring", "node", "operator", "query", "service", "session"];

/// The permissions that a route needs.
#[derive(Clone, Copy)]
pub(super) enum ExpectedPermission {
    /// None; the token may even be unknown.
    Nothing,
    /// None, but the route works only before there is a first token.
    Once,
    /// Any known token.
    Known,
    /// Write permission for these resources. Without one of them the request is refused.
    All(&'static [&'static str]),
    /// Permission for these resources. Without one of them results are filtered.
    ToSee(&'static [&'static str]),
}
use ExpectedPermission::{All, Known, Nothing, Once, ToSee};

/// For each route: path suffix, body, and the permissions needed. Each request would succeed.
#[rustfmt::skip]
pub(super) const SAMPLES: &[(&str, &str, &str, ExpectedPermission)] = &[
    ("GET /v1/agent/self", "", "", All(&["agent"])),
    ("GET /v1/agent/version", "", "", Nothing),
    ("GET /v1/agent/host", "", "", All(&["operator"])),
    ("GET /v1/agent/metrics", "", "", All(&["agent"])),
    ("GET /v1/agent/metrics/stream", "", "", All(&["agent"])),
    ("GET /v1/agent/monitor", "", "", All(&["agent"])),
    ("GET /v1/agent/dns/explain", "?name=web.service.consul", "", All(&["agent"])),
    ("GET /v1/agent/dns/instances", "?name=web", "", All(&["agent"])),
    ("GET /v1/agent/dns/top", "", "", ToSee(&["service"])),
    ("GET /v1/agent/dns/secondaries", "", "", All(&["agent"])),
    ("GET /v1/agent/dns/history", "?name=web.service.consul", "", ToSee(&["service"])),
    ("GET /v1/agent/dns/tail", "", "", All(&["agent"])),
    ("GET /v1/agent/forwards", "", "", All(&["agent"])),
    ("GET /v1/agent/members", "", "", ToSee(&["node"])),
    ("PUT /v1/agent/join/", "127.0.0.1:1", "", All(&["agent"])),
    ("PUT /v1/agent/force-leave/", "nobody", "", All(&["operator"])),
    ("PUT /v1/acl/ticket", "", "{}", All(&["acl"])),
    ("GET /v1/acl/tickets", "", "", All(&["acl"])),
    ("GET /v1/operator/rotation", "", "", All(&["operator"])),
    ("PUT /v1/operator/rotation/gossip", "", "", All(&["keyring"])),
    ("PUT /v1/operator/rotation", "", "{}", All(&["acl"])),
    ("PUT /v1/operator/rotation/finish", "", "", All(&["acl"])),
    ("PUT /v1/operator/revoke/", "nobody", "", All(&["acl"])),
    ("GET /v1/internal/diagnosis-token", "", "", Nothing),
    ("GET /v1/operator/security", "", "", All(&["operator"])),
    ("PUT /v1/agent/leave", "", "", All(&["agent"])),
    ("PUT /v1/agent/reload", "", "", All(&["agent"])),
    ("GET /v1/agent/services", "", "", ToSee(&["service"])),
    ("GET /v1/agent/service/", "web", "", All(&["service"])),
    ("GET /v1/agent/definitions", "", "", ToSee(&["service"])),
    ("GET /v1/agent/readiness/", "web", "", All(&["service"])),
    ("GET /v1/agent/checks", "", "", ToSee(&["service"])),
    ("GET /v1/agent/health/service/id/", "web", "", All(&["service"])),
    ("GET /v1/agent/health/service/name/", "web", "", All(&["service"])),
    ("PUT /v1/agent/service/register", "", r#"{"Name":"web"}"#, All(&["service"])),
    ("PUT /v1/agent/service/deregister/", "web", "", All(&["service"])),
    ("PUT /v1/agent/service/maintenance/", "web?enable=false", "", All(&["service"])),
("PUT /v1/agent/service/drain/", "web?enable=false", "", All(&["service"])),
    ("PUT /v1/agent/service/renew/", "web", "", All(&["service"])),
    ("PUT /v1/agent/maintenance", "?enable=false", "", All(&["node"])),
    ("PUT /v1/agent/check/register", "", r#"{"Name":"x","TTL":"1h"}"#, All(&["node"])),
    ("PUT /v1/agent/check/deregister/", "ttl", "", All(&["service"])),
    ("PUT /v1/agent/check/pass/", "ttl", "", All(&["service"])),
    ("PUT /v1/agent/check/warn/", "ttl", "", All(&["service"])),
    ("PUT /v1/agent/check/fail/", "ttl", "", All(&["service"])),
    ("PUT /v1/agent/check/update/", "ttl", r#"{"Status":"passing"}"#, All(&["service"])),
    ("PUT /v1/agent/token/", "replication", r#"{"Token":"x"}"#, All(&["agent"])),
    ("PUT /v1/acl/bootstrap", "", "", Once),
    ("POST /v1/acl/login", "", r#"{"AuthMethod":"nobody"}"#, Nothing),
    ("POST /v1/acl/logout", "", "", Known),
    ("GET /v1/acl/replication", "", "", Nothing),
    ("GET /v1/acl/explain/", "self?permission=acl:read", "", Known),
    ("GET /v1/acl/refused", "", "", All(&["acl"])),
    ("GET /v1/acl/tokens", "", "", All(&["acl"])),
    ("PUT /v1/acl/token", "", "{}", All(&["acl"])),
    ("GET /v1/acl/token/self", "", "", Known),
    ("GET /v1/acl/token/", "00000000-0000-0000-0000-000000000002", "", All(&["acl"])),
    ("PUT /v1/acl/token/", "00000000-0000-0000-0000-000000000002", "{}", All(&["acl"])),
    ("DELETE /v1/acl/token/", "cccccccc-0001-4000-8000-000000000001", "", All(&["acl"])),
    ("GET /v1/acl/policies", "", "", All(&["acl"])),
    ("PUT /v1/acl/policy", "", r#"{"Name":"p"}"#, All(&["acl"])),
    ("GET /v1/acl/policy/", "name/p", "", All(&["acl"])),
    ("PUT /v1/acl/policy/", "cccccccc-0001-4000-8000-000000000001", r#"{"Name":"q"}"#, All(&["acl"])),
    ("DELETE /v1/acl/policy/", "cccccccc-0001-4000-8000-000000000001", "", All(&["acl"])),
    ("GET /v1/acl/roles", "", "", All(&["acl"])),
    ("PUT /v1/acl/role", "", r#"{"Name":"r"}"#, All(&["acl"])),
    ("GET /v1/acl/role/", "name/r", "", All(&["acl"])),
    ("PUT /v1/acl/role/", "cccccccc-0001-4000-8000-000000000001", r#"{"Name":"q"}"#, All(&["acl"])),
    ("DELETE /v1/acl/role/", "cccccccc-0001-4000-8000-000000000001", "", All(&["acl"])),
    ("GET /v1/acl/auth-methods", "", "", All(&["acl"])),
    ("PUT /v1/acl/auth-method", "", r#"{"Name":"m","Type":"jwt"}"#, All(&["acl"])),
    ("GET /v1/acl/auth-method/", "m", "", All(&["acl"])),
    ("PUT /v1/acl/auth-method/", "m", r#"{"Type":"jwt"}"#, All(&["acl"])),
    ("DELETE /v1/acl/auth-method/", "m", "", All(&["acl"])),
    ("GET /v1/acl/binding-rules", "", "", All(&["acl"])),
    ("PUT /v1/acl/binding-rule", "", "{}", All(&["acl"])),
    ("GET /v1/acl/binding-rule/", "cccccccc-0001-4000-8000-000000000001", "", All(&["acl"])),
    ("PUT /v1/acl/binding-rule/", "cccccccc-0001-4000-8000-000000000001", "{}", All(&["acl"])),
    ("DELETE /v1/acl/binding-rule/", "cccccccc-0001-4000-8000-000000000001", "", All(&["acl"])),
    ("GET /v1/acl/templated-policies", "", "", All(&["acl"])),
    ("GET /v1/acl/templated-policy/name/", "builtin/dns", "", All(&["acl"])),
    ("POST /v1/acl/templated-policy/preview/", "builtin/dns", "", All(&["acl"])),
    ("GET /v1/acl/", "list", "", Nothing),
    ("PUT /v1/acl/", "create", "", Nothing),
    ("POST /v1/acl/", "rules/translate", "", Nothing),
    ("DELETE /v1/acl/", "x", "", Nothing),
    ("GET /debug/pprof/", "cmdline", "", All(&["operator"])),
    ("GET /v1/catalog/datacenters", "", "", Nothing),
    ("GET /v1/catalog/nodes", "", "", ToSee(&["node"])),
    ("GET /v1/catalog/services", "", "", ToSee(&["service"])),
    ("GET /v1/catalog/service/", "web", "", ToSee(&["node", "service"])),
    ("GET /v1/catalog/node/", "n1", "", ToSee(&["node", "service"])),
    ("GET /v1/catalog/node-services/", "n1", "", ToSee(&["node", "service"])),
    ("GET /v1/catalog/history/", "web", "", ToSee(&["node", "service"])),
    ("GET /v1/catalog/dns/top", "", "", ToSee(&["node"])),
    ("GET /v1/catalog/dns/clients", "?name=web.service.consul", "", ToSee(&["node"])),
    ("GET /v1/catalog/fail-open", "", "", ToSee(&["service"])),
    ("PUT /v1/catalog/fail-open/", "web", r#"{"Below":50}"#, All(&["service"])),
    ("DELETE /v1/catalog/fail-open/", "web", "", All(&["service"])),
    ("GET /v1/catalog/traffic", "", "", ToSee(&["service"])),
    ("PUT /v1/catalog/traffic/", "web", r#"{"Addresses":1}"#, All(&["service"])),
    ("DELETE /v1/catalog/traffic/", "web", "", All(&["service"])),
    ("PUT /v1/catalog/register", "", r#"{"Node":"x","Address":"10.0.0.1"}"#, All(&["node"])),
    ("PUT /v1/catalog/deregister", "", r#"{"Node":"y"}"#, All(&["node"])),
    ("GET /v1/coordinate/nodes", "", "", ToSee(&["node"])),
    ("GET /v1/coordinate/node/", "n1", "", All(&["node"])),
    ("GET /v1/coordinate/datacenters", "", "", Nothing),
    ("PUT /v1/coordinate/update", "", r#"{"Node":"n1","Coord":{"Vec":[0,0,0,0,0,0,0,0],"Error":1.5,"Height":1e-5}}"#, All(&["node"])),
    ("GET /v1/health/node/", "n1", "", ToSee(&["node", "service"])),
    ("GET /v1/health/checks/", "web", "", ToSee(&["node", "service"])),
    ("GET /v1/health/state/", "any", "", ToSee(&["node", "service"])),
    ("GET /v1/health/service/", "web", "", ToSee(&["node", "service"])),
    ("GET /v1/health/connect/", "web", "", Known),
    ("GET /v1/health/ingress/", "web", "", Known),
    ("GET /v1/catalog/connect/", "web", "", Known),
    ("GET /v1/exported-services", "", "", Known),
    ("GET /v1/imported-services", "", "", Known),
    ("GET /v1/internal/ui/services", "", "", ToSee(&["node", "service"])),
    ("GET /v1/internal/ui/nodes", "", "", ToSee(&["node", "service"])),
    ("GET /v1/internal/ui/node/", "n1", "", ToSee(&["node", "service"])),
    ("GET /v1/internal/ui/followers/", "web", "", All(&["service"])),
    ("GET /v1/internal/ui/answering", "?service=web&node=n1&id=web", "", All(&["service"])),
    ("PUT /v1/internal/ui/order", "", r#"{"Node":"n1","ServiceID":"nobody","Do":"resume"}"#, All(&["node"])),
    ("GET /ui/", "dc1/services", "", ToSee(&["node", "service"])),
    ("GET /ui/live", "?path=/ui/dc1/services", "", Nothing),
    ("GET /ui/login", "", "", Nothing),
    ("POST /ui/login", "", "token=", Nothing),
    ("GET /ui/names", "", "", Known),
    ("GET /ui/agent", "", "", Nothing),
    ("GET /ui/events", "", "", ToSee(&["event"])),
    ("GET /ui/forwards", "", "", All(&["agent"])),
    ("GET /ui/assets/", "style.css", "", Nothing),
    ("GET /eureka/", "apps", "", ToSee(&["node", "service"])),
    ("POST /eureka/", "apps/WEB", r#"{"ipAddr":"10.0.0.1"}"#, All(&["service"])),
    ("PUT /eureka/", "apps/WEB/10.0.0.1", "", All(&["service"])),
    ("DELETE /eureka/", "apps/WEB/10.0.0.1", "", All(&["service"])),
    ("GET /v1/kv/", "a", "", All(&["key"])),
    ("PUT /v1/kv/", "a", "1", All(&["key"])),
    ("DELETE /v1/kv/", "b", "", All(&["key"])),
    ("PUT /v1/txn", "", "[]", Known),
    ("PUT /v1/session/create", "", "{}", All(&["session"])),
    ("PUT /v1/session/destroy/", "SESSION", "", All(&["session"])),
    ("PUT /v1/session/renew/", "SESSION", "", All(&["session"])),
    ("GET /v1/session/info/", "SESSION", "", ToSee(&["session"])),
    ("GET /v1/session/node/", "n1", "", ToSee(&["session"])),
    ("GET /v1/session/list", "", "", ToSee(&["session"])),
    ("PUT /v1/event/fire/", "go", "x", All(&["event"])),
    ("GET /v1/event/list", "", "", ToSee(&["event"])),
    ("GET /v1/snapshot", "", "", All(&["acl"])),
    ("PUT /v1/snapshot", "", "x", All(&["acl"])),
    ("GET /v1/query", "", "", ToSee(&["query"])),
    ("POST /v1/query", "", r#"{"Name":"another","Service":{"Service":"web"}}"#, All(&["query"])),
    ("GET /v1/query/", "QUERY", "", All(&["query"])),
    ("PUT /v1/query/", "QUERY", r#"{"Name":"q","Service":{"Service":"web"}}"#, All(&["query"])),
    ("DELETE /v1/query/", "QUERY", "", All(&["query"])),
    ("GET /v1/status/leader", "", "", Nothing),
    ("GET /v1/status/peers", "", "", Nothing),
    ("GET /v1/status/problems", "", "", ToSee(&["node", "service"])),
    ("GET /v1/status/instances", "", "", ToSee(&["node", "service"])),
    ("GET /v1/status/ready", "", "", Nothing),
    ("GET /v1/operator/raft/configuration", "", "", All(&["operator"])),
    ("DELETE /v1/operator/raft/peer", "?id=nobody", "", All(&["operator"])),
    ("GET /v1/operator/autopilot/configuration", "", "", All(&["operator"])),
    ("PUT /v1/operator/autopilot/configuration", "", "{}", All(&["operator"])),
    ("GET /v1/operator/autopilot/state", "", "", All(&["operator"])),
    ("POST /v1/operator/raft/accept-renamed", "", "", All(&["operator"])),
    ("POST /v1/operator/start-over", "", "", All(&["operator"])),
    ("POST /v1/operator/raft/transfer-leader", "", "", All(&["operator"])),
    ("GET /v1/operator/autopilot/health", "", "", All(&["operator"])),
    ("GET /v1/operator/usage", "", "", All(&["operator"])),
    ("GET /v1/operator/keyring", "", "", All(&["keyring"])),
    ("POST /v1/operator/keyring", "", "{}", All(&["keyring"])),
    ("PUT /v1/operator/keyring", "", "{}", All(&["keyring"])),
    ("DELETE /v1/operator/keyring", "", "{}", All(&["keyring"])),
];

/// The head of a response: some bodies never end.
pub(super) struct Head {
    pub(super) status: u16,
    /// 0 for a stream.
    pub(super) length: usize,
    is_filtered: bool,
}

pub(super) struct AclServer {
    pub(super) server: TestServer,
    port: u16,
    tokens: BTreeMap<String, String>,
}

impl AclServer {
    pub(super) async fn start() -> Self {
        let mut options = agent_options();
        (options.history, options.coordinate_period) = (true, Duration::from_millis(50));
        options.acl = agent::acl::Options {
            settings: AclSettings { enabled: true, allow_by_default: false, ..AclSettings::default() },
            initial_management: Some(KEY.into()),
            agent_tokens: usher_catalog::authz::AgentTokens { agent: KEY.into(), ..Default::default() },
            ..Default::default()
        };
        let agent = Agent::start(options).await.unwrap();
        let page = UiOptions { path: Some("/ui/".to_owned()), ..UiOptions::default() };
        let mut server = serve_agent(agent, Options { ui: page, ..Options::default() }, None).await;
        let mut commands = std::mem::replace(&mut server.control, mpsc::channel(1).1);
        tokio::spawn(async move {
            while let Some(command) = commands.recv().await {
                match command {
                    Control::Reload(done) => _ = done.send(Ok(Default::default())),
                    Control::Leave(done) => _ = done.send(()),
                }
            }
        });
        let port = server.port();
        let acl_server = Self { server, port, tokens: BTreeMap::new() };
        acl_server.until("/v1/health/node/n1", |value| value.as_array().is_some_and(|checks| !checks.is_empty())).await;
        acl_server
    }

    async fn until(&self, path: &str, done: impl Fn(&Value) -> bool) {
        let polling = async {
            loop {
                let response = self.server.ask("GET", &with(path, KEY), "").await;
                if response.status == 200 && done(&response.json()) {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, polling).await.unwrap();
    }

    pub(super) async fn as_management(&self, method: &str, path: &str, body: &Value) -> Value {
        let response = self.server.ask(method, &with(path, KEY), &body.to_string()).await;
        assert_eq!(response.status, 200, "{method} {path}: {}", response.body);
        if response.body.is_empty() { Value::Null } else { response.json() }
    }

    /// A token with write permission for these resources, whatever their names.
    pub(super) async fn token(&mut self, resources: &[&str]) -> String {
        let name = resources.join("-");
        if let Some(known) = self.tokens.get(&name) {
            return known.clone();
        }
        let rule = |resource: &&str| match *resource {
            "acl" | "keyring" | "operator" => format!("{resource} = \"write\"\n"),
            resource => format!("{resource}_prefix \"\" {{ policy = \"write\" }}\n"),
        };
        let rules: String = resources.iter().map(rule).collect();
        let policy =
            self.as_management("PUT", "/v1/acl/policy", &json!({"Name": format!("of-{name}"), "Rules": rules})).await;
        let token = self.as_management("PUT", "/v1/acl/token", &json!({"Policies": [{"ID": policy["ID"]}]})).await;
        let secret = token["SecretID"].as_str().unwrap().to_owned();
        self.tokens.insert(name, secret.clone());
        secret
    }

    pub(super) async fn head(&self, method: &str, path: &str, token: &str, body: &str) -> Head {
        let exchange = async {
            let mut stream = usher_platform::net::connect_tcp((Ipv4Addr::LOCALHOST, self.port).into()).await.unwrap();
            let (path, length) = (with(path, token), body.len());
            let request = format!("{method} {path} HTTP/1.1\r\nHost: x\r\nContent-Length: {length}\r\n\r\n{body}");
            stream.write_all(request.as_bytes()).await.unwrap();
            let mut head = Vec::new();
            while !head.windows(4).any(|end| end == b"\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap());
            }
            String::from_utf8(head).unwrap().to_ascii_lowercase()
        };
        let head =
            tokio::time::timeout(TIMEOUT, exchange).await.unwrap_or_else(|_| panic!("{method} {path} says nothing"));
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap();
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok()).unwrap_or(0);
        Head { status, length, is_filtered: head.contains("x-consul-results-filtered-by-acls: true") }
    }
}

fn with(path: &str, token: &str) -> String {
    format!("{path}{}token={token}", if path.contains('?') { '&' } else { '?' })
}

#[tokio::test]
async fn each_route_requires_exactly_its_permissions() {
    let mut acl_server = AclServer::start().await;
    let coordinate = json!({"Node": "n1", "Coord": {"Vec": [0, 0, 0, 0, 0, 0, 0, 0], "Error": 1.5, "Height": 1e-5}});
    acl_server.as_management("PUT", "/v1/coordinate/update", &coordinate).await;
    acl_server.until("/v1/coordinate/nodes", |value| value.as_array().is_some_and(|nodes| !nodes.is_empty())).await;
    let check = json!({"CheckID": "ttl", "TTL": "1h", "Status": "passing"});
    let mut wrong: Vec<String> = Vec::new();
    for (rule, _, _, needs) in SAMPLES {
        // Restores what earlier samples deleted.
        acl_server.as_management("PUT", "/v1/agent/service/register", &json!({"Name": "web", "Check": check})).await;
        acl_server.as_management("PUT", "/v1/catalog/fail-open/web", &json!({"Below": 50})).await;
        acl_server.as_management("PUT", "/v1/catalog/traffic/web", &json!({"Addresses": 1})).await;
        acl_server.as_management("PUT", "/v1/kv/a", &json!(1)).await;
        let session =
            acl_server.as_management("PUT", "/v1/session/create", &json!({})).await["ID"].as_str().unwrap().to_owned();
        let known = acl_server.as_management("GET", "/v1/query", &Value::Null).await;
        for query in known.as_array().unwrap() {
            acl_server
                .as_management("DELETE", &format!("/v1/query/{}", query["ID"].as_str().unwrap()), &Value::Null)
                .await;
        }
        let query = json!({"Name": "q", "Service": {"Service": "web"}});
        let query = acl_server.as_management("POST", "/v1/query", &query).await["ID"].as_str().unwrap().to_owned();
        acl_server.as_management("PUT", "/v1/event/fire/go", &json!("x")).await;

        let (method, pattern) = rule.split_once(' ').unwrap();
        let (_, more, body, _) = SAMPLES.iter().find(|(it, ..)| it == rule).unwrap();
        let path = format!("{pattern}{more}").replace("SESSION", &session).replace("QUERY", &query);
        let all_but = |without: &str| -> Vec<&str> {
            // `acl:write` gives access to all prepared queries.
            let also: &[&str] = match without {
                "query" => &["acl"],
                // The permission to begin a rotation includes reading its status.
                _ if path == "/v1/operator/rotation" && without == "operator" => &["acl", "keyring"],
                _ => &[],
            };
            RESOURCES.into_iter().filter(|resource| *resource != without && !also.contains(resource)).collect()
        };
        let unknown = acl_server.head(method, &path, "99999999-0001-4000-8000-000000000009", body).await;
        if (unknown.status == 403) == matches!(needs, Nothing) {
            wrong.push(format!("{rule} with a token nobody knows: {}", unknown.status));
        }
        let (resources, lists) = match needs {
            Nothing | Once | Known => (&[] as &[&str], false),
            All(resources) => (*resources, false),
            ToSee(resources) => (*resources, true),
        };
        for resource in resources {
            let other = acl_server.token(&all_but(resource)).await;
            let head = acl_server.head(method, &path, &other, body).await;
            let is_refused = if lists { head.is_filtered || head.status == 404 } else { head.status == 403 };
            if !is_refused {
                wrong.push(format!("{rule} with everything but {resource}: {}", head.status));
            }
        }
        let own = acl_server.token(resources).await;
        let head = acl_server.head(method, &path, &own, body).await;
        if head.status == 403 && !matches!(needs, Nothing | Once | Known) || head.is_filtered {
            wrong.push(format!("{rule} with {resources:?} alone: {}", head.status));
        }
    }
    assert_eq!(wrong, [""; 0]);
}

/// Every blocking query verifies its access after each wait, and in the state that it responds from.
#[tokio::test]
async fn a_granted_permission_is_verified_again() {
    let mut acl_server = AclServer::start().await;
    let secret = acl_server.token(&["key"]).await;
    let agent = acl_server.server.api.agent.clone();
    let authorizer = agent.resolve_token(&secret, EntryPoint::Http).await;
    let access = GrantedAccess::new(agent.clone(), authorizer, EntryPoint::Http);
    access.require(&Permission::read(Resource::Key, "a")).unwrap();
    let passes = async || [access.verify_in(&agent.catalog().state()).is_ok(), access.verify().await.is_ok()];
    assert_eq!(passes().await, [true; 2]);
    let policy = acl_server.as_management("GET", "/v1/acl/policy/name/of-key", &Value::Null).await;
    let path = format!("/v1/acl/policy/{}", policy["ID"].as_str().unwrap());
    acl_server.as_management("PUT", &path, &json!({"Name": "emptied", "Rules": ""})).await;
    assert_eq!(passes().await, [false; 2]);
}

#[tokio::test]
async fn deleting_an_unknown_object_is_an_error() {
    let acl_server = AclServer::start().await;
    let nobody = "99999999-0001-4000-8000-000000000009";
    for (path, expected) in [
        (format!("/v1/acl/token/{nobody}"), format!("There is no token {nobody:?}")),
        (format!("/v1/acl/policy/{nobody}"), format!("There is no policy {nobody:?}")),
        (format!("/v1/acl/role/{nobody}"), format!("There is no role {nobody:?}")),
        (format!("/v1/acl/binding-rule/{nobody}"), format!("There is no binding rule {nobody:?}")),
        ("/v1/acl/auth-method/corp".to_owned(), "There is no auth method \"corp\"".to_owned()),
    ] {
        let response = acl_server.server.ask("DELETE", &with(&path, KEY), "").await;
        assert_eq!((response.status, response.body), (404, format!("{expected}: ACL not found")));
    }
    let response = acl_server.server.ask("PUT", &with("/v1/agent/check/deregister/x", KEY), "").await;
    let expected = "Unknown check ID \"x\". Ensure that the check ID is passed, not the check name.";
    assert_eq!((response.status, response.body.as_str()), (404, expected));
}

#[tokio::test]
async fn a_policys_name_may_have_one_slash() {
    let acl_server = AclServer::start().await;
    for (name, is_taken) in
        [("team/web", true), ("a/b/c", false), ("a/", false), ("/a", false), ("builtin/mine", false)]
    {
        let response =
            acl_server.server.ask("PUT", &with("/v1/acl/policy", KEY), &json!({"Name": name}).to_string()).await;
        assert_eq!(response.status == 200, is_taken, "{name}: {}", response.body);
    }
    let response = acl_server.as_management("GET", "/v1/acl/policy/name/team/web", &Value::Null).await;
    assert_eq!(response["Name"], "team/web");
}

#[test]
fn every_route_has_its_sample() {
    let mut routes: Vec<String> = ROUTER.routes().map(|route| format!("{} {}", route.method, route.pattern)).collect();
    let mut samples: Vec<String> = SAMPLES.iter().map(|(rule, ..)| (*rule).to_owned()).collect();
    routes.sort();
    samples.sort();
    assert_eq!(routes, samples);
}
