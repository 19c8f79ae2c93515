//! Validates and merges configuration and definitions by tables of known keys.
//!
//! ```text
//!   parsed text ─► normalise (known keys, types, canonical names) ─► merge (over earlier files) ─► check_ranges
//! ```
//!
//! [`normalise`] brings JSON and HCL to a common form. HCL wraps every object in a list, so a list of one element may
//! stand for the element, and repeated blocks merge as those of two files do. Durations become nanoseconds. Pure. The
//! tables are those of the configuration, and of the definitions of services and checks.

pub mod key;

use std::fmt;

use serde_json::{Map, Number, Value};

use self::key::{KeyEffect, KeyTable, SettingKey, ValueType};
use crate::{duration, values::did_you_mean};

/// Maximum number of unknown keys that an error names.
const MAX_UNKNOWN_KEYS: usize = 32;

/// The source of a value, where files and HTTP bodies follow different rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InputSource {
    /// Configuration and definition files, JSON or HCL. A list of one element may stand for the element.
    File,
    /// HTTP bodies. Durations may be numbers of nanoseconds.
    Api,
}

/// A value that does not match its table.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SchemaError {
    #[error("{}", unknown_text(.0))]
    UnknownKeys(Vec<UnknownKey>),
    #[error("'{path}' expected {expected}, got {found}")]
    WrongType { path: String, expected: &'static str, found: &'static str },
    /// A namespace or partition other than `default`, which only Consul Enterprise has.
    #[error("{path} {part:?}: only \"default\" exists; others are a Consul Enterprise feature")]
    EnterpriseOnly { path: String, part: String },
    #[error("{path}: invalid duration: {problem}")]
    Duration { path: String, problem: String },
}

/// An unknown key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownKey {
    pub path: String,
    pub suggestion: Option<&'static str>,
}

fn unknown_text(keys: &[UnknownKey]) -> String {
    let line = |key: &UnknownKey| match key.suggestion {
        Some(suggestion) => format!("invalid config key {} (did you mean {suggestion}?)", key.path),
        None => format!("invalid config key {}", key.path),
    };
    keys.iter().map(line).collect::<Vec<_>>().join(", ")
}

/// A key that is accepted without effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IneffectiveKey {
    pub path: String,
    pub effect: KeyEffect,
}

/// A value in its canonical form, with its keys that have no effect.
#[derive(Debug, Default)]
pub struct NormalisedObject {
    /// The value, with canonical names, without wrapping lists, and with durations in nanoseconds.
    pub value: Map<String, Value>,
    pub ineffective: Vec<IneffectiveKey>,
}

/// Validates `value` by `table` and returns its canonical form. Reports several unknown keys at once, but only the first
/// wrong type.
pub fn normalise(value: &Value, table: &KeyTable, source: InputSource) -> Result<NormalisedObject, SchemaError> {
    let mut normaliser = Normaliser { source, unknown: Vec::new(), ineffective: Vec::new() };
    let value = match normaliser.table(value, table, KeyPath::Top)? {
        Value::Object(map) => map,
        _ => Map::new(),
    };
    if !normaliser.unknown.is_empty() {
        return Err(SchemaError::UnknownKeys(normaliser.unknown));
    }
    Ok(NormalisedObject { value, ineffective: normaliser.ineffective })
}

/// The place of a value. It becomes text only for a message, since a long key may have many values below it.
#[derive(Clone, Copy)]
enum KeyPath<'a> {
    Top,
    Field(&'a Self, &'a str),
    /// A key or a position, in brackets.
    Item(&'a Self, &'a dyn fmt::Display),
}

impl fmt::Display for KeyPath<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Top => formatter.write_str("the top level"),
            Self::Field(Self::Top, name) => formatter.write_str(name),
            Self::Field(parent, name) => write!(formatter, "{parent}.{name}"),
            Self::Item(parent, key) => write!(formatter, "{parent}[{key}]"),
        }
    }
}

struct Normaliser {
    source: InputSource,
    unknown: Vec<UnknownKey>,
    ineffective: Vec<IneffectiveKey>,
}

