//! The operations on the catalog, each with its permissions and with every way that leads to it.

use serde_json::{Value, json};

use super::{
    access_path::{AccessPath, dns_update, eureka, query_executions, route, transaction},
    fixture::DataFixture,
};

pub(super) struct GuardedOperation {
    /// `RESOURCE NAME LEVEL`. Together they suffice, and no other permission replaces one of them, unless
    /// it follows after `or`.
    pub(super) needs: &'static [&'static str],
    pub(super) fixture: DataFixture,
    pub(super) evidence: SuccessEvidence,
    pub(super) ways: Vec<AccessPath>,
}

/// How an operation shows that it was permitted.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum SuccessEvidence {
    /// The response has this text.
    Shows(&'static str),
    ChangesData,
    Succeeds,
}
use SuccessEvidence::{ChangesData, Shows, Succeeds};

pub(super) fn operations() -> Vec<GuardedOperation> {
    [keys(), sessions(), catalog(), eureka_instances(), dns_records(), prepared_queries()]
        .into_iter()
        .flatten()
        .collect()
}

fn keys() -> Vec<GuardedOperation> {
    let row = |needs, evidence, ways| GuardedOperation { needs, fixture: DataFixture::Key, evidence, ways };
    let on = |key, verb| {
        transaction("KV", verb, json!({"Key": key, "Value": "bmV3", "Index": "$INDEX", "Session": "$SESSION"}))
    };
    let key = |verb| on("dir/k", verb);
    vec![
        row(
            &["key dir/k read"],
            Shows("\"Key\":\"dir/k\""),
            vec![
                route("GET /v1/kv/dir/k", Value::Null),
                route("GET /v1/kv/dir/?recurse", Value::Null),
                key("Get"),
                key("GetOrEmpty"),
                on("dir/", "GetTree"),
            ],
        ),
        row(&["key dir/k read"], Shows("classified"), vec![route("GET /v1/kv/dir/k?raw", Value::Null)]),
        row(&["key dir/k read"], Shows("dir/k"), vec![route("GET /v1/kv/dir/?keys", Value::Null)]),
        row(&["key dir/k read"], Succeeds, vec![key("CheckIndex"), key("CheckSession")]),
        row(&["key absent read"], Succeeds, vec![on("absent", "CheckNotExists")]),
        row(
            &["key dir/k write"],
            ChangesData,
            vec![
                route("PUT /v1/kv/dir/k", json!("new")),
                route("PUT /v1/kv/dir/k?cas=$INDEX", json!("new")),
                route("PUT /v1/kv/dir/k?acquire=$SESSION", json!("new")),
                route("PUT /v1/kv/dir/k?release=$SESSION", json!("new")),
                route("DELETE /v1/kv/dir/k", Value::Null),
                route("DELETE /v1/kv/dir/k?cas=$INDEX", Value::Null),
                key("Set"),
                key("Cas"),
                key("Lock"),
                key("Unlock"),
                key("Delete"),
                key("DeleteCas"),
            ],
        ),
        row(
            &["key_prefix dir/ write", "key dir/k write"],
            ChangesData,
            vec![route("DELETE /v1/kv/dir/?recurse", Value::Null), on("dir/", "DeleteTree")],
        ),
    ]
}

fn sessions() -> Vec<GuardedOperation> {
    let row = |needs, evidence, ways| GuardedOperation { needs, fixture: DataFixture::Session, evidence, ways };
    vec![
        row(
            &["session holder read"],
            Shows("classified"),
            reads(&["session/info/$SESSION", "session/node/holder", "session/list"]),
        ),
        row(&["session holder write"], Succeeds, vec![route("PUT /v1/session/renew/$SESSION", Value::Null)]),
        row(
            &["session holder write"],
            ChangesData,
            vec![
                route("PUT /v1/session/create", json!({"Node": "holder", "Checks": []})),
                route("PUT /v1/session/destroy/$SESSION", Value::Null),
            ],
        ),
    ]
}

