//! Writes objects as HCL that reads back unchanged. Pure.

use serde_json::Value;
use usher_syntax::hcl;

use super::form::Form;

/// Length above which a list has one item on each line.
const MAX_LIST_BYTES: usize = 60;

/// A block that begins with `head`, with a final newline.
pub(super) fn block(head: &str, form: &Form) -> String {
    format!("{head} {{\n{}}}\n", fields(form, "  "))
}

fn fields(form: &Form, indent: &str) -> String {
    let deeper = format!("{indent}  ");
    let field = |(name, value): (&String, &Value)| {
        let name = key(name);
        match value {
            Value::Object(form) => format!("{indent}{name} {{\n{}{indent}}}\n", fields(form, &deeper)),
            Value::Array(items) if inline(value).len() > MAX_LIST_BYTES => {
                let items: String = items.iter().map(|item| format!("{deeper}{},\n", inline(item))).collect();
                format!("{indent}{name} = [\n{items}{indent}]\n")
            }
            Value::String(text) if let Some(heredoc) = heredoc(text) => format!("{indent}{name} = {heredoc}\n"),
            value => format!("{indent}{name} = {}\n", inline(value)),
        }
    };
    form.iter().map(field).collect()
}

fn inline(value: &Value) -> String {
    match value {
        Value::String(text) => quoted(text),
        Value::Array(items) => format!("[{}]", items.iter().map(inline).collect::<Vec<_>>().join(", ")),
        Value::Object(form) => {
            let fields: Vec<_> =
                form.iter().map(|(name, value)| format!("{} = {}", key(name), inline(value))).collect();
            format!("{{ {} }}", fields.join(", "))
        }
        scalar => scalar.to_string(),
    }
}

fn key(name: &str) -> String {
    let is_word = name.starts_with(|c: char| c.is_ascii_alphabetic())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-'));
    if is_word && !matches!(name, "true" | "false") { name.to_owned() } else { quoted(name) }
}

fn heredoc(text: &str) -> Option<String> {
    let is_plain = text.ends_with('\n') && !text.contains(|c: char| c.is_control() && !matches!(c, '\n' | '\t'));
    is_plain.then(|| format!("<<EOF\n{text}EOF")).filter(|heredoc| reads_as(heredoc, text))
}

/// A string in quotes. HCL has no escapes within `${…}`, so it is written either as it is or with an escaped `$`.
pub(super) fn quoted(text: &str) -> String {
    let escaped = Value::from(text).to_string();
    if !text.contains("${") {
        return escaped;
    }
    let verbatim = format!("\"{text}\"");
    let readable = [&escaped, &verbatim].into_iter().find(|it| !it.contains(char::is_control) && reads_as(it, text));
    readable.cloned().unwrap_or_else(|| escaped.replace("${", "\\u0024{"))
}

fn reads_as(literal: &str, text: &str) -> bool {
    let parsed = hcl::parse(&format!("value = {literal}"));
    parsed.is_ok_and(|parsed| parsed.value.len() == 1 && parsed.value.get("value").is_some_and(|value| value == text))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_text_reads_back() {
        let pieces = ["", "a", "\"", "\\", "${", "}", "\n", "\r", "EOF\n", "\0", "é\u{FEFF}", "true", " ", "\u{7f}"];
        for first in pieces {
            for text in pieces.iter().flat_map(|second| pieces.map(|third| format!("{first}{second}{third}"))) {
                let form = Form::from_iter([(text.clone(), json!(text)), ("list".to_owned(), json!([text]))]);
                let written = block(&format!("kind {}", quoted(&text)), &form);
                let parsed = hcl::parse(&written).unwrap_or_else(|error| panic!("{written}: {error}"));
                assert_eq!(Value::from(parsed.value), json!({"kind": [{text.as_str(): [form]}]}), "{written}");
            }
        }
    }

    #[test]
    fn templates_and_rules_stay_readable() {
        let form = json!({"name": "${match(1)}-${lower(\"A\")}", "rules": "a\nb\n", "meta": {"a b": "c"}});
        let expected = "kind {\n  name = \"${match(1)}-${lower(\"A\")}\"\n  rules = <<EOF\na\nb\nEOF\n  \
                        meta {\n    \"a b\" = \"c\"\n  }\n}\n";
        assert_eq!(block("kind", form.as_object().unwrap()), expected);
    }
}
