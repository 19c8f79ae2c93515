//! Converts tokens, policies, roles, auth methods and binding rules.

use serde_json::{Map, Value};
use usher_catalog::{
    CatalogState,
    acl::{
        AclPolicy, AclRecord, AclRole, AclTemplatedPolicy, AclToken, AuthMethod, BindType, BindingRule, NodeIdentity,
        Secret, ServiceIdentity,
    },
    acl_rules,
};
use usher_model::permission::{AccessLevel, AclRule, Resource};
use usher_syntax::hcl;
use uuid::Uuid;

use super::{
    catalog::{duration, id},
    fields::{RecordFields, text},
};

/// A converted record, and what is different about a policy after the import.
pub(super) type ImportedAcl = (Vec<AclRecord>, Option<String>);

/// A token. One from before Consul 1.4 has its rules inline: they become a policy of its own.
pub(super) fn token(fields: &RecordFields<'_>) -> Result<ImportedAcl, String> {
    let accessor = if fields.bytes("AccessorID").is_empty() { Uuid::new_v4() } else { id(fields, "AccessorID")? };
    let mut records = Vec::new();
    let mut difference = None;
    let mut policies = links(fields, "Policies")?;
    let old_rules = fields.text("Rules");
    if policies.is_empty() && fields.bytes("Type") == b"management" {
        policies.push(AclPolicy::MANAGEMENT);
    } else if !old_rules.is_empty() {
        let (policy, note) = legacy_policy(accessor, &old_rules, fields);
        difference = note;
        policies.push(policy.id);
        records.push(AclRecord::Policy(policy.into()));
    }
    let token = AclToken {
        accessor,
        secret: Secret::new(fields.text("SecretID")),
        description: fields.text("Description"),
        policies,
        roles: links(fields, "Roles")?,
        services: services(fields),
        nodes: nodes(fields),
        templates: templates(fields),
        local: fields.flag("Local"),
        method: fields.text("AuthMethod"),
        created: fields.time("CreateTime").unwrap_or_default(),
        until: fields.time("ExpirationTime"),
        create_index: fields.number("CreateIndex"),
        modify_index: fields.number("ModifyIndex"),
    };
    records.push(AclRecord::Token(token.into()));
    Ok((records, difference))
}

/// The rules of a token from before Consul 1.4, where every name was a prefix.
fn legacy_policy(accessor: Uuid, text: &str, fields: &RecordFields<'_>) -> (AclPolicy, Option<String>) {
    let (mut rules, difference) = parse(text);
    rules.iter_mut().filter(|rule| rule.resource.is_named()).for_each(|rule| rule.prefix = true);
    let policy = AclPolicy {
        id: Uuid::new_v4(),
        name: format!("token-{accessor}"),
        description: "The rules of a token from before Consul 1.4".to_owned(),
        text: rules.iter().map(|rule| format!("{rule}\n")).collect(),
        rules,
        create_index: fields.number("CreateIndex"),
        modify_index: fields.number("ModifyIndex"),
        ..AclPolicy::default()
    };
    let difference = difference.map(|difference| format!("{:?} {difference}", policy.name));
    (policy, difference)
}

/// A policy. Built-in ones are taken over only if they were renamed, and without their rules, which name resources that
/// Usher lacks.
pub(super) fn policy(fields: &RecordFields<'_>) -> Result<ImportedAcl, String> {
    let id = id(fields, "ID")?;
    let name = fields.text("Name");
    let text = fields.text("Rules");
    let built_in = CatalogState::default().policy(&id).value;
    if built_in.as_ref().is_some_and(|built_in| built_in.name == name) {
        return Ok((Vec::new(), None));
    }
    let (text, (rules, difference)) = match built_in {
        Some(built_in) => (built_in.text.clone(), (built_in.rules.clone(), None)),
        None => {
            let parsed = parse(&text);
            (text, parsed)
        }
    };
    let difference = difference.map(|difference| format!("{name:?} {difference}"));
    let policy = AclPolicy {
        id,
        name,
        description: fields.text("Description"),
        text,
        rules,
        datacenters: fields.texts("Datacenters"),
        create_index: fields.number("CreateIndex"),
        modify_index: fields.number("ModifyIndex"),
    };
    Ok((vec![AclRecord::Policy(policy.into())], difference))
}

pub(super) fn role(fields: &RecordFields<'_>) -> Result<AclRole, String> {
    Ok(AclRole {
        id: id(fields, "ID")?,
        name: fields.text("Name"),
        description: fields.text("Description"),
        policies: links(fields, "Policies")?,
        services: services(fields),
        nodes: nodes(fields),
        templates: templates(fields),
        create_index: fields.number("CreateIndex"),
        modify_index: fields.number("ModifyIndex"),
    })
}

pub(super) fn method(fields: &RecordFields<'_>) -> Result<AuthMethod, String> {
    let name = fields.text("Name");
    let kind = fields.text("Type");
    if kind != "jwt" {
        return Err(format!("{name:?} of type {kind:?}"));
    }
    Ok(AuthMethod {
        name,
        kind,
        display_name: fields.text("DisplayName"),
        description: fields.text("Description"),
        max_ttl: u64::try_from(duration(fields, "MaxTokenTTL").as_millis()).unwrap_or_default(),
        global: fields.bytes("TokenLocality") == b"global",
        config: super::json::of(fields.get("Config")).to_string(),
        create_index: fields.number("CreateIndex"),
        modify_index: fields.number("ModifyIndex"),
    })
}

