//! Sends frames to a caller, so that small ones overtake large transfers.
//!
//! A large message is split, if the caller supports that. An outbox and its clones give the connection's writer one part at a
//! time, in turn. So a small frame waits for one part, and a cancelled transfer stops after one.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::task::TaskTracker;
use usher_catalog::proposal::ClusterError;
use usher_net::transport::{frame::RpcFrame, link::into_fragments};

use super::{
    chunked_response,
    message::RpcResponse,
    wire::{self, ANSWER, ANSWER_LIMIT, LONG_LIMIT, failure_frame},
};

/// The largest body of a frame that does not wait for its turn.
const MAX_SMALL_BYTES: usize = 4 * 1024;

#[derive(Clone)]
pub(super) struct FrameOutbox {
    frames: mpsc::Sender<RpcFrame>,
    /// Held until a large frame is written.
    turn: Arc<Semaphore>,
    /// Whether the caller accepts a large response in several frames.
    accepts_chunks: bool,
    partly_sent: TaskTracker,
}

/// A body that passes the turn on when the writer drops it.
struct BodyInTurn {
    body: Bytes,
    _turn: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for BodyInTurn {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

impl FrameOutbox {
    pub(super) fn new(frames: mpsc::Sender<RpcFrame>, accepts_chunks: bool, partly_sent: TaskTracker) -> Self {
        Self { frames, turn: Arc::new(Semaphore::new(1)), accepts_chunks, partly_sent }
    }

    /// Returns the frame with a response or its failure; `None` if it was sent in chunks, or the connection has ended.
    pub(super) async fn send_response(
        &self,
        id: u64,
        answer: Result<RpcResponse, ClusterError>,
        credit: &Semaphore,
    ) -> Option<RpcFrame> {
        let answer = match answer {
            Ok(RpcResponse::Api(response)) if self.accepts_chunks && chunked_response::needs_chunks(&response) => {
                let sending = chunked_response::send(id, response, credit, |frame| self.send_whole(frame));
                return self.partly_sent.track_future(sending).await;
            }
            Ok(RpcResponse::Api(response)) => chunked_response::collect(response).await,
            answer => answer,
        };
        let response = match answer {
            Ok(response) => response,
            Err(refusal) => return Some(failure_frame(id, &refusal)),
        };
        let large = matches!(&response, RpcResponse::View(update) if update.is_large());
        Some(match wire::encode_offloaded(response, large, self.limit()).await {
            Ok(body) => RpcFrame::new(ANSWER, id, body),
            Err(reason) => failure_frame(id, &reason.into()),
        })
    }

    /// The largest response, in bytes.
    pub(super) fn limit(&self) -> usize {
        if self.accepts_chunks { LONG_LIMIT } else { ANSWER_LIMIT }
    }

    /// Sends a frame. `None`: the connection has ended.
    pub(super) async fn send(&self, frame: RpcFrame) -> Option<()> {
        if !self.accepts_chunks {
            return self.send_whole(frame).await;
        }
        for frame in into_fragments(frame) {
            self.send_whole(frame).await?;
        }
        Some(())
    }

    async fn send_whole(&self, mut frame: RpcFrame) -> Option<()> {
        if frame.body.len() > MAX_SMALL_BYTES {
            let turn = self.turn.clone().acquire_owned().await.ok()?;
            frame.body = Bytes::from_owner(BodyInTurn { body: frame.body, _turn: turn });
        }
        self.frames.send(frame).await.ok()
    }

    /// Waits until the writer can take a frame. `None`: the connection has ended.
    pub(super) async fn wait_for_room(&self) -> Option<()> {
        self.frames.reserve().await.ok().map(drop)
    }
}
