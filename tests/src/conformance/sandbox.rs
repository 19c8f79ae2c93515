//! The environment of one case file: a new agent with its ports, directory, saved values and fixtures.

use std::{
    collections::{BTreeMap, HashMap},
    fs,
    path::Path,
    process::Command,
    sync::atomic::{AtomicUsize, Ordering},
    time::{Duration, Instant},
};

use anyhow::Context as _;
use serde_json::{Map, Value, json};
use tempfile::TempDir;

use super::{
    bindings::{Bindings, SavedValue},
    case::{CaseStep, RecordedCase, StepAction},
    http_target,
    observe::http::TOKEN,
};
use crate::{
    agent_launcher::{AgentLauncher, config_flag, write_config},
    backends::{dns::DnsBackend, http::HttpBackend},
    binary::is_ours,
    http::{HttpClient, Request},
    poll::within,
    ports::free_port,
    process::ChildProcess,
};

/// The names of the ports available to cases.
const PORTS: [&str; 9] = ["dns", "http", "https", "serf_lan", "serf_wan", "server", "target", "upstream", "closed"];

/// Time limit until an agent is ready. There are many cases, so the limit shrinks for a binary that never becomes
/// ready.
const START: Duration = crate::poll::MAX_WAIT;
const START_AFTER_FAILURES: Duration = Duration::from_secs(4);
const MANY_FAILURES: usize = 3;
static FAILURES_TO_START: AtomicUsize = AtomicUsize::new(0);

/// Lines of the log reported if the agent does not become ready.
const LOG_LINES: usize = 15;

/// Time limit for the agent's own registration after its node is healthy.
const OWN_REGISTRATION: Duration = Duration::from_millis(2500);

/// Factor by which each timeout shortens later waits of the same file, down to a minimum.
const WAIT_FACTOR_DECAY: f64 = 0.75;
const MIN_WAIT_FACTOR: f64 = 0.12;

/// Reason why the agent could not be started.
#[derive(Debug, thiserror::Error)]
pub enum SandboxError {
    /// The process ended. Has the exit code and the end of the output.
    #[error("the agent ended at its start with {0}:\n{1}")]
    Ended(i32, String),
    /// The process runs, but did not become ready in time.
    #[error("the agent is not ready after {0:?}:\n{1}")]
    NotReady(Duration, String),
    /// The environment could not be set up.
    #[error(transparent)]
    Surroundings(#[from] anyhow::Error),
}

/// Time limit until all datacenters know each other.
const JOINED: Duration = crate::poll::MAX_WAIT;

/// An agent under test and its environment.
#[derive(Debug)]
pub struct Sandbox {
    /// The values of the case's variables.
    pub bindings: Bindings,
    /// The agent, if the case has one.
    pub process: Option<ChildProcess>,
    /// Agents of other datacenters, by their names in the case.
    others: BTreeMap<String, Sandbox>,
    /// The name of the agent that receives requests, if it is another one.
    turned_to: Option<String>,
    node: String,
    /// The secret of a management token.
    token: Option<String>,
    /// Whether steps are preparation, which uses the management token.
    is_preparing: bool,
    launcher: AgentLauncher,
    base: Map<String, Value>,
    wait_factor: f64,
    // Dropped after the process. Otherwise the agent's last requests would fail.
    _http_target: Option<HttpBackend>,
    _dns_upstream: Option<DnsBackend>,
    directory: TempDir,
}

impl Sandbox {
    /// Sets up the environment of a case and starts its agent.
    pub fn start(binary: &Path, case: &RecordedCase) -> Result<Self, SandboxError> {
        let mut sandbox = Self::set_up(binary, case)?;
        if case.agent {
            sandbox.launch(case)?;
            sandbox.ready(case)?;
        }
        for (name, settings) in &case.others {
            let other =
                Self::start(binary, &RecordedCase { token: case.token.clone(), ..RecordedCase::of_other(settings) })?;
            let ports = other.bindings.ports.iter().map(|(port, number)| (format!("{port}@{name}"), *number));
            sandbox.bindings.ports.extend(ports);
            sandbox.others.insert(name.clone(), other);
        }
        if case.joined && !sandbox.others.is_empty() {
            sandbox.join()?;
        }
        sandbox.make_tokens(&case.tokens)?;
        Ok(sandbox)
    }

