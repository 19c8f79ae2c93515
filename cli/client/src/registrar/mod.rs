//! Registers containers as services, so that nobody else has to do it.
//!
//! ```text
//!   Docker's events ─► running containers ─► their services ─┐
//!                                      the agent's services ─┴─► registrations and deregistrations
//! ```
//!
//! Each round compares all existing services with all wanted ones. So nothing depends on a single event, and a restart
//! of Docker, the agent or this program needs no special handling. The services stay when this program ends, and the
//! next run takes them over.

pub mod container;

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    time::Duration,
};

use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::container::{ContainerService, OWNER_META_KEY, Options};
use crate::{ApiClient, ClientError, ResponseStream, request_target::RequestTarget};

/// Maximum time between rounds.
const ROUND: Duration = Duration::from_secs(30);
/// Time for which events are gathered for one round.
const TOGETHER: Duration = Duration::from_millis(100);
/// Pause after an error.
const RETRY: Duration = Duration::from_secs(1);

#[derive(Deserialize)]
struct ContainerSummary {
    #[serde(rename = "Id")]
    id: String,
}

/// A service as the agent lists it.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct AgentService {
    meta: Option<BTreeMap<String, String>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct DockerEvent {
    #[serde(rename = "Type")]
    kind: String,
    action: String,
    actor: EventActor,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct EventActor {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "Attributes")]
    attributes: EventAttributes,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct EventAttributes {
    /// The container that joined or left a network.
    container: String,
}

impl DockerEvent {
    /// ID of the container that has changed. `None` if none has.
    fn into_container(self) -> Option<String> {
        let id = if self.kind == "network" { self.actor.attributes.container } else { self.actor.id };
        // Health checks cause `exec_` events all the time.
        (!id.is_empty() && !self.action.is_empty() && !self.action.starts_with("exec_")).then_some(id)
    }
}

/// Keeps the services of containers registered at an agent.
pub struct Registrar<'a> {
    pub docker: &'a ApiClient,
    pub usher: &'a ApiClient,
    pub options: &'a Options,
    /// Services by the ID of their container.
    services_by_container: HashMap<String, Vec<ContainerService>>,
    /// Containers for which it was explained why they are not registered.
    explained: HashSet<String>,
    /// Last registration that was sent for each service.
    sent: HashMap<String, SentRegistration>,
}

struct SentRegistration {
    body: Value,
    /// A refused registration is not sent again until it changes.
    is_refused: bool,
}

