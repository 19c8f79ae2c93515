//! The tags of up to 64 instances, each with the set of those that have it.
//!
//! A zone has names for every tag of a service, so a query for one must not read them all.

use std::cmp::Ordering;

use crate::query_target::TagFilter;

/// Tags with a bit for each instance. They are sorted from their ends, so that those below a name are neighbours.
#[derive(Debug)]
pub(super) struct TagIndex(Box<[(Box<str>, u64)]>);

fn backwards(tag: &str) -> impl Iterator<Item = u8> + Clone {
    tag.bytes().rev().map(|byte| byte.to_ascii_lowercase())
}

fn compare(one: &str, other: &str) -> Ordering {
    backwards(one).cmp(backwards(other))
}

impl TagIndex {
    /// Takes the tags of each instance, or the names of its ports.
    pub(super) fn new<'t>(instances: impl Iterator<Item = impl IntoIterator<Item = &'t String>>) -> Self {
        let numbered = instances.zip(0..u64::BITS);
        let mut all: Vec<_> =
            numbered.flat_map(|(tags, at)| tags.into_iter().map(move |tag| (&**tag, 1 << at))).collect();
        all.sort_unstable_by(|one, other| compare(one.0, other.0));
        let merge = |same: &[(&str, u64)]| Some((same.first()?.0.into(), same.iter().fold(0, |set, it| set | it.1)));
        Self(all.chunk_by(|one, next| one.0.eq_ignore_ascii_case(next.0)).filter_map(merge).collect())
    }

    /// The instances that the filter selects. Without a tag all bits are set.
    pub(super) fn select(&self, filter: TagFilter<'_>) -> u64 {
        let with = |tag: &str| {
            let at = self.0.binary_search_by(|(own, _)| compare(own, tag)).ok();
            at.and_then(|at| self.0.get(at)).map_or(0, |(_, set)| *set)
        };
        match filter {
            TagFilter::All(tags) => tags.split('.').fold(u64::MAX, |set, tag| set & with(tag)),
            TagFilter::Any => u64::MAX,
            TagFilter::One(tag) => with(tag),
        }
    }

    /// Whether a tag ends in a dot and `name`.
    pub(super) fn has_tag_below(&self, name: &str) -> bool {
        let end = backwards(name).chain(*b".");
        let first = self.0.partition_point(|(own, _)| backwards(own).lt(end.clone()));
        self.0.get(first).is_some_and(|(own, _)| backwards(own).take(name.len() + 1).eq(end))
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        #[test]
        fn it_finds_what_reading_every_tag_finds(instances in vec(vec("[aAb.-]{0,3}", 0..4), 0..=64), name in "[ab.-]{0,3}") {
            let index = TagIndex::new(instances.iter().map(Vec::as_slice));
            for filter in [TagFilter::One(&name), TagFilter::All(&name), TagFilter::Any] {
                for (at, tags) in instances.iter().enumerate() {
                    let is_selected = index.select(filter) >> at & 1 == 1;
                    prop_assert_eq!(is_selected, filter.matches(tags.iter().map(String::as_str)));
                }
            }
            let is_below = |tag: &String| tag.to_ascii_lowercase().ends_with(&format!(".{name}"));
            prop_assert_eq!(index.has_tag_below(&name), instances.iter().flatten().any(is_below));
        }
    }
}
