//! Records as JSON.

use base64::{Engine, engine::general_purpose::STANDARD};
use jiff::Timestamp;
use rmpv::Value;
use serde_json::{Map, Number, Value as Json, json};

use super::fields::{bytes, text, time};

/// Fields that hold bytes: Go writes them as base64.
const BINARY: [&str; 2] = ["Value", "Hash"];

/// A value in the form that Consul's commands and API use.
pub(super) fn of(value: &Value) -> Json {
    match value {
        Value::Nil => Json::Null,
        Value::Boolean(flag) => json!(flag),
        Value::Integer(number) => number.as_u64().map_or_else(|| json!(number.as_i64()), |number| json!(number)),
        Value::F32(number) => Number::from_f64(f64::from(*number)).map_or(Json::Null, Json::Number),
        Value::F64(number) => Number::from_f64(*number).map_or(Json::Null, Json::Number),
        Value::Array(items) => items.iter().map(of).collect(),
        Value::Map(fields) => fields.iter().map(|(key, value)| field(text(key), value)).collect::<Map<_, _>>().into(),
        Value::String(_) | Value::Binary(_) | Value::Ext(..) => match time(value) {
            Some((seconds, nanoseconds)) => timestamp(seconds, nanoseconds),
            None => json!(text(value)),
        },
    }
}

fn timestamp(seconds: i64, nanoseconds: u32) -> Json {
    let nanoseconds = i32::try_from(nanoseconds).unwrap_or_default();
    Timestamp::new(seconds, nanoseconds).map_or(Json::Null, |at| json!(at.to_string()))
}

fn field(name: String, value: &Value) -> (String, Json) {
    let is_binary = BINARY.contains(&&*name) && matches!(value, Value::String(_) | Value::Binary(_));
    let json = if is_binary { json!(STANDARD.encode(bytes(value))) } else { of(value) };
    (name, json)
}

/// A value in which strings and bytes are text, whatever they look like.
pub(super) fn plain(value: &Value) -> Json {
    match value {
        Value::Array(items) => items.iter().map(plain).collect(),
        Value::Map(fields) => fields.iter().map(|(key, value)| (text(key), plain(value))).collect(),
        Value::String(_) | Value::Binary(_) => text(value).into(),
        _ => of(value),
    }
}
