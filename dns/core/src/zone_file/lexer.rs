//! Splits a zone file into entries (RFC 1035 section 5.1): the words of a line, or of several lines in parentheses. Pure.
//!
//! Words keep their escapes: whether `\.` separates labels depends on what the word is.

use usher_invariant::DebugUnwrap as _;

use super::{LineError, MAX_WORDS};

/// A word, or the text between quotes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Word<'t> {
    /// The text with its escapes, without the quotes.
    pub(super) text: &'t [u8],
    pub(super) is_quoted: bool,
    /// Whether nothing separates it from the word before, as in `alpn="h2"`.
    pub(super) is_joined: bool,
    pub(super) line: u32,
}

/// Beginning of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EntryStart {
    /// A word: an owner or a directive.
    Word,
    /// A blank: the owner is that of the entry before.
    Blank,
}

/// The rest of a zone file.
pub(super) struct ZoneLexer<'t> {
    text: &'t [u8],
    at: usize,
    line: u32,
}

/// The bytes that end a word.
const ENDS_WORD: [bool; 256] = {
    let mut ends = [false; 256];
    let bytes = b" \t\r\n\x0b\x0c;()\"";
    let mut at = 0;
    while at < bytes.len() {
        #[allow(clippy::indexing_slicing, reason = "evaluated by the compiler")]
        {
            ends[bytes[at] as usize] = true;
        }
        at += 1;
    }
    ends
};

fn ends_word(byte: u8) -> bool {
    ENDS_WORD.get(usize::from(byte)).copied().debug_unwrap()
}

impl<'t> ZoneLexer<'t> {
    /// `line` is the number of the first line.
    pub(super) fn new(text: &'t [u8], line: u32) -> Self {
        Self { text, at: 0, line }
    }

    /// Replaces `words` by those of the next entry. Returns `None` at the end of the file.
    pub(super) fn next_entry(&mut self, words: &mut Vec<Word<'t>>) -> Result<Option<EntryStart>, LineError> {
        words.clear();
        let mut start = None;
        // How many parentheses are open, and the line of the first.
        let mut depth = 0_usize;
        let mut opened = self.line;
        let mut word_end = usize::MAX;
        loop {
            let Some(&byte) = self.text.get(self.at) else {
                if depth > 0 {
                    let text = "`(` is not closed: write `)` after the last value of the record";
                    return Err(LineError::new(opened, text));
                }
                return Ok(start.filter(|_| !words.is_empty()));
            };
            match byte {
                b'\n' => {
                    self.at += 1;
                    self.line += 1;
                    if depth == 0 {
                        if !words.is_empty() {
                            return Ok(start);
                        }
                        start = None;
                    }
                    continue;
                }
                b' ' | b'\t' | b'\r' | 0x0b | 0x0c => {
                    self.at += 1;
                    start.get_or_insert(EntryStart::Blank);
                    continue;
                }
                b';' => self.skip_comment(),
                b'(' => {
                    self.at += 1;
                    opened = if depth == 0 { self.line } else { opened };
                    depth += 1;
                }
                b')' if depth == 0 => {
                    return Err(LineError::new(self.line, "`)` has no `(` before it: remove it, or write `\\)`"));
                }
                b')' => {
                    self.at += 1;
                    depth -= 1;
                }
                _ if words.len() >= MAX_WORDS => {
                    return Err(LineError::new(self.line, format!("a record has at most {MAX_WORDS} words")));
                }
                _ => {
                    let is_joined = word_end == self.at;
                    let line = self.line;
                    let is_quoted = byte == b'"';
                    let text = if is_quoted { self.quoted()? } else { self.word() };
                    words.push(Word { text, is_quoted, is_joined, line });
                    word_end = self.at;
                }
            }
            start.get_or_insert(EntryStart::Word);
        }
    }

    fn skip_comment(&mut self) {
        let rest = self.text.get(self.at..).debug_unwrap();
        self.at += rest.iter().position(|byte| *byte == b'\n').unwrap_or(rest.len());
    }

    fn word(&mut self) -> &'t [u8] {
        let start = self.at;
        while let Some(&byte) = self.text.get(self.at) {
            match byte {
                b'\\' => self.at += self.escape_len(),
                _ if ends_word(byte) => break,
                _ => self.at += 1,
            }
        }
        self.text.get(start..self.at).debug_unwrap()
    }

    /// The length of a backslash and what it escapes, which is not the end of the line.
    fn escape_len(&self) -> usize {
        if self.text.get(self.at + 1).is_some_and(|next| *next != b'\n') { 2 } else { 1 }
    }

    fn quoted(&mut self) -> Result<&'t [u8], LineError> {
        self.at += 1;
        let start = self.at;
        loop {
            match self.text.get(self.at) {
                Some(b'"') => {
                    self.at += 1;
                    return Ok(self.text.get(start..self.at - 1).debug_unwrap());
                }
                Some(b'\\') => self.at += self.escape_len(),
                Some(b'\n') | None => {
                    let text = "a string has no closing quote on its line: write `\"` after it, and `\\\"` for a quote \
                                within it; split a long string into several in parentheses";
                    return Err(LineError::new(self.line, text));
                }
                Some(_) => self.at += 1,
            }
        }
    }
}
