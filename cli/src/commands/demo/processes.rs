//! The child processes of the demo, and the temporary directory with their data and logs.

use std::{
    env,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    process::Stdio,
};

use futures_util::future::select_all;
use tempfile::TempDir;
use usher_platform::process::{ChildProcess, command};

use super::{CommandError, layout::DemoMember};

/// Prefixes of the variables with which the user or an init system configures a real agent.
const AGENT_VARIABLES: [&str; 5] = ["USHER_", "CONSUL_", "NOTIFY_SOCKET", "WATCHDOG_", "LISTEN_"];
/// Lines of a log that explain why its process has not started.
const LOG_END_LINES: usize = 5;

/// The children end with this process, even if it is killed.
pub(super) struct DemoProcesses {
    running: Vec<(&'static str, ChildProcess)>,
    directory: TempDir,
}

impl DemoProcesses {
    pub(super) fn new() -> Result<Self, CommandError> {
        let directory = tempfile::Builder::new().prefix("usher-demo-").tempdir();
        let failed = |error| CommandError::Other(format!("Cannot create a temporary directory: {error}"));
        Ok(Self { running: Vec::new(), directory: directory.map_err(failed)? })
    }

    pub(super) fn directory(&self) -> &Path {
        self.directory.path()
    }

    pub(super) fn start(&mut self, member: &DemoMember) -> Result<(), CommandError> {
        let failed = |error| CommandError::Other(format!("Cannot start {}: {error}", member.name));
        self.running.push((member.name, self.spawn(member).map_err(failed)?));
        Ok(())
    }

    fn spawn(&self, member: &DemoMember) -> io::Result<ChildProcess> {
        let log = File::options().create(true).append(true).open(self.log_path(member.name))?;
        let mut child = command(env::current_exe()?);
        child.args(&member.arguments).current_dir(self.directory());
        child.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        for (name, _) in env::vars_os() {
            if AGENT_VARIABLES.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
                child.env_remove(name);
            }
        }
        ChildProcess::start_tied(&mut child, false)
    }

    /// The process ID; 0 after the process has exited.
    pub(super) fn id_of(&self, name: &str) -> u32 {
        self.running.iter().find(|(own, _)| *own == name).map_or(0, |(_, child)| child.id())
    }

    /// Waits until a process exits, and returns its name and status. `None` if all have exited.
    pub(super) async fn next_exit(&mut self) -> Option<(&'static str, String)> {
        if self.running.is_empty() {
            return None;
        }
        let (status, position, others) = select_all(self.running.iter_mut().map(|(_, it)| Box::pin(it.wait()))).await;
        drop(others);
        let (name, _) = self.running.remove(position);
        Some((name, status.map_or_else(|error| error.to_string(), |status| status.to_string())))
    }

    pub(super) fn log_end(&self, name: &str) -> String {
        let log =
            fs::read_to_string(self.log_path(name)).unwrap_or_else(|error| format!("Cannot read its log: {error}"));
        log.lines().skip(log.lines().count().saturating_sub(LOG_END_LINES)).collect::<Vec<_>>().join("\n")
    }

    fn log_path(&self, name: &str) -> PathBuf {
        self.directory().join(format!("{name}.log"))
    }

    /// Kills all processes, and then removes the directory.
    pub(super) async fn stop(mut self) -> Result<(), CommandError> {
        for (name, child) in &mut self.running {
            child.kill().await.map_err(|error| CommandError::Other(format!("Cannot stop {name}: {error}")))?;
        }
        self.directory.close().map_err(|error| CommandError::Other(format!("Cannot remove the demo's data: {error}")))
    }
}
