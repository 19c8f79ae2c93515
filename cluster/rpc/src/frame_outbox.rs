//! Sends frames to a caller, so that small ones overtake large transfers.
//!
//! ```text
//!   outbox ─► channel ─► writer ─┬─ small frames, at once ──────────────────────────────┬─► socket
//!                                └─ large messages, a part at a time and in turn, by lane ─┘
//! ```
//!
//! So a small frame waits for one part, and a cancelled transfer stops after one. The writer takes the parts by itself: on a
//! busy server, waking the sender for each would take longer than the link.

use std::{collections::VecDeque, io, iter};

use tokio::{
    io::{AsyncWrite, AsyncWriteExt as _, BufWriter},
    sync::{Semaphore, mpsc, oneshot},
};
use tokio_util::task::TaskTracker;
use usher_catalog::proposal::ClusterError;
use usher_net::transport::{
    frame::{RpcFrame, WRITE_BUFFER_BYTES, with_write_deadline, write_frame},
    link::{FRAGMENT, into_fragments},
};

use super::{
    chunked_response,
    message::RpcResponse,
    wire::{self, ANSWER, LONG_LIMIT, failure_frame},
};

/// The largest body of a frame that does not wait for its turn.
const MAX_SMALL_BYTES: usize = 4 * 1024;

/// Large messages of the two lanes share a busy link equally, however many each has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MessageLane {
    /// Responses of the HTTP API.
    Api,
    /// All others, such as the updates that DNS needs.
    Catalog,
}

/// A message on its way to the writer of a connection.
pub(super) enum OutgoingMessage {
    Small(RpcFrame),
    Large(Box<LargeMessage>),
}

pub(super) struct LargeMessage {
    lane: MessageLane,
    parts: Box<dyn Iterator<Item = RpcFrame> + Send>,
    /// Its sender waits for this, so that its next frame cannot overtake it.
    last_part_taken: oneshot::Sender<()>,
}

impl From<RpcFrame> for OutgoingMessage {
    fn from(frame: RpcFrame) -> Self {
        Self::Small(frame)
    }
}

#[derive(Clone)]
pub(super) struct FrameOutbox {
    frames: mpsc::Sender<OutgoingMessage>,
    lane: MessageLane,
    partly_sent: TaskTracker,
}

impl FrameOutbox {
    pub(super) fn new(frames: mpsc::Sender<OutgoingMessage>, partly_sent: TaskTracker) -> Self {
        Self { frames, lane: MessageLane::Catalog, partly_sent }
    }

    pub(super) fn in_lane(&self, lane: MessageLane) -> Self {
        Self { lane, ..self.clone() }
    }

    /// Returns the frame with a response or its failure; `None` if it was sent in chunks, or the connection ends.
    pub(super) async fn send_response(
        &self,
        id: u64,
        answer: Result<RpcResponse, ClusterError>,
        credit: &Semaphore,
    ) -> Option<RpcFrame> {
        let answer = match answer {
            Ok(RpcResponse::Api(response)) if chunked_response::needs_chunks(&response) => {
                let _begun = self.partly_sent.token();
                // The stop may have waited already. The caller repeats its request elsewhere when the connection ends.
                if self.partly_sent.is_closed() {
                    return None;
                }
                return chunked_response::send(id, response, credit, |frame| self.send_in_parts(frame, iter::once))
                    .await;
            }
            answer => answer,
        };
        let response = match answer {
            Ok(response) => response,
            Err(refusal) => return Some(failure_frame(id, &refusal)),
        };
        let large = matches!(&response, RpcResponse::View(update) if update.is_large());
        Some(match wire::encode_offloaded(response, large, LONG_LIMIT).await {
            Ok(body) => RpcFrame::new(ANSWER, id, body),
            Err(reason) => failure_frame(id, &reason.into()),
        })
    }

