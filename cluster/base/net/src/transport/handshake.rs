//! Handshake: the first bytes of every connection to the server port, and the reply.
//!
//! ```text
//!   caller:  type (1) │ "USH" │ version (1) │ sender (8, big endian) │ target (8)
//!   server:  0 for accepted, or 1 and the reason (length (1), text) before it closes
//!
//!   first, if the server asks for the gossip key:
//!   server:  2 │ challenge (32)
//!   caller:  length (1) │ proof; the server responds as above, or with 3 for an unknown key
//! ```
//!
//! On Raft connections sender and target are Raft ids, so that a server that was wiped, or has another one's old
//! address, is never taken for the intended one. On connections for calls the sender field says what the caller accepts
//! ([`ACCEPTS_CHUNKS`]), and the target field identifies the caller by the first half of its node's UUID, or 0.
//! Elsewhere both are 0.

use std::{io, net::SocketAddr, time::Duration};

use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    time::timeout,
};
use usher_invariant::DebugUnwrap as _;
use usher_platform::net::TcpStream;
use uuid::Uuid;

use super::{
    connection::{self, AgentStream, AgentTransport},
    key_proof::{self, KeyChallenge, ProofRefusal},
};

const MAGIC: [u8; 3] = *b"USH";
const VERSION: u8 = 1;
const LENGTH: usize = 21;
const WELCOME: u8 = 0;
const REFUSED: u8 = 1;
const CHALLENGE: u8 = 2;
const UNKNOWN_KEY: u8 = 3;

/// Value of the sender field for callers that accept a large response in several frames.
pub const ACCEPTS_CHUNKS: u64 = 1;

/// Type of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum RpcType {
    /// Raft: entries, heartbeats, votes.
    Raft = 1,
    Calls = 2,
    Snapshot = 3,
    UserSnapshot = 4,
    /// Signing of a client agent's certificate.
    Certificate = 5,
}

/// A caller's handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Handshake {
    pub rpc_type: RpcType,
    /// The caller's Raft id; on connections for calls what it accepts; else 0.
    pub sender: u64,
    /// Raft id of the intended server; on connections for calls the caller's id; else 0.
    pub target: u64,
}

impl Handshake {
    /// Handshake for calls of that node.
    pub fn for_node(node_id: &str) -> Self {
        Self { target: caller_id(node_id), ..Self::CALLS }
    }

    /// Handshake for anonymous calls to any server.
    pub const CALLS: Self = Self { rpc_type: RpcType::Calls, sender: ACCEPTS_CHUNKS, target: 0 };

    /// Handshake for a user's snapshot.
    pub const USER_SNAPSHOT: Self = Self { rpc_type: RpcType::UserSnapshot, sender: 0, target: 0 };

    /// The bytes with which a caller begins.
    pub fn to_bytes(self) -> [u8; LENGTH] {
        let [a, b, c] = MAGIC;
        let mut bytes = [0; LENGTH];
        let (head, ids) = bytes.split_at_mut(5);
        let (sender, target) = ids.split_at_mut(8);
        head.copy_from_slice(&[self.rpc_type as u8, a, b, c, VERSION]);
        sender.copy_from_slice(&self.sender.to_be_bytes());
        target.copy_from_slice(&self.target.to_be_bytes());
        bytes
    }

    fn from_bytes(bytes: [u8; LENGTH]) -> Result<Self, String> {
        let [protocol, a, b, c, version, ids @ ..] = bytes;
        if [a, b, c] != MAGIC {
            return Err(
                "this is the server port of Usher, which does not support the protocol of the client".to_owned()
            );
        }
        if version != VERSION {
            return Err(format!("version {version} of the server protocol is not known (this is {VERSION})"));
        }
        let protocol = match protocol {
            1 => RpcType::Raft,
            2 => RpcType::Calls,
            3 => RpcType::Snapshot,
            4 => RpcType::UserSnapshot,
            5 => RpcType::Certificate,
            other => return Err(format!("protocol {other} is not known")),
        };
        let ids = u128::from_be_bytes(ids);
        Ok(Self { rpc_type: protocol, sender: (ids >> 64) as u64, target: ids as u64 })
    }
}

/// Id of a node in the handshake; 0 if its node id is not a UUID.
pub fn caller_id(node_id: &str) -> u64 {
    Uuid::parse_str(node_id).map_or(0, |id| id.as_u64_pair().0)
}

