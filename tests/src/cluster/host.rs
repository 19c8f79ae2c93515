//! One agent of a cluster. It can be started, frozen, killed and restarted with its data.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::{Command, ExitStatus},
    time::Duration,
};

use hickory_proto::op::Message;
use serde_json::{Value, json};

use crate::{
    agent::merge,
    agent_launcher::{AgentLauncher, config_flag, write_config},
    command::{self, Finished, RunOptions},
    conditions::AgentConditions,
    dns,
    http::{HttpClient, Request, Response},
    poll::{MAX_WAIT, eventually},
    process::{ChildProcess, Signal},
};

const HTTP: u16 = 8500;
const DNS: u16 = 8600;

/// The role of an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostRole {
    Server {
        /// Its `-bootstrap-expect`; 0 for a server that joins an existing cluster.
        bootstrap_expect: usize,
    },
    /// A client agent.
    Client,
}

/// An agent, running or not.
#[derive(Debug)]
pub struct ClusterHost {
    /// Its node name.
    pub name: String,
    /// The address it binds.
    pub address: Ipv4Addr,
    role: HostRole,
    settings: Value,
    launcher: AgentLauncher,
    directory: PathBuf,
    process: Option<ChildProcess>,
    /// Output of earlier runs.
    before: String,
}

impl ClusterHost {
    pub(super) fn new(name: &str, address: Ipv4Addr, role: HostRole, settings: Value, directory: &Path) -> Self {
        fs::create_dir_all(directory).expect("a directory can be made");
        Self {
            name: name.to_owned(),
            address,
            role,
            settings,
            launcher: AgentLauncher { flags: vec![config_flag(directory)], ..AgentLauncher::default() },
            directory: directory.to_path_buf(),
            process: None,
            before: String::new(),
        }
    }

    /// Sets the network namespace it runs in.
    pub(super) fn run_in(&mut self, namespace: Option<String>) {
        // `ip netns exec` would copy the mounts of all namespaces for each process.
        let enter = |name| ["nsenter".to_owned(), format!("--net=/run/netns/{name}")];
        self.launcher.wrapper = namespace.into_iter().flat_map(enter).collect();
    }

    /// Gives the processes that it starts later the node's name as their host name, this text as `/etc/hosts`, and none
    /// of this machine's resolvers. For a host in a network namespace.
    pub fn use_own_names(&mut self, hosts: &str) {
        const SCRIPT: &str =
            r#"hostname "$0"; for file in hosts resolv.conf; do mount --bind $file /etc/$file; done; exec "$@""#;
        for (file, text) in [("hosts", hosts), ("resolv.conf", "nameserver 127.0.0.1\n")] {
            fs::write(self.directory.join(file), text).expect("a file can be written");
        }
        self.launcher
            .wrapper
            .extend(["unshare", "--uts", "--mount", "sh", "-ec", SCRIPT, &self.name].map(str::to_owned));
    }

    /// Starts it from now on with this host name and machine ID, and with the default node name. For a host on loopback.
    pub fn use_machine(&mut self, host_name: &str, machine_id: u128) {
        self.launcher.run_on_machine(host_name, machine_id);
        self.change_settings(json!({"node_name": ""}));
    }

    /// A command that runs a program on this host, in its directory.
    pub fn command(&self, program: &Path) -> Command {
        self.launcher.wrapped_command(program, &self.directory)
    }

    /// Uses this binary instead of the one under test from the next start on.
    pub fn run_binary(&mut self, binary: Option<PathBuf>) {
        self.launcher.binary = binary;
    }

    /// Starts the agent without waiting for it.
    pub fn start(&mut self) {
        assert!(!self.is_running(), "{} runs already", self.name);
        self.keep_output();
        self.write_config();
        let process = self.launcher.spawn(&self.directory);
        self.process = Some(process.unwrap_or_else(|error| panic!("cannot run {}: {error}", self.name)));
    }

    fn write_config(&self) {
        let mut config = json!({
            "node_name": self.name, "bind_addr": self.address.to_string(), "client_addr": self.address.to_string(),
            "data_dir": self.data_dir(),
        });
        // Consul refuses these settings, and the released binaries do not send registered names to the host's resolvers.
        if self.launcher.binary.is_none() {
            merge(&mut config, json!({"dns_config": {"host_resolvers": []}}));
            if !self.address.is_loopback() {
                merge(&mut config, json!({"secure": false}));
            }
        }
        if let HostRole::Server { bootstrap_expect } = self.role {
            merge(&mut config, json!({"server": true}));
            if bootstrap_expect > 0 {
                merge(&mut config, json!({ "bootstrap_expect": bootstrap_expect }));
            }
        }
        merge(&mut config, self.settings.clone());
        write_config(&self.directory, &config);
    }