    /// Sends a frame. `None`: the connection has ended.
    pub(super) async fn send(&self, frame: RpcFrame) -> Option<()> {
        self.send_in_parts(frame, into_fragments).await
    }

    async fn send_in_parts<P>(&self, frame: RpcFrame, split: fn(RpcFrame) -> P) -> Option<()>
    where
        P: Iterator<Item = RpcFrame> + Send + 'static,
    {
        if frame.body.len() <= MAX_SMALL_BYTES {
            return self.frames.send(frame.into()).await.ok();
        }
        self.send_parts(split(frame)).await
    }

    /// Sends a large message. The writer takes each part when the link has room for it.
    pub(super) async fn send_parts(&self, parts: impl Iterator<Item = RpcFrame> + Send + 'static) -> Option<()> {
        let (last_part_taken, taken) = oneshot::channel();
        let message = LargeMessage { lane: self.lane, parts: Box::new(parts), last_part_taken };
        self.frames.send(OutgoingMessage::Large(Box::new(message))).await.ok()?;
        taken.await.ok()
    }

    /// Waits until the writer can take a frame. `None`: the connection has ended.
    pub(super) async fn wait_for_room(&self) -> Option<()> {
        self.frames.reserve().await.ok().map(drop)
    }
}

/// Writes what the outboxes of a connection send, until they are dropped or the caller stops reading.
pub(super) async fn write_outgoing(
    mut output: impl AsyncWrite + Unpin,
    mut outgoing: mpsc::Receiver<OutgoingMessage>,
) -> io::Result<()> {
    let mut large = LargeMessages::default();
    loop {
        let mut next = if large.is_empty() { outgoing.recv().await } else { outgoing.try_recv().ok() };
        if next.is_none() && large.is_empty() {
            return with_write_deadline(output.shutdown()).await;
        }
        let mut output = BufWriter::with_capacity(WRITE_BUFFER_BYTES, &mut output);
        let mut small_bytes = 0;
        while let Some(message) = next {
            match message {
                OutgoingMessage::Small(frame) => {
                    small_bytes += frame.body.len();
                    write_frame(&mut output, &frame).await?;
                }
                OutgoingMessage::Large(message) => large.push(*message),
            }
            // Small frames, too, may never end.
            let is_turn_of_part = small_bytes >= WRITE_BUFFER_BYTES && !large.is_empty();
            next = if is_turn_of_part { None } else { outgoing.try_recv().ok() };
        }
        if let Some(part) = large.take_part() {
            write_frame(&mut output, &part).await?;
        }
        with_write_deadline(output.flush()).await?;
    }
}

/// The large messages that a writer has begun or is to begin.
#[derive(Default)]
struct LargeMessages {
    api: VecDeque<LargeMessage>,
    catalog: VecDeque<LargeMessage>,
    /// The bytes by which the API is ahead, while both lanes have messages.
    lead_of_api: isize,
}

impl LargeMessages {
    fn is_empty(&self) -> bool {
        self.api.is_empty() && self.catalog.is_empty()
    }

    fn push(&mut self, message: LargeMessage) {
        match message.lane {
            MessageLane::Api => self.api.push_back(message),
            MessageLane::Catalog => self.catalog.push_back(message),
        }
    }

