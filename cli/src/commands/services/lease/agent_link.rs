//! The requests of `-exec` to the agent.

use std::{
    cell::{Cell, RefCell},
    time::Duration,
};

use serde_json::{Value, json};
use tokio::time::{sleep, timeout};
use usher_client::{ApiClient, ClientError, request_target::RequestTarget};
use usher_model::{ServiceDefinition, definition::service_to_json, permission::PermissionDenied};
use usher_syntax::duration;

use super::machine::{LeaseOutcome, LeaseRequest};

/// Time limit of the request for which the program waits.
const FIRST_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval at which the agent is asked for its leader meanwhile.
const LEADER_INTERVAL: Duration = Duration::from_millis(500);
/// Time in which it has to name one. An agent without servers holds the request for longer.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);
/// Status of a registration whose ID belongs to another instance.
const ID_TAKEN: u16 = 409;
/// Status of a renewal after somebody has drained and deregistered the instance.
const REMOVED: u16 = 410;

pub(super) struct AgentLink<'a> {
    pub(super) client: &'a ApiClient,
    pub(super) service: &'a ServiceDefinition,
    /// The request that registers it.
    pub(super) registration: RequestTarget,
    /// Time limit of all requests but the first.
    pub(super) limit: Duration,
    pub(super) sent: SentRegistration,
}

/// The registration as it was last sent to the agent.
#[derive(Default)]
pub(super) struct SentRegistration {
    may_exist: Cell<bool>,
    is_draining: Cell<bool>,
    /// The agent keeps it for its own writes to the catalog.
    token: RefCell<String>,
}

impl AgentLink<'_> {
    /// Sends a request after a pause. Fails only if the agent refuses the first one, and would do so again.
    pub(super) async fn send(&self, request: LeaseRequest, pause: Duration) -> Result<LeaseOutcome, ClientError> {
        sleep(pause).await;
        let is_first = request == LeaseRequest::RegisterFirst;
        let limit = if is_first { FIRST_TIMEOUT } else { self.limit };
        let result = tokio::select! {
            biased;
            result = timeout(limit, self.exchange(request)) => result,
            () = self.wait_until_leaderless(), if is_first => {
                return Ok(LeaseOutcome::Failed("the agent does not respond, or has no leader".to_owned()));
            }
        };
        Ok(match result {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(error)) if is_first && self.is_refusal(&error).await => return Err(error),
            Ok(Err(ClientError::Status { code: REMOVED, .. })) => {
                self.sent.may_exist.set(false);
                LeaseOutcome::Absent
            }
            // The service does not exist, or has no lease.
            Ok(Err(ClientError::Status { code: 404 | 400, .. })) if request == LeaseRequest::Renew => {
                LeaseOutcome::Forgotten
            }
            Ok(Err(error)) => LeaseOutcome::Failed(PermissionDenied::for_people(&error.to_string())),
            Err(_) => LeaseOutcome::Failed(format!("no response within {}", duration::format(limit))),
        })
    }

    async fn exchange(&self, request: LeaseRequest) -> Result<LeaseOutcome, ClientError> {
        match request {
            LeaseRequest::RegisterFirst | LeaseRequest::Register => return self.register().await,
            _ if !self.sent.may_exist.get() => return Ok(LeaseOutcome::Absent),
            LeaseRequest::Renew => {
                self.put("/v1/agent/service/renew").await?;
                if *self.sent.token.borrow() != self.client.token() {
                    return self.register().await;
                }
            }
            LeaseRequest::Drain => {
                if let Err(removal @ ClientError::Status { code: REMOVED, .. }) =
                    self.put("/v1/agent/service/renew").await
                {
                    return Err(removal);
                }
                self.sent.is_draining.set(true);
                return self.register().await;
            }
            LeaseRequest::Deregister if self.has_own_instance().await? => {
                self.put("/v1/agent/service/deregister").await?
            }
            LeaseRequest::Deregister => {}
        }
        Ok(LeaseOutcome::Done(Vec::new()))
    }

    async fn put(&self, path: &str) -> Result<(), ClientError> {
        self.client.put(self.client.agent_request(path).segment(&self.service.id), None).await
    }

    /// Draining is part of the definition, so that it ends with this process. The agent's mark would pass to a successor.
    async fn register(&self) -> Result<LeaseOutcome, ClientError> {
        let SentRegistration { may_exist, is_draining, token } = &self.sent;
        let (mut request, mut service) = (self.registration.clone(), self.service.clone());
        if is_draining.get() {
            (request, service.draining) = (request.with_flag("keep-other"), true);
        }
        let (has_existed, sent_token) = (may_exist.get(), self.client.token());
        match self.client.put_observed(request, Some(&service_to_json(&service)), || may_exist.set(true)).await {
            Ok(report) => {
                token.replace(sent_token);
                Ok(LeaseOutcome::Done(report.warnings))
            }
            // A successor's registration has taken this instance out.
            Err(ClientError::Status { code: ID_TAKEN, .. }) => Ok(LeaseOutcome::Done(Vec::new())),
            Err(refusal @ ClientError::Status { code: 400..500, .. }) => {
                may_exist.set(has_existed);
                Err(refusal)
            }
            Err(error) => Err(error),
        }
    }

    /// Whether the instance with this ID has the name, address and port of this one.
    async fn has_own_instance(&self) -> Result<bool, ClientError> {
        let ServiceDefinition { id, name, address, port, .. } = self.service;
        let mut own = vec![("Service", json!(name)), ("Port", json!(port))];
        // A generated ID contains the address, while the instance may have followed its node to another.
        own.extend((!self.service.has_exec_id()).then(|| ("Address", json!(address))));
        match self.client.get::<Value>(self.client.agent_request("/v1/agent/service").segment(id)).await {
            Err(ClientError::Status { code: 404, .. }) => Ok(false),
            known => known.map(|known| own.iter().all(|(field, value)| known.get(field) == Some(value))),
        }
    }

    /// Whether another attempt would fail in the same way.
    async fn is_refusal(&self, error: &ClientError) -> bool {
        match error {
            ClientError::Unreachable { .. }
            | ClientError::Timeout { .. }
            | ClientError::Status { code: 429 | 503, .. } => false,
            // An agent that stops closes its connections.
            ClientError::Http { source, .. } => source.is_parse(),
            // Without a leader, an agent denies a token that it has not cached.
            ClientError::Status { code: 403 | 500, .. } => self.has_leader().await,
            _ => true,
        }
    }

    async fn wait_until_leaderless(&self) {
        loop {
            sleep(LEADER_INTERVAL).await;
            if !self.has_leader().await {
                return;
            }
        }
    }

    async fn has_leader(&self) -> bool {
        let leader = self.client.get::<String>(self.client.agent_request("/v1/status/leader"));
        matches!(timeout(LEADER_TIMEOUT, leader).await, Ok(Ok(leader)) if !leader.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use usher_client::{flags::HttpFlags, settings::ClientSettings};

    use super::*;

    #[tokio::test]
    async fn an_overloaded_agent_refuses_nothing() {
        let client = &ApiClient::new(ClientSettings::from_flags(&HttpFlags::default(), &|_| None).unwrap()).unwrap();
        let (service, registration) = (&ServiceDefinition::default(), RequestTarget::new("/"));
        let link =
            AgentLink { client, service, registration, limit: Duration::ZERO, sent: SentRegistration::default() };
        for (code, expected) in [(429, false), (503, false), (400, true)] {
            assert_eq!(link.is_refusal(&ClientError::Status { code, text: String::new() }).await, expected, "{code}");
        }
    }
}
