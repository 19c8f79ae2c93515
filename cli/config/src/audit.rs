//! Validates the settings of the audit log. Pure.

use std::{collections::BTreeSet, time::Duration};

use usher_telemetry::{
    audit::{AuditOptions, AuditSink},
    logging::LogRotation,
};

use super::{ConfigError, Warning, keys};

/// Default permissions of the files: the events tell who does what.
const DEFAULT_MODE: u32 = 0o600;

/// Options of the audit log; `None` if it is disabled. Without any file it stays off, with a warning: Consul's open-source
/// edition starts with such settings, too.
pub(crate) fn audit_options(
    settings: &keys::Audit,
    warnings: &mut Vec<Warning>,
) -> Result<Option<AuditOptions>, ConfigError> {
    if !settings.enabled {
        return Ok(None);
    }
    if settings.sink.values().all(|sink| sink.path.is_empty()) {
        let text = "audit.enabled has no effect without a file. Add one: audit { sink \"all\" { path = \"/FILE\" } }";
        warnings.push(Warning(text.to_owned()));
        return Ok(None);
    }
    let mut paths = BTreeSet::new();
    let mut sinks = Vec::with_capacity(settings.sink.len());
    for (name, sink) in &settings.sink {
        let invalid = |problem: String| ConfigError::Invalid(format!("audit.sink \"{name}\": {problem}"));
        sinks.push(audit_sink(name, sink).map_err(invalid)?);
        if !paths.insert(&sink.path) {
            return Err(invalid(format!("another sink has the same path, \"{}\"", sink.path)));
        }
    }
    Ok(Some(AuditOptions { sinks, reads: settings.reads }))
}

fn audit_sink(name: &str, sink: &keys::AuditSink) -> Result<AuditSink, String> {
    for (key, value, known) in [
        ("type", &sink.r#type, "file"),
        ("format", &sink.format, "json"),
        ("delivery_guarantee", &sink.delivery_guarantee, "best-effort"),
    ] {
        if !value.is_empty() && value != known {
            return Err(format!("{key} cannot be \"{value}\": there is only \"{known}\""));
        }
    }
    if sink.path.is_empty() || sink.path.ends_with('/') {
        return Err(format!("path must be that of a file, not \"{}\"", sink.path));
    }
    let mode = match sink.mode.as_str() {
        "" => DEFAULT_MODE,
        text => u32::from_str_radix(text, 8)
            .ok()
            // The agent opens its own files again.
            .filter(|mode| *mode <= 0o777 && mode & 0o600 == 0o600)
            .ok_or_else(|| format!("mode \"{text}\" is not an octal file mode that lets the owner read and write"))?,
    };
    let rotation = LogRotation {
        path: sink.path.clone(),
        max_bytes: u64::try_from(sink.rotate_bytes).unwrap_or(0),
        max_age: sink.rotate_duration.positive().unwrap_or(Duration::MAX),
        max_files: sink.rotate_max_files,
    };
    Ok(AuditSink { name: name.to_owned(), rotation, mode })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{load_error, load_valid};

    #[test]
    fn sinks_have_the_settings_of_consul() {
        assert_eq!(load_valid("audit { sink \"a\" { type = \"other\" } }").audit, None, "it is disabled");
        let audit = load_valid(
            "audit { enabled = true reads = true
               sink \"a\" { path = \"/a\" }
               sink \"b\" { type = \"file\" format = \"json\" path = \"/b\" delivery_guarantee = \"best-effort\"
                 mode = \"0640\" rotate_bytes = 5 rotate_duration = \"24h\" rotate_max_files = 15 } }",
        );
        let sink = |name: &str, mode, max_bytes, max_age, max_files| AuditSink {
            name: name.to_owned(),
            rotation: LogRotation { path: format!("/{name}"), max_bytes, max_age, max_files },
            mode,
        };
        let day = Duration::from_secs(86_400);
        let sinks = vec![sink("a", 0o600, 0, Duration::MAX, 0), sink("b", 0o640, 5, day, 15)];
        assert_eq!(audit.audit, Some(AuditOptions { sinks, reads: true }));
    }

    #[test]
    fn an_audit_log_without_a_file_is_warned_of() {
        let config = load_valid("audit { enabled = true sink \"a\" { type = \"file\" } }");
        assert_eq!(config.audit, None);
        let is_expected = |warning: &Warning| warning.0.starts_with("audit.enabled has no effect without a file");
        assert!(config.warnings.iter().any(is_expected), "{:?}", config.warnings);
    }

    #[test]
    fn what_an_audit_log_cannot_be_is_refused() {
        for (text, expected) in [
            ("sink \"a\" {} sink \"b\" { path = \"/b\" }", "audit.sink \"a\": path must be that of a file, not \"\""),
            ("sink \"a\" { path = \"/logs/\" }", "audit.sink \"a\": path must be that of a file, not \"/logs/\""),
            (
                "sink \"a\" { path = \"/a\" type = \"syslog\" }",
                "audit.sink \"a\": type cannot be \"syslog\": there is only \"file\"",
            ),
            ("sink \"a\" { path = \"/a\" format = \"text\" }", "format cannot be \"text\": there is only \"json\""),
            (
                "sink \"a\" { path = \"/a\" delivery_guarantee = \"enforced\" }",
                "delivery_guarantee cannot be \"enforced\": there is only \"best-effort\"",
            ),
            ("sink \"a\" { path = \"/a\" mode = \"rw\" }", "mode \"rw\" is not an octal file mode"),
            ("sink \"a\" { path = \"/a\" mode = \"0400\" }", "mode \"0400\" is not an octal file mode"),
            ("sink \"a\" { mode = \"rw\" } sink \"a\" { path = \"/a\" }", "is not an octal file mode"),
            ("sink \"a\" { path = \"/a\" } sink \"b\" { path = \"/a\" }", "another sink has the same path, \"/a\""),
        ] {
            let error = load_error(&format!("audit {{ enabled = true {text} }}"));
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
