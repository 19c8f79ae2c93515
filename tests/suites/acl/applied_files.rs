//! `usher apply` in secured clusters.

use std::fs;

use serde_json::{Value, json};
use usher_tests::{code_blocks::of_section, command::Finished, http::Request};

use super::jwt_issuers::IssuerKey;
use crate::{
    cli::apply::{expect, write},
    security::closed_cluster::ClosedCluster,
};

fn apply_as(cluster: &ClosedCluster, token: &str, words: &[&str]) -> Finished {
    cluster.server.cli(&[&["apply", &format!("-token={token}")], words].concat())
}

fn apply(cluster: &ClosedCluster, words: &[&str]) -> Finished {
    apply_as(cluster, &cluster.token(), words)
}

fn send(cluster: &ClosedCluster, method: &str, path: &str, body: &Value) -> Value {
    let target = format!("{path}?token={}", cluster.token());
    let response = cluster.server.http().send(&Request::new(method, &target).body(body.to_string())).unwrap();
    assert_eq!(response.status, 200, "{path}: {}", response.text());
    response.json()
}

/// The example of the manual, with a key in place of its issuer.
fn example(key: &IssuerKey) -> String {
    let [example] = of_section("apply.md", "Files").try_into().unwrap();
    let keys = format!("jwt_validation_pub_keys = [{:?}], jwt_supported_algs = [\"EdDSA\"]", key.pair.public_key_pem());
    let example = example.replace("oidc_discovery_url = \"https://id.example.com\"", &keys);
    example.replace("bound_audiences", "# ").replace("== web", "== shop")
}

fn log_in(cluster: &ClosedCluster, key: &IssuerKey) -> Value {
    send(cluster, "POST", "/v1/acl/login", &json!({"AuthMethod": "ci", "BearerToken": key.sign("issuer")}))
}

fn without_ids(value: Value) -> Value {
    let is_kept =
        |(name, _): &(String, Value)| !["ID", "CreateIndex", "ModifyIndex", "Hash", "Token"].contains(&&**name);
    match value {
        Value::Object(all) => all.into_iter().filter(is_kept).map(|(name, it)| (name, without_ids(it))).collect(),
        Value::Array(items) => {
            let mut items: Vec<_> = items.into_iter().map(without_ids).collect();
            items.sort_by_cached_key(Value::to_string);
            items.into()
        }
        other => other,
    }
}

#[test]
fn an_export_makes_an_empty_cluster_answer_the_same() {
    let (first, second, key) = (ClosedCluster::start(), ClosedCluster::start(), IssuerKey::new("only"));
    write(&first.server, "files/example.hcl", example(&key));
    expect(&apply(&first, &["files"]), 0, &["8 created"]);
    let rules = "key \"${a\\\"}\" { policy = \"read\" }\r\n# EOF\n";
    send(&first, "PUT", "/v1/acl/policy", &json!({"Name": "odd", "Description": "é \"${", "Rules": rules}));
    send(
        &first,
        "PUT",
        "/v1/acl/policy",
        &json!({"Name": "short", "Rules": "operator = \"read\"", "Datacenters": ["dc1"]}),
    );
    let role = json!({
        "Name": "all",
        "Policies": [{"Name": "short"}, {"Name": "global-management"}],
        "ServiceIdentities": [{"ServiceName": "b", "Datacenters": ["dc1"]}, {"ServiceName": "a"}],
        "NodeIdentities": [{"NodeName": "n", "Datacenter": "dc1"}],
        "TemplatedPolicies": [{"TemplateName": "builtin/service", "TemplateVariables": {"Name": "c"}}],
    });
    send(&first, "PUT", "/v1/acl/role", &role);
    for description in ["", "", "web pipeline"] {
        let rule = json!({"Description": description, "AuthMethod": "ci", "BindType": "service", "BindName": "${value.project}"});
        send(&first, "PUT", "/v1/acl/binding-rule", &rule);
    }
    let query =
        json!({"Name": "db", "Token": first.token(), "Service": {"Service": "db", "Tags": ["!old"], "Limit": 2}});
    send(&first, "POST", "/v1/query", &query);
    let service =
        json!({"Service": "db", "Port": 1, "Weights": {"Passing": 1, "Warning": 0}, "Locality": {"Zone": "a"}});
    let node = json!({"Node": "Rack", "Address": "10.0.5.2", "NodeMeta": {"a": "b"}, "Service": service});
    send(&first, "PUT", "/v1/catalog/register", &node);

    let exported = first.directory.path().join("exported");
    let directory = exported.to_str().unwrap();
    expect(&apply(&first, &["-export", directory]), 0, &["Wrote 3 objects", "Wrote 4 objects"]);
    for file in fs::read_dir(&exported).unwrap() {
        assert!(!fs::read_to_string(file.unwrap().path()).unwrap().contains(&first.token()));
    }
    expect(&apply(&first, &["-prune", directory]), 0, &["No changes: the cluster matches 17 objects."]);
    expect(&apply(&second, &[directory]), 0, &["17 created"]);
    expect(&apply(&second, &["-prune", directory]), 0, &["No changes"]);

    let lists =
        ["acl/policies", "acl/policy/name/odd", "acl/roles", "acl/auth-method/ci", "query", "catalog/service/db"];
    for path in lists.into_iter().chain(["catalog/traffic", "catalog/fail-open"]) {
        let [first, second] = [&first, &second].map(|cluster| without_ids(cluster.get(&format!("/v1/{path}"))));
        assert_eq!(first, second, "{path}");
    }
    for question in ["db.service.consul A", "db.service.consul SRV", "db.query.consul A", "rack.node.consul A"] {
        let [first, second] = [&first, &second].map(|cluster| without_ids(json!(cluster.server.dns_answers(question))));
        assert!(first == second && first != json!([]), "{question}: {first} and {second}");
    }
    for cluster in [&first, &second] {
        let token = log_in(cluster, &key);
        assert_eq!([&token["Roles"][0]["Name"], &token["ServiceIdentities"][0]["ServiceName"]], ["web-team", "shop"]);
    }

    write(&first.server, "query/db.hcl", "prepared_query \"db\" { service { service = \"other\" } }");
    expect(&apply(&first, &["query"]), 0, &["1 updated"]);
    assert_eq!(first.get("/v1/query/db/explain")["Query"]["Token"], first.token());
}

