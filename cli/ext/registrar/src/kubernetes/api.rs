//! Lists and watches objects, by the rules in "Kubernetes API Concepts": pages, bookmarks, 410 Gone, and 429 with
//! `Retry-After`.

use std::{rc::Rc, time::Duration};

use futures_util::{
    StreamExt as _,
    stream::{self, LocalBoxStream},
};
use http::{Response, StatusCode, header::RETRY_AFTER};
use serde::{Deserialize, de::DeserializeOwned};
use tokio::time::{Instant, error::Elapsed, sleep, sleep_until, timeout, timeout_at};
use usher_client::request_target::RequestTarget;
use usher_cloud::lookup_error::LookupError;
use usher_model::api::or_empty;
use usher_net::http::ResponseBody;

use super::credentials::CredentialCache;
use crate::line_buffer::{LineBuffer, LineTooLong};

/// Objects in a page. One slice can have 1,000 endpoints.
const PAGE_SIZE: &str = "100";
const MAX_BODY_BYTES: usize = 256 << 20;
/// Time limit for the body of a response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The server ends each watch after this time. One that outlasts it by the grace has a dead connection.
const WATCH_TIME: Duration = Duration::from_secs(20);
const WATCH_GRACE: Duration = Duration::from_secs(10);
const MIN_WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// Attempts of a request that is throttled.
const MAX_ATTEMPTS: usize = 5;
const MAX_RETRY_AFTER_SECONDS: u64 = 60;

#[derive(Debug, thiserror::Error)]
pub(super) enum KubernetesError {
    #[error("Kubernetes: {0}")]
    Request(Rc<LookupError>),
    #[error("Kubernetes: {message} (status {code})")]
    Status { code: u16, message: String },
    #[error("Kubernetes: the connection to the API server is lost: {0}")]
    Connection(#[from] hyper::Error),
    #[error("Kubernetes: the API server did not respond in time")]
    Timeout(#[from] Elapsed),
    #[error("Kubernetes: unexpected response: {0}")]
    Json(#[from] serde_json::Error),
    #[error("Kubernetes: {0}")]
    LongEvent(#[from] LineTooLong),
    #[error(
        "Kubernetes: the API server belongs to another cluster than at the start. If the cluster was rebuilt, \
         restart the registrar with -take-over={0}"
    )]
    OtherCluster(String),
}

impl KubernetesError {
    /// Whether a version or a page is too old for the server, so that only a new list helps.
    pub(super) fn is_expired(&self) -> bool {
        matches!(self, Self::Status { code: 410, .. })
    }

    /// Whether the server refuses this request, whatever it does with others.
    pub(super) fn is_refusal(&self) -> bool {
        matches!(self, Self::Status { code: 403 | 404, .. })
    }
}

#[derive(Deserialize)]
#[serde(bound = "T: Deserialize<'de>")]
pub(super) struct ListPage<T> {
    metadata: VersionMeta,
    #[serde(deserialize_with = "or_empty")]
    pub(super) items: Vec<T>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct VersionMeta {
    resource_version: String,
    #[serde(rename = "continue", deserialize_with = "or_empty")]
    next_page: String,
}

#[derive(Deserialize)]
struct WatchEvent<T> {
    #[serde(rename = "type")]
    kind: String,
    object: T,
}

/// The version of any object, or the content of an error.
#[derive(Default, Deserialize)]
#[serde(default)]
struct ObjectHeader {
    metadata: VersionMeta,
    code: u16,
    message: String,
}

/// A changed object, and whether it was deleted.
pub(super) type ChangeStream<'a, T> = LocalBoxStream<'a, Result<(T, bool), KubernetesError>>;

pub(super) struct KubernetesApi {
    pub(super) credentials: CredentialCache,
}

impl KubernetesApi {
    pub(super) async fn get<T: DeserializeOwned>(&self, request: &RequestTarget) -> Result<T, KubernetesError> {
        Ok(serde_json::from_slice(&read_body(self.open(request).await?).await?)?)
    }

    /// Passes all objects of a collection to `take`, and returns their later changes. The stream does not end, but is
    /// useless after an error.
    pub(super) async fn list_and_watch<T: DeserializeOwned + 'static>(
        &self,
        collection: RequestTarget,
        mut take: impl FnMut(T),
    ) -> Result<ChangeStream<'_, T>, KubernetesError> {
        let mut position = VersionMeta::default();
        loop {
            let request = collection.clone().with("limit", PAGE_SIZE).with_nonempty("continue", &position.next_page);
            let page: ListPage<T> = self.get(&request).await?;
            page.items.into_iter().for_each(&mut take);
            position = page.metadata;
            if position.next_page.is_empty() {
                break;
            }
        }
        let watch = CollectionWatch::open(self, collection, position.resource_version).await?;
        Ok(stream::unfold(watch, |mut watch| async { Some((watch.next().await, watch)) }).boxed_local())
    }

    /// Returns the body of a successful response.
    async fn open(&self, request: &RequestTarget) -> Result<ResponseBody, KubernetesError> {
        let mut response = self.send(request).await.map_err(KubernetesError::Request)?;
        for _ in 1..MAX_ATTEMPTS {
            let Some(pause) = retry_after(&response) else { break };
            sleep(pause).await;
            response = self.send(request).await.map_err(KubernetesError::Request)?;
        }
        let pause = retry_after(&response);
        let (head, body) = response.into_parts();
        if head.status.is_success() {
            return Ok(body);
        }
        let body = read_body(body).await?;
        sleep(pause.unwrap_or_default()).await;
        // A proxy may have answered in place of the server.
        let status = serde_json::from_slice::<ObjectHeader>(&body);
        let message =
            status.map_or_else(|_| head.status.canonical_reason().unwrap_or("error").to_owned(), |it| it.message);
        Err(KubernetesError::Status { code: head.status.as_u16(), message })
    }

    async fn send(&self, request: &RequestTarget) -> Result<Response<ResponseBody>, Rc<LookupError>> {
        let login = self.credentials.get(None).await?;
        let response = login.api.open(&login.token, request).await?;
        if response.status() != StatusCode::UNAUTHORIZED {
            return Ok(response);
        }
        let login = self.credentials.get(Some(&login)).await?;
        Ok(login.api.open(&login.token, request).await?)
    }
}

/// The pause that a throttling server asks for.
fn retry_after(response: &Response<ResponseBody>) -> Option<Duration> {
    let seconds = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
    let pause = Duration::from_secs(seconds.unwrap_or(1).clamp(1, MAX_RETRY_AFTER_SECONDS));
    (response.status() == StatusCode::TOO_MANY_REQUESTS).then_some(pause)
}

async fn read_body(mut body: ResponseBody) -> Result<Vec<u8>, KubernetesError> {
    let mut bytes = Vec::new();
    timeout(RESPONSE_TIMEOUT, body.read(&mut bytes, MAX_BODY_BYTES)).await??;
    Ok(bytes)
}

/// A watch that resumes at its last version whenever the server ends it.
struct CollectionWatch<'a> {
    api: &'a KubernetesApi,
    collection: RequestTarget,
    version: String,
    opened: Instant,
    body: ResponseBody,
    lines: LineBuffer,
}