    /// Joins all datacenters over the WAN and waits until each knows the others.
    fn join(&self) -> anyhow::Result<()> {
        for other in self.others.values() {
            let target = format!("/v1/agent/join/127.0.0.1:{}?wan=1", other.port("serf_wan"));
            let answer = self.http().send(&self.own(Request::new("PUT", &target)))?;
            anyhow::ensure!(answer.status == 200, "joining over the WAN: {}", answer.text());
        }
        let all = || std::iter::once(self).chain(self.others.values());
        let knows = |one: &Self, other: &Self| {
            let nodes = one.get(&format!("/v1/catalog/nodes?dc={}", other.datacenter()));
            nodes.is_some_and(|nodes| nodes.as_array().is_some_and(|nodes| !nodes.is_empty()))
        };
        let joined = within(JOINED, || all().all(|one| all().all(|other| knows(one, other))).ok_or(()));
        joined.map_err(|()| anyhow::anyhow!("the datacenters do not know each other"))
    }

    /// Creates the tokens of a case, each with a policy of the same name.
    fn make_tokens(&mut self, tokens: &Map<String, Value>) -> anyhow::Result<()> {
        for (name, rules) in tokens {
            let body = match rules {
                Value::String(rules) => {
                    self.put("/v1/acl/policy", &json!({"Name": name, "Rules": rules}))?;
                    json!({"Description": name, "Policies": [{"Name": name}]})
                }
                body => body.clone(),
            };
            let made = self.put("/v1/acl/token", &body)?;
            for (name, field) in [(name.clone(), "SecretID"), (format!("{name}_id"), "AccessorID")] {
                self.bindings.vars.insert(name, SavedValue::Value(made[field].clone()));
            }
        }
        Ok(())
    }

    fn put(&self, target: &str, body: &Value) -> anyhow::Result<Value> {
        let mut request = self.own(Request::new("PUT", target));
        request.body = Some(serde_json::to_vec(body)?);
        let answer = self.http().send(&request)?;
        anyhow::ensure!(answer.status == 200, "PUT {target}: {}", answer.text());
        Ok(answer.json())
    }

    /// Adds the management token to a request.
    fn own(&self, mut request: Request) -> Request {
        request.headers.extend(self.token.iter().map(|token| (TOKEN.to_owned(), token.clone())));
        request
    }

    /// The secret that a step sends: its own, or that of the management token for preparation.
    pub fn secret_of(&self, step: &CaseStep) -> Option<String> {
        let prepares = self.is_preparing || matches!(step.action(), StepAction::Setup(_));
        let token = step.token.as_ref().or(self.token.as_ref().filter(|_| prepares))?;
        Some(self.bindings.text(token)).filter(|token| !token.is_empty())
    }

    /// Sets whether the following steps are preparation.
    pub fn prepares(&mut self, prepares: bool) {
        self.is_preparing = prepares;
    }

    fn datacenter(&self) -> String {
        self.get("/v1/agent/self").map_or_else(String::new, |own| super::text::plain(&own["Config"]["Datacenter"]))
    }

    /// Another agent of the case, by name.
    pub fn other(&mut self, name: &str) -> anyhow::Result<&mut Self> {
        if name == "main" {
            return Ok(self);
        }
        self.others.get_mut(name).with_context(|| format!("the case has no agent {name}"))
    }