impl Normaliser {
    fn table(&mut self, value: &Value, table: &KeyTable, path: KeyPath<'_>) -> Result<Value, SchemaError> {
        let mut merged = Map::new();
        for block in self.blocks(value, path)? {
            table.merge(&mut merged, self.block(block, table, path)?);
        }
        Ok(Value::Object(merged))
    }

    /// An object, or in a file the objects of a repeated block.
    fn blocks<'v>(&self, value: &'v Value, path: KeyPath<'_>) -> Result<Vec<&'v Map<String, Value>>, SchemaError> {
        let blocks = match (self.repeated_blocks(value), path) {
            (None, _) | (_, KeyPath::Top) => std::slice::from_ref(self.unwrap_one(value)),
            (Some(repeated), _) => repeated,
        };
        blocks.iter().map(|block| block.as_object().ok_or_else(|| wrong_type(path, "a map", block))).collect()
    }

    fn repeated_blocks<'v>(&self, value: &'v Value) -> Option<&'v [Value]> {
        let items = value.as_array()?;
        (self.source == InputSource::File && items.len() > 1 && items.iter().all(Value::is_object)).then_some(items)
    }

    fn block(
        &mut self,
        object: &Map<String, Value>,
        table: &KeyTable,
        path: KeyPath<'_>,
    ) -> Result<Map<String, Value>, SchemaError> {
        let mut result = Map::new();
        let mut definitions = Map::new();
        for (name, value) in object {
            let path = KeyPath::Field(&path, name);
            let Some(key) = table.find(name) else {
                if self.unknown.len() < MAX_UNKNOWN_KEYS {
                    let suggestion = did_you_mean(name, table.keys().map(|key| key.name));
                    self.unknown.push(UnknownKey { path: path.to_string(), suggestion });
                }
                continue;
            };
            if !matches!(key.effect, KeyEffect::Used | KeyEffect::Ignored) && !value.is_null() {
                self.ineffective.push(IneffectiveKey { path: path.to_string(), effect: key.effect });
            }
            if let (InputSource::Api, KeyEffect::Enterprise, Some(part)) = (self.source, key.effect, value.as_str())
                && !matches!(part, "" | "default")
            {
                return Err(SchemaError::EnterpriseOnly { path: path.to_string(), part: part.to_owned() });
            }
            // `null` counts as absent, and a value of any type has no effect.
            if value.is_null() || matches!(key.value_type, ValueType::Any) {
                continue;
            }
            if let Some(blocks) = self.repeated_blocks(value)
                && let Some(list) = table.list_for(key)
            {
                let items = blocks.iter().map(|block| self.value(block, key.value_type, path));
                definitions.insert(list.name.to_owned(), items.collect::<Result<_, _>>()?);
            } else {
                result.insert(key.name.to_owned(), self.value(value, key.value_type, path)?);
            }
        }
        table.merge(&mut result, definitions);
        Ok(result)
    }

    fn value(&mut self, value: &Value, kind: ValueType, path: KeyPath<'_>) -> Result<Value, SchemaError> {
        match kind {
            ValueType::Any => Ok(Value::Null),
            ValueType::Object(table) => self.table(value, table, path),
            ValueType::StringList => self.texts(value, path),
            ValueType::StringOrList if value.is_string() => Ok(Value::Array(vec![value.clone()])),
            ValueType::StringOrList => self.texts(value, path),
            ValueType::ObjectList(table) => {
                self.list(value, "a list", path, |normaliser, item, path| normaliser.table(item, table, path))
            }
            ValueType::StringMap => {
                self.map(value, path, |normaliser, item, path| normaliser.scalar(item, ValueType::String, path))
            }
            ValueType::StringListMap => self.map(value, path, |normaliser, item, path| normaliser.texts(item, path)),
            ValueType::DurationMap => {
                self.map(value, path, |normaliser, item, path| normaliser.scalar(item, ValueType::Duration, path))
            }
            ValueType::ObjectMap(table) => {
                self.map(value, path, |normaliser, item, path| normaliser.table(item, table, path))
            }
            ValueType::Bool | ValueType::Int | ValueType::Float | ValueType::String | ValueType::Duration => {
                self.scalar(value, kind, path)
            }
        }
    }

    fn texts(&mut self, value: &Value, path: KeyPath<'_>) -> Result<Value, SchemaError> {
        self.list(value, "a list of strings", path, |normaliser, item, path| {
            normaliser.scalar(item, ValueType::String, path)
        })
    }

    fn list(
        &mut self,
        value: &Value,
        expected: &'static str,
        path: KeyPath<'_>,
        mut item: impl FnMut(&mut Self, &Value, KeyPath<'_>) -> Result<Value, SchemaError>,
    ) -> Result<Value, SchemaError> {
        let items = match value {
            Value::Array(items) => items.as_slice(),
            // In files, an object may stand for a list with that object.
            Value::Object(_) if self.source == InputSource::File => std::slice::from_ref(value),
            other => return Err(wrong_type(path, expected, other)),
        };
        let mut result = Vec::with_capacity(items.len());
        for (number, value) in items.iter().enumerate() {
            if value.is_null() {
                continue;
            }
            result.push(item(self, value, KeyPath::Item(&path, &number))?);
        }
        Ok(Value::Array(result))
    }

    fn map(
        &mut self,
        value: &Value,
        path: KeyPath<'_>,
        mut item: impl FnMut(&mut Self, &Value, KeyPath<'_>) -> Result<Value, SchemaError>,
    ) -> Result<Value, SchemaError> {
        let mut result = Map::new();
        for (name, value) in self.blocks(value, path)?.into_iter().flatten() {
            if value.is_null() {
                continue;
            }
            match (result.get_mut(name), item(self, value, KeyPath::Item(&path, name))?) {
                (Some(Value::Object(earlier)), Value::Object(more)) => earlier.extend(more),
                (_, value) => _ = result.insert(name.clone(), value),
            }
        }
        Ok(Value::Object(result))
    }

    fn scalar(&mut self, value: &Value, kind: ValueType, path: KeyPath<'_>) -> Result<Value, SchemaError> {
        let value = self.unwrap_one(value);
        let fits = match kind {
            ValueType::Bool => value.as_bool().map(Value::from),
            ValueType::Int => whole(value).map(Value::from),
            ValueType::Float => value.as_f64().and_then(Number::from_f64).map(Value::Number),
            ValueType::String => value.as_str().map(Value::from),
            ValueType::Duration => return self.duration(value, path),
            _ => None,
        };
        fits.ok_or_else(|| wrong_type(path, kind.expected(), value))
    }

    fn duration(&self, value: &Value, path: KeyPath<'_>) -> Result<Value, SchemaError> {
        if let Value::String(text) = value {
            let nanoseconds = duration::parse(text)
                .map_err(|error| SchemaError::Duration { path: path.to_string(), problem: error.to_string() })?;
            return Ok(Value::from(nanoseconds));
        }
        if self.source == InputSource::Api
            && let Some(nanoseconds) = value.as_i64()
        {
            return Ok(Value::from(nanoseconds));
        }
        if self.source == InputSource::Api
            && let Some(number) = value.as_f64()
        {
            // The cast truncates to whole nanoseconds and saturates. The user of the value refuses what is out of
            // range.
            #[expect(clippy::cast_possible_truncation, reason = "saturating on purpose")]
            return Ok(Value::from(number as i64));
        }
        Err(wrong_type(path, ValueType::Duration.expected(), value))
    }

    /// In files, replaces a list of one element by the element, since HCL wraps every object.
    fn unwrap_one<'v>(&self, value: &'v Value) -> &'v Value {
        match value {
            Value::Array(items) if self.source == InputSource::File => match items.as_slice() {
                [one] => one,
                _ => value,
            },
            _ => value,
        }
    }
}

