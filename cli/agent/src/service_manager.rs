//! The agent's notifications to its service manager, and the settings that come from the manager's unit.

use std::{path::PathBuf, time::Duration};

use tokio::time::{sleep, timeout};
use tracing::warn;
use usher_catalog::Topic;
use usher_client::settings::process_environment;
use usher_cluster::agent::Agent;
use usher_model::{HealthStatus, NodeName, SERF_HEALTH};
use usher_platform::{
    process::forget_variable,
    service::{self, OwnState},
    thread_group::ThreadGroup,
};

use super::reload_socket;

/// Variable for [`ServiceManager::restarts_on_terminate`].
const RESTART_VARIABLE: &str = "USHER_RESTART_ON_TERMINATE";
/// Longest time for which other units wait for a network or for the servers.
const MAX_READY_WAIT: Duration = Duration::from_secs(5);
/// Signs of life within the watchdog's timeout.
const SIGNS_PER_TIMEOUT: u32 = 3;

#[derive(Clone, Debug)]
pub(crate) struct ServiceManager {
    watchdog_timeout: Option<Duration>,
    /// Whether SIGTERM is part of a restart, and SIGQUIT stops the agent in its place. No signal causes the exit code 0
    /// then, which keeps the agent down.
    pub(crate) restarts_on_terminate: bool,
    pub(crate) reload_socket: Option<PathBuf>,
}

impl ServiceManager {
    /// Takes the unit's variables out of the environment. Must be called before a second thread starts.
    pub(crate) fn take_from_environment(watchdog_timeout: Option<Duration>) -> Self {
        let take = |name| process_environment(name).inspect(|_| forget_variable(name));
        Self {
            watchdog_timeout,
            restarts_on_terminate: take(RESTART_VARIABLE).is_some_and(|value| value == "1"),
            reload_socket: take(reload_socket::VARIABLE).map(PathBuf::from),
        }
    }

    /// The exit code after a signal, where Consul's agent has `usual`.
    pub(crate) fn exit_code_after_signal(&self, usual: u8) -> u8 {
        if self.restarts_on_terminate { 1 } else { usual }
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

/// Reports the start as complete when `condition` holds, or has taken too long.
pub(crate) async fn report_ready(condition: impl Future<Output = ()>) {
    if service::is_run_by_systemd() {
        let _is_late = timeout(MAX_READY_WAIT, condition).await;
    }
    notify(OwnState::Ready);
}

/// Waits until the agent has reached the leader, and that has its host as alive.
pub(crate) async fn wait_until_registered(agent: Agent) {
    agent.local().wait_for_first_sync().await;
    let name = NodeName::from(agent.options().node_name.as_str());
    let mut changes = agent.catalog().watch(Topic::NodeChecks(name.folded()));
    let is_alive = || {
        let state = agent.catalog().state();
        let check = state.node_entry(&name).found().and_then(|entry| entry.check(SERF_HEALTH));
        check.is_some_and(|check| check.status != HealthStatus::Critical)
    };
    while !is_alive() {
        changes.changed().await;
    }
}
