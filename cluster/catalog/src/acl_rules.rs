//! Parser for the text of an ACL policy, HCL or JSON. Pure.
//!
//! ```text
//!   service "web" { policy = "write" }     key_prefix "app/" { policy = "read" }     operator = "read"
//! ```

use serde_json::{Map, Value};
use usher_model::permission::{AccessLevel, AclRule, Resource};
use usher_syntax::hcl;

/// Resources of the service mesh and of cluster peering. Usher has neither, so their rules are ignored.
const IGNORED_RESOURCES: [&str; 4] = ["identity", "identity_prefix", "mesh", "peering"];

/// Parses the rules of a policy.
pub fn parse(text: &str) -> Result<Vec<AclRule>, String> {
    let parsed = hcl::parse(text).map_err(|error| format!("Failed to parse ACL rules: {error}"))?;
    let mut rules = Vec::new();
    for (kind, value) in parsed.value {
        let (name, prefix) = kind.strip_suffix("_prefix").map_or((kind.as_str(), false), |name| (name, true));
        match Resource::parse(name) {
            Some(resource) if resource.is_named() => parse_named_rules(resource, prefix, &value, &mut rules)?,
            Some(resource) if !prefix => {
                let problem = || format!("Invalid {name} policy: {value}");
                let access = value.as_str().and_then(AccessLevel::parse).filter(|access| *access != AccessLevel::List);
                rules.push(AclRule::all(resource, access.ok_or_else(problem)?));
            }
            _ if IGNORED_RESOURCES.contains(&kind.as_str()) => {}
            _ => return Err(unknown_resource(&kind)),
        }
    }
    Ok(rules)
}

fn unknown_resource(kind: &str) -> String {
    let all =
        Resource::ALL.map(|resource| resource.as_str().to_owned() + if resource.is_named() { "[_prefix]" } else { "" });
    let known = all.join(", ");
    format!("Failed to parse ACL rules: {kind:?} is not a resource. Resources are {known}")
}

/// Parses rules for named resources: an object keyed by name, which HCL wraps in lists.
fn parse_named_rules(resource: Resource, prefix: bool, value: &Value, rules: &mut Vec<AclRule>) -> Result<(), String> {
    let kind = resource.as_str();
    let invalid = |name: &str, problem: String| format!("Invalid {kind} policy: {name:?} {problem}");
    for names in objects(value).ok_or_else(|| format!("Invalid {kind} policy: a name is missing"))? {
        for (name, rule) in names {
            let missing_policy = || invalid(name, "has no policy: expected `{ policy = \"read\" }`".to_owned());
            let mut access = None;
            for (key, value) in objects(rule).ok_or_else(missing_policy)?.into_iter().flatten() {
                match (key.as_str(), resource) {
                    ("policy", _) => {
                        let level = value.as_str().and_then(AccessLevel::parse);
                        let level = level.filter(|level| *level != AccessLevel::List || resource == Resource::Key);
                        let invalid_policy =
                            || invalid(name, format!("has the policy {value}, which it does not support"));
                        access = Some(level.ok_or_else(invalid_policy)?);
                    }
                    ("intentions", Resource::Service) => {}
                    (key, _) => return Err(invalid(name, format!("has the unknown key {key:?}"))),
                }
            }
            rules.push(AclRule { resource, name: name.clone(), prefix, access: access.ok_or_else(missing_policy)? });
        }
    }
    Ok(())
}

/// The objects in a value; `None` if it holds anything else.
fn objects(value: &Value) -> Option<Vec<&Map<String, Value>>> {
    match value {
        Value::Object(object) => Some(vec![object]),
        Value::Array(items) => items.iter().map(Value::as_object).collect(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::parse;

    fn render(text: &str) -> Result<String, String> {
        Ok(parse(text)?.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))
    }

    #[test]
    fn rules_in_both_forms() {
        for (text, expected) in [
            ("", ""),
            ("service \"web\" { policy = \"read\" intentions = \"deny\" }", "service \"web\" { policy = \"read\" }"),
            (
                "key_prefix \"a\" { policy = \"list\" }\nkey \"a\" {\n policy = \"deny\"\n}",
                "key_prefix \"a\" { policy = \"list\" }; key \"a\" { policy = \"deny\" }",
            ),
            (
                "key \"a\" { policy = \"read\" }\nkey \"a\" { policy = \"write\" }",
                "key \"a\" { policy = \"read\" }; key \"a\" { policy = \"write\" }",
            ),
            ("operator = \"read\"\nacl = \"write\"", "operator = \"read\"; acl = \"write\""),
            (
                r#"{"key_prefix": {"app/": {"policy": "write"}}, "operator": "read"}"#,
                "key_prefix \"app/\" { policy = \"write\" }; operator = \"read\"",
            ),
            (
                r#"{"service": [{"web": [{"policy": "read"}]}], "mesh": "write"}"#,
                "service \"web\" { policy = \"read\" }",
            ),
        ] {
            assert_eq!(render(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn invalid_rules_are_refused_with_a_reason() {
        for (text, expected) in [
            ("key \"a\" { policy = \"reed\" }", "Invalid key policy: \"a\" has the policy \"reed\""),
            ("key \"a\" { }", "Invalid key policy: \"a\" has no policy"),
            ("key \"a\" = \"read\"", "Failed to parse ACL rules: 1:"),
            (r#"{"key": {"a": "read"}}"#, "Invalid key policy: \"a\" has no policy"),
            ("key = \"read\"", "Invalid key policy: a name is missing"),
            ("service \"a\" { policy = \"list\" }", "Invalid service policy: \"a\" has the policy \"list\""),
            (
                "service \"a\" { policy = \"read\" polici = \"write\" }",
                "Invalid service policy: \"a\" has the unknown key \"polici\"",
            ),
            (
                "key \"a\" { policy = \"write\" sentinel { code = \"x\" } }",
                "Invalid key policy: \"a\" has the unknown key \"sentinel\"",
            ),
            ("operator = \"list\"", "Invalid operator policy: \"list\""),
            ("operator_prefix \"\" { policy = \"read\" }", "Failed to parse ACL rules: \"operator_prefix\""),
            ("servce \"a\" { policy = \"read\" }", "Failed to parse ACL rules: \"servce\" is not a resource"),
            ("just words", "Failed to parse ACL rules: 1:"),
            ("key \"a\" { policy = \"read\"", "Failed to parse ACL rules: 1:"),
        ] {
            let error = render(text).unwrap_err();
            assert!(error.starts_with(expected), "{text}: {error}");
        }
    }
}
