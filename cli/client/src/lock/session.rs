//! A session that holds locks, and its requests to the HTTP API.

use std::{io::ErrorKind, time::Duration};

use bytes::Bytes;
use serde_json::json;
use tokio::time::Instant;
use usher_model::api::CreatedSession;

use super::{
    stop_notice::StopNotice,
    store::{FailureKind, LockStore, ReadRequest, ReadResponse, ReadTarget, StoreFailure, StoreRequest},
};
use crate::{ApiClient, ClientError, ResultVersion, kv_pair::ApiKvPair, request_target::RequestTarget};

/// A session that holds locks.
pub struct LockSession<'a> {
    client: &'a ApiClient,
    id: String,
    opened_at: Instant,
    lock_delay: Duration,
}

impl<'a> LockSession<'a> {
    /// Creates a session with this lock delay, which is also its TTL. At its end its keys are deleted if `delete_keys` is
    /// set, else released.
    pub async fn open(
        client: &'a ApiClient,
        name: &str,
        lock_delay: Duration,
        delete_keys: bool,
    ) -> Result<Self, ClientError> {
        let started = Instant::now();
        let behavior = if delete_keys { "delete" } else { "release" };
        let time = usher_syntax::duration::format(lock_delay);
        let body = json!({ "Name": name, "TTL": time, "LockDelay": time, "Behavior": behavior });
        let CreatedSession { id } = client.put_and_read(client.leader_request("/v1/session/create"), &body).await?;
        Ok(Self { client, id, opened_at: started, lock_delay })
    }

    /// ID of the session.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Destroys the session.
    pub async fn close(&self) -> Result<(), ClientError> {
        self.client.put(self.client.leader_request("/v1/session/destroy").segment(&self.id), None).await
    }

    /// A time before the session was created.
    pub fn opened_at(&self) -> Instant {
        self.opened_at
    }

    fn key_request(&self, key: &str) -> RequestTarget {
        self.client.leader_request("/v1/kv").key(key)
    }
}

