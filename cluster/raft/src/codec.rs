//! Encoding of Raft's records, stored and sent. Independent of openraft's own encoding, so that either can change
//! alone.
//!
//! ```text
//!   record:  kind (1) │ version (1) │ body: named MessagePack │ CRC-32 of all before (4, little endian)
//! ```
//!
//! Named MessagePack tolerates fields added later, in both directions. Nothing else is tolerated: an unknown kind,
//! version or command is an error that stops the server, since a skipped entry would make its catalog differ from the
//! others'. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use openraft::EntryPayload;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::types::{
    LogEntry, LogId, Membership, Proposal, RaftNode, SnapshotMeta, StoredMembership, Vote, log_id, term_of,
};
use usher_catalog::{command::Command, msgpack};

/// Kind of a record. The numbers are stored: never reuse one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum RecordKind {
    /// One log entry.
    Entry = 1,
    /// The vote.
    Vote = 2,
    /// Committed and purged entries of the log.
    LogPosition = 3,
    /// Raft id of the log's server.
    LogIdentity = 4,
    /// Sequence of the last commit known to be on disk.
    CommitMark = 5,
    /// Last entry and configuration covered by a snapshot.
    SnapshotHeader = 6,
    /// One record of the catalog in a snapshot.
    SnapshotRecord = 7,
    /// End of a snapshot.
    SnapshotTrailer = 8,
    /// Initial servers that this server has voted to bootstrap a cluster with.
    BootstrapVote = 9,
    /// Start of a segment of the log.
    SegmentHeader = 10,
    /// Truncation of the log's end.
    LogTruncation = 11,
    /// Head of an AppendEntries request, before its entries.
    Append = 64,
    /// Response to AppendEntries.
    AppendAnswer = 65,
    /// RequestVote or pre-vote.
    VoteRequest = 66,
    /// Response to RequestVote or pre-vote.
    VoteAnswer = 67,
    /// Transfer of leadership.
    LeadershipTransfer = 68,
    /// Response to a transfer of leadership.
    LeadershipTransferAnswer = 69,
    /// Offer of a snapshot.
    SnapshotOffer = 70,
    /// Response to the offer, and to the snapshot.
    SnapshotOfferAnswer = 71,
}

/// Version of the bodies written.
const VERSION: u8 = 1;
/// Bytes of kind and version before the body, and of the checksum after it.
const HEAD: usize = 2;
const TAIL: usize = 4;

/// Reason bytes are not a valid record.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub(super) enum CodecError {
    /// The checksum does not match.
    #[error("checksum does not match: the record is damaged")]
    Damaged,
    /// Too few bytes.
    #[error("record of {0} bytes is too short")]
    Short(usize),
    /// A record of another kind.
    #[error("record kind {found} where kind {expected} belongs")]
    Kind {
        /// Kind of the record.
        found: u8,
        /// Kind expected.
        expected: u8,
    },
    /// Written by a later version of this program.
    #[error("record version {found} is not known to this version (it knows {VERSION}); was it written by a newer one?")]
    Version {
        /// Version of the record.
        found: u8,
    },
    /// Intact, but unknown to this version: a new command, or a field of another type.
    #[error("record cannot be parsed by this version: {0}")]
    Body(String),
    /// The value cannot be encoded.
    #[error("cannot encode: {0}")]
    Encode(String),
}

impl From<CodecError> for std::io::Error {
    fn from(error: CodecError) -> Self {
        Self::new(std::io::ErrorKind::InvalidData, error)
    }
}

/// Encodes a log entry. Returns the existing record if the entry carries one.
pub(super) fn encode_entry(entry: &LogEntry) -> Result<Arc<[u8]>, CodecError> {
    let payload = match entry.payload {
        EntryPayload::Blank => PayloadOut::Blank,
        EntryPayload::Normal(ref proposal) => match proposal.record() {
            Some(record) => return Ok(record.clone()),
            None => PayloadOut::Command(proposal.command()),
        },
        EntryPayload::Membership(ref membership) => PayloadOut::Membership(StoredConfiguration::from(membership)),
    };
    let entry = EntryOut { term: term_of(&entry.log_id), index: entry.log_id.index, payload };
    encode(RecordKind::Entry, &entry).map(Arc::from)
}

