//! Reads the loosely typed values that clients send. In XML every value is text, and clients mix both forms. Pure.

use std::str::FromStr;

use serde_json::Value;

/// A string, number or boolean as text.
pub(super) fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
        other => Some(other.to_string()),
    }
}

/// The member `name` of an object, unless it is blank.
pub(super) fn filled_text(object: &Value, name: &str) -> Option<String> {
    text(object.get(name)?).filter(|text| !text.trim().is_empty())
}

/// The same as a number or a boolean.
pub(super) fn parsed<T: FromStr>(object: &Value, name: &str) -> Option<T> {
    text(object.get(name)?)?.trim().to_ascii_lowercase().parse().ok()
}

/// The pairs in the member `metadata`.
pub(super) fn metadata(object: &Value) -> impl Iterator<Item = (String, String)> {
    let pairs = object.get("metadata").and_then(Value::as_object).into_iter().flatten();
    pairs.filter(|(key, _)| is_metadata_key(key)).map(|(key, value)| (key.clone(), text(value).unwrap_or_default()))
}

/// Whether a key stands for neither an attribute nor the text of an element.
pub(super) fn is_metadata_key(key: &str) -> bool {
    !key.starts_with('@') && key != "$"
}
