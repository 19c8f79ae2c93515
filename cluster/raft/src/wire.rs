//! Encoding of Raft's RPCs between servers: records of `codec`, so that openraft's own encoding never leaves the
//! process.
//!
//! ```text
//!   append:       length (4, big endian) │ head │ for each entry: length (4) │ the record as in the log
//!   all others:   one record
//! ```
//!
//! Pure.

use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};

use super::{
    codec::{self, CodecError, RecordKind, SnapshotHeader, StoredLogId, StoredVote},
    types::{LogId, Recipient, TypeConfig, Vote},
};

/// Frame kind: AppendEntries, with entries or as a heartbeat.
pub(super) const APPEND: u8 = 16;
/// Frame kind: RequestVote.
pub(super) const VOTE: u8 = 17;
/// Frame kind: pre-vote, which asks for a vote without raising the term.
pub(super) const PRE_VOTE: u8 = 18;
/// Frame kind: transfer of leadership.
pub(super) const TRANSFER: u8 = 19;
/// Frame kind: offer of a snapshot.
pub(super) const OFFER: u8 = 20;
/// Frame kind: chunk of the snapshot.
pub(super) const SNAPSHOT_CHUNK: u8 = 21;
/// Frame kind: end of the snapshot, with its CRC-32 (4, big endian).
pub(super) const END: u8 = 22;
/// Frame kind: another server has the receiver's Raft id. The body is that server's name and address (text).
pub(super) const DUPLICATE_ID: u8 = 23;
/// Frame kind: a server says who it is, and asks who responds.
pub(super) const INTRODUCE: u8 = 24;
/// Frame kind: response to any request.
pub(super) const ANSWER: u8 = 32;
/// Frame kind: error in place of a response (text).
pub(super) const FAILED: u8 = 33;

/// The largest request between servers, in bytes: a batch of entries, or one entry as large as a client's request may
/// be.
pub(super) const MESSAGE_LIMIT: usize = 16 * 1024 * 1024;
/// The largest response, in bytes.
pub(super) const ANSWER_LIMIT: usize = 64 * 1024;
/// Approximate bytes of entries in one request; one entry always fits.
pub(super) const BATCH_BYTES: usize = 1024 * 1024;

/// A request with the holder that it is for.
pub(super) type Addressed<T> = (T, Option<Recipient>);

#[derive(Serialize, Deserialize)]
struct AppendHead {
    vote: StoredVote,
    prev: Option<StoredLogId>,
    commit: Option<StoredLogId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    to: Option<Recipient>,
}

/// Encodes an AppendEntries request.
pub(super) fn encode_append(
    request: &AppendEntriesRequest<TypeConfig>,
    to: Option<Recipient>,
) -> Result<Bytes, CodecError> {
    let head = AppendHead {
        vote: StoredVote::from(&request.vote),
        prev: request.prev_log_id.map(StoredLogId::from),
        commit: request.leader_commit.map(StoredLogId::from),
        to,
    };
    let mut bytes = Vec::with_capacity(128);
    push(&mut bytes, &codec::encode(RecordKind::Append, &head)?)?;
    for entry in &request.entries {
        push(&mut bytes, &codec::encode_entry(entry)?)?;
    }
    Ok(bytes.into())
}

/// Decodes an AppendEntries request. Its entries must have consecutive indexes.
pub(super) fn decode_append(bytes: &[u8]) -> Result<Addressed<AppendEntriesRequest<TypeConfig>>, CodecError> {
    let (head, mut rest) = split(bytes)?;
    let head: AppendHead = codec::decode(RecordKind::Append, head)?;
    let mut next = head.prev.map_or(0, |prev| prev.index.saturating_add(1));
    let mut entries = Vec::new();
    while !rest.is_empty() {
        let (record, tail) = split(rest)?;
        entries.push(codec::decode_entry(next, record)?);
        next = next.saturating_add(1);
        rest = tail;
    }
    let request = AppendEntriesRequest {
        vote: head.vote.into(),
        prev_log_id: head.prev.map(LogId::from),
        entries,
        leader_commit: head.commit.map(LogId::from),
    };
    Ok((request, head.to))
}

fn push(bytes: &mut Vec<u8>, record: &[u8]) -> Result<(), CodecError> {
    let length = u32::try_from(record.len()).map_err(|error| CodecError::Encode(error.to_string()))?;
    bytes.extend_from_slice(&length.to_be_bytes());
    bytes.extend_from_slice(record);
    Ok(())
}

