//! Follows the addresses of this host: the agent waits for one before it starts, and restarts when it has to move, or
//! when one that its settings select has come late.
//!
//! `usher_platform::net::own_address` decides. This module gives it the interfaces, the time and the stored address.

mod address_files;
mod followed_address;
mod followed_template;

use std::{fmt, net::IpAddr, time::Duration};

use tokio::time::{Instant, sleep};
use tracing::{error, info, warn};
use usher_cloud::auto_join;
use usher_cluster::agent::Agent;
use usher_config::{AddressRole, AddressSettings, AgentFlags, OwnAddresses};
use usher_platform::{
    conditions::ConditionKind,
    net::{HostInterface, InterfaceChanges, interfaces, own_address::AddressDecision},
    tasks,
};

use self::{
    address_files::AddressFiles,
    followed_address::FollowedAddress,
    followed_template::{FollowedTemplate, TemplateAddress},
};
use super::{AgentError, ReloadError, print_error, service_manager::ServiceManager, signals};

/// Interval at which an agent without its address looks for one.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which an agent that cannot start says so.
const REMINDER_INTERVAL: Duration = Duration::from_secs(60);

/// The addresses that an agent binds and advertises.
#[derive(Clone)]
pub(crate) struct HostAddresses {
    settings: AddressSettings,
    followed: Vec<FollowedAddress>,
    templates: Vec<FollowedTemplate>,
    started: Instant,
}

impl HostAddresses {
    /// Decides on the addresses for a start, by those of the last one.
    pub(crate) fn recall(settings: AddressSettings) -> Self {
        let host = interfaces();
        let followed = settings.roles(&host).into_iter().map(|role| FollowedAddress::recall(role, &settings)).collect();
        let mut addresses = Self { settings, followed, templates: Vec::new(), started: Instant::now() };
        addresses.observe_before_start(&host);
        addresses
    }

    /// The addresses with which to build the configuration.
    pub(crate) fn own(&self) -> OwnAddresses {
        let of = |role| self.of(role)?.address();
        OwnAddresses { bind: of(AddressRole::Bind), advertise: of(AddressRole::Advertise) }
    }

    /// The reason why the agent cannot start yet.
    pub(crate) fn obstacle(&self) -> Option<String> {
        self.followed.iter().find_map(FollowedAddress::obstacle)
    }

