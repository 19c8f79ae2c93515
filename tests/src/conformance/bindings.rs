//! Variables of a case for values that differ in each run: ports, saved values and the agent's directory.
//!
//! `${name}` in a step is replaced before the step runs. In expectations, `<port:name>` and `<var:name>` stand for the
//! values.

use std::{collections::HashMap, path::PathBuf, sync::LazyLock};

use regex::Regex;
use serde_json::{Map, Value};

use super::text::plain;

static REFERENCE: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\$\{(\w+(?:@\w+)?)\}").expect("valid"));
static WHOLE: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\A\$\{(\w+(?:@\w+)?)\}\z").expect("valid"));
static WHOLE_INT: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\A\$\{int:(\w+)\}\z").expect("valid"));

/// A saved value.
#[derive(Debug, Clone)]
pub enum SavedValue {
    /// An unmodified response body.
    Bytes(Vec<u8>),
    /// Any other value.
    Value(Value),
}

impl SavedValue {
    /// The text that replaces the variable.
    pub fn text(&self) -> String {
        match self {
            Self::Bytes(bytes) => String::from_utf8_lossy(bytes).into_owned(),
            Self::Value(value) => plain(value),
        }
    }
}

/// The variables of one run.
#[derive(Debug, Default)]
pub struct Bindings {
    /// Ports of the agent and of its fixtures. Ports of other agents have names such as `http@name`.
    pub ports: HashMap<String, u16>,
    /// Values saved by steps.
    pub vars: HashMap<String, SavedValue>,
    /// The agent's directory, `${tmp}`.
    pub directory: PathBuf,
}

impl Bindings {
    /// Replaces the variables in a text. Unknown ones stay.
    pub fn text(&self, text: &str) -> String {
        REFERENCE
            .replace_all(text, |found: &regex::Captures<'_>| {
                let name = &found[1];
                let port = self.ports.get(name).map(u16::to_string);
                let value = port.or_else(|| self.vars.get(name).map(SavedValue::text));
                let value = value.or_else(|| (name == "tmp").then(|| self.directory.display().to_string()));
                value.unwrap_or_else(|| found[0].to_owned())
            })
            .into_owned()
    }

    /// Replaces the variables in the strings and keys of a value. A string that consists only of a port variable or of
    /// `${int:name}` becomes a number.
    pub fn value(&self, value: &Value) -> Value {
        match value {
            Value::String(text) => self.number(text).unwrap_or_else(|| self.text(text).into()),
            Value::Array(list) => list.iter().map(|item| self.value(item)).collect(),
            Value::Object(map) => self.map(map).into(),
            other => other.clone(),
        }
    }

    /// Replaces the variables in an object.
    pub fn map(&self, map: &Map<String, Value>) -> Map<String, Value> {
        map.iter().map(|(key, value)| (self.text(key), self.value(value))).collect()
    }

    fn number(&self, text: &str) -> Option<Value> {
        if let Some(found) = WHOLE.captures(text) {
            return self.ports.get(&found[1]).map(|&port| port.into());
        }
        let found = WHOLE_INT.captures(text)?;
        self.vars.get(&found[1])?.text().parse::<i64>().ok().map(Value::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_replaced_in_texts_keys_and_lists() {
        let mut bindings = Bindings { directory: "/f".into(), ..Bindings::default() };
        bindings.ports.insert("http".to_owned(), 8500);
        bindings.ports.insert("http@b".to_owned(), 8501);
        bindings.vars.insert("i".to_owned(), SavedValue::Value("7".into()));
        let value =
            serde_json::json!({"a${i}": ["${http}", "x${http}", "${tmp}/y", "${int:i}", "${none}", "${http@b}"]});
        let wanted = serde_json::json!({"a7": [8500, "x8500", "/f/y", 7, "${none}", 8501]});
        assert_eq!(bindings.value(&value), wanted);
    }
}