    /// Merges settings into its configuration for the next start; `null` removes one.
    pub fn change_settings(&mut self, settings: Value) {
        merge(&mut self.settings, settings);
    }

    /// Merges settings into its configuration and reloads the running agent.
    pub fn reload_with(&mut self, settings: Value) {
        self.change_settings(settings);
        self.write_config();
        self.cli_ok(&["reload"]);
    }

    /// Runs an agent that must refuse to start, and returns its exit code and output.
    pub fn start_refused(&mut self) -> Finished {
        self.write_config();
        self.launcher.run_refused(&self.directory)
    }

    /// Whether it is a server.
    pub fn is_server(&self) -> bool {
        matches!(self.role, HostRole::Server { .. })
    }

    /// Whether its process runs.
    pub fn is_running(&self) -> bool {
        self.process.is_some()
    }

    /// Its data directory.
    pub fn data_dir(&self) -> PathBuf {
        self.directory.join("data")
    }

    /// Its temporary directory, which contains the data directory.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// CPU time used so far by all of its threads.
    #[cfg(target_os = "linux")]
    pub fn processor_time(&self) -> Duration {
        let pid = libc::pid_t::try_from(self.id()).expect("it is a process id");
        let (mut clock, mut time) = (0, libc::timespec { tv_sec: 0, tv_nsec: 0 });
        // SAFETY: both pointers are valid for writing. Unlike `/proc`, this clock is not rounded to ticks.
        let failed =
            unsafe { libc::clock_getcpuclockid(pid, &mut clock) != 0 || libc::clock_gettime(clock, &mut time) != 0 };
        assert!(!failed, "{} has no processor time", self.name);
        Duration::from_secs(time.tv_sec.unsigned_abs()) + Duration::from_nanos(time.tv_nsec.unsigned_abs())
    }

    /// The process id.
    pub fn id(&self) -> u32 {
        self.process.as_ref().unwrap_or_else(|| panic!("{} does not run", self.name)).id()
    }

    /// Kills the process (SIGKILL), as a crash would.
    pub fn kill(&mut self) {
        self.running().kill();
        self.keep_output();
    }

    /// Freezes the process (SIGSTOP), as a hanging machine would.
    pub fn freeze(&mut self) {
        self.running().signal(Signal::STOP);
    }

    /// Continues a frozen process.
    pub fn thaw(&mut self) {
        self.running().signal(Signal::CONT);
    }

    /// Stops the agent as the shutdown of its host does.
    pub fn shut_down(&mut self) {
        self.running().signal(Signal::USR2);
        self.wait_for_output("The host shuts down");
        self.stop(Signal::TERM);
    }

    /// Sends a signal and waits until the process ends.
    pub fn stop(&mut self, signal: Signal) -> ExitStatus {
        self.running().signal(signal);
        self.wait()
    }

    /// Waits until the process ends by itself.
    pub fn wait(&mut self) -> ExitStatus {
        let name = self.name.clone();
        let status = self.running().wait(MAX_WAIT).unwrap_or_else(|| panic!("{name} still runs after {MAX_WAIT:?}"));
        self.keep_output();
        status
    }

