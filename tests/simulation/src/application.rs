//! The application on a host: it registers an instance, sends heartbeats while it works, and has a session.

use std::time::Duration;

use usher_catalog::{
    command::Command,
    session::{Session, SessionChange},
};
use usher_cluster::agent::Agent;
use usher_model::{HealthStatus, SERF_HEALTH, ServiceDefinition, check::CheckSpec};
use uuid::Uuid;

use super::{
    board::SimulationBoard,
    closed_cluster::{AsManagement as _, MANAGEMENT},
    faults::Host,
    layout::{name, own_service},
};

/// TTL of its check.
pub(super) const TTL: Duration = Duration::from_secs(10);
/// Its tag until it is demoted, and afterwards.
pub(super) const PRIMARY: &str = "primary";
const REPLICA: &str = "replica";
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);

/// The true state of an application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Application {
    pub(super) works: bool,
    pub(super) is_demoted: bool,
}

/// Id of the session of a host's application.
pub(super) fn session_id(host: Host) -> Uuid {
    Uuid::from_u128(host as u128 + 1)
}

/// Runs as long as the host's agent: without that the application can report nothing.
pub(super) async fn run(shared: SimulationBoard, host: Host, agent: Agent) {
    let service = own_service(&name(host));
    if shared.registers_first(&name(host)) {
        tokio::task::spawn_local(create_session(host, agent.clone()));
    }
    while let Some(Application { works, is_demoted }) = shared.application(host) {
        let tags = vec![if is_demoted { REPLICA } else { PRIMARY }.to_owned()];
        let is_registered = agent.local().state().service(&service).is_some_and(|known| known.tags == tags);
        if works && !is_registered {
            tokio::task::spawn_local(register(agent.clone(), service.clone(), tags));
        } else if works {
            // It fails only while the agent stops.
            let _stopping = agent
                .registrations()
                .report_check(&format!("service:{service}"), HealthStatus::Passing, String::new())
                .await;
        }
        tokio::time::sleep(HEARTBEAT_INTERVAL).await;
    }
}

async fn register(agent: Agent, service: String, tags: Vec<String>) {
    let check = CheckSpec { ttl: Some(TTL), status: Some(HealthStatus::Passing), ..CheckSpec::default() };
    let definition = ServiceDefinition {
        name: service.into(),
        token: MANAGEMENT.to_owned(),
        port: 80,
        tags,
        checks: vec![check],
        ..ServiceDefinition::default()
    };
    agent.registrations().register_service(definition, false).await.unwrap();
}

async fn create_session(host: Host, agent: Agent) {
    let session = Session {
        id: session_id(host),
        node: name(host).as_str().into(),
        node_checks: vec![SERF_HEALTH.into()],
        boot: agent.options().boot_id.clone(),
        ..Session::default()
    };
    let create = Command::Session(SessionChange::Create(session));
    while !agent.local_datacenter().write(create.clone()).await.is_ok_and(|applied| applied.outcome.is_ok()) {
        tokio::time::sleep(HEARTBEAT_INTERVAL).await;
    }
}
