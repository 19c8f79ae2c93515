//! Runs one step and records its result in the format of the expectations.

mod cli;
mod dns;
mod file;
pub(super) mod http;
mod raw;
mod tls;

use std::{collections::HashMap, time::Duration};

use serde_json::{Map, Value};
use sha2::{Digest as _, Sha256};

use super::{
    case::{BodyForm, CaseStep, StepAction},
    sandbox::Sandbox,
};
use crate::process::exit_code;

/// The result of a step.
#[derive(Debug, Default)]
pub struct Observation {
    /// The parts that expectations can name.
    pub view: Map<String, Value>,
    /// The response headers, with names in lower case.
    pub headers: HashMap<String, String>,
    /// The unmodified body.
    pub raw: Vec<u8>,
    /// The duration of the step.
    pub elapsed: Duration,
    /// The size of a DNS response in bytes.
    pub size: usize,
}

impl Observation {
    /// A result with only an error.
    fn error(text: impl Into<String>) -> Self {
        let mut seen = Self::default();
        seen.set("error", text.into());
        seen
    }

    fn set(&mut self, key: &str, value: impl Into<Value>) {
        self.view.insert(key.to_owned(), value.into());
    }

    /// The response header with this name, ignoring case.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(&name.to_lowercase()).map(String::as_str)
    }
}

/// Runs a step that sends something to an agent. The runner handles the others (`wait`, `sleep`, `config`, `kill`,
/// `start`).
pub fn observe(sandbox: &mut Sandbox, step: &CaseStep) -> anyhow::Result<Observation> {
    observe_at(sandbox, step, step.at.as_deref())
}

/// Runs a step against the agent with this name.
pub fn observe_at(sandbox: &mut Sandbox, step: &CaseStep, at: Option<&str>) -> anyhow::Result<Observation> {
    sandbox.select_agent(at);
    match step.action() {
        StepAction::Http(line) | StepAction::Setup(line) => http::observe(sandbox, step, line),
        StepAction::Dns(question) => dns::observe(sandbox, step, question),
        StepAction::Raw(hex) => raw::observe(sandbox, step, hex),
        StepAction::Cli(words) => cli::observe(sandbox, step, words),
        StepAction::Exit(signal) => exit(sandbox, step, signal),
        StepAction::File(name) => file::observe(sandbox, name),
        StepAction::Config(_)
        | StepAction::Kill(_)
        | StepAction::Sleep(_)
        | StepAction::Start(_)
        | StepAction::Wait(_) => {
            anyhow::bail!("nothing to observe: {}", step.label())
        }
    }
}

fn exit(sandbox: &mut Sandbox, step: &CaseStep, signal: &str) -> anyhow::Result<Observation> {
    let process = sandbox.process.as_mut().ok_or_else(|| anyhow::anyhow!("no agent to end"))?;
    match signal {
        "" => {}
        "INT" => process.signal(crate::process::Signal::INT),
        "TERM" => process.signal(crate::process::Signal::TERM),
        other => anyhow::bail!("no such signal: {other}"),
    }
    let ended = process.wait(Duration::from_secs_f64(step.timeout.unwrap_or(8.0)));
    let mut seen = Observation::default();
    seen.set("ended", ended.is_some());
    if let Some(status) = ended {
        seen.set("code", exit_code(status));
    }
    Ok(seen)
}

/// Keys ignored on both sides, at any depth of a JSON body: the service mesh, enterprise features, access control, and
/// internals of one implementation.
const DROPPED_KEYS: [&str; 30] = [
    "Proxy",
    "Connect",
    "ServiceProxy",
    "ServiceConnect",
    "RawConnect",
    "Kind",
    "ServiceKind",
    "ExposedPort",
    "Expose",
    "xDS",
    "consul-virtual",
    "virtual",
    "Namespace",
    "SourceNamespace",
    "Partition",
    "PeerName",
    "EnterpriseMeta",
    "Segment",
    "segment",
    "consul-network-segment",
    "nonvoter",
    "read_replica",
    "ft_fs",
    "ft_ns",
    "RedundancyZoneTag",
    "DisableUpgradeMigration",
    "UpgradeVersionTag",
    "acls",
    "DebugConfig",
    "Stats",
];

