//! The sessions of a failed host outlast its `serfHealth` by a few seconds, so that an agent that crashes and is restarted
//! loses no lock. Pure.

use std::time::Duration;

use tokio::time::Instant;
use usher_catalog::{
    CatalogState,
    command::{Command, Registration},
    session::{Session, SessionChange},
};
use usher_model::{Check, HealthStatus, SERF_HEALTH};

use super::first_seen::FirstSeen;

/// Time from the failure of a host to the end of its sessions. It starts again with a new leader.
const SESSION_GRACE: Duration = Duration::from_secs(5);

/// The sessions that are in their grace, during one leadership.
#[derive(Debug, Default)]
pub(super) struct SessionGrace(FirstSeen);

impl SessionGrace {
    /// Has a command that marks a host as failed keep its sessions, if all servers, which are of `generation`, can.
    pub(super) fn grant(command: &mut Command, state: &CatalogState, generation: u32) {
        if let Command::Register(registration) = command {
            registration.keeps_sessions = generation >= Registration::KEEPS_SESSIONS_SINCE
                && registration.checks.iter().any(is_failed_host)
                && !state.sessions_of_node(&registration.node).value.is_empty();
        }
    }

    /// The commands that end the sessions whose grace is over, each with the name of the node.
    pub(super) fn expire(&mut self, state: &CatalogState, now: Instant) -> Vec<(String, Command)> {
        let orphaned = state.session_table().values().filter(|session| is_on_failed_host(session, state));
        let orphaned: Vec<_> = orphaned.map(|session| (session.id.to_string(), session)).collect();
        self.0.observe(orphaned.iter().map(|(id, _)| id.as_str()), now);
        let expired = orphaned.iter().filter(|(id, _)| self.0.elapsed(id, now) >= SESSION_GRACE);
        expired
            .map(|(_, session)| (session.node.to_string(), Command::Session(SessionChange::Destroy(session.id))))
            .collect()
    }

    /// Whether a session was in its grace at the last [`SessionGrace::expire`].
    pub(super) fn is_running(&self) -> bool {
        !self.0.is_empty()
    }
}

fn is_failed_host(check: &Check) -> bool {
    check.id.is_spelled(SERF_HEALTH) && check.status == HealthStatus::Critical
}

fn is_on_failed_host(session: &Session, state: &CatalogState) -> bool {
    let mut checks = session.node_checks.iter().chain(&session.service_checks);
    let entry = state.node_entry(&session.node).found();
    checks.any(|id| id == SERF_HEALTH)
        && entry.and_then(|entry| entry.check(SERF_HEALTH)).is_some_and(|check| is_failed_host(check))
}

#[cfg(test)]
mod tests {
    use usher_catalog::ChangeSet;
    use uuid::Uuid;

    use super::*;
    use crate::leader::serf_health::serf_health_check;

    fn set_health(state: &mut CatalogState, status: HealthStatus, generation: u32) {
        let checks = vec![serf_health_check("n", status, "")];
        let registration = Registration { node: "n".into(), address: "10.0.0.1".into(), checks, ..Default::default() };
        let mut command = Command::Register(registration);
        SessionGrace::grant(&mut command, state, generation);
        assert!(command.generation() <= generation);
        state.apply(state.applied_index() + 1, command, &mut ChangeSet::default()).unwrap();
    }

    fn with_session() -> CatalogState {
        let mut state = CatalogState::default();
        set_health(&mut state, HealthStatus::Passing, 1);
        let node_checks = vec![SERF_HEALTH.into()];
        let session = Session { id: Uuid::from_u128(1), node: "n".into(), node_checks, ..Session::default() };
        state.apply(2, Command::Session(SessionChange::Create(session)), &mut ChangeSet::default()).unwrap();
        state
    }

    #[test]
    fn a_session_ends_only_if_its_host_stays_failed() {
        let mut state = with_session();
        let mut grace = SessionGrace::default();
        let start = Instant::now();
        for (seconds, status, ended) in [
            (0, HealthStatus::Critical, 0),
            (4, HealthStatus::Passing, 0),
            (5, HealthStatus::Critical, 0),
            (9, HealthStatus::Critical, 0),
            (10, HealthStatus::Critical, 1),
        ] {
            set_health(&mut state, status.clone(), Command::GENERATION);
            assert_eq!(grace.expire(&state, start + Duration::from_secs(seconds)).len(), ended, "{seconds}");
            assert_eq!(grace.is_running(), status == HealthStatus::Critical, "{seconds}");
        }
    }

    #[test]
    fn with_older_servers_it_ends_at_once() {
        let mut state = with_session();
        set_health(&mut state, HealthStatus::Critical, Registration::KEEPS_SESSIONS_SINCE - 1);
        assert!(state.session_table().is_empty());
    }
}
