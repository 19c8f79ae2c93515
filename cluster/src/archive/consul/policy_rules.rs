//! Rules of Consul's policies. Consul ignores words that it does not know (`agent_agent`, `namespace`), and so does this,
//! so that a token may do after the move what it could before. Pure.

use serde_json::{Map, Value};
use usher_model::permission::{AccessLevel, AclRule, Resource};
use usher_syntax::hcl;

use crate::acl_rules;

/// Words in the rule for a name. `sentinel` limits a rule by a program, so a policy with it is not made wider by ignoring
/// that word.
const RULE_WORDS: [&str; 3] = ["policy", "intentions", "sentinel"];

/// Parses rules. Where they differ from the text, the second value says how. Rules that cannot be understood become
/// deny-all, so that no token gains permissions.
pub(super) fn parse(text: &str) -> (Vec<AclRule>, Option<String>) {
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
    retain_words(&mut rules, &mut ignored, |word| {
        Resource::parse(word.strip_suffix("_prefix").unwrap_or(word)).is_some()
    });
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
