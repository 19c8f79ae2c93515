//! Runs procedures over the HTTP API, for one session.

use std::time::Duration;

use bytes::Bytes;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};
use usher_model::api::CreatedSession;

use super::procedure::{LockAction, LockEvent, Procedure, ReadTarget, StoreFailure, StoreRequest};
use crate::{ApiClient, ClientError, ResultVersion, kv_pair::ApiKvPair, request_target::RequestTarget};

/// A session that holds locks.
pub struct LockSession<'a> {
    client: &'a ApiClient,
    id: String,
    /// Time before the session was created.
    opened_at: Instant,
}

impl<'a> LockSession<'a> {
    /// Creates a session with this TTL. At its end its keys are deleted if `delete_keys` is set, else released.
    pub async fn open(
        client: &'a ApiClient,
        name: &str,
        ttl: Duration,
        delete_keys: bool,
    ) -> Result<Self, ClientError> {
        let started = Instant::now();
        let behavior = if delete_keys { "delete" } else { "release" };
        let body = json!({ "Name": name, "TTL": format!("{}s", ttl.as_secs()), "Behavior": behavior });
        let CreatedSession { id } = client.put_and_read(client.leader_request("/v1/session/create"), &body).await?;
        Ok(Self { client, id, opened_at: started })
    }

    /// ID of the session.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Destroys the session.
    pub async fn close(&self) -> Result<(), ClientError> {
        self.client.put(self.client.leader_request("/v1/session/destroy").segment(&self.id), None).await
    }

    /// Runs a procedure that begins now. The future may be dropped at any time.
    pub async fn run<P: Procedure>(&self, procedure: P) -> P::Outcome {
        self.run_since(Instant::now(), procedure).await
    }

    /// Runs a procedure that began with the session.
    pub async fn run_since_open<P: Procedure>(&self, procedure: P) -> P::Outcome {
        self.run_since(self.opened_at, procedure).await
    }

    async fn run_since<P: Procedure>(&self, started: Instant, mut procedure: P) -> P::Outcome {
        let mut event = LockEvent::Started;
        loop {
            event = match procedure.next(event, started.elapsed()) {
                LockAction::Finish(end) => return end,
                LockAction::Sleep(time) => {
                    sleep(time).await;
                    LockEvent::Woke
                }
                LockAction::Request(request) => {
                    self.send(request).await.unwrap_or_else(|error| LockEvent::Failed(to_failure(&error)))
                }
            };
        }
    }

    async fn send(&self, request: StoreRequest) -> Result<LockEvent, ClientError> {
        let key = |key: &str| self.client.leader_request("/v1/kv").key(key);
        let with_flags = |name: &str, flags: u64| key(name).with("flags", &flags.to_string());
        let done = match request {
            StoreRequest::Read { what: target, after, wait, consistent } => {
                return self.read(target, after, wait, consistent).await;
            }
            StoreRequest::Renew { within } => return self.renew(within).await,
            StoreRequest::Acquire { key, flags } => {
                self.client.put_bytes(with_flags(&key, flags).with("acquire", &self.id), Bytes::new()).await?
            }
            StoreRequest::Release { key, flags } => {
                self.client.put_bytes(with_flags(&key, flags).with("release", &self.id), Bytes::new()).await?
            }
            StoreRequest::Write { key, flags, value, index } => {
                self.client
                    .put_bytes(with_flags(&key, flags).with("cas", &index.to_string()), Bytes::from(value))
                    .await?
            }
            StoreRequest::Delete { key: name, index: Some(index) } => {
                self.client.delete(key(&name).with("cas", &index.to_string())).await?
            }
            StoreRequest::Delete { key: name, index: None } => self.client.delete(key(&name)).await?,
        };
        Ok(LockEvent::Done(done))
    }

    async fn read(
        &self,
        target: ReadTarget,
        after: u64,
        wait: Duration,
        consistent: bool,
    ) -> Result<LockEvent, ClientError> {
        let mut request = match target {
            ReadTarget::Key(key) => self.client.leader_request("/v1/kv").key(&key),
            ReadTarget::Prefix(prefix) => self.client.leader_request("/v1/kv").key(&prefix).with_flag("recurse"),
        };
        if consistent {
            request = request.with_flag("consistent");
        }
        let (ResultVersion { index, .. }, pairs): (ResultVersion, Option<Vec<ApiKvPair>>) =
            self.client.get_blocking(request.allow_missing(), &ResultVersion::at_index(after), wait).await?;
        if index == 0 {
            // Without an index the next read would not wait, and there would be requests without end.
            return Ok(LockEvent::Failed(StoreFailure {
                text: "the response has no index".to_owned(),
                is_temporary: false,
            }));
        }
        Ok(LockEvent::Read { index, pairs: pairs.unwrap_or_default() })
    }

    async fn renew(&self, within: Duration) -> Result<LockEvent, ClientError> {
        let request: RequestTarget = self.client.leader_request("/v1/session/renew").segment(&self.id);
        match timeout(within, self.client.put(request, None)).await {
            Ok(Ok(())) => Ok(LockEvent::Done(true)),
            Ok(Err(ClientError::Status { code: 404, .. })) => Ok(LockEvent::Done(false)),
            Ok(Err(error)) => Err(error),
            Err(_) => Ok(LockEvent::Failed(StoreFailure { text: "no response".to_owned(), is_temporary: true })),
        }
    }
}

fn to_failure(error: &ClientError) -> StoreFailure {
    let temporary = match error {
        ClientError::Status { code, .. } => *code >= 500,
        ClientError::Unreachable { .. } | ClientError::Timeout { .. } | ClientError::Http { .. } => true,
        _ => false,
    };
    StoreFailure { text: error.to_string(), is_temporary: temporary }
}