fn catalog() -> Vec<GuardedOperation> {
    let row = |needs, evidence, ways| GuardedOperation { needs, fixture: DataFixture::Node, evidence, ways };
    let node = |verb| {
        transaction("Node", verb, json!({"Node": {"Node": "box", "Address": "10.0.0.2", "ModifyIndex": "$INDEX"}}))
    };
    let service = |name: &str, verb| {
        let service = json!({"ID": "web1", "Service": name, "ModifyIndex": "$INDEX"});
        transaction("Service", verb, json!({"Node": "box", "Service": service}))
    };
    let check = |id: &str, service: &str, verb| {
        let check = json!({"Node": "box", "CheckID": id, "ServiceID": service, "ModifyIndex": "$INDEX"});
        transaction("Check", verb, json!({"Check": check}))
    };
    let register = |kind: &str, item: Value| {
        route("PUT /v1/catalog/register", json!({"Node": "box", "SkipNodeUpdate": true, kind: item}))
    };
    let deregister = |kind: &str, id: &str| route("PUT /v1/catalog/deregister", json!({"Node": "box", kind: id}));
    let writes = ["Set", "Cas", "Delete", "DeleteCas"];
    vec![
        row(&["node box read"], Shows("10.42.42.42"), reads(&["catalog/nodes", "catalog/node/box"])),
        row(&["node box read"], Shows("10.42.42.42"), vec![node("Get")]),
        row(
            &["node box read"],
            Shows("disk-notes"),
            vec![route("GET /v1/health/node/box", Value::Null), check("disk", "", "Get")],
        ),
        row(
            &["node box read", "service web read"],
            Shows("classified"),
            reads(&["catalog/service/web", "catalog/node/box", "health/service/web", "health/checks/web"]),
        ),
        // As in Consul, a transaction returns an instance without its node.
        row(&["service web read"], Shows("classified"), vec![service("web", "Get"), check("alive", "web1", "Get")]),
        row(
            &["node box write"],
            ChangesData,
            vec![
                route("PUT /v1/catalog/register", json!({"Node": "box", "Address": "10.0.0.2"})),
                route("PUT /v1/catalog/deregister", json!({"Node": "box"})),
                register("Check", json!({"CheckID": "disk"})),
                deregister("CheckID", "disk"),
            ],
        ),
        row(&["node box write"], ChangesData, writes.map(node).into()),
        row(&["node box write"], ChangesData, writes.map(|verb| check("disk", "", verb)).into()),
        row(
            &["service web write"],
            ChangesData,
            vec![
                register("Service", json!({"ID": "web2", "Service": "web"})),
                register("Check", json!({"CheckID": "new", "ServiceID": "web1"})),
            ],
        ),
        row(&["service web write"], ChangesData, writes.map(|verb| service("web", verb)).into()),
        row(&["service web write"], ChangesData, writes.map(|verb| check("alive", "web1", verb)).into()),
        row(
            &["service web write or node box write"],
            ChangesData,
            vec![deregister("ServiceID", "web1"), deregister("CheckID", "alive")],
        ),
        // Taking over an id needs the permissions of both owners.
        row(
            &["service web write", "service db write"],
            ChangesData,
            vec![
                register("Service", json!({"ID": "web1", "Service": "db"})),
                service("db", "Set"),
                service("db", "Delete"),
            ],
        ),
        row(
            &["service web write", "node box write"],
            ChangesData,
            vec![
                register("Check", json!({"CheckID": "disk", "ServiceID": "web1"})),
                check("disk", "web1", "Set"),
                check("alive", "", "Set"),
            ],
        ),
    ]
}

fn eureka_instances() -> Vec<GuardedOperation> {
    let row = |needs, evidence, ways| GuardedOperation { needs, fixture: DataFixture::Eureka, evidence, ways };
    vec![
        row(
            &["service shop read", "node_prefix _eureka read"],
            Shows("classified"),
            vec![
                eureka("Apps", "GET /eureka/apps", Value::Null),
                eureka("Delta", "GET /eureka/apps/delta", Value::Null),
                eureka("App", "GET /eureka/apps/SHOP", Value::Null),
                eureka("Instance", "GET /eureka/apps/SHOP/i1", Value::Null),
                eureka("InstanceOfAnyApp", "GET /eureka/instances/i1", Value::Null),
                eureka("Vip", "GET /eureka/vips/shop", Value::Null),
            ],
        ),
        row(&["service shop write"], Succeeds, vec![eureka("Instance", "PUT /eureka/apps/SHOP/i1", Value::Null)]),
        row(
            &["service shop write"],
            ChangesData,
            vec![
                eureka("App", "POST /eureka/apps/SHOP", json!({"instanceId": "i1", "ipAddr": "10.0.0.2"})),
                eureka("Status", "PUT /eureka/apps/SHOP/i1/status?value=DOWN", Value::Null),
                eureka("Status", "DELETE /eureka/apps/SHOP/i1/status", Value::Null),
                eureka("Metadata", "PUT /eureka/apps/SHOP/i1/metadata?note=new", Value::Null),
                eureka("Instance", "DELETE /eureka/apps/SHOP/i1", Value::Null),
            ],
        ),
    ]
}

fn dns_records() -> Vec<GuardedOperation> {
    let row = |needs, changes: &[&'static str], record| GuardedOperation {
        needs,
        fixture: DataFixture::DnsRecord(record),
        evidence: ChangesData,
        ways: changes.iter().map(|change| dns_update(change, record)).collect(),
    };
    let all = ["Add", "Remove", "Clear"];
    vec![
        row(&["service mail write"], &["Add"], "mail.service A"),
        row(&["service mail write or node_prefix _dns write"], &["Remove", "Clear"], "mail.service A"),
        row(&["node pc write"], &all, "pc.node A"),
        row(&["service mail write"], &["Add"], "_acme-challenge.mail.service TXT"),
        row(&["node pc write"], &["Add"], "_acme-challenge.pc.node TXT"),
        row(&["query q write"], &["Add"], "_acme-challenge.q.query TXT"),
        row(&["service mail write or node _dns-txt write"], &all, "mail.service TXT"),
        row(&["node _dns-txt write"], &all, "other TXT"),
    ]
}

fn prepared_queries() -> Vec<GuardedOperation> {
    let row = |needs, evidence, ways| GuardedOperation { needs, fixture: DataFixture::Query, evidence, ways };
    let named = |name: &str| json!({"Name": name, "Service": {"Service": "db"}});
    vec![
        row(&["query q read"], Shows("\"web\""), reads(&["query", "query/$QUERY", "query/q/explain"])),
        row(
            &["node box read", "service web read"],
            Shows("classified"),
            reads(&["query/q/execute", "query/$QUERY/execute"]),
        ),
        row(&["node box read", "service web read"], Shows("box"), query_executions()),
        row(&["query new write"], ChangesData, vec![route("POST /v1/query", named("new"))]),
        row(
            &["query q write"],
            ChangesData,
            vec![route("PUT /v1/query/$QUERY", named("q")), route("DELETE /v1/query/$QUERY", Value::Null)],
        ),
        row(&["query q write", "query new write"], ChangesData, vec![route("PUT /v1/query/$QUERY", named("new"))]),
    ]
}

fn reads(paths: &[&str]) -> Vec<AccessPath> {
    paths.iter().map(|path| route(&format!("GET /v1/{path}"), Value::Null)).collect()
}
