//! Requests of client agents that have no certificate: both sides. Such a connection is encrypted and allows no other
//! request.
//!
//! ```text
//!   agent:   REQUEST (certificate signing request) │
//!            IDENTIFIED (the same, with its token) │
//!            JOIN (ticket)                         │
//!   server:                                        │ CERTIFICATE, JOINED, FAILED (reason), or UNDECIDED (reason)
//! ```

use std::{
    io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use usher_catalog::proposal::ClusterError;
use usher_net::{
    tls::{SignedIdentity, UnsignedIdentity},
    transport::{
        AgentTransport, CertificateHolder,
        frame::{FrameReader, MemoryBudget, RpcFrame, send_frame, with_write_deadline},
        handshake::{self, Handshake, RpcType},
    },
};

use super::{
    admission::{AgentIdentity, HostAdmission, IdentifiedRequest, JoinReply, JoinRequest},
    wire,
};

pub(super) const REQUEST: u8 = 1;
pub(super) const CERTIFICATE: u8 = 2;
pub(super) const FAILED: u8 = 3;
pub(super) const IDENTIFIED: u8 = 4;
pub(super) const JOIN: u8 = 5;
pub(super) const JOINED: u8 = 6;
/// The server cannot decide, for want of a leader.
const UNDECIDED: u8 = 7;

/// The largest frame body, in bytes.
const LIMIT: usize = 16 * 1024;
/// Deadlines for the connection and for the response.
const DIAL: Duration = Duration::from_secs(3);
const REPLY_DEADLINE: Duration = Duration::from_secs(10);

/// Makes a key, and has a server sign its certificate.
pub async fn obtain_certificate(
    transport: &AgentTransport,
    server: SocketAddr,
    identity: AgentIdentity,
) -> io::Result<SignedIdentity> {
    let mut unsigned = UnsignedIdentity::new().map_err(io::Error::other)?;
    let signed = request_certificate(transport, server, identity, std::mem::take(&mut unsigned.request)).await?;
    unsigned.into_identity(signed).map_err(io::Error::other)
}

/// Asks a server to sign `request` for the agent with that identity. Some servers sign only if its token proves it.
async fn request_certificate(
    transport: &AgentTransport,
    server: SocketAddr,
    identity: AgentIdentity,
    request: Vec<u8>,
) -> io::Result<Vec<u8>> {
    let mut denied = String::new();
    if !identity.token.is_empty() {
        let identified = IdentifiedRequest { identity, request: request.clone() };
        let answer = ask(transport, server, IDENTIFIED, &encode(&identified)?).await?;
        if answer.kind == CERTIFICATE {
            return Ok(answer.body.to_vec());
        }
        // The server may still sign without a proof.
        denied = format!(" ({})", String::from_utf8_lossy(&answer.body));
    }
    let answer = ask(transport, server, REQUEST, &request).await?;
    match answer.kind {
        CERTIFICATE => Ok(answer.body.to_vec()),
        _ => Err(io::Error::other(String::from_utf8_lossy(&answer.body).into_owned() + &denied)),
    }
}

/// Presents a host's ticket to a server. An error that is not transient is the server's refusal.
pub async fn join(
    transport: &AgentTransport,
    server: SocketAddr,
    request: &JoinRequest,
) -> Result<JoinReply, ClusterError> {
    let answer = ask(transport, server, JOIN, &wire::encode(request, LIMIT)?).await;
    let answer = answer.map_err(|error| ClusterError::Unreachable(error.to_string()))?;
    let reason = || String::from_utf8_lossy(&answer.body).into_owned();
    match answer.kind {
        JOINED => Ok(wire::decode(&answer.body)?),
        UNDECIDED => Err(ClusterError::Unreachable(reason())),
        _ => Err(ClusterError::Refused(reason())),
    }
}

fn encode<T: serde::Serialize>(message: &T) -> io::Result<Vec<u8>> {
    wire::encode(message, LIMIT).map(Vec::from).map_err(io::Error::other)
}

async fn ask(transport: &AgentTransport, server: SocketAddr, kind: u8, body: &[u8]) -> io::Result<RpcFrame> {
    let handshake = Handshake { rpc_type: RpcType::Certificate, sender: 0, target: 0 };
    // The agent's certificate may have expired, or be revoked.
    let mut stream = handshake::dial(&transport.without_certificate(), server, handshake, DIAL).await?;
    send_frame(&mut stream, &RpcFrame::new(kind, 0, body.to_vec())).await?;
    read(&mut stream).await
}

/// Handles a request on a connection after its handshake.
pub(super) async fn serve<S>(
    mut stream: S,
    caller: IpAddr,
    transport: &AgentTransport,
    admission: Option<&dyn HostAdmission>,
) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let request = read(&mut stream).await?;
    let answer = match answer(&request, caller, transport, admission).await {
        Ok(answer) => answer,
        Err(error) => {
            let reason = error.to_string();
            if request.kind == JOIN && !error.is_transient() {
                tracing::warn!(target: "agent.rpc", reason, "the host at {caller} is not admitted");
            } else {
                tracing::info!(target: "agent.rpc", reason, "a request of the client agent at {caller} is refused");
            }
            RpcFrame::new(if error.is_transient() { UNDECIDED } else { FAILED }, 0, reason)
        }
    };
    send_frame(&mut stream, &answer).await?;
    with_write_deadline(stream.shutdown()).await
}

async fn answer(
    request: &RpcFrame,
    caller: IpAddr,
    transport: &AgentTransport,
    admission: Option<&dyn HostAdmission>,
) -> Result<RpcFrame, ClusterError> {
    let admission = || admission.ok_or_else(|| ClusterError::refused("this server does not admit hosts"));
    let certificate = match request.kind {
        JOIN => {
            let reply = admission()?.admit(wire::decode(&request.body)?, caller).await?;
            return Ok(RpcFrame::new(JOINED, 0, wire::encode(&reply, LIMIT)?));
        }
        IDENTIFIED => {
            let IdentifiedRequest { identity, request } = wire::decode(&request.body)?;
            let node = identity.node.clone();
            let token = admission()?.identify(identity, caller).await?;
            transport.sign_certificate(&request, caller, token.map(|token| CertificateHolder { node, token }))
        }
        _ => transport.sign_certificate(&request.body, caller, None),
    };
    let certificate = certificate.map_err(ClusterError::refused)?;
    tracing::info!(target: "agent.rpc", "signed the certificate of the client agent at {caller}");
    Ok(RpcFrame::new(CERTIFICATE, 0, certificate))
}

async fn read<S: AsyncRead + Unpin>(stream: &mut S) -> io::Result<RpcFrame> {
    let closed = || io::Error::new(io::ErrorKind::UnexpectedEof, "connection closed");
    Ok(FrameReader::new(stream, LIMIT, MemoryBudget::of_kib(1), REPLY_DEADLINE).next().await?.ok_or_else(closed)?.frame)
}