fn drop_keys(value: Value) -> Value {
    match value {
        // Metadata that servers set for themselves.
        Value::Object(map) if map.contains_key("raft_version") && map.contains_key("serf_protocol_current") => {
            Value::Object(Map::new())
        }
        Value::Object(map) => map
            .into_iter()
            .filter(|(key, _)| !DROPPED_KEYS.contains(&key.as_str()))
            .map(|(key, value)| (key, drop_keys(value)))
            .collect(),
        Value::Array(list) => list.into_iter().map(drop_keys).collect(),
        other => other,
    }
}

/// Maximum length of a text that is compared directly. Longer bodies are compared by hash.
const MAX_TEXT: usize = 3_000;
/// Maximum number of bytes that are compared as hex.
const MAX_HEX: usize = 512;

/// Records a body in the form in which it is compared.
fn body_view(seen: &mut Observation, body: &[u8], kind: &str, view: Option<BodyForm>) {
    if view == Some(BodyForm::Bytes) {
        return digest(seen, body);
    }
    if kind.contains("json")
        && view != Some(BodyForm::Exact)
        && let Ok(json) = serde_json::from_slice(body)
    {
        return seen.set("json", drop_keys(json));
    }
    match std::str::from_utf8(body) {
        Ok(text) if text.chars().count() <= MAX_TEXT && !text.contains('\0') => {
            let exact = view == Some(BodyForm::Exact);
            seen.set("text", if exact { text } else { text.trim_matches('\n') });
        }
        Err(_) if body.len() <= MAX_HEX => seen.set("hex", hex(body)),
        _ => digest(seen, body),
    }
}

fn digest(seen: &mut Observation, body: &[u8]) {
    seen.set("bytes", body.len());
    seen.set("sha256", hex(&Sha256::digest(body)));
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn unhex(text: &str) -> anyhow::Result<Vec<u8>> {
    let digits: Vec<char> = text.chars().filter(|character| !character.is_whitespace()).collect();
    anyhow::ensure!(digits.len().is_multiple_of(2), "half a byte in {text}");
    let byte = |pair: &[char]| Ok(u8::from_str_radix(&pair.iter().collect::<String>(), 16)?);
    digits.chunks(2).map(byte).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_body_is_seen_as_json_text_hex_or_hash() {
        let form = |body: &[u8], kind: &str, view| {
            let mut seen = Observation::default();
            body_view(&mut seen, body, kind, view);
            let mut keys: Vec<String> = seen.view.keys().cloned().collect();
            keys.sort();
            keys.join(" ")
        };
        assert_eq!(form(b"[]", "application/json", None), "json");
        assert_eq!(form(b"[]", "application/json", Some(BodyForm::Exact)), "text");
        assert_eq!(form(b"[]", "application/json", Some(BodyForm::Bytes)), "bytes sha256");
        assert_eq!(form(b"[", "application/json", None), "text");
        assert_eq!(form(b"\xff", "text/plain", None), "hex");
        assert_eq!(form(&[0xff; 600], "text/plain", None), "bytes sha256");
        assert_eq!(form(&[b'a'; 4000], "text/plain", None), "bytes sha256");
    }

    #[test]
    fn what_is_not_compared_is_dropped_at_any_depth() {
        let value = json!([{"ID": "a", "Proxy": {}, "Inner": {"Namespace": "x", "b": 1}},
            {"Meta": {"raft_version": "3", "serf_protocol_current": "2"}}]);
        assert_eq!(drop_keys(value), json!([{"ID": "a", "Inner": {"b": 1}}, {"Meta": {}}]));
    }
}
