//! Requests whose responses may have warnings for the user.

use hyper::Method;
use serde_json::Value;
use usher_model::api::{WARNING_HEADER, WARNING_SEPARATOR};

use super::{ApiClient, ClientError, OutgoingBody, request_target::RequestTarget, with_timeout};

impl ApiClient {
    /// Sends a PUT request, and returns the agent's warnings of it.
    pub async fn put_for_warnings(
        &self,
        request: RequestTarget,
        body: Option<&Value>,
    ) -> Result<Vec<String>, ClientError> {
        let body = OutgoingBody::from(body);
        let url = self.url(&request);
        let response = with_timeout(&url, self.exchange(Method::PUT, &request, body)).await?;
        let header = response.headers().get(WARNING_HEADER).and_then(|value| value.to_str().ok());
        Ok(header.iter().flat_map(|header| header.split(WARNING_SEPARATOR)).map(str::to_owned).collect())
    }
}
