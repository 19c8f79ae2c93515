//! The requests that the commands for all kinds of rules have in common.

use serde::de::DeserializeOwned;
use serde_json::Value;
use usher_client::{ApiClient, ClientError};

use crate::{commands::error::CommandError, output::Output};

/// The API of one kind of rule.
pub(super) struct RuleEndpoint<'c> {
    /// The last segment of its path, which is also its name in messages.
    pub(super) kind: &'static str,
    pub(super) client: &'c ApiClient,
}

impl RuleEndpoint<'_> {
    pub(super) async fn list<T: DeserializeOwned>(&self) -> Result<Vec<T>, CommandError> {
        let rules = self.client.get(self.client.cluster_request(self.path())).await;
        rules.map_err(|error| self.failure("Error listing the rules", error))
    }

    /// Stores a rule, and prints its `summary` and the server's warnings.
    pub(super) async fn set(
        &self,
        service: &str,
        rule: &Value,
        summary: &str,
        out: &mut Output,
    ) -> Result<(), CommandError> {
        let request = self.client.cluster_request(self.path()).segment(service);
        let warnings = self.client.put_for_warnings(request, Some(rule)).await;
        let warnings = warnings.map_err(|error| self.failure("Error storing the rule", error))?;
        let end = rule.get("For").and_then(Value::as_str).map_or_default(|time| format!(", for {time}"));
        out.step(format!("{summary}{end}"))?;
        warnings.into_iter().for_each(|warning| out.problem(warning));
        Ok(())
    }

    pub(super) async fn remove(&self, service: &str) -> Result<(), CommandError> {
        let removed = self.client.delete::<bool>(self.client.cluster_request(self.path()).segment(service)).await;
        removed.map(drop).map_err(|error| self.failure("Error removing the rule", error))
    }

    fn path(&self) -> String {
        format!("/v1/catalog/{}", self.kind)
    }

    /// The error of a request. Agents that do not have the path respond with 404.
    fn failure(&self, context: &str, source: ClientError) -> CommandError {
        match source {
            ClientError::Status { code: 404, .. } => CommandError::Other(format!(
                "{context}: this agent or a server does not support {} rules. Upgrade all servers and this agent first.",
                self.kind
            )),
            source => CommandError::Request { context: context.to_owned(), source },
        }
    }
}
