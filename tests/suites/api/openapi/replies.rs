//! Sends every operation that has JSON to an agent. Every field of a reply must be described, and every field that is
//! described must occur in some reply.

use std::{
    fs,
    net::{TcpListener, TcpStream},
};

use base64::{
    Engine as _,
    prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD},
};
use rcgen::{KeyPair, PKCS_ED25519, PublicKeyData as _, SigningKey as _};
use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    cluster::TestCluster,
    poll::eventually,
    ports::free_port,
};

use super::{
    client::CheckingClient,
    document::{OpenApiDocument, SchemaFields, entries, json_schema},
};

/// Fields that only a broken or overloaded cluster returns.
const UNSEEN_FIELDS: [&str; 8] = [
    "AnsweredQuery.Dropped",
    "Keyring.Messages",
    "NameHistory.ChangesError",
    "SecurityDifference.Advice",
    "SecurityDifference.Problem",
    "SecurityDifference.Subject",
    "SecuritySettings.Problem",
    "SecuritySettings.SignedUntil",
];

#[test]
fn replies_have_the_fields_of_their_schemas() {
    let document = OpenApiDocument::read();
    let forwarded = format!("127.0.0.1:{}", free_port());
    let settings = json!({
        "acl": {"enabled": true, "default_policy": "deny", "enforce": false},
        "encrypt": BASE64_STANDARD.encode([1; 32]),
        "forward": {&forwarded: "db"},
        "dns_config": {"transfers": {"consul": ["127.0.0.1/32"]}, "notify": [format!("127.0.0.1:{}", free_port())]},
    });
    let agent = AgentBuilder::dev().flag("-node=n1").config(settings).start();
    let mut client = CheckingClient::new(&document, agent.http());
    use_tokens(&mut client);
    use_policies_and_roles(&mut client);
    use_logins(&mut client);
    use_services(&mut client, &agent);
    use_keys(&mut client);
    use_queries_and_transactions(&mut client);
    use_forward(&mut client, &forwarded);
    use_operator_routes(&mut client);
    use_reloads(&mut client);
    use_secured_server(&mut client);
    use_several_servers(&mut client);

    let mut described = SchemaFields::new();
    for operation in document.operations() {
        let name = format!("{} {}", operation.method, operation.path);
        let responses = entries(&operation.description["responses"]).filter_map(|(_, response)| json_schema(response));
        let responses: Vec<_> = responses.collect();
        let has_json = !responses.is_empty() || json_schema(&operation.description["requestBody"]).is_some();
        assert!(!has_json || client.operations.contains(&name), "{name} has a schema: send it in this test");
        responses.into_iter().for_each(|schema| document.add_fields(schema, &mut described));
    }
    assert_eq!(described.difference(&client.fields).collect::<Vec<_>>(), UNSEEN_FIELDS, "no reply has these fields");
}

fn use_tokens(client: &mut CheckingClient<'_>) {
    client.token = client.send("PUT /v1/acl/bootstrap", &Value::Null)["SecretID"].as_str().map(str::to_owned);
    client.send("PUT /v1/acl/role", &json!({"Name": "reader"}));
    let links = json!({
        "Roles": [{"Name": "reader"}], "ServiceIdentities": [{"ServiceName": "web"}], "ExpirationTTL": "1h",
        "NodeIdentities": [{"NodeName": "n1", "Datacenter": "dc1"}], "TemplatedPolicies": [{"TemplateName": "builtin/dns"}],
    });
    let created = client.send("PUT /v1/acl/token", &links);
    let token = format!("/v1/acl/token/{}", created["AccessorID"].as_str().unwrap());
    client.send(&format!("PUT {token}/clone"), &json!({}));
    client.send(&format!("PUT {token}"), &json!({"Description": "changed"}));
    client.send("PUT /v1/agent/token/default", &json!({"Token": ""}));
    client.send_all(&format!(
        "GET /v1/acl/token/self
         GET {token}?expanded
         GET /v1/acl/tokens
         GET /v1/acl/explain/self?permission=service:write&name=web
         GET /v1/acl/templated-policies
         GET /v1/acl/templated-policy/name/builtin%2Fservice
         GET /v1/acl/replication
         DELETE {token}"
    ));
    client.send("POST /v1/acl/templated-policy/preview/builtin%2Fservice", &json!({"Name": "web"}));
    client.http.put("/v1/kv/without-a-token", &Value::Null).unwrap();
    client.wait_for("GET /v1/acl/refused", "/0");
}

