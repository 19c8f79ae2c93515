//! Large responses of the HTTP API, sent in chunks so that neither agent has to hold them whole. Both sides.
//!
//! ```text
//!   server:  ANSWER (head, "follows") │ CHUNK … │ END          or FAILURE, at any time
//!   caller:  CREDIT for the window once its reader begins, and for each frame it has taken
//! ```

use std::{io, net::SocketAddr};

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use usher_catalog::proposal::ClusterError;
use usher_net::transport::{frame::RpcFrame, link::ReplyStream};
use usher_platform::tasks;

use super::{
    message::{ApiResponse, RpcResponse},
    wire::{self, ANSWER, ANSWER_LIMIT, CHUNK, CREDIT, END, FAILURE},
};

/// Frames of a response, the head included, that may be in flight to one caller. The caller buffers that many.
pub(super) const CHUNK_WINDOW: usize = 16;
/// The largest chunk, in bytes. A response up to this size is not split.
const MAX_CHUNK_BYTES: usize = 64 * 1024;
/// Chunks that wait for the reader of the response.
const WAITING: usize = 2;

/// A body: the bytes at hand, and the channel that brings the rest.
struct ChunkedBody {
    buffered: Bytes,
    incoming: Option<mpsc::Receiver<io::Result<Bytes>>>,
}

impl ChunkedBody {
    async fn next(&mut self) -> Option<io::Result<Bytes>> {
        while self.buffered.is_empty() {
            match self.incoming.as_mut()?.recv().await? {
                Ok(bytes) => self.buffered = bytes,
                Err(error) => return Some(Err(error)),
            }
        }
        Some(Ok(self.buffered.split_to(self.buffered.len().min(MAX_CHUNK_BYTES))))
    }
}

/// Whether a response is sent in chunks.
pub(super) fn needs_chunks(response: &ApiResponse) -> bool {
    response.rest.is_some() || response.body.len() > MAX_CHUNK_BYTES
}

/// Sends a response as fast as the caller takes it, and returns once the caller has taken all of it. Returns the frame that
/// reports a failure, which the caller of this function sends.
pub(super) async fn send<F: Future<Output = Option<()>>>(
    id: u64,
    mut response: ApiResponse,
    credit: &Semaphore,
    send_frame: impl Fn(RpcFrame) -> F,
) -> Option<RpcFrame> {
    let mut rest =
        ChunkedBody { buffered: Bytes::from(std::mem::take(&mut response.body)), incoming: response.rest.take() };
    response.follows = true;
    response.awaits_credit = credit.available_permits() < CHUNK_WINDOW;
    let head = match wire::encode(&RpcResponse::Api(response), ANSWER_LIMIT) {
        Ok(head) => RpcFrame::new(ANSWER, id, head),
        Err(reason) => return Some(wire::failure_frame(id, &reason.into())),
    };
    credit.acquire().await.ok()?.forget();
    send_frame(head).await?;
    while let Some(chunk) = rest.next().await {
        match chunk {
            Ok(chunk) => {
                credit.acquire().await.ok()?.forget();
                send_frame(RpcFrame::new(CHUNK, id, chunk)).await?;
            }
            Err(error) => return Some(wire::failure_frame(id, &ClusterError::Refused(error.to_string()))),
        }
    }
    send_frame(RpcFrame::empty(END, id)).await?;
    let _all_taken = credit.acquire_many(CHUNK_WINDOW as u32).await;
    None
}

/// Decodes the first frame of a response. Chunks that follow are forwarded as they are read; `permit` is held until the
/// last one.
pub(super) async fn receive(
    server: SocketAddr,
    first: RpcFrame,
    replies: ReplyStream,
    permit: OwnedSemaphorePermit,
) -> Result<RpcResponse, ClusterError> {
    match wire::decode_reply(server, first).await {
        Ok(RpcResponse::Api(mut response)) if response.follows => {
            let (sender, chunks) = mpsc::channel(WAITING);
            response.rest = Some(chunks);
            tasks::spawn(forward_chunks(replies, sender, response.awaits_credit, permit));
            Ok(RpcResponse::Api(response))
        }
        other => {
            replies.finish();
            other
        }
    }
}

async fn forward_chunks(
    mut replies: ReplyStream,
    to: mpsc::Sender<io::Result<Bytes>>,
    awaits_credit: bool,
    _permit: OwnedSemaphorePermit,
) {
    if awaits_credit {
        // The reader has begun when it has taken an empty chunk. Until then the response takes no memory here.
        if to.send(Ok(Bytes::new())).await.is_err() || to.reserve_many(WAITING).await.is_err() {
            return;
        }
        replies.send(CREDIT, (CHUNK_WINDOW as u32 - 1).to_be_bytes().to_vec());
    }
    loop {
        // Credit for the previous frame.
        replies.send(CREDIT, 1_u32.to_be_bytes().to_vec());
        let next = tokio::select! {
            () = to.closed() => return,
            next = replies.next() => next,
        };
        let chunk = match next {
            Ok(frame) if frame.kind == CHUNK => Ok(frame.body),
            Ok(frame) if frame.kind == END => return replies.finish(),
            Ok(frame) if frame.kind == FAILURE => {
                let reason =
                    wire::decode_error(&frame.body).map_or_else(|reason| reason.to_string(), |it| it.to_string());
                Err(io::Error::other(reason))
            }
            Ok(frame) => Err(io::Error::other(format!("a message of kind {} within a response", frame.kind))),
            Err(error) => Err(io::Error::other(error.reason)),
        };
        let is_end = chunk.is_err();
        if to.send(chunk).await.is_err() || is_end {
            return;
        }
    }
}