/// Decodes a log entry, which must have that index, and attaches the record to it.
pub(super) fn decode_entry(index: u64, record: impl Into<Arc<[u8]>>) -> Result<LogEntry, CodecError> {
    let record = record.into();
    let mut entry = decode_any_entry(&record)?;
    if let EntryPayload::Normal(proposal) = entry.payload {
        entry.payload = EntryPayload::Normal(proposal.with_record(record));
    }
    match entry.log_id.index {
        found if found == index => Ok(entry),
        found => Err(CodecError::Body(format!("entry {found} is stored at index {index}"))),
    }
}

/// Decodes a log entry with any index.
pub(super) fn decode_any_entry(bytes: &[u8]) -> Result<LogEntry, CodecError> {
    let stored: EntryIn = decode(RecordKind::Entry, bytes)?;
    let payload = match stored.payload {
        PayloadIn::Blank => EntryPayload::Blank,
        PayloadIn::Command(command) => EntryPayload::Normal(Proposal::new(command)),
        PayloadIn::Membership(config) => EntryPayload::Membership(config.into_membership()?),
    };
    Ok(LogEntry { log_id: log_id(stored.term, stored.index), payload })
}

/// Encodes a vote.
pub(super) fn encode_vote(vote: &Vote) -> Result<Vec<u8>, CodecError> {
    encode(RecordKind::Vote, &StoredVote::from(vote))
}

/// Decodes a vote.
pub(super) fn decode_vote(bytes: &[u8]) -> Result<Vote, CodecError> {
    Ok(decode::<StoredVote>(RecordKind::Vote, bytes)?.into())
}

/// Encodes any other value as a record of that kind.
pub(super) fn encode<T: Serialize>(kind: RecordKind, value: &T) -> Result<Vec<u8>, CodecError> {
    let mut bytes = Vec::with_capacity(256);
    bytes.extend_from_slice(&[kind as u8, VERSION]);
    msgpack::encode(&mut bytes, value).map_err(|error| CodecError::Encode(error.to_string()))?;
    let checksum = crc32fast::hash(&bytes);
    bytes.extend_from_slice(&checksum.to_le_bytes());
    Ok(bytes)
}

/// Decodes a record of that kind. The checksum is checked first, so that damage is always reported as damage.
pub(super) fn decode<T: DeserializeOwned>(kind: RecordKind, bytes: &[u8]) -> Result<T, CodecError> {
    let Some((covered, checksum)) = bytes.split_last_chunk::<TAIL>().filter(|(covered, _)| covered.len() > HEAD) else {
        return Err(CodecError::Short(bytes.len()));
    };
    if crc32fast::hash(covered) != u32::from_le_bytes(*checksum) {
        return Err(CodecError::Damaged);
    }
    let Some((&[found_kind, found_version], body)) = covered.split_first_chunk::<HEAD>() else {
        return Err(CodecError::Short(bytes.len()));
    };
    if found_kind != kind as u8 {
        return Err(CodecError::Kind { found: found_kind, expected: kind as u8 });
    }
    if found_version != VERSION {
        return Err(CodecError::Version { found: found_version });
    }
    msgpack::decode(body).map_err(|error| CodecError::Body(error.to_string()))
}

/// Log id of an entry as stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredLogId {
    pub(super) term: u64,
    pub(super) index: u64,
}

impl From<LogId> for StoredLogId {
    fn from(id: LogId) -> Self {
        Self { term: term_of(&id), index: id.index }
    }
}

impl From<StoredLogId> for LogId {
    fn from(id: StoredLogId) -> Self {
        log_id(id.term, id.index)
    }
}

/// Raft id of a log's server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LogIdentity {
    /// Created once, and never used by another server.
    pub(super) raft_id: u64,
}

