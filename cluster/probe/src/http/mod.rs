//! `http`: passes if a URL responds with 2xx; 429 is a warning, anything else is critical.
//!
//! Each run uses a new HTTP/1.1 connection. `method`, `header` (its `Host` overrides the URL's) and `body` are sent as
//! configured; the default `User-Agent` is `Consul Health Check`, as servers' logs know it. Redirects are followed by
//! the rules of Go's client, with at most 10 requests in all; with `disable_redirects` a redirect is the result.
//! Proxies from the environment are used ([`proxy`]).
//!
//! Only the first `output_max_size` bytes of the response's body are read before the connection is dropped, so that a
//! huge or endless body costs nothing. The response's head decides the status; a body that breaks off or exceeds the
//! timeout is reported as far as it came.

mod exchange;
mod fetch;
mod hop;
mod proxy;

use std::{borrow::Cow, net::Ipv4Addr};

use async_trait::async_trait;
use bytes::Bytes;
use http::{HeaderValue, Method, StatusCode, header::HOST};
use url::Url;
use usher_model::check::CheckSpec;

pub use self::fetch::fetch;
use self::{exchange::HopResponse, hop::Hop};
use super::{
    CheckOutcome, ProbeError, ProbeOptions, ProbeRunner, TimeLimit, critical, error_outcome, passing,
    stream::ConnectError, text, tls, warning,
};

/// Requests in one run, including the first.
const MAX_REQUESTS: usize = 10;

/// An HTTP check.
pub(super) struct HttpProbe {
    first: Hop,
    /// `Host` field from the definition.
    host: Option<HeaderValue>,
    /// Method and URL as in the definition, without the password.
    displayed: Box<str>,
    follow: bool,
    output_max: usize,
    tls: tls::TlsClient,
}

/// A request without a valid response. The texts are Go's.
#[derive(Debug, thiserror::Error)]
enum HttpError {
    #[error(transparent)]
    Open(#[from] ConnectError),
    #[error("context deadline exceeded (Client.Timeout exceeded while awaiting headers)")]
    Timeout,
    #[error("EOF")]
    Closed,
    #[error("malformed HTTP response: {}", text::chain(.0))]
    Malformed(hyper::Error),
    #[error("{}", text::chain(.0))]
    Connection(hyper::Error),
    #[error("{0} response missing Location header")]
    NoLocation(u16),
    #[error("failed to follow the Location \"{0}\": {1}")]
    Location(String, String),
    #[error("stopped after {MAX_REQUESTS} redirects")]
    Redirects,
    #[error("{0}")]
    Proxy(String),
}

impl HttpProbe {
    pub(super) fn parse(spec: &CheckSpec, options: &ProbeOptions) -> Result<Self, ProbeError> {
        let invalid = |reason: String| ProbeError::field("HTTP", &spec.http, reason);
        let url = Url::parse(&normalize_url(&spec.http)).map_err(|error| invalid(error.to_string()))?;
        let shown_method = if spec.method.is_empty() { "GET" } else { &spec.method };
        let method = Method::from_bytes(shown_method.as_bytes())
            .map_err(|_| ProbeError::field("Method", &spec.method, "it is not an HTTP method"))?;
        let headers = hop::headers(&spec.header)?;
        let host = headers.get(HOST).cloned();
        let displayed_request = format!("{shown_method} {}", without_password(&spec.http, &url));
        let first = Hop::new(url, method, headers, Bytes::from(spec.body.clone())).map_err(invalid)?;
        let tls = tls::TlsClient::parse(spec, &options.tls, tls::Alpn::Http1)?;
        let (follow, output_max) = (!spec.disable_redirects, options.output_max(spec));
        Ok(Self { first, host, displayed: displayed_request.into(), follow, output_max, tls })
    }

    /// Sends the request, and follows redirects. Returns status, reason phrase and body of the last response, or the
    /// outcome of a run without one.
    async fn request(&self, limit: TimeLimit) -> Result<(StatusCode, String, Vec<u8>), CheckOutcome> {
        let mut redirected: Option<Hop> = None;
        for _ in 0..MAX_REQUESTS {
            let hop = redirected.as_ref().unwrap_or(&self.first);
            let next = match self.exchange(hop, limit).await {
                Ok(HopResponse::Final { status, reason, body }) => return Ok((status, reason, body)),
                Ok(HopResponse::Redirect { status, location }) => hop.redirected(status, location, self.host.as_ref()),
                Err(error) => Err(error),
            };
            match next {
                Ok(next) => redirected = Some(next),
                Err(error) => return Err(hop.failed(&error)),
            }
        }
        Err(redirected.as_ref().unwrap_or(&self.first).failed(&HttpError::Redirects))
    }

    fn evaluate(&self, status: StatusCode, reason: &str, body: &[u8]) -> CheckOutcome {
        let (displayed, code, output) = (&self.displayed, status.as_str(), String::from_utf8_lossy(body));
        let space = if reason.is_empty() { "" } else { " " };
        let text = format!("HTTP {displayed}: {code}{space}{reason} Output: {output}");
        match status {
            StatusCode::TOO_MANY_REQUESTS => warning(text),
            status if status.is_success() => passing(text),
            _ => critical(text),
        }
    }
}

#[async_trait]
impl ProbeRunner for HttpProbe {
    async fn run(&self, limit: TimeLimit) -> CheckOutcome {
        match self.request(limit).await {
            Ok((status, reason, body)) => self.evaluate(status, &reason, &body),
            Err(failed) => failed,
        }
    }
}

/// Adapts URLs that Go accepts: an IPv4 address in brackets, and a port without a host, which means this host.
fn normalize_url(url: &str) -> Cow<'_, str> {
    let parts = url.split_once("://").map(|(scheme, rest)| {
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let (user, host) = authority.split_at(authority.rfind('@').map_or(0, |at| at + 1));
        (scheme, user, host, path)
    });
    let Some((scheme, user, host, path)) = parts else { return Cow::Borrowed(url) };
    if host.len() > 1 && host.starts_with(':') {
        return Cow::Owned(format!("{scheme}://{user}localhost{host}{path}"));
    }
    match host.strip_prefix('[').and_then(|host| host.split_once(']')) {
        Some((address, port)) if address.parse::<Ipv4Addr>().is_ok() => {
            Cow::Owned(format!("{scheme}://{user}{address}{port}{path}"))
        }
        _ => Cow::Borrowed(url),
    }
}

impl Hop {
    /// The outcome of a failed request, in Go's format.
    fn failed(&self, error: &HttpError) -> CheckOutcome {
        let method = self.method.as_str().to_ascii_lowercase();
        let mut characters = method.chars();
        let first: String = characters.next().into_iter().flat_map(char::to_uppercase).collect();
        let url = without_password(self.url.as_str(), &self.url);
        error_outcome(format!("{first}{} \"{url}\": {error}", characters.as_str()), error)
    }
}

/// The URL without its password: the output of checks is visible to many.
fn without_password(given: &str, url: &Url) -> String {
    if url.password().is_none() {
        return given.to_owned();
    }
    let mut displayed = url.clone();
    // Fails only for URLs without a host, which have no password.
    let _ = displayed.set_password(Some("xxxxx"));
    displayed.to_string()
}

#[cfg(test)]
mod tests;