/// Connects to a server and exchanges handshakes, within `deadline`.
pub async fn dial(
    transport: &AgentTransport,
    address: SocketAddr,
    handshake: Handshake,
    deadline: Duration,
) -> io::Result<AgentStream> {
    let dialled = async { exchange(transport, TcpStream::connect(address).await?, address, handshake).await };
    timeout(deadline, dialled).await.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "connection timed out"))?
}

/// Exchanges handshakes on a new connection to a server, including those of TLS.
pub(super) async fn exchange(
    transport: &AgentTransport,
    stream: TcpStream,
    address: SocketAddr,
    handshake: Handshake,
) -> io::Result<AgentStream> {
    // Raft logs unreachable servers itself. A certificate that arrives from here on is too late for this connection.
    let is_news = handshake.rpc_type == RpcType::Calls && !transport.awaits_certificate();
    let mut stream = transport.secure(stream, address).await?;
    stream.write_all(&handshake.to_bytes()).await?;
    stream.flush().await?;
    if let Err(error) = await_welcome(transport, &mut stream, address, handshake).await {
        // With TLS 1.3 a server refuses a certificate only after the connection is there.
        let refused_certificate = connection::refused_certificate(&error);
        if (error.kind() == io::ErrorKind::PermissionDenied || refused_certificate.is_some()) && is_news {
            transport.report_refusal();
            transport.warn_unreachable(address, &refused_certificate.unwrap_or_else(|| error.to_string()));
        }
        return Err(error);
    }
    Ok(stream)
}

/// Reads the server's response to a handshake, and proves the gossip key if the server asks for it.
async fn await_welcome(
    transport: &AgentTransport,
    stream: &mut AgentStream,
    server: SocketAddr,
    handshake: Handshake,
) -> io::Result<()> {
    let first = read_code(stream).await?;
    if first != CHALLENGE {
        return read_answer(&mut [first].as_slice().chain(stream)).await;
    }
    let mut challenge = KeyChallenge::default();
    stream.read_exact(&mut challenge).await?;
    let proof = transport.prove_key(&key_proof::context(&challenge, &handshake.to_bytes()), server).unwrap_or_default();
    stream.write_all(&[&[u8::try_from(proof.len()).debug_unwrap()], proof.as_slice()].concat()).await?;
    stream.flush().await?;
    read_answer(stream).await
}

/// Whether a server has refused this agent's gossip key.
pub fn is_key_refused(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|reason| reason.is::<ProofRefusal>())
}

async fn read_code<R: AsyncRead + Unpin>(stream: &mut R) -> io::Result<u8> {
    stream.read_u8().await.map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => io::Error::new(error.kind(), "connection closed"),
        _ => error,
    })
}

/// Reads a length of one byte, and that many bytes.
async fn read_counted<R: AsyncRead + Unpin>(stream: &mut R) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; usize::from(stream.read_u8().await?)];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes)
}

/// Reads the server's last response to a handshake. A refusal is an error.
pub async fn read_answer<R: AsyncRead + Unpin>(stream: &mut R) -> io::Result<()> {
    match read_code(stream).await? {
        WELCOME => Ok(()),
        REFUSED => {
            let reason = String::from_utf8_lossy_owned(read_counted(stream).await?);
            Err(io::Error::new(io::ErrorKind::PermissionDenied, reason))
        }
        UNKNOWN_KEY => Err(io::Error::new(io::ErrorKind::PermissionDenied, ProofRefusal::UnknownKey)),
        _ => Err(io::Error::new(io::ErrorKind::InvalidData, "the process at this address is not an Usher server")),
    }
}

/// Reads a caller's handshake.
pub async fn receive<R: AsyncRead + Unpin>(stream: &mut R) -> io::Result<Result<Handshake, String>> {
    let mut bytes = [0; LENGTH];
    stream.read_exact(&mut bytes).await?;
    Ok(Handshake::from_bytes(bytes))
}

/// Asks a caller for the gossip key, on a connection that was accepted at `local`. A caller without it is refused.
pub async fn demand_key(
    transport: &AgentTransport,
    stream: &mut AgentStream,
    local: SocketAddr,
    handshake: Handshake,
) -> io::Result<Result<(), ProofRefusal>> {
    let challenge: KeyChallenge = rand::random();
    stream.write_all(&[&[CHALLENGE], challenge.as_slice()].concat()).await?;
    stream.flush().await?;
    let proof = read_counted(stream).await?;
    let verdict = transport.verify_key(&key_proof::context(&challenge, &handshake.to_bytes()), &proof, local);
    match &verdict {
        Ok(()) => {}
        Err(ProofRefusal::UnknownKey) => {
            stream.write_all(&[UNKNOWN_KEY]).await?;
            stream.shutdown().await?;
        }
        Err(refusal @ ProofRefusal::OtherAddress(_)) => reject(stream, &refusal.to_string()).await?,
    }
    Ok(verdict)
}

