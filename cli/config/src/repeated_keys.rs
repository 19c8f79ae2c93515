//! Finds keys that a JSON object has more than once. JSON parsers keep the last value, and the others would be lost
//! without a word. Pure.

use std::{collections::HashSet, fmt};

use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

/// Paths of keys that their object has more than once, such as `service` or `service.check`. Empty if the text is no
/// JSON.
pub(crate) fn repeated_keys(text: &str) -> Vec<String> {
    let mut found = Vec::new();
    let walk = Walk { path: String::new(), found: &mut found };
    match walk.deserialize(&mut serde_json::Deserializer::from_str(text)) {
        Ok(()) => found,
        Err(_) => Vec::new(),
    }
}

/// Visits a value and everything in it.
struct Walk<'a> {
    path: String,
    found: &'a mut Vec<String>,
}

impl<'de> DeserializeSeed<'de> for Walk<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Walk<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("any value")
    }

    fn visit_bool<E>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E>(self, _: &str) -> Result<(), E> {
        Ok(())
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        while items.next_element_seed(Walk { path: self.path.clone(), found: &mut *self.found })?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        let mut seen = HashSet::new();
        while let Some(key) = entries.next_key::<String>()? {
            let path = if self.path.is_empty() { key.clone() } else { format!("{}.{key}", self.path) };
            if !seen.insert(key) && !self.found.contains(&path) {
                self.found.push(path.clone());
            }
            entries.next_value_seed(Walk { path, found: &mut *self.found })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::repeated_keys;

    #[test]
    fn each_repeated_key_is_found_once() {
        for (text, expected) in [
            (r#"{"a": 1, "b": [{"a": null}, {"a": -1.5}], "c": {"a": "x"}}"#, &[][..]),
            (r#"{"service": {"name": "a"}, "service": {"name": "b"}, "service": 1}"#, &["service"]),
            (r#"{"services": [{"check": {}, "port": 1, "check": true}]}"#, &["services.check"]),
            ("{\"a\": 1, \"a\": ", &[]),
        ] {
            assert_eq!(repeated_keys(text), expected, "{text}");
        }
    }
}
