//! JSON bodies of requests.
//!
//! Pure. [`parse`] returns a value; [`BodyFields`] takes the fields of an object one by one. Field names are compared
//! without case and underscores (`NodeMeta`, `nodemeta` and `node_meta` are one), and `null` counts as absent. A field
//! that was not taken is an error that names it, unless it has its zero value: newer clients always send all of theirs.
//!
//! Definitions at the agent are read by `usher_syntax::schema`, like files. Its rules are others: it accepts `80.0` as an
//! integer, drops `null` from lists and maps, and refuses every unknown key. Clients rely on both sets of rules.

use std::{borrow::Cow, collections::BTreeMap};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::Deserialize;
use serde_json::{Map, Value};
use usher_syntax::{
    duration,
    schema::key::{KeyTable, ValueType},
};

/// Errors in a body. Replies put `Request decode failed: ` before the text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    #[error("EOF")]
    Empty,
    #[error("unexpected EOF")]
    Truncated,
    /// The body is not valid JSON.
    #[error("{0}")]
    Syntax(String),
    #[error("json: cannot unmarshal {found} into field {field} of type {expected}")]
    Type {
        field: String,
        /// Its JSON type.
        found: &'static str,
        expected: &'static str,
    },
    /// A namespace or partition other than `default`, which only Consul Enterprise has.
    #[error("{field} {part:?}: only \"default\" exists; others are a Consul Enterprise feature")]
    EnterpriseOnly {
        /// `Namespace` or `Partition`.
        field: String,
        part: String,
    },
    #[error("json: unknown field {0:?}")]
    UnknownField(String),
    /// Invalid base64.
    #[error("illegal base64 data: {0}")]
    Base64(String),
    #[error(transparent)]
    Duration(#[from] duration::DurationError),
}

/// Parses the first JSON value of a body; anything after it is ignored, as in Consul. Invalid UTF-8 and lone surrogates
/// become U+FFFD, as in Go: applications truncate the output they report at any byte.
pub fn parse(body: &[u8]) -> Result<Value, BodyError> {
    if body.iter().all(u8::is_ascii_whitespace) {
        return Err(BodyError::Empty);
    }
    let text = String::from_utf8_lossy(body);
    let text = replace_lone_surrogates(&text);
    let mut reader = serde_json::Deserializer::from_str(&text);
    Value::deserialize(&mut reader)
        .map_err(|error| if error.is_eof() { BodyError::Truncated } else { BodyError::Syntax(error.to_string()) })
}

/// Replaces escapes `\uD800` to `\uDFFF` that are not part of a surrogate pair.
fn replace_lone_surrogates(text: &str) -> Cow<'_, str> {
    if !text.contains("\\ud") && !text.contains("\\uD") {
        return Cow::Borrowed(text);
    }
    let mut output = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, escape)) = rest.find('\\').and_then(|at| rest.split_at_checked(at)) {
        output.push_str(before);
        let length = match (utf16_escape(escape), escape.get(6..).and_then(utf16_escape)) {
            (Some(0xD800..=0xDBFF), Some(0xDC00..=0xDFFF)) => 12,
            (Some(0xD800..=0xDFFF), _) => {
                output.push_str("\\ufffd");
                rest = escape.get(6..).unwrap_or_default();
                continue;
            }
            _ => 1 + escape.chars().nth(1).map_or(0, char::len_utf8),
        };
        let (kept, left) = escape.split_at_checked(length).unwrap_or((escape, ""));
        output.push_str(kept);
        rest = left;
    }
    Cow::Owned(output + rest)
}

/// The code unit of the `\uXXXX` at the start of `text`.
fn utf16_escape(text: &str) -> Option<u32> {
    let digits = text.strip_prefix("\\u")?.get(..4)?;
    digits.bytes().all(|it| it.is_ascii_hexdigit()).then(|| u32::from_str_radix(digits, 16).ok())?
}

/// Fields of Consul Enterprise.
const ENTERPRISE_FIELDS: [&str; 2] = ["namespace", "partition"];

/// The fields of an object that are not taken yet. The default has none.
#[derive(Debug, Default)]
pub struct BodyFields {
    /// The object's name in error messages.
    path: String,
    remaining: Vec<(String, Value)>,
}

impl BodyFields {
    /// The fields of `value`, which is an object or `null`.
    pub fn of(value: Value, path: &str) -> Result<Self, BodyError> {
        match value {
            Value::Object(map) => Ok(Self { path: path.to_owned(), remaining: map.into_iter().collect() }),
            Value::Null => Ok(Self { path: path.to_owned(), remaining: Vec::new() }),
            other => Err(mismatch(path, &other, "object")),
        }
    }