/// Creates an entry of access control, then updates, reads and lists it. Returns its path.
fn create_entry(client: &mut CheckingClient<'_>, kind: &str, list: &str, entry: &Value) -> String {
    let created = client.send(&format!("PUT /v1/acl/{kind}"), entry);
    let path = format!("/v1/acl/{kind}/{}", created["ID"].as_str().or(created["Name"].as_str()).unwrap());
    client.send(&format!("PUT {path}"), entry);
    client.send_all(&format!("GET {path}\nGET /v1/acl/{list}"));
    path
}

fn use_policies_and_roles(client: &mut CheckingClient<'_>) {
    let policy = json!({"Name": "web", "Rules": "operator = \"read\"", "Description": "d", "Datacenters": ["dc1"]});
    let policy = create_entry(client, "policy", "policies", &policy);
    let template =
        json!({"TemplateName": "builtin/service", "TemplateVariables": {"Name": "web"}, "Datacenters": ["dc1"]});
    let role = json!({
        "Name": "web", "Policies": [{"Name": "web"}], "ServiceIdentities": [{"ServiceName": "web", "Datacenters": ["dc1"]}],
        "NodeIdentities": [{"NodeName": "n1", "Datacenter": "dc1"}], "TemplatedPolicies": [template],
    });
    let role = create_entry(client, "role", "roles", &role);
    client.send_all(&format!("GET /v1/acl/policy/name/web\nGET /v1/acl/role/name/web\nDELETE {role}\nDELETE {policy}"));
}

fn use_logins(client: &mut CheckingClient<'_>) {
    let key = KeyPair::generate_for(&PKCS_ED25519).unwrap();
    let public = BASE64_STANDARD.encode(key.subject_public_key_info());
    let pem = format!("-----BEGIN PUBLIC KEY-----\n{public}\n-----END PUBLIC KEY-----\n");
    let method = json!({
        "Name": "ci", "Type": "jwt", "DisplayName": "CI", "MaxTokenTTL": "1h", "TokenLocality": "global",
        "Config": {"JWTValidationPubKeys": [pem], "JWTSupportedAlgs": ["EdDSA"]},
    });
    let method = create_entry(client, "auth-method", "auth-methods", &method);
    let rule = json!({
        "AuthMethod": "ci", "BindType": "templated-policy", "BindName": "builtin/service", "BindVars": {"Name": "web"},
    });
    let rule = create_entry(client, "binding-rule", "binding-rules", &rule);
    let parts = [json!({"alg": "EdDSA"}), json!({"sub": "pipeline", "nbf": 1, "exp": 1_u64 << 33})];
    let message = parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let bearer = format!("{message}.{}", BASE64_URL_SAFE_NO_PAD.encode(key.sign(message.as_bytes()).unwrap()));
    let management = client.token.take();
    let login = json!({"AuthMethod": "ci", "BearerToken": bearer, "Meta": {"job": "7"}});
    client.token = client.send("POST /v1/acl/login", &login)["SecretID"].as_str().map(str::to_owned);
    client.send_all("POST /v1/acl/logout");
    client.token = management;
    client.send_all(&format!("DELETE {rule}\nDELETE {method}"));
}

