//! Options of the log. Pure.

use std::time::Duration;

use usher_telemetry::logging::{LogRotation, Options, SyslogTarget, level_by_name};

use super::{ConfigError, invalid, keys::Settings};

/// Rotation age of log files if the configured one is not positive.
const LOG_ROTATE_AGE: Duration = Duration::from_secs(24 * 3600);

/// Options of the log from the settings.
pub(crate) fn log_options(settings: &Settings) -> Result<Options, ConfigError> {
    let level = level_by_name(&settings.log_level).ok_or_else(|| {
        invalid(format!("Invalid log level: {}. Valid log levels are: [TRACE DEBUG INFO WARN ERR]", settings.log_level))
    })?;
    let file = (!settings.log_file.is_empty()).then(|| LogRotation {
        path: settings.log_file.clone(),
        max_bytes: u64::try_from(settings.log_rotate_bytes).unwrap_or(0),
        max_age: settings.log_rotate_duration.positive().unwrap_or(LOG_ROTATE_AGE),
        max_files: settings.log_rotate_max_files,
    });
    let facility = &settings.syslog_facility;
    let known =
        || SyslogTarget::for_facility(facility).ok_or_else(|| invalid(format!("invalid syslog facility: {facility}")));
    let syslog = settings.enable_syslog.then(known).transpose()?;
    Ok(Options { level, json: settings.log_json, file, syslog })
}
