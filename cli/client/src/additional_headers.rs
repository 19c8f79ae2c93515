//! Requests with headers of the caller's, for servers other than agents.

use bytes::Bytes;
use http_body_util::Full;
use hyper::{
    Method,
    header::{HeaderName, HeaderValue},
};

use super::{ApiClient, ClientError, MAX_ANSWER, collect, request_target::RequestTarget, with_timeout};

impl ApiClient {
    /// Sends a request and returns the body of the response. The given headers replace those that every request has.
    pub async fn send_with_headers(
        &self,
        method: Method,
        request: RequestTarget,
        headers: &[(HeaderName, String)],
        body: String,
    ) -> Result<Bytes, ClientError> {
        let url = self.url(&request);
        let invalid = |source| ClientError::Request { source };
        let mut message = self.head(method, &request).body(Full::new(Bytes::from(body))).map_err(invalid)?;
        for (name, value) in headers {
            let value = HeaderValue::from_str(value).map_err(|error| invalid(error.into()))?;
            message.headers_mut().insert(name, value);
        }
        with_timeout(&url, async {
            let response = self.send_message(&request, message).await?;
            collect(response.into_body(), MAX_ANSWER, &url).await
        })
        .await
    }
}
