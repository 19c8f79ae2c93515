//! Frames: the messages on a connection of the server port after its handshake.
//!
//! ```text
//!   length of the rest (4, big endian) │ kind (1) │ id (8, big endian) │ body
//! ```
//!
//! The reader trusts no input: a length beyond the limit ends the connection before the body is read, large frames need
//! a share of a memory budget common to all connections, and a frame must keep arriving. Deadlines apply to each piece of
//! a frame, so that a narrow link carries frames of any size. Does not interpret bodies.

use std::{io, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufWriter},
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::timeout,
};

/// Bytes of kind and id.
const HEAD: usize = 9;
/// Bodies up to this size need no share of the budget.
const MAX_UNBUDGETED_BYTES: usize = 64 * 1024;
/// Size of the pieces of a body that have a deadline each.
const PIECE_BYTES: usize = 64 * 1024;
/// The size of a TLS record. An idle connection holds no buffer, since a server has one for each of its agents.
pub const WRITE_BUFFER_BYTES: usize = 16 * 1024;
/// Deadline for a piece of a frame to arrive, and for a peer to take a written one.
pub const FRAME_DEADLINE: Duration = Duration::from_secs(30);
/// Interval at which a peer is told that its frame is being read.
pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// A frame on a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RpcFrame {
    /// Kind, defined by the protocol of the connection.
    pub kind: u8,
    /// Id of the call or subscription it belongs to.
    pub id: u64,
    /// Body, encoded as the kind requires.
    pub body: Bytes,
}

impl RpcFrame {
    /// Creates a frame with a body.
    pub fn new(kind: u8, id: u64, body: impl Into<Bytes>) -> Self {
        Self { kind, id, body: body.into() }
    }

    /// Creates a frame without a body.
    pub fn empty(kind: u8, id: u64) -> Self {
        Self { kind, id, body: Bytes::new() }
    }
}

/// Memory that large incoming frames may take together.
#[derive(Clone, Debug)]
pub struct MemoryBudget(Arc<Semaphore>);

impl MemoryBudget {
    /// Creates a budget of that many KiB.
    pub fn of_kib(kib: usize) -> Self {
        Self(Arc::new(Semaphore::new(kib)))
    }

    /// Waits until the budget has `length` bytes left.
    async fn reserve(&self, length: usize) -> io::Result<OwnedSemaphorePermit> {
        let kib = u32::try_from(length.div_ceil(1024)).map_err(io::Error::other)?;
        let permit = timeout(FRAME_DEADLINE, self.0.clone().acquire_many_owned(kib)).await;
        let permit = permit.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "too many large messages at once"))?;
        permit.map_err(io::Error::other)
    }
}

/// A received frame with its share of the budget, released when dropped.
pub struct ReceivedFrame {
    pub frame: RpcFrame,
    /// Its share; small frames have none.
    pub _taken: Option<OwnedSemaphorePermit>,
}

/// Reads frames. Not cancel safe: after a cancelled read the connection must be closed.
pub struct FrameReader<R> {
    input: R,
    /// The largest body, in bytes.
    limit: usize,
    budget: MemoryBudget,
    /// Maximum wait for the start of a frame.
    idle: Duration,
    on_progress: Box<dyn FnMut() + Send + Sync>,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    /// Reads bodies of up to `limit` bytes, and waits for the start of a frame for `idle` at most.
    pub fn new(input: R, limit: usize, budget: MemoryBudget, idle: Duration) -> Self {
        Self { input, limit, budget, idle, on_progress: Box::new(|| ()) }
    }

    /// Calls `on_progress` while a frame is incomplete: when bytes of it arrive, and while it waits for the budget.
    #[must_use]
    pub fn with_progress(self, on_progress: impl FnMut() + Send + Sync + 'static) -> Self {
        Self { on_progress: Box::new(on_progress), ..self }
    }

