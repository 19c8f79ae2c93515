//! The services of an agent that come from containers.

use std::{
    cell::RefCell,
    collections::{BTreeMap, HashMap, HashSet},
    rc::Rc,
    time::Duration,
};

use serde::{Deserialize, de::IgnoredAny};
use serde_json::json;
use usher_client::{ApiClient, ClientError};
use usher_model::{api::or_empty, registrar::RegistrarState};

use super::container::{ContainerOptions, ContainerService, OWNER_META_KEY, OWNER_PREFIX};
use crate::{
    instance::InstanceChange,
    state_session::StateSession,
    sync_loop::{HeartbeatResult, InstanceStore},
};

/// A service as the agent lists it.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AgentService {
    #[serde(default)]
    address: String,
    #[serde(default, deserialize_with = "or_empty")]
    meta: BTreeMap<String, String>,
}

pub(super) struct AgentStore<'a> {
    agent: &'a ApiClient,
    options: &'a ContainerOptions,
    conflict: StateSession,
    /// The registrations of this process by their ID. The agent does not return the definitions of their checks.
    sent: RefCell<HashMap<String, Rc<ContainerService>>>,
    /// The token of those. The agent keeps it for its own writes to the catalog.
    token: RefCell<String>,
}

impl<'a> AgentStore<'a> {
    pub(super) fn new(agent: &'a ApiClient, options: &'a ContainerOptions) -> Self {
        Self {
            agent,
            options,
            conflict: StateSession::default(),
            sent: RefCell::default(),
            token: agent.token().into(),
        }
    }

    /// The source of a service; `None` if it is no container's, or may be of another host without naming its engine.
    fn engine_of(&self, id: &str, service: &AgentService) -> Option<String> {
        let engine = service.meta.get(OWNER_META_KEY)?.strip_prefix(OWNER_PREFIX)?;
        // Several hosts may share the agent, each with -ip. Their sockets have one path.
        let ContainerOptions { host, address, engine_address, .. } = self.options;
        let is_of_host = address.is_empty()
            || service.address == *address
            || id.starts_with(&format!("{host}:"))
            || self.sent.borrow().contains_key(id);
        (engine != engine_address || is_of_host).then(|| engine.to_owned())
    }

    async fn apply(&self, change: &InstanceChange<ContainerService>) -> Result<(), ClientError> {
        let agent = self.agent;
        match change {
            InstanceChange::Register(service) => {
                self.register(service).await?;
                self.remove_obsolete_checks(service).await?;
                self.sent.borrow_mut().insert(service.id.clone(), service.clone());
                // A check that existed before keeps its status when the service is registered again.
                self.report_health(service).await
            }
            InstanceChange::Remove(service) => {
                self.sent.borrow_mut().remove(&service.id);
                match agent.put(agent.agent_request("/v1/agent/service/deregister").segment(&service.id), None).await {
                    Err(ClientError::Status { code: 404, .. }) => Ok(()),
                    other => other,
                }
            }
        }
    }

    async fn register(&self, service: &ContainerService) -> Result<(), ClientError> {
        let request = self.agent.agent_request("/v1/agent/service/register");
        self.agent.put(request, Some(&service.body)).await
    }

    /// Checks that others have added to the service stay.
    async fn remove_obsolete_checks(&self, service: &ContainerService) -> Result<(), ClientError> {
        let obsolete = service.obsolete_check_ids(self.sent.borrow().get(&service.id).map(Rc::as_ref));
        let request =
            self.agent.agent_request("/v1/agent/checks").with("filter", &format!("ServiceID == {}", json!(service.id)));
        let present: HashMap<String, IgnoredAny> = self.agent.get(request).await?;
        for id in obsolete.iter().filter(|id| present.contains_key(*id)) {
            self.agent.put(self.agent.agent_request("/v1/agent/check/deregister").segment(id), None).await?;
        }
        Ok(())
    }

    async fn report_health(&self, service: &ContainerService) -> Result<(), ClientError> {
        let Some((check, status)) = &service.health else { return Ok(()) };
        let result = json!({"Status": status, "Output": format!("The container is {status}")});
        self.agent.put(self.agent.agent_request("/v1/agent/check/update").segment(check), Some(&result)).await
    }
}

