//! The format of a recorded case file: the agent to start, and the steps.
//!
//! Unknown fields are an error, so that no part of a recording is silently ignored.

use std::{collections::BTreeMap, fs, path::Path};

use anyhow::Context as _;
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};

/// A recorded case file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RecordedCase {
    /// A short description.
    pub name: String,
    /// The area, such as `dns`, `http`, `cli` or `kv`.
    pub area: String,
    /// The tier: `core`, `wide`, `acl`, `tls`, or `dc` for several datacenters.
    pub tier: String,
    /// Settings merged over the base configuration.
    #[serde(default)]
    pub config: Map<String, Value>,
    /// Additional flags of the agent.
    #[serde(default)]
    pub agent_args: Vec<String>,
    /// Files in the agent's directory, by name.
    #[serde(default)]
    pub files: BTreeMap<String, String>,
    #[serde(default = "RecordedCase::node")]
    pub node: String,
    /// Base settings to omit.
    #[serde(default)]
    pub omit_base: Vec<String>,
    /// The settings of additional agents, by name.
    #[serde(default)]
    pub others: BTreeMap<String, Map<String, Value>>,
    /// Whether all agents are joined over the WAN before the steps begin.
    #[serde(default = "yes")]
    pub joined: bool,
    /// Whether the case starts an agent.
    #[serde(default = "yes")]
    pub agent: bool,
    /// Whether that agent will have a leader.
    #[serde(default = "yes")]
    pub leader: bool,
    /// The secret of a management token, used for preparation.
    pub token: Option<String>,
    /// Tokens created before the steps, by name. The value is the policy's rules or the body of the request. `${name}`
    /// is the token's secret and `${name_id}` its accessor.
    #[serde(default)]
    pub tokens: Map<String, Value>,
    /// Servers that the agent uses.
    #[serde(default)]
    pub fixtures: Fixtures,
    /// The steps, in order.
    pub steps: Vec<CaseStep>,
}

/// Servers that the agent of a case may use.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fixtures {
    /// An HTTP server for health checks, at port `${target}`.
    #[serde(default)]
    pub http_target: bool,
    /// A DNS server at port `${upstream}`: `name TYPE` to record data.
    pub dns_upstream: Option<BTreeMap<String, Vec<String>>>,
}