/// Error of Docker or of the agent.
#[derive(Debug, thiserror::Error)]
pub enum RegistrarError {
    #[error("Docker does not respond at {address}: {source} (is it running? -docker sets another address)")]
    DockerUnreachable { address: String, source: std::io::Error },
    #[error("Docker: {0}")]
    Docker(ClientError),
    #[error("Docker has closed the connection")]
    DockerStopped,
    #[error("Docker sent an invalid event: {0}")]
    InvalidEvent(#[source] serde_json::Error),
    #[error("{0}")]
    Agent(#[from] ClientError),
}

impl RegistrarError {
    fn from_docker(error: ClientError) -> Self {
        match error {
            ClientError::Unreachable { address, source } => Self::DockerUnreachable { address, source },
            other => Self::Docker(other),
        }
    }
}

impl<'a> Registrar<'a> {
    /// Creates a registrar that knows no containers yet.
    pub fn new(docker: &'a ApiClient, usher: &'a ApiClient, options: &'a Options) -> Self {
        Self {
            docker,
            usher,
            options,
            services_by_container: HashMap::new(),
            explained: HashSet::new(),
            sent: HashMap::new(),
        }
    }

    /// Follows container events until it is dropped. After an error it starts again.
    pub async fn run(mut self, report: &mut impl FnMut(RegistrarReport)) {
        let mut last = String::new();
        loop {
            let Err(error) = self.watch_containers(report).await;
            let problem = usher_syntax::one_line(&error.to_string());
            if problem != last {
                report(RegistrarReport::Problem(format!("{problem}; retrying")));
                last = problem;
            }
            sleep(RETRY).await;
        }
    }

    /// Follows container events until an error occurs.
    async fn watch_containers(
        &mut self,
        report: &mut impl FnMut(RegistrarReport),
    ) -> Result<std::convert::Infallible, RegistrarError> {
        let filters = json!({"type": ["container", "network"]}).to_string();
        // Events are subscribed to before containers are listed, so that no change is missed.
        let events = self.docker.stream(RequestTarget::new("/events").with("filters", &filters)).await;
        let mut events = DockerEvents::new(events.map_err(RegistrarError::from_docker)?);
        self.services_by_container.clear();
        loop {
            self.sync(report).await?;
            let next = Instant::now() + ROUND;
            let first = tokio::select! {
                event = events.next() => Some(event?),
                () = sleep_until(next) => None,
            };
            let Some(first) = first else {
                // Not every change is an event, so each round looks at all containers again.
                self.services_by_container.clear();
                continue;
            };
            self.services_by_container.remove(&first);
            let end = Instant::now() + TOGETHER;
            while let Ok(more) = timeout(end.saturating_duration_since(Instant::now()), events.next()).await {
                self.services_by_container.remove(&more?);
            }
        }
    }

    /// Registers and removes services according to the running containers.
    async fn sync(&mut self, report: &mut impl FnMut(RegistrarReport)) -> Result<(), RegistrarError> {
        let running: Vec<ContainerSummary> =
            self.docker.get(RequestTarget::new("/containers/json")).await.map_err(RegistrarError::from_docker)?;
        let ids: HashSet<&str> = running.iter().map(|it| it.id.as_str()).collect();
        self.services_by_container.retain(|id, _| ids.contains(&**id));
        for ContainerSummary { id } in &running {
            if !self.services_by_container.contains_key(id) {
                // `None` if the container has ended in the meantime.
                let Some(described) = self.describe_with_network(id).await? else { continue };
                if let Some(reason) = container::unreachable_reason(&described, self.options)
                    && self.explained.insert(id.clone())
                {
                    let name = described.get("Name").and_then(Value::as_str).unwrap_or(id).trim_start_matches('/');
                    report(RegistrarReport::Problem(format!("{name} is not registered: {reason}")));
                }
                let services = container::services_of(&described, self.options);
                self.services_by_container.insert(id.clone(), services);
            }
        }
        self.explained.retain(|id| ids.contains(&**id));

        let registered: BTreeMap<String, AgentService> =
            self.usher.get(self.usher.agent_request("/v1/agent/services")).await?;
        let is_own =
            |it: &AgentService| it.meta.as_ref().and_then(|meta| meta.get(OWNER_META_KEY)) == Some(&self.options.owner);
        let own: HashSet<String> = registered.into_iter().filter(|(_, it)| is_own(it)).map(|(id, _)| id).collect();
        let wanted: BTreeMap<String, ContainerService> = self
            .services_by_container
            .values()
            .flatten()
            .map(|service| (service.id.clone(), service.clone()))
            .collect();
        for (id, service) in &wanted {
            let before = self.sent.get(id).filter(|before| before.body == service.body);
            if before.is_some_and(|before| before.is_refused || own.contains(id)) {
                continue;
            }
            let is_refused = match self.register(service).await {
                Ok(()) => {
                    report(RegistrarReport::Change(format!("registered {} as {id}", service.name())));
                    false
                }
                Err(ClientError::Status { code: 400..=403, text }) => {
                    report(RegistrarReport::Problem(format!(
                        "the agent refused {id}: {}",
                        usher_syntax::one_line(&text)
                    )));
                    true
                }
                Err(error) => return Err(error.into()),
            };
            self.sent.insert(id.clone(), SentRegistration { body: service.body.clone(), is_refused });
        }
        for id in own.iter().filter(|id| !wanted.contains_key(*id)) {
            self.usher.put(self.usher.agent_request("/v1/agent/service/deregister").segment(id), None).await?;
            report(RegistrarReport::Change(format!("removed {id}")));
        }
        self.sent.retain(|id, _| wanted.contains_key(id));
        Ok(())
    }

    /// The description of a container, with the ports and the network that it has from elsewhere.
    async fn describe_with_network(&self, id: &str) -> Result<Option<Value>, RegistrarError> {
        let Some(mut described) = self.describe("/containers", id).await? else { return Ok(None) };
        if let Some(image) = container::image_with_ports(&described) {
            match self.describe("/images", image).await {
                Ok(Some(image)) => container::expose_ports_of(&mut described, &image),
                // A proxy before the engine may allow only requests for containers.
                Ok(None) | Err(RegistrarError::Docker(ClientError::Status { code: 400..500, .. })) => {}
                Err(error) => return Err(error),
            }
        }
        if let Some(owner) = container::network_owner(&described)
            && let Some(owner) = self.describe("/containers", owner).await?
        {
            container::share_network(&mut described, &owner);
        }
        Ok(Some(described))
    }

    /// Docker's description of one of its `/containers` or `/images`. `None` if it does not exist.
    async fn describe(&self, kind: &str, id: &str) -> Result<Option<Value>, RegistrarError> {
        let request = RequestTarget::new(kind).segment(id);
        match self.docker.get(RequestTarget::new(format!("{}/json", request.target()))).await {
            Ok(described) => Ok(Some(described)),
            Err(ClientError::Status { code: 404, .. }) => Ok(None),
            Err(error) => Err(RegistrarError::from_docker(error)),
        }
    }

    async fn register(&self, service: &ContainerService) -> Result<(), ClientError> {
        self.usher.put(self.usher.agent_request("/v1/agent/service/register"), Some(&service.body)).await?;
        if let Some((check, status)) = &service.health {
            // A check that existed before keeps its status when the service is registered again, so it is updated.
            let result = json!({"Status": status, "Output": format!("The container is {status}")});
            self.usher.put(self.usher.agent_request("/v1/agent/check/update").segment(check), Some(&result)).await?;
        }
        Ok(())
    }
}

/// A line for the user.
pub enum RegistrarReport {
    Change(String),
    Problem(String),
}

/// Stream of the IDs of containers that have changed.
struct DockerEvents {
    stream: ResponseStream,
    rest: Vec<u8>,
}

impl DockerEvents {
    fn new(stream: ResponseStream) -> Self {
        Self { stream, rest: Vec::new() }
    }

    async fn next(&mut self) -> Result<String, RegistrarError> {
        loop {
            while let Some(end) = self.rest.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.rest.drain(..=end).collect();
                if line.trim_ascii().is_empty() {
                    continue;
                }
                let event: DockerEvent = serde_json::from_slice(&line).map_err(RegistrarError::InvalidEvent)?;
                if let Some(container) = event.into_container() {
                    return Ok(container);
                }
            }
            match self.stream.next().await.map_err(RegistrarError::from_docker)? {
                Some(bytes) => self.rest.extend_from_slice(&bytes),
                None => return Err(RegistrarError::DockerStopped),
            }
        }
    }
}
