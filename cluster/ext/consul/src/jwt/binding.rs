//! Binding rules: names rendered from claims, and selectors that decide for which tokens a rule applies.

use usher_syntax::filter::{FieldGetter, FieldTable, Filter, StringListMap};

use super::Claims;

/// Selectors of claims.
const SELECTABLE: FieldTable<Claims> = &[
    ("value", FieldGetter::StringMap(|claims| &claims.values)),
    ("list", FieldGetter::Nested(&StringListMap { get: |claims: &Claims| &claims.lists })),
];

/// A part of a name's template.
#[derive(Debug, PartialEq, Eq)]
enum TemplatePart<'a> {
    Text(&'a str),
    /// The name of a claim, such as `value.team`, and its offset in bytes.
    Variable(&'a str, usize),
}

/// Checks a template; `is_known` tells which claims are mapped. The error continues a sentence.
pub(super) fn check_name(template: &str, is_known: impl Fn(&str) -> bool) -> Result<(), String> {
    let is_in_names = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '/');
    for part in parse_template(template).map_err(|problem| format!(": {problem}"))? {
        match part {
            TemplatePart::Text(text) if text.chars().all(is_in_names) => {}
            TemplatePart::Text(_) => return Err(" (besides ${...} it can contain letters, digits, '-' and '_')".into()),
            TemplatePart::Variable(name, at) if !name.strip_prefix("value.").is_some_and(&is_known) => {
                return Err(format!(": {}", unknown_variable(template, name, at)));
            }
            TemplatePart::Variable(..) => {}
        }
    }
    Ok(())
}

/// Renders a template with the values of mapped claims.
pub(super) fn render_name(template: &str, value_of: impl Fn(&str) -> Option<String>) -> Result<String, String> {
    let mut rendered = String::new();
    for part in parse_template(template)? {
        match part {
            TemplatePart::Text(text) => rendered.push_str(text),
            TemplatePart::Variable(name, at) => {
                let value = name.strip_prefix("value.").and_then(&value_of);
                rendered.push_str(&value.ok_or_else(|| unknown_variable(template, name, at))?);
            }
        }
    }
    Ok(rendered)
}

/// Checks the syntax of a selector.
pub(super) fn check_selector(selector: &str) -> Result<(), String> {
    Filter::compile(selector, SELECTABLE).map(drop).map_err(|error| error.to_string())
}

/// Whether a selector matches these claims.
pub(super) fn selector_matches(selector: &str, claims: &Claims) -> Result<bool, String> {
    let filter = Filter::compile(selector, SELECTABLE).map_err(|error| error.to_string())?;
    Ok(filter.matches(claims))
}

fn parse_template(template: &str) -> Result<Vec<TemplatePart<'_>>, String> {
    let is_in_variables = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    let mut parts = Vec::new();
    let mut rest = template;
    while let Some((text, after)) = rest.split_once("${") {
        if !text.is_empty() {
            parts.push(TemplatePart::Text(text));
        }
        let (inner, after) = after.split_once('}').ok_or("parse error: a ${ has no }")?;
        let name = inner.trim();
        if name.is_empty() || !name.chars().all(is_in_variables) {
            return Err("parse error: ${...} must contain the name of a claim, such as ${value.team}".into());
        }
        let indent = inner.len() - inner.trim_start().len();
        parts.push(TemplatePart::Variable(name, template.len() - after.len() - 1 - inner.len() + indent));
        rest = after;
    }
    if !rest.is_empty() {
        parts.push(TemplatePart::Text(rest));
    }
    Ok(parts)
}

/// The error for an unmapped claim, with Consul's text. Line and column are counted from 1, columns in characters.
fn unknown_variable(template: &str, name: &str, at: usize) -> String {
    let before = template.get(..at).unwrap_or_default();
    let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
    format!("{}:{column}: unknown variable accessed: {name}", before.matches('\n').count() + 1)
}
