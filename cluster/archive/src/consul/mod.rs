//! Reads the state in snapshots of Consul 1.8 to 2.x as records of Usher's catalog.
//!
//! ```text
//!   LastIndex, then for each record: type (a byte), value (MessagePack with Go's field names)
//!   type, value ─► convert: catalog, acl ─► SnapshotRecord        unsupported ones ─► SkippedRecords, counted by name
//! ```
//!
//! The order of the records suits Usher's: a node, its services and checks, the next node; sessions before the keys
//! they hold. So only service names and the few binding rules are kept in memory. Reads never go below the index of the
//! restore, and all of Consul's indexes are lower. So only those are taken over that objects show in their own fields.

mod acl;
mod catalog;
mod convert;
mod data_dir;
mod fields;
mod json;
mod record_type;
#[cfg(test)]
mod tests;

use std::{
    borrow::Cow,
    collections::BTreeMap,
    fmt,
    io::{self, Read},
};

use rmpv::Value;
use usher_raft::MAX_SNAPSHOT_RECORD_BYTES;

pub(super) use self::convert::read;
pub use self::data_dir::resolve_data_dir;
use self::fields::RecordFields;

/// First bytes of a state: a map with one entry, `LastIndex`.
pub(super) const BEGINNING: &[u8] = b"\x81\xa9LastIndex";
/// Nesting depth of lists and objects.
const MAX_DEPTH: usize = 64;

/// Names of the records that were skipped because Usher does not support them, with their counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SkippedRecords(BTreeMap<String, u64>);

impl SkippedRecords {
    /// Whether nothing was skipped.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn note(&mut self, name: impl Into<String>) {
        *self.0.entry(name.into()).or_default() += 1;
    }
}

/// For example `2 ConfigEntry, 1 service of kind "connect-proxy"`.
impl fmt::Display for SkippedRecords {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, (name, count)) in self.0.iter().enumerate() {
            let comma = if number == 0 { "" } else { ", " };
            write!(formatter, "{comma}{count} {name}")?;
        }
        Ok(())
    }
}

/// Passes every record to `each` without conversion. An error of `each` ends it.
pub(super) fn dump(input: impl Read, mut each: impl FnMut(&ConsulRecord) -> io::Result<()>) -> io::Result<()> {
    let mut reader = ConsulStateReader::begin(input)?;
    while let Some(record) = reader.next()? {
        each(&record)?;
    }
    Ok(())
}

/// One record, not converted.
pub(super) struct ConsulRecord {
    kind: u8,
    value: Value,
    /// Bytes in the file, including the type.
    pub(super) length: u64,
}

impl ConsulRecord {
    /// Consul's name of its type.
    pub(super) fn name(&self) -> String {
        record_type::name(self.kind)
    }

    /// The key, if this is a key-value pair.
    pub(super) fn key(&self) -> Option<Cow<'static, str>> {
        (self.kind == record_type::KEY).then(|| RecordFields::of(&self.value).text("Key").into())
    }

    /// The whole record.
    pub(super) fn json(&self) -> serde_json::Value {
        // A config entry is packed twice: a string for its kind, then the entry itself.
        let mut packed = fields::bytes(&self.value);
        let inner = (self.kind == record_type::CONFIG_ENTRY).then(|| [value(&mut packed), value(&mut packed)]);
        match inner {
            Some([Ok(_), Ok(entry)]) => json::of(&entry),
            _ => json::of(&self.value),
        }
    }
}

/// Iterates over the records of a state.
struct ConsulStateReader<R> {
    input: CountingReader<R>,
    /// Index of the last change in the state.
    index: u64,
}

impl<R: Read> ConsulStateReader<R> {
    fn begin(input: R) -> io::Result<Self> {
        let mut input = CountingReader { input, read: 0 };
        let header = value(&mut input)?;
        let index = RecordFields::of(&header).number("LastIndex");
        Ok(Self { input, index })
    }

    fn next(&mut self) -> io::Result<Option<ConsulRecord>> {
        let before = self.input.read;
        let mut kind = [0];
        if self.input.read(&mut kind)? == 0 {
            return Ok(None);
        }
        let value = value(&mut self.input)?;
        Ok(Some(ConsulRecord { kind: kind[0], value, length: self.input.read - before }))
    }
}

fn value(input: &mut impl Read) -> io::Result<Value> {
    let mut limited = input.take(MAX_SNAPSHOT_RECORD_BYTES);
    rmpv::decode::read_value_with_max_depth(&mut limited, MAX_DEPTH).map_err(|error| {
        let reason = match limited.limit() {
            0 => format!("it has a record of more than {MAX_SNAPSHOT_RECORD_BYTES} bytes"),
            _ => error.to_string(),
        };
        io::Error::new(io::ErrorKind::InvalidData, format!("the state is damaged: {reason}"))
    })
}

/// Counts the bytes read.
struct CountingReader<R> {
    input: R,
    read: u64,
}

impl<R: Read> Read for CountingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.input.read(buffer)?;
        self.read += read as u64;
        Ok(read)
    }
}