/// Accepts a caller.
pub async fn accept<W: AsyncWrite + Unpin>(stream: &mut W) -> io::Result<()> {
    stream.write_all(&[WELCOME]).await?;
    stream.flush().await
}

/// Refuses a caller with a reason, cut at 255 bytes.
pub async fn reject<W: AsyncWrite + Unpin>(stream: &mut W, reason: &str) -> io::Result<()> {
    let text: Vec<u8> = reason.bytes().take(usize::from(u8::MAX)).collect();
    let mut answer = vec![REFUSED, u8::try_from(text.len()).unwrap_or(u8::MAX)];
    answer.extend(text);
    stream.write_all(&answer).await?;
    stream.shutdown().await
}

#[cfg(test)]
mod tests {
    use usher_tests::recorded_messages::RecordedMessages;

    use super::*;
    use crate::transport::frame::{FRAME_DEADLINE, FrameReader, MemoryBudget, RpcFrame, write_frame};

    #[tokio::test]
    async fn handshakes_arrive_as_they_were_sent() {
        for protocol in [RpcType::Raft, RpcType::Calls, RpcType::Snapshot, RpcType::UserSnapshot, RpcType::Certificate]
        {
            let handshake = Handshake { rpc_type: protocol, sender: u64::MAX - 1, target: 7 };
            let bytes = handshake.to_bytes();
            assert_eq!(receive(&mut &bytes[..]).await.unwrap(), Ok(handshake));
        }
    }

    #[tokio::test]
    async fn handshakes_and_frames_are_those_of_the_release_before() {
        let (mut welcome, mut refusal, mut written) = (Vec::new(), Vec::new(), Vec::new());
        accept(&mut welcome).await.unwrap();
        reject(&mut refusal, "reason").await.unwrap();
        let frame = RpcFrame::new(16, 0x0102, &b"body"[..]);
        write_frame(&mut written, &frame).await.unwrap();
        RecordedMessages::check_all("transport", |recorded| {
            let others = [RpcType::Raft, RpcType::Snapshot, RpcType::Certificate];
            let others = others.map(|rpc_type| Handshake { rpc_type, sender: u64::MAX - 1, target: 7 });
            let calls = Handshake::for_node("9a1d6e0c-6f0e-4c7c-9f0d-6d1f0c6e7a10");
            let handshakes = [calls, Handshake::CALLS, Handshake::USER_SNAPSHOT].into_iter().chain(others);
            let read = |bytes: &[u8]| Handshake::from_bytes(bytes.try_into().unwrap()).unwrap();
            recorded.values("handshake", handshakes, |handshake| handshake.to_bytes().to_vec(), read);
            recorded.bytes("welcome", &welcome);
            recorded.bytes("refusal", &refusal);
            recorded.bytes("frame", &written);
        });
        read_answer(&mut &welcome[..]).await.unwrap();
        assert_eq!(read_answer(&mut &refusal[..]).await.unwrap_err().to_string(), "reason");
        let mut reader = FrameReader::new(&written[..], 100, MemoryBudget::of_kib(1), FRAME_DEADLINE);
        assert_eq!(reader.next().await.unwrap().unwrap().frame, frame);
    }

    #[test]
    fn an_invalid_handshake_gets_a_reason() {
        let good = Handshake::CALLS.to_bytes();
        for (position, byte, text) in [(0, 9, "protocol 9"), (1, b'X', "server port"), (4, 2, "version 2")] {
            let mut bytes = good;
            bytes[position] = byte;
            let refusal = Handshake::from_bytes(bytes).unwrap_err();
            assert!(refusal.contains(text), "{refusal}");
        }
    }

    #[tokio::test]
    async fn a_refusal_says_why() {
        let mut bytes = Vec::new();
        reject(&mut bytes, &"x".repeat(300)).await.unwrap();
        let error = read_answer(&mut &bytes[..]).await.unwrap_err();
        assert_eq!(error.to_string(), "x".repeat(255));
        assert!(read_answer(&mut &[][..]).await.unwrap_err().to_string().contains("closed"));
        assert!(read_answer(&mut &b"HTTP"[..]).await.is_err());
        read_answer(&mut &[WELCOME][..]).await.unwrap();
    }
}
