//! The query's name in the two forms that answers need: labels as received, and lower-case text with dots.
//!
//! The text is a copy of the labels with each length byte replaced by a dot. So any run of labels is one slice of it: a
//! tag of several labels, or a node name with dots, is looked up without building a string.

use usher_invariant::DebugUnwrap as _;

use super::{MAX_LABEL, MAX_NAME};

/// Maximum number of labels in a name of 255 bytes.
const MAX_LABELS: usize = 127;
/// Maximum number of compression pointers followed in one name.
const MAX_POINTERS: usize = 126;

/// A name parsed from a message. Reused for each query.
#[derive(Clone)]
pub struct QName {
    wire: [u8; MAX_NAME],
    text: [u8; MAX_NAME],
    starts: [u8; MAX_LABELS],
    len: u8,
    label_count: u8,
    has_escapes: bool,
}

impl Default for QName {
    fn default() -> Self {
        Self {
            wire: [0; MAX_NAME],
            text: [0; MAX_NAME],
            starts: [0; MAX_LABELS],
            len: 0,
            label_count: 0,
            has_escapes: false,
        }
    }
}

impl QName {
    /// Parses the name at offset `at` of `packet`. Returns the offset after it.
    pub fn read(&mut self, packet: &[u8], at: usize) -> Option<usize> {
        self.clear();
        let mut at = at;
        let mut after = None;
        let mut pointers = 0;
        loop {
            let head = usize::from(*packet.get(at)?);
            match head & 0xc0 {
                0x00 if head == 0 => return Some(after.unwrap_or(at + 1)),
                0x00 => {
                    self.push(packet.get(at + 1..at + 1 + head)?)?;
                    at += 1 + head;
                }
                0xc0 => {
                    let low = usize::from(*packet.get(at + 1)?);
                    pointers += 1;
                    if pointers > MAX_POINTERS {
                        return None;
                    }
                    after.get_or_insert(at + 2);
                    at = (head & 0x3f) << 8 | low;
                }
                _ => return None,
            }
        }
    }

    /// Sets the name from `labels`.
    pub fn set(&mut self, labels: &[u8]) -> Option<()> {
        self.clear();
        let mut rest = labels;
        while let Some((len, after)) = rest.split_first() {
            let (label, after) = after.split_at_checked(usize::from(*len))?;
            self.push(label)?;
            rest = after;
        }
        Some(())
    }

    /// The labels as received, without the root label.
    pub fn wire(&self) -> &[u8] {
        self.wire.get(..usize::from(self.len)).debug_unwrap()
    }

    /// The labels in lower case, each after a dot.
    pub(crate) fn text(&self) -> &[u8] {
        self.text.get(..usize::from(self.len)).debug_unwrap()
    }

    /// The number of labels.
    pub fn label_count(&self) -> usize {
        usize::from(self.label_count)
    }

    /// The labels `from..to` in lower case, separated by dots.
    pub fn span(&self, from: usize, to: usize) -> &[u8] {
        if from >= to {
            return &[];
        }
        let end = self.starts().get(to).copied().unwrap_or(self.len);
        let Some(start) = self.starts().get(from) else { return &[] };
        self.text.get(usize::from(*start) + 1..usize::from(end)).debug_unwrap()
    }

    /// One label in lower case.
    pub fn label(&self, at: usize) -> &[u8] {
        self.span(at, at + 1)
    }

    /// Whether a label has a byte that is escaped in presentation format. Consul compares names in that format, so such
    /// a name never matches one in the catalog.
    pub fn has_escapes(&self) -> bool {
        self.has_escapes
    }

    /// The number of labels before `domain`, or `None` if the name is not at or below it. `domain` is lower-case text
    /// with `labels` labels.
    pub fn labels_before(&self, domain: &str, labels: usize) -> Option<usize> {
        let from = self.label_count().checked_sub(labels).filter(|_| labels > 0)?;
        (self.span(from, self.label_count()) == domain.as_bytes()).then_some(from)
    }

    /// Sets the name to the root.
    pub(super) fn clear(&mut self) {
        self.len = 0;
        self.label_count = 0;
        self.has_escapes = false;
    }

    fn starts(&self) -> &[u8] {
        self.starts.get(..self.label_count()).debug_unwrap()
    }

    #[inline]
    fn push(&mut self, label: &[u8]) -> Option<()> {
        let start = usize::from(self.len);
        let end = start + 1 + label.len();
        if label.is_empty() || label.len() > MAX_LABEL || end >= MAX_NAME {
            return None;
        }
        let (length, wire) = self.wire.get_mut(start..end)?.split_first_mut()?;
        *length = u8::try_from(label.len()).ok()?;
        let (dot, text) = self.text.get_mut(start..end)?.split_first_mut()?;
        *dot = b'.';
        let mut forms = 0;
        for ((copy, lower), byte) in wire.iter_mut().zip(text).zip(label) {
            let form = *BYTE_FORMS.get(usize::from(*byte))?;
            (*copy, [*lower, _]) = (*byte, form.to_le_bytes());
            forms |= form;
        }
        self.has_escapes |= forms > 0xff;
        *self.starts.get_mut(usize::from(self.label_count))? = self.len;
        self.label_count += 1;
        self.len = u8::try_from(end).ok()?;
        Some(())
    }
}

