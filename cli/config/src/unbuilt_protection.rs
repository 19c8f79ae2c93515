//! Detects settings for protection that is not built. An agent does not start if it would be open where its operator
//! expects it to be closed, unless `run_unprotected` accepts that.
//!
//! Pure: the merged configuration in, a list of problems out. Settings whose protection exists (`acl`, `encrypt`,
//! `verify_incoming`) pass.

use serde_json::{Map, Value};

/// Settings for protection that is not built, each with what stays open without it.
pub(crate) fn find_unbuilt(merged: &Map<String, Value>) -> Vec<String> {
    let enabled = merged.get("auto_config").and_then(|table| table.get("enabled"));
    let requested = enabled == Some(&Value::Bool(true));
    requested
        .then(|| "auto_config.enabled = true (servers do not send any configuration)".to_owned())
        .into_iter()
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unbuilt_protection_is_detected() {
        for (config, expected) in [
            (json!({"auto_config": {"enabled": true}}), true),
            (json!({"auto_config": {"enabled": false}}), false),
            (json!({"verify_incoming": true, "tls": {"defaults": {"verify_incoming": true}}}), false),
            (json!({"auto_encrypt": {"tls": true, "allow_tls": true}, "encrypt_verify_incoming": true}), false),
        ] {
            assert_eq!(!find_unbuilt(config.as_object().unwrap()).is_empty(), expected, "{config}");
        }
    }
}