impl<'a> CollectionWatch<'a> {
    async fn open(api: &'a KubernetesApi, collection: RequestTarget, version: String) -> Result<Self, KubernetesError> {
        let request = collection.clone().with("watch", "true").with("allowWatchBookmarks", "true");
        let request =
            request.with("resourceVersion", &version).with("timeoutSeconds", &WATCH_TIME.as_secs().to_string());
        let body = api.open(&request).await?;
        Ok(Self { api, collection, version, opened: Instant::now(), body, lines: LineBuffer::default() })
    }

    async fn next<T: DeserializeOwned>(&mut self) -> Result<(T, bool), KubernetesError> {
        loop {
            let line = self.next_line().await?;
            let WatchEvent::<ObjectHeader> { kind, object: header } = serde_json::from_slice(&line)?;
            if kind == "ERROR" {
                return Err(KubernetesError::Status { code: header.code, message: header.message });
            }
            self.version = header.metadata.resource_version;
            if kind != "BOOKMARK" {
                return Ok((serde_json::from_slice::<WatchEvent<T>>(&line)?.object, kind == "DELETED"));
            }
        }
    }

    async fn next_line(&mut self) -> Result<bytes::Bytes, KubernetesError> {
        loop {
            if let Some(line) = self.lines.next_line() {
                return Ok(line);
            }
            match timeout_at(self.opened + WATCH_TIME + WATCH_GRACE, self.body.next()).await?? {
                Some(bytes) => self.lines.push(&bytes)?,
                None => {
                    sleep_until(self.opened + MIN_WATCH_INTERVAL).await;
                    *self = Self::open(self.api, self.collection.clone(), self.version.clone()).await?;
                }
            }
        }
    }
}
