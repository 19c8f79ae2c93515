//! Waits for the conditions of an agent. It reads their gauges, which need no server.

use serde_json::Value;

use crate::{http::HttpClient, poll::eventually};

/// The conditions of one agent.
pub struct AgentConditions {
    http: HttpClient,
    token: String,
}

impl AgentConditions {
    pub(crate) fn at(http: HttpClient) -> Self {
        Self { http, token: String::new() }
    }

    /// Reads them with this token, which needs `agent:read`.
    pub fn with_token(self, token: &str) -> Self {
        Self { token: token.to_owned(), ..self }
    }

    /// Whether the gauge of this kind is 1. An error if the agent does not tell.
    pub fn is_raised(&self, kind: &str) -> Result<bool, String> {
        let target = format!("/v1/agent/metrics?token={}", self.token);
        let response = self.http.get(&target).map_err(|error| error.to_string())?;
        if response.status != 200 {
            return Err(response.text());
        }
        is_raised_in(&response.json(), kind)
    }

    pub fn wait_until_raised(&self, kind: &str) {
        eventually(&format!("{kind} is raised"), || self.is_raised(kind)?.ok_or("it is not".to_owned()));
    }

    pub fn wait_until_cleared(&self, kind: &str) {
        eventually(&format!("{kind} clears"), || (!self.is_raised(kind)?).ok_or("it stays".to_owned()));
    }
}

/// [`AgentConditions::is_raised`] for a response of `/v1/agent/metrics`.
pub fn is_raised_in(metrics: &Value, kind: &str) -> Result<bool, String> {
    let gauge = metrics["Gauges"].as_array().into_iter().flatten().find(|gauge| gauge["Labels"]["kind"] == kind);
    gauge.map(|gauge| gauge["Value"] == 1.0).ok_or(format!("there is no gauge of {kind}"))
}