/// Committed and purged entries of the log; written with every commit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct LogPosition {
    /// Last entry known to be committed. May lag behind by a commit or so.
    pub(super) committed: Option<StoredLogId>,
    /// Last entry purged because a snapshot covers it.
    pub(super) purged: Option<StoredLogId>,
}

/// Header of a segment of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SegmentHeader {
    /// Segments are numbered in the order they are written.
    pub(super) number: u64,
    /// Random number that the checksums of its batches start with.
    pub(super) salt: u64,
    /// Size of the file in bytes.
    pub(super) length: u64,
}

/// Truncation of the log's end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LogTruncation {
    /// First index removed; all later entries are removed, too.
    pub(super) from: u64,
}

/// Last commit known to be on disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CommitMark {
    /// Raft id of the log's server.
    pub(super) raft_id: u64,
    /// Sequence of the commit.
    pub(super) sequence: u64,
}

/// Last entry and configuration covered by a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SnapshotHeader {
    last: Option<StoredLogId>,
    config_id: Option<StoredLogId>,
    config: StoredConfiguration,
}

impl SnapshotHeader {
    pub(super) fn new(meta: &SnapshotMeta) -> Self {
        Self {
            last: meta.last_log_id.map(StoredLogId::from),
            config_id: meta.last_membership.log_id().map(StoredLogId::from),
            config: StoredConfiguration::from(meta.last_membership.membership()),
        }
    }

    pub(super) fn into_meta(self) -> Result<SnapshotMeta, CodecError> {
        // A server that is not part of a cluster yet has a configuration without voters.
        let membership = match self.config.voters.is_empty() {
            true => Membership::default(),
            false => self.config.into_membership()?,
        };
        Ok(SnapshotMeta {
            last_log_id: self.last.map(LogId::from),
            last_membership: StoredMembership::new(self.config_id.map(LogId::from), membership),
        })
    }
}

/// Trailer of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SnapshotTrailer {
    /// Number of catalog records before it.
    pub(super) records: u64,
    /// CRC-32 of every byte of the file before the trailer.
    pub(super) checksum: u32,
}

/// An entry for encoding; borrows the command.
#[derive(Serialize)]
struct EntryOut<'a> {
    term: u64,
    index: u64,
    payload: PayloadOut<'a>,
}

#[derive(Serialize)]
enum PayloadOut<'a> {
    Blank,
    Command(&'a Command),
    Membership(StoredConfiguration),
}

/// An entry for decoding.
#[derive(Deserialize)]
struct EntryIn {
    term: u64,
    index: u64,
    payload: PayloadIn,
}

#[derive(Deserialize)]
enum PayloadIn {
    Blank,
    Command(Arc<Command>),
    Membership(StoredConfiguration),
}

/// A vote as stored and sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredVote {
    term: u64,
    voted_for: u64,
    committed: bool,
}

impl From<&Vote> for StoredVote {
    fn from(vote: &Vote) -> Self {
        Self { term: vote.leader_id.term, voted_for: vote.leader_id.voted_for, committed: vote.committed }
    }
}

impl From<StoredVote> for Vote {
    fn from(stored: StoredVote) -> Self {
        match stored.committed {
            true => Self::new_committed(stored.term, stored.voted_for),
            false => Self::new(stored.term, stored.voted_for),
        }
    }
}

/// A configuration: all servers, and the voter sets, of which a joint configuration has two.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredConfiguration {
    voters: Vec<BTreeSet<u64>>,
    servers: BTreeMap<u64, RaftNode>,
}

impl From<&Membership> for StoredConfiguration {
    fn from(membership: &Membership) -> Self {
        Self {
            voters: membership.get_joint_config().clone(),
            servers: membership.nodes().map(|(id, server)| (*id, server.clone())).collect(),
        }
    }
}

impl StoredConfiguration {
    fn into_membership(self) -> Result<Membership, CodecError> {
        Membership::new(self.voters, self.servers).map_err(|error| CodecError::Body(error.to_string()))
    }
}

#[cfg(test)]
#[path = "codec_tests.rs"]
mod tests;
