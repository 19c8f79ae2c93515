//! Raft's messages and snapshots are read and written as the release before does. Commands are tested with the calls.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use openraft::{
    EntryPayload,
    raft::{AppendEntriesRequest, TransferLeaderError, TransferLeaderRequest, VoteRequest, VoteResponse},
};
use serde::{Serialize, de::DeserializeOwned};
use usher_catalog::{SnapshotRecord, command::Command};
use usher_tests::recorded_messages::{RecordedMessages, samples};

use crate::{
    codec::{self, CodecError, RecordKind, SnapshotHeader, SnapshotTrailer},
    types::{LogEntry, Membership, Proposal, RaftNode, Vote, log_id},
    wire::{self, SnapshotOffer, SnapshotOfferAnswer},
};

fn check<T: PartialEq + std::fmt::Debug>(
    recorded: &mut RecordedMessages,
    name: &str,
    messages: impl IntoIterator<Item = T>,
    write: fn(&T) -> Result<Bytes, CodecError>,
    read: impl Fn(&[u8]) -> Result<T, CodecError>,
) {
    recorded.values(name, messages, |message| write(message).unwrap().to_vec(), |bytes| read(bytes).unwrap());
}

/// Checks records without their checksum, which further fields change.
fn check_records<T: Serialize + DeserializeOwned>(recorded: &mut RecordedMessages, name: &str, kind: RecordKind) {
    let write = |record: &T| codec::encode(kind, record).unwrap().split_last_chunk::<4>().unwrap().0.to_vec();
    let read = |bytes: &[u8]| codec::decode(kind, &[bytes, &crc32fast::hash(bytes).to_le_bytes()].concat()).unwrap();
    recorded.named_fields(name, || samples::<T>(&[]), write, read);
}

fn check_append(recorded: &mut RecordedMessages) {
    let server = |id| RaftNode {
        node_id: format!("id {id}").into(),
        name: format!("s{id}"),
        address: format!("10.0.0.{id}:8300"),
    };
    let servers = BTreeMap::from([1, 2].map(|id| (id, server(id))));
    let joint = Membership::new(vec![BTreeSet::from([1]), BTreeSet::from([1, 2])], servers).unwrap();
    let command = Proposal::new(Command::UpdateCoordinates(Vec::new()));
    let payloads = [EntryPayload::Blank, EntryPayload::Normal(command), EntryPayload::Membership(joint)];
    let entries = (8..).zip(payloads).map(|(index, payload)| LogEntry { log_id: log_id(3, index), payload }).collect();
    let append = (Vote::new_committed(3, 9), Some(log_id(2, 7)), entries, Some(log_id(2, 6)));
    let heartbeat = (Vote::new_committed(1, u64::MAX), None, Vec::new(), None);
    check(
        recorded,
        "append",
        [append, heartbeat],
        |message| {
            let (vote, prev_log_id, entries, leader_commit) = message.clone();
            wire::encode_append(&AppendEntriesRequest { vote, prev_log_id, entries, leader_commit }, None)
        },
        |bytes| wire::decode_append(bytes).map(|(it, _)| (it.vote, it.prev_log_id, it.entries, it.leader_commit)),
    );
    let answers = [
        wire::AppendAnswer::Success,
        wire::AppendAnswer::Partial(Some(log_id(1, 2).into())),
        wire::AppendAnswer::Conflict,
        wire::AppendAnswer::HigherVote((&Vote::new_committed(8, 1)).into()),
    ];
    check(recorded, "append answer", answers, wire::encode_append_answer, wire::decode_append_answer);
}

fn check_elections(recorded: &mut RecordedMessages) {
    let (vote, cases) = (Vote::new(4, 2), [(true, Some(log_id(3, 5))), (false, None)]);
    let leader = Some(Vote::new_committed(3, 9));
    let requests = cases.map(|(is_transfer, last_log_id)| VoteRequest {
        vote,
        last_log_id,
        leadership_transfer_from: leader.filter(|_| is_transfer),
    });
    let read = |bytes: &[u8]| wire::decode_vote(bytes, leader).map(|(request, _)| request);
    check(recorded, "vote", requests, |request| wire::encode_vote(request, None), read);
    let answers = cases.map(|(vote_granted, last_log_id)| VoteResponse { vote, vote_granted, last_log_id });
    check(recorded, "vote answer", answers, wire::encode_vote_answer, wire::decode_vote_answer);
    let transfer = TransferLeaderRequest::new(Vote::new_committed(4, 2), 7, Some(log_id(3, 5)));
    check(recorded, "transfer", [transfer], wire::encode_transfer, wire::decode_transfer);
    let answers = [
        Ok(()),
        Err(TransferLeaderError::VoteChanged { expected: Vote::new(1, 2), actual: Vote::new_committed(3, 4) }),
        Err(TransferLeaderError::LogNotFlushed { expected: Some(log_id(1, 2)), actual: None }),
    ];
    check(recorded, "transfer answer", answers, wire::encode_transfer_answer, wire::decode_transfer_answer);
}

#[test]
fn all_messages_are_those_of_the_release_before() {
    RecordedMessages::check_all("raft", |recorded| {
        check_append(recorded);
        check_elections(recorded);
        check_records::<SnapshotOffer>(recorded, "snapshot offer", RecordKind::SnapshotOffer);
        check_records::<SnapshotOfferAnswer>(recorded, "snapshot offer answer", RecordKind::SnapshotOfferAnswer);
        check_records::<SnapshotHeader>(recorded, "snapshot header", RecordKind::SnapshotHeader);
        check_records::<SnapshotRecord>(recorded, "snapshot record", RecordKind::SnapshotRecord);
        check_records::<SnapshotTrailer>(recorded, "snapshot trailer", RecordKind::SnapshotTrailer);
        use wire::{ANSWER, APPEND, DUPLICATE_ID, END, FAILED, OFFER, PRE_VOTE, SNAPSHOT_CHUNK, TRANSFER, VOTE};
        let kinds = [APPEND, VOTE, PRE_VOTE, TRANSFER, OFFER, SNAPSHOT_CHUNK, END, DUPLICATE_ID, ANSWER, FAILED];
        recorded.bytes("frame kinds", &kinds);
    });
}