impl LockStore for LockSession<'_> {
    async fn read(&self, request: ReadRequest) -> Result<ReadResponse, StoreFailure> {
        let ReadRequest { target, after, wait, is_consistent } = request;
        let mut request = match target {
            ReadTarget::Key(key) => self.key_request(&key),
            ReadTarget::Prefix(prefix) => self.key_request(&prefix).with_flag("recurse"),
        };
        if is_consistent {
            request = request.with_flag("consistent");
        }
        let (ResultVersion { index, .. }, pairs): (ResultVersion, Option<Vec<ApiKvPair>>) =
            self.client.get_blocking(request.allow_missing(), &ResultVersion::at_index(after), wait).await?;
        if index == 0 {
            // Without an index the next read would not wait, and there would be requests without end.
            return Err(StoreFailure { text: "the response has no index".to_owned(), kind: FailureKind::Permanent });
        }
        Ok(ReadResponse { index, pairs: pairs.unwrap_or_default() })
    }

    async fn change(&self, request: StoreRequest) -> Result<bool, StoreFailure> {
        let client = self.client;
        let with_flags = |key: &str, flags: u64| self.key_request(key).with("flags", &flags.to_string());
        Ok(match request {
            StoreRequest::Acquire { key, flags } => {
                client.put_bytes(with_flags(&key, flags).with("acquire", &self.id), Bytes::new()).await?
            }
            StoreRequest::Release { key, flags } => {
                client.put_bytes(with_flags(&key, flags).with("release", &self.id), Bytes::new()).await?
            }
            StoreRequest::Write { key, flags, value, index } => {
                client.put_bytes(with_flags(&key, flags).with("cas", &index.to_string()), Bytes::from(value)).await?
            }
            StoreRequest::Delete { key, index: Some(index) } => {
                client.delete(self.key_request(&key).with("cas", &index.to_string())).await?
            }
            StoreRequest::Delete { key, index: None } => client.delete(self.key_request(&key)).await?,
        })
    }

    async fn renew(&self) -> Result<bool, StoreFailure> {
        match self.client.put(self.client.leader_request("/v1/session/renew").segment(&self.id), None).await {
            Ok(()) => Ok(true),
            Err(ClientError::Status { code: 404, .. }) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    fn lock_delay(&self) -> Duration {
        self.lock_delay
    }

    fn stop_notice(&self) -> Option<StopNotice> {
        self.client.stop_observer().notice()
    }
}

impl From<ClientError> for StoreFailure {
    fn from(error: ClientError) -> Self {
        let kind = match &error {
            // A unix socket is removed when its agent stops.
            ClientError::Unreachable { source, .. }
                if matches!(source.kind(), ErrorKind::ConnectionRefused | ErrorKind::NotFound) =>
            {
                FailureKind::AgentAway
            }
            // An agent that stops also breaks off TLS handshakes.
            ClientError::Status { code: 500.., .. }
            | ClientError::Unreachable { .. }
            | ClientError::Timeout { .. }
            | ClientError::Http { .. }
            | ClientError::Tls(_) => FailureKind::Temporary,
            _ => FailureKind::Permanent,
        };
        Self { text: error.to_string(), kind }
    }
}

#[cfg(test)]
mod tests {
    use usher_tests::backends::http::{HttpBackend, HttpBehavior};

    use super::*;

    #[tokio::test]
    async fn responses_of_the_agent_are_told_apart() {
        let agent = HttpBackend::start();
        let respond = |status, body: &str| agent.set(HttpBehavior::Status(status, body.to_owned()));
        let last_target = || agent.requests().pop().unwrap().target;
        let client = ApiClient::new(crate::tests::settings(&agent.url(""))).unwrap();
        respond(200, r#"{"ID": "s1"}"#);
        let session = LockSession::open(&client, "", Duration::from_secs(15), false).await.unwrap();
        assert_eq!(session.id(), "s1");

        for (status, expected) in
            [(200, Ok(true)), (404, Ok(false)), (403, Err(FailureKind::Permanent)), (500, Err(FailureKind::Temporary))]
        {
            respond(status, "");
            assert_eq!(session.renew().await.map_err(|failure| failure.kind), expected, "{status}");
        }
        for is_granted in [true, false] {
            respond(200, &is_granted.to_string());
            assert_eq!(session.change(StoreRequest::Acquire { key: "a".into(), flags: 1 }).await, Ok(is_granted));
            assert!(last_target().contains("acquire=s1"));
        }
        respond(200, "[]");
        let read = ReadRequest { is_consistent: true, ..ReadRequest::current(ReadTarget::Key("a".into())) };
        assert_eq!(session.read(read).await.err().unwrap().text, "the response has no index");
        assert!(last_target().contains("consistent"));
        session.close().await.unwrap();
        assert!(last_target().starts_with("/v1/session/destroy/s1"));

        assert_eq!(session.stop_notice(), None);
        agent.set(HttpBehavior::WithHeader(500, ("X-Usher-Restart-Grace", "20".into()), String::new()));
        assert_eq!(session.renew().await.unwrap_err().kind, FailureKind::Temporary);
        agent.down();
        assert_eq!(session.renew().await.unwrap_err().kind, FailureKind::AgentAway);
        assert_eq!(session.stop_notice().unwrap().grace, Duration::from_secs(20));
        agent.up();
        respond(200, "");
        assert_eq!((session.renew().await, session.stop_notice()), (Ok(true), None));
    }

    #[test]
    fn an_agent_is_away_only_if_nothing_listens_at_its_address() {
        for (cause, expected) in [
            (ErrorKind::ConnectionRefused, FailureKind::AgentAway),
            (ErrorKind::NotFound, FailureKind::AgentAway),
            (ErrorKind::TimedOut, FailureKind::Temporary),
            (ErrorKind::HostUnreachable, FailureKind::Temporary),
        ] {
            let error = ClientError::Unreachable { address: "agent".to_owned(), source: cause.into() };
            assert_eq!(StoreFailure::from(error).kind, expected, "{cause}");
        }
    }
}
