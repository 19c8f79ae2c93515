//! Tests that every key refuses values of another type, with an error that names the key.

use serde_json::{Value, json};
use usher_syntax::schema::{
    InputSource,
    key::{KeyTable, ValueType},
    normalise,
};

use crate::AGENT_TABLE;

/// A value that does not fit `kind`.
fn wrong_value(kind: ValueType) -> Value {
    match kind {
        ValueType::Bool | ValueType::StringList | ValueType::ObjectList(_) => json!("x"),
        ValueType::Int | ValueType::Float | ValueType::Any => json!({"a": []}),
        _ => json!(true),
    }
}

fn check_wrong_types(table: &KeyTable, before: &[&str]) {
    for key in table.keys() {
        let mut path = before.to_vec();
        path.push(key.name);
        if let ValueType::Object(inner) = key.value_type
            && path.len() < 5
        {
            check_wrong_types(inner, &path);
        }
        if matches!(key.value_type, ValueType::Any) {
            continue;
        }
        let value = path.iter().rev().fold(wrong_value(key.value_type), |value, name| json!({ *name: value }));
        let error = normalise(&value, AGENT_TABLE, InputSource::File).unwrap_err().to_string();
        assert!(error.starts_with(&format!("'{}' expected", path.join("."))), "{}: {error}", path.join("."));
    }
}

#[test]
fn a_wrong_type_is_an_error_that_names_the_key_for_every_key() {
    check_wrong_types(AGENT_TABLE, &[]);
}