fn use_services(client: &mut CheckingClient<'_>, agent: &TestAgent) {
    let complete = json!({
        "Name": "web", "ID": "web1", "Address": "127.0.0.1", "Tags": ["a"], "Meta": {"a": "b"}, "Priority": 2,
        "Ports": [{"Name": "http", "Port": 80, "Default": true}], "Locality": {"Region": "r", "Zone": "z"},
        "PrivateMeta": ["password"],
        "Draining": true, "SocketPath": "/run/web", "Weights": {"Passing": 2, "Warning": 1}, "Lease": "1h",
    });
    client.send("PUT /v1/agent/service/register?replace-existing-checks", &complete);
    client.send("PUT /v1/agent/service/register", &json!({"Name": "web", "Port": 81, "Check": {"TTL": "1h"}}));
    client.send("PUT /v1/agent/service/register", &json!({"Name": "down", "Port": 82, "Check": {"TTL": "1h"}}));
    client.send("PUT /v1/agent/check/register", &json!({"Name": "disk", "TTL": "1h", "Status": "passing"}));
    client.send("PUT /v1/agent/check/update/disk", &json!({"Status": "warning", "Output": "90 %"}));
    let external = json!({"Node": "far", "Address": "192.0.2.1", "Service": {"Service": "web", "Port": 80}});
    client.send("PUT /v1/catalog/register", &external);
    client.send("PUT /v1/catalog/fail-open/web", &json!({"Below": 50, "For": "1h"}));
    let traffic = json!({"Shares": [{"Tag": "a", "Percent": 10}], "Addresses": 1, "For": "1h"});
    client.send("PUT /v1/catalog/traffic/web", &traffic);
    for name in ["web", "wbe", "wbe", "down"] {
        agent.dns(&format!("{name}.service.consul A"));
    }
    client.read_stream("/v1/agent/dns/tail", || drop(agent.dns("web.service.consul A")));
    client.wait_for("GET /v1/catalog/history/web", "/Changes/0");
    client.wait_for("GET /v1/agent/dns/top?limit=5", "/Missing/0/Nearest");
    client.wait_for("GET /v1/agent/dns/history?name=web.service.consul", "/Askers/0");
    client.wait_for("GET /v1/status/problems", "/Problems/0");
    client.send_all(
        "GET /v1/status/ready?current
         GET /v1/status/instances?service=web
         GET /v1/catalog/dns/top
         GET /v1/catalog/dns/clients?service=web
         GET /v1/agent/services
         GET /v1/agent/service/web1
         GET /v1/agent/service/none
         GET /v1/agent/checks
         GET /v1/agent/health/service/id/web1
         GET /v1/agent/health/service/name/web
         GET /v1/agent/health/service/id/web1?format=text
         GET /v1/agent/health/service/name/web?format=text
         GET /v1/agent/health/service/name/none
         GET /v1/health/service/web?cached&ns=default
         GET /v1/health/service/web
         GET /v1/health/service/web?passing&tag=a&near=_agent&stale
         GET /v1/health/checks/web
         GET /v1/health/node/n1
         GET /v1/health/state/any
         GET /v1/catalog/services
         GET /v1/catalog/service/web
         GET /v1/catalog/nodes
         GET /v1/catalog/node/n1
         GET /v1/catalog/node/none
         GET /v1/catalog/node-services/far
         GET /v1/catalog/node-services/none
         GET /v1/catalog/datacenters
         GET /v1/catalog/fail-open
         DELETE /v1/catalog/fail-open/web
         GET /v1/catalog/traffic
         GET /v1/agent/dns/instances?name=web
         GET /v1/status/instances?service=web
         DELETE /v1/catalog/traffic/web
         GET /v1/agent/dns/explain?name=web.service.consul&type=SRV
         GET /v1/agent/dns/explain?name=down.service.consul
         GET /v1/agent/dns/instances?name=web
         GET /v1/agent/dns/instances?name=down
         GET /v1/agent/definitions
         GET /v1/agent/readiness/web
         GET /v1/status/instances?detailed
         GET /v1/agent/members
         GET /v1/agent/version
         GET /v1/status/leader
         GET /v1/status/peers
         GET /v1/operator/raft/configuration
         PUT /v1/agent/service/renew/web1
         PUT /v1/agent/service/renew/web
         PUT /v1/agent/service/renew/none
         PUT /v1/agent/check/pass/service:web?note=fine
         PUT /v1/agent/service/maintenance/web?enable=true&reason=test
         GET /v1/agent/health/service/id/web
         GET /v1/health/service/web
         PUT /v1/agent/service/drain/web?enable=true
         PUT /v1/agent/service/deregister/web
         PUT /v1/agent/service/renew/web",
    );
    client.send("PUT /v1/catalog/deregister", &json!({"Node": "far"}));
}