/// Whether the label can be part of a name in the catalog: see [`QName::has_escapes`].
pub(crate) fn has_no_escapes(label: &[u8]) -> bool {
    !label.iter().copied().any(escaped)
}

/// Whether the byte is escaped in presentation format.
const fn escaped(byte: u8) -> bool {
    matches!(byte, 0..=b' ' | 0x7f.. | b'.' | b'\'' | b'@' | b';' | b'(' | b')' | b'"' | b'\\')
}

/// Each byte in lower case. The high byte is 1 if it is escaped.
#[expect(clippy::indexing_slicing, reason = "the compiler evaluates it")]
static BYTE_FORMS: [u16; 256] = {
    let mut forms = [0x100; 256];
    let mut byte = 0_u8;
    while byte < u8::MAX {
        byte += 1;
        forms[byte as usize] = u16::from_le_bytes([byte.to_ascii_lowercase(), escaped(byte) as u8]);
    }
    forms
};

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::name::encoded_name;

    fn named(text: &str) -> QName {
        let mut name = QName::default();
        name.set(&encoded_name(text).unwrap()).unwrap();
        name
    }

    #[test]
    fn spans_are_lower_case_with_dots() {
        let name = named("A.b.Web.SERVICE.consul");
        assert_eq!(name.label_count(), 5);
        assert_eq!(name.span(0, 2), b"a.b");
        assert_eq!(name.span(2, 3), b"web");
        assert_eq!(name.label(4), b"consul");
        assert_eq!(name.span(3, 3), b"");
        assert_eq!(name.span(4, 9), b"consul");
        assert_eq!(name.span(9, 12), b"");
        assert_eq!(name.wire(), b"\x01A\x01b\x03Web\x07SERVICE\x06consul");
    }

    #[test]
    fn a_domain_matches_whole_labels() {
        assert_eq!(named("web.service.consul").labels_before("consul", 1), Some(2));
        assert_eq!(named("consul").labels_before("consul", 1), Some(0));
        assert_eq!(named("notconsul").labels_before("consul", 1), None);
        assert_eq!(named("a.alt.test").labels_before("alt.test", 2), Some(1));
        assert_eq!(named("a.test").labels_before("alt.test", 2), None);
        assert_eq!(named("a.test").labels_before("", 0), None, "no domain");
        let mut dotted = QName::default();
        dotted.set(b"\x08alt.test").unwrap();
        assert_eq!(dotted.labels_before("alt.test", 2), None, "a dot inside a label divides nothing");
        dotted.set(b"\x01a\x04b.co\x04test").unwrap();
        assert_eq!(dotted.labels_before("co.test", 2), None);
    }

    #[test]
    fn bad_encodings_are_refused() {
        let mut name = QName::default();
        let cases: &[(&[u8], usize, Option<usize>)] = &[
            (b"\x01a\x00", 0, Some(3)),
            (b"\x00", 0, Some(1)),
            (b"", 0, None),
            (b"\x01", 0, None),
            (b"\x01a", 0, None),
            (b"\x3faaa", 0, None),
            (b"\x80abc\x00", 0, None),
            (b"\x40abc\x00", 0, None),
            (b"\xc0\x00", 0, None),
            (b"\xc0", 0, None),
            (b"\xc0\xff", 0, None),
            (b"\x01x\x00\x01a\xc0\x00rest", 3, Some(7)),
        ];
        for (packet, at, want) in cases {
            assert_eq!(name.read(packet, *at), *want, "{packet:02x?}");
        }
    }

    #[test]
    fn a_name_has_at_most_255_bytes() {
        let mut packet = Vec::new();
        for _ in 0..3 {
            packet.push(63);
            packet.extend([b'a'; 63]);
        }
        packet.push(61);
        packet.extend([b'a'; 61]);
        packet.push(0);
        let mut name = QName::default();
        assert_eq!(packet.len(), 255);
        assert_eq!(name.read(&packet, 0), Some(255));
        let mut longer = packet.clone();
        longer.splice(192..193, [62, b'a']);
        assert_eq!(name.read(&longer, 0), None);
        // A label and a pointer back to it: the maximum length ends the loop.
        assert_eq!(name.read(b"\x01a\xc0\x00", 0), None);
    }

    #[test]
    fn bytes_that_need_escaping_are_noticed() {
        let mut name = QName::default();
        for (label, escaped) in
            [(&b"web"[..], false), (b"w b", true), (b"w.b", true), (b"\xc3\xbc", true), (b"_a-1", false)]
        {
            let mut packet = vec![u8::try_from(label.len()).unwrap()];
            packet.extend_from_slice(label);
            packet.push(0);
            name.read(&packet, 0).unwrap();
            assert_eq!(name.has_escapes(), escaped, "{label:?}");
        }
    }
}