impl InstanceStore for AgentStore<'_> {
    type Instance = ContainerService;
    const BATCH_SIZE: usize = 1;
    const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);

    async fn read(&self) -> Result<Vec<ContainerService>, ClientError> {
        let sent_before: HashSet<String> = self.sent.borrow().keys().cloned().collect();
        let services: HashMap<String, AgentService> =
            self.agent.get(self.agent.agent_request("/v1/agent/services")).await?;
        let engines = services.iter().filter_map(|(id, service)| Some((id, self.engine_of(id, service)?)));
        let engines: HashMap<&String, String> = engines.collect();
        let mut sent = self.sent.borrow_mut();
        sent.retain(|id, service| engines.get(id) == service.engine.as_ref() || !sent_before.contains(id));
        let with_content = |(id, engine): (&String, String)| match sent.get(id) {
            Some(sent) => ContainerService::clone(sent),
            None => ContainerService { id: id.clone(), engine: Some(engine), ..ContainerService::default() },
        };
        Ok(engines.into_iter().map(with_content).collect())
    }

    async fn write(&self, changes: &[InstanceChange<ContainerService>]) -> Result<Vec<Option<String>>, ClientError> {
        let mut refusals = Vec::new();
        for change in changes {
            refusals.push(match self.apply(change).await {
                Ok(()) => None,
                // As in Consul, some invalid definitions get status 500.
                Err(ClientError::Status { text, .. }) => Some(text),
                Err(error) => return Err(error),
            });
        }
        Ok(refusals)
    }

    /// Renews the checks that expire when the engine or the registrar has stopped.
    async fn heartbeat(&self, state: &RegistrarState, source: &str) -> Result<HeartbeatResult, ClientError> {
        if matches!(state, RegistrarState::SourceUnreachable(_)) {
            return Ok(HeartbeatResult::Renewed);
        }
        let mut result = HeartbeatResult::Renewed;
        if self.token.replace(self.agent.token()) != *self.token.borrow() {
            self.sent.borrow_mut().clear();
            result = HeartbeatResult::Forgotten;
        }
        let services: Vec<_> = self.sent.borrow().values().cloned().collect();
        for service in services {
            match self.report_health(&service).await {
                Ok(()) => {}
                // It is registered again, which restores the check or reports the refusal.
                Err(ClientError::Status { .. }) => {
                    self.sent.borrow_mut().remove(&service.id);
                    result = HeartbeatResult::Forgotten;
                }
                Err(error) => return Err(error),
            }
        }
        if matches!(state, RegistrarState::Conflict(_)) {
            self.conflict.publish(self.agent, None, state.to_session_name(source)).await?;
        }
        Ok(result)
    }
}

#[cfg(test)]
mod tests {
    use usher_client::{address::ApiAddress, settings::ClientSettings};
    use usher_tests::backends::http::{HttpBackend, HttpBehavior};

    use super::*;

    /// The checks of a dead engine's containers have to expire.
    #[test]
    fn checks_are_renewed_unless_the_engine_is_unreachable() {
        let agent = HttpBackend::start();
        agent.set(HttpBehavior::Status(200, "{}".to_owned()));
        let settings = ClientSettings {
            address: ApiAddress::parse(&agent.url(""), false).unwrap(),
            token: String::new(),
            token_file: None,
            basic_auth: None,
            datacenter: String::new(),
            stale: false,
            tls: Default::default(),
        };
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let client = ApiClient::new(settings).unwrap();
        let options = ContainerOptions::default();
        let store = AgentStore::new(&client, &options);
        let service = ContainerService { health: Some(("runs".to_owned(), "passing")), ..ContainerService::default() };
        runtime.block_on(store.apply(&InstanceChange::Register(Rc::new(service)))).unwrap();
        for (state, renewals) in [
            (RegistrarState::Current, 1),
            (RegistrarState::Skipping(String::new()), 1),
            (RegistrarState::Refused(String::new()), 1),
            (RegistrarState::SourceUnreachable(String::new()), 0),
        ] {
            let before = agent.count();
            assert!(runtime.block_on(store.heartbeat(&state, "")).unwrap() == HeartbeatResult::Renewed);
            assert_eq!(agent.count() - before, renewals, "{state:?}");
        }
    }
}
