//! Transport of requests over TCP: one request and one reply per connection, each a frame with an envelope.
//!
//! ```text
//!   length (4) | envelope
//! ```
//!
//! Both sides give up at a deadline, whatever the other does. Memory for a frame is allocated as its bytes arrive, from
//! a shared budget, so that announcing a length costs nothing.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use ipnet::IpNet;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    sync::Semaphore,
    time::timeout,
};
use usher_platform::net;

use super::{
    codec::WireError,
    envelope::{Envelope, OpenedPacket, RejectReason},
    exchange::{ExchangeReply, ExchangeRequest},
    keyring::Keyring,
};

/// Largest frame: the state of 25,000 members fits.
const MAX_FRAME_BYTES: usize = 12 * 1024 * 1024;
/// Bytes read at a time.
const CHUNK_BYTES: usize = 64 * 1024;
/// Chunks of all frames that arrive at a time. Further ones wait, at most until their deadline.
const MAX_INCOMING_CHUNKS: usize = 2 * MAX_FRAME_BYTES / CHUNK_BYTES;
/// Timeout of connecting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest reason of a refusal; the rest is cut off.
const MAX_REASON_BYTES: usize = 1024;

/// Sends and receives frames of one pool. Clones share the memory budget.
#[derive(Clone, Debug)]
pub(super) struct StreamTransport {
    pub(super) envelope: Envelope,
    /// Address of the gossip port, from which connections come like the datagrams.
    source: IpAddr,
    budget: Arc<Semaphore>,
    /// Networks that may gossip; empty allows all.
    allowed_networks: Arc<[IpNet]>,
}

/// Reason why a request has no reply.
#[derive(Debug, thiserror::Error)]
pub(super) enum ExchangeError {
    /// The host is up, and nothing listens at this port.
    #[error("connection refused")]
    ConnectionRefused,
    /// The host cannot be reached.
    #[error("{0}")]
    NoConnection(String),
    /// The host does not reply.
    #[error("{0}")]
    NoReply(String),
    /// The request is refused, or the reply is not understood.
    #[error("{0}")]
    Refused(String),
    /// One side does not accept the other's envelope, as if their keys differ.
    #[error("{0}")]
    Unopened(String),
}

