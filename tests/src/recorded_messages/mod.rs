//! Messages between agents as the release before writes them, from `testdata/released/RELEASE/messages`.
//!
//! A file has a line `NAME HEX` for each message of one protocol. The crate of the protocol has a test that reads each with
//! its decoder and writes it with its encoder. With `USHER_RECORD_MESSAGES=DIRECTORY` these tests write the files instead,
//! for a new release.

mod samples;

use std::{collections::BTreeMap, env, fmt::Debug, fs, path::PathBuf};

use rmpv::Value;

pub use self::samples::samples;
use crate::released;

/// Environment variable with a directory into which messages are recorded.
pub const USHER_RECORD_MESSAGES: &str = "USHER_RECORD_MESSAGES";

/// The recorded messages of one protocol.
#[derive(Debug)]
pub struct RecordedMessages {
    path: PathBuf,
    is_recording: bool,
    /// Those that are not checked yet, or those that are recorded.
    messages: BTreeMap<String, Vec<Vec<u8>>>,
    retired: Vec<&'static str>,
}

impl RecordedMessages {
    /// Calls `check`, which has to check every recorded message of the protocol.
    pub fn check_all(protocol: &str, check: impl FnOnce(&mut Self)) {
        let recording = env::var_os(USHER_RECORD_MESSAGES).map(|directory| crate::workspace().join(directory));
        let is_recording = recording.is_some();
        let path = recording.unwrap_or_else(|| released::before().join("messages")).join(format!("{protocol}.txt"));
        let mut this = Self { path, is_recording, messages: BTreeMap::new(), retired: Vec::new() };
        if is_recording {
            check(&mut this);
            return this.write();
        }
        this.read();
        check(&mut this);
        assert!(this.messages.is_empty(), "{}: no test reads {:?}", this.path.display(), this.messages.keys());
    }

    /// Skips messages that agents of the release before can read, but never send to each other.
    pub fn skip_retired(&mut self, names: &[&'static str]) {
        assert!(!self.is_recording, "a new release has no retired messages: delete the call that skips {names:?}");
        for name in names {
            self.take(name, Vec::new);
        }
        self.retired.extend(names);
    }

    /// Asserts that the value is written as recorded, and that the recorded bytes are read as this value.
    pub fn value<T: PartialEq + Debug>(
        &mut self,
        name: &str,
        value: &T,
        write: impl Fn(&T) -> Vec<u8>,
        read: impl Fn(&[u8]) -> T,
    ) {
        let recorded = self.bytes(name, &write(value));
        assert_eq!(&read(&recorded), value, "{name} is read as something else");
    }

    /// Like [`Self::value`] for several values, which get the numbers that are not retired.
    pub fn values<T: PartialEq + Debug>(
        &mut self,
        name: &str,
        values: impl IntoIterator<Item = T>,
        write: impl Fn(&T) -> Vec<u8>,
        read: impl Fn(&[u8]) -> T,
    ) {
        let retired = self.retired.clone();
        let names = (0..).map(|number| format!("{name} {number}")).filter(|name| !retired.contains(&name.as_str()));
        for (name, value) in names.zip(values) {
            self.value(&name, &value, &write, &read);
        }
    }

    /// Asserts that these bytes are the recorded ones, and returns them.
    pub fn bytes(&mut self, name: &str, written: &[u8]) -> Vec<u8> {
        let recorded = self.varying_bytes(name, written);
        assert_eq!(hex(written), hex(&recorded), "{name} is not written as recorded");
        recorded
    }

    /// The recorded bytes of a message that differs each time it is written, such as an encrypted one.
    pub fn varying_bytes(&mut self, name: &str, written: &[u8]) -> Vec<u8> {
        self.take(name, || vec![written.to_vec()]).remove(0)
    }

    /// Asserts that each recorded message of this name keeps all its fields when it is read and written again. They are in
    /// MessagePack or JSON, and may get further fields, which released agents pass over. `samples` are what a recording
    /// writes.
    pub fn named_fields<T>(
        &mut self,
        name: &str,
        samples: impl FnOnce() -> Vec<T>,
        write: impl Fn(&T) -> Vec<u8>,
        read: impl Fn(&[u8]) -> T,
    ) {
        for recorded in self.take(name, || samples().iter().map(&write).collect()) {
            let (recorded, written) = (parse(&recorded), parse(&write(&read(&recorded))));
            assert!(is_within(&recorded, &written), "{name} was recorded as\n{recorded}\nand is written as\n{written}");
        }
    }

    fn take(&mut self, name: &str, write: impl FnOnce() -> Vec<Vec<u8>>) -> Vec<Vec<u8>> {
        if self.is_recording {
            let written = write();
            assert!(self.messages.insert(name.to_owned(), written.clone()).is_none(), "{name} is recorded twice");
            return written;
        }
        self.messages.remove(name).unwrap_or_else(|| panic!("{} has no {name}", self.path.display()))
    }

    fn read(&mut self) {
        let text = fs::read_to_string(&self.path).unwrap_or_else(|error| panic!("{}: {error}", self.path.display()));
        for line in text.lines() {
            let (name, digits) = line.rsplit_once(' ').expect("a line has a name and bytes");
            let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).expect("bytes are in hexadecimal");
            self.messages.entry(name.to_owned()).or_default().push((0..digits.len()).step_by(2).map(byte).collect());
        }
    }

    fn write(&self) {
        let lines =
            self.messages.iter().flat_map(|(name, all)| all.iter().map(move |it| format!("{name} {}\n", hex(it))));
        fs::write(&self.path, lines.collect::<String>())
            .unwrap_or_else(|error| panic!("{}: {error}", self.path.display()));
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Parses a JSON object, or a sequence of MessagePack values. A leading version byte is such a value.
fn parse(mut bytes: &[u8]) -> Value {
    if bytes.starts_with(b"{") {
        return serde_json::from_slice(bytes).expect("it is JSON");
    }
    let next = || (!bytes.is_empty()).then(|| rmpv::decode::read_value(&mut bytes).expect("it is MessagePack"));
    Value::Array(std::iter::from_fn(next).collect())
}

/// Whether two values are equal, but for further fields in the maps of the second.
fn is_within(recorded: &Value, written: &Value) -> bool {
    match (recorded, written) {
        (Value::Map(recorded), Value::Map(written)) => recorded
            .iter()
            .all(|(key, value)| written.iter().any(|(other_key, other)| key == other_key && is_within(value, other))),
        (Value::Array(recorded), Value::Array(written)) => {
            recorded.len() == written.len() && recorded.iter().zip(written).all(|(one, other)| is_within(one, other))
        }
        _ => recorded == written,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_further_fields_are_tolerated() {
        let recorded = parse(br#"{"a": [{"x": 1}], "b": "t"}"#);
        for (written, expected) in [
            (r#"{"b": "t", "a": [{"x": 1, "y": 2}], "c": 0}"#, true),
            (r#"{"a": [{"renamed": 1}], "b": "t"}"#, false),
            (r#"{"a": [{"x": 0}], "b": "t"}"#, false),
            (r#"{"a": [{"x": 1}, {"x": 1}], "b": "t"}"#, false),
            (r#"{"a": [{"x": 1}]}"#, false),
        ] {
            assert_eq!(is_within(&recorded, &parse(written.as_bytes())), expected, "{written}");
        }
    }
}
