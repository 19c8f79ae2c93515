//! The records of answers in wire format, as far as a zone has them.
//!
//! Of more than [`DnsPolicy::rrset_max`] records of one type at a name, a part is kept: BIND refuses a zone with more.
//! The answer for a service ends at that limit. Among other records the choice depends on their hashes, so that it is the
//! same on every server and rarely changes.
//!
//! [`DnsPolicy::rrset_max`]: crate::policy::DnsPolicy::rrset_max

use std::hash::Hasher as _;

use siphasher::sip::SipHasher13;
use usher_invariant::DebugUnwrap as _;

use super::records::RecordFields;
use crate::wire::{
    HEADER,
    record::{RecordData, ResourceRecord},
    request::DnsRequest,
    rtype,
    writer::{CompressionState, MessageSection, MessageWriter, NameStyle},
};

/// A record of an answer in wire format.
pub(super) struct EncodedRecord {
    pub(super) owner: Vec<u8>,
    pub(super) rtype: u16,
    /// That of an SRV record, otherwise 0.
    priority: u16,
    /// Whether it is a TXT record from an update.
    pub(super) is_update: bool,
    pub(super) bytes: Vec<u8>,
}

/// Writes single records, without compression.
#[derive(Default)]
pub(super) struct RecordEncoder {
    compression: CompressionState,
    message: Vec<u8>,
}

impl RecordEncoder {
    /// `buffer` is that of the record's answer.
    pub(super) fn encode(
        &mut self,
        owner: Vec<u8>,
        record: &ResourceRecord<'_>,
        request: &DnsRequest,
        buffer: &[u8],
    ) -> EncodedRecord {
        EncodedRecord {
            owner,
            rtype: record.data.rtype(),
            priority: priority_of(record),
            is_update: matches!(record.data, RecordData::Raw(rtype::TXT, _)),
            bytes: self.write(record, request, buffer).to_vec(),
        }
    }

    fn write(&mut self, record: &ResourceRecord<'_>, request: &DnsRequest, buffer: &[u8]) -> &[u8] {
        let uncompressed = NameStyle { compress: false, share_targets: false };
        let mut writer =
            MessageWriter::begin(&mut self.message, &mut self.compression, request, buffer, 0, uncompressed);
        writer.record(MessageSection::Answer, record);
        writer.finish();
        self.message.get(HEADER..).debug_unwrap()
    }
}

/// Keeps at most `max` records of each type at a name: those with the lowest SRV priorities, then the lowest hashes.
pub(super) fn limit_rrsets(encoded: &mut Vec<EncodedRecord>, max: usize) {
    if encoded.len() <= max {
        return;
    }
    encoded.sort_by_cached_key(|record| (record.rtype, record.priority, hash_of_data(&record.bytes)));
    let mut rtype = 0;
    let mut count = 0;
    encoded.retain(|record| {
        count = if std::mem::replace(&mut rtype, record.rtype) == record.rtype { count + 1 } else { 1 };
        count <= max
    });
}

/// That of an SRV record, otherwise 0.
fn priority_of(record: &ResourceRecord<'_>) -> u16 {
    if let RecordData::Srv(srv) = &record.data { srv.priority } else { 0 }
}

fn hash_of_data(record: &[u8]) -> u64 {
    let mut hasher = SipHasher13::new();
    hasher.write(RecordFields::of(record).map(|fields| fields.data).debug_unwrap());
    hasher.finish()
}
