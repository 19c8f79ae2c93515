//! Entry points that fuzz private modules, for `tests/fuzz`.

use bytes::Bytes;

pub use crate::wal::fuzzing::logged_commands;
use crate::{
    codec::{self, CodecError, RecordKind},
    holder::introduction::{Introduction, IntroductionAnswer},
    wire::{self, SnapshotOffer},
};

/// Decodes an AppendEntries request.
pub fn append_request(bytes: &[u8]) {
    pass_on(bytes, wire::decode_append, |(request, to)| wire::encode_append(request, *to));
}

/// Decodes a record as each of the other messages between servers.
pub fn message(record: &[u8]) {
    pass_on(record, wire::decode_append_answer, wire::encode_append_answer);
    pass_on(record, |bytes| wire::decode_vote(bytes, None), |(request, to)| wire::encode_vote(request, *to));
    pass_on(record, wire::decode_vote_answer, wire::encode_vote_answer);
    pass_on(record, wire::decode_transfer, wire::encode_transfer);
    pass_on(record, wire::decode_transfer_answer, wire::encode_transfer_answer);
    let _ = codec::decode::<SnapshotOffer>(RecordKind::SnapshotOffer, record).map(|offer| offer.header.into_meta());
    let _ = codec::decode::<Introduction>(RecordKind::Introduction, record);
    let _ = codec::decode::<IntroductionAnswer>(RecordKind::IntroductionAnswer, record);
}

/// Asserts that a message that is accepted can be passed on without a change.
fn pass_on<T>(bytes: &[u8], decode: fn(&[u8]) -> Result<T, CodecError>, encode: fn(&T) -> Result<Bytes, CodecError>) {
    let Ok(message) = decode(bytes) else { return };
    let written = encode(&message);
    let again = written.as_ref().ok().map(|bytes| encode(&decode(bytes)?));
    assert_eq!(Some(written), again);
}
