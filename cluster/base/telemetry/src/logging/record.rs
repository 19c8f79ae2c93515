//! Formats a log event as a line of text or JSON, as Consul 1.8 does.
//!
//! ```text
//!     2026-11-22T10:20:28.123Z [INFO]  agent: Started DNS server: address=127.0.0.1:8600 network=udp
//! ```
//!
//! Pure: the time is an argument. Control characters are escaped, so that no client input can forge a line.

use std::fmt::{self, Write as _};

use jiff::Timestamp;
use serde_json::{Map, Value};
use tracing::{
    Event, Level,
    field::{Field, Visit},
};

/// Limit of fields per event; further ones are dropped.
const MAX_FIELDS: usize = 32;

/// Message and fields of a `tracing` event.
#[derive(Debug, Default)]
pub(super) struct LogRecord {
    message: String,
    fields: Vec<(&'static str, Value)>,
}

impl LogRecord {
    /// Reads an event.
    pub(super) fn of(event: &Event<'_>) -> Self {
        let mut record = Self::default();
        event.record(&mut record);
        record
    }

    /// A record without fields.
    pub(super) fn message_only(message: String) -> Self {
        Self { message, fields: Vec::new() }
    }

    fn add(&mut self, field: &Field, value: Value) {
        if field.name() == "message" {
            self.message = match value {
                Value::String(text) => text,
                other => other.to_string(),
            };
        } else if self.fields.len() < MAX_FIELDS {
            self.fields.push((field.name(), value));
        }
    }

    /// Formats the record as JSON or text.
    pub(super) fn line(&self, json: bool, time: Timestamp, level: Level, module: &str) -> String {
        if json { self.json(time, level, module) } else { self.text(time, level, module) }
    }

    /// Formats the record as text.
    fn text(&self, time: Timestamp, level: Level, module: &str) -> String {
        let mut line = format!("    {time:.3} {:<7} {module}: ", format!("[{level}]"));
        escape(&mut line, &self.message);
        for (number, (name, value)) in self.fields.iter().enumerate() {
            line.push_str(if number == 0 { ": " } else { " " });
            line.push_str(&field_name(name));
            line.push('=');
            match value {
                Value::String(text) => quote(&mut line, text),
                other => {
                    let _ = write!(line, "{other}");
                }
            }
        }
        line
    }

    /// Formats the record as JSON.
    fn json(&self, time: Timestamp, level: Level, module: &str) -> String {
        let mut object = Map::new();
        object.insert("@level".into(), level.as_str().to_ascii_lowercase().into());
        object.insert("@message".into(), self.message.clone().into());
        object.insert("@module".into(), module.into());
        object.insert("@timestamp".into(), format!("{time:.6}").into());
        for (name, value) in &self.fields {
            object.insert(field_name(name), value.clone());
        }
        Value::Object(object).to_string()
    }
}

/// Consul's field names have hyphens (`last-leader`) where Rust's have underscores.
fn field_name(name: &str) -> String {
    name.replace('_', "-")
}

fn quote(line: &mut String, text: &str) {
    if !text.contains(|c: char| c.is_whitespace() || c.is_control() || c == '"') {
        line.push_str(text);
        return;
    }
    line.push('"');
    escape(line, &text.replace('\\', "\\\\").replace('"', "\\\""));
    line.push('"');
}

fn escape(line: &mut String, text: &str) {
    for c in text.chars() {
        match c {
            '\n' => line.push_str("\\n"),
            '\t' => line.push_str("\\t"),
            '\r' => line.push_str("\\r"),
            c if c.is_control() => {
                let _ = write!(line, "\\u{:04x}", u32::from(c));
            }
            c => line.push(c),
        }
    }
}

impl Visit for LogRecord {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add(field, Value::String(format!("{value:?}")));
    }
    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field, value.into());
    }
    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field, value.into());
    }
    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field, value.into());
    }
    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field, value.into());
    }
    fn record_f64(&mut self, field: &Field, value: f64) {
        self.add(field, value.into());
    }
}

