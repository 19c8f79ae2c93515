//! Messages of a zone transfer (RFC 5936 section 2.2, RFC 1995 section 4), built one at a time as the client reads
//! them.
//!
//! The SOA record is first and last. An IXFR difference has two more: the old one before the removed records, the new
//! one before the added records.

use std::{collections::VecDeque, sync::Arc};

use hickory_proto::rr::{RData, RecordType};
use hickory_server::server::Request;
use usher_invariant::DebugUnwrap as _;

use super::{
    records::{length, name, with_serial},
    zone_content::ZonePart,
    zone_diff::ZoneDiff,
    zone_version::{IxfrAnswer, ZoneVersion},
};
use crate::{tsig::TsigSigner, wire::flag};

/// Maximum size of a message in bytes, without its TSIG record: the reach of compression pointers.
const MESSAGE: usize = 16 << 10;

/// Records still to be sent.
enum PendingRecords {
    /// Encoded records, from this offset on.
    These(Arc<[u8]>, usize),
    /// All parts of the zone after this one; `None` for all parts.
    Parts(Option<ZonePart>),
}

/// Iterator over the messages of a transfer.
pub struct TransferMessages<K> {
    version: Arc<ZoneVersion>,
    records: VecDeque<PendingRecords>,
    id: [u8; 2],
    question: Vec<u8>,
    is_first: bool,
    signer: Option<TsigSigner>,
    now: fn() -> u64,
    /// Dropped with the iterator.
    _kept: K,
}

impl<K> TransferMessages<K> {
    /// Answers with the whole zone, or with the changes since the serial of an IXFR. `kept` is dropped at the end of the
    /// transfer.
    pub fn new(
        version: Arc<ZoneVersion>,
        request: &Request,
        (signer, now): (Option<TsigSigner>, fn() -> u64),
        kept: K,
    ) -> Self {
        let soa = |serial| PendingRecords::These(with_serial(version.soa(), serial).into(), 0);
        let newest = version.serial();
        let records = match requested_serial(request).map(|since| (since, version.ixfr_since(since))) {
            None | Some((_, IxfrAnswer::WholeZone)) => vec![soa(newest), PendingRecords::Parts(None), soa(newest)],
            Some((_, IxfrAnswer::UpToDate)) => vec![soa(newest)],
            Some((old, IxfrAnswer::Diff(ZoneDiff { removed, added }))) => {
                let removed = PendingRecords::These(removed, 0);
                let added = PendingRecords::These(added, 0);
                vec![soa(newest), soa(old), removed, soa(newest), added, soa(newest)]
            }
        };
        Self {
            records: records.into(),
            id: request.metadata.id.to_be_bytes(),
            question: request.queries.as_bytes().to_vec(),
            is_first: true,
            signer,
            now,
            _kept: kept,
            version,
        }
    }

    /// Writes records until the message has `room` bytes. Returns their number.
    fn fill(&mut self, message: &mut Vec<u8>, room: usize) -> u16 {
        let mut compressor = OwnerCompressor::default();
        let mut count = 0_u16;
        while let Some(records) = self.records.front_mut() {
            let (bytes, at) = match records {
                PendingRecords::These(bytes, at) => (bytes, at),
                PendingRecords::Parts(last) => {
                    let Some((part, part_records)) = self.version.after(last.as_ref()) else {
                        self.records.pop_front();
                        continue;
                    };
                    *last = Some(part.clone());
                    self.records.push_front(PendingRecords::These(part_records.records.shared(), 0));
                    continue;
                }
            };
            let rest = bytes.get(*at..).debug_unwrap();
            let Some(record) = length(rest).and_then(|length| rest.get(..length)) else {
                self.records.pop_front();
                continue;
            };
            if message.len() + record.len() > room && count > 0 {
                break;
            }
            compressor.write(record, message);
            *at += record.len();
            count += 1;
        }
        count
    }
}

/// The serial that the client has; `None` if it asks for the whole zone.
fn requested_serial(request: &Request) -> Option<u32> {
    if request.queries.queries().first()?.query_type() != RecordType::IXFR {
        return None;
    }
    request.authorities.iter().find_map(|record| match &record.data {
        RData::SOA(soa) => Some(soa.serial),
        _ => None,
    })
}

impl<K> Iterator for TransferMessages<K> {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        let mut message = Vec::with_capacity(MESSAGE + 256);
        message.extend_from_slice(&self.id);
        message.extend_from_slice(&(flag::QR | flag::AA).to_be_bytes());
        message.extend_from_slice(&[0, u8::from(self.is_first), 0, 0, 0, 0, 0, 0]);
        if self.is_first {
            message.extend_from_slice(&self.question);
        }
        let count = self.fill(&mut message, MESSAGE);
        if count == 0 {
            return None;
        }
        message.iter_mut().skip(6).zip(count.to_be_bytes()).for_each(|(slot, byte)| *slot = byte);
        if let Some(signer) = &mut self.signer {
            signer.sign_next(&mut message, (self.now)());
        }
        self.is_first = false;
        Some(message)
    }
}

/// Compresses each owner against the previous one. Records are sorted by name, so neighbours mostly share a suffix.
#[derive(Default)]
struct OwnerCompressor {
    /// The labels of the previous owner from last to first, each with its offset in the message.
    last: Vec<(Vec<u8>, u16)>,
}

impl OwnerCompressor {
    /// Writes a record with its owner compressed.
    fn write(&mut self, record: &[u8], message: &mut Vec<u8>) {
        let owner = name(record).debug_unwrap();
        let mut labels = Vec::new();
        let mut rest = owner;
        while let Some((label, after)) = rest
            .first()
            .filter(|length| **length > 0)
            .and_then(|length| rest.split_at_checked(usize::from(*length) + 1))
        {
            labels.push(label);
            rest = after;
        }
        let shared = labels.iter().rev().zip(&self.last).take_while(|(label, (last, _))| **label == *last).count();
        self.last.truncate(shared);
        let new_labels = labels.len() - shared;
        let mut written = Vec::new();
        for label in labels.iter().take(new_labels) {
            written.push((label.to_vec(), u16::try_from(message.len()).unwrap_or(u16::MAX)));
            message.extend_from_slice(label);
        }
        match self.last.last() {
            Some((_, at)) => message.extend_from_slice(&(0xc000 | at).to_be_bytes()),
            None => message.push(0),
        }
        self.last.extend(written.into_iter().rev());
        // Larger offsets do not fit into a compression pointer.
        if self.last.iter().any(|(_, at)| *at >= 0x4000) {
            self.last.clear();
        }
        message.extend_from_slice(record.get(owner.len()..).debug_unwrap());
    }
}
