//! The process on a host. On a client agent, programs write keys, hold a lock, and have instances that fail.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc, time::Duration};

use tokio::{
    sync::mpsc,
    task::spawn_local,
    time::{sleep, timeout},
};
use usher_catalog::{command::Command, kv::KvOperation};
use usher_cluster::agent::{Agent, Options};
use usher_model::{HealthStatus, ServiceDefinition, check::CheckSpec};
use usher_platform::simulation::pauses::pause_for;

use super::locked_command;
use crate::{
    application::session_id,
    board::SimulationBoard,
    closed_cluster::{AsManagement as _, MANAGEMENT},
    faults::Host,
    workload,
};

/// The service of all instances.
pub(super) const SERVICE: &str = "web";
/// Instances on each client agent.
pub(super) const INSTANCES: usize = 4;
/// A write that takes longer has failed.
const WRITE_TIME: Duration = Duration::from_secs(5);

/// An instruction of the driver to a host.
#[derive(Debug)]
pub(super) enum HostAction {
    Pause(Duration),
    /// Fails the instance with this number.
    Fail(usize),
    /// Writes a value of this size, whose result does not count.
    Import(usize),
}

/// The observations of the programs on all hosts.
#[derive(Default)]
pub(super) struct UserRecords {
    /// The start of each failed write, and its description.
    pub(super) failed_writes: Vec<(Duration, String)>,
    pub(super) successful_writes: usize,
    pub(super) killed_commands: Vec<String>,
    /// The time at which each instance has failed, by its id.
    pub(super) dead_since: BTreeMap<String, Duration>,
}

#[derive(Clone)]
pub(super) struct HostProcess {
    pub(super) shared: SimulationBoard,
    pub(super) records: Rc<RefCell<UserRecords>>,
    pub(super) host: Host,
}

impl HostProcess {
    pub(super) async fn run(
        self,
        options: Options,
        mut actions: mpsc::UnboundedReceiver<HostAction>,
    ) -> turmoil::Result {
        let agent = workload::start_agent(self.host, options).await?;
        self.shared.agent_started(self.host, agent.clone());
        if !agent.is_server() {
            spawn_local(workload::follow(agent.clone(), SERVICE.to_owned()));
            spawn_local(self.clone().hold_lock(agent.clone()));
            spawn_local(self.clone().register_and_write(agent.clone()));
        }
        while let Some(action) = actions.recv().await {
            spawn_local(self.clone().act(agent.clone(), action));
        }
        Ok(())
    }

    async fn act(self, agent: Agent, action: HostAction) {
        self.shared.note(format_args!("host {}: {action:?}", self.host));
        match action {
            HostAction::Pause(time) => pause_for(time).await,
            HostAction::Fail(number) => {
                let id = self.instance_id(number);
                self.records.borrow_mut().dead_since.insert(id.clone(), self.shared.now());
                agent
                    .registrations()
                    .report_check(&format!("service:{id}"), HealthStatus::Critical, String::new())
                    .await
                    .unwrap();
            }
            HostAction::Import(size) => drop(agent.local_datacenter().write(self.write_of(size)).await),
        }
    }

    async fn hold_lock(self, agent: Agent) {
        let end = locked_command::run(agent, session_id(self.host)).await;
        self.records.borrow_mut().killed_commands.push(format!("the command on host {} is killed: {end:?}", self.host));
    }

    async fn register_and_write(self, agent: Agent) {
        let check = CheckSpec {
            ttl: Some(Duration::from_secs(3600)),
            status: Some(HealthStatus::Passing),
            ..CheckSpec::default()
        };
        for number in 0..INSTANCES {
            let definition = ServiceDefinition {
                id: self.instance_id(number).into(),
                name: SERVICE.into(),
                token: MANAGEMENT.to_owned(),
                checks: vec![check.clone()],
                ..ServiceDefinition::default()
            };
            agent.registrations().register_service(definition, false).await.unwrap();
        }
        loop {
            sleep(Duration::from_millis(rand::random_range(200..2000))).await;
            spawn_local(self.clone().write(agent.clone()));
        }
    }

    async fn write(self, agent: Agent) {
        let began = self.shared.now();
        let command = self.write_of(if rand::random_ratio(1, 4) { 3000 } else { 20 });
        let result = timeout(WRITE_TIME, agent.local_datacenter().write(command)).await;
        let mut records = self.records.borrow_mut();
        match result {
            Ok(Ok(applied)) if applied.outcome.is_ok() => records.successful_writes += 1,
            failed => records.failed_writes.push((began, format!("a write on host {} fails: {failed:?}", self.host))),
        }
    }

    fn write_of(&self, size: usize) -> Command {
        let value = vec![rand::random::<u8>(); size];
        Command::Key(KvOperation { key: self.host.to_string(), value, ..KvOperation::default() })
    }

    fn instance_id(&self, number: usize) -> String {
        format!("{SERVICE}-{}-{number}", self.host)
    }
}
