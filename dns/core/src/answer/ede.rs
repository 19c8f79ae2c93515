//! Extended DNS errors (RFC 8914): a code and a text with the reason for a negative or unusual answer. Only for clients
//! with EDNS. The text goes into the answer's buffer, so nothing is allocated.

use std::fmt::{Arguments, Write};

use usher_invariant::DebugUnwrap as _;

use super::response::{Answer, buffered};

/// Info codes (RFC 8914 section 5.2).
pub mod info_code {
    /// No specific code applies.
    pub(crate) const OTHER: u16 = 0;
    /// The answer may be out of date.
    pub const STALE_ANSWER: u16 = 3;
    /// The ACL hides whether the name exists.
    pub(crate) const PROHIBITED: u16 = 18;
    /// The name did not exist when the catalog was last up to date.
    pub const STALE_NXDOMAIN_ANSWER: u16 = 19;
    /// This server is not authoritative for the name.
    pub(crate) const NOT_AUTHORITATIVE: u16 = 20;
    /// The operation is not supported.
    pub(crate) const NOT_SUPPORTED: u16 = 21;
    /// No server that could know the answer responded.
    pub(crate) const NO_REACHABLE_AUTHORITY: u16 = 22;
}

/// Maximum length of the text in bytes: it fits into a plain UDP message beside a name and its SOA record.
const MAX_EXTRA_TEXT: usize = 160;

impl Answer<'_> {
    /// Sets the reason for the answer. The first one is kept: later ones follow from it.
    pub(super) fn set_ede(&mut self, code: u16, message: Arguments<'_>) {
        if !self.wants_ede || self.ede.is_some() {
            return;
        }
        let start = self.buffer.len();
        let mut text = BoundedText { out: &mut self.buffer, end: start + MAX_EXTRA_TEXT };
        // The only possible error is a truncated text.
        let _cut = text.write_fmt(message);
        self.ede = Some((code, buffered(start, self.buffer.len())));
    }
}

/// Writes up to a maximum length, and only whole characters.
struct BoundedText<'w> {
    out: &'w mut Vec<u8>,
    end: usize,
}

impl Write for BoundedText<'_> {
    fn write_str(&mut self, text: &str) -> std::fmt::Result {
        let room = self.end.saturating_sub(self.out.len());
        let fits = text.floor_char_boundary(room);
        self.out.extend_from_slice(text.get(..fits).debug_unwrap().as_bytes());
        if fits < text.len() { Err(std::fmt::Error) } else { Ok(()) }
    }
}