    fn take_part(&mut self) -> Option<RpcFrame> {
        let is_contested = !self.api.is_empty() && !self.catalog.is_empty();
        let is_turn_of_api = if is_contested { self.lead_of_api < 0 } else { self.catalog.is_empty() };
        let lane = if is_turn_of_api { &mut self.api } else { &mut self.catalog };
        let mut message = lane.pop_front().filter(|message| !message.last_part_taken.is_closed())?;
        let part = message.parts.next()?;
        let bytes = part.body.len().cast_signed();
        self.lead_of_api =
            if is_contested { self.lead_of_api + if is_turn_of_api { bytes } else { -bytes } } else { 0 };
        if part.kind == FRAGMENT {
            lane.push_back(message);
        } else {
            let _is_cancelled = message.last_part_taken.send(()).is_err();
        }
        Some(part)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::{io::DuplexStream, task::JoinHandle, time::timeout};
    use usher_net::transport::frame::{FrameReader, MemoryBudget};

    use super::*;
    use crate::wire::ANSWER_LIMIT;

    const IDLE: Duration = Duration::from_secs(1);

    /// An outbox, and the caller's end of a link that holds next to nothing.
    fn connection() -> (FrameOutbox, FrameReader<DuplexStream>) {
        let ((frames, outgoing), (output, input)) = (mpsc::channel(64), tokio::io::duplex(1024));
        tokio::spawn(write_outgoing(output, outgoing));
        let reader = FrameReader::new(input, ANSWER_LIMIT, MemoryBudget::of_kib(1024), 2 * IDLE);
        (FrameOutbox::new(frames, TaskTracker::new()), reader)
    }

    #[tokio::test]
    async fn a_stopping_server_begins_no_response_that_it_might_not_finish() {
        let (frames, mut outgoing) = mpsc::channel(64);
        let outbox = FrameOutbox::new(frames, TaskTracker::new());
        outbox.partly_sent.close();
        let response = crate::message::ApiResponse { body: vec![0; 100_000], ..Default::default() };
        let credit = Semaphore::new(1);
        let sent = timeout(IDLE, outbox.send_response(1, Ok(RpcResponse::Api(response)), &credit)).await;
        assert!(sent.is_ok_and(|frame| frame.is_none()) && outgoing.try_recv().is_err());
    }

    fn begin(outbox: &FrameOutbox, id: u64, kib: usize) -> JoinHandle<Option<()>> {
        let outbox = outbox.clone();
        tokio::spawn(async move { outbox.send(RpcFrame::new(ANSWER, id, vec![0; kib * 1024])).await })
    }

    /// The ids of the next frames, as far as they come.
    async fn ids(reader: &mut FrameReader<DuplexStream>, count: usize) -> Vec<u64> {
        let mut ids = Vec::new();
        while ids.len() < count
            && let Ok(frame) = timeout(IDLE, reader.next()).await
        {
            ids.push(frame.unwrap().unwrap().frame.id);
        }
        ids
    }

    #[tokio::test(start_paused = true)]
    async fn a_small_frame_overtakes_a_transfer_and_a_cancelled_one_stops() {
        let (outbox, mut reader) = connection();
        let large = begin(&outbox, 1, 1000);
        assert_eq!(ids(&mut reader, 3).await, [1; 3]);
        begin(&outbox, 2, 1).await.unwrap();
        assert!(ids(&mut reader, 2).await.contains(&2));
        large.abort();
        assert!(large.await.is_err());
        assert!(ids(&mut reader, 60).await.len() <= 1);
    }

    #[tokio::test(start_paused = true)]
    async fn many_responses_of_the_api_leave_half_of_the_link_to_an_update() {
        let (outbox, mut reader) = connection();
        for id in 1..=30 {
            let (outbox, chunk) =
                (outbox.in_lane(MessageLane::Api), RpcFrame::new(wire::CHUNK, id, vec![0; 64 * 1024]));
            tokio::spawn(async move { outbox.send_in_parts(chunk, iter::once).await });
        }
        drop(begin(&outbox, 0, 250));
        assert_eq!(ids(&mut reader, 21).await.iter().filter(|id| **id == 0).count(), 16);
    }

    #[tokio::test(start_paused = true)]
    async fn endless_small_frames_leave_a_share_to_an_update() {
        let (outbox, mut reader) = connection();
        drop(begin(&outbox, 0, 40));
        tokio::spawn(async move { while outbox.send(RpcFrame::new(ANSWER, 1, vec![0; 3000])).await.is_some() {} });
        assert_eq!(ids(&mut reader, 30).await.iter().filter(|id| **id == 0).count(), 3);
    }
}
