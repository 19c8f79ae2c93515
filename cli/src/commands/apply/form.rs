//! The one form in which objects from files and from the API are compared. Pure.
//!
//! It has the names and the order of the table of fields, no empty or default values, sorted maps, and durations as text.

use std::collections::BTreeMap;

use serde_json::{Map, Value};
use usher_syntax::{
    duration,
    schema::key::{FileText as _, KeyTable, SettingKey, ValueType},
};

pub(super) type Form = Map<String, Value>;

/// The fields of `object` that `table` has.
pub(super) fn of(object: &Value, table: &KeyTable) -> Form {
    let given = object.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
    let given: BTreeMap<_, _> = given.filter_map(|(name, value)| Some((table.find(name)?.name, value))).collect();
    let field = |key: &SettingKey| {
        let value = typed(given.get(key.name)?, key.value_type);
        (!is_default(&value, key)).then(|| (key.name.to_owned(), value))
    };
    table.keys().filter_map(field).collect()
}

/// A field of a JSON object that is a string; empty if there is none.
pub(super) fn text<'v>(object: &'v Value, field: &str) -> &'v str {
    object.get(field).and_then(Value::as_str).unwrap_or_default()
}

/// The items of a list, or a single value as the only one. The `Config` of an auth method may be stored either way.
pub(super) fn items(value: Option<&Value>) -> &[Value] {
    match value {
        None | Some(Value::Null) => &[],
        Some(Value::Array(items)) => items,
        Some(single) => std::slice::from_ref(single),
    }
}

fn typed(value: &Value, value_type: ValueType) -> Value {
    let items = items(Some(value)).iter();
    match value_type {
        ValueType::String => string(value).unwrap_or_default().into(),
        ValueType::Duration => duration_text(value).into(),
        ValueType::StringList => items.filter_map(string).collect(),
        ValueType::StringMap => sorted_map(value, |value| typed(value, ValueType::String)),
        ValueType::Object(table) => of(value, table).into(),
        ValueType::ObjectList(table) => items.map(|item| of(item, table)).collect(),
        ValueType::ObjectMap(table) => sorted_map(value, |value| of(value, table).into()),
        _ => value.clone(),
    }
}

fn string(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned).or_else(|| Some(value.as_number()?.to_string()))
}

fn sorted_map(value: &Value, convert: impl Fn(&Value) -> Value) -> Value {
    let entries: BTreeMap<_, _> = items(Some(value)).iter().filter_map(Value::as_object).flatten().collect();
    entries.into_iter().map(|(key, value)| (key.clone(), convert(value))).collect()
}

/// A duration or a number of nanoseconds, in the largest units.
fn duration_text(value: &Value) -> String {
    match value.as_i64().or_else(|| duration::parse(value.as_str()?).ok()).unwrap_or(0) {
        0 => String::new(),
        nanoseconds @ ..0 => format!("-{}", duration::from_nanos(nanoseconds.saturating_neg()).file_text()),
        nanoseconds => duration::from_nanos(nanoseconds).file_text(),
    }
}

fn is_default(value: &Value, key: &SettingKey) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(is_set) => !is_set,
        Value::Number(number) => number.to_string() == key.default,
        Value::String(text) => text.is_empty() || text == key.default,
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
    }
}
