//! TLS over TCP: for DNS over TLS (RFC 7858), and the handshake of HTTPS.
//!
//! ```text
//!   TLS handshake ─► connection, as over TCP ─► close_notify
//! ```
//!
//! rustls accepts responses and sends them later. The amount is limited here, and for DNS over TLS it counts as
//! buffered for a slow client until it is sent. An idle connection takes about 13 KiB, nearly all of it in rustls.

use std::{future::poll_fn, io, pin::Pin, sync::Arc, task::Poll::Ready};

use rustls::HandshakeKind;
use tokio::{io::AsyncWrite as _, net::TcpStream};
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use usher_dns_core::client::DnsClient;

use super::connection::{MessageStream, StreamConnection};
use crate::serve::{TlsIdentity, connection_limits::ConnectionPermit, server_state::DnsServerState};

/// Maximum number of bytes that rustls buffers before they are sent.
const MAX_UNSENT: usize = 64 << 10;

/// Accepts clients of one protocol.
#[derive(Clone)]
pub(in crate::serve) struct TlsHandshaker {
    acceptor: TlsAcceptor,
    identity: TlsIdentity,
}

impl TlsHandshaker {
    /// Accepts clients that offer `protocol`, or none (ALPN, RFC 7301).
    pub(super) fn new(identity: &TlsIdentity, protocol: &[u8]) -> io::Result<Self> {
        let acceptor = TlsAcceptor::from(Arc::new(identity.server_config(protocol)?));
        Ok(Self { acceptor, identity: identity.clone() })
    }

    /// Does the handshake. Returns the client with the credentials of its certificate.
    pub(super) async fn handshake(
        &self,
        stream: TcpStream,
        client: DnsClient,
    ) -> io::Result<(TlsStream<TcpStream>, DnsClient)> {
        let stream = self.acceptor.accept_with(stream, |session| session.set_buffer_limit(Some(MAX_UNSENT))).await?;
        let session = stream.get_ref().1;
        let is_fresh = session.handshake_kind() != Some(HandshakeKind::Resumed);
        let client = self.identity.recognize(client, session.peer_certificates().unwrap_or_default(), is_fresh);
        Ok((stream, client))
    }
}

/// Serves one connection until it closes.
pub(super) async fn serve(
    stream: TcpStream,
    client: DnsClient,
    handshaker: &TlsHandshaker,
    state: Arc<DnsServerState>,
    mut permit: ConnectionPermit,
) -> io::Result<()> {
    let (stream, client) = permit.await_handshake(handshaker.handshake(stream, client)).await?;
    let mut connection = StreamConnection::new(stream, client, state, permit);
    let result = connection.run().await;
    // Tried once, without waiting for a client that does not read.
    let _ = poll_fn(|cx| Ready(Pin::new(&mut connection.stream).poll_shutdown(cx))).await;
    result
}

impl MessageStream for TlsStream<TcpStream> {
    fn unsent(&self) -> usize {
        if self.get_ref().1.wants_write() { MAX_UNSENT } else { 0 }
    }
}
