//! Server side of Raft's RPCs: decodes the frames of `wire`, passes them to openraft and returns its responses.
//!
//! Requests of one connection are passed on in the order they came, and each response is sent when it is ready. At the
//! limit of requests in flight reading pauses. A request that cannot be decoded gets an error and the connection stays
//! open, so that a leader of a newer version learns the reason.

use std::{cmp::Ordering, future::ready, io};

use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use openraft::{RaftLogReader, raft::AppendEntriesRequest};
use tokio::{
    io::{AsyncRead, BufReader},
    sync::mpsc,
    task::JoinSet,
    time::Instant,
};
use usher_net::transport::{
    AgentStream,
    frame::{FRAME_DEADLINE, FrameReader, MemoryBudget, RpcFrame, write_frames},
    link::{CANCEL, PING, PONG, acknowledge_progress},
};

use super::{
    Consensus,
    codec::CodecError,
    log_store::LogStore,
    server_lookup::NotHolder,
    types::{LogId, TypeConfig, term_of},
    wire,
};

/// Requests in flight on one connection.
const UNDER_WAY: usize = 64;
/// Responses that wait to be written.
const OUTBOX: usize = 64;

/// Reason why a request gets an error in place of a response.
#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error(transparent)]
    NotHolder(#[from] NotHolder),
    #[error("{0}")]
    Raft(String),
}

type PendingAnswer = BoxFuture<'static, Result<Bytes, RequestError>>;

