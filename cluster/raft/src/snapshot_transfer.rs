//! InstallSnapshot: sends a snapshot to a follower that is far behind, over a connection of its own.
//!
//! ```text
//!   leader: OFFER (vote, what it covers, length) │                  │ CHUNK … │ END (checksum) │
//!   follower:                                    │ ANSWER (send it) │                          │ ANSWER (installed)
//! ```
//!
//! The file is sent as it is. The follower writes it beside its own snapshots under an unfinished name, checks every
//! record, and only then replaces its catalog. A server without a data directory does the same in memory.

use std::{
    io::{self, Cursor},
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use openraft::{Snapshot, alias::SnapshotOf, raft::SnapshotResponse};
use tokio::{
    fs::File,
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader},
    sync::Semaphore,
    time::timeout,
};
use usher_net::transport::{
    AgentTransport,
    frame::{FRAME_DEADLINE, FrameReader, MemoryBudget, RpcFrame, send_frame, with_write_deadline, write_frame},
    handshake::{self, Handshake},
};
use usher_platform::{
    blocking,
    datadir::{create_file, free_space},
};

use super::{
    Raft,
    codec::{self, RecordKind, StoredVote},
    server_lookup::ServerLookup,
    snapshot::{SnapshotData, SnapshotStore},
    types::{Recipient, SnapshotMeta, TypeConfig, Vote},
    wire::{self, ANSWER, ANSWER_LIMIT, END, FAILED, OFFER, SNAPSHOT_CHUNK, SnapshotOffer, SnapshotOfferAnswer},
};

/// Bytes of one chunk.
const CHUNK_BYTES: usize = 64 * 1024;
/// Deadline for the follower to install the snapshot.
const INSTALL_DEADLINE: Duration = Duration::from_secs(300);
/// Number of checks for free disk space, and the pause between them.
const MAX_SPACE_CHECKS: u32 = 20;
const SPACE_CHECK_PAUSE: Duration = Duration::from_millis(500);
/// The largest snapshot accepted into memory, in bytes. With a data directory free disk space is the limit.
const MAX_IN_MEMORY_BYTES: u64 = 2 * 1024 * 1024 * 1024;

/// Sends a snapshot and waits until it is installed, or refused because of a higher vote.
pub(super) async fn send_snapshot(
    (transport, address): (&AgentTransport, SocketAddr),
    handshake: Handshake,
    to: Option<Recipient>,
    vote: &Vote,
    snapshot: SnapshotOf<TypeConfig, SnapshotData>,
    dial: Duration,
) -> io::Result<SnapshotResponse<TypeConfig>> {
    let Snapshot { meta, snapshot } = snapshot;
    let (mut content, length) = open(&meta, snapshot).await?;
    let stream = handshake::dial(transport, address, handshake, dial).await?;
    let (input, mut output) = tokio::io::split(stream);
    let mut answers = FrameReader::new(input, ANSWER_LIMIT, MemoryBudget::of_kib(1), INSTALL_DEADLINE);

    let offer = SnapshotOffer { vote: vote.into(), header: codec::SnapshotHeader::new(&meta), length, to };
    send_frame(&mut output, &RpcFrame::new(OFFER, 0, codec::encode(RecordKind::SnapshotOffer, &offer)?)).await?;
    let answer = read_answer(&mut answers).await?;
    if !answer.accepted {
        return Ok(SnapshotResponse::new(answer.vote.into()));
    }
    let mut checksum = crc32fast::Hasher::new();
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        let read = content.read(&mut chunk).await?;
        let Some(bytes) = chunk.get(..read).filter(|bytes| !bytes.is_empty()) else {
            break;
        };
        checksum.update(bytes);
        write_frame(&mut output, &RpcFrame::new(SNAPSHOT_CHUNK, 0, bytes.to_vec())).await?;
    }
    let end = checksum.finalize().to_be_bytes().to_vec();
    send_frame(&mut output, &RpcFrame::new(END, 0, end)).await?;
    Ok(SnapshotResponse::new(read_answer(&mut answers).await?.vote.into()))
}

