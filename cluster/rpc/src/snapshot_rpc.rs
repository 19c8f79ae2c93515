//! Transfer of a user's snapshot from a server to the agent that requested it, over a connection of its own.
//!
//! ```text
//!   agent:  REQUEST (token, whether a stale one will do) │
//!   server:                                              │ FRESHNESS │ CHUNK … │ END (checksum)
//!                                                        │ or FAILED (reason), at any time
//! ```

use std::{io, net::SocketAddr, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufReader},
    sync::mpsc,
};
use usher_catalog::proposal::ClusterError;
use usher_net::transport::{
    AgentTransport,
    frame::{FRAME_DEADLINE, FrameReader, MemoryBudget, RpcFrame, send_frame, with_write_deadline, write_frame},
    handshake::{self, Handshake},
};
use usher_platform::tasks;

use super::{RpcHandler, wire};

/// A snapshot in transfer to the agent that requested it.
#[derive(Debug)]
pub struct SnapshotStream {
    /// Age of its data.
    pub freshness: SnapshotFreshness,
    /// Chunks of the file; an error ends the transfer.
    pub content: mpsc::Receiver<io::Result<Bytes>>,
}

/// Age of a snapshot's data, relative to the leader's catalog.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SnapshotFreshness {
    /// Index of the last change in it.
    pub index: u64,
    pub known_leader: bool,
    /// Time since the server's last contact with the leader.
    pub last_contact: Duration,
}

pub(super) const REQUEST: u8 = 1;
pub(super) const FRESHNESS: u8 = 2;
pub(super) const CHUNK: u8 = 3;
pub(super) const END: u8 = 4;
pub(super) const FAILED: u8 = 5;

/// The largest frame body, in bytes; chunks are smaller.
const LIMIT: usize = 256 * 1024;
/// Deadline for the connection and its handshake.
const DIAL: Duration = Duration::from_secs(3);
/// Deadline for the first frame: the server may have to wait for a leader.
const FIRST_FRAME_DEADLINE: Duration = Duration::from_secs(60);
/// Chunks that wait for a slow reader.
const WAITING: usize = 4;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SnapshotRequest {
    token: String,
    stale: bool,
}

/// Requests a snapshot from a server. Its content arrives as it is read.
pub async fn fetch(
    transport: &AgentTransport,
    server: SocketAddr,
    token: &str,
    stale: bool,
) -> Result<SnapshotStream, ClusterError> {
    let unreachable = |error: io::Error| ClusterError::unreachable(server, error.to_string());
    let lost = |reason: String| ClusterError::lost(server, reason);
    let stream = handshake::dial(transport, server, Handshake::USER_SNAPSHOT, DIAL).await.map_err(unreachable)?;
    let (input, mut output) = tokio::io::split(stream);
    let request = wire::encode(&SnapshotRequest { token: token.to_owned(), stale }, LIMIT)?;
    send_frame(&mut output, &RpcFrame::new(REQUEST, 0, request)).await.map_err(unreachable)?;
    let mut frames = FrameReader::new(BufReader::new(input), LIMIT, MemoryBudget::of_kib(1024), FIRST_FRAME_DEADLINE);
    let first = next(&mut frames).await.map_err(|error| lost(error.to_string()))?;
    let freshness = match first.kind {
        FRESHNESS => wire::decode(&first.body).map_err(|error| lost(error.to_string()))?,
        FAILED => return Err(wire::decode_error(&first.body).map_err(|error| lost(error.to_string()))?),
        kind => return Err(lost(format!("a message of kind {kind} instead of a snapshot"))),
    };
    let (sender, content) = mpsc::channel(WAITING);
    tasks::spawn(async move {
        // Keeps the write half open until the last chunk has arrived.
        let _output = output;
        if let Err(error) = forward_chunks(&mut frames, &sender).await {
            let _ = sender.send(Err(error)).await;
        }
    });
    Ok(SnapshotStream { freshness, content })
}

async fn forward_chunks<R: AsyncRead + Unpin>(
    frames: &mut FrameReader<R>,
    to: &mpsc::Sender<io::Result<Bytes>>,
) -> io::Result<()> {
    let mut checksum = crc32fast::Hasher::new();
    loop {
        let frame = next(frames).await?;
        match frame.kind {
            CHUNK => {
                checksum.update(&frame.body);
                // The reader may be gone.
                if to.send(Ok(frame.body)).await.is_err() {
                    return Ok(());
                }
            }
            END if *frame.body == checksum.finalize().to_be_bytes() => return Ok(()),
            END => return Err(io::Error::new(io::ErrorKind::InvalidData, "the snapshot was damaged in transit")),
            _ => return Err(io::Error::other(String::from_utf8_lossy(&frame.body).into_owned())),
        }
    }
}

async fn next<R: AsyncRead + Unpin>(frames: &mut FrameReader<R>) -> io::Result<RpcFrame> {
    let closed = || io::Error::new(io::ErrorKind::UnexpectedEof, "connection closed");
    Ok(frames.next().await?.ok_or_else(closed)?.frame)
}

/// Handles a snapshot request on a connection after its handshake.
pub(super) async fn serve<S: AsyncRead + AsyncWrite>(stream: S, handler: &dyn RpcHandler) -> io::Result<()> {
    let invalid = |reason: wire::WireError| io::Error::new(io::ErrorKind::InvalidData, reason);
    let (input, mut output) = tokio::io::split(stream);
    let mut frames = FrameReader::new(input, LIMIT, MemoryBudget::of_kib(1024), FRAME_DEADLINE);
    let request = next(&mut frames).await?;
    let SnapshotRequest { token, stale } = wire::decode(&request.body).map_err(invalid)?;
    let snapshot = match handler.save_snapshot(token, stale).await {
        Ok(snapshot) => snapshot,
        Err(failure) => {
            let failed = RpcFrame::new(FAILED, 0, wire::encode_error(&failure));
            write_frame(&mut output, &failed).await?;
            return with_write_deadline(output.shutdown()).await;
        }
    };
    let freshness = wire::encode(&snapshot.freshness, LIMIT).map_err(invalid)?;
    send_frame(&mut output, &RpcFrame::new(FRESHNESS, 0, freshness)).await?;
    let mut content = snapshot.content;
    let mut checksum = crc32fast::Hasher::new();
    while let Some(chunk) = content.recv().await {
        let frame = match chunk {
            Ok(chunk) => {
                checksum.update(&chunk);
                RpcFrame::new(CHUNK, 0, chunk)
            }
            Err(error) => RpcFrame::new(FAILED, 0, error.to_string()),
        };
        write_frame(&mut output, &frame).await?;
        if frame.kind == FAILED {
            return with_write_deadline(output.shutdown()).await;
        }
    }
    write_frame(&mut output, &RpcFrame::new(END, 0, checksum.finalize().to_be_bytes().to_vec())).await?;
    with_write_deadline(output.shutdown()).await
}