    /// Kills the agent.
    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill();
        }
    }

    /// Restarts the agent.
    pub fn start_again(&mut self) -> Result<(), SandboxError> {
        self.kill();
        let case = RecordedCase { node: self.node.clone(), ..RecordedCase::of_other(&Map::new()) };
        self.launch(&case)?;
        self.ready(&case)
    }

    /// Selects the agent that receives requests; `None` is this one.
    pub fn select_agent(&mut self, name: Option<&str>) {
        self.turned_to = name.filter(|name| *name != "main").map(str::to_owned);
    }

    fn set_up(binary: &Path, case: &RecordedCase) -> anyhow::Result<Self> {
        let directory = tempfile::Builder::new().prefix("usher-case-").tempdir()?;
        let ports: HashMap<String, u16> = PORTS.iter().map(|name| ((*name).to_owned(), free_port())).collect();
        let fixtures = &case.fixtures;
        let http_target = fixtures.http_target.then(|| http_target::start(ports["target"]));
        let dns_upstream = fixtures.dns_upstream.as_ref().map(|zone| DnsBackend::start_at(ports["upstream"], zone));
        let sandbox = Self {
            base: base_config(&ports, &case.omit_base),
            bindings: Bindings { ports, vars: HashMap::new(), directory: directory.path().to_path_buf() },
            process: None,
            others: BTreeMap::new(),
            turned_to: None,
            node: case.node.clone(),
            token: case.token.clone(),
            is_preparing: false,
            launcher: AgentLauncher {
                binary: Some(binary.to_path_buf()),
                // The recordings are of Consul 1.8.
                variables: vec![("USHER_COMPAT".to_owned(), "1.8".to_owned())],
                ..AgentLauncher::default()
            },
            wait_factor: 1.0,
            _http_target: http_target,
            _dns_upstream: dns_upstream,
            directory,
        };
        for (name, text) in &case.files {
            fs::write(sandbox.directory().join(name), sandbox.bindings.text(text))?;
        }
        sandbox.write_config(&case.config);
        Ok(sandbox)
    }

    fn launch(&mut self, case: &RecordedCase) -> anyhow::Result<()> {
        let mut flags = vec!["-dev".to_owned(), config_flag(self.directory())];
        if case.fixtures.dns_upstream.is_some() && is_ours() {
            // The recorded TTLs are those of the recursor. Cached records would have lower ones.
            flags.push("-hcl=dns_config { recursor_cache_size = 0 }".to_owned());
        }
        flags.extend(case.agent_args.iter().map(|flag| self.bindings.text(flag)));
        self.launcher.flags = flags;
        self.process = Some(self.launcher.spawn(self.directory()).context("cannot run the agent")?);
        Ok(())
    }

    /// Waits until the agent knows a leader and its own node is in the catalog, healthy and with its addresses.
    fn ready(&mut self, case: &RecordedCase) -> Result<(), SandboxError> {
        let many = FAILURES_TO_START.load(Ordering::Relaxed) >= MANY_FAILURES;
        let limit = if many { START_AFTER_FAILURES } else { START };
        let mut healthy_since = None;
        let ready = within(limit, || {
            if let Some(status) = self.process.as_mut().and_then(ChildProcess::exit_status) {
                return Ok(Some(status));
            }
            if self.knows_leader(case.leader).unwrap_or(false) {
                if !case.leader || self.knows_nobody(&case.config) {
                    return Ok(None);
                }
                if self.is_healthy(&case.node).unwrap_or(false) {
                    let since = *healthy_since.get_or_insert_with(Instant::now);
                    if since.elapsed() > OWN_REGISTRATION || self.is_registered(&case.node).unwrap_or(false) {
                        return Ok(None);
                    }
                }
            }
            Err(())
        });
        let ready = match ready {
            Ok(None) => Ok(()),
            Ok(Some(status)) => Err(SandboxError::Ended(crate::process::exit_code(status), self.log_tail(LOG_LINES))),
            Err(()) => Err(SandboxError::NotReady(limit, self.log_tail(LOG_LINES))),
        };
        match &ready {
            Ok(()) => FAILURES_TO_START.store(0, Ordering::Relaxed),
            Err(_) => _ = FAILURES_TO_START.fetch_add(1, Ordering::Relaxed),
        }
        ready
    }

    /// Whether the catalog cannot be read yet: there is no token, or the primary datacenter, which has the tokens, is
    /// not joined.
    fn knows_nobody(&self, config: &Map<String, Value>) -> bool {
        let is_closed = config.get("acl").is_some_and(|acl| acl["enabled"] == true && acl["default_policy"] == "deny");
        let own = config.get("datacenter").and_then(Value::as_str).unwrap_or("dc1");
        let primary = config.get("primary_datacenter").and_then(Value::as_str).unwrap_or(own);
        is_closed && (self.token.is_none() || primary != own)
    }

    fn knows_leader(&self, wanted: bool) -> Option<bool> {
        let response = self.get("/v1/status/leader")?;
        Some(response != Value::Null && (!wanted || response != ""))
    }

    fn is_healthy(&self, node: &str) -> Option<bool> {
        let checks = self.get(&format!("/v1/health/node/{node}"))?;
        let alive = |check: &Value| check["CheckID"] == "serfHealth" && check["Status"] == "passing";
        Some(checks.as_array()?.iter().any(alive))
    }

    fn is_registered(&self, node: &str) -> Option<bool> {
        let entry = self.get(&format!("/v1/catalog/node/{node}"))?;
        Some(entry["Node"]["TaggedAddresses"].as_object().is_some_and(|map| !map.is_empty()))
    }

    fn get(&self, target: &str) -> Option<Value> {
        let request = self.own(Request::new("GET", target)).timeout(Duration::from_secs(2));
        let response = self.http().send(&request).ok()?;
        (response.status == 200).then(|| response.json())
    }

    /// Writes the configuration file: the base settings with `extra` merged over them.
    pub fn write_config(&self, extra: &Map<String, Value>) {
        let mut config = self.base.clone();
        merge(&mut config, self.bindings.map(extra));
        write_config(self.directory(), &config.into());
    }

    /// A client of the HTTP API of the selected agent.
    pub fn http(&self) -> HttpClient {
        HttpClient::local(self.port("http"))
    }

    /// A client of the HTTP API of the agent with this name, or of the selected one.
    pub fn http_of(&self, name: Option<&str>) -> HttpClient {
        let named = name.and_then(|name| self.bindings.ports.get(&format!("http@{name}")));
        named.map_or_else(|| self.http(), |port| HttpClient::local(*port))
    }

    /// A port of the selected agent, by name.
    pub fn port(&self, name: &str) -> u16 {
        let of_other = self.turned_to.as_ref().map(|other| format!("{name}@{other}"));
        self.bindings.ports.get(of_other.as_deref().unwrap_or(name)).copied().unwrap_or_default()
    }

    /// The working directory of the agent and of commands.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// The binary under test, as a client of the selected agent.
    pub fn cli_command(&self) -> Command {
        self.launcher.cli_command(self.directory(), &format!("127.0.0.1:{}", self.port("http")))
    }

    /// The factor for waits in the rest of this file.
    pub fn wait_factor(&self) -> f64 {
        self.wait_factor
    }

    /// Shortens later waits after a timeout.
    pub fn shorten_waits(&mut self) {
        self.wait_factor = (self.wait_factor * WAIT_FACTOR_DECAY).max(MIN_WAIT_FACTOR);
    }

    /// Whether the agent runs. True if the case has none.
    pub fn alive(&mut self) -> bool {
        self.process.as_mut().is_none_or(|process| process.exit_status().is_none())
    }

    /// The last lines of the agent's log.
    pub fn log_tail(&self, lines: usize) -> String {
        self.process.as_ref().map_or_default(|process| process.output_tail(lines))
    }
}

