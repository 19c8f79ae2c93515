//! The one way in which tests and measurements run an agent, and commands beside it.

use std::{
    fs, io,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::Value;

use crate::{
    binary,
    command::{self, Finished, RunOptions},
    environment::{clean_command, run_in},
    poll::MAX_WAIT,
    process::ChildProcess,
};

/// The program, flags and environment of an agent. Its methods take the directory that has its configuration file and
/// its output, and is its working and home directory.
#[derive(Debug, Clone, Default)]
pub struct AgentLauncher {
    /// Another binary than the one under test.
    pub binary: Option<PathBuf>,
    /// A program with its arguments, which runs the binary: to enter a namespace, or to set a limit.
    pub wrapper: Vec<String>,
    pub flags: Vec<String>,
    pub variables: Vec<(String, String)>,
    #[cfg(target_os = "linux")]
    pub refused_calls: Vec<crate::seccomp::RefusedCall>,
}

impl AgentLauncher {
    /// Starts the agent without waiting for it.
    pub fn spawn(&self, directory: &Path) -> io::Result<ChildProcess> {
        ChildProcess::spawn(&mut self.agent_command(directory), &directory.join("output"))
    }

    /// Runs an agent that must refuse to start, and returns its exit code and output.
    pub fn run_refused(&self, directory: &Path) -> Finished {
        let options = RunOptions { timeout: Some(MAX_WAIT), ..RunOptions::default() };
        let ended = command::run(&mut self.agent_command(directory), &options);
        let ended = ended.unwrap_or_else(|error| panic!("an agent that should have refused to start: {error}"));
        assert_ne!(ended.code, 0, "an agent that could not start says so by its exit code\n{}", ended.err());
        ended
    }

    /// The binary without arguments, as a client of the HTTP API on that address.
    pub fn cli_command(&self, directory: &Path, http_address: &str) -> Command {
        let mut command = self.command(directory);
        command.env("CONSUL_HTTP_ADDR", http_address);
        command
    }

    fn agent_command(&self, directory: &Path) -> Command {
        let mut command = self.command(directory);
        command.arg("agent").args(&self.flags);
        #[cfg(target_os = "linux")]
        self.refused_calls.iter().for_each(|call| call.apply_to(&mut command));
        command
    }

    fn command(&self, directory: &Path) -> Command {
        self.wrapped_command(self.binary.as_deref().unwrap_or_else(|| binary::usher()), directory)
    }

    /// Runs programs with this host name and machine ID, in place of any other wrapper. That needs root.
    pub(crate) fn run_on_machine(&mut self, host_name: &str, machine_id: u128) {
        const SCRIPT: &str =
            r#"hostname "$0"; echo "$1" >machine-id; mount --bind machine-id /etc/machine-id; shift; exec "$@""#;
        let words = ["unshare", "--uts", "--mount", "sh", "-ec", SCRIPT, host_name, &format!("{machine_id:032x}")];
        self.wrapper = words.map(str::to_owned).into();
    }

    /// Any program, with the agent's wrapper and environment.
    pub(crate) fn wrapped_command(&self, program: &Path, directory: &Path) -> Command {
        let mut words = self.wrapper.iter().map(Path::new).chain([program]);
        let mut command = clean_command(words.next().unwrap_or(program));
        run_in(&mut command, directory).args(words).envs(self.variables.iter().cloned());
        command
    }
}

pub fn config_path(directory: &Path) -> PathBuf {
    directory.join("agent.json")
}

/// The flag for the configuration file. Its place among other files decides which of them takes precedence.
pub fn config_flag(directory: &Path) -> String {
    format!("-config-file={}", config_path(directory).display())
}

/// Replaces the configuration file atomically, since a running agent may read it.
pub fn write_config(directory: &Path, config: &Value) {
    let new = directory.join("agent.new");
    fs::write(&new, config.to_string())
        .and_then(|()| fs::rename(new, config_path(directory)))
        .expect("a file can be written");
}