/// A step. Exactly one of the first twelve fields is set and defines the action.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CaseStep {
    http: Option<String>,
    dns: Option<String>,
    raw: Option<String>,
    cli: Option<Vec<Value>>,
    exit: Option<String>,
    file: Option<String>,
    setup: Option<String>,
    wait: Option<Box<CaseStep>>,
    sleep: Option<f64>,
    kill: Option<String>,
    start: Option<String>,
    // In a step, `config` is an action; the file's own `config` has the settings the agent starts with.
    config: Option<Value>,

    /// The agent that receives the request, if there are several.
    pub at: Option<String>,
    /// The secret of the request's token.
    pub token: Option<String>,
    /// A description of the behaviour.
    #[serde(default)]
    pub note: String,
    /// The recorded response of the reference.
    pub expect: Option<Map<String, Value>>,
    /// For `wait`: the expected response.
    #[serde(default)]
    pub until: Map<String, Value>,
    /// For `wait`: seconds between two attempts.
    pub every: Option<f64>,
    /// Timeout of the response in seconds.
    pub timeout: Option<f64>,

    /// The request's body: JSON, or a string that is sent unchanged.
    #[serde(default, deserialize_with = "present")]
    pub body: Option<Value>,
    pub body_hex: Option<String>,
    /// The body as a text repeated to this length.
    pub body_repeat: Option<(String, usize)>,
    /// The name of a saved value that is sent as the body.
    pub body_from: Option<String>,
    /// TLS options; without them the request is sent in plain text.
    pub tls: Option<TlsOptions>,
    /// Sends the body with chunked transfer coding.
    #[serde(default)]
    pub chunked: bool,
    /// Request headers.
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    /// Additional response headers to compare.
    #[serde(default)]
    pub want_headers: Vec<String>,
    /// For `setup`: the number of repetitions, with `${i}` as the counter.
    pub times: Option<u32>,
    /// Requests sent while this step waits for its response.
    #[serde(default)]
    pub during: Vec<ConcurrentRequest>,

    /// Flags and EDNS options of a DNS query.
    #[serde(default)]
    pub opts: DnsStepOptions,
    /// The number of times to send the DNS query.
    pub repeat: Option<u32>,
    /// Expects a selection of these records, for random answers.
    pub pick: Option<Value>,
    /// Maximum size of a DNS response in bytes.
    pub max_size: Option<usize>,

    /// For `raw`: uses TCP.
    #[serde(default)]
    pub tcp: bool,
    /// For `raw`: sends the packet this many times on one connection.
    pub pipeline: Option<u16>,
    /// For `raw`: sends the packet byte by byte.
    #[serde(default)]
    pub split: bool,

    /// For a command: standard input.
    #[serde(default)]
    pub stdin: String,
    /// For a command: files written before it runs; `null` removes one.
    #[serde(default)]
    pub files: BTreeMap<String, Value>,
    /// For a command: environment variables; `null` removes one.
    #[serde(default)]
    pub env: BTreeMap<String, Option<String>>,
    /// For a command: seconds until it is interrupted.
    pub signal_after: Option<f64>,

    /// Values saved for later steps.
    #[serde(default)]
    pub save: BTreeMap<String, String>,
    /// Minimum and maximum duration in seconds.
    pub elapsed: Option<(f64, f64)>,
    /// Compares X-Consul-Index with a saved value, such as `> i`.
    pub index: Option<String>,
    /// Whether the order of lists matters.
    pub ordered: Option<bool>,
    /// Rejects additional keys at the top level of the body.
    #[serde(default)]
    pub exact: bool,
    /// Ignores the order of output lines.
    #[serde(default)]
    pub unordered: bool,
    /// Compares only these parts.
    pub only: Option<Vec<String>>,
    /// The form in which the body is compared: `json`, `exact` or `bytes`.
    #[serde(rename = "as")]
    pub view: Option<BodyForm>,
    /// Whether a read that differs is repeated after a change.
    pub retry: Option<bool>,

    // Used only by the recorder.
    #[serde(rename = "mask")]
    _mask: Option<Value>,
    #[serde(rename = "drop")]
    _drop: Option<Value>,
    #[serde(rename = "has")]
    _has: Option<Value>,
    #[serde(rename = "instead")]
    _instead: Option<Value>,
}

/// TLS options of a request. Files are in the agent's directory.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsOptions {
    /// Trusted certificate authorities. Without them any certificate is accepted.
    pub ca: Option<String>,
    /// The client's certificate.
    pub cert: Option<String>,
    /// The client's private key.
    pub key: Option<String>,
    /// The only TLS version offered: `TLSv1_2` or `TLSv1_3`.
    pub version: Option<String>,
}

/// The form in which a body or an output is compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BodyForm {
    /// As length and hash.
    Bytes,
    /// Unchanged, including blanks.
    Exact,
    /// As JSON, for a command's output.
    Json,
}

/// A request sent while a step waits.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConcurrentRequest {
    /// Delay after the start of the step, in seconds.
    #[serde(default = "ConcurrentRequest::after")]
    pub after: f64,
    /// The receiving agent. Default: that of the step.
    pub at: Option<String>,
    /// Method and path.
    pub http: String,
    #[serde(default, deserialize_with = "present")]
    pub body: Option<Value>,
}

/// Flags and EDNS options of a DNS query.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DnsStepOptions {
    /// The EDNS payload size.
    pub edns: Option<u16>,
    /// Uses TCP.
    #[serde(default)]
    pub tcp: bool,
    /// The DO bit.
    #[serde(default)]
    pub dnssec: bool,
    /// The EDNS client subnet.
    pub ecs: Option<String>,
    /// The RD bit. Default: set.
    pub rd: Option<bool>,
    /// The CD bit.
    #[serde(default)]
    pub cd: bool,
    /// The AD bit.
    #[serde(default)]
    pub ad: bool,
}

