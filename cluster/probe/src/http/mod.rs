//! `http`: passes if a URL responds with 2xx; 429 is a warning, anything else is critical.
//!
//! `method`, `header` (its `Host` overrides the URL's) and `body` are sent as configured. With `disable_redirects` a
//! redirect is the result.
//!
//! Only the first `output_max_size` bytes of the response's body are read before the connection is dropped, so that a
//! huge or endless body costs nothing. The response's head decides the status; a body that breaks off or exceeds the
//! timeout is reported as far as it came.

use async_trait::async_trait;
use bytes::Bytes;
use http::{
    HeaderValue, Method, StatusCode,
    header::{ACCEPT, USER_AGENT},
};
use tokio::time::timeout_at;
use usher_model::check::CheckSpec;
use usher_net::{
    dial::{TimeLimit, tls_client::Alpn},
    http::{HttpClient, UrlRequest, parse_headers, parse_url, status_line, without_secrets},
};

use super::{
    CheckOutcome, ProbeError, ProbeOptions, ProbeRunner, critical, error_outcome, passing, tls_client, warning,
};

/// `User-Agent` that servers' logs and rules know from Consul.
const AGENT: HeaderValue = HeaderValue::from_static("Consul Health Check");
const ACCEPTED: HeaderValue = HeaderValue::from_static("text/plain, text/*, */*");

/// An HTTP check.
pub(super) struct HttpProbe {
    client: HttpClient,
    request: UrlRequest,
    /// Method and URL as in the definition, without credentials and query.
    displayed: Box<str>,
    output_max: usize,
}

impl HttpProbe {
    pub(super) fn parse(spec: &CheckSpec, options: &ProbeOptions) -> Result<Self, ProbeError> {
        let invalid = |reason| ProbeError::field("HTTP", &spec.http, reason);
        let url = parse_url(&spec.http).map_err(invalid)?;
        let method = if spec.method.is_empty() { "GET" } else { &spec.method };
        let method = Method::from_bytes(method.as_bytes())
            .map_err(|_| ProbeError::field("Method", &spec.method, "it is not an HTTP method"))?;
        let mut headers =
            parse_headers(&spec.header).map_err(|error| ProbeError::field("Header", error.name(), &error))?;
        headers.entry(USER_AGENT).or_insert(AGENT);
        headers.entry(ACCEPT).or_insert(ACCEPTED);
        let shown_url = if spec.http.contains(['@', '?', '#']) { without_secrets(&url) } else { spec.http.clone() };
        let displayed = format!("{method} {shown_url}").into();
        let request = UrlRequest::new(url, method, headers, Bytes::from(spec.body.clone())).map_err(invalid)?;
        let client = HttpClient::new(tls_client(spec, options, Alpn::Http1)?);
        let client = HttpClient { follows_redirects: !spec.disable_redirects, ..client };
        Ok(Self { client, request, displayed, output_max: options.output_max(spec) })
    }
}

#[async_trait]
impl ProbeRunner for HttpProbe {
    async fn run(&self, limit: TimeLimit) -> CheckOutcome {
        let mut response = match self.client.send(&self.request, limit).await {
            Ok(response) => response,
            Err(error) => return error_outcome(error.to_string(), &error),
        };
        let mut body = Vec::new();
        // The head has decided the result, so a body that is late or broken is reported as far as it came.
        let _ = timeout_at(limit.deadline, response.body_mut().read(&mut body, self.output_max)).await;
        response.body_mut().drain(limit.deadline).await;
        let text =
            format!("HTTP {}: {} Output: {}", self.displayed, status_line(&response), String::from_utf8_lossy(&body));
        match response.status() {
            StatusCode::TOO_MANY_REQUESTS => warning(text),
            status if status.is_success() => passing(text),
            _ => critical(text),
        }
    }
}

#[cfg(test)]
mod tests;