    /// The exit status if the process has ended by itself.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.running().exit_status()
    }

    /// Deletes its data.
    pub fn wipe(&mut self) {
        assert!(!self.is_running(), "{} still runs", self.name);
        match fs::remove_dir_all(self.data_dir()) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => panic!("{}: {error}", self.name),
            _ => {}
        }
    }

    fn running(&mut self) -> &mut ChildProcess {
        self.process.as_mut().unwrap_or_else(|| panic!("{} does not run", self.name))
    }

    fn keep_output(&mut self) {
        if let Some(process) = self.process.take() {
            self.before.push_str(&process.output());
        }
    }

    /// The output of all its runs.
    pub fn log(&self) -> String {
        let now = self.process.as_ref().map_or_default(ChildProcess::output);
        format!("{}{now}", self.before)
    }

    /// Waits for a line with this text in the output since the last start, and returns the line.
    pub fn wait_for_output(&self, what: &str) -> String {
        self.process.as_ref().unwrap_or_else(|| panic!("{} does not run", self.name)).wait_for_output(what)
    }

    /// A client of its HTTP API.
    pub fn http(&self) -> HttpClient {
        HttpClient::Tcp(SocketAddr::from((self.address, HTTP)))
    }

    pub fn conditions(&self) -> AgentConditions {
        AgentConditions::at(self.http())
    }

    /// The address of its DNS server.
    pub fn dns_address(&self) -> SocketAddr {
        SocketAddr::from((self.address, DNS))
    }

    /// Sends a GET. `Err` without a response in time.
    pub fn try_get(&self, target: &str) -> Result<Response, String> {
        let request = Request::new("GET", target).timeout(Duration::from_secs(10));
        self.http().send(&request).map_err(|error| format!("{}: GET {target}: {error}", self.name))
    }

    /// Sends a GET and returns the JSON. `Err` unless the status is 200.
    pub fn try_json(&self, target: &str) -> Result<Value, String> {
        let response = self.try_get(target)?;
        match response.status {
            200 => Ok(response.json()),
            status => Err(format!("{}: GET {target}: {status} {}", self.name, response.text())),
        }
    }

    /// Sends a GET and returns the JSON. Panics unless the status is 200.
    pub fn json(&self, target: &str) -> Value {
        self.try_json(target).unwrap_or_else(|error| panic!("{error}"))
    }

    /// Sends a request with JSON. `Err` unless the status is 200.
    pub fn try_send(&self, method: &str, target: &str, body: &Value) -> Result<Response, String> {
        let request = Request::new(method, target).body(body.to_string()).timeout(Duration::from_secs(20));
        match self.http().send(&request) {
            Ok(response) if response.status == 200 => Ok(response),
            Ok(response) => Err(format!("{}: {method} {target}: {} {}", self.name, response.status, response.text())),
            Err(error) => Err(format!("{}: {method} {target}: {error}", self.name)),
        }
    }

    /// Sends a request with JSON and returns the JSON of the response. Panics unless the status is 200.
    pub fn send(&self, method: &str, target: &str, body: &Value) -> Value {
        self.try_send(method, target, body).unwrap_or_else(|error| panic!("{error}")).json()
    }

    /// Sends a PUT with JSON. `Err` unless the status is 200.
    pub fn try_put(&self, target: &str, body: &Value) -> Result<(), String> {
        self.try_send("PUT", target, body).map(drop)
    }

    /// Sends a PUT with JSON. Panics unless the status is 200.
    pub fn put(&self, target: &str, body: &Value) {
        self.try_put(target, body).unwrap_or_else(|error| panic!("{error}"));
    }

    /// Registers a service at this agent.
    pub fn register(&self, service: &str, port: u16) {
        self.put("/v1/agent/service/register", &json!({"Name": service, "Port": port}));
    }

    /// Registers a service in the catalog, on an external node of its own.
    pub fn try_register_external(&self, service: &str) -> Result<(), String> {
        let body = json!({"Node": format!("node-{service}"), "Address": "10.9.9.9", "Service": {"Service": service}});
        self.try_put("/v1/catalog/register", &body)
    }

    /// The same, repeated until it is acknowledged: on a busy machine an election can outlast a short `rpc_hold_timeout`.
    pub fn register_external(&self, service: &str) {
        eventually("a registration", || self.try_register_external(service));
    }

    /// Sends a query to its DNS server. `Err` without a response in time.
    pub fn try_dns(&self, question: &str) -> Result<Message, String> {
        dns::ask_at(self.dns_address(), question, &dns::QuestionOptions::default(), Duration::from_secs(3))
            .map_err(|error| format!("{}: {question}: {error:#}", self.name))
    }

    /// Sends a query to its DNS server and returns the answer section as lines.
    pub fn answers(&self, question: &str) -> Result<Vec<String>, String> {
        let mut lines = dns::lines(&self.try_dns(question)?.answers);
        lines.sort();
        Ok(lines)
    }

    /// Runs a CLI command against this agent.
    pub fn cli(&self, words: &[&str]) -> Finished {
        self.cli_within(command::TIMEOUT, words)
    }

    /// The same with another time limit.
    pub fn cli_within(&self, limit: Duration, words: &[&str]) -> Finished {
        let mut command = self.launcher.cli_command(&self.directory, &format!("{}:{HTTP}", self.address));
        command.args(words);
        let options = RunOptions { timeout: Some(limit), ..RunOptions::default() };
        command::run(&mut command, &options).unwrap_or_else(|error| panic!("{words:?}: {error}"))
    }

    /// Runs a CLI command against this agent and returns its output. Panics if it fails.
    pub fn cli_ok(&self, words: &[&str]) -> String {
        let ended = self.cli(words);
        assert_eq!(ended.code, 0, "{words:?} at {}: {}{}", self.name, ended.out(), ended.err());
        ended.out()
    }
}
