//! `docs/openapi.yaml`, held against the tables of routes and fields, and against the replies of an agent.

mod client;
mod document;
mod generated_client;
#[cfg(target_os = "linux")]
mod replies;

use std::{collections::BTreeSet, fs};

use regex::Regex;
use serde_json::json;
use usher_model::{check::CHECK_SETTINGS, service::SERVICE_FIELDS};
use usher_tests::workspace;

use self::document::{OpenApiDocument, entries, items, json_schema};

/// Methods and patterns of the public routes. These tests link no crate of the product, so the sources are read.
fn public_routes() -> BTreeSet<(String, String)> {
    let tables = ["cluster/api/src/routes.rs", "cluster/ext/consul/src/lib.rs"];
    let source = tables.map(|file| fs::read_to_string(workspace().join(file)).unwrap()).concat();
    let row = Regex::new(r#"(?m)^ +(get|put|post|delete)\(\s*"(/v1/[^"]*)""#).unwrap();
    let routes = row.captures_iter(&source).map(|row| (row[1].to_uppercase(), row[2].to_owned()));
    // `/v1/acl/` only refuses the API of old versions of Consul.
    routes.filter(|(_, pattern)| !pattern.starts_with("/v1/internal/") && pattern != "/v1/acl/").collect()
}

#[test]
fn it_has_every_public_route_and_no_other() {
    let (document, routes) = (OpenApiDocument::read(), public_routes());
    assert!(routes.len() > 100, "the table is found");
    let mut undescribed = routes.clone();
    for operation in document.operations() {
        let (method, path) = (operation.method, operation.path);
        assert!(!path.contains('?'), "{path} has a query, which validators reject");
        let patterns = routes.iter().map(|(_, pattern)| pattern);
        let matching = patterns.filter(|it| *it == path || (it.ends_with('/') && path.starts_with(*it)));
        let route = (method.clone(), matching.max_by_key(|it| it.len()).cloned().unwrap_or_default());
        assert!(routes.contains(&route), "{method} {path} is no route");
        undescribed.remove(&route);
    }
    assert!(undescribed.is_empty(), "add these to docs/openapi.yaml: {undescribed:?}");
}

#[test]
fn it_has_every_field_of_services_and_checks() {
    let document = OpenApiDocument::read();
    let fields = |schema: &str| -> BTreeSet<&str> {
        entries(&document.0["components"]["schemas"][schema]["properties"]).map(|(name, _)| name.as_str()).collect()
    };
    assert_eq!(fields("CheckDefinition"), CHECK_SETTINGS.iter().map(|setting| setting.api_name).collect());
    let of_services =
        SERVICE_FIELDS.iter().map(|field| if field.api_name == "Service" { "Name" } else { field.api_name });
    let others = ["Check", "Checks", "Lease", "LeaseDeregisterAfter"];
    assert_eq!(fields("ServiceDefinition"), of_services.chain(others).collect());
}

/// The agent takes `recurse=false` for true. Generators do not enforce `const`, and need `type` for a typed parameter.
#[test]
fn switches_have_a_type_and_allow_only_true() {
    let document = OpenApiDocument::read();
    let shared = entries(&document.0["components"]["parameters"]).map(|(_, parameter)| parameter);
    let own = document.operations().flat_map(|operation| items(&operation.description["parameters"]));
    for parameter in shared.chain(own).filter(|parameter| parameter.get("name").is_some()) {
        let (_, schema) = document.resolve(&parameter["schema"]);
        assert!(schema.get("type").is_some(), "no type: {parameter}");
        let allows_false = schema["type"] == "boolean" && schema["const"] != "true";
        assert!(parameter["required"] == "true" || !allows_false, "use Switch: {parameter}");
        assert!(parameter["name"] != "recurse" || schema["enum"] == json!(["true"]), "use an enum: {parameter}");
    }
}

#[test]
fn every_json_body_has_a_schema() {
    let document = OpenApiDocument::read();
    for operation in document.operations() {
        let responses = entries(&operation.description["responses"]).map(|(_, response)| response);
        for message in responses.chain([&operation.description["requestBody"]]) {
            let is_json = entries(&message["content"]).any(|(kind, _)| kind.ends_with("json"));
            assert!(!is_json || json_schema(message).is_some(), "{} {}", operation.method, operation.path);
        }
    }
}
