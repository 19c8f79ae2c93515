//! Calls the Docker engine's API, with a new connection for each request.

use std::{fmt, io, path::Path};

use bytes::Bytes;
use http::{HeaderValue, Method, Request, header};
use http_body_util::Full;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use tokio::time::sleep;
use tokio_util::either::Either;
use usher_net::{
    dial::{DialError, HostPort, TimeLimit},
    error_text,
    http::{ResponseBody, exchange},
};
use usher_platform::net::{
    ClientStream, ClientTcpStream,
    local::{self, LocalStream},
};

use crate::output_tail::{ReadThrottle, THROTTLE_PAUSE};

/// Maximum size of a JSON response.
const MAX_ANSWER_BYTES: usize = 64 * 1024;
/// Characters escaped in a path: all but the unreserved ones (RFC 3986 section 2.3).
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The newest API version this code supports.
const MAX_API_VERSION: (u32, u32) = (1, 52);
/// Header field with the newest version an engine supports.
const VERSION_FIELD: &str = "api-version";

/// The engine's address.
pub(super) enum DockerEngine {
    Unix(Box<str>),
    Tcp(HostPort),
}

/// A request to the engine failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum EngineError {
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error("dial unix {path}: connect: {}", error_text::io_error(source))]
    Connect { path: String, source: io::Error },
    #[error("{}", error_text::chain(.0))]
    Http(#[from] hyper::Error),
    #[error("the request cannot be encoded: {0}")]
    Request(String),
}

/// Escapes a path segment.
pub(super) fn escaped(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

impl DockerEngine {
    /// Parses the format of `DOCKER_HOST`. The error has the reason.
    pub(super) fn parse(host: &str) -> Result<Self, String> {
        match host.split_once("://") {
            Some(("unix", path)) if path.starts_with('/') => Ok(Self::Unix(path.into())),
            Some(("tcp" | "http", address)) => {
                let address = address.split('/').next().unwrap_or_default();
                HostPort::parse(address).map(Self::Tcp).map_err(|error| error.to_string())
            }
            _ => Err("expected unix:///PATH or tcp://HOST:PORT".to_owned()),
        }
    }

    /// Path prefix with the newest API version that both sides support. Empty if the engine does not report one: it
    /// then assumes its own. Connection errors are ignored here, as the next request reports them.
    pub(super) async fn version(&self, limit: TimeLimit) -> String {
        let prefix = async {
            let request = self.request("/_ping", None::<&()>).ok()?;
            let response = exchange(self.connect(limit).await.ok()?, request).await.ok()?;
            negotiate_version(response.headers().get(VERSION_FIELD)?.to_str().ok()?)
        };
        prefix.await.unwrap_or_default()
    }

    /// Sends a POST with JSON, or a GET without a body. Returns the status and the response, cut at
    /// [`MAX_ANSWER_BYTES`].
    pub(super) async fn call(
        &self,
        path: &str,
        body: Option<&impl Serialize>,
        limit: TimeLimit,
    ) -> Result<(u16, Vec<u8>), EngineError> {
        let request = self.request(path, body)?;
        self.send(request, limit, |_| None).await
    }

    /// Sends a POST with JSON, and passes a successful response piece by piece to `read`, which returns the total so
    /// far.
    pub(super) async fn stream(
        &self,
        path: &str,
        body: &impl Serialize,
        limit: TimeLimit,
        mut read: impl FnMut(&[u8]) -> u64,
    ) -> Result<(u16, Vec<u8>), EngineError> {
        let request = self.request(path, Some(body))?;
        self.send(request, limit, |bytes| Some(read(bytes))).await
    }

    fn request(&self, path: &str, body: Option<&impl Serialize>) -> Result<Request<Full<Bytes>>, EngineError> {
        let failed = |error: &dyn fmt::Display| EngineError::Request(error.to_string());
        let json = body.map(serde_json::to_vec).transpose().map_err(|error| failed(&error))?;
        let host = match self {
            Self::Unix(_) => "docker".to_owned(),
            Self::Tcp(address) => address.to_string(),
        };
        Request::builder()
            .method(if body.is_some() { Method::POST } else { Method::GET })
            .uri(path)
            .header(header::HOST, host)
            .header(header::CONNECTION, HeaderValue::from_static("close"))
            .header(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))
            .body(Full::new(Bytes::from(json.unwrap_or_default())))
            .map_err(|error| failed(&error))
    }

    /// `stream` gets the pieces of a successful response and returns the total so far, or `None` to have the response
    /// returned.
    async fn send(
        &self,
        request: Request<Full<Bytes>>,
        limit: TimeLimit,
        mut stream: impl FnMut(&[u8]) -> Option<u64>,
    ) -> Result<(u16, Vec<u8>), EngineError> {
        let response = exchange(self.connect(limit).await?, request).await?;
        let status = response.status();
        let answer = read(response.into_body(), |data| status.is_success().then(|| stream(data)).flatten()).await;
        Ok((status.as_u16(), answer))
    }

    async fn connect(
        &self,
        limit: TimeLimit,
    ) -> Result<Either<ClientStream<LocalStream>, ClientTcpStream>, EngineError> {
        match self {
            Self::Tcp(address) => Ok(Either::Right(address.connect(limit).await?)),
            Self::Unix(path) => {
                let connected = local::connect(Path::new(&**path)).await.map(ClientStream::from);
                connected.map(Either::Left).map_err(|source| EngineError::Connect { path: path.to_string(), source })
            }
        }
    }
}

/// The path prefix for an engine whose newest API version is `newest`.
fn negotiate_version(newest: &str) -> Option<String> {
    let (major, minor) = newest.trim().split_once('.')?;
    let supported: (u32, u32) = (major.parse().ok()?, minor.parse().ok()?);
    let (major, minor) = supported.min(MAX_API_VERSION);
    Some(format!("/v{major}.{minor}"))
}

/// Reads a response to its end. The engine resets some connections after a complete response, so errors just end it.
async fn read(mut body: ResponseBody, mut stream: impl FnMut(&[u8]) -> Option<u64>) -> Vec<u8> {
    let mut answer = Vec::new();
    let mut throttle = ReadThrottle::default();
    while let Ok(Some(data)) = body.next().await {
        match stream(&data) {
            Some(total) if throttle.is_due(total) => sleep(THROTTLE_PAUSE).await,
            Some(_) => {}
            None if answer.len() + data.len() > MAX_ANSWER_BYTES => break,
            None => answer.extend_from_slice(&data),
        }
    }
    answer
}

#[cfg(test)]
mod tests {
    use super::negotiate_version;

    #[test]
    fn the_newest_version_both_know() {
        for (newest, expected) in [
            ("1.24", Some("/v1.24")),
            ("1.9", Some("/v1.9")),
            ("1.99", Some("/v1.52")),
            ("2.0", Some("/v1.52")),
            ("x", None),
        ] {
            assert_eq!(negotiate_version(newest).as_deref(), expected, "{newest}");
        }
    }
}