    /// Waits until the agent can start. `false` after a signal.
    pub(crate) fn wait_for_start(&mut self, manager: &ServiceManager) -> Result<bool, AgentError> {
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            let mut signals = signals::listen(manager)?;
            // The boot goes on without the network.
            tasks::spawn(manager.clone().report_ready(std::future::pending()));
            tasks::spawn(manager.clone().feed_watchdog(Vec::new()));
            let mut printed: Option<(String, Instant)> = None;
            while let Some(obstacle) = self.obstacle() {
                if printed.as_ref().is_none_or(|(text, at)| *text != obstacle || at.elapsed() >= REMINDER_INTERVAL) {
                    print_error(&obstacle);
                    printed = Some((obstacle, Instant::now()));
                }
                tokio::select! {
                    _ = signals::next_termination(&mut signals) => return Ok(false),
                    () = sleep(POLL_INTERVAL) => self.observe_before_start(&interfaces()),
                }
            }
            Ok(true)
        })
    }

    /// Follows the addresses of a running agent, and resolves with a change for which it has to restart.
    pub(crate) async fn watch(mut self, flags: AgentFlags, agent: Agent) -> AddressChange {
        let mut files = AddressFiles::new(agent.options().data_dir.clone());
        files.store(|role| self.of(role)?.remembered()).await;
        self.followed.retain(FollowedAddress::may_change);
        if self.followed.is_empty() && self.templates.is_empty() {
            return std::future::pending().await;
        }
        let mut changes = InterfaceChanges::subscribe();
        let mut reported = Vec::new();
        loop {
            let host = interfaces();
            // The list is empty if the system cannot tell.
            if !host.is_empty() {
                let (change, problems) = self.observe_while_running(&host, &flags).await;
                files.store(|role| self.of(role)?.remembered()).await;
                if let Some(change) = change {
                    return change;
                }
                report(&agent, &reported, &problems);
                reported = problems;
            }
            if host.is_empty() || reported.iter().any(|it| matches!(it, AddressProblem::Lost(_))) {
                sleep(POLL_INTERVAL).await;
            } else {
                changes.next().await;
            }
        }
    }

    fn of(&self, role: AddressRole) -> Option<&FollowedAddress> {
        self.followed.iter().find(|it| it.role == role)
    }

    fn observe_before_start(&mut self, host: &[HostInterface]) {
        self.templates = self.settings.templates.iter().map(|it| FollowedTemplate::begin(it, host)).collect();
        for followed in &mut self.followed {
            followed.begin(&self.settings, host);
            followed.observe(&self.settings, host, self.started.elapsed());
        }
    }

    /// Returns the change for which the agent has to restart, if any, and what the operator has to know.
    async fn observe_while_running(
        &mut self,
        host: &[HostInterface],
        flags: &AgentFlags,
    ) -> (Option<AddressChange>, Vec<AddressProblem>) {
        let (mut next, now) = (self.clone(), self.started.elapsed());
        let mut change = None;
        for followed in &mut next.followed {
            if let AddressDecision::Move(address) = followed.observe(&self.settings, host, now) {
                change = Some(AddressChange::New(address));
            }
        }
        let mut problems = Vec::from_iter(next.followed.iter().filter_map(FollowedAddress::problem));
        // Without a data directory a restart would lose all state. Without the main address it would have to wait.
        if self.settings.data_dir.is_some() && !problems.iter().any(|it| matches!(it, AddressProblem::Lost(_))) {
            let own = next.own();
            for template in &mut next.templates {
                match template.observe(host, now) {
                    TemplateAddress::Kept => {
                        change = change.or(template.late_address(host, own).map(AddressChange::New))
                    }
                    TemplateAddress::Replaced(address) => change = Some(AddressChange::New(address)),
                    TemplateAddress::Gone(address) => change = Some(AddressChange::Lost(address)),
                    TemplateAddress::Awaited(address) => problems.push(AddressProblem::Lost(format!(
                        "Waiting for the address {address}, which no working interface has. A restart selects it anew"
                    ))),
                }
            }
        }
        if let Some(change) = change
            && let Err(error) = validate(AgentFlags { addresses: next.own(), ..flags.clone() }).await
        {
            let detail = format!("{change}. Cannot restart until the configuration is valid: {error}");
            return (None, vec![AddressProblem::Lost(detail)]);
        }
        *self = next;
        problems
            .extend(self.templates.iter().filter_map(|it| it.missing_listener(host)).map(AddressProblem::NoListener));
        (change, problems)
    }
}

/// The reason for a restart.
#[derive(Clone, Copy, Debug)]
pub(crate) enum AddressChange {
    New(IpAddr),
    Lost(IpAddr),
}

impl fmt::Display for AddressChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::New(address) => write!(f, "The address of this host has changed to {address}"),
            Self::Lost(address) => write!(f, "This host has lost the address {address}"),
        }
    }
}

/// Something about an address that the operator has to know, with its description.
#[derive(Debug, PartialEq, Eq)]
enum AddressProblem {
    Lost(String),
    /// The agent works, at another address than a first start would select.
    NotSelected(String),
    NoListener(String),
}

/// Checks that a restart would succeed: the files may have changed since the start.
async fn validate(flags: AgentFlags) -> Result<(), ReloadError> {
    tokio::task::spawn_blocking(move || usher_config::load(&flags, auto_join::parse_entry)).await??;
    Ok(())
}

/// Logs the new problems, and sets the conditions.
fn report(agent: &Agent, before: &[AddressProblem], problems: &[AddressProblem]) {
    for problem in problems.iter().filter(|problem| !before.contains(problem)) {
        match problem {
            AddressProblem::Lost(detail) => error!(target: "agent", "{detail}"),
            AddressProblem::NotSelected(detail) | AddressProblem::NoListener(detail) => {
                warn!(target: "agent", "{detail}")
            }
        }
    }
    let [was_lost, lost] = [before, problems].map(|problems| {
        problems.iter().find_map(|problem| match problem {
            AddressProblem::Lost(detail) => Some(detail.clone()),
            _ => None,
        })
    });
    if was_lost.is_some() && lost.is_none() {
        info!(target: "agent", "The agent's address is assigned to this host again");
    }
    agent.conditions().set(ConditionKind::AddressLost, "", lost);
    let missing = problems.iter().find_map(|problem| match problem {
        AddressProblem::NoListener(detail) => Some(detail.clone()),
        _ => None,
    });
    agent.conditions().set(ConditionKind::ListenerMissing, "", missing);
}
