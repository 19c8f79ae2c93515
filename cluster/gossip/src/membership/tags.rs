//! The tags of a member. Every agent has those of all members, so they are kept as they travel, in one allocation.

use std::{collections::BTreeMap, fmt, sync::Arc};

use bytes::{Buf, BufMut};
use usher_invariant::DebugUnwrap as _;
use usher_model::{MemberRole, TagKey};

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
    /// Tags with any keys. Of several values for one key the last one counts.
    pub fn from_texts<K: AsRef<str> + Ord, V: AsRef<str>>(tags: impl IntoIterator<Item = (K, V)>) -> Self {
        let tags = BTreeMap::from_iter(tags);
        let mut texts = Vec::new();
        for (key, value) in &tags {
            put_text(&mut texts, key.as_ref());
            put_text(&mut texts, value.as_ref());
        }
        Self { texts: texts.into(), count: u16::try_from(tags.len()).debug_unwrap_or(u16::MAX) }
    }

    /// The value of a key.
    pub fn get(&self, key: TagKey) -> Option<&str> {
        self.get_by_text(key.as_str())
    }

    /// The same for a key that another member names, and this one may not know.
    pub(crate) fn get_by_text(&self, key: &str) -> Option<&str> {
        let (_, value) = self.pairs().find(|(other, _)| *other == key.as_bytes())?;
        str::from_utf8(value).ok()
    }

    /// Whether there is a value for a key.
    pub fn contains_key(&self, key: TagKey) -> bool {
        self.get(key).is_some()
    }

    /// Whether they are those of a server, and not of a client agent or of an unknown role.
    pub fn is_server(&self) -> bool {
        self.get(TagKey::Role).and_then(MemberRole::from_tag) == Some(MemberRole::Server)
    }

    /// All keys with their values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.pairs().filter_map(|(key, value)| str::from_utf8(key).ok().zip(str::from_utf8(value).ok()))
    }

    /// Adds or replaces a tag.
    pub fn insert(&mut self, key: TagKey, value: &str) {
        self.set(key, Some(value));
    }

    /// Sets a tag; `None` removes it. Returns whether that is a change.
    pub fn set(&mut self, key: TagKey, value: Option<&str>) -> bool {
        if self.get(key) == value {
            return false;
        }
        let others = self.iter().filter(|(other, _)| *other != key.as_str());
        *self = Self::from_texts(others.chain(value.map(|value| (key.as_str(), value))));
        true
    }

    /// These tags, with one added or replaced.
    #[must_use]
    pub fn with(&self, key: TagKey, value: &str) -> Self {
        let mut tags = self.clone();
        tags.insert(key, value);
        tags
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
        Ok(if is_ordered { tags } else { Self::from_texts(tags.iter()) })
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

impl<V: AsRef<str>> FromIterator<(TagKey, V)> for MemberTags {
    fn from_iter<I: IntoIterator<Item = (TagKey, V)>>(tags: I) -> Self {
        Self::from_texts(tags.into_iter().map(|(key, value)| (key.as_str(), value)))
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
        assert_eq!(["dc", "role", "node"].map(|key| tags.get_by_text(key)), [Some(""), Some("node"), None]);
        assert_eq!(
            tags.with(TagKey::Datacenter, "dc1"),
            MemberTags::from_texts([["role", "node"], ["dc", "dc1"]].map(Into::into))
        );
    }

    #[test]
    fn unknown_tags_and_roles_are_passed_on() {
        let mut bytes = vec![0, 2];
        ["future", "1", "role", "gateway"].into_iter().for_each(|text| put_text(&mut bytes, text));
        let mut tags = MemberTags::decode(&mut &bytes[..]).unwrap();
        assert!(!tags.is_server());
        let changes = [Some("0s"), Some("0s"), None, None].map(|value| tags.set(TagKey::Stopping, value));
        assert_eq!(changes, [true, false, true, false]);
        let mut passed_on = Vec::new();
        tags.encode(&mut passed_on);
        assert_eq!(passed_on, bytes);
    }
}