impl Consensus {
    /// Serves the connection of another server after its handshake, until it ends.
    pub fn serve_peer(&self, stream: AgentStream, sender: u64) -> BoxFuture<'_, io::Result<()>> {
        self.serve_in_group(
            stream,
            move |consensus, stream| async move { consensus.serve_requests(stream, sender).await },
        )
    }

    /// Receives a snapshot from the leader.
    pub fn receive_snapshot(&self, stream: AgentStream) -> BoxFuture<'_, io::Result<()>> {
        self.serve_in_group(stream, |consensus, stream| async move {
            consensus.receiver.receive(stream, &consensus.raft, consensus.arrival_recorder()).await
        })
    }

    /// Moves a connection to Raft's threads, and serves it there.
    fn serve_in_group<F: Future<Output = io::Result<()>> + Send>(
        &self,
        mut stream: AgentStream,
        serve: impl FnOnce(Self, AgentStream) -> F + Send + 'static,
    ) -> BoxFuture<'_, io::Result<()>> {
        let consensus = self.clone();
        let serving = async move {
            stream.move_to_current_runtime()?;
            serve(consensus, stream).await
        };
        self.threads.run(serving).boxed()
    }

    async fn serve_requests(&self, stream: AgentStream, sender: u64) -> io::Result<()> {
        let (input, output) = tokio::io::split(stream);
        let input = BufReader::with_capacity(64 * 1024, input);
        let (outbox, answers) = mpsc::channel(OUTBOX);
        let mut acknowledge = acknowledge_progress(outbox.clone());
        let record_arrival = self.arrival_recorder();
        let frames = FrameReader::new(input, wire::MESSAGE_LIMIT, self.inbound.clone(), FRAME_DEADLINE);
        let frames = frames.with_progress(move || {
            acknowledge();
            record_arrival();
        });
        tokio::select! {
            ended = self.read_peer(sender, frames, outbox) => ended,
            ended = write_frames(output, answers) => ended,
        }
    }

    /// Counts a part of a large message as progress. A disk that cannot store it only has it sent again and again.
    fn arrival_recorder(&self) -> impl Fn() + Send + Sync + 'static {
        let consensus = self.clone();
        move || {
            if !consensus.is_disk_stalled() && !consensus.is_disk_full() {
                consensus.progress.lock().record_arrival(Instant::now());
            }
        }
    }

    /// Begins to handle a request. Fails for a kind that this version does not know.
    fn handle(&self, sender: u64, kind: u8, body: Bytes) -> io::Result<PendingAnswer> {
        let begun = match kind {
            wire::APPEND => self.handle_append(sender, &body),
            wire::VOTE | wire::PRE_VOTE => self.handle_vote(kind, &body),
            wire::TRANSFER => self.handle_transfer(&body),
            wire::INTRODUCE => {
                let consensus = self.clone();
                Ok(async move { Ok(consensus.answer_introduction(sender, &body).await?) }.boxed())
            }
            wire::DUPLICATE_ID => {
                let consensus = self.clone();
                let stopped = async move { consensus.stop_as_copy(&String::from_utf8_lossy(&body)).await };
                // In a task of its own: if the connection closes, the server must not run on with a stored refusal.
                usher_platform::tasks::spawn(stopped);
                Ok(ready(Ok(Bytes::new())).boxed())
            }
            kind => {
                let reason = format!("a message of kind {kind} is not known");
                return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
            }
        };
        Ok(begun.unwrap_or_else(|error| ready(Err(error)).boxed()))
    }

    fn handle_vote(&self, kind: u8, body: &[u8]) -> Result<PendingAnswer, RequestError> {
        let is_pre_vote = kind == wire::PRE_VOTE;
        let own_vote = if is_pre_vote { None } else { self.log.cache().lock().vote };
        let (request, to) = wire::decode_vote(body, own_vote)?;
        match to {
            Some(_) => self.addresses.check_recipient(to)?,
            None => self.addresses.check_own_holder()?,
        }
        let raft = self.raft.clone();
        let keeps_leader = is_pre_vote && self.log.shared().election_pace.tolerates_silence();
        let answer = async move {
            let answer = if is_pre_vote { raft.pre_vote(request).await } else { raft.vote(request).await };
            let mut answer = answer.map_err(refusal)?;
            answer.vote_granted &= !keeps_leader;
            Ok(wire::encode_vote_answer(&answer)?)
        };
        Ok(answer.boxed())
    }

    fn handle_append(&self, sender: u64, body: &[u8]) -> Result<PendingAnswer, RequestError> {
        let (mut request, to) = wire::decode_append(body)?;
        self.addresses.check_recipient(to)?;
        let raft = self.raft.clone();
        let contact = self.leader_contact.clone();
        let log = self.log.clone();
        let failure = self.failure.clone();
        if let Some(commit) = request.leader_commit {
            self.progress.lock().record_commit(sender, commit.index, Instant::now());
        }
        let answer = async move {
            if let Some(reason) = committed_conflict(log, &request).await {
                failure.report(&reason);
                return Err(RequestError::Raft(reason));
            }
            drop_foreign_commit(&mut request);
            let span = wire::AppendSpan::of(&request);
            let answer = span.answer(raft.append_entries(request).await.map_err(refusal)?);
            if !matches!(answer, wire::AppendAnswer::HigherVote(_)) {
                contact.renew();
            }
            Ok(wire::encode_append_answer(&answer)?)
        };
        Ok(answer.boxed())
    }

    fn handle_transfer(&self, body: &[u8]) -> Result<PendingAnswer, RequestError> {
        let request = wire::decode_transfer(body)?;
        self.log.shared().election_pace.record_resignation(request.from_leader().leader_id.term);
        let raft = self.raft.clone();
        let answer = async move {
            let answer = raft.handle_transfer_leader(request).await.map_err(refusal)?;
            Ok(wire::encode_transfer_answer(&answer)?)
        };
        Ok(answer.boxed())
    }

    async fn read_peer<R: AsyncRead + Unpin>(
        &self,
        sender: u64,
        mut frames: FrameReader<R>,
        outbox: mpsc::Sender<RpcFrame>,
    ) -> io::Result<()> {
        let mut in_flight: JoinSet<()> = JoinSet::new();
        while let Some(incoming) = frames.next().await? {
            while in_flight.try_join_next().is_some() {}
            if in_flight.len() >= UNDER_WAY {
                in_flight.join_next().await;
            }
            let RpcFrame { kind, id, body } = incoming.frame;
            let mut answer = match kind {
                PING => {
                    self.progress.lock().record_ping(sender, Instant::now());
                    outbox.send(RpcFrame::empty(PONG, 0)).await.map_err(|_| io::ErrorKind::BrokenPipe)?;
                    continue;
                }
                // Raft requests cannot be cancelled.
                CANCEL => continue,
                kind => self.handle(sender, kind, body)?,
            };
            // The first poll queues the request in openraft. That keeps the order, whichever task polls next.
            let early = (&mut answer).now_or_never();
            let outbox = outbox.clone();
            in_flight.spawn(
                async move {
                    let answer = match early {
                        Some(answer) => answer,
                        None => answer.await,
                    };
                    drop(incoming._taken);
                    let _ = outbox.send(to_frame(sender, id, answer)).await;
                }
                .boxed(),
            );
        }
        Ok(())
    }
}