fn split(bytes: &[u8]) -> Result<(&[u8], &[u8]), CodecError> {
    let (length, rest) = bytes.split_first_chunk::<4>().ok_or(CodecError::Short(bytes.len()))?;
    rest.split_at_checked(u32::from_be_bytes(*length) as usize).ok_or(CodecError::Short(rest.len()))
}

/// A follower's response to AppendEntries. It refers to the [`AppendSpan`] of the request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum AppendAnswer {
    Success,
    /// The follower has accepted the entries up to this one.
    Partial(Option<StoredLogId>),
    Conflict,
    HigherVote(StoredVote),
}

/// The part of the log that an AppendEntries request covers.
#[derive(Clone, Copy, Debug)]
pub(super) struct AppendSpan {
    prev: Option<LogId>,
    /// The last entry, or `prev` in a heartbeat.
    pub(super) last: Option<LogId>,
}

impl AppendSpan {
    pub(super) fn of(request: &AppendEntriesRequest<TypeConfig>) -> Self {
        let prev = request.prev_log_id;
        Self { prev, last: request.entries.last().map(|entry| entry.log_id).or(prev) }
    }

    /// The response that carries a follower's result. It has no conflict hint, so the leader bisects the log.
    pub(super) fn answer(self, result: AppendResult<TypeConfig>) -> AppendAnswer {
        match result {
            Ok(accepted) if accepted == self.last => AppendAnswer::Success,
            Ok(accepted) => AppendAnswer::Partial(accepted.map(StoredLogId::from)),
            Err(AppendError::Conflict { .. }) => AppendAnswer::Conflict,
            Err(AppendError::HigherVote(vote)) => AppendAnswer::HigherVote(StoredVote::from(&vote)),
        }
    }

    /// The result that a response carries. `None` if it is invalid: a conflict needs a previous entry.
    pub(super) fn result(self, answer: AppendAnswer) -> Option<AppendResult<TypeConfig>> {
        Some(match answer {
            AppendAnswer::Success => Ok(self.last),
            AppendAnswer::Partial(accepted) => Ok(accepted.map(LogId::from)),
            AppendAnswer::Conflict => Err(AppendError::Conflict { log_id: self.prev?, hint: None }),
            AppendAnswer::HigherVote(vote) => Err(AppendError::HigherVote(vote.into())),
        })
    }
}

pub(super) fn encode_append_answer(answer: &AppendAnswer) -> Result<Bytes, CodecError> {
    Ok(codec::encode(RecordKind::AppendAnswer, answer)?.into())
}

pub(super) fn decode_append_answer(bytes: &[u8]) -> Result<AppendAnswer, CodecError> {
    codec::decode(RecordKind::AppendAnswer, bytes)
}

#[derive(Serialize, Deserialize)]
struct VoteRequestBody {
    vote: StoredVote,
    last: Option<StoredLogId>,
    transfer: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    to: Option<Recipient>,
}

/// Encodes a candidate's RequestVote.
pub(super) fn encode_vote(request: &VoteRequest<TypeConfig>, to: Option<Recipient>) -> Result<Bytes, CodecError> {
    let body = VoteRequestBody {
        vote: StoredVote::from(&request.vote),
        last: request.last_log_id.map(StoredLogId::from),
        transfer: request.leadership_transfer_from.is_some(),
        to,
    };
    Ok(codec::encode(RecordKind::VoteRequest, &body)?.into())
}

/// Decodes a candidate's RequestVote. `own_vote` is the receiver's.
///
/// The message says only whether a leader has asked for the election. That was the leader of the term before, so the
/// request overrides the lease of the receiver's leader only if it is that one.
pub(super) fn decode_vote(
    bytes: &[u8],
    own_vote: Option<Vote>,
) -> Result<Addressed<VoteRequest<TypeConfig>>, CodecError> {
    let VoteRequestBody { vote, last, transfer, to } = codec::decode(RecordKind::VoteRequest, bytes)?;
    let vote = Vote::from(vote);
    let is_of_term_before = |own: &Vote| own.leader_id.term.checked_add(1) == Some(vote.leader_id.term);
    let leadership_transfer_from = own_vote.filter(|own| transfer && own.committed && is_of_term_before(own));
    Ok((VoteRequest { vote, last_log_id: last.map(LogId::from), leadership_transfer_from }, to))
}

#[derive(Serialize, Deserialize)]
struct VoteAnswer {
    vote: StoredVote,
    granted: bool,
    last: Option<StoredLogId>,
}

