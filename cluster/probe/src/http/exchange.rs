//! Sends one request over a new connection and receives its response.

use bytes::Bytes;
use http::{
    HeaderValue, Request, Response, StatusCode,
    header::{LOCATION, PROXY_AUTHORIZATION},
};
use http_body_util::{BodyExt as _, Full};
use hyper::{
    body::Incoming,
    client::conn::http1::{self, SendRequest},
    ext::ReasonPhrase,
};
use hyper_util::rt::TokioIo;
use tokio::time::timeout_at;
use tokio_util::either::Either;

use super::{Hop, HttpError, HttpProbe, proxy};
use crate::{
    TimeLimit,
    stream::{ConnectError, ProbeStream, connect, drive_connection},
};

/// Buffer size in bytes, which limits the response's head.
const MAX_BUFFER_BYTES: usize = 64 * 1024;

/// Maximum number of header fields in a response.
const MAX_HEADERS: usize = 1000;

/// The response to one request.
pub(super) enum HopResponse {
    /// The final response: its status and reason phrase, and the beginning of its body.
    Final {
        status: StatusCode,
        reason: String,
        body: Vec<u8>,
    },
    Redirect {
        status: StatusCode,
        location: Option<HeaderValue>,
    },
}

impl HttpProbe {
    /// Sends one request. The connection lives in this future and ends with it.
    pub(super) async fn exchange(&self, hop: &Hop, limit: TimeLimit) -> Result<HopResponse, HttpError> {
        let proxy = proxy::proxy_for(hop)?;
        let stream = match proxy {
            None => connect(&hop.target, hop.is_secure().then_some(&self.tls), limit).await?,
            Some(proxy) => self.connect_through(proxy, hop, limit).await?,
        };
        let (sender, connection) = http1::Builder::new()
            .title_case_headers(true)
            .max_headers(MAX_HEADERS)
            .allow_obsolete_multiline_headers_in_responses(true)
            .allow_spaces_after_header_name_in_responses(true)
            .max_buf_size(MAX_BUFFER_BYTES)
            .handshake(TokioIo::new(stream))
            .await
            .map_err(HttpError::Connection)?;
        drive_connection(connection, self.send_request(sender, hop, proxy, limit)).await
    }

    /// Connects to a proxy, or for HTTPS through it to the server.
    async fn connect_through(
        &self,
        proxy: &proxy::Proxy,
        hop: &Hop,
        limit: TimeLimit,
    ) -> Result<ProbeStream, HttpError> {
        if !hop.is_secure() {
            return Ok(Either::Left(proxy.connect(limit).await?));
        }
        let stream = proxy.tunnel(&hop.target, limit).await?;
        Ok(Either::Right(self.tls.connect(hop.target.host(), stream, limit).await.map_err(ConnectError::Tls)?))
    }

    async fn send_request(
        &self,
        mut sender: SendRequest<Full<Bytes>>,
        hop: &Hop,
        proxy: Option<&proxy::Proxy>,
        limit: TimeLimit,
    ) -> Result<HopResponse, HttpError> {
        let mut request = Request::new(Full::new(hop.body.clone()));
        *request.method_mut() = hop.method.clone();
        *request.uri_mut() = hop.uri.clone();
        *request.headers_mut() = hop.headers.clone();
        if let Some(proxy) = proxy.filter(|_| !hop.is_secure()) {
            let (uri, authorization) = proxy.request(&hop.url);
            *request.uri_mut() = uri.unwrap_or_else(|| hop.uri.clone());
            request.headers_mut().extend(authorization.map(|it| (PROXY_AUTHORIZATION, it)));
        }
        let result = timeout_at(limit.deadline, sender.send_request(request)).await;
        let mut response = result.map_err(|_| HttpError::Timeout)?.map_err(failed)?;
        let status = response.status();
        if self.follow && matches!(status.as_u16(), 301 | 302 | 303 | 307 | 308) {
            return Ok(HopResponse::Redirect { status, location: response.headers_mut().remove(LOCATION) });
        }
        let reason = reason(&response);
        let mut body = Vec::new();
        // The head has decided the result, so a body that is late or broken is reported as far as it came.
        let _ = timeout_at(limit.deadline, read(response.into_body(), &mut body, self.output_max)).await;
        Ok(HopResponse::Final { status, reason, body })
    }
}

fn failed(error: hyper::Error) -> HttpError {
    if error.is_incomplete_message() {
        HttpError::Closed
    } else if error.is_parse() {
        HttpError::Malformed(error)
    } else {
        HttpError::Connection(error)
    }
}

/// The reason phrase of a response: the server's own, or the standard one.
fn reason(response: &Response<Incoming>) -> String {
    match response.extensions().get::<ReasonPhrase>() {
        Some(own) => String::from_utf8_lossy(own.as_bytes()).into_owned(),
        None => response.status().canonical_reason().unwrap_or_default().to_owned(),
    }
}

/// Reads at most the first `limit` bytes of a body.
async fn read(mut body: Incoming, into: &mut Vec<u8>, limit: usize) {
    while into.len() < limit {
        let Some(Ok(frame)) = body.frame().await else { return };
        let Ok(data) = frame.into_data() else { continue };
        let wanted = data.get(..limit - into.len()).unwrap_or(&data);
        into.extend_from_slice(wanted);
    }
}
