//! Streaming parser of a JSON list. It returns each item as soon as it is complete, so that a list can have any length. Pure.

use serde::de::{DeserializeOwned, Error as _};

/// State of the parser. `null` and empty input are lists without items.
#[derive(Debug, Default)]
pub(crate) struct JsonListParser {
    /// Input that is not a complete item yet.
    text: Vec<u8>,
    /// Number of its bytes that are scanned.
    seen: usize,
    /// Number of lists and objects that are open there.
    depth: usize,
    in_text: bool,
    escaped: bool,
}

impl JsonListParser {
    /// Adds input.
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.text.extend_from_slice(bytes);
    }

    /// Returns the next complete item.
    pub(crate) fn next<T: DeserializeOwned>(&mut self) -> Option<serde_json::Result<T>> {
        while let Some(&byte) = self.text.get(self.seen) {
            self.seen += 1;
            if self.in_text {
                self.in_text = self.escaped || byte != b'"';
                self.escaped = !self.escaped && byte == b'\\';
                continue;
            }
            match byte {
                b'"' => self.in_text = true,
                b'{' | b'[' => {
                    self.depth += 1;
                    if self.depth == 1 {
                        self.drop_seen();
                    }
                }
                // Between two items, and at the end.
                b',' | b']' if self.depth == 1 => {
                    let item = self.text.get(..self.seen - 1).unwrap_or_default();
                    let item = (!item.trim_ascii().is_empty()).then(|| serde_json::from_slice(item));
                    self.depth -= usize::from(byte == b']');
                    self.drop_seen();
                    if item.is_some() {
                        return item;
                    }
                }
                b'}' | b']' => self.depth = self.depth.saturating_sub(1),
                _ => {}
            }
        }
        None
    }

    /// Checks after the last input that the list is complete.
    pub(crate) fn finish(&self) -> serde_json::Result<()> {
        match self.text.trim_ascii() {
            b"" | b"null" if self.depth == 0 => Ok(()),
            _ => Err(serde_json::Error::custom("the list ends too early")),
        }
    }

    fn drop_seen(&mut self) {
        self.text.drain(..self.seen);
        self.seen = 0;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn read(text: &str, piece: usize) -> Result<Vec<Value>, serde_json::Error> {
        let (mut items, mut all) = (JsonListParser::default(), Vec::new());
        for bytes in text.as_bytes().chunks(piece) {
            items.push(bytes);
            while let Some(item) = items.next() {
                all.push(item?);
            }
        }
        items.finish().map(|()| all)
    }

    #[test]
    fn items_come_one_by_one_whatever_the_pieces() {
        let list = json!([{"a": "],{\"\\", "b": [1, [2]], "c": {}}, 3, "x,]", null, []]);
        let readable = serde_json::to_string_pretty(&list).unwrap();
        for text in [list.to_string(), readable] {
            for piece in [1, 2, 7, 1000] {
                assert_eq!(Value::Array(read(&text, piece).unwrap()), list, "{piece}");
            }
        }
        for text in ["", "null", "[]", " [ ]\n"] {
            assert!(read(text, 1).unwrap().is_empty(), "{text:?}");
        }
    }

    #[test]
    fn what_is_cut_off_or_no_list_is_an_error() {
        for text in ["[", "[1", "[1,", "[{\"a\":1}", "[{]}]", "nothing", "[1 2]"] {
            assert!(read(text, 3).is_err(), "{text:?}");
        }
    }
}