/// Encodes a response to RequestVote.
pub(super) fn encode_vote_answer(answer: &VoteResponse<TypeConfig>) -> Result<Bytes, CodecError> {
    let answer = VoteAnswer {
        vote: StoredVote::from(&answer.vote),
        granted: answer.vote_granted,
        last: answer.last_log_id.map(StoredLogId::from),
    };
    Ok(codec::encode(RecordKind::VoteAnswer, &answer)?.into())
}

/// Decodes a response to RequestVote.
pub(super) fn decode_vote_answer(bytes: &[u8]) -> Result<VoteResponse<TypeConfig>, CodecError> {
    let VoteAnswer { vote, granted, last } = codec::decode(RecordKind::VoteAnswer, bytes)?;
    Ok(VoteResponse { vote: vote.into(), vote_granted: granted, last_log_id: last.map(LogId::from) })
}

#[derive(Serialize, Deserialize)]
struct LeadershipTransfer {
    from: StoredVote,
    to: u64,
    last: Option<StoredLogId>,
}

/// Encodes a leader's request to take over leadership.
pub(super) fn encode_transfer(request: &TransferLeaderRequest<TypeConfig>) -> Result<Bytes, CodecError> {
    let transfer = LeadershipTransfer {
        from: StoredVote::from(request.from_leader()),
        to: *request.to_node_id(),
        last: request.last_log_id().map(|last| StoredLogId::from(*last)),
    };
    Ok(codec::encode(RecordKind::LeadershipTransfer, &transfer)?.into())
}

/// Decodes a leader's request to take over leadership.
pub(super) fn decode_transfer(bytes: &[u8]) -> Result<TransferLeaderRequest<TypeConfig>, CodecError> {
    let LeadershipTransfer { from, to, last } = codec::decode(RecordKind::LeadershipTransfer, bytes)?;
    Ok(TransferLeaderRequest::new(from.into(), to, last.map(LogId::from)))
}

#[derive(Serialize, Deserialize)]
enum LeadershipTransferAnswer {
    Accepted,
    VoteChanged { expected: StoredVote, actual: StoredVote },
    LogNotFlushed { expected: Option<StoredLogId>, actual: Option<StoredLogId> },
}

/// Encodes the response to a transfer of leadership.
pub(super) fn encode_transfer_answer(answer: &TransferLeaderResponse<TypeConfig>) -> Result<Bytes, CodecError> {
    let answer = match answer {
        Ok(()) => LeadershipTransferAnswer::Accepted,
        Err(TransferLeaderError::VoteChanged { expected, actual }) => {
            LeadershipTransferAnswer::VoteChanged { expected: expected.into(), actual: actual.into() }
        }
        Err(TransferLeaderError::LogNotFlushed { expected, actual }) => LeadershipTransferAnswer::LogNotFlushed {
            expected: expected.map(StoredLogId::from),
            actual: actual.map(StoredLogId::from),
        },
    };
    Ok(codec::encode(RecordKind::LeadershipTransferAnswer, &answer)?.into())
}

/// Decodes the response to a transfer of leadership.
pub(super) fn decode_transfer_answer(bytes: &[u8]) -> Result<TransferLeaderResponse<TypeConfig>, CodecError> {
    Ok(match codec::decode(RecordKind::LeadershipTransferAnswer, bytes)? {
        LeadershipTransferAnswer::Accepted => Ok(()),
        LeadershipTransferAnswer::VoteChanged { expected, actual } => {
            Err(TransferLeaderError::VoteChanged { expected: expected.into(), actual: actual.into() })
        }
        LeadershipTransferAnswer::LogNotFlushed { expected, actual } => Err(TransferLeaderError::LogNotFlushed {
            expected: expected.map(LogId::from),
            actual: actual.map(LogId::from),
        }),
    })
}

/// Offer of a snapshot, sent before its chunks.
#[derive(Serialize, Deserialize)]
pub(super) struct SnapshotOffer {
    pub(super) vote: StoredVote,
    /// Last entry and configuration that the snapshot covers.
    pub(super) header: SnapshotHeader,
    /// Length in bytes.
    pub(super) length: u64,
    #[serde(default)]
    pub(super) to: Option<Recipient>,
}

/// Response to an offer, and to the whole snapshot once it is installed.
#[derive(Serialize, Deserialize)]
pub(super) struct SnapshotOfferAnswer {
    pub(super) vote: StoredVote,
    /// Whether the leader should send the snapshot, or whether it was installed.
    pub(super) accepted: bool,
}

