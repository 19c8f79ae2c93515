//! Records as they are stored and compared: in wire format with uncompressed names, concatenated.

use std::sync::Arc;

use usher_invariant::DebugUnwrap as _;

use crate::wire::IN;

/// Bytes between a record's name and its RDATA.
const FIXED: usize = 10;
/// The serial's distance from the end of an SOA record, in bytes.
const SERIAL: usize = 20;

/// The records of one part of a zone, sorted and without duplicates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SortedRecords(Arc<[u8]>);

impl SortedRecords {
    pub(super) fn new(mut records: Vec<&[u8]>) -> Self {
        records.sort_unstable();
        records.dedup();
        Self(records.concat().into())
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// The shared bytes.
    pub(super) fn shared(&self) -> Arc<[u8]> {
        self.0.clone()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &[u8]> {
        each(&self.0)
    }
}

/// Iterates over the records in `bytes`.
pub(super) fn each(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = bytes;
    std::iter::from_fn(move || {
        let (record, after) = rest.split_at_checked(length(rest)?)?;
        rest = after;
        Some(record)
    })
}

/// The length of the first record in `bytes`.
pub(super) fn length(bytes: &[u8]) -> Option<usize> {
    let fixed = name(bytes)?.len();
    let data = bytes.get(fixed + FIXED - 2..)?.first_chunk::<2>()?;
    Some(fixed + FIXED + usize::from(u16::from_be_bytes(*data)))
}

/// The name at the start of `bytes`, including the root label.
pub(super) fn name(bytes: &[u8]) -> Option<&[u8]> {
    let mut at = 0;
    loop {
        match bytes.get(at)? {
            0 => return bytes.get(..=at),
            label => at += 1 + usize::from(*label),
        }
    }
}

/// The fields of a record behind its name, without the class.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RecordFields<'r> {
    pub(super) rtype: u16,
    pub(super) ttl: u32,
    pub(super) data: &'r [u8],
}

impl<'r> RecordFields<'r> {
    pub(super) fn of(record: &'r [u8]) -> Option<Self> {
        let (fixed, data) = record.get(name(record)?.len()..)?.split_first_chunk::<FIXED>()?;
        let [type_high, type_low, _, _, ttl @ .., _, _] = *fixed;
        Some(Self { rtype: u16::from_be_bytes([type_high, type_low]), ttl: u32::from_be_bytes(ttl), data })
    }

    /// The record of `owner` (labels), of class IN.
    pub(super) fn encode(self, owner: &[u8]) -> Vec<u8> {
        let length = u16::try_from(self.data.len()).debug_unwrap_or(u16::MAX);
        let mut record = Vec::with_capacity(owner.len() + 1 + FIXED + self.data.len());
        record.extend_from_slice(owner);
        record.push(0);
        record.extend(self.rtype.to_be_bytes());
        record.extend(IN.to_be_bytes());
        record.extend(self.ttl.to_be_bytes());
        record.extend(length.to_be_bytes());
        record.extend(self.data.iter().take(length.into()));
        record
    }
}

/// A copy of the SOA record with another serial.
pub(super) fn with_serial(soa: &[u8], serial: u32) -> Vec<u8> {
    let mut soa = soa.to_vec();
    let at = soa.len().saturating_sub(SERIAL);
    soa.iter_mut().skip(at).zip(serial.to_be_bytes()).for_each(|(slot, byte)| *slot = byte);
    soa
}
