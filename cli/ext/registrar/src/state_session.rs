//! The session whose name has a registrar's state ([`usher_model::registrar`]).

use std::cell::RefCell;

use serde_json::json;
use usher_client::{ApiClient, ClientError};
use usher_model::{api::CreatedSession, registrar::SESSION_TTL};
use usher_syntax::duration;

use super::sync_loop::HeartbeatResult;

/// The ID and the name of the session.
#[derive(Default)]
pub(super) struct StateSession(RefCell<Option<(String, String)>>);

impl StateSession {
    /// Renews the session, or replaces it if it has another name. Without a `node` it is on the agent's.
    pub(super) async fn publish(
        &self,
        agent: &ApiClient,
        node: Option<&str>,
        name: String,
    ) -> Result<HeartbeatResult, ClientError> {
        let current = self.0.borrow().clone();
        if let Some((id, published)) = &current {
            match agent.put(agent.leader_request("/v1/session/renew").segment(id), None).await {
                Ok(()) if *published == name => return Ok(HeartbeatResult::Renewed),
                Err(ClientError::Status { code: 404, .. }) => {
                    self.0.take();
                    return Ok(HeartbeatResult::Forgotten);
                }
                other => other?,
            }
        }
        let session = json!({"Node": node, "Name": name, "TTL": duration::format(SESSION_TTL), "NodeChecks": []});
        let CreatedSession { id } = agent.put_and_read(agent.leader_request("/v1/session/create"), &session).await?;
        if let Some((replaced, _)) = self.0.replace(Some((id, name))) {
            agent.put(agent.leader_request("/v1/session/destroy").segment(&replaced), None).await?;
        }
        Ok(HeartbeatResult::Renewed)
    }
}