fn base_config(ports: &HashMap<String, u16>, omit: &[String]) -> Map<String, Value> {
    let mut listeners = json!({
        "dns": ports["dns"], "http": ports["http"], "serf_lan": ports["serf_lan"], "serf_wan": ports["serf_wan"],
        "server": ports["server"], "grpc": -1, "https": -1,
    });
    let mut config = Map::new();
    for (key, value) in [("node_name", "n1"), ("bind_addr", "127.0.0.1"), ("client_addr", "127.0.0.1")] {
        config.insert(key.to_owned(), value.into());
    }
    if let Some(listeners) = listeners.as_object_mut() {
        listeners.retain(|key, _| !omit.contains(key));
        if !listeners.is_empty() {
            config.insert("ports".to_owned(), Value::Object(std::mem::take(listeners)));
        }
    }
    config.insert("dns_config".to_owned(), json!({"host_resolvers": []}));
    config.retain(|key, _| !omit.contains(key));
    config
}

/// Merges `over` into `base`: objects by key, other values replaced.
fn merge(base: &mut Map<String, Value>, over: Map<String, Value>) {
    for (key, value) in over {
        match (base.get_mut(&key), value) {
            (Some(Value::Object(inner)), Value::Object(value)) => merge(inner, value),
            (_, value) => _ = base.insert(key, value),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_case_lays_its_settings_over_the_base() {
        let ports = PORTS.iter().map(|name| ((*name).to_owned(), 1)).collect();
        let mut config = base_config(&ports, &["client_addr".to_owned(), "grpc".to_owned()]);
        merge(&mut config, json!({"ports": {"dns": -1}, "domain": "d."}).as_object().unwrap().clone());
        let wanted = json!({
            "node_name": "n1", "bind_addr": "127.0.0.1", "domain": "d.", "dns_config": {"host_resolvers": []},
            "ports": {"dns": -1, "http": 1, "serf_lan": 1, "serf_wan": 1, "server": 1, "https": -1},
        });
        assert_eq!(Value::Object(config), wanted);
    }
}
