//! Uploads of files that are read while they are sent.

use std::time::Duration;

use bytes::Bytes;
use hyper::{Method, body::Body};
use tokio::time::timeout;

use super::{ApiClient, ClientError, MAX_ANSWER, collect, request_target::RequestTarget};

/// Maximum time for an upload and its processing.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(3600);

impl ApiClient {
    /// Uploads a file and returns the response.
    pub async fn upload<B>(&self, request: RequestTarget, body: B) -> Result<Bytes, ClientError>
    where
        B: Body<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Send + 'static,
    {
        let url = self.url(&request);
        let message = self.head(Method::PUT, &request).body(body).map_err(|source| ClientError::Request { source })?;
        let exchange = async {
            let response = self.send_message(&request, message).await?;
            collect(response.into_body(), MAX_ANSWER, &url).await
        };
        match timeout(UPLOAD_TIMEOUT, exchange).await {
            Ok(result) => result,
            Err(_) => Err(ClientError::Timeout { url: url.clone(), seconds: UPLOAD_TIMEOUT.as_secs() }),
        }
    }
}
