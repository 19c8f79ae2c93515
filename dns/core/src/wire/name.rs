//! Names of records, in two parts, so that a part computed once serves every answer.
//!
//! A name is a sequence of labels, each after its length byte, without the root label. Most names end in the domain
//! (`node1.node` + `dc1.consul`): the head belongs to an instance, the tail to the configuration. Neither is copied
//! before the message is written.

use usher_invariant::DebugUnwrap as _;

use super::{MAX_LABEL, MAX_NAME, suffix_table::hash_name};

/// Bytes borrowed from the catalog's cache or the configuration, or stored in the answer's buffer.
#[derive(Clone, Copy, Debug)]
pub enum RecordBytes<'a> {
    Borrowed(&'a [u8]),
    /// Offset and length in the answer's buffer.
    InBuffer(u32, u16),
}

impl<'a> RecordBytes<'a> {
    /// The bytes. `buffer` is the answer's buffer.
    pub fn of<'b>(&self, buffer: &'b [u8]) -> &'b [u8]
    where
        'a: 'b,
    {
        match *self {
            Self::Borrowed(bytes) => bytes,
            Self::InBuffer(at, len) => {
                let at = at as usize;
                buffer.get(at..at + usize::from(len)).debug_unwrap()
            }
        }
    }
}

/// The name of a record, or one in its RDATA.
#[derive(Clone, Copy, Debug)]
pub enum RecordName<'a> {
    /// The query's name, in the case the client sent.
    Qname,
    /// Head and tail.
    Parts(RecordBytes<'a>, &'a [u8]),
}

impl<'a> RecordName<'a> {
    /// A name of two borrowed parts.
    pub fn lent(head: &'a [u8], tail: &'a [u8]) -> Self {
        Self::Parts(RecordBytes::Borrowed(head), tail)
    }

    /// A name of two borrowed parts; `None` if it is too long.
    pub fn joined(head: &'a [u8], tail: &'a [u8]) -> Option<Self> {
        (head.len() + tail.len() < MAX_NAME).then(|| Self::lent(head, tail))
    }

    /// Head and tail. `question` is the query's name.
    pub fn pieces<'b>(&self, question: &'b [u8], buffer: &'b [u8]) -> (&'b [u8], &'b [u8])
    where
        'a: 'b,
    {
        match *self {
            Self::Qname => (question, &[]),
            Self::Parts(head, tail) => (head.of(buffer), tail),
        }
    }

    /// Its uncompressed length in bytes.
    pub fn len(&self, question: &[u8], buffer: &[u8]) -> usize {
        let (head, tail) = self.pieces(question, buffer);
        head.len() + tail.len() + 1
    }

    /// Whether both are the same name, ignoring case. Length bytes are at most 63, so the comparison leaves them as
    /// they are.
    pub fn same(&self, other: &Self, question: &[u8], buffer: &[u8]) -> bool {
        let (head, tail) = self.pieces(question, buffer);
        let (other_head, other_tail) = other.pieces(question, buffer);
        if head.len() == other_head.len() {
            return head.eq_ignore_ascii_case(other_head) && tail.eq_ignore_ascii_case(other_tail);
        }
        if head.len() + tail.len() != other_head.len() + other_tail.len() {
            return false;
        }
        let lower = |byte: &u8| byte.to_ascii_lowercase();
        head.iter().chain(tail).map(lower).eq(other_head.iter().chain(other_tail).map(lower))
    }

    /// A hash that is equal for names that are the [`same`](Self::same).
    pub fn hash(&self, question: &[u8], buffer: &[u8]) -> u32 {
        let (head, tail) = self.pieces(question, buffer);
        hash_name(head.iter().chain(tail))
    }
}

/// The first label without its length, and the other labels. Both are empty for the root.
#[inline]
pub(crate) fn split_label(labels: &[u8]) -> (&[u8], &[u8]) {
    labels.split_first().map_or_default(|(length, rest)| rest.split_at_checked(usize::from(*length)).debug_unwrap())
}

/// Whether the name `labels` is at or below `ancestor`, ignoring case.
pub fn is_at_or_below(labels: &[u8], ancestor: &[u8]) -> bool {
    let mut rest = labels;
    while rest.len() > ancestor.len() {
        (_, rest) = split_label(rest);
    }
    // Length bytes are at most 63, so the comparison leaves them as they are.
    rest.eq_ignore_ascii_case(ancestor)
}

