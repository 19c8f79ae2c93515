//! Compares `docs/configuration.md` with the settings: each setting has a row with its description, and no key is unknown.
//!
//! With `USHER_WRITE_DOCS=1` the test writes the rows of the page instead. A new row needs only its keys (``| `key` ``).

use std::{collections::BTreeSet, fs, path::PathBuf};

use crate::{
    key::{KeyEffect, KeyTable, Reload, SettingKey, ValueType},
    keys::AGENT_TABLE,
};

const LIST: &str = "\n## Accepted without effect\n";

fn path_of_page() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../docs/configuration.md")
}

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

#[test]
fn every_setting_is_documented_as_it_describes_itself() {
    let page = fs::read_to_string(path_of_page()).unwrap();
    let (rows, list) = page.split_once(LIST).expect("the page ends in a list of keys without effect");
    let (mut documented, mut expected, mut with_reload) = (BTreeSet::new(), Vec::new(), false);
    for line in rows.lines() {
        if line.starts_with("| key |") {
            with_reload = line.contains("| reload |");
        }
        if !line.starts_with("| `") {
            expected.push(line.to_owned());
            continue;
        }
        let cell = line.trim_matches(['|', ' ']).split(" | ").next().unwrap();
        let keys = quoted(cell);
        let mut same =
            keys.iter().map(|path| row(cell, find(path).unwrap_or_else(|| panic!("{path} is no key")), with_reload));
        let first = same.next().unwrap();
        same.for_each(|other| assert_eq!(first, other, "settings that share a row say the same"));
        expected.push(first);
        documented.extend(keys.into_iter().map(str::to_owned));
    }
    if std::env::var_os("USHER_WRITE_DOCS").is_some() {
        fs::write(path_of_page(), format!("{}\n{LIST}{list}", expected.join("\n"))).unwrap();
    } else {
        for (line, expected) in rows.lines().zip(&expected) {
            assert_eq!(line, expected, "USHER_WRITE_DOCS=1 mends the page");
        }
    }
    let without_effect = quoted(list);
    let mut keys = Vec::new();
    all(AGENT_TABLE, "", &mut BTreeSet::new(), &mut keys);
    assert!(keys.len() > 200, "the keys are found");
    for (path, key) in keys {
        let listed = without_effect.contains(&path.as_str());
        assert_eq!(documented.contains(&path), !listed, "{path} stands in one place of docs/configuration.md");
        assert!(takes_effect(key) || listed, "{path} takes no effect");
        assert_eq!(key.help.is_empty(), listed, "{path} says what it is for if it has an effect");
    }
    for path in without_effect {
        // This key has a dot in its name.
        assert!(find(path).is_some() || path == "telemetry.disable_compat_1.9", "{path} is no key");
    }
}