/// An integer, or a number without a fraction: `80.0`, but not `80.5`.
fn whole(value: &Value) -> Option<i64> {
    if let Some(number) = value.as_i64() {
        return Some(number);
    }
    let number = value.as_f64().filter(|number| number.fract() == 0.0 && number.abs() < 9e15)?;
    #[expect(clippy::cast_possible_truncation, reason = "whole and within 53 bits")]
    Some(number as i64)
}

impl ValueType {
    fn expected(self) -> &'static str {
        match self {
            Self::Bool => "a boolean",
            Self::Int => "a whole number",
            Self::Float => "a number",
            Self::String => "a string",
            Self::Duration => "a duration such as \"10s\"",
            Self::StringList => "a list of strings",
            Self::StringOrList => "a string or a list of strings",
            Self::ObjectList(_) => "a list",
            Self::StringMap | Self::StringListMap | Self::DurationMap | Self::Object(_) | Self::ObjectMap(_) => "a map",
            Self::Any => "any value",
        }
    }
}

fn wrong_type(path: KeyPath<'_>, expected: &'static str, found: &Value) -> SchemaError {
    let found = match found {
        Value::Null => "null",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "a list",
        Value::Object(_) => "a map",
    };
    SchemaError::WrongType { path: path.to_string(), expected, found }
}