    /// Reads the next frame; `None` if the peer closed the connection between two frames.
    pub async fn next(&mut self) -> io::Result<Option<ReceivedFrame>> {
        let mut length = [0; 4];
        let begun = timeout(self.idle, self.input.read(&mut length)).await;
        let begun =
            begun.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "idle timeout: the peer sent nothing"))??;
        if begun == 0 {
            return Ok(None);
        }
        let (kind, id, body_length) = with_read_deadline(self.read_head(length, begun)).await?;
        let taken = self.reserve(body_length).await?;
        let mut body = vec![0; body_length];
        for (number, piece) in body.chunks_mut(PIECE_BYTES).enumerate() {
            if number > 0 {
                (self.on_progress)();
            }
            with_read_deadline(self.read_piece(piece)).await?;
        }
        Ok(Some(ReceivedFrame { frame: RpcFrame { kind, id, body: body.into() }, _taken: taken }))
    }

    /// Returns the kind, the id and the length of the body. `begun` bytes of `length` have been read.
    async fn read_head(&mut self, mut length: [u8; 4], begun: usize) -> io::Result<(u8, u64, usize)> {
        if let Some(rest) = length.get_mut(begun..) {
            self.input.read_exact(rest).await?;
        }
        let length = u32::from_be_bytes(length) as usize;
        let body_length = length.checked_sub(HEAD).ok_or_else(|| invalid(length, "too short"))?;
        if body_length > self.limit {
            return Err(invalid(length, "too long"));
        }
        let kind = self.input.read_u8().await?;
        let id = self.input.read_u64().await?;
        Ok((kind, id, body_length))
    }

    async fn reserve(&mut self, length: usize) -> io::Result<Option<OwnedSemaphorePermit>> {
        if length <= MAX_UNBUDGETED_BYTES {
            return Ok(None);
        }
        let mut reserving = pin!(self.budget.reserve(length));
        loop {
            match timeout(PROGRESS_INTERVAL, &mut reserving).await {
                Ok(share) => return share.map(Some),
                Err(_) => (self.on_progress)(),
            }
        }
    }

    async fn read_piece(&mut self, mut unfilled: &mut [u8]) -> io::Result<()> {
        while self.input.read_buf(&mut unfilled).await? > 0 {
            if unfilled.is_empty() {
                return Ok(());
            }
            (self.on_progress)();
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    }
}

async fn with_read_deadline<T>(read: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let result = timeout(FRAME_DEADLINE, read).await;
    result.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "timeout reading a message"))?
}

fn invalid(length: usize, problem: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("a message of {length} bytes is {problem}"))
}

/// Writes one frame without flushing.
pub async fn write_frame<W: AsyncWrite + Unpin>(output: &mut W, frame: &RpcFrame) -> io::Result<()> {
    let length = u32::try_from(HEAD + frame.body.len()).map_err(io::Error::other)?;
    let mut head = [0; 4 + HEAD];
    let (length_bytes, rest) = head.split_at_mut(4);
    length_bytes.copy_from_slice(&length.to_be_bytes());
    let (kind, id) = rest.split_at_mut(1);
    kind.copy_from_slice(&[frame.kind]);
    id.copy_from_slice(&frame.id.to_be_bytes());
    for piece in std::iter::once(head.as_slice()).chain(frame.body.chunks(PIECE_BYTES)) {
        with_write_deadline(output.write_all(piece)).await?;
    }
    Ok(())
}

/// Writes and flushes one frame.
pub async fn send_frame<W: AsyncWrite + Unpin>(output: &mut W, frame: &RpcFrame) -> io::Result<()> {
    write_frame(output, frame).await?;
    with_write_deadline(output.flush()).await
}

/// Writes frames in order until the senders are dropped or the peer stops reading. Flushes only when no frame waits, so
/// that frames sent together share packets.
pub async fn write_frames<W: AsyncWrite + Unpin>(
    mut output: W,
    mut frames: mpsc::Receiver<RpcFrame>,
) -> io::Result<()> {
    while let Some(frame) = frames.recv().await {
        let mut output = BufWriter::with_capacity(WRITE_BUFFER_BYTES, &mut output);
        write_frame(&mut output, &frame).await?;
        while let Ok(frame) = frames.try_recv() {
            write_frame(&mut output, &frame).await?;
        }
        with_write_deadline(output.flush()).await?;
    }
    with_write_deadline(output.shutdown()).await
}