fn to_frame(sender: u64, id: u64, answer: Result<Bytes, RequestError>) -> RpcFrame {
    match answer {
        Ok(body) => RpcFrame::new(wire::ANSWER, id, body),
        Err(error) => {
            // A server with a new name refuses every heartbeat until it is accepted, and has said so at its start.
            if !matches!(error, RequestError::NotHolder(_)) {
                tracing::warn!(target: "agent.server.raft", "a message of server {sender} is refused: {error}");
            }
            RpcFrame::new(wire::FAILED, id, error.to_string())
        }
    }
}

fn refusal(error: impl ToString) -> RequestError {
    RequestError::Raft(error.to_string())
}

/// Keeps the commit of a request only if the request's leader has written that entry. openraft's replication may read the
/// commit after its server has begun to follow a later leader, and a follower that is still in the former term would apply
/// entries that were superseded. No commit is lost: a leader commits an entry of its own term at once.
fn drop_foreign_commit(request: &mut AppendEntriesRequest<TypeConfig>) {
    request.leader_commit.take_if(|commit| term_of(commit) != request.vote.leader_id.term);
}

/// Reason this server cannot follow a leader: its committed entries are not in the leader's log. openraft takes that
/// for impossible, and would leave the two logs different for ever.
async fn committed_conflict(mut log: LogStore, request: &AppendEntriesRequest<TypeConfig>) -> Option<String> {
    let committed = log.cache().committed()?;
    // The vote is read after the committed entry, so a leader of this term or a later one has that entry.
    let vote = log.read_vote().await.ok()??;
    if request.vote.leader_id.term < vote.leader_id.term {
        return None;
    }
    let at = request.entries.iter().map(|entry| &entry.log_id).find(|id| id.index >= committed.index);
    let ends = [request.prev_log_id.as_ref(), request.leader_commit.as_ref(), at];
    let last = request.entries.last().map(|entry| &entry.log_id);
    let other = ends.into_iter().chain([last]).flatten().find(|id| conflicts_with(id, &committed))?;
    Some(format!(
        "entry {} of term {} is committed here, but not on the other servers (their leader has entry {} of term {}): \
         this server was part of another cluster in the meantime, or was missing when this one was recovered. To add \
         it as a new server, remove raft/ from its data directory",
        committed.index,
        term_of(&committed),
        other.index,
        term_of(other)
    ))
}

/// Whether an entry of the leader's log contradicts the committed entry: by index and term the two cannot be in one
/// log.
fn conflicts_with(entry: &LogId, committed: &LogId) -> bool {
    let entry = (entry.index, term_of(entry));
    let committed = (committed.index, term_of(committed));
    match entry.0.cmp(&committed.0) {
        Ordering::Less => entry.1 > committed.1,
        Ordering::Equal => entry.1 != committed.1,
        Ordering::Greater => entry.1 < committed.1,
    }
}

/// Creates the memory budget for large requests.
pub(super) fn budget() -> MemoryBudget {
    MemoryBudget::of_kib(128 * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Vote, log_id};

    #[test]
    fn only_the_commit_of_the_sending_leader_counts() {
        for (term, is_kept) in [(4, false), (5, true), (6, false)] {
            let (vote, leader_commit) = (Vote::new_committed(5, 1), Some(log_id(term, 100)));
            let mut request = AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit };
            drop_foreign_commit(&mut request);
            assert_eq!(request.leader_commit.is_some(), is_kept, "term {term}");
        }
    }

    #[test]
    fn a_log_has_one_entry_in_each_place_and_terms_that_grow() {
        let committed = log_id(5, 100);
        for (term, index, expected) in [
            (5, 100, false),
            (4, 100, true),
            (6, 100, true),
            (5, 99, false),
            (2, 50, false),
            (6, 99, true),
            (5, 101, false),
            (6, 101, false),
            (4, 101, true),
        ] {
            assert_eq!(conflicts_with(&log_id(term, index), &committed), expected, "term {term}, entry {index}");
        }
    }
}
