//! Starts an agent for a test, on free ports and in a temporary directory. It ends on drop; a failed test prints the
//! end of its log.

use std::{
    fmt, fs,
    path::{Path, PathBuf},
    process::ExitStatus,
    thread,
    time::Duration,
};

use hickory_proto::op::Message;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    agent_launcher::{AgentLauncher, config_flag, config_path, write_config},
    command::{self, Finished, RunOptions},
    conditions::AgentConditions,
    dns,
    http::{HttpClient, Request, Response},
    poll::{MAX_WAIT, within},
    ports::{Ports, is_free},
    process::{ChildProcess, Signal},
};

/// Attempts to start an agent if another program takes one of its ports.
const TRIES: usize = 3;
/// Lines of the log that a failed test prints.
const LOG_LINES: usize = 60;

/// Flags, settings and environment of an agent to start.
#[derive(Debug, Clone)]
pub struct AgentBuilder {
    launcher: AgentLauncher,
    config: Value,
    ports: Option<Ports>,
}

impl AgentBuilder {
    /// `agent -dev`: a single node with its state in memory. Its log has every request, for the report of a failed test.
    pub fn dev() -> Self {
        Self::with_flags(&["-dev"]).config(json!({"log_level": "debug"}))
    }

    /// A single server with its state in this directory.
    pub fn server(data: &Path) -> Self {
        Self::with_flags(&["-server", "-bootstrap-expect=1"]).flag(&format!("-data-dir={}", data.display()))
    }

    /// An agent with the configuration files of this directory, as the package's systemd unit starts it.
    pub fn from_directory(directory: &Path) -> Self {
        Self::with_flags(&[]).flag(&format!("-config-dir={}", directory.display()))
    }

    fn with_flags(flags: &[&str]) -> Self {
        let flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
        let launcher = AgentLauncher { flags, ..AgentLauncher::default() };
        Self { launcher, config: json!({"bind_addr": "127.0.0.1", "dns_config": {"host_resolvers": []}}), ports: None }
    }

    /// Adds a flag.
    #[must_use]
    pub fn flag(mut self, flag: &str) -> Self {
        self.launcher.flags.push(flag.to_owned());
        self
    }

    /// Merges settings into the configuration file; `null` removes one.
    #[must_use]
    pub fn config(mut self, more: Value) -> Self {
        merge(&mut self.config, more);
        self
    }

    /// Uses these ports instead of free ones.
    #[must_use]
    pub fn ports(mut self, ports: Ports) -> Self {
        self.ports = Some(ports);
        self
    }

    /// Sets an environment variable.
    #[must_use]
    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.launcher.variables.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Sets the soft limit on open files, which the agent may raise.
    #[must_use]
    pub fn open_files(mut self, limit: u64) -> Self {
        let script = format!("ulimit -Sn {limit} && exec \"$@\"");
        self.launcher.wrapper = ["/bin/sh", "-c", &script, "sh"].map(str::to_owned).into();
        self
    }

    /// Uses this binary instead of the one under test.
    #[must_use]
    pub fn binary(mut self, binary: PathBuf) -> Self {
        self.launcher.binary = Some(binary);
        self
    }

    /// Runs it on a machine with this host name and machine ID, whose node has the default name. That needs root.
    #[must_use]
    pub fn on_machine(mut self, host_name: &str, machine_id: u128) -> Self {
        self.launcher.run_on_machine(host_name, machine_id);
        self.config(json!({"node_name": ""}))
    }

    /// Makes a system call of the agent fail.
    #[cfg(target_os = "linux")]
    #[must_use]
    pub fn refuse(mut self, call: crate::seccomp::RefusedCall) -> Self {
        self.launcher.refused_calls.push(call);
        self
    }

