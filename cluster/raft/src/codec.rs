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
use usher_catalog::command::Command;
use usher_model::msgpack;

use super::types::{
    LogEntry, LogId, Membership, Proposal, RaftNode, SnapshotMeta, StoredMembership, Vote, log_id, term_of,
};

/// Kind of a record. The numbers are stored: never reuse one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum RecordKind {
    Entry = 1,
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
    SnapshotTrailer = 8,
    /// Initial servers that this server has voted to bootstrap a cluster with.
    BootstrapVote = 9,
    SegmentHeader = 10,
    LogTruncation = 11,
    /// Head of an AppendEntries request, before its entries.
    Append = 64,
    AppendAnswer = 65,
    /// RequestVote or pre-vote.
    VoteRequest = 66,
    /// Response to RequestVote or pre-vote.
    VoteAnswer = 67,
    LeadershipTransfer = 68,
    LeadershipTransferAnswer = 69,
    SnapshotOffer = 70,
    /// Response to the offer, and to the snapshot.
    SnapshotOfferAnswer = 71,
    Introduction = 72,
    IntroductionAnswer = 73,
}

/// Version of the bodies written.
const VERSION: u8 = 1;
/// Bytes of kind and version before the body, and of the checksum after it.
const HEAD: usize = 2;
const TAIL: usize = 4;

/// Reason bytes are not a valid record.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub(super) enum CodecError {
    #[error("checksum does not match: the record is damaged")]
    Damaged,
    #[error("record of {0} bytes is too short")]
    Short(usize),
    #[error("record kind {found} where kind {expected} belongs")]
    Kind { found: u8, expected: u8 },
    #[error("record version {found} is not known to this version (it knows {VERSION}); was it written by a newer one?")]
    Version { found: u8 },
    /// Intact, but unknown to this version: a new command, or a field of another type.
    #[error("record cannot be parsed by this version: {0}")]
    Body(String),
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
    /// Last entry known to be committed. May lag behind by a commit, or a tenth of a second.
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
mod tests {
    //! Encoding of stored records: current ones, ones of earlier versions, and damaged ones.

    use std::assert_matches;

    use proptest::prelude::*;
    use usher_catalog::command::{Deregistration, Registration};
    use usher_model::{Check, HealthStatus, Service};

    use super::*;

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    fn unhex(text: &str) -> Vec<u8> {
        let digits: Vec<u8> = text.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
        digits.chunks(2).map(|pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap()).collect()
    }

    fn decode_entry(index: u64, bytes: &[u8]) -> Result<LogEntry, CodecError> {
        super::decode_entry(index, bytes)
    }

    fn registration() -> LogEntry {
        let service = Service {
            id: "web1".into(),
            name: "web".into(),
            tags: vec!["v1".to_owned()],
            port: 80,
            ..Service::default()
        };
        let check = Check { id: "up".into(), status: HealthStatus::Passing, ..Check::default() };
        let command = Command::Register(Registration {
            node: "n1".into(),
            address: "10.0.0.1".to_owned(),
            service: Some(service),
            checks: vec![check],
            ..Registration::default()
        });
        LogEntry { log_id: log_id(3, 7), payload: EntryPayload::Normal(Proposal::new(command)) }
    }

    fn deregistration() -> LogEntry {
        let command = Command::Deregister(Deregistration { node: "n1".into(), ..Deregistration::default() });
        LogEntry { log_id: log_id(3, 8), payload: EntryPayload::Normal(Proposal::new(command)) }
    }

    fn configuration() -> LogEntry {
        let server = RaftNode { node_id: "id".into(), name: "n1".to_owned(), address: "127.0.0.1:8300".to_owned() };
        let membership = Membership::new(vec![BTreeSet::from([5])], BTreeMap::from([(5, server)])).unwrap();
        LogEntry { log_id: log_id(0, 0), payload: EntryPayload::Membership(membership) }
    }

    fn blank() -> LogEntry {
        LogEntry { log_id: log_id(2, 1), payload: EntryPayload::Blank }
    }

    type Made = fn() -> LogEntry;