#[test]
fn errors_of_access_control_are_found_before_the_first_write() {
    let cluster = ClosedCluster::start();
    write(&cluster.server, "files/a.hcl", example(&IssuerKey::new("only")));
    let invalid = r#"policy "p" { rules = "servce \"a\" {}" }
        policy "global-management" {}
        role "r" { policies = ["absent"] }
        role "s" { service_identities = [{ service_name = "a b" }] }
        auth_method "m" {}
        binding_rule "b" { auth_method = "ci", bind_type = "service", bind_name = "${value.absent}" }"#;
    write(&cluster.server, "files/b.hcl", invalid);
    let messages = [
        "b.hcl:1: policy \"p\"",
        "b.hcl:2: policy \"global-management\": this policy is built in",
        "b.hcl:3: role \"r\": there is no policy \"absent\"",
        "b.hcl:4: role \"s\"",
        "b.hcl:5: auth_method \"m\"",
        "b.hcl:6: binding_rule \"b\"",
        "6 errors",
    ];
    expect(&apply(&cluster, &["files"]), 1, &messages);
    assert!(!cluster.get("/v1/acl/policies").to_string().contains("deploy"));
}

#[test]
fn pruning_keeps_the_callers_rights_and_what_is_in_use() {
    let (cluster, key) = (ClosedCluster::start(), IssuerKey::new("only"));
    let others = r#"
        policy "unused" {} policy "used" {} policy "direct" { rules = "acl = \"write\"" }
        role "unused" { policies = ["unused"] } role "kept" { policies = ["used"] }"#;
    let files = example(&key).replace("service_prefix \"web\" { policy = \"write\" }", "acl = \"write\"") + others;
    write(&cluster.server, "files/a.hcl", files);
    expect(&apply(&cluster, &["files"]), 0, &[]);
    let login = log_in(&cluster, &key)["SecretID"].as_str().unwrap().to_owned();

    write(
        &cluster.server,
        "files/a.hcl",
        "policy {} auth_method {} binding_rule {} role \"kept\" { policies = [\"used\"] }",
    );
    let direct = send(&cluster, "PUT", "/v1/acl/token", &json!({"Policies": [{"Name": "direct"}]}));
    let planned = apply_as(&cluster, direct["SecretID"].as_str().unwrap(), &["-prune", "-dry-run", "files"]);
    expect(
        &planned,
        2,
        &["Keep policy \"direct\": the token", "Delete auth_method \"ci\"", "Keep role \"web-team\"", "4 to delete"],
    );
    let kept = [
        "Keep policy \"used\": role \"kept\" refers to it",
        "Keep binding_rule",
        "Keep policy \"direct\": the token ",
        "2 deleted",
    ];
    expect(&apply_as(&cluster, &login, &["-prune", "files"]), 0, &kept);
    expect(&apply_as(&cluster, &login, &["-prune", "-dry-run", "files"]), 0, &["No changes"]);
    assert_eq!(log_in(&cluster, &key)["Roles"][0]["Name"], "web-team");
}

#[test]
fn a_team_applies_and_prunes_its_own_objects_and_finishes_after_a_failure() {
    let cluster = ClosedCluster::start();
    let declare = |team: &str| {
        format!(
            r#"external_service "{team}-db" {{ address = "10.0.5.1" }} traffic_rule "{team}*" {{ addresses = 1 }}
            fail_open_rule "{team}" {{ below = 50 }} prepared_query "{team}" {{ service {{ service = "db" }} }}"#
        )
    };
    write(&cluster.server, "platform/shop.hcl", &of_section("teams.md", "Create the token")[0]);
    write(&cluster.server, "platform/other.hcl", declare("other") + "traffic_rule \"*\" { addresses = 2 }");
    expect(&apply(&cluster, &["platform"]), 0, &["6 created"]);
    let token = send(&cluster, "PUT", "/v1/acl/token", &json!({"Policies": [{"Name": "shop"}]}));
    let as_team = |words: &[&str]| apply_as(&cluster, token["SecretID"].as_str().unwrap(), words);

    write(&cluster.server, "shop/own.hcl", declare("shop"));
    write(&cluster.server, "shop/foreign.hcl", "traffic_rule \"other*\" { addresses = 3 }");
    expect(&as_team(&["shop"]), 1, &["foreign.hcl:1: Error writing traffic_rule", "Permission denied", "Made 1 of 5"]);
    write(&cluster.server, "shop/foreign.hcl", "");
    expect(&as_team(&["-prune", "shop"]), 0, &["3 created, 0 updated, 0 deleted, 1 unchanged"]);
    write(&cluster.server, "shop/own.hcl", declare("shop2"));
    expect(&as_team(&["-prune", "shop"]), 0, &["4 created, 0 updated, 4 deleted"]);
    expect(&apply(&cluster, &["-dry-run", "platform"]), 0, &["No changes"]);
    expect(&as_team(&["-export", "copy"]), 0, &["Skipping the objects of kind policy", "Wrote 3 objects"]);
}
