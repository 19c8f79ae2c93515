//! Reads `docs/openapi.yaml`, and checks JSON by the part of JSON Schema that it uses. An object may only have the fields
//! that its schema names, unless that has `additionalProperties`.

use std::{collections::BTreeSet, fs};

use serde_json::Value;
use usher_tests::workspace;

/// The document. Its scalars are texts, `true` too.
pub(super) struct OpenApiDocument(pub(super) Value);

pub(super) struct ApiOperation<'a> {
    /// In upper case.
    pub(super) method: String,
    pub(super) path: &'a str,
    pub(super) description: &'a Value,
}

/// Fields of schemas, as `Schema.Field`.
pub(super) type SchemaFields = BTreeSet<String>;

pub(super) fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// The schema of a request's or a response's JSON, if it has one.
pub(super) fn json_schema(message: &Value) -> Option<&Value> {
    entries(&message["content"]).find(|(kind, _)| kind.ends_with("json"))?.1.get("schema")
}

impl OpenApiDocument {
    pub(super) fn read() -> Self {
        let text = fs::read_to_string(workspace().join("docs/openapi.yaml")).unwrap();
        Self(usher_cloud::yaml::parse(&text).unwrap())
    }

    pub(super) fn operations(&self) -> impl Iterator<Item = ApiOperation<'_>> {
        entries(&self.0["paths"]).flat_map(|(path, item)| {
            let methods = entries(item).filter(|(key, _)| *key != "parameters");
            methods.map(|(method, description)| ApiOperation { method: method.to_uppercase(), path, description })
        })
    }

    /// The operation of a request. A fixed segment wins over a parameter.
    pub(super) fn operation(&self, method: &str, target: &str) -> ApiOperation<'_> {
        let (path, _) = target.split_once('?').unwrap_or((target, ""));
        let matches = |template: &str| {
            template.split('/').count() == path.split('/').count()
                && template.split('/').zip(path.split('/')).all(|(part, given)| part == given || part.starts_with('{'))
        };
        let matching = self.operations().filter(|it| it.method == method && matches(it.path));
        let best = matching.min_by_key(|it| it.path.contains('{'));
        best.unwrap_or_else(|| panic!("{method} {path} is not described"))
    }

    /// The target of a `$ref` with its name, or else the value itself.
    pub(super) fn resolve<'a>(&'a self, value: &'a Value) -> (&'a str, &'a Value) {
        let Some(reference) = value["$ref"].as_str() else { return ("", value) };
        let target = self.0.pointer(&reference[1..]).unwrap_or_else(|| panic!("{reference} leads nowhere"));
        (reference.rsplit('/').next().unwrap(), target)
    }

    /// The headers that an operation has to describe if it sends them.
    pub(super) fn header_names(&self) -> impl Iterator<Item = &String> {
        entries(&self.0["components"]["headers"]).map(|(name, _)| name)
    }

    pub(super) fn has_parameter(&self, operation: &ApiOperation<'_>, name: &str) -> bool {
        items(&operation.description["parameters"]).any(|parameter| self.resolve(parameter).1["name"] == name)
    }

    /// Adds the fields of a schema, and of all schemas within it.
    pub(super) fn add_fields(&self, schema: &Value, fields: &mut SchemaFields) {
        let (name, schema) = self.resolve(schema);
        fields.extend(entries(&schema["properties"]).map(|(field, _)| format!("{name}.{field}")));
        let inner = entries(&schema["properties"]).map(|(_, field)| field).chain(items(&schema["anyOf"]));
        for schema in inner.chain(schema.get("items")).chain(schema.get("additionalProperties")) {
            self.add_fields(schema, fields);
        }
    }

    /// Checks a value, and adds the fields that it has to `seen`. The error begins with the place within the value.
    pub(super) fn check(&self, schema: &Value, value: &Value, seen: &mut SchemaFields) -> Result<(), String> {
        let (name, schema) = self.resolve(schema);
        if schema.get("anyOf").is_some() {
            let results: Vec<_> = items(&schema["anyOf"]).map(|option| self.check(option, value, seen)).collect();
            return results.into_iter().reduce(|first, next| next.or(first)).unwrap();
        }
        if !items(&schema["type"]).chain([&schema["type"]]).any(|name| has_type(value, name)) {
            return Err(format!(": {value} is not of the type {}", schema["type"]));
        }
        if schema["enum"].as_array().is_some_and(|allowed| !allowed.contains(value)) {
            return Err(format!(": {value} is not one of {}", schema["enum"]));
        }
        if let Some(field) = items(&schema["required"]).find(|field| value.get(field.as_str().unwrap()).is_none()) {
            return Err(format!(": {field} of {name} is missing"));
        }
        for item in items(value) {
            self.check(&schema["items"], item, seen).map_err(|error| format!("[]{error}"))?;
        }
        for (field, inner) in entries(value) {
            let inner_schema = schema["properties"].get(field).or(schema.get("additionalProperties"));
            let inner_schema = inner_schema.ok_or_else(|| format!(": {name} does not describe {field}"))?;
            seen.insert(format!("{name}.{field}"));
            if inner_schema != "true" {
                self.check(inner_schema, inner, seen).map_err(|error| format!(".{field}{error}"))?;
            }
        }
        Ok(())
    }
}

fn has_type(value: &Value, name: &Value) -> bool {
    match name.as_str().unwrap_or_default() {
        "array" => value.is_array(),
        "boolean" => value.is_boolean(),
        "integer" => value.is_i64() || value.is_u64(),
        "null" => value.is_null(),
        "number" => value.is_number(),
        "object" => value.is_object(),
        "string" => value.is_string(),
        _ => false,
    }
}