/// The action of a step.
#[derive(Debug, Clone, Copy)]
pub enum StepAction<'a> {
    /// Runs a CLI command.
    Cli(&'a [Value]),
    /// Rewrites the configuration file.
    Config(&'a Value),
    /// Sends a DNS query.
    Dns(&'a str),
    /// Sends a signal to the agent, if one is given, and waits for its exit.
    Exit(&'a str),
    /// Reads a file that a command has written.
    File(&'a str),
    /// Sends an HTTP request.
    Http(&'a str),
    /// Kills an agent.
    Kill(&'a str),
    /// Sends a DNS packet, given in hex.
    Raw(&'a str),
    /// Sends an HTTP request for preparation, without comparing the response.
    Setup(&'a str),
    /// Waits for this many seconds.
    Sleep(f64),
    /// Restarts an agent.
    Start(&'a str),
    /// Repeats a step until its response is as expected.
    Wait(&'a CaseStep),
}

impl RecordedCase {
    /// Reads a recorded case by name.
    pub fn load(name: &str) -> anyhow::Result<Self> {
        Self::read(&super::directory().join("cases").join(name).with_extension("json"))
    }

    /// Reads a case file from a path.
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        let text = fs::read_to_string(path).with_context(|| path.display().to_string())?;
        let case: Self = serde_json::from_str(&text).with_context(|| path.display().to_string())?;
        for (number, step) in case.steps.iter().enumerate() {
            step.check().with_context(|| format!("{} step {number}", path.display()))?;
        }
        Ok(case)
    }

    /// Sets `compat = "consul"` in all settings of the case, including those that steps write.
    pub fn use_consul_mode(&mut self) {
        use_consul_mode(&mut self.config);
        self.others.values_mut().for_each(use_consul_mode);
        for step in &mut self.steps {
            if let Some(Value::Object(config)) = &mut step.config {
                use_consul_mode(config);
            }
        }
    }

    /// A case without steps, for an additional agent with these settings.
    pub fn of_other(settings: &Map<String, Value>) -> Self {
        Self {
            name: String::new(),
            area: String::new(),
            tier: String::new(),
            node: settings.get("node_name").and_then(Value::as_str).map_or_else(Self::node, str::to_owned),
            config: settings.clone(),
            agent_args: Vec::new(),
            files: BTreeMap::new(),
            omit_base: Vec::new(),
            others: BTreeMap::new(),
            joined: false,
            agent: true,
            leader: true,
            token: None,
            tokens: Map::new(),
            fixtures: Fixtures::default(),
            steps: Vec::new(),
        }
    }

    fn node() -> String {
        "n1".to_owned()
    }
}

fn use_consul_mode(config: &mut Map<String, Value>) {
    let dns = config.entry("dns_config").or_insert_with(|| Value::Object(Map::new()));
    if let Value::Object(dns) = dns {
        dns.insert("compat".to_owned(), "consul".into());
    }
}

impl ConcurrentRequest {
    fn after() -> f64 {
        0.4
    }
}

impl CaseStep {
    /// The step's action.
    pub fn action(&self) -> StepAction<'_> {
        self.actions().next().expect("a step that was loaded does something")
    }

    fn actions(&self) -> impl Iterator<Item = StepAction<'_>> {
        [
            self.http.as_deref().map(StepAction::Http),
            self.dns.as_deref().map(StepAction::Dns),
            self.raw.as_deref().map(StepAction::Raw),
            self.cli.as_deref().map(StepAction::Cli),
            self.exit.as_deref().map(StepAction::Exit),
            self.file.as_deref().map(StepAction::File),
            self.setup.as_deref().map(StepAction::Setup),
            self.wait.as_deref().map(StepAction::Wait),
            self.sleep.map(StepAction::Sleep),
            self.kill.as_deref().map(StepAction::Kill),
            self.start.as_deref().map(StepAction::Start),
            self.config.as_ref().map(StepAction::Config),
        ]
        .into_iter()
        .flatten()
    }

    fn check(&self) -> anyhow::Result<()> {
        anyhow::ensure!(self.actions().count() == 1, "a step does one thing");
        match self.action() {
            StepAction::Wait(inner) => inner.check(),
            _ => Ok(()),
        }
    }

    /// Whether the step is compared and counted. Others only prepare.
    pub fn counted(&self) -> bool {
        use StepAction::{Cli, Dns, Exit, File, Http, Raw};
        matches!(self.action(), Http(_) | Dns(_) | Raw(_) | Cli(_) | Exit(_) | File(_))
    }

    /// A short description of the action.
    pub fn label(&self) -> String {
        match self.action() {
            StepAction::Http(line) => format!("HTTP {}", cut(line)),
            StepAction::Setup(line) => format!("SETUP {}", cut(line)),
            StepAction::Dns(question) => format!("DNS {}{}", cut(question), self.opts.label()),
            StepAction::Raw(hex) => format!("RAW {}", cut(hex)),
            StepAction::Cli(words) => format!("CLI {}", cut(&command_line(words))),
            StepAction::Exit(signal) => format!("EXIT {signal}"),
            StepAction::File(name) => format!("FILE {name}"),
            StepAction::Wait(inner) => format!("WAIT {}", inner.label()),
            StepAction::Sleep(seconds) => format!("SLEEP {seconds}"),
            StepAction::Kill(name) => format!("KILL {name}"),
            StepAction::Start(name) => format!("START {name}"),
            StepAction::Config(config) => format!("CONFIG {}", cut(&config.to_string())),
        }
    }

    /// Whether the step is read-only and can be repeated safely.
    pub fn is_read(&self) -> bool {
        if !self.during.is_empty() || self.elapsed.is_some() || self.retry == Some(false) {
            return false;
        }
        match self.action() {
            StepAction::Dns(_) => true,
            StepAction::Http(line) => {
                (line.starts_with("GET ") || line.starts_with("HEAD ")) && !line.contains("index=")
            }
            StepAction::Cli(words) => {
                let line = command_line(words);
                READING_COMMANDS.iter().any(|command| line.starts_with(command))
            }
            _ => false,
        }
    }

    /// Seconds for which later reads may return older data.
    pub fn lag(&self) -> f64 {
        match self.action() {
            StepAction::Http(line) | StepAction::Setup(line) => match line.split_once(' ') {
                Some(("PUT" | "POST" | "DELETE", path)) if path.starts_with("/v1/agent") => 4.0,
                Some(("PUT" | "POST" | "DELETE", _)) => 1.5,
                _ => 0.0,
            },
            StepAction::Cli(_) if !self.is_read() => 4.0,
            StepAction::Config(_)
            | StepAction::Kill(_)
            | StepAction::Sleep(_)
            | StepAction::Start(_)
            | StepAction::Wait(_) => 2.0,
            _ => 0.0,
        }
    }
}

/// Read-only commands.
const READING_COMMANDS: [&str; 6] = ["members", "catalog", "info", "kv get", "version", "operator raft"];

impl DnsStepOptions {
    fn label(&self) -> String {
        let mut words = String::new();
        if let Some(size) = self.edns {
            words.push_str(&format!(" edns {size}"));
        }
        for (set, word) in [(self.tcp, " tcp"), (self.dnssec, " dnssec"), (self.cd, " cd"), (self.ad, " ad")] {
            if set {
                words.push_str(word);
            }
        }
        if let Some(subnet) = &self.ecs {
            words.push_str(&format!(" ecs {subnet}"));
        }
        words
    }
}

/// Joins the words of a command with blanks.
pub fn command_line(words: &[Value]) -> String {
    let words: Vec<String> = words.iter().map(super::text::plain).collect();
    words.join(" ")
}

fn cut(text: &str) -> String {
    super::text::shorten(text, 90)
}

fn yes() -> bool {
    true
}

/// Deserializes a field so that `null` differs from a missing field.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(deserializer).map(Some)
}