/// Opens a snapshot's bytes. Returns them with their length.
async fn open(meta: &SnapshotMeta, data: SnapshotData) -> io::Result<(Box<dyn AsyncRead + Send + Unpin>, u64)> {
    let path = match data {
        SnapshotData::File(path) | SnapshotData::Received(path) => path,
        SnapshotData::State(state) => {
            let meta = meta.clone();
            let bytes = usher_platform::blocking::run(move || super::snapshot_format::to_bytes(&meta, &state)).await;
            let bytes = bytes.map_err(io::Error::other)??;
            let length = bytes.len() as u64;
            return Ok((Box::new(Cursor::new(bytes)), length));
        }
    };
    let file = File::open(path).await?;
    let length = file.metadata().await?.len();
    Ok((Box::new(file), length))
}

async fn read_answer<R: AsyncRead + Unpin>(answers: &mut FrameReader<R>) -> io::Result<SnapshotOfferAnswer> {
    let closed = || io::Error::new(io::ErrorKind::UnexpectedEof, "connection closed");
    let frame = answers.next().await?.ok_or_else(closed)?.frame;
    match frame.kind {
        ANSWER => Ok(codec::decode(RecordKind::SnapshotOfferAnswer, &frame.body)?),
        _ => Err(io::Error::other(String::from_utf8_lossy(&frame.body).into_owned())),
    }
}

/// Receives snapshots, one at a time. Clones share it.
#[derive(Clone)]
pub(super) struct SnapshotReceiver {
    turn: Arc<Semaphore>,
    snapshots: SnapshotStore,
    addresses: ServerLookup,
}

impl SnapshotReceiver {
    pub(super) fn new(snapshots: SnapshotStore, addresses: ServerLookup) -> Self {
        Self { turn: Arc::new(Semaphore::new(1)), snapshots, addresses }
    }

    /// Receives one snapshot on a connection after its handshake. Calls `on_progress` while its bytes arrive.
    pub(super) async fn receive(
        &self,
        stream: impl AsyncRead + AsyncWrite + Send,
        raft: &Raft,
        on_progress: impl Fn() + Send + Sync + 'static,
    ) -> io::Result<()> {
        let (input, mut output) = tokio::io::split(stream);
        let input = BufReader::with_capacity(CHUNK_BYTES, input);
        let mut frames = FrameReader::new(input, wire::ANSWER_LIMIT, MemoryBudget::of_kib(1024), FRAME_DEADLINE)
            .with_progress(on_progress);
        let answer = match self.receive_inner(&mut frames, &mut output, raft).await {
            Ok(answer) => RpcFrame::new(ANSWER, 0, codec::encode(RecordKind::SnapshotOfferAnswer, &answer)?),
            Err(error) => {
                tracing::warn!(target: "agent.server.raft", "receiving a snapshot failed: {error}");
                RpcFrame::new(FAILED, 0, error.to_string())
            }
        };
        write_frame(&mut output, &answer).await?;
        with_write_deadline(output.shutdown()).await
    }

    async fn receive_inner<R, W>(
        &self,
        frames: &mut FrameReader<R>,
        output: &mut W,
        raft: &Raft,
    ) -> io::Result<SnapshotOfferAnswer>
    where
        R: AsyncRead + Unpin,
        W: AsyncWrite + Unpin,
    {
        let SnapshotOffer { vote, header, length, to } =
            codec::decode(RecordKind::SnapshotOffer, &expect(frames, OFFER).await?)?;
        self.addresses.check_recipient(to).map_err(io::Error::other)?;
        let offered = Vote::from(vote);
        let meta = header.into_meta()?;
        let own_vote = current_vote(raft).await?;
        // A sender with an older vote is refused; the response carries the higher vote.
        if own_vote > offered {
            return Ok(SnapshotOfferAnswer { vote: StoredVote::from(&own_vote), accepted: false });
        }
        if let Some(path) = self.snapshots.received_path() {
            wait_for_space(&path, length).await?;
        }
        let _turn = self.turn.try_acquire().map_err(|_| io::Error::other("another snapshot is being received"))?;
        let accepted = SnapshotOfferAnswer { vote: StoredVote::from(&own_vote), accepted: true };
        send_frame(output, &RpcFrame::new(ANSWER, 0, codec::encode(RecordKind::SnapshotOfferAnswer, &accepted)?))
            .await?;

        let (snapshot, _unfinished) = match self.snapshots.received_path() {
            Some(path) => {
                let unfinished = UnfinishedFile(path);
                receive_file(frames, &unfinished.0, length).await?;
                (SnapshotData::Received(unfinished.0.clone()), Some(unfinished))
            }
            None => (receive_state(frames, &meta, length).await?, None),
        };
        let installed = timeout(INSTALL_DEADLINE, raft.install_full_snapshot(offered, Snapshot { meta, snapshot }));
        let installed = installed.await.map_err(|_| io::Error::other("timeout while installing it"))?;
        let answer = installed.map_err(io::Error::other)?;
        Ok(SnapshotOfferAnswer { vote: StoredVote::from(&answer.vote), accepted: true })
    }
}