/// The text is not a valid DNS name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a name of labels of 1 to 63 bytes, 255 in all")]
pub struct InvalidName;

/// Appends the labels of `text`, which may end in a dot, to `out`. On an error `out` is unchanged.
pub fn encode_name(text: &str, out: &mut Vec<u8>) -> Result<(), InvalidName> {
    let start = out.len();
    let text = text.trim_suffix('.');
    for label in text.split('.') {
        let len = u8::try_from(label.len()).ok().filter(|len| (1..=MAX_LABEL).contains(&usize::from(*len)));
        let Some(len) = len else {
            out.truncate(start);
            return Err(InvalidName);
        };
        out.push(len);
        out.extend_from_slice(label.as_bytes());
    }
    if out.len() - start + 1 > MAX_NAME {
        out.truncate(start);
        return Err(InvalidName);
    }
    Ok(())
}

/// The labels of `text`.
pub fn encoded_name(text: &str) -> Result<Vec<u8>, InvalidName> {
    let mut out = Vec::with_capacity(text.len() + 1);
    encode_name(text, &mut out)?;
    Ok(out)
}

/// The name in presentation format, with a trailing dot.
pub fn display_name(labels: &[u8]) -> String {
    let mut text = String::new();
    let mut rest = labels;
    while let Some((len, after)) = rest.split_first() {
        let Some((label, after)) = after.split_at_checked(usize::from(*len)) else { break };
        for byte in label {
            match byte {
                b'.' | b'\\' => text.extend(['\\', char::from(*byte)]),
                b'!'..=b'~' => text.push(char::from(*byte)),
                _ => text.push_str(&format!("\\{byte:03}")),
            }
        }
        text.push('.');
        rest = after;
    }
    if text.is_empty() {
        text.push('.');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_encoded_or_refused() {
        let long = "l".repeat(63);
        let cases: &[(&str, Option<&[u8]>)] = &[
            ("consul", Some(b"\x06consul")),
            ("consul.", Some(b"\x06consul")),
            ("dc1.consul", Some(b"\x03dc1\x06consul")),
            ("weird name!", Some(b"\x0bweird name!")),
            ("", None),
            (".", None),
            ("a..b", None),
            (".a", None),
            ("a..", None),
        ];
        for (text, want) in cases {
            assert_eq!(encoded_name(text).ok().as_deref(), *want, "{text:?}");
        }
        assert!(encoded_name(&long).is_ok());
        assert_eq!(encoded_name(&format!("{long}l")), Err(InvalidName));
        let all = format!("{long}.{long}.{long}.{}", "x".repeat(61));
        assert_eq!(encoded_name(&all).map(|labels| labels.len()), Ok(254));
        assert_eq!(encoded_name(&format!("{all}x")), Err(InvalidName), "256 bytes with the root");
    }

    #[test]
    fn an_error_leaves_the_buffer_as_it_was() {
        let mut out = b"before".to_vec();
        assert!(encode_name("good..bad", &mut out).is_err());
        assert_eq!(out, b"before");
    }

    #[test]
    fn names_compare_across_their_pieces_and_case() {
        let whole = RecordName::lent(b"\x02n1\x04node\x03dc1\x06consul", b"");
        let split = RecordName::lent(b"\x02N1\x04node", b"\x03dc1\x06consul");
        let other = RecordName::lent(b"\x02n2\x04node", b"\x03dc1\x06consul");
        assert!(whole.same(&split, b"", b""));
        assert!(!whole.same(&other, b"", b""));
        assert_eq!(whole.hash(b"", b""), split.hash(b"", b""));
        assert_ne!(whole.hash(b"", b""), other.hash(b"", b""));
        assert!(RecordName::Qname.same(&split, b"\x02n1\x04node\x03dc1\x06CONSUL", b""));
        let kept = RecordName::Parts(RecordBytes::InBuffer(1, 8), b"\x03dc1\x06consul");
        assert!(kept.same(&whole, b"", b"x\x02n1\x04node"));
        assert_eq!(kept.len(b"", b"x\x02n1\x04node"), 20);
    }

    #[test]
    fn special_bytes_are_escaped() {
        assert_eq!(display_name(b"\x03a.b\x02\x00\xff"), "a\\.b.\\000\\255.");
        assert_eq!(display_name(b""), ".");
    }
}
