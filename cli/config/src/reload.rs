//! Applies a changed configuration without a restart. Each setting declares what a reload does with it (see [`Reload`]).
//!
//! ```text
//!   settings in force ─┐
//!                      ├─► merge reloadable settings ─► build ─► new Config ─► the agent's parts
//!   files, read again ─┘                                  └─► changed settings ─► the log
//! ```

use serde_json::{Map, Value};
use usher_model::INVALID_DEFINITIONS;

use super::{
    AgentFlags, Config, ConfigError, build, dns,
    key::{KeyTable, Reload, ValueType},
    keys::AGENT_TABLE,
    load_strict,
    sources::MergedConfig,
};

/// The value that is shown for a setting that was removed.
const DEFAULT: &str = "its default";

/// A setting that a reload found changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingChange {
    /// Path of the setting, such as `dns_config.node_ttl`.
    pub setting: String,
    /// New value in the files. A secret is hidden.
    pub value: String,
    /// Whether the value is in force. Otherwise it takes effect at the next start.
    pub in_force: bool,
}

impl SettingChange {
    fn of_list(setting: &str, len: usize) -> Self {
        let value = if len == 0 { DEFAULT.to_owned() } else { format!("{len} in all") };
        Self { setting: setting.to_owned(), value, in_force: true }
    }
}

impl Config {
    /// Reads everything that `flags` name again. Returns the configuration that is in force from then on, and the changes.
    pub fn reload(&self, flags: &AgentFlags) -> Result<(Self, Vec<SettingChange>), ConfigError> {
        let wanted = load_strict(flags, self.parse_join)?;
        let value = merge_reloadable(AGENT_TABLE, &self.values, &wanted.values);
        let services = wanted.agent.services.to_vec();
        let checks = wanted.agent.checks;
        let merged = MergedConfig { value, services, checks, ..MergedConfig::default() };
        let next =
            Self { warnings: wanted.warnings, ..build::build(merged, flags, &self.interfaces, self.parse_join)? };
        dns::check_zones_loaded(&next.dns.policy.zones)?;
        dns::check_emptied_zones(&self.dns.policy.zones, &next.dns.policy.zones)?;
        let mut changes = Vec::new();
        collect_changes(AGENT_TABLE, "", [&self.values, &next.values, &wanted.values], &mut changes);
        let (before, after) = (&self.agent, &next.agent);
        if before.services != after.services {
            changes.push(SettingChange::of_list("services", after.services.len()));
        }
        if before.checks.iter().filter(|check| !check.id.is_spelled(INVALID_DEFINITIONS)).ne(&after.checks) {
            changes.push(SettingChange::of_list("checks", after.checks.len()));
        }
        Ok((next, changes))
    }
}

/// `old` with the reloadable settings of `new`.
fn merge_reloadable(table: &KeyTable, old: &Map<String, Value>, new: &Map<String, Value>) -> Map<String, Value> {
    let mut merged = Map::new();
    for key in table.keys() {
        let (before, after) = (old.get(key.name), new.get(key.name));
        let value = match (key.value_type, key.reload) {
            (ValueType::Object(table), _) if before.is_some() || after.is_some() => {
                Some(Value::Object(merge_reloadable(table, &object(before), &object(after))))
            }
            (_, Reload::Waits) => before.cloned(),
            (_, Reload::Now) => after.cloned(),
            (_, Reload::Replaced | Reload::NotForChecks) => after.or(before).cloned(),
        };
        merged.extend(value.map(|value| (key.name.to_owned(), value)));
    }
    merged
}

fn object(value: Option<&Value>) -> Map<String, Value> {
    value.and_then(Value::as_object).cloned().unwrap_or_default()
}

/// Collects the settings whose configured value changed, and whether the new value is in force. Keys without effect are
/// skipped, because their values may be secrets (`acl_token`).
fn collect_changes(
    table: &KeyTable,
    path: &str,
    [old, now, new]: [&Map<String, Value>; 3],
    changes: &mut Vec<SettingChange>,
) {
    for key in table.effective {
        let values = [old, now, new].map(|values| values.get(key.name));
        let [before, in_force, wanted] = values;
        let setting = format!("{path}{}", key.name);
        if let ValueType::Object(table) = key.value_type {
            let [old, now, new] = values.map(object);
            collect_changes(table, &format!("{setting}."), [&old, &now, &new], changes);
        } else if before != wanted {
            let value = match wanted {
                None => DEFAULT.to_owned(),
                Some(_) if key.secret => "hidden".to_owned(),
                Some(value) => key.value_type.format_value(value),
            };
            changes.push(SettingChange { setting, value, in_force: in_force == wanted });
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn values(value: Value) -> Map<String, Value> {
        value.as_object().cloned().unwrap()
    }

    #[test]
    fn reloadable_settings_change_and_others_wait() {
        let old = values(json!({
            "domain": "a.", "datacenter": "dc1", "cert_file": "old", "encrypt": "SECRET", "acl_token": "SECRET",
            "dns_config": {"only_passing": false, "io_uring": true, "node_ttl": 0}, "recursors": ["1.1.1.1"],
        }));
        let new = values(json!({
            "domain": "b.", "datacenter": "dc2", "encrypt": "ANOTHER", "acl_token": "ANOTHER",
            "dns_config": {"only_passing": true, "io_uring": false, "node_ttl": 90_000_000_000i64},
            "limits": {"kv_max_value_size": 5},
        }));
        let now = merge_reloadable(AGENT_TABLE, &old, &new);
        let mut changes = Vec::new();
        collect_changes(AGENT_TABLE, "", [&old, &now, &new], &mut changes);
        changes.sort_by(|one, other| one.setting.cmp(&other.setting));
        let reported: Vec<_> = changes.iter().map(|it| (it.setting.as_str(), it.value.as_str(), it.in_force)).collect();
        let expected = [
            ("cert_file", "its default", false),
            ("datacenter", "dc2", false),
            ("dns_config.io_uring", "false", false),
            ("dns_config.node_ttl", "1m30s", true),
            ("dns_config.only_passing", "true", true),
            ("domain", "b.", true),
            ("encrypt", "hidden", false),
            ("limits.kv_max_value_size", "5", true),
            ("recursors", "its default", true),
        ];
        assert_eq!(reported, expected);
        let mut none = Vec::new();
        collect_changes(AGENT_TABLE, "", [&new, &new, &new], &mut none);
        assert_eq!(none, []);
    }
}