async fn current_vote(raft: &Raft) -> io::Result<Vote> {
    raft.with_raft_state(|state| *state.vote_ref()).await.map_err(io::Error::other)
}

/// Removes the file when dropped, unless it was renamed.
struct UnfinishedFile(PathBuf);

impl Drop for UnfinishedFile {
    fn drop(&mut self) {
        match usher_platform::fs::remove_file(&self.0) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(target: "agent.server.raft", "{}: cannot be removed: {error}", self.0.display());
            }
            _ => {}
        }
    }
}

/// Waits for free disk space: briefly, but long enough that the leader does not retry all the time.
async fn wait_for_space(path: &Path, length: u64) -> io::Result<()> {
    let directory = path.parent().unwrap_or(path).to_owned();
    for _ in 0..MAX_SPACE_CHECKS {
        let checked = directory.clone();
        if usher_platform::blocking::run(move || free_space(&checked)).await??.is_none_or(|free| free >= length) {
            return Ok(());
        }
        tokio::time::sleep(SPACE_CHECK_PAUSE).await;
    }
    Err(io::Error::new(
        io::ErrorKind::StorageFull,
        format!("{}: there are no {length} bytes for it", directory.display()),
    ))
}

async fn receive_file<R: AsyncRead + Unpin>(frames: &mut FrameReader<R>, path: &Path, length: u64) -> io::Result<()> {
    let path = path.to_owned();
    let mut file = File::from_std(blocking::run(move || create_file(&path)).await??);
    receive_chunks(frames, &mut file, length).await?;
    file.flush().await?;
    let file = file.into_std().await;
    blocking::run(move || usher_platform::fs::sync_all(&file)).await?
}

async fn receive_state<R: AsyncRead + Unpin>(
    frames: &mut FrameReader<R>,
    meta: &SnapshotMeta,
    length: u64,
) -> io::Result<SnapshotData> {
    if length > MAX_IN_MEMORY_BYTES {
        return Err(io::Error::other(format!("a snapshot of {length} bytes is too large to be kept in memory")));
    }
    let mut bytes = Vec::new();
    receive_chunks(frames, &mut bytes, length).await?;
    let expected = meta.clone();
    let state = usher_platform::blocking::run(move || super::snapshot_format::from_bytes(&expected, &bytes)).await;
    Ok(SnapshotData::State(Box::new(state.map_err(io::Error::other)??)))
}

/// Receives exactly `length` bytes and checks their checksum.
async fn receive_chunks<R, W>(frames: &mut FrameReader<R>, output: &mut W, length: u64) -> io::Result<()>
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    let invalid = |reason: String| io::Error::new(io::ErrorKind::InvalidData, reason);
    let mut left = length;
    let mut checksum = crc32fast::Hasher::new();
    while left > 0 {
        let chunk = expect(frames, SNAPSHOT_CHUNK).await?;
        left = left.checked_sub(chunk.len() as u64).ok_or_else(|| invalid("it is longer than announced".to_owned()))?;
        checksum.update(&chunk);
        output.write_all(&chunk).await?;
    }
    let end = expect(frames, END).await?;
    if *end != checksum.finalize().to_be_bytes() {
        return Err(invalid("it was damaged in transit".to_owned()));
    }
    output.flush().await
}

async fn expect<R: AsyncRead + Unpin>(frames: &mut FrameReader<R>, kind: u8) -> io::Result<bytes::Bytes> {
    let closed = || io::Error::new(io::ErrorKind::UnexpectedEof, "connection closed");
    let frame = frames.next().await?.ok_or_else(closed)?.frame;
    match frame.kind == kind {
        true => Ok(frame.body),
        false => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("a message of kind {} instead of {kind}", frame.kind),
        )),
    }
}