    /// Starts the agent without waiting for it.
    pub fn spawn(&self) -> TestAgent {
        let (launcher, directory, ports) = self.prepare();
        let process = launcher.spawn(directory.path()).unwrap_or_else(|error| panic!("cannot run the agent: {error}"));
        TestAgent { process, ports, config: config_path(directory.path()), directory }
    }

    fn prepare(&self) -> (AgentLauncher, TempDir, Ports) {
        let directory = tempfile::Builder::new().prefix("usher-agent-").tempdir().expect("a directory can be made");
        let ports = self.ports.unwrap_or_else(Ports::free);
        let mut config = json!({"ports": ports.to_setting()});
        merge(&mut config, self.config.clone());
        write_config(directory.path(), &config);
        let mut launcher = self.launcher.clone();
        launcher.flags.push(config_flag(directory.path()));
        (launcher, directory, ports)
    }

    /// Starts the agent and waits until it knows a leader and the catalog has a node.
    pub fn start(&self) -> TestAgent {
        for left in (0..TRIES).rev() {
            let mut agent = self.spawn();
            let ready = within(MAX_WAIT, || match agent.check_ready() {
                Err(ended @ NotReady::Ended(_)) => Ok(Err(ended)),
                waiting => waiting.map(Ok),
            });
            match ready.and_then(|ready| ready) {
                Ok(()) => return agent,
                Err(NotReady::Ended(_)) if left > 0 && self.ports.is_none() && agent.lost_a_port() => {}
                Err(reason) => panic!("the agent did not become ready: {reason}"),
            }
        }
        unreachable!("the last try returns or panics")
    }

    /// Runs an agent that must refuse to start, and returns its exit code and output.
    pub fn start_refused(&self) -> Finished {
        let (launcher, directory, _) = self.prepare();
        launcher.run_refused(directory.path())
    }
}

/// Reason why an agent is not ready.
#[derive(Debug)]
pub enum NotReady {
    /// The process has ended.
    Ended(ExitStatus),
    /// It runs, but this is missing.
    Waiting(&'static str),
}

impl fmt::Display for NotReady {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ended(status) => write!(f, "it ended: {status}"),
            Self::Waiting(what) => write!(f, "no {what}"),
        }
    }
}

/// A running agent.
#[derive(Debug)]
pub struct TestAgent {
    process: ChildProcess,
    /// The ports it listens on.
    pub ports: Ports,
    pub config: PathBuf,
    directory: TempDir,
}

impl TestAgent {
    /// A client of its HTTP API.
    pub fn http(&self) -> HttpClient {
        HttpClient::local(self.ports.http)
    }

    pub fn conditions(&self) -> AgentConditions {
        AgentConditions::at(self.http())
    }

    /// Sends a GET. Panics without a response.
    pub fn get(&self, target: &str) -> Response {
        self.http().get(target).unwrap_or_else(|error| panic!("GET {target}: {error}"))
    }

    /// Sends a PUT with JSON. Panics without a response.
    pub fn put(&self, target: &str, body: &Value) -> Response {
        self.http().put(target, body).unwrap_or_else(|error| panic!("PUT {target}: {error}"))
    }

    /// Sends a PUT with JSON. Panics unless the status is 200.
    pub fn put_ok(&self, target: &str, body: &Value) {
        let response = self.put(target, body);
        assert_eq!(response.status, 200, "PUT {target}: {}", response.text());
    }

    /// Sends a DNS query, `NAME TYPE`. Panics without a response.
    pub fn dns(&self, question: &str) -> Message {
        dns::ask(self.ports.dns, question).unwrap_or_else(|error| panic!("{question}: {error:#}"))
    }

    /// Sends a DNS query and returns the answer section as lines.
    pub fn dns_answers(&self, question: &str) -> Vec<String> {
        dns::lines(&self.dns(question).answers)
    }

    /// Runs a CLI command against this agent.
    pub fn cli(&self, words: &[&str]) -> Finished {
        self.cli_with_input(words, "")
    }