/// Applies the write deadline: a peer that does not read is disconnected.
pub async fn with_write_deadline<T>(write: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let written = timeout(FRAME_DEADLINE, write).await;
    written.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "write timeout: the peer does not read"))?
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reader(bytes: &[u8], limit: usize) -> FrameReader<&[u8]> {
        FrameReader::new(bytes, limit, MemoryBudget::of_kib(1024), Duration::from_secs(60))
    }

    async fn written(frame: &RpcFrame) -> Vec<u8> {
        let mut bytes = Vec::new();
        write_frame(&mut bytes, frame).await.unwrap();
        bytes
    }

    #[tokio::test]
    async fn written_frames_are_read() {
        let frames =
            [RpcFrame::empty(1, 0), RpcFrame::new(200, u64::MAX, vec![7; 70_000]), RpcFrame::new(3, 5, &b"x"[..])];
        let mut bytes = Vec::new();
        for frame in &frames {
            bytes.extend(written(frame).await);
        }
        let mut reader = reader(&bytes, 100_000);
        for frame in &frames {
            assert_eq!(&reader.next().await.unwrap().unwrap().frame, frame);
        }
        assert!(reader.next().await.unwrap().is_none());
    }

    #[tokio::test]
    async fn lengths_that_cannot_be_are_refused_before_the_body() {
        for (length, text) in [(0, "too short"), (8, "too short"), (9 + 101, "too long"), (u32::MAX, "too long")] {
            let bytes = u32::to_be_bytes(length);
            let error = reader(&bytes, 100).next().await.err().unwrap();
            assert!(error.to_string().contains(text), "{length}: {error}");
        }
    }

    #[tokio::test]
    async fn a_frame_that_is_cut_off_is_an_error() {
        let whole = written(&RpcFrame::new(1, 1, &b"hello"[..])).await;
        for end in 1..whole.len() {
            assert!(reader(&whole[..end], 100).next().await.is_err(), "{end} bytes");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn silence_and_slowness_end_the_connection() {
        let (near, mut far) = tokio::io::duplex(64);
        let mut reader = FrameReader::new(near, 100, MemoryBudget::of_kib(1), Duration::from_secs(60));
        assert!(reader.next().await.err().unwrap().to_string().contains("idle timeout"));
        far.write_all(&[0, 0]).await.unwrap();
        assert!(reader.next().await.err().unwrap().to_string().contains("timeout reading a message"));
    }

    #[tokio::test(start_paused = true)]
    async fn large_frames_share_a_budget() {
        let bytes = written(&RpcFrame::new(1, 1, vec![0; 100_000])).await;
        let budget = MemoryBudget::of_kib(150);
        let mut first = FrameReader::new(&*bytes, 200_000, budget.clone(), FRAME_DEADLINE);
        let mut second = FrameReader::new(&*bytes, 200_000, budget, FRAME_DEADLINE);
        let held = first.next().await.unwrap().unwrap();
        assert!(tokio::time::timeout(Duration::from_secs(1), second.next()).await.is_err());
        drop(held);
        let mut second = FrameReader::new(&*bytes, 200_000, second.budget, FRAME_DEADLINE);
        assert!(second.next().await.unwrap().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_that_does_not_read_is_disconnected() {
        let (near, _far) = tokio::io::duplex(16);
        let (sender, receiver) = mpsc::channel(1);
        sender.send(RpcFrame::new(1, 1, vec![0; 100_000])).await.unwrap();
        let error = write_frames(near, receiver).await.unwrap_err();
        assert!(error.to_string().contains("does not read"), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_frame_that_keeps_arriving_has_no_deadline() {
        let (mut sender, mut inlet) = tokio::io::duplex(4096);
        let (mut outlet, receiver) = tokio::io::duplex(4096);
        tokio::spawn(async move {
            while tokio::io::copy(&mut (&mut inlet).take(4096), &mut outlet).await.unwrap() > 0 {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        });
        let frame = RpcFrame::new(1, 1, vec![7; 500_000]);
        let mut reader = FrameReader::new(receiver, 500_000, MemoryBudget::of_kib(1024), FRAME_DEADLINE);
        let ((), received) = tokio::try_join!(send_frame(&mut sender, &frame), reader.next()).unwrap();
        assert_eq!(received.unwrap().frame, frame);
    }
}