pub(super) fn binding(fields: &RecordFields<'_>) -> Result<BindingRule, String> {
    let kind = fields.text("BindType");
    Ok(BindingRule {
        id: id(fields, "ID")?,
        description: fields.text("Description"),
        method: fields.text("AuthMethod"),
        selector: fields.text("Selector"),
        kind: BindType::parse(&kind).ok_or_else(|| format!("of type {kind:?}"))?,
        bind_name: fields.text("BindName"),
        bind_vars_name: fields.object("BindVars").text("Name"),
        create_index: fields.number("CreateIndex"),
        modify_index: fields.number("ModifyIndex"),
    })
}

fn links(fields: &RecordFields<'_>, name: &str) -> Result<Vec<Uuid>, String> {
    fields.objects(name).map(|link| id(&link, "ID")).collect()
}

fn services(fields: &RecordFields<'_>) -> Vec<ServiceIdentity> {
    let identity = |object: RecordFields<'_>| ServiceIdentity {
        name: object.text("ServiceName"),
        datacenters: object.texts("Datacenters"),
    };
    fields.objects("ServiceIdentities").map(identity).collect()
}

fn nodes(fields: &RecordFields<'_>) -> Vec<NodeIdentity> {
    let identity = |object: RecordFields<'_>| NodeIdentity {
        name: object.text("NodeName"),
        datacenter: object.text("Datacenter"),
    };
    fields.objects("NodeIdentities").map(identity).collect()
}

fn templates(fields: &RecordFields<'_>) -> Vec<AclTemplatedPolicy> {
    let templated = |object: RecordFields<'_>| AclTemplatedPolicy {
        template: object.text("TemplateName"),
        name: text(object.object("TemplateVariables").get("Name")),
        datacenters: object.texts("Datacenters"),
    };
    fields.objects("TemplatedPolicies").map(templated).collect()
}

// Rules of Consul's policies. Consul ignores words that it does not know (`agent_agent`, `namespace`), and so does this,
// so that a token may do after the move what it could before. Pure.

/// Words in the rule for a name. `sentinel` limits a rule by a program, so a policy with it is not made wider by ignoring
/// that word.
const RULE_WORDS: [&str; 3] = ["policy", "intentions", "sentinel"];

/// Parses rules. Where they differ from the text, the second value says how. Rules that cannot be understood become
/// deny-all, so that no token gains permissions.
fn parse(text: &str) -> (Vec<AclRule>, Option<String>) {
    let reason = match acl_rules::parse(text) {
        Ok(rules) => return (rules, None),
        Err(reason) => reason,
    };
    if let Some((rules, ignored)) = parse_known_words(text) {
        return (
            rules,
            Some(format!("with keys in its rules that have no effect, as in Consul: {}", ignored.join(", "))),
        );
    }
    let deny_all = Resource::ALL.map(|resource| AclRule::all(resource, AccessLevel::Deny)).into();
    (deny_all, Some(format!("that denies everything, because its rules are invalid: {reason}")))
}

/// Parses rules without the unknown words, which are returned, too.
fn parse_known_words(text: &str) -> Option<(Vec<AclRule>, Vec<String>)> {
    let mut rules = hcl::parse(text).ok()?.value;
    let mut ignored = Vec::new();
    retain_words(&mut rules, &mut ignored, |word| Resource::parse(word.trim_suffix("_prefix")).is_some());
    for names in rules.values_mut().flat_map(objects) {
        for rule in names.values_mut().flat_map(objects) {
            retain_words(rule, &mut ignored, |word| RULE_WORDS.contains(&word));
        }
    }
    let rules = acl_rules::parse(&Value::Object(rules).to_string()).ok()?;
    Some((rules, ignored))
}

fn retain_words(object: &mut Map<String, Value>, ignored: &mut Vec<String>, is_known: impl Fn(&str) -> bool) {
    object.retain(|word, _| {
        let known = is_known(word);
        if !known {
            ignored.push(format!("{word:?}"));
        }
        known
    });
}

/// The objects in a value, which HCL wraps in lists.
fn objects(value: &mut Value) -> Vec<&mut Map<String, Value>> {
    match value {
        Value::Object(object) => vec![object],
        Value::Array(items) => items.iter_mut().filter_map(Value::as_object_mut).collect(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_words_have_no_effect_and_are_named() {
        let web = "service \"web\" { policy = \"write\" }";
        let cases = [
            (web.to_owned(), web, ""),
            (format!("{web} agent_agent \"a\" {{ policy = \"write\" }}"), web, "as in Consul: \"agent_agent\""),
            (format!("namespace \"a\" {{ policy = \"write\" }} {web}"), web, "as in Consul: \"namespace\""),
            ("service \"web\" { policy = \"write\" polici = \"read\" }".to_owned(), web, "as in Consul: \"polici\""),
            (r#"{"service": {"web": {"policy": "write"}}, "servce": {}}"#.to_owned(), web, "as in Consul: \"servce\""),
        ];
        for (text, expected, note) in cases {
            let (rules, noted) = parse(&text);
            assert_eq!(rules.iter().map(ToString::to_string).collect::<Vec<_>>(), [expected], "{text}");
            assert!(noted.unwrap_or_default().ends_with(note), "{text}");
        }
    }

    #[test]
    fn what_is_not_understood_denies_everything() {
        for text in ["key \"a\" { policy = \"write\" sentinel { code = \"x\" } }", "service \"a\" {", "key = \"write\""]
        {
            let (rules, note) = parse(text);
            assert!(rules.len() > 5 && rules.iter().all(|rule| rule.access == AccessLevel::Deny), "{text}");
            assert!(note.unwrap().starts_with("that denies everything"), "{text}");
        }
    }
}