/// Reason why there is no frame.
#[derive(Debug, thiserror::Error)]
pub(super) enum FrameError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("a frame of {0} bytes, but the maximum is {MAX_FRAME_BYTES}")]
    TooLong(usize),
    #[error(transparent)]
    Rejected(#[from] RejectReason),
    #[error(transparent)]
    Wire(#[from] WireError),
}

impl StreamTransport {
    pub(super) fn new(envelope: Envelope, source: IpAddr, networks: &[IpNet]) -> Self {
        Self {
            envelope,
            source,
            budget: Arc::new(Semaphore::new(MAX_INCOMING_CHUNKS)),
            allowed_networks: networks.into(),
        }
    }

    /// The same transport with other keys.
    pub(super) fn with_keyring(&self, keyring: Arc<Keyring>) -> Self {
        Self { envelope: self.envelope.with_keyring(keyring), ..self.clone() }
    }

    /// Whether this address may gossip.
    pub(super) fn is_allowed(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.allowed_networks.is_empty() || self.allowed_networks.iter().any(|network| network.contains(&address))
    }

    /// Sends a request to `address` and returns the reply.
    pub(super) async fn exchange(
        &self,
        address: SocketAddr,
        request: &ExchangeRequest,
        deadline: Duration,
    ) -> Result<ExchangeReply, ExchangeError> {
        if !self.is_allowed(address.ip()) {
            return Err(ExchangeError::Refused(RejectReason::DisallowedNetwork.to_string()));
        }
        match timeout(deadline, self.exchange_without_deadline(address, request)).await {
            Ok(result) => result,
            Err(_) => Err(ExchangeError::NoReply(format!("no response within {deadline:?}"))),
        }
    }

    async fn exchange_without_deadline(
        &self,
        address: SocketAddr,
        request: &ExchangeRequest,
    ) -> Result<ExchangeReply, ExchangeError> {
        let no_reply = |error: io::Error| ExchangeError::NoReply(error.to_string());
        let mut stream = timeout(CONNECT_TIMEOUT, net::connect_from(self.source, address))
            .await
            .map_err(|_| ExchangeError::NoConnection(format!("no connection within {CONNECT_TIMEOUT:?}")))?
            .map_err(|error| match error.kind() {
                io::ErrorKind::ConnectionRefused => ExchangeError::ConnectionRefused,
                _ => ExchangeError::NoConnection(error.to_string()),
            })?;
        let sealed = match request {
            ExchangeRequest::Keyring { .. } => self.envelope.encrypt(request.encode()),
            _ => self.envelope.seal(request.encode()),
        };
        self.write(&mut stream, sealed).await.map_err(no_reply)?;
        let opened = self.read(&mut stream).await.map_err(|error| match error {
            FrameError::Io(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                ExchangeError::NoReply("the connection was closed without a response".to_owned())
            }
            FrameError::Io(error) => no_reply(error),
            FrameError::Rejected(error) => ExchangeError::Unopened(format!("the response cannot be parsed: {error}")),
            error => ExchangeError::Refused(format!("the response cannot be parsed: {error}")),
        })?;
        if opened.refusal {
            return Err(ExchangeError::Unopened(sanitize_reason(&opened.payload)));
        }
        match ExchangeReply::decode(&opened.payload) {
            Ok(ExchangeReply::Refused(reason)) => Err(ExchangeError::Refused(reason)),
            Ok(reply) => Ok(reply),
            Err(error) => Err(ExchangeError::Refused(format!("the response cannot be parsed: {error}"))),
        }
    }

    /// Reads one frame. The caller sets the deadline.
    pub(super) async fn read(&self, stream: &mut (impl AsyncRead + Unpin)) -> Result<OpenedPacket, FrameError> {
        let length = usize::try_from(stream.read_u32().await?).unwrap_or(usize::MAX);
        if length > MAX_FRAME_BYTES {
            return Err(FrameError::TooLong(length));
        }
        let mut bytes = Vec::new();
        let mut permits = Vec::new();
        while bytes.len() < length {
            // The semaphore is never closed, so this always gets a permit.
            permits.extend(self.budget.acquire().await);
            let chunk = CHUNK_BYTES.min(length - bytes.len());
            // Otherwise the first read is for 32 bytes, and each further one for twice as many.
            bytes.reserve(chunk);
            let read = (&mut *stream).take(chunk as u64).read_to_end(&mut bytes).await?;
            if read == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
        }
        Ok(self.envelope.open(&bytes)?)
    }

    /// Writes one frame that is sealed already. The caller sets the deadline.
    pub(super) async fn write(
        &self,
        stream: &mut (impl AsyncWrite + Unpin),
        sealed: impl AsRef<[u8]>,
    ) -> io::Result<()> {
        let sealed = sealed.as_ref();
        let length = u32::try_from(sealed.len()).map_err(|_| io::Error::from(io::ErrorKind::InvalidData))?;
        // A small frame is one packet, and a large one is not copied.
        let (first, rest) = sealed.split_at(sealed.len().min(CHUNK_BYTES));
        stream.write_all(&[&length.to_be_bytes(), first].concat()).await?;
        stream.write_all(rest).await?;
        stream.flush().await
    }
}

/// Truncates the reason of a refusal and removes control characters: it is plaintext, and anybody may have sent it.
fn sanitize_reason(bytes: &[u8]) -> String {
    let bytes = bytes.get(..MAX_REASON_BYTES).unwrap_or(bytes);
    String::from_utf8_lossy(bytes).chars().map(|it| if it.is_control() { ' ' } else { it }).collect()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::EncryptionPolicy;

    fn transport() -> StreamTransport {
        StreamTransport::new(
            Envelope::new("dc1", Arc::default(), EncryptionPolicy::default()),
            [127, 0, 0, 1].into(),
            &[],
        )
    }

    #[tokio::test]
    async fn frames_round_trip() {
        let transport = transport();
        for length in [0, 1, CHUNK_BYTES, 3 * CHUNK_BYTES + 1] {
            let (mut near, mut far) = tokio::io::duplex(1024);
            let payload = vec![7; length];
            let sealed = transport.envelope.seal(payload.clone());
            let (written, read) = tokio::join!(transport.write(&mut near, sealed), transport.read(&mut far));
            written.unwrap();
            assert_eq!(read.unwrap().payload, payload);
        }
        assert_eq!(transport.budget.available_permits(), MAX_INCOMING_CHUNKS, "the budget is given back");
    }

    #[tokio::test]
    async fn a_length_costs_nothing_and_too_long_a_frame_is_refused() {
        let transport = transport();
        let read = async |bytes: &[u8]| transport.read(&mut &bytes[..]).await;
        assert_matches!(read(&u32::MAX.to_be_bytes()).await, Err(FrameError::TooLong(_)));
        assert_matches!(read(b"GET / HTTP/1.1\r\n\r\n").await, Err(FrameError::TooLong(_)));
        assert_matches!(read(&[0, 0, 1]).await, Err(FrameError::Io(_)));
        assert_matches!(read(&[0, 0, 1, 0, 7]).await, Err(FrameError::Io(_) | FrameError::Rejected(_)));
        assert_matches!(read(&[0, 0, 0, 0]).await, Err(FrameError::Rejected(RejectReason::NotGossip)));
    }

    #[test]
    fn a_reason_is_cut_and_cleaned() {
        assert_eq!(sanitize_reason(b"no\x1b[31m\n"), "no [31m ");
        assert_eq!(sanitize_reason(&[b'x'; 5000]).len(), MAX_REASON_BYTES);
    }
}
