//! The records of a zone, sorted by name, and the search for a name among them (RFC 1034 section 4.3.2, RFC 4592). Pure.
//!
//! A name's key has its labels from right to left, so that the names below a name follow it directly. Keys and RDATA of
//! all records are in one buffer.

use std::collections::HashSet;

use usher_invariant::DebugUnwrap as _;

use super::{LineError, MAX_RECORD_BYTES, MAX_RECORDS, rdata::is_one_name};
use crate::wire::rtype;

/// A record of a [`Zone`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordEntry {
    pub(crate) rtype: u16,
    /// The TTL in seconds.
    pub(crate) ttl: u32,
    key: KeyRange,
    rdata_at: u32,
    rdata_len: u16,
    /// The file and the line it is from.
    pub(super) file: u16,
    pub(super) line: u32,
}

/// Where the key of a name is in the buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct KeyRange {
    at: u32,
    len: u16,
}

/// The records of a zone.
#[derive(Debug, Default)]
pub(crate) struct Zone {
    /// The zone's name in wire format without the root label.
    origin: Vec<u8>,
    bytes: Vec<u8>,
    records: Vec<RecordEntry>,
}

/// Records of a zone for a name and a type.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ZoneLookup<'z> {
    Found(&'z [RecordEntry]),
    /// The name's CNAME record.
    Alias(&'z RecordEntry),
    /// The name's ANAME record: the addresses of its target are answered as the name's own.
    Flattened(&'z RecordEntry),
    /// The DNAME record of a name above, and the number of its labels below the origin.
    Redirected(&'z RecordEntry, usize),
    /// The NS records of a child zone, and the number of labels of the child's name below the origin.
    Delegated(&'z [RecordEntry], usize),
    /// The name exists without this type.
    NoData,
    NoName,
}

impl Zone {
    /// A zone without records.
    pub(super) fn new(origin: &[u8]) -> Self {
        Self { origin: origin.to_vec(), ..Self::default() }
    }

    /// The zone's name in wire format, without the root label.
    pub(crate) fn origin(&self) -> &[u8] {
        &self.origin
    }

    /// The number of records.
    pub(crate) fn record_count(&self) -> usize {
        self.records.len()
    }

    /// Adds a name, given by its labels below the origin from left to right.
    pub(super) fn add_name(&mut self, labels: &[&[u8]]) -> Result<KeyRange, String> {
        let start = self.bytes.len();
        for label in labels.iter().rev() {
            push_label(&mut self.bytes, label);
        }
        let at = u32::try_from(start).map_err(|_| too_large())?;
        Ok(KeyRange { at, len: u16::try_from(self.bytes.len() - start).debug_unwrap() })
    }

    /// Whether so many more records are allowed.
    pub(super) fn check_room_for(&self, records: usize) -> Result<(), String> {
        let has_room = self.records.len() + records <= MAX_RECORDS && self.bytes.len() < MAX_RECORD_BYTES;
        has_room.ok_or_else(too_large)
    }

    /// Adds a record, whose RDATA `encode` appends to a buffer. Returns the RDATA.
    pub(super) fn add_record(
        &mut self,
        key: KeyRange,
        rtype: u16,
        (file, line): (u16, u32),
        encode: impl FnOnce(&mut Vec<u8>) -> Result<(), LineError>,
    ) -> Result<&[u8], LineError> {
        self.check_room_for(1).map_err(|text| LineError::new(line, text))?;
        let too_large = || LineError::new(line, too_large());
        let start = self.bytes.len();
        encode(&mut self.bytes)?;
        let rdata = self.bytes.get(start..).debug_unwrap();
        let rdata_at = u32::try_from(start).map_err(|_| too_large())?;
        let rdata_len = u16::try_from(rdata.len()).map_err(|_| too_large())?;
        self.records.push(RecordEntry { rtype, ttl: 0, key, rdata_at, rdata_len, file, line });
        Ok(rdata)
    }

    /// Sets the TTL of the record added last, which may depend on its RDATA.
    pub(super) fn set_last_ttl(&mut self, ttl: u32) {
        if let Some(record) = self.records.last_mut() {
            record.ttl = ttl;
        }
    }

    /// Whether the zone has the SOA record of its origin.
    pub(super) fn has_soa(&self) -> bool {
        self.records.iter().any(|record| record.rtype == rtype::SOA && record.key.len == 0)
    }

    /// Sorts the records and removes repeated ones. Returns the aliases that a later one replaces, or a record that cannot
    /// be where it is, with the reason.
    pub(super) fn finish(&mut self) -> Result<Vec<RecordEntry>, (RecordEntry, &'static str)> {
        let Self { bytes, records, .. } = self;
        let key = |record: &RecordEntry| slice(bytes, record.key.at, record.key.len);
        records.sort_by(|left, right| {
            let names = if left.key == right.key { std::cmp::Ordering::Equal } else { key(left).cmp(key(right)) };
            names.then(left.rtype.cmp(&right.rtype))
        });
        let is_same_name = |left: &RecordEntry, right: &RecordEntry| left.key == right.key || key(left) == key(right);
        let mut kept = Vec::with_capacity(records.len());
        let mut replaced = Vec::new();
        for name in records.chunk_by(is_same_name) {
            if let [only] = name {
                kept.push(*only);
                continue;
            }
            for set in name.chunk_by(|left, right| left.rtype == right.rtype) {
                let start = kept.len();
                keep_distinct(bytes, set, &mut kept);
                match kept.get(start..) {
                    Some([.., last]) if last.rtype == rtype::SOA && kept.len() - start > 1 => {
                        return Err((
                            *last,
                            "a zone has a single SOA record, but there is another one before: remove one",
                        ));
                    }
                    Some([first, .., last]) if matches!(last.rtype, rtype::CNAME | rtype::DNAME) => {
                        let (first, last) = (*first, *last);
                        replaced.push(first);
                        kept.truncate(start);
                        kept.push(last);
                    }
                    _ => {}
                }
            }
            // Signatures and keys may stand beside an alias (RFC 4035 section 2.5).
            let is_other = |record: &&RecordEntry| {
                !matches!(
                    record.rtype,
                    rtype::CNAME | rtype::SIG | rtype::KEY | rtype::NXT | rtype::RRSIG | rtype::NSEC
                )
            };
            if name.iter().any(|record| record.rtype == rtype::CNAME)
                && let Some(other) = name.iter().find(is_other)
            {
                return Err((
                    *other,
                    "the name also has a CNAME record, and an alias has no other records: remove one",
                ));
            }
        }
        *records = kept;
        records.shrink_to_fit();
        bytes.shrink_to_fit();
        Ok(replaced)
    }

    /// The RDATA of a record.
    pub(crate) fn rdata(&self, record: &RecordEntry) -> &[u8] {
        slice(&self.bytes, record.rdata_at, record.rdata_len)
    }

    fn key(&self, record: &RecordEntry) -> &[u8] {
        slice(&self.bytes, record.key.at, record.key.len)
    }

    /// All records from a name on. Those of the name come first, then those below it.
    fn records_from(&self, key: &[u8]) -> &[RecordEntry] {
        let start = self.records.partition_point(|record| self.key(record) < key);
        self.records.get(start..).debug_unwrap()
    }

    /// Whether there are records at or below a name, and those of the name itself.
    fn at_name(&self, key: &[u8]) -> (bool, &[RecordEntry]) {
        let rest = self.records_from(key);
        let exists = rest.first().is_some_and(|record| self.key(record).starts_with(key));
        let end = rest.partition_point(|record| self.key(record) == key);
        (exists, rest.get(..end).debug_unwrap())
    }

    /// The records of a name and type, whether the zone delegates the name or not. Labels are those below the origin.
    pub(crate) fn records_of(&self, labels: &[&[u8]], rtype: u16) -> &[RecordEntry] {
        let mut key = Vec::new();
        labels.iter().rev().for_each(|label| push_label(&mut key, label));
        of_type(self.at_name(&key).1, rtype)
    }

    /// Looks up a name, given by its labels below the origin from left to right.
    pub(crate) fn lookup(&self, labels: &[&[u8]], qtype: u16) -> ZoneLookup<'_> {
        let mut key = Vec::new();
        for (depth, label) in (0..).zip(labels.iter().rev().map(Some).chain([None])) {
            let (exists, records) = self.at_name(&key);
            if !exists && depth > 0 {
                // The name above exists, so only its wildcard can stand for this one.
                return self.wildcard(labels, depth - 1, qtype);
            }
            let cut = of_type(records, rtype::NS);
            let is_at_parent = label.is_none() && qtype == rtype::DS;
            if depth > 0 && !cut.is_empty() && !is_at_parent {
                return ZoneLookup::Delegated(cut, depth);
            }
            let Some(label) = label else { return select(records, qtype) };
            if let Some(redirection) = of_type(records, rtype::DNAME).first() {
                return ZoneLookup::Redirected(redirection, depth);
            }
            push_label(&mut key, label);
        }
        ZoneLookup::NoName
    }

    /// Looks up the wildcard of the name with the last `depth` labels.
    fn wildcard(&self, labels: &[&[u8]], depth: usize, qtype: u16) -> ZoneLookup<'_> {
        let mut key = Vec::new();
        labels.iter().rev().take(depth).for_each(|label| push_label(&mut key, label));
        push_label(&mut key, b"*");
        match self.at_name(&key) {
            (true, records) => select(records, qtype),
            (false, _) => ZoneLookup::NoName,
        }
    }
}

fn too_large() -> String {
    format!("a zone has at most {MAX_RECORDS} records in {MAX_RECORD_BYTES} bytes: divide it")
}

fn slice(bytes: &[u8], at: u32, len: u16) -> &[u8] {
    let at = at as usize;
    bytes.get(at..at + usize::from(len)).debug_unwrap()
}

/// Appends a label in lower case. A zero ends it, so zeros within it are written as two bytes, in the order of RFC 4034
/// section 6.1.
fn push_label(key: &mut Vec<u8>, label: &[u8]) {
    for byte in label {
        match byte {
            0 | 1 => key.extend([1, byte + 1]),
            _ => key.push(byte.to_ascii_lowercase()),
        }
    }
    key.push(0);
}

/// Appends the records of a set without repetitions, with the lowest TTL (RFC 2181 section 5.2).
fn keep_distinct(bytes: &[u8], set: &[RecordEntry], kept: &mut Vec<RecordEntry>) {
    let [first, _, ..] = set else {
        kept.extend(set);
        return;
    };
    // Signatures have the TTLs of the sets that they sign.
    let ttl = set.iter().map(|record| record.ttl).min().filter(|_| first.rtype != rtype::RRSIG);
    let ignores_case = is_one_name(first.rtype);
    let mut seen = HashSet::with_capacity(set.len());
    for record in set {
        let rdata = slice(bytes, record.rdata_at, record.rdata_len);
        if seen.insert(if ignores_case { rdata.to_ascii_lowercase() } else { rdata.to_vec() }) {
            kept.push(RecordEntry { ttl: ttl.unwrap_or(record.ttl), ..*record });
        }
    }
}

/// The records of one type among those of a name, which are sorted by type.
fn of_type(records: &[RecordEntry], rtype: u16) -> &[RecordEntry] {
    let start = records.partition_point(|record| record.rtype < rtype);
    let end = records.partition_point(|record| record.rtype <= rtype);
    records.get(start..end).debug_unwrap()
}

fn select(records: &[RecordEntry], qtype: u16) -> ZoneLookup<'_> {
    let found = if qtype == rtype::ANY { records } else { of_type(records, qtype) };
    if !found.is_empty() {
        return ZoneLookup::Found(found);
    }
    let is_address = matches!(qtype, rtype::A | rtype::AAAA);
    match (of_type(records, rtype::CNAME), of_type(records, rtype::ANAME)) {
        ([alias, ..], _) => ZoneLookup::Alias(alias),
        ([], [alias, ..]) if is_address => ZoneLookup::Flattened(alias),
        _ => ZoneLookup::NoData,
    }
}