    /// Takes a field. Of duplicates the last one counts; `null` counts as absent.
    pub fn take(&mut self, name: &str) -> Option<Value> {
        let mut found = None;
        self.remaining.retain_mut(|(key, value)| {
            let is_it = is_same_name(key, name);
            if is_it {
                found = Some(value.take());
            }
            !is_it
        });
        found.filter(|value| !value.is_null())
    }

    /// Whether [`Self::take`] would find a field.
    pub fn has(&self, name: &str) -> bool {
        self.remaining.iter().rfind(|(key, _)| is_same_name(key, name)).is_some_and(|(_, value)| !value.is_null())
    }

    /// Takes a string; empty if absent.
    pub fn string(&mut self, name: &str) -> Result<String, BodyError> {
        match self.take(name) {
            None => Ok(String::new()),
            Some(Value::String(text)) => Ok(text),
            Some(other) => Err(self.mismatch(name, &other, "string")),
        }
    }

    /// Takes bytes in base64; empty if absent. Line ends, as `base64` and MIME write them, are ignored.
    pub fn base64(&mut self, name: &str) -> Result<Vec<u8>, BodyError> {
        let text = self.string(name)?.replace(['\r', '\n'], "");
        STANDARD.decode(text).map_err(|error| BodyError::Base64(error.to_string()))
    }

    /// Takes an integer; 0 if absent.
    pub fn integer(&mut self, name: &str) -> Result<i64, BodyError> {
        match self.take(name) {
            None => Ok(0),
            Some(value) => value.as_i64().ok_or_else(|| self.mismatch(name, &value, "int")),
        }
    }

    /// Takes an integer that is not negative; 0 if absent.
    pub fn unsigned(&mut self, name: &str) -> Result<u64, BodyError> {
        match self.take(name) {
            None => Ok(0),
            Some(value) => value.as_u64().ok_or_else(|| self.mismatch(name, &value, "uint64")),
        }
    }

    /// Takes a number; 0 if absent.
    pub fn float(&mut self, name: &str) -> Result<f64, BodyError> {
        match self.take(name) {
            None => Ok(0.0),
            Some(value) => value.as_f64().ok_or_else(|| self.mismatch(name, &value, "float64")),
        }
    }

    /// Takes a list of numbers; empty if absent.
    pub fn floats(&mut self, name: &str) -> Result<Vec<f64>, BodyError> {
        let items = self.list(name)?;
        items.iter().map(|item| item.as_f64().ok_or_else(|| self.mismatch(name, item, "float64"))).collect()
    }

    /// Takes a boolean; `false` if absent.
    pub fn bool(&mut self, name: &str) -> Result<bool, BodyError> {
        match self.take(name) {
            None => Ok(false),
            Some(Value::Bool(value)) => Ok(value),
            Some(other) => Err(self.mismatch(name, &other, "bool")),
        }
    }

    /// Takes a duration in nanoseconds, given in Go's syntax or as a number of nanoseconds; 0 if absent.
    pub fn duration(&mut self, name: &str) -> Result<i64, BodyError> {
        match self.take(name) {
            None => Ok(0),
            Some(Value::String(text)) if text.is_empty() => Ok(0),
            Some(Value::String(text)) => Ok(duration::parse(&text)?),
            Some(value) => value.as_i64().ok_or_else(|| self.mismatch(name, &value, "duration")),
        }
    }

    /// Takes a list; empty if absent.
    pub fn list(&mut self, name: &str) -> Result<Vec<Value>, BodyError> {
        match self.take(name) {
            None => Ok(Vec::new()),
            Some(Value::Array(items)) => Ok(items),
            Some(other) => Err(self.mismatch(name, &other, "list")),
        }
    }

    /// Takes a list of strings; empty if absent.
    pub fn strings(&mut self, name: &str) -> Result<Vec<String>, BodyError> {
        Ok(self.optional_strings(name)?.unwrap_or_default())
    }

    /// Takes a list of strings; `None` if absent.
    pub fn optional_strings(&mut self, name: &str) -> Result<Option<Vec<String>>, BodyError> {
        match self.take(name) {
            None => Ok(None),
            Some(Value::Array(items)) => {
                let texts: Result<_, _> = items.into_iter().map(|item| self.expect_string(name, item)).collect();
                texts.map(Some)
            }
            Some(other) => Err(self.mismatch(name, &other, "list")),
        }
    }

    /// Takes an object with keys of the user's choice; empty if absent.
    pub fn map(&mut self, name: &str) -> Result<Map<String, Value>, BodyError> {
        match self.take(name) {
            None => Ok(Map::new()),
            Some(Value::Object(map)) => Ok(map),
            Some(other) => Err(self.mismatch(name, &other, "map")),
        }
    }

