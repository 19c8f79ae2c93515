//! Compares `docs/configuration.md` with the settings: each setting has one row with its description, and no key is unknown.
//!
//! With `UPDATE_EXPECT=1` the test writes the rows instead. A new row needs only its keys (``| `key` |``).

use std::collections::BTreeSet;

use crate::{
    key::{KeyEffect, KeyTable, Reload, SettingKey, ValueType},
    keys::AGENT_TABLE,
};

/// The parts of a text that are in backticks.
fn quoted(text: &str) -> Vec<&str> {
    text.split('`').skip(1).step_by(2).collect()
}

fn type_of(kind: ValueType) -> &'static str {
    match kind {
        ValueType::Bool => "boolean",
        ValueType::Int => "integer",
        ValueType::Float => "number",
        ValueType::String => "string",
        ValueType::Duration => "duration",
        ValueType::StringList => "list",
        ValueType::StringOrList => "string or list",
        ValueType::StringMap => "map",
        ValueType::StringListMap => "map of lists",
        ValueType::DurationMap => "map of durations",
        ValueType::ObjectMap(_) => "map of objects",
        ValueType::ObjectList(_) => "list of objects",
        ValueType::Object(_) | ValueType::Any => "",
    }
}

fn default_of(key: &SettingKey) -> String {
    if !key.default_text.is_empty() {
        return key.default_text.to_owned();
    }
    let default = key.default_value();
    let default = if default.is_empty() && matches!(key.value_type, ValueType::Bool) { "false" } else { &default };
    match (default, key.dev) {
        ("", _) => String::new(),
        (default, "") => format!("`{default}`"),
        (default, dev) => format!("`{default}`, `{dev}` with `-dev`"),
    }
}

/// The table row of a setting, with `keys` in its first cell.
fn row(keys: &str, key: &SettingKey, with_reload: bool) -> String {
    let reload = match key.reload {
        Reload::Waits => "no",
        Reload::Now | Reload::Replaced => "yes",
        Reload::NotForChecks => "yes, not for checks",
    };
    let mut cells = vec![keys.to_owned(), type_of(key.value_type).to_owned(), default_of(key)];
    cells.extend(with_reload.then(|| reload.to_owned()));
    cells.push(key.help.to_owned());
    let cells = cells.iter().map(|cell| if cell.is_empty() { " |".to_owned() } else { format!(" {cell} |") });
    format!("|{}", cells.collect::<String>())
}

fn takes_effect(key: &SettingKey) -> bool {
    key.effect == KeyEffect::Used
}

/// Paths of all keys. A table without effect counts as one key. A table that several keys share is listed once:
/// `service` and `check` come first and stand for `services` and `checks`.
fn all(table: &KeyTable, path: &str, seen: &mut BTreeSet<&'static str>, keys: &mut Vec<(String, &'static SettingKey)>) {
    for key in table.ineffective.iter().chain(table.effective) {
        let path = format!("{path}{}", key.name);
        if !takes_effect(key) || !matches!(key.value_type, ValueType::Object(_)) {
            keys.push((path.clone(), key));
        }
        if let Some(table) = key.value_type.inner().filter(|table| takes_effect(key) && seen.insert(table.name)) {
            all(table, &format!("{path}."), seen, keys);
        }
    }
}

fn find(path: &str) -> Option<&'static SettingKey> {
    let mut table = Some(AGENT_TABLE);
    let mut found = None;
    for name in path.split('.') {
        found = Some(table.and_then(|table| table.find(name))?);
        table = found.and_then(|key| key.value_type.inner());
    }
    found
}

/// The text with current rows in its tables of settings, and the keys of these rows.
fn with_current_rows(text: &str) -> (String, Vec<String>) {
    let (mut current, mut documented, mut head) = (String::new(), Vec::new(), None);
    for line in text.lines() {
        if line.starts_with("| Setting | Type |") {
            head = Some(line);
        } else if line.is_empty() {
            head = None;
        }
        let Some(head) = head.filter(|_| line.starts_with("| `")) else {
            current += &format!("{line}\n");
            continue;
        };
        let cell = line.trim_matches(['|', ' ']).split(" | ").next().unwrap();
        let keys = quoted(cell).into_iter().map(|path| find(path).unwrap_or_else(|| panic!("{path} is no key")));
        let rows: BTreeSet<String> = keys.map(|key| row(cell, key, head.contains("| Reload |"))).collect();
        assert_eq!(rows.len(), 1, "settings that share a row say the same: {rows:?}");
        current += &format!("{}\n", rows.first().unwrap());
        documented.extend(quoted(cell).into_iter().map(str::to_owned));
    }
    (current, documented)
}

#[test]
fn every_setting_is_documented_as_it_describes_itself() {
    let page = expect_test::expect_file![concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/configuration.md")];
    let (text, documented) = with_current_rows(&page.data());
    page.assert_eq(&text);

    let mut keys = Vec::new();
    all(AGENT_TABLE, "", &mut BTreeSet::new(), &mut keys);
    assert!(keys.len() > 200, "the keys are found");
    for (path, key) in keys {
        // The page describes these in a sentence.
        let repeats_another = key.help.starts_with("Deprecated name")
            || ["tls.https.", "tls.internal_rpc."].iter().any(|table| path.starts_with(table));
        let rows = documented.iter().filter(|it| **it == path).count();
        assert_eq!(rows, usize::from(!key.help.is_empty() && !repeats_another), "rows of {path} in the manual");
        assert!(takes_effect(key) || key.help.is_empty(), "{path} takes no effect");
    }
}