/// The module shown for an event's target: the part of the agent that the Rust module or library belongs to. An
/// explicit target (`agent.http`) stays as it is.
pub(super) fn module(target: &str) -> &str {
    const NAMES: [(&str, &str); 15] = [
        ("usher_raft", "agent.server.raft"),
        ("usher_cluster::leader", "agent.server"),
        ("usher_gossip::membership", "agent.server.serf.lan"),
        ("usher_catalog", "agent.fsm"),
        ("usher_cluster", "agent"),
        ("usher_dns", "agent.dns"),
        ("usher_api", "agent.http"),
        ("usher_http", "agent.http"),
        ("usher_ui", "agent.http"),
        ("usher_eureka", "agent.http"),
        ("usher_consul", "agent.http"),
        ("usher", "agent"),
        ("openraft", "agent.server.raft"),
        ("hickory", "agent.dns"),
        ("quinn", "agent.dns"),
    ];
    if target == "agent" || target.starts_with("agent.") {
        return target;
    }
    NAMES.iter().find(|(prefix, _)| target.starts_with(prefix)).map_or("agent", |(_, name)| name)
}

/// Whether the target belongs to Usher rather than a library. Libraries log too much below level warning.
pub(super) fn is_own_target(target: &str) -> bool {
    target == "agent" || target.starts_with("agent.") || target.starts_with("usher")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(message: &str, fields: &[(&'static str, Value)]) -> LogRecord {
        LogRecord { message: message.into(), fields: fields.to_vec() }
    }

    fn noon() -> Timestamp {
        Timestamp::from_millisecond(1_795_342_828_123).unwrap()
    }

    #[test]
    fn lines_look_as_consul_prints_them() {
        let started = record("Started DNS server", &[("address", "127.0.0.1:8600".into()), ("network", "udp".into())]);
        assert_eq!(
            started.text(noon(), Level::INFO, "agent"),
            "    2026-11-22T10:20:28.123Z [INFO]  agent: Started DNS server: address=127.0.0.1:8600 network=udp"
        );
        let plain = record("votes", &[("needed", 1.into()), ("last_leader", "".into()), ("why", "a \"b\"".into())]);
        assert_eq!(
            plain.text(noon(), Level::DEBUG, "agent.server.raft"),
            "    2026-11-22T10:20:28.123Z [DEBUG] agent.server.raft: votes: needed=1 last-leader= why=\"a \\\"b\\\"\""
        );
        assert_eq!(
            record("no fields", &[]).text(noon(), Level::ERROR, "agent"),
            "    2026-11-22T10:20:28.123Z [ERROR] agent: no fields"
        );
    }

    #[test]
    fn json_carries_the_same() {
        let line =
            record("hello", &[("last_leader", "".into()), ("term", 2.into())]).json(noon(), Level::WARN, "agent");
        assert_eq!(
            line,
            "{\"@level\":\"warn\",\"@message\":\"hello\",\"@module\":\"agent\",\
             \"@timestamp\":\"2026-11-22T10:20:28.123000Z\",\"last-leader\":\"\",\"term\":2}"
        );
    }

    #[test]
    fn nothing_can_forge_a_line() {
        let line = record("a\nb", &[("name", "x\n    2026 [INFO]".into()), ("bell", "\u{7}".into())]).text(
            noon(),
            Level::INFO,
            "agent",
        );
        assert_eq!(line.lines().count(), 1);
        assert!(line.ends_with("agent: a\\nb: name=\"x\\n    2026 [INFO]\" bell=\"\\u0007\""), "{line}");
    }

    #[test]
    fn modules_by_target() {
        for (target, expected) in [
            ("agent.http", "agent.http"),
            ("usher_raft::store", "agent.server.raft"),
            ("usher_cluster::agent", "agent"),
            ("usher_http::server::dispatch", "agent.http"),
            ("usher::commands", "agent"),
            ("usher_dns::serve", "agent.dns"),
            ("openraft::core", "agent.server.raft"),
            ("hyper::proto", "agent"),
        ] {
            assert_eq!(module(target), expected, "{target}");
        }
        assert!(
            is_own_target("usher_api")
                && is_own_target("agent")
                && !is_own_target("agents")
                && !is_own_target("openraft::core")
        );
    }
}