    /// Records as earlier versions stored them. They must always decode: add records, never change one.
    const STORED_ENTRIES: &[(&str, Made)] = &[
        (
            "
            010183a47465726d03a5696e64657807a77061796c6f616481a7436f6d6d616e6481a8526567697374657289a76e6f64655f
            6964a0a46e6f6465a26e31a761646472657373a831302e302e302e31aa6461746163656e746572a0b07461676765645f6164
            6472657373657380a96e6f64655f6d65746180b0736b69705f6e6f64655f757064617465c2a7736572766963658ba26964a4
            77656231a46e616d65a3776562a47461677391a27631a761646472657373a0b07461676765645f61646472657373657380a4
            6d65746180a4706f727450a77765696768747382a770617373696e6701a77761726e696e6701b3656e61626c655f7461675f
            6f76657272696465c2ac6372656174655f696e64657800ac6d6f646966795f696e64657800a6636865636b73918da46e6f64
            65a0a26964a27570a46e616d65a0a6737461747573a770617373696e67a56e6f746573a0a66f7574707574a0aa7365727669
            63655f6964a0ac736572766963655f6e616d65a0ac736572766963655f7461677390a46b696e64a0aa646566696e6974696f
            6e8aa468747470a0af746c735f7365727665725f6e616d65a0af746c735f736b69705f766572696679c2a668656164657280
            a66d6574686f64a0a4626f6479a0a3746370a0ab696e74657276616c5f6e7300aa74696d656f75745f6e7300d92464657265
            6769737465725f637269746963616c5f736572766963655f61667465725f6e7300ac6372656174655f696e64657800ac6d6f
            646966795f696e64657800284c4c6f",
            registration,
        ),
        (
            "
            010183a47465726d03a5696e64657808a77061796c6f616481a7436f6d6d616e6481aa4465726567697374657283a46e6f64
            65a26e31aa736572766963655f6964a0a8636865636b5f6964a08b03d699",
            deregistration,
        ),
        (
            "
            010183a47465726d00a5696e64657800a77061796c6f616481aa4d656d6265727368697082a6766f74657273919105a77365
            7276657273810583a76e6f64655f6964a26964a46e616d65a26e31a761646472657373ae3132372e302e302e313a38333030
            461f1725",
            configuration,
        ),
        ("010183a47465726d02a5696e64657801a77061796c6f6164a5426c616e6b8b983316", blank),
    ];
    const STORED_VOTE: &str = "020183a47465726d04a9766f7465645f666f7205a9636f6d6d6974746564c3da6b35bc";
    const STORED_POSITION: &str = "030182a9636f6d6d697474656482a47465726d03a5696e64657807a6707572676564c06ea09597";
    const STORED_IDENTITY: &str = "040181a7726166745f69640549618784";

    #[test]
    fn bytes_of_version_1_are_read() {
        for (bytes, entry) in STORED_ENTRIES {
            let entry = entry();
            assert_eq!(decode_entry(entry.log_id.index, &unhex(bytes)).unwrap(), entry);
        }
        let vote = unhex(STORED_VOTE);
        assert_eq!(decode_vote(&vote).unwrap(), Vote::new_committed(4, 5));
        let position: LogPosition = decode(RecordKind::LogPosition, &unhex(STORED_POSITION)).unwrap();
        let committed = Some(StoredLogId { term: 3, index: 7 });
        assert_eq!(position, LogPosition { committed, purged: None });
        let identity: LogIdentity = decode(RecordKind::LogIdentity, &unhex(STORED_IDENTITY)).unwrap();
        assert_eq!(identity, LogIdentity { raft_id: 5 });
    }

    /// The encoding equals the constants; if this fails, older versions may not read new records. Commands are exempt: they
    /// gain fields, which older versions skip.
    #[test]
    fn bytes_of_version_1_are_written() {
        for (bytes, entry) in STORED_ENTRIES {
            let entry = entry();
            if !matches!(entry.payload, EntryPayload::Normal(_)) {
                assert_eq!(hex(&encode_entry(&entry).unwrap()), hex(&unhex(bytes)));
            }
        }
        assert_eq!(hex(&encode_vote(&Vote::new_committed(4, 5)).unwrap()), STORED_VOTE);
        let committed = Some(StoredLogId { term: 3, index: 7 });
        let position = LogPosition { committed, purged: None };
        assert_eq!(hex(&encode(RecordKind::LogPosition, &position).unwrap()), STORED_POSITION);
        assert_eq!(hex(&encode(RecordKind::LogIdentity, &LogIdentity { raft_id: 5 }).unwrap()), STORED_IDENTITY);
    }

