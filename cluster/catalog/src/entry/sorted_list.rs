//! A persistent sorted list of a node's instances or checks, which is cheap to copy with one item changed.
//!
//! It is a B-tree of shared items that is searched by their ids, so no key is stored beside an item. A persistent
//! vector is far slower, because items are inserted and removed in the middle.
//!
//! With a map that has separate keys, registrations through three servers take 1.2 times as long.

use std::{cmp::Ordering, fmt, marker::PhantomData, sync::Arc};

use equivalent::{Comparable, Equivalent};
use imbl::{OrdSet, ordset};
use usher_model::{AnyCase, Check, Service};

use super::difference::{ItemChange, changes_between};

/// Order of a list: two ids, compared without regard to ASCII case. The second decides where the first is equal.
pub trait SortOrder<T> {
    /// The sort key of an item.
    fn sort_key(item: &T) -> SortKey<'_>;
}

/// Sort key of an item.
#[derive(Clone, Copy, Debug)]
pub struct SortKey<'a>(&'a str, &'a str);

impl<'a> SortKey<'a> {
    /// Key of the item with `id`, in a list ordered by a single id.
    pub(super) fn by_id(id: &'a str) -> Self {
        Self(id, "")
    }

    /// Key of `second` within the group `first`.
    pub(super) fn in_group(first: &'a str, second: &'a str) -> Self {
        Self(first, second)
    }

    fn cmp(self, other: SortKey<'_>) -> Ordering {
        AnyCase(self.0).cmp(&AnyCase(other.0)).then_with(|| AnyCase(self.1).cmp(&AnyCase(other.1)))
    }
}

/// Orders by the item's own id.
#[derive(Clone, Copy, Debug)]
pub struct ById;

impl SortOrder<Service> for ById {
    fn sort_key(service: &Service) -> SortKey<'_> {
        SortKey::by_id(&service.id)
    }
}

impl SortOrder<Check> for ById {
    fn sort_key(check: &Check) -> SortKey<'_> {
        SortKey::by_id(&check.id)
    }
}

/// Orders by the instance a check belongs to, then by check id.
#[derive(Clone, Copy, Debug)]
pub(super) struct ByInstance;

impl SortOrder<Check> for ByInstance {
    fn sort_key(check: &Check) -> SortKey<'_> {
        SortKey::in_group(&check.service_id, &check.id)
    }
}

/// Shared items in order. A clone shares them and almost all of the structure.
pub struct SortedList<T, O = ById>(OrdSet<SortedItem<T, O>>);

impl<T, O: SortOrder<T>> SortedList<T, O> {
    /// Number of items.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the list is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Iterates over the items in order.
    pub fn iter(&self) -> SortedIter<'_, T, O> {
        SortedIter(self.0.iter())
    }

    /// The changes from an earlier version, in order.
    pub(crate) fn changes_since<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = ItemChange<'a, T>>
    where
        T: PartialEq,
    {
        let count = if self.0.ptr_eq(&earlier.0) { 0 } else { usize::MAX };
        let order = |one: &T, other: &T| O::sort_key(one).cmp(O::sort_key(other));
        changes_between(earlier.iter().take(count), self.iter().take(count), order)
    }

    /// The item with that key.
    pub(super) fn get(&self, key: SortKey<'_>) -> Option<&Arc<T>> {
        self.0.get(&key).map(|item| &item.0)
    }

    /// The items from that key on, in order.
    pub(super) fn range_from(&self, key: SortKey<'_>) -> impl Iterator<Item = &Arc<T>> {
        self.0.range::<_, SortKey<'_>>(key..).map(|item| &item.0)
    }

    /// Adds an item, or replaces the one with the same key.
    pub(super) fn put(&mut self, item: Arc<T>) {
        self.0.insert(SortedItem(item, PhantomData));
    }

    /// Removes the item with that key, if there is one.
    pub(super) fn remove(&mut self, key: SortKey<'_>) {
        self.0.remove(&key);
    }
}

impl<T, O: SortOrder<T>> FromIterator<Arc<T>> for SortedList<T, O> {
    fn from_iter<I: IntoIterator<Item = Arc<T>>>(items: I) -> Self {
        Self(items.into_iter().map(|item| SortedItem(item, PhantomData)).collect())
    }
}

impl<'a, T, O: SortOrder<T>> IntoIterator for &'a SortedList<T, O> {
    type IntoIter = SortedIter<'a, T, O>;
    type Item = &'a Arc<T>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<T, O> Clone for SortedList<T, O> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T, O> Default for SortedList<T, O> {
    fn default() -> Self {
        Self(OrdSet::new())
    }
}

impl<T: PartialEq, O: SortOrder<T>> PartialEq for SortedList<T, O> {
    fn eq(&self, other: &Self) -> bool {
        self.0.ptr_eq(&other.0) || self.iter().eq(other.iter())
    }
}

impl<T: fmt::Debug, O: SortOrder<T>> fmt::Debug for SortedList<T, O> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self.iter()).finish()
    }
}

/// Iterates over a list in order.
pub struct SortedIter<'a, T, O>(ordset::Iter<'a, SortedItem<T, O>, imbl::shared_ptr::DefaultSharedPtr>);

impl<'a, T, O: SortOrder<T>> Iterator for SortedIter<'a, T, O> {
    type Item = &'a Arc<T>;

    fn next(&mut self) -> Option<Self::Item> {
        self.0.next().map(|item| &item.0)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.0.size_hint()
    }
}

impl<T, O: SortOrder<T>> ExactSizeIterator for SortedIter<'_, T, O> {}

/// An item that is compared by its sort key.
struct SortedItem<T, O>(Arc<T>, PhantomData<O>);

impl<T, O> Clone for SortedItem<T, O> {
    fn clone(&self) -> Self {
        Self(self.0.clone(), PhantomData)
    }
}

impl<T, O: SortOrder<T>> Ord for SortedItem<T, O> {
    fn cmp(&self, other: &Self) -> Ordering {
        O::sort_key(&self.0).cmp(O::sort_key(&other.0))
    }
}

impl<T, O: SortOrder<T>> PartialOrd for SortedItem<T, O> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T, O: SortOrder<T>> PartialEq for SortedItem<T, O> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl<T, O: SortOrder<T>> Eq for SortedItem<T, O> {}

impl<T, O: SortOrder<T>> Equivalent<SortedItem<T, O>> for SortKey<'_> {
    fn equivalent(&self, item: &SortedItem<T, O>) -> bool {
        self.compare(item).is_eq()
    }
}

impl<T, O: SortOrder<T>> Comparable<SortedItem<T, O>> for SortKey<'_> {
    fn compare(&self, item: &SortedItem<T, O>) -> Ordering {
        self.cmp(O::sort_key(&item.0))
    }
}
