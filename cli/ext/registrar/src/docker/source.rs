//! Follows the running containers of an engine.

use std::{
    collections::{BTreeMap, HashSet},
    time::Duration,
};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use serde::Deserialize;
use serde_json::Value;
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep_until, timeout, timeout_at},
};
use usher_client::{ApiClient, ClientError, address::ApiAddress, request_target::RequestTarget};
use usher_model::api::or_empty;
use usher_platform::net::resolver::resolve;

use super::{
    container::{self, ContainerOptions, ContainerService},
    engine_error::EngineError,
    engine_identity::identify,
    events::{ContainerEvent, DockerEvents},
    networks::{self, ContainerNetworks},
    stopping::StopTracker,
};
use crate::{
    instance::InstanceGroup,
    sync_loop::{InstanceSource, SourceFeed},
};

/// Interval at which all containers are inspected, because not every change is an event.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);
/// Time for which events are gathered before the containers are listed.
const EVENT_DELAY: Duration = Duration::from_millis(100);
/// Time limit for the list of containers and for the subscription to events.
const LIST_TIMEOUT: Duration = Duration::from_secs(15);
/// Time limit for the inspection of one container. Docker holds it up while the container is locked.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_CONCURRENT_INSPECTIONS: usize = 16;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ContainerSummary {
    id: String,
    #[serde(default, deserialize_with = "or_empty")]
    names: Vec<String>,
    #[serde(default, deserialize_with = "or_empty")]
    network_settings: ContainerNetworks,
}

/// A running container.
#[derive(Default)]
struct KnownContainer {
    name: String,
    /// `None` until it has been inspected.
    services: Option<Vec<ContainerService>>,
    /// The last problem that was reported.
    problem: Option<String>,
    stop: StopTracker,
}

pub(super) struct DockerSource<'a> {
    docker: &'a ApiClient,
    agent: &'a ApiAddress,
    /// The networks in which the agent was last seen.
    agent_networks: Vec<String>,
    options: &'a ContainerOptions,
    /// The ID of the engine; empty until it has responded.
    engine: String,
    /// Whether the engine may have been replaced since its ID was read.
    was_lost: bool,
    /// By their IDs.
    containers: BTreeMap<String, KnownContainer>,
}

impl InstanceSource for DockerSource<'_> {
    type Instance = ContainerService;
    type Error = EngineError;

    async fn follow(&mut self, feed: &SourceFeed<'_, ContainerService>) -> Result<(), EngineError> {
        let result = self.follow_for_a_while(feed).await;
        self.was_lost = result.is_err();
        result
    }
}

impl<'a> DockerSource<'a> {
    pub(super) fn new(docker: &'a ApiClient, agent: &'a ApiAddress, options: &'a ContainerOptions) -> Self {
        Self {
            docker,
            agent,
            agent_networks: Vec::new(),
            options,
            engine: String::new(),
            was_lost: true,
            containers: BTreeMap::new(),
        }
    }

    /// Reads the ID of the engine, which has to stay the same. For want of one, its address counts.
    async fn verify_engine(&mut self, feed: &SourceFeed<'_, ContainerService>) -> Result<(), EngineError> {
        let address = &self.options.engine_address;
        match timeout(LIST_TIMEOUT, identify(self.docker)).await?? {
            id if self.engine.is_empty() || self.engine == *address => {
                self.engine = id.unwrap_or_else(|| address.clone())
            }
            Some(id) if id != self.engine => return Err(EngineError::OtherEngine(self.engine.clone())),
            _ => {}
        }
        // Stored instances may have the address as their source.
        feed.set_source_ids([&self.engine, address].into_iter().chain(&self.options.takes_over).cloned().collect());
        Ok(())
    }

    async fn follow_for_a_while(&mut self, feed: &SourceFeed<'_, ContainerService>) -> Result<(), EngineError> {
        if self.was_lost {
            self.verify_engine(feed).await?;
        }
        let end = Instant::now() + RESYNC_INTERVAL;
        // Events are subscribed to before containers are listed, so that no change is missed.
        let mut events = timeout(LIST_TIMEOUT, DockerEvents::subscribe(self.docker)).await??;
        let mut changed: HashSet<String> = self.containers.keys().cloned().collect();
        loop {
            self.sync(&changed, feed).await?;
            changed.clear();
            tokio::select! {
                event = events.next() => changed.insert(self.note_event(event?)),
                () = sleep_until(end) => return Ok(()),
            };
            let gathered = Instant::now() + EVENT_DELAY;
            while let Ok(event) = timeout_at(gathered, events.next()).await {
                changed.insert(self.note_event(event?));
            }
        }
    }

    /// Returns the ID of the event's container.
    fn note_event(&mut self, event: ContainerEvent) -> String {
        if let Some((known, signal)) = self.containers.get_mut(&event.id).zip(event.signal) {
            known.stop.note_signal(signal);
        }
        event.id
    }