#[cfg(test)]
mod tests {
    //! Encoding of Raft messages: they decode to what was sent, or fail.

    use openraft::EntryPayload;

    use super::*;
    use crate::types::{LogEntry, log_id};

    fn append(entries: u64) -> AppendEntriesRequest<TypeConfig> {
        let blank = |index| LogEntry { log_id: log_id(3, index), payload: EntryPayload::Blank };
        AppendEntriesRequest {
            vote: Vote::new_committed(3, 9),
            prev_log_id: Some(log_id(2, 7)),
            entries: (8..8 + entries).map(blank).collect(),
            leader_commit: Some(log_id(2, 6)),
        }
    }

    #[test]
    fn entries_arrive_whole_and_in_order() {
        for count in [0, 1, 20] {
            let sent = append(count);
            let (read, to) = decode_append(&encode_append(&sent, Some(7)).unwrap()).unwrap();
            assert_eq!(to, Some(7));
            assert_eq!(
                (read.vote, read.prev_log_id, read.leader_commit),
                (sent.vote, sent.prev_log_id, sent.leader_commit)
            );
            assert_eq!(read.entries, sent.entries);
        }
    }

    #[test]
    fn damaged_entries_are_refused() {
        let bytes = encode_append(&append(2), Some(7)).unwrap();
        for position in 0..bytes.len() {
            let mut damaged = bytes.to_vec();
            damaged[position] ^= 0x10;
            assert!(decode_append(&damaged).is_err(), "byte {position}");
        }
        // A cut between two entries leaves a valid shorter message; any other cut leaves none.
        let whole =
            [encode_append(&append(0), Some(7)).unwrap().len(), encode_append(&append(1), Some(7)).unwrap().len()];
        for end in 0..bytes.len() {
            assert_eq!(decode_append(&bytes[..end]).is_ok(), whole.contains(&end), "{end} bytes");
        }
        let mut gap = append(2);
        gap.entries.remove(0);
        assert!(decode_append(&encode_append(&gap, None).unwrap()).is_err(), "entries must follow each other");
    }

    #[test]
    fn votes_and_answers_arrive_as_they_were_sent() {
        for transfer in [true, false] {
            let leader = Some(Vote::new_committed(3, 9));
            let leadership_transfer_from = leader.filter(|_| transfer);
            let sent = VoteRequest { vote: Vote::new(4, 2), last_log_id: Some(log_id(3, 5)), leadership_transfer_from };
            let bytes = encode_vote(&sent, Some(7)).unwrap();
            assert_eq!(decode_vote(&bytes, leader).unwrap(), (sent.clone(), Some(7)));
            let (at_later_leader, _) = decode_vote(&bytes, Some(Vote::new_committed(4, 7))).unwrap();
            assert_eq!(at_later_leader.leadership_transfer_from, None);
            let answer = VoteResponse { vote: sent.vote, vote_granted: transfer, last_log_id: None };
            assert_eq!(decode_vote_answer(&encode_vote_answer(&answer).unwrap()).unwrap(), answer);
        }
        let span = AppendSpan::of(&append(2));
        for sent in [
            Ok(Some(log_id(3, 9))),
            Ok(Some(log_id(3, 8))),
            Err(AppendError::Conflict { log_id: log_id(2, 7), hint: None }),
            Err(AppendError::HigherVote(Vote::new_committed(8, 1))),
        ] {
            let answer = decode_append_answer(&encode_append_answer(&span.answer(sent.clone())).unwrap()).unwrap();
            assert_eq!(span.result(answer), Some(sent));
        }
        let sent = TransferLeaderRequest::new(Vote::new_committed(4, 2), 7, Some(log_id(3, 5)));
        assert_eq!(decode_transfer(&encode_transfer(&sent).unwrap()).unwrap(), sent);
        for sent in [
            Ok(()),
            Err(TransferLeaderError::VoteChanged { expected: Vote::new(1, 2), actual: Vote::new_committed(3, 4) }),
            Err(TransferLeaderError::LogNotFlushed { expected: Some(log_id(1, 1)), actual: None }),
        ] {
            assert_eq!(decode_transfer_answer(&encode_transfer_answer(&sent).unwrap()).unwrap(), sent);
        }
    }

    #[test]
    fn one_message_is_not_taken_for_another() {
        let vote = encode_vote(&VoteRequest::new(Vote::new(1, 1), None), None).unwrap();
        assert!(decode_vote_answer(&vote).is_err());
        assert!(decode_append(&vote).is_err());
        assert!(decode_transfer(&vote).is_err());
    }
}