fn use_keys(client: &mut CheckingClient<'_>) {
    let created = client.send("PUT /v1/session/create", &json!({"Name": "test", "TTL": "1h", "Behavior": "release"}));
    let session = created["ID"].as_str().unwrap();
    client.send(&format!("PUT /v1/kv/locked?acquire={session}&flags=1"), &json!("value"));
    client.send("PUT /v1/event/fire/deploy", &json!("payload"));
    client.send_all(&format!(
        "PUT /v1/kv/empty?cas=0
         GET /v1/kv/?recurse
         GET /v1/kv/?keys&separator=/
         GET /v1/kv/none
         GET /v1/kv/locked?raw=true&max_stale=1s
         GET /v1/snapshot
         DELETE /v1/kv/empty
         GET /v1/event/list
         GET /v1/session/list
         GET /v1/session/node/n1
         GET /v1/session/info/{session}
         PUT /v1/session/renew/{session}
         PUT /v1/session/destroy/{session}
         PUT /v1/session/renew/{session}"
    ));
}

fn use_queries_and_transactions(client: &mut CheckingClient<'_>) {
    let operations = json!([
        {"KV": {"Verb": "set", "Key": "a", "Value": "eA==", "Flags": 1}},
        {"Node": {"Verb": "set", "Node": {"Node": "far", "Address": "192.0.2.1"}}},
        {"Service": {"Verb": "set", "Node": "far", "Service": {"ID": "api", "Service": "api", "Port": 80}}},
        {"Check": {"Verb": "set", "Check": {"Node": "far", "CheckID": "c", "Name": "c", "Status": "passing"}}},
    ]);
    client.send("PUT /v1/txn", &operations);
    client.send("PUT /v1/txn", &json!([{"KV": {"Verb": "get", "Key": "none"}}]));
    let failover = json!({"NearestN": 1, "Targets": [{"Datacenter": "dc2"}]});
    let query =
        json!({"Name": "near", "Service": {"Service": "api", "Limit": 2, "Failover": failover}, "DNS": {"TTL": "1s"}});
    let path = format!("/v1/query/{}", client.send("POST /v1/query", &query)["ID"].as_str().unwrap());
    client.send(&format!("PUT {path}"), &query);
    client.send_all(&format!("GET /v1/query\nGET {path}\nGET {path}/execute\nGET {path}/explain"));
}

fn use_forward(client: &mut CheckingClient<'_>, forwarded: &str) {
    let instance = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = instance.local_addr().unwrap().port();
    client.send("PUT /v1/agent/service/register", &json!({"Name": "db", "Address": "127.0.0.1", "Port": port}));
    client.wait_for("GET /v1/agent/forwards", "/0/Instances/0");
    let _connection = TcpStream::connect(forwarded).unwrap();
    client.wait_for("GET /v1/agent/forwards", "/0/Clients/0");
}