    /// Takes a map of strings; empty if absent.
    pub fn string_map(&mut self, name: &str) -> Result<BTreeMap<String, String>, BodyError> {
        let map = self.map(name)?;
        map.into_iter().map(|(key, value)| Ok((key, self.expect_string(name, value)?))).collect()
    }

    /// Takes a map of string lists; empty if absent.
    pub(crate) fn string_list_map(&mut self, name: &str) -> Result<BTreeMap<String, Vec<String>>, BodyError> {
        let mut lists = BTreeMap::new();
        for (key, value) in self.map(name)? {
            let Value::Array(items) = value else { return Err(self.mismatch(name, &value, "list of strings")) };
            let texts = items.into_iter().map(|item| self.expect_string(name, item)).collect::<Result<_, _>>()?;
            lists.insert(key, texts);
        }
        Ok(lists)
    }

    /// Takes a nested object; `None` if absent.
    pub fn object(&mut self, name: &str) -> Result<Option<Self>, BodyError> {
        self.take(name).map(|value| Self::of(value, &[&self.path, ".", name].concat())).transpose()
    }

    /// Takes a value of a type of the tables of keys; `null` if absent. Durations become nanoseconds.
    pub fn typed(&mut self, name: &str, value_type: ValueType) -> Result<Value, BodyError> {
        let Some(value) = self.take(name) else { return Ok(Value::Null) };
        match (value_type, &value) {
            (ValueType::String, Value::String(_)) | (ValueType::Bool, Value::Bool(_)) => return Ok(value),
            (ValueType::Int, Value::Number(number)) if number.is_i64() => return Ok(value),
            _ => {}
        }
        let mut only = Self { path: self.path.clone(), remaining: vec![(name.to_owned(), value)] };
        let object = |value, table: &KeyTable| {
            let mut fields = Self::of(value, &format!("{}.{name}", self.path))?;
            let mut object = Map::new();
            for key in table.effective {
                let (first, rest) = key.name.split_at_checked(1).unwrap_or_default();
                object.insert(key.name.to_owned(), fields.typed(&(first.to_uppercase() + rest), key.value_type)?);
            }
            fields.finish().map(|()| Value::Object(object))
        };
        Ok(match value_type {
            ValueType::Bool => only.bool(name)?.into(),
            ValueType::Int => only.integer(name)?.into(),
            ValueType::Float => only.float(name)?.into(),
            ValueType::String => only.string(name)?.into(),
            ValueType::Duration => only.duration(name)?.into(),
            ValueType::StringList | ValueType::StringOrList => only.strings(name)?.into(),
            ValueType::StringMap | ValueType::DurationMap => only.string_map(name)?.into_iter().collect(),
            ValueType::StringListMap => only.string_list_map(name)?.into_iter().collect(),
            ValueType::Object(table) => object(only.take(name).into(), table)?,
            ValueType::ObjectList(table) => {
                only.list(name)?.into_iter().map(|it| object(it, table)).collect::<Result<_, _>>()?
            }
            ValueType::ObjectMap(table) => only
                .map(name)?
                .into_iter()
                .map(|(key, it)| Ok((key, object(it, table)?)))
                .collect::<Result<_, BodyError>>()?,
            ValueType::Any => only.take(name).into(),
        })
    }

    /// Drops fields that are valid but have no effect here.
    pub fn ignore(&mut self, names: &[&str]) {
        for name in names {
            self.take(name);
        }
    }

    /// Fails if a field is left that does not have its zero value. `default` is valid for a namespace and a partition.
    pub fn finish(self) -> Result<(), BodyError> {
        for (field, value) in self.remaining.into_iter().filter(|(_, value)| !is_zero_value(value)) {
            match value {
                Value::String(part) if ENTERPRISE_FIELDS.iter().any(|name| is_same_name(&field, name)) => {
                    if part != "default" {
                        return Err(BodyError::EnterpriseOnly { field, part });
                    }
                }
                _ => return Err(BodyError::UnknownField(field)),
            }
        }
        Ok(())
    }

    fn expect_string(&self, name: &str, value: Value) -> Result<String, BodyError> {
        match value {
            Value::String(text) => Ok(text),
            other => Err(self.mismatch(name, &other, "string")),
        }
    }

    /// The error for a field of the wrong type.
    pub fn mismatch(&self, name: &str, found: &Value, expected: &'static str) -> BodyError {
        mismatch(&format!("{}.{name}", self.path), found, expected)
    }
}

/// Whether a value is the zero value of its type, as clients send for unset fields.
fn is_zero_value(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Bool(true) => false,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(map) => map.values().all(is_zero_value),
    }
}