impl KeyTable {
    /// The list of which `key` defines one item, such as `services` for `service`. Such blocks do not merge.
    fn list_for(&self, key: &SettingKey) -> Option<&SettingKey> {
        self.find(&format!("{}s", key.name)).filter(|list| matches!(list.value_type, ValueType::ObjectList(_)))
    }

    /// Merges `over` into `base`, both normalised by this table. Lists are appended, maps and objects merged; any other
    /// value of `over` replaces that of `base`.
    pub fn merge(&self, base: &mut Map<String, Value>, over: Map<String, Value>) {
        for (name, value) in over {
            let Some(existing) = base.get_mut(&name) else {
                base.insert(name, value);
                continue;
            };
            let kind = self.find(&name).map_or(ValueType::Any, |key| key.value_type);
            match (kind, existing, value) {
                (
                    ValueType::StringList | ValueType::StringOrList | ValueType::ObjectList(_),
                    Value::Array(existing),
                    Value::Array(more),
                ) => existing.extend(more),
                (ValueType::Object(table), Value::Object(existing), Value::Object(more)) => table.merge(existing, more),
                (_, Value::Object(existing), Value::Object(more)) => existing.extend(more),
                (_, existing, value) => *existing = value,
            }
        }
    }

    /// Checks that the numbers in `value`, which is normalised by this table, are in range. The error names the key.
    pub fn check_ranges(&self, value: &Map<String, Value>) -> Result<(), String> {
        self.check_ranges_at(KeyPath::Top, value)
    }

    fn check_ranges_at(&self, path: KeyPath<'_>, value: &Map<String, Value>) -> Result<(), String> {
        for (name, value) in value {
            let Some(key) = self.find(name) else { continue };
            let path = KeyPath::Field(&path, name);
            match (key.value_type, value) {
                (ValueType::Object(table), Value::Object(value)) => table.check_ranges_at(path, value)?,
                (ValueType::Int, value) => {
                    let wrong = value.as_i64().and_then(|number| Some((number, key.violated_bound(number)?)));
                    if let Some((number, bound)) = wrong {
                        return Err(format!("{path} cannot be {number}. Must be {bound}"));
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }
}

impl SettingKey {
    /// The bound that a number violates, in Consul's words; `None` if it is in range.
    fn violated_bound(&self, number: i64) -> Option<String> {
        let [type_min, type_max] = self.type_range;
        let (min, max) = (self.min.unwrap_or(type_min), self.max.unwrap_or(type_max));
        if (min..=max).contains(&number) {
            return None;
        }
        Some(match (min, max) {
            (i64::MIN, max) => format!("at most {max}"),
            (0, _) if number < 0 => "greater than or equal to zero".to_owned(),
            (1, i64::MAX) => "greater than zero".to_owned(),
            (min, max) => format!("between {min} and {max}"),
        })
    }
}
