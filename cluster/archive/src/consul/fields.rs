//! Reads a record's fields by name, as Go encoded them.
//!
//! A field that is missing, nil or of another type reads as empty: versions differ in what they write, and one odd
//! field must not cost the rest. Text may contain invalid UTF-8, as the output of checks does; it is replaced.

use std::collections::BTreeMap;

use rmpv::Value;

/// Seconds from the year 1, Go's zero time, to 1970.
const YEAR_1: i64 = 62_135_596_800;

/// A record, or an object in one.
#[derive(Clone, Copy)]
pub(super) struct RecordFields<'a>(&'a [(Value, Value)]);

impl<'a> RecordFields<'a> {
    pub(super) fn of(value: &'a Value) -> Self {
        Self(value.as_map().map_or(&[], Vec::as_slice))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn get(&self, name: &str) -> &'a Value {
        let named = |(key, _): &&(Value, Value)| bytes(key) == name.as_bytes();
        self.0.iter().find(named).map_or(&Value::Nil, |(_, value)| value)
    }

    pub(super) fn text(&self, name: &str) -> String {
        text(self.get(name))
    }

    pub(super) fn bytes(&self, name: &str) -> &'a [u8] {
        bytes(self.get(name))
    }

    pub(super) fn flag(&self, name: &str) -> bool {
        self.get(name).as_bool().unwrap_or_default()
    }

    pub(super) fn number(&self, name: &str) -> u64 {
        self.get(name).as_u64().unwrap_or_default()
    }

    pub(super) fn signed(&self, name: &str) -> i64 {
        self.get(name).as_i64().unwrap_or_default()
    }

    pub(super) fn decimal(&self, name: &str) -> f64 {
        self.get(name).as_f64().unwrap_or_default()
    }

    pub(super) fn object(&self, name: &str) -> Self {
        Self::of(self.get(name))
    }

    pub(super) fn list(&self, name: &str) -> &'a [Value] {
        self.get(name).as_array().map_or(&[], Vec::as_slice)
    }

    pub(super) fn objects(&self, name: &str) -> impl Iterator<Item = Self> {
        self.list(name).iter().map(Self::of)
    }

    pub(super) fn texts(&self, name: &str) -> Vec<String> {
        texts(self.get(name))
    }

    /// An object with user-defined keys.
    pub(super) fn map<T>(&self, name: &str, value: impl Fn(&'a Value) -> T) -> BTreeMap<String, T> {
        self.object(name).0.iter().map(|(key, it)| (text(key), value(it))).collect()
    }

    pub(super) fn pairs(&self, name: &str) -> BTreeMap<String, String> {
        self.map(name, text)
    }

    /// A time in milliseconds since 1970; `None` for Go's zero time.
    pub(super) fn time(&self, name: &str) -> Option<u64> {
        let (seconds, nanoseconds) = time(self.get(name))?;
        let milliseconds = seconds.checked_mul(1000)?.checked_add(i64::from(nanoseconds / 1_000_000))?;
        u64::try_from(milliseconds).ok()
    }
}

/// The bytes of a string or binary value: Go uses either.
pub(super) fn bytes(value: &Value) -> &[u8] {
    match value {
        Value::String(text) => text.as_bytes(),
        Value::Binary(bytes) => bytes,
        _ => &[],
    }
}

pub(super) fn text(value: &Value) -> String {
    String::from_utf8_lossy(bytes(value)).into_owned()
}

pub(super) fn texts(list: &Value) -> Vec<String> {
    list.as_array().map_or(&[][..], Vec::as_slice).iter().map(text).collect()
}

/// A time as seconds since 1970 and nanoseconds. Accepts Go's binary format (version, seconds since the year 1,
/// nanoseconds, zone) and MessagePack's timestamps.
pub(super) fn time(value: &Value) -> Option<(i64, u32)> {
    match value {
        Value::Ext(-1, packed) => match packed.len() {
            4 => Some((i64::from(u32::from_be_bytes(packed.get(..4)?.try_into().ok()?)), 0)),
            8 => {
                let both = u64::from_be_bytes(packed.get(..8)?.try_into().ok()?);
                Some((i64::try_from(both & 0x3_ffff_ffff).ok()?, u32::try_from(both >> 34).ok()?))
            }
            12 => {
                let nanoseconds = u32::from_be_bytes(packed.get(..4)?.try_into().ok()?);
                Some((i64::from_be_bytes(packed.get(4..12)?.try_into().ok()?), nanoseconds))
            }
            _ => None,
        },
        value => {
            let packed = bytes(value);
            if !matches!((packed.first(), packed.len()), (Some(1), 15) | (Some(2), 16)) {
                return None;
            }
            let seconds = i64::from_be_bytes(packed.get(1..9)?.try_into().ok()?);
            let nanoseconds = u32::from_be_bytes(packed.get(9..13)?.try_into().ok()?);
            (seconds != 0).then_some((seconds.checked_sub(YEAR_1)?, nanoseconds))
        }
    }
}