fn use_operator_routes(client: &mut CheckingClient<'_>) {
    let coordinate = json!({"Vec": vec![0; 8], "Error": 1, "Adjustment": 0, "Height": 0.001});
    client.send("PUT /v1/coordinate/update", &json!({"Node": "far", "Coord": coordinate}));
    client.wait_for("GET /v1/coordinate/nodes", "/0");
    client.wait_for("GET /v1/agent/dns/secondaries", "/0");
    client.wait_for("GET /v1/agent/metrics", "/Samples/0");
    client.send_all("GET /v1/agent/metrics?format=prometheus");
    client.read_stream("/v1/agent/metrics/stream", || ());
    client.send("PUT /v1/operator/autopilot/configuration", &json!({"MinQuorum": 1}));
    for (method, key) in [("POST", 2), ("PUT", 2), ("DELETE", 1)] {
        client.send(&format!("{method} /v1/operator/keyring"), &json!({"Key": BASE64_STANDARD.encode([key; 32])}));
    }
    client.wait_for("GET /v1/operator/autopilot/health", "/Servers/0");
    client.send_all(
        "GET /v1/agent/self
         GET /v1/agent/host
         GET /v1/coordinate/node/far
         GET /v1/coordinate/datacenters
         GET /v1/operator/autopilot/configuration
         GET /v1/operator/autopilot/state
         GET /v1/operator/usage
         GET /v1/operator/keyring
         GET /v1/health/connect/web
         GET /v1/health/ingress/web
         GET /v1/catalog/connect/web
         GET /v1/exported-services
         GET /v1/imported-services
         PUT /v1/agent/reload?changes",
    );
}

fn use_reloads(client: &mut CheckingClient<'_>) {
    const ROOT: &str = "11111111-1111-1111-1111-111111111111";
    let directory = tempfile::tempdir().unwrap();
    let acl =
        json!({"enabled": true, "default_policy": "deny", "tokens": {"initial_management": ROOT, "default": ROOT}});
    let builder = AgentBuilder::dev().config(json!({"acl": acl}));
    let agent = builder.flag(&format!("-config-dir={}", directory.path().display())).start();
    (client.http, client.token) = (agent.http(), None);
    for token in ["anonymous", ROOT] {
        let service = json!({"name": "web", "token": token, "check": {"tcp": "127.0.0.1:1", "interval": "1h"}});
        fs::write(directory.path().join("web.json"), json!({"service": service}).to_string()).unwrap();
        client.send("PUT /v1/agent/reload?changes", &Value::Null);
    }
    client.send("GET /v1/agent/definitions", &Value::Null);
}

fn use_secured_server(client: &mut CheckingClient<'_>) {
    let directory = tempfile::tempdir().unwrap();
    let agent = AgentBuilder::server(directory.path()).config(json!({"secure": true, "ports": {"https": -1}})).spawn();
    client.http = agent.http();
    client.token = Some(eventually("the first token", || {
        let token = fs::read_to_string(directory.path().join("secure/token")).map_err(|error| error.to_string())?;
        match agent.http().get(&format!("/v1/acl/token/self?token={token}")) {
            Ok(response) if response.status == 200 => Ok(token),
            other => Err(format!("{other:?}")),
        }
    }));
    client.send("PUT /v1/acl/ticket", &json!({"Node": "new", "Services": ["web"], "ExpirationTTL": "1h"}));
    client.send_all("GET /v1/acl/tickets\nGET /v1/operator/security\nPUT /v1/operator/revoke/new");
    client.send("PUT /v1/operator/rotation", &json!({"Grace": "1h"}));
    eventually("the rotation can finish", || match client.send("GET /v1/operator/rotation", &Value::Null) {
        status if status["Phase"] == "ready" => Ok(()),
        status => Err(status),
    });
    client.send_all("PUT /v1/operator/rotation/finish");
}

fn use_several_servers(client: &mut CheckingClient<'_>) {
    let mut cluster = TestCluster::loopback().servers(3);
    cluster.wait_until_formed();
    client.http = cluster["s1"].http();
    client.token = None;
    client.send_all("POST /v1/operator/start-over\nPOST /v1/operator/raft/transfer-leader");
    ["s2", "s3"].into_iter().for_each(|server| cluster[server].kill());
    cluster["s2"].change_settings(json!({"node_name": "renamed"}));
    cluster["s2"].start();
    eventually("the new name is not accepted", || {
        let status = cluster["s2"].cli(&["status"]).out();
        status.contains("accept-renamed").ok_or(status)
    });
    eventually("no leader", || (cluster["s1"].json("/v1/status/leader") == "").ok_or(()));
    client.send_all("POST /v1/operator/raft/accept-renamed");
}