    /// Lists the running containers, and inspects the new and the changed ones.
    async fn sync(
        &mut self,
        changed: &HashSet<String>,
        feed: &SourceFeed<'_, ContainerService>,
    ) -> Result<(), EngineError> {
        let running: Vec<ContainerSummary> =
            timeout(LIST_TIMEOUT, self.docker.get(RequestTarget::new("/containers/json"))).await??;
        let ids: HashSet<&String> = running.iter().map(|summary| &summary.id).collect();
        self.containers.retain(|id, _| ids.contains(id));

        if self.options.internal {
            self.find_agent_networks(&running).await;
        }
        let docker = self.docker;
        let permits = &Semaphore::new(MAX_CONCURRENT_INSPECTIONS);
        let due = running.iter().filter(|it| changed.contains(&it.id) || !self.containers.contains_key(&it.id));
        let inspections = due.map(|summary| async move {
            let _permit = permits.acquire().await;
            let inspected = timeout(INSPECT_TIMEOUT, inspect_with_network(docker, &summary.id)).await;
            (summary, inspected.unwrap_or_else(|elapsed| Err(elapsed.into())))
        });
        let mut inspections: FuturesUnordered<_> = inspections.collect();
        while let Some((summary, inspected)) = inspections.next().await {
            match inspected {
                Err(error @ EngineError::Unreachable { .. }) => return Err(error),
                inspected => self.record(summary, inspected, feed),
            }
        }
        feed.replace_all(self.containers.values().map(|known| InstanceGroup {
            id_prefix: container::id_prefix(&known.name, self.options),
            instances: known.services.clone(),
            problem: known.services.is_none().then(|| format!("{} is skipped until it can be inspected", known.name)),
        }));
        Ok(())
    }

    /// They stay as they are while the agent restarts, and its name may not resolve.
    async fn find_agent_networks(&mut self, running: &[ContainerSummary]) {
        let addresses = match self.agent {
            ApiAddress::Tcp { host, port, .. } => match timeout(INSPECT_TIMEOUT, resolve(host, *port)).await {
                Ok(Ok(addresses)) => addresses.iter().map(|address| address.ip()).collect(),
                _ => return,
            },
            ApiAddress::Unix(_) => Vec::new(),
        };
        let containers: Vec<_> = running.iter().map(|it| (it.id.as_str(), &it.network_settings)).collect();
        if let Some(found) = networks::of_agent(&containers, &addresses, &self.options.host) {
            self.agent_networks = found;
        }
    }

    /// A container that cannot be inspected keeps the services that it had.
    fn record(
        &mut self,
        summary: &ContainerSummary,
        inspected: Result<Option<Value>, EngineError>,
        feed: &SourceFeed<'_, ContainerService>,
    ) {
        let known = self.containers.entry(summary.id.clone()).or_default();
        // Legacy links add names such as /web/db.
        let own_name = summary.names.iter().map(|name| name.trim_start_matches('/')).find(|name| !name.contains('/'));
        own_name.unwrap_or(&summary.id).clone_into(&mut known.name);
        let problem = match inspected {
            Ok(Some(mut described)) => {
                let preferred: Vec<_> = self.options.network.iter().chain(&self.agent_networks).collect();
                let missing =
                    self.options.internal.then(|| networks::keep_chosen(&mut described, &preferred).err()).flatten();
                let services =
                    if missing.is_some() { Vec::new() } else { container::services_of(&described, self.options) };
                let services = known.services.insert(services);
                services.iter_mut().for_each(|service| service.set_engine(&self.engine));
                if known.stop.update(&described) {
                    services.iter_mut().for_each(ContainerService::set_draining);
                }
                let name = described.get("Name").and_then(Value::as_str).unwrap_or(&known.name).trim_start_matches('/');
                let reason = container::unreachable_reason(&described, self.options).map(str::to_owned);
                let reason = missing.map(|error| error.to_string()).or(reason);
                reason.map(|reason| format!("{name} is not registered: {reason}"))
            }
            Ok(None) => {
                self.containers.remove(&summary.id);
                return;
            }
            Err(error) => Some(format!("cannot inspect {}: {error}; retrying", known.name)),
        };
        if let Some(new) = problem.as_ref().filter(|_| problem != known.problem) {
            feed.report_problem(new);
        }
        known.problem = problem;
    }
}

/// The description of a container, with the ports and the network that it has from elsewhere. `None` if it has ended.
async fn inspect_with_network(docker: &ApiClient, id: &str) -> Result<Option<Value>, EngineError> {
    let Some(mut described) = inspect(docker, "/containers", id).await? else { return Ok(None) };
    if let Some(image) = container::image_with_ports(&described) {
        match inspect(docker, "/images", image).await {
            Ok(Some(image)) => container::expose_ports_of(&mut described, &image),
            // A proxy before the engine may allow only requests for containers.
            Ok(None) | Err(ClientError::Status { code: 400..500, .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    if let Some(owner) = container::network_owner(&described)
        && let Some(owner) = inspect(docker, "/containers", owner).await?
    {
        container::share_network(&mut described, &owner);
    }
    Ok(Some(described))
}

/// Docker's description of one of its `/containers` or `/images`. `None` if it does not exist.
async fn inspect(docker: &ApiClient, kind: &str, id: &str) -> Result<Option<Value>, ClientError> {
    let request = RequestTarget::new(kind).segment(id);
    match docker.get(RequestTarget::new(format!("{}/json", request.target()))).await {
        Err(ClientError::Status { code: 404, .. }) => Ok(None),
        other => other.map(Some),
    }
}
