//! The agent's notifications to its service manager, and the settings that come from the manager's unit.

use std::{path::PathBuf, time::Duration};

use tokio::time::{sleep, timeout};
use tracing::warn;
use usher_catalog::{Lookup, Topic};
use usher_client::settings::process_environment;
use usher_cluster::agent::Agent;
use usher_model::NodeName;
use usher_platform::{
    process::forget_variable,
    service::{self, OwnState},
    thread_group::ThreadGroup,
};

use super::{AgentError, pid_file::PidFile, print_error, reload_socket};

/// Variable for [`ServiceManager::restarts_on_terminate`].
const RESTART_VARIABLE: &str = "USHER_RESTART_ON_TERMINATE";
/// Variable for [`ServiceManager::pid_file`].
const PID_FILE_VARIABLE: &str = "USHER_UNIT_PID_FILE";
/// Longest time for which other units wait for a network or for the servers.
const MAX_READY_WAIT: Duration = Duration::from_secs(5);
/// The `WatchdogSec=100y` by which a unit leaves it to the agent to arm the watchdog. An agent that systemd does not hear,
/// such as the child of a wrapper, is then never killed.
const UNARMED_TIMEOUT: Duration = Duration::from_hours(36_525 * 24);
const ARMED_TIMEOUT: Duration = Duration::from_secs(30);
/// Signs of life within the watchdog's timeout.
const SIGNS_PER_TIMEOUT: u32 = 3;

#[derive(Clone, Debug)]
pub(crate) struct ServiceManager {
    watchdog_timeout: Option<Duration>,
    arms_watchdog: bool,
    /// Whether SIGTERM is part of a restart, and SIGQUIT stops the agent in its place. No signal causes the exit code 0
    /// then, which keeps the agent down.
    pub(crate) restarts_on_terminate: bool,
    pub(crate) reload_socket: Option<PathBuf>,
    /// Where the unit finds an agent that is not its main process.
    pid_file: Option<PathBuf>,
}

impl ServiceManager {
    /// Takes the unit's variables out of the environment. Must be called before a second thread starts.
    pub(crate) fn take_from_environment(watchdog_timeout: Option<Duration>) -> Self {
        let take = |name| process_environment(name).inspect(|_| forget_variable(name));
        let arms_watchdog = watchdog_timeout == Some(UNARMED_TIMEOUT);
        Self {
            watchdog_timeout: if arms_watchdog { Some(ARMED_TIMEOUT) } else { watchdog_timeout },
            arms_watchdog,
            restarts_on_terminate: take(RESTART_VARIABLE).is_some_and(|value| value == "1"),
            reload_socket: take(reload_socket::VARIABLE).map(PathBuf::from),
            pid_file: take(PID_FILE_VARIABLE).map(PathBuf::from),
        }
    }

    /// A failure is only printed: a wrapper may run the agent as another user than the unit's.
    pub(crate) fn write_pid_file(&self) -> Option<PidFile> {
        let path = self.pid_file.as_ref()?;
        let failed = |source| AgentError::PidFile { path: path.display().to_string(), source };
        PidFile::write(path).map_err(|source| print_error(&failed(source).to_string())).ok()
    }

    /// The exit code after a signal, where Consul's agent has `usual`.
    pub(crate) fn exit_code_after_signal(&self, usual: u8) -> u8 {
        if self.restarts_on_terminate { 1 } else { usual }
    }

    /// Reports the start as complete when `condition` holds, or has taken too long.
    pub(crate) async fn report_ready(self, condition: impl Future<Output = ()>) {
        if service::is_run_by_systemd() {
            let _is_late = timeout(MAX_READY_WAIT, condition).await;
        }
        if self.arms_watchdog {
            notify(OwnState::Watched(ARMED_TIMEOUT));
        }
        notify(OwnState::Ready);
    }

    /// Gives the watchdog signs of life for as long as the caller's runtime and these `groups` run their tasks.
    pub(crate) async fn feed_watchdog(self, groups: Vec<ThreadGroup>) {
        let Some(limit) = self.watchdog_timeout else { return };
        loop {
            for group in &groups {
                group.run(async {}).await;
            }
            notify(OwnState::Responsive);
            sleep(limit / SIGNS_PER_TIMEOUT).await;
        }
    }
}

/// Notifies the service manager, if there is one that expects it.
pub(crate) fn notify(state: OwnState) {
    if let Err(error) = service::notify(state) {
        warn!(target: "agent", %error, "cannot notify the service manager");
    }
}

/// Waits until the agent has reached the leader, and that has its host as alive.
pub(crate) async fn wait_until_registered(agent: Agent) {
    agent.local().wait_for_first_sync().await;
    let name = NodeName::from(agent.options().node_name.as_str());
    let mut changes = agent.catalog().watch(Topic::NodeChecks(name.folded()));
    let is_alive = || {
        let state = agent.catalog().state();
        let Lookup::Found(entry) = state.node_entry(&name) else { return false };
        entry.has_live_host()
    };
    while !is_alive() {
        changes.changed().await;
    }
}