fn mismatch(field: &str, found: &Value, expected: &'static str) -> BodyError {
    let found = match found {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    BodyError::Type { field: field.to_owned(), found, expected }
}

/// Whether the names of two fields differ only in case and underscores.
fn is_same_name(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|name| name.bytes().filter(|byte| *byte != b'_'));
    one.map(|byte| byte.to_ascii_lowercase()).eq(other.map(|byte| byte.to_ascii_lowercase()))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use serde_json::json;

    use super::{BodyError, BodyFields, parse};

    #[test]
    fn bodies() {
        assert_eq!(parse(b""), Err(BodyError::Empty));
        assert_eq!(parse(b" \n"), Err(BodyError::Empty));
        assert_eq!(parse(b"{"), Err(BodyError::Truncated));
        assert_matches!(parse(b"{]"), Err(BodyError::Syntax(_)));
        assert_eq!(parse(b"{\"a\":1} junk"), Ok(json!({"a": 1})));
        let deep = "[".repeat(100_000);
        assert!(parse(deep.as_bytes()).is_err());
    }

    #[test]
    fn invalid_text_is_replaced() {
        for (body, expected) in [
            (b"\"caf\xe9\"".as_slice(), "caf\u{fffd}"),
            (br#""\ud83d\ude00 \uD83D\uDE00 \u00e9\n\\ud800""#, "\u{1f600} \u{1f600} é\n\\ud800"),
            (br#""\udce9a\ud800\"b\ud800\u0041""#, "\u{fffd}a\u{fffd}\"b\u{fffd}A"),
            (br#""\ud83d""#, "\u{fffd}"),
        ] {
            assert_eq!(parse(body), Ok(json!(expected)), "{}", String::from_utf8_lossy(body));
        }
        for broken in [br#""\ud8"#.as_slice(), br#""\udzzz""#, b"\"\\ud80\xff\"", b"\\ud800", br#""\"#] {
            assert!(parse(broken).is_err(), "{}", String::from_utf8_lossy(broken));
        }
    }

    #[test]
    fn field_names_in_any_style() {
        let body = json!({"node_meta": {"a": "b"}, "CHECKID": "c", "port": 7, "skipNodeUpdate": true, "Tags": null});
        let mut fields = BodyFields::of(body, "Body").unwrap();
        assert_eq!(fields.string_map("NodeMeta").unwrap()["a"], "b");
        assert_eq!(fields.string("CheckID").unwrap(), "c");
        assert_eq!(fields.integer("Port").unwrap(), 7);
        assert!(fields.bool("SkipNodeUpdate").unwrap());
        assert!(fields.strings("Tags").unwrap().is_empty());
        fields.finish().unwrap();
    }

    #[test]
    fn unknown_fields_are_named() {
        let empty = json!({"A": null, "B": false, "C": 0, "D": "", "E": [], "F": {"G": {}, "H": 0.0}});
        BodyFields::of(empty, "Body").unwrap().finish().unwrap();
        let fields = BodyFields::of(json!({"Yet": "", "Nope": {"A": 1}}), "Body").unwrap();
        assert_eq!(fields.finish().unwrap_err().to_string(), "json: unknown field \"Nope\"");
    }

    #[test]
    fn wrong_types_are_named() {
        let mut fields = BodyFields::of(json!({"Port": "80", "Tags": ["a", 1], "TTL": "10x"}), "Service").unwrap();
        assert_eq!(
            fields.integer("Port").unwrap_err().to_string(),
            "json: cannot unmarshal string into field Service.Port of type int"
        );
        assert_eq!(
            fields.strings("Tags").unwrap_err().to_string(),
            "json: cannot unmarshal number into field Service.Tags of type string"
        );
        assert_eq!(fields.duration("TTL").unwrap_err().to_string(), "time: unknown unit \"x\" in duration \"10x\"");
        assert!(BodyFields::of(json!([]), "Body").is_err());
    }

    #[test]
    fn durations_as_text_and_number() {
        let mut fields = BodyFields::of(json!({"a": "10s", "b": 5, "c": ""}), "Body").unwrap();
        assert_eq!(fields.duration("a"), Ok(10_000_000_000));
        assert_eq!(fields.duration("b"), Ok(5));
        assert_eq!(fields.duration("c"), Ok(0));
        assert_eq!(fields.duration("d"), Ok(0));
    }

    #[test]
    fn base64_with_line_ends() {
        let mut fields = BodyFields::of(json!({"a": "eHh4\r\neA==\n", "b": "eHh4 eA=="}), "Body").unwrap();
        assert_eq!(fields.base64("a").unwrap(), b"xxxx");
        assert_matches!(fields.base64("b"), Err(BodyError::Base64(_)));
        assert_eq!(fields.base64("c").unwrap(), b"");
    }
}