    /// Replaces a record's kind and version, with a matching checksum.
    fn with_head(kind: u8, version: u8, record: &[u8]) -> Vec<u8> {
        let mut bytes = vec![kind, version];
        bytes.extend_from_slice(&record[HEAD..record.len() - TAIL]);
        let checksum = crc32fast::hash(&bytes);
        bytes.extend_from_slice(&checksum.to_le_bytes());
        bytes
    }

    #[test]
    fn unknown_records_are_refused_with_a_reason() {
        let record = encode_entry(&registration()).unwrap();
        assert_eq!(decode_entry(7, &with_head(1, 1, &record)).unwrap(), registration());
        assert_eq!(decode_entry(7, &with_head(1, 2, &record)).unwrap_err(), CodecError::Version { found: 2 });
        assert_eq!(
            decode_entry(7, &with_head(99, 1, &record)).unwrap_err(),
            CodecError::Kind { found: 99, expected: 1 }
        );
        assert_matches!(decode_entry(8, &record).unwrap_err(), CodecError::Body(_));

        #[derive(Serialize)]
        struct Later {
            term: u64,
            index: u64,
            payload: LaterPayload,
        }
        #[derive(Serialize)]
        enum LaterPayload {
            Command(LaterCommand),
            Checkpoint,
        }
        #[derive(Serialize)]
        enum LaterCommand {
            Transact { steps: u64 },
        }
        let later = Later { term: 1, index: 1, payload: LaterPayload::Command(LaterCommand::Transact { steps: 2 }) };
        let error = decode_entry(1, &encode(RecordKind::Entry, &later).unwrap()).unwrap_err();
        assert!(error.to_string().contains("Transact"), "{error}");
        let later = Later { term: 1, index: 1, payload: LaterPayload::Checkpoint };
        let error = decode_entry(1, &encode(RecordKind::Entry, &later).unwrap()).unwrap_err();
        assert!(error.to_string().contains("Checkpoint"), "{error}");
    }

    #[test]
    fn a_field_that_was_added_later_is_no_error() {
        #[derive(Serialize)]
        struct LaterPosition {
            purged: StoredLogId,
            lease: &'static str,
        }
        let purged = StoredLogId { term: 1, index: 3 };
        let bytes = encode(RecordKind::LogPosition, &LaterPosition { purged, lease: "new" }).unwrap();
        let position: LogPosition = decode(RecordKind::LogPosition, &bytes).unwrap();
        assert_eq!(position, LogPosition { purged: Some(purged), ..LogPosition::default() });
    }

    #[test]
    fn any_changed_or_missing_byte_is_seen() {
        let record = encode_entry(&registration()).unwrap();
        for offset in 0..record.len() {
            for bit in [0x01, 0x80] {
                let mut changed = record.to_vec();
                changed[offset] ^= bit;
                assert_eq!(decode_entry(7, &changed).unwrap_err(), CodecError::Damaged, "byte {offset}");
            }
            assert!(decode_entry(7, &record[..offset]).is_err(), "{offset} bytes");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(256))]

        #[test]
        fn entries_come_back(term in any::<u64>(), index in any::<u64>(), node in ".*", port in any::<i64>(), output in ".*") {
            let service = Service { name: node.as_str().into(), port, ..Service::default() };
            let check = Check { output, status: HealthStatus::from(node.as_str()), ..Check::default() };
            let service = Some(service);
            let checks = vec![check];
            let registration = Registration { node: node.into(), service, checks, ..Registration::default() };
            let command = Command::Register(registration);
            let entry = LogEntry { log_id: log_id(term, index), payload: EntryPayload::Normal(Proposal::new(command)) };
            prop_assert_eq!(decode_entry(index, &encode_entry(&entry).unwrap()).unwrap(), entry);
        }

        #[test]
        fn arbitrary_bytes_are_refused(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            prop_assert!(decode_entry(0, &bytes).is_err());
            // The same bytes with a valid header and checksum: decoding must not panic, whatever the body.
            let mut record = vec![RecordKind::Entry as u8, VERSION];
            record.extend_from_slice(&bytes);
            let checksum = crc32fast::hash(&record);
            record.extend_from_slice(&checksum.to_le_bytes());
            let _ = decode_entry(0, &record);
        }
    }
}
