//! Compares the manual with the settings: each setting has one row with its description, and no key is unknown. A row is on
//! the page of its feature, or in `configuration.md`, which also has an index of the others.
//!
//! With `USHER_WRITE_DOCS=1` the test writes the rows and the index instead. A new row needs only its keys (``| `key` |``).

use std::{collections::BTreeSet, fs, path::PathBuf};

use crate::{
    key::{KeyEffect, KeyTable, Reload, SettingKey, ValueType},
    keys::AGENT_TABLE,
};

const MAIN_PAGE: &str = "configuration.md";
/// The head of the index, which the list follows.
const INDEX: &str = "| Settings | Page |\n|---|---|\n";
const LIST: &str = "\n## Accepted without effect\n";

fn manual() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../docs")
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

fn compare_or_write(name: &str, page: &str, expected: &str) {
    if page != expected && std::env::var_os("USHER_WRITE_DOCS").is_some() {
        fs::write(manual().join(name), expected).unwrap();
        return;
    }
    for (line, expected) in page.lines().zip(expected.lines()) {
        assert_eq!(line, expected, "USHER_WRITE_DOCS=1 writes {name}");
    }
}

/// Checks the pages of features. Returns the keys of each, by a link to it.
fn check_feature_pages() -> Vec<(String, Vec<String>)> {
    let paths: BTreeSet<PathBuf> = fs::read_dir(manual()).unwrap().map(|entry| entry.unwrap().path()).collect();
    let mut pages = Vec::new();
    for path in paths.iter().filter(|path| path.extension() == Some("md".as_ref()) && !path.ends_with(MAIN_PAGE)) {
        let (name, page) = (path.file_name().unwrap().to_str().unwrap(), fs::read_to_string(path).unwrap());
        let (expected, keys) = with_current_rows(&page);
        if !keys.is_empty() {
            compare_or_write(name, &page, &expected);
            let title = page.lines().next().unwrap().trim_start_matches("# ");
            pages.push((format!("[{title}]({name}#options)"), keys));
        }
    }
    pages
}

/// A page's row in the index. A table of several keys stands for them if the page has all that are `documented`.
fn index_row(link: &str, keys: &[String], documented: &[String]) -> String {
    let count = |keys: &[String], table: &str| keys.iter().filter(|key| key.starts_with(table)).count();
    let mut names = Vec::new();
    for key in keys {
        let mut tables = key.match_indices('.').map(|(dot, _)| &key[..=dot]);
        let whole = tables.find(|table| count(keys, table) > 1 && count(keys, table) == count(documented, table));
        let name = whole.map_or(key.clone(), |table| format!("{table}*"));
        if !names.contains(&name) {
            names.push(name);
        }
    }
    format!("| `{}` | {link} |\n", names.join("`, `"))
}

#[test]
fn every_setting_is_documented_as_it_describes_itself() {
    let pages = check_feature_pages();
    let page = fs::read_to_string(manual().join(MAIN_PAGE)).unwrap();
    let (tables, rest) = page.split_once(INDEX).expect("an index follows the tables");
    let (_, list) = rest.split_once(LIST).expect("the page ends in a list of keys without effect");
    let (tables, mut documented) = with_current_rows(tables);
    documented.extend(pages.iter().flat_map(|(_, keys)| keys.clone()));
    let index: String = pages.iter().map(|(link, keys)| index_row(link, keys, &documented)).collect();
    compare_or_write(MAIN_PAGE, &page, &format!("{tables}{INDEX}{index}{LIST}{list}"));

    let without_effect = quoted(list);
    let mut keys = Vec::new();
    all(AGENT_TABLE, "", &mut BTreeSet::new(), &mut keys);
    assert!(keys.len() > 200, "the keys are found");
    for (path, key) in keys {
        let listed = without_effect.contains(&path.as_str());
        let rows = documented.iter().filter(|it| **it == path).count();
        assert_eq!(rows + usize::from(listed), 1, "{path} stands in one place of the manual");
        assert!(takes_effect(key) || listed, "{path} takes no effect");
        assert_eq!(key.help.is_empty(), listed, "{path} says what it is for if it has an effect");
    }
    for path in without_effect {
        // This key has a dot in its name.
        assert!(find(path).is_some() || path == "telemetry.disable_compat_1.9", "{path} is no key");
    }
}