    /// The same with this text on its standard input.
    pub fn cli_with_input(&self, words: &[&str], input: &str) -> Finished {
        let address = format!("127.0.0.1:{}", self.ports.http);
        let mut command = AgentLauncher::default().cli_command(self.directory(), &address);
        command.args(words);
        let options = RunOptions { stdin: input.into(), ..RunOptions::default() };
        command::run(&mut command, &options).unwrap_or_else(|error| panic!("{words:?}: {error}"))
    }

    /// The agent's temporary directory, in which commands run.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// The process id.
    pub fn id(&self) -> u32 {
        self.process.id()
    }

    /// The node's id.
    pub fn node_id(&self) -> String {
        let agent = self.get("/v1/agent/self").json();
        agent["Config"]["NodeID"].as_str().unwrap_or_else(|| panic!("an agent has an id: {agent}")).to_owned()
    }

    /// Its resident memory in bytes.
    pub fn resident_memory(&self) -> u64 {
        let path = format!("/proc/{}/status", self.id());
        let status = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kilobytes = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
        kilobytes.unwrap_or_else(|| panic!("{path} tells the resident memory")) * 1024
    }

    /// The output so far.
    pub fn output(&self) -> String {
        self.process.output()
    }

    /// Waits for a line with this text in the output, and returns the line.
    pub fn wait_for_output(&self, what: &str) -> String {
        self.process.wait_for_output(what)
    }

    /// Sends a signal.
    pub fn signal(&mut self, signal: Signal) {
        self.process.signal(signal);
    }

    /// Waits until the process ends.
    pub fn wait(&mut self) -> ExitStatus {
        self.process.wait(MAX_WAIT).unwrap_or_else(|| panic!("the agent still runs after {MAX_WAIT:?}"))
    }

    /// Kills the process (SIGKILL), as a crash would.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// The exit status, or `None` while it runs.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.process.exit_status()
    }

    /// Checks that the agent knows a leader and that the catalog has a node with a LAN address.
    pub fn check_ready(&mut self) -> Result<(), NotReady> {
        if let Some(status) = self.exit_status() {
            return Err(NotReady::Ended(status));
        }
        let get = |target: &str| {
            let request = Request::new("GET", target).timeout(Duration::from_secs(2));
            self.http().send(&request).ok().filter(|response| response.status == 200)
        };
        let leader = get("/v1/status/leader").ok_or(NotReady::Waiting("answer"))?.json();
        if leader.as_str().is_none_or(str::is_empty) {
            return Err(NotReady::Waiting("leader"));
        }
        let nodes = get("/v1/catalog/nodes").ok_or(NotReady::Waiting("answer"))?.json();
        let address = |node: &Value| node["TaggedAddresses"]["lan"].is_string();
        if nodes.as_array().is_some_and(|nodes| nodes.iter().any(address)) {
            return Ok(());
        }
        Err(NotReady::Waiting("node in its own catalog"))
    }

    /// Whether another program holds one of its ports. Valid only after the agent has ended.
    fn lost_a_port(&self) -> bool {
        let ports = &self.ports;
        [ports.dns, ports.http, ports.serf_lan, ports.serf_wan, ports.server]
            .iter()
            .any(|&port| !is_free(([127, 0, 0, 1], port).into()))
    }
}

impl Drop for TestAgent {
    fn drop(&mut self) {
        if thread::panicking() {
            let tail = self.process.output_tail(LOG_LINES);
            eprintln!("the end of the output of agent {}:\n{tail}", self.id());
        }
    }
}

/// Merges `over` into `base`, recursively for objects; `null` removes a key.
pub(crate) fn merge(base: &mut Value, over: Value) {
    match (base, over) {
        (Value::Object(base), Value::Object(over)) => {
            for (key, value) in over {
                if value.is_null() {
                    base.remove(&key);
                } else {
                    merge(base.entry(key).or_insert(Value::Null), value);
                }
            }
        }
        (base, over) => *base = over,
    }
}
