//! Parses JSON whose objects may have a key more than once. JSON parsers keep the last value, and the others would be lost
//! without a word. Here repeated services and checks all count, as repeated blocks do in HCL, and other keys are reported.
//! Pure.

use std::{collections::HashSet, fmt};

use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use usher_syntax::key_path;

/// The value of a text, and the paths of the keys of which only the last value counts, such as `service.port`.
pub(crate) fn parse_json(text: &str) -> Result<(Value, Vec<String>), serde_json::Error> {
    let mut repeated = Vec::new();
    let mut input = serde_json::Deserializer::from_str(text);
    let value = ValueReader { path: "", repeated: &mut repeated }.deserialize(&mut input)?;
    input.end()?;
    let mut seen = HashSet::new();
    repeated.retain(|path| seen.insert(path.clone()));
    Ok((value, repeated))
}

/// The key of the list that takes the earlier values of the key at this path, if they are definitions.
fn list_of_definitions(path: &str) -> Option<&'static str> {
    match path {
        "service" | "services" => Some("services"),
        "check" | "checks" | "service.check" | "service.checks" | "services.check" | "services.checks" => {
            Some("checks")
        }
        _ => None,
    }
}

fn into_items(value: Value) -> Vec<Value> {
    match value {
        Value::Array(items) => items,
        Value::Null => Vec::new(),
        one => vec![one],
    }
}

/// Reads a value and everything in it.
struct ValueReader<'a> {
    path: &'a str,
    repeated: &'a mut Vec<String>,
}

impl<'de> DeserializeSeed<'de> for ValueReader<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueReader<'_> {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("any value")
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(item) =
            items.next_element_seed(ValueReader { path: self.path, repeated: &mut *self.repeated })?
        {
            list.push(item);
        }
        Ok(list.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut object = Map::new();
        let mut definitions = Vec::new();
        while let Some(key) = entries.next_key::<String>()? {
            let path = key_path::of_key(self.path, &key);
            let value = entries.next_value_seed(ValueReader { path: &path, repeated: &mut *self.repeated })?;
            let Some(earlier) = object.insert(key, value) else { continue };
            match list_of_definitions(&path) {
                Some(list) => definitions.push((list, earlier)),
                None => self.repeated.push(path),
            }
        }
        for list in ["services", "checks"] {
            let earlier = definitions.extract_if(.., |(key, _)| *key == list).flat_map(|(_, value)| into_items(value));
            let mut items: Vec<Value> = earlier.collect();
            if !items.is_empty() {
                items.extend(object.remove(list).map_or_default(into_items));
                object.insert(list.to_owned(), items.into());
            }
        }
        Ok(object.into())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::parse_json;

    #[test]
    fn repeated_definitions_all_count_and_other_keys_are_found_once() {
        for (text, value, repeated) in [
            (r#"{"a": 1, "b": [{"a": null}, {"a": -1.5}]}"#, json!({"a": 1, "b": [{"a": null}, {"a": -1.5}]}), &[][..]),
            (r#"{"a": 1, "a": 2, "a": true}"#, json!({"a": true}), &["a"]),
            (
                r#"{"service": "a", "services": ["b"], "service": "c"}"#,
                json!({"services": ["a", "b"], "service": "c"}),
                &[],
            ),
            (
                r#"{"services": [{"check": "a", "port": 1, "check": "b", "port": 2}]}"#,
                json!({"services": [{"checks": ["a"], "check": "b", "port": 2}]}),
                &["services.port"],
            ),
        ] {
            let parsed = parse_json(text).unwrap();
            assert_eq!(parsed.0, value, "{text}");
            assert_eq!(parsed.1, repeated, "{text}");
        }
        assert!(parse_json("{} {}").is_err());
    }
}
