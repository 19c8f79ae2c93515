//! The tags of a member. Every agent has those of all members, so they are kept as they travel, in one allocation.

use std::{collections::BTreeMap, fmt, sync::Arc};

use bytes::{Buf, BufMut};
use usher_invariant::DebugUnwrap as _;

use crate::codec::{WireError, put_text, take_text};

const MAX_TAGS: usize = 128;
const MAX_TAG_BYTES: usize = 1024;

/// Keys and values that a member advertises, ordered by key. Clones share them.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct MemberTags {
    /// Keys and values in turn, each after its length.
    texts: Arc<[u8]>,
    count: u16,
}

impl MemberTags {
    /// The value of a key.
    pub fn get(&self, key: &str) -> Option<&str> {
        let (_, value) = self.pairs().find(|(other, _)| *other == key.as_bytes())?;
        str::from_utf8(value).ok()
    }

    /// Whether there is a value for a key.
    pub fn contains_key(&self, key: &str) -> bool {
        self.get(key).is_some()
    }

    /// All keys with their values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.pairs().filter_map(|(key, value)| str::from_utf8(key).ok().zip(str::from_utf8(value).ok()))
    }

    /// These tags, with one added or replaced.
    pub fn with(&self, key: &str, value: &str) -> Self {
        self.iter().chain([(key, value)]).collect()
    }

    pub(crate) fn encode(&self, buf: &mut impl BufMut) {
        buf.put_u16(self.count);
        buf.put_slice(&self.texts);
    }

    pub(crate) fn decode(buf: &mut &[u8]) -> Result<Self, WireError> {
        let count = buf.try_get_u16()?;
        if usize::from(count) > MAX_TAGS {
            return Err(WireError::TooLong("the list of a member's tags"));
        }
        let texts = *buf;
        let mut last_key = None;
        let mut is_ordered = true;
        for _ in 0..count {
            let key = Some(take_text(buf, MAX_TAG_BYTES, "a tag")?);
            take_text(buf, MAX_TAG_BYTES, "a tag")?;
            is_ordered &= std::mem::replace(&mut last_key, key) < key;
        }
        let tags = Self { texts: texts.get(..texts.len() - buf.len()).debug_unwrap().into(), count };
        Ok(if is_ordered { tags } else { tags.iter().collect() })
    }

    fn pairs(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let mut rest = &*self.texts;
        let mut next = move || {
            let length = rest.try_get_u16().ok()?;
            rest.split_off(..usize::from(length))
        };
        std::iter::from_fn(move || next().zip(next()))
    }
}

/// Of several values for one key the last one counts.
impl<K: AsRef<str>, V: AsRef<str>> FromIterator<(K, V)> for MemberTags {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(tags: I) -> Self {
        let owned = |(key, value): (K, V)| (key.as_ref().to_owned(), value.as_ref().to_owned());
        Self::from(&tags.into_iter().map(owned).collect::<BTreeMap<_, _>>())
    }
}

impl From<&BTreeMap<String, String>> for MemberTags {
    fn from(tags: &BTreeMap<String, String>) -> Self {
        let mut texts = Vec::new();
        for (key, value) in tags {
            put_text(&mut texts, key);
            put_text(&mut texts, value);
        }
        Self { texts: texts.into(), count: u16::try_from(tags.len()).debug_unwrap_or(u16::MAX) }
    }
}

impl fmt::Debug for MemberTags {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_that_arrive_in_any_order_mean_the_same_to_every_reader() {
        let mut bytes = vec![0, 3];
        ["role", "consul", "dc", "", "role", "node"].into_iter().for_each(|text| put_text(&mut bytes, text));
        let tags = MemberTags::decode(&mut &bytes[..]).unwrap();
        assert_eq!(tags.iter().collect::<Vec<_>>(), [("dc", ""), ("role", "node")]);
        assert_eq!(["dc", "role", "node"].map(|key| tags.get(key)), [Some(""), Some("node"), None]);
        assert_eq!(tags.with("dc", "dc1"), MemberTags::from_iter([("role", "node"), ("dc", "dc1")]));
    }
}
