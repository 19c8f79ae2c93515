//! The values of a record, taken one after the other, and the texts that several record types share. Pure.

use std::str::{FromStr, from_utf8};

use usher_invariant::DebugUnwrap as _;

use super::{LineError, lexer::Word, name};

/// Maximum length of a `<character-string>` (RFC 1035 section 3.3).
const MAX_STRING: usize = 255;

/// The values that are left of a record.
pub(super) struct Words<'w, 't> {
    rest: &'w [Word<'t>],
    /// The line of the last value taken.
    line: u32,
    /// The type of the record, for messages.
    rtype: &'w str,
}

impl<'w, 't> Words<'w, 't> {
    /// `line` is that of the word before the values.
    pub(super) fn new(words: &'w [Word<'t>], line: u32, rtype: &'w str) -> Self {
        Self { rest: words, line, rtype }
    }

    /// An error in the value taken last.
    pub(super) fn error(&self, text: impl AsRef<str>) -> LineError {
        LineError::new(self.line, format!("{}: {}", self.rtype, text.as_ref()))
    }

    /// The next value. `what` says what it is.
    pub(super) fn next(&mut self, what: &str) -> Result<Word<'t>, LineError> {
        let Some((word, rest)) = self.rest.split_first() else {
            return Err(self.error(format!("{what} is missing")));
        };
        (self.rest, self.line) = (rest, word.line);
        Ok(*word)
    }

    /// The next value if there is one.
    pub(super) fn next_if_any(&mut self) -> Option<Word<'t>> {
        self.next("").ok()
    }

    /// The next value if `is_wanted`.
    pub(super) fn next_if(&mut self, is_wanted: impl Fn(&Word<'t>) -> bool) -> Option<Word<'t>> {
        self.rest.first().filter(|word| is_wanted(word))?;
        self.next_if_any()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// A number, or another value that Rust's standard library parses.
    pub(super) fn parse<T: FromStr>(&mut self, what: &str) -> Result<T, LineError> {
        let word = self.next(what)?;
        self.parse_word(word.text, what)
    }

    /// The value of `text`, a part of the word taken last.
    pub(super) fn parse_word<T: FromStr>(&self, text: &[u8], what: &str) -> Result<T, LineError> {
        // Rust takes `+1` for a number, and other name servers do not.
        let value = from_utf8(text).ok().filter(|text| !text.starts_with('+')).and_then(|text| text.parse().ok());
        value.ok_or_else(|| self.error(format!("{:?} is not {what}", String::from_utf8_lossy(text))))
    }

    /// A domain name in wire format.
    pub(super) fn name(&mut self, origin: &[u8], out: &mut Vec<u8>) -> Result<(), LineError> {
        let word = self.next("a domain name")?;
        name::encode(word.text, origin, out).map_err(|text| self.error(text))?;
        out.push(0);
        Ok(())
    }

    /// A `<character-string>`: a length byte and up to 255 bytes.
    pub(super) fn string(&mut self, out: &mut Vec<u8>) -> Result<(), LineError> {
        let word = self.next("a string")?;
        let length = out.len();
        out.push(0);
        self.unescape(word.text, out)?;
        self.end_string(length, out)
    }

    /// Writes the length of the string that begins at `length`.
    pub(super) fn end_string(&self, length: usize, out: &mut [u8]) -> Result<(), LineError> {
        let bytes = out.len() - length - 1;
        let value = u8::try_from(bytes).map_err(|_| {
            self.error(format!(
                "a string has {bytes} bytes, but the maximum is {MAX_STRING}: divide it into several, as in ( \"part \
                 one \" \"part two\" ), which clients concatenate"
            ))
        })?;
        if let Some(byte) = out.get_mut(length) {
            *byte = value;
        }
        Ok(())
    }

    /// Appends a text without its escapes.
    pub(super) fn unescape(&self, text: &[u8], out: &mut Vec<u8>) -> Result<(), LineError> {
        unescape(text, out).map_err(|text| self.error(text))
    }

    /// All that is left, joined. Hexadecimal and base64 values may be divided.
    pub(super) fn joined(&mut self, what: &str) -> Result<Vec<u8>, LineError> {
        let mut text = self.next(what)?.text.to_vec();
        while let Some(word) = self.next_if_any() {
            text.extend_from_slice(word.text);
        }
        Ok(text)
    }

    /// Hexadecimal digits.
    pub(super) fn hex(&self, text: &[u8], out: &mut Vec<u8>) -> Result<(), LineError> {
        let wrong =
            |_| self.error(format!("{:?} is not hexadecimal (pairs of 0-9, a-f)", String::from_utf8_lossy(text)));
        out.extend(data_encoding::HEXLOWER_PERMISSIVE.decode(text).map_err(wrong)?);
        Ok(())
    }
}

/// Appends a text without its escapes.
pub(super) fn unescape(text: &[u8], out: &mut Vec<u8>) -> Result<(), String> {
    let mut rest = text;
    while let Some(at) = rest.iter().position(|byte| *byte == b'\\') {
        let (plain, escaped) = rest.split_at_checked(at).debug_unwrap();
        out.extend_from_slice(plain);
        let (byte, after) = name::unescape(escaped.get(1..).debug_unwrap())?;
        out.push(byte);
        rest = after;
    }
    out.extend_from_slice(rest);
    Ok(())
}

/// A duration in seconds: `3600`, `1h`, `1h30m`. Weeks, days, hours, minutes and seconds.
///
/// Values from 2^31 are 0 (RFC 2181 section 8).
pub(super) fn duration(text: &[u8]) -> Option<u32> {
    let mut total = 0_u64;
    let mut number = None;
    for (at, byte) in text.iter().enumerate() {
        let unit = match byte.to_ascii_lowercase() {
            digit @ b'0'..=b'9' => {
                number = Some((number.unwrap_or(0_u64) * 10 + u64::from(digit - b'0')).min(u64::from(u32::MAX) + 1));
                continue;
            }
            b's' => 1,
            b'm' => 60,
            b'h' => 3600,
            b'd' => 86_400,
            b'w' => 604_800,
            _ => return None,
        };
        total = total.saturating_add(number.take()? * unit);
        // Only a duration without any unit ends in a number.
        let is_last_number =
            text.get(at + 1..).is_some_and(|rest| !rest.is_empty() && rest.iter().all(u8::is_ascii_digit));
        if is_last_number {
            return None;
        }
    }
    total = total.saturating_add(number.unwrap_or_default());
    if text.is_empty() || total > u64::from(u32::MAX) {
        return None;
    }
    Some(u32::try_from(total).ok().filter(|seconds| *seconds < 1 << 31).unwrap_or_default())
}
