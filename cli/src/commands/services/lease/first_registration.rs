//! The first registration of a child process. The process waits for it only while the cluster can decide on it.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use usher_client::{ApiClient, ClientError, request_target::RequestTarget};
use usher_model::{ServiceDefinition, definition::service_to_json, permission::PermissionDenied};
use usher_syntax::duration;

use super::{ID_TAKEN, ID_VARIABLE, LeasePhase, LeasedService, PortSource, REGISTRATION_MIN, RENEWAL_MIN, renewal};
use crate::output::Output;

/// Interval at which the agent is asked for its leader while it does not confirm the registration.
const LEADER_INTERVAL: Duration = Duration::from_millis(500);
/// Time in which it has to name one. An agent without servers holds the request for longer.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// Result of the first attempt, unless the agent has refused it.
pub(super) enum FirstRegistration {
    /// With the agent's warnings.
    Confirmed(Vec<String>),
    /// With the reason. The agent may have stored the service nevertheless.
    Postponed(String),
}

impl LeasedService<'_> {
    /// Registers the service, and chooses the ID that its process gets.
    pub(super) async fn register_first(
        &mut self,
        request: &RequestTarget,
        port_source: PortSource,
    ) -> Result<FirstRegistration, ClientError> {
        let client = self.client;
        let reason = tokio::select! {
            biased;
            result = timeout(REGISTRATION_MIN, self.claim_id(request)) => match result {
                Ok(Ok(warnings)) => return Ok(FirstRegistration::Confirmed(warnings)),
                Ok(Err(error)) => Ok(error),
                Err(_) => Err(no_response(REGISTRATION_MIN)),
            },
            () = wait_until_leaderless(client) => Err("the agent does not respond, or has no leader".to_owned()),
        };
        let reason = match reason {
            Ok(error) if is_refusal(&error, client).await => return Err(error),
            Ok(error) => describe(&error),
            Err(reason) => reason,
        };
        if self.service.id.is_empty() && self.may_name_be_taken(port_source).await {
            self.abandoned_id = self.may_be_registered().then(|| self.id().to_owned());
            self.service.id = own_id(&self.service).into();
        }
        Ok(FirstRegistration::Postponed(reason))
    }

    /// Whether another instance may have the name as its ID.
    async fn may_name_be_taken(&self, port_source: PortSource) -> bool {
        match timeout(RENEWAL_MIN, self.holds(&self.service.name)).await {
            Ok(Ok(is_own)) => !is_own,
            // At a fixed port it is the instance of its last start, whose ID may be in maintenance. Copies have free ports.
            Ok(Err(_)) | Err(_) => port_source == PortSource::Free,
        }
    }

    /// Registers the service. One without an ID gets its own if another instance has its name as the ID.
    async fn claim_id(&mut self, request: &RequestTarget) -> Result<Vec<String>, ClientError> {
        if self.service.id.is_empty() {
            match self.send_definition(request.clone().with_flag("keep-other")).await {
                Err(ClientError::Status { code: ID_TAKEN, .. }) => self.service.id = own_id(&self.service).into(),
                result => return result,
            }
        }
        self.send_definition(request.clone()).await
    }

    async fn send_definition(&self, request: RequestTarget) -> Result<Vec<String>, ClientError> {
        let (former, definition) = (self.phase.get(), service_to_json(&self.service));
        let result = self.client.put_observed(request, Some(&definition), || self.phase.set(LeasePhase::Serving)).await;
        if matches!(result, Err(ClientError::Status { code: 400..500, .. })) {
            self.phase.set(former);
        }
        Ok(result?.warnings)
    }

    /// Repeats a postponed registration until the agent confirms it. A refusal is only reported, since the process serves.
    ///
    /// An agent that waits for a leader has started the lease already, so attempts follow each other as renewals do.
    pub(super) async fn register_late(&mut self, request: &RequestTarget, mut reported: String, out: &mut Output) {
        let (limit, first_id) = (self.renewal_timeout(), self.id().to_owned());
        loop {
            let reason = match timeout(limit, self.claim_id(request)).await {
                Ok(Ok(mut warnings)) => {
                    warnings.extend((self.id() != first_id).then(|| {
                        format!(
                            "Warning: its ID is {}, but the process has {ID_VARIABLE}={first_id}. Set one with -id.",
                            self.id()
                        )
                    }));
                    self.report_registration(warnings, out);
                    break;
                }
                Ok(Err(error)) => describe(&error),
                Err(_) => no_response(limit),
            };
            if reason != reported {
                out.problem(format!("{}: {reason}. Trying again.", self.failed_to_register()));
                reported = reason;
            }
            sleep(renewal::retry_pause(self.lease)).await;
        }
        if let Some(id) = &self.abandoned_id {
            self.release(id, out).await;
        }
    }

    /// Messages go to standard error, because standard output belongs to the child process.
    pub(super) fn report_registration(&self, warnings: Vec<String>, out: &mut Output) {
        warnings.into_iter().for_each(|warning| out.problem(warning));
        out.problem(format!("Registered service: {}", self.service.name));
    }
}

fn describe(error: &ClientError) -> String {
    PermissionDenied::for_people(&error.to_string())
}

pub(super) fn no_response(limit: Duration) -> String {
    format!("no response within {}", duration::format(limit))
}

/// Whether another attempt would fail in the same way.
async fn is_refusal(error: &ClientError, client: &ApiClient) -> bool {
    match error {
        ClientError::Unreachable { .. } | ClientError::Timeout { .. } | ClientError::Status { code: 429 | 503, .. } => {
            false
        }
        // An agent that stops closes its connections.
        ClientError::Http { source, .. } => source.is_parse(),
        // Without a leader, an agent denies a token that it has not cached.
        ClientError::Status { code: 403 | 500, .. } => has_leader(client).await,
        _ => true,
    }
}

async fn wait_until_leaderless(client: &ApiClient) {
    loop {
        sleep(LEADER_INTERVAL).await;
        if !has_leader(client).await {
            return;
        }
    }
}

async fn has_leader(client: &ApiClient) -> bool {
    let leader = timeout(LEADER_TIMEOUT, client.get::<String>(client.agent_request("/v1/status/leader"))).await;
    matches!(leader, Ok(Ok(leader)) if !leader.is_empty())
}

/// An ID that tells an instance from the others of its name on this host.
fn own_id(service: &ServiceDefinition) -> String {
    let ServiceDefinition { name, address, port, .. } = service;
    let address = address.replace(|character: char| !character.is_ascii_alphanumeric(), "-");
    if address.is_empty() { format!("{name}-{port}") } else { format!("{name}-{address}-{port}") }
}

#[cfg(test)]
mod tests {
    use usher_client::{flags::HttpFlags, settings::ClientSettings};

    use super::*;

    #[tokio::test]
    async fn an_overloaded_agent_refuses_nothing() {
        let client = ApiClient::new(ClientSettings::from_flags(&HttpFlags::default(), &|_| None).unwrap()).unwrap();
        for (code, expected) in [(429, false), (503, false), (400, true)] {
            assert_eq!(
                is_refusal(&ClientError::Status { code, text: String::new() }, &client).await,
                expected,
                "{code}"
            );
        }
    }
}
