//! Settings in `audit { … }`: the audit log.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::{
    super::key::{DurationNs, KeyTable, Reload::Now, SettingGroup, SettingKey, ValueType, settings, used},
    unsupported,
};

settings! {
    /// The audit log.
    pub(crate) struct Audit { ineffective: unsupported::AUDIT }
    enabled: bool { reload: Now,
        help: "Record [who changes what](access-control.md#audit-log) through this agent, and what is refused." }
    reads: bool { reload: Now, help: "Also record reads that are allowed." }
    sink: BTreeMap<String, AuditSink> { reload: Now,
        help: "Files of the audit log, by name: `sink \"all\" { path = \"/var/log/usher/audit.json\" }`. Each gets every event." }
}

/// A file of the audit log.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct AuditSink {
    pub(crate) r#type: String,
    pub(crate) format: String,
    pub(crate) path: String,
    pub(crate) delivery_guarantee: String,
    pub(crate) mode: String,
    pub(crate) rotate_bytes: i64,
    pub(crate) rotate_duration: DurationNs,
    pub(crate) rotate_max_files: i64,
}

impl SettingGroup for AuditSink {
    const TABLE: &'static KeyTable = &KeyTable {
        name: "AuditSink",
        effective: &[
            key("type", ValueType::String, "`file`", "Type of the sink. Only `file` is supported."),
            key("format", ValueType::String, "`json`", "Format of the events. Only `json` is supported."),
            key("path", ValueType::String, "", "The file. Required."),
            key(
                "delivery_guarantee",
                ValueType::String,
                "`best-effort`",
                "Delivery guarantee. Only `best-effort` is supported: requests do not wait for the file.",
            ),
            key("mode", ValueType::String, "`0600`", "Permissions of the file, in octal."),
            key(
                "rotate_bytes",
                ValueType::Int,
                "`0`",
                "Size in bytes at which the file is rotated. 0 for no limit. Rotated files have a timestamp in their names.",
            ),
            key("rotate_duration", ValueType::Duration, "no limit", "Age at which the file is rotated."),
            key("rotate_max_files", ValueType::Int, "`0`", "Number of rotated files to keep. 0 for all, -1 for none."),
        ],
        ..KeyTable::NONE
    };
}

const fn key(name: &'static str, kind: ValueType, default_text: &'static str, help: &'static str) -> SettingKey {
    SettingKey { default_text, reload: Now, ..used(name, kind, help) }
}
