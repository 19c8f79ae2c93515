//! The HTTP client. Each request has an HTTP/1.1 connection of its own.
//!
//! ```text
//!   checks, watch handlers, issuers, clouds ─► HttpClient: proxy, TLS, redirects ─┬─► exchange ─► ResponseBody
//!   commands to their agent, checks to Docker ────────────────────────────────────┘
//! ```
//!
//! A request to a URL follows the rules of Go's client, which users know from Consul: it takes the proxy that the
//! environment names, and follows redirects with at most 10 requests in all. A request to an agent or to Docker's engine
//! goes straight to the socket that the user named.

mod exchange;
mod proxy;
mod request;
mod write_first;

use bytes::Bytes;
use http::{
    HeaderValue, Method, Request, Response,
    header::{CONTENT_LENGTH, LOCATION, PROXY_AUTHORIZATION},
};
use http_body_util::Full;
use tokio::time::timeout_at;
use tokio_util::either::Either;

pub use self::{
    exchange::{ResponseBody, exchange, status_line},
    request::{HeaderError, UrlError, UrlRequest, parse_headers, parse_url, without_secrets},
};
use crate::{
    dial::{ConnectError, TimeLimit, connect, tls_client::TlsClient},
    error_text,
};

/// `User-Agent` of requests that have no other.
pub const OWN_USER_AGENT: HeaderValue = HeaderValue::from_static(concat!("usher/", env!("CARGO_PKG_VERSION")));
/// Requests for one URL, including the first.
const MAX_REQUESTS: usize = 10;

/// A request without a valid response. The texts are Go's.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    #[error(transparent)]
    Open(#[from] ConnectError),
    #[error("context deadline exceeded (Client.Timeout exceeded while awaiting headers)")]
    Timeout,
    #[error("context deadline exceeded (Client.Timeout or context cancellation while reading body)")]
    SlowBody,
    #[error("EOF")]
    Closed,
    #[error("malformed HTTP response: {}", error_text::chain(.0))]
    Malformed(hyper::Error),
    #[error("{}", error_text::chain(.0))]
    Connection(hyper::Error),
    #[error("{0} response missing Location header")]
    NoLocation(u16),
    #[error("failed to follow the Location: {0}")]
    Location(UrlError),
    #[error("stopped after {MAX_REQUESTS} redirects")]
    Redirects,
    #[error("it redirects to plain HTTP, which allows a man-in-the-middle attack")]
    LeavesTls,
    #[error("{0}")]
    Proxy(String),
}

impl From<hyper::Error> for HttpError {
    fn from(error: hyper::Error) -> Self {
        if error.is_incomplete_message() {
            Self::Closed
        } else if error.is_parse() {
            Self::Malformed(error)
        } else {
            Self::Connection(error)
        }
    }
}

/// The request that failed, the first or a redirected one. The text is Go's.
#[derive(Debug, thiserror::Error)]
#[error("{} \"{url}\": {source}", title_case(method))]
pub struct FailedRequest {
    method: Method,
    url: String,
    pub source: HttpError,
}

fn title_case(method: &Method) -> String {
    let (first, rest) = method.as_str().split_at_checked(1).unwrap_or_default();
    first.to_ascii_uppercase() + &rest.to_ascii_lowercase()
}

/// Sends requests to URLs.
pub struct HttpClient {
    pub tls: TlsClient,
    /// If not, a redirect is the response.
    pub follows_redirects: bool,
    /// Whether it follows a redirect from HTTPS to plain HTTP.
    pub may_leave_tls: bool,
    pub uses_proxies: bool,
}

impl HttpClient {
    pub fn new(tls: TlsClient) -> Self {
        Self { tls, follows_redirects: true, may_leave_tls: true, uses_proxies: true }
    }

    /// Returns the last response as soon as its head has arrived, whatever its status.
    pub async fn send(&self, first: &UrlRequest, limit: TimeLimit) -> Result<Response<ResponseBody>, FailedRequest> {
        let mut redirected = None;
        for _ in 0..MAX_REQUESTS {
            let request = redirected.as_ref().unwrap_or(first);
            let mut response = self.send_once(request, limit).await.map_err(|error| failed(request, error))?;
            if !self.follows_redirects || !matches!(response.status().as_u16(), 301 | 302 | 303 | 307 | 308) {
                return Ok(response);
            }
            let next = request.redirected(response.status(), response.headers_mut().remove(LOCATION));
            let next = next.map_err(|error| failed(request, error))?;
            if request.is_secure() && !next.is_secure() && !self.may_leave_tls {
                return Err(failed(request, HttpError::LeavesTls));
            }
            response.body_mut().drain(limit.deadline).await;
            redirected = Some(next);
        }
        Err(failed(redirected.as_ref().unwrap_or(first), HttpError::Redirects))
    }

    /// Like [`Self::send`], with the first `max_bytes` of the body. The rest is [drained](ResponseBody::drain).
    pub async fn fetch(
        &self,
        request: &UrlRequest,
        max_bytes: usize,
        limit: TimeLimit,
    ) -> Result<Response<Vec<u8>>, FailedRequest> {
        let (head, mut body) = self.send(request, limit).await?.into_parts();
        let mut bytes = Vec::new();
        match timeout_at(limit.deadline, body.read(&mut bytes, max_bytes)).await {
            Ok(Ok(())) => {
                body.drain(limit.deadline).await;
                Ok(Response::from_parts(head, bytes))
            }
            Ok(Err(error)) => Err(failed(request, error.into())),
            Err(_) => Err(failed(request, HttpError::SlowBody)),
        }
    }

    async fn send_once(&self, request: &UrlRequest, limit: TimeLimit) -> Result<Response<ResponseBody>, HttpError> {
        let mut message: Request<Full<Bytes>> = Request::new(Full::new(request.body.clone()));
        *message.method_mut() = request.method.clone();
        *message.uri_mut() = request.uri.clone();
        *message.headers_mut() = request.headers.clone();
        // hyper omits the length of an empty body, which some servers answer with 411 (RFC 9110 section 8.6).
        if request.body.is_empty() && matches!(request.method, Method::POST | Method::PUT | Method::PATCH) {
            message.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
        }
        let proxy = if self.uses_proxies { proxy::proxy_for(request)? } else { None };
        let stream = match proxy {
            None => connect(&request.target, request.is_secure().then_some(&self.tls), limit).await?,
            Some(proxy) if request.is_secure() => {
                let tunnel = proxy.tunnel(&request.target, limit).await?;
                Either::Right(self.tls.connect(request.target.host(), tunnel, limit).await.map_err(ConnectError::Tls)?)
            }
            Some(proxy) => {
                let (uri, authorization) = proxy.request(&request.url);
                *message.uri_mut() = uri.unwrap_or_else(|| request.uri.clone());
                message.headers_mut().extend(authorization.map(|value| (PROXY_AUTHORIZATION, value)));
                Either::Left(proxy.connect(limit).await?)
            }
        };
        Ok(timeout_at(limit.deadline, exchange(stream, message)).await.map_err(|_| HttpError::Timeout)??)
    }
}

fn failed(request: &UrlRequest, source: HttpError) -> FailedRequest {
    FailedRequest { method: request.method.clone(), url: without_secrets(&request.url), source }
}
