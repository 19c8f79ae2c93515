//! The pairs in the order of their keys: a persistent B-tree whose branches know the highest index below them.
//!
//! So the index of a prefix takes two ways down the tree, however many keys have the prefix. A change copies the nodes on
//! the way to its key, if an earlier version shares them.

use std::{slice, sync::Arc};

use super::KvPair;

/// Maximum number of pairs in a leaf, and of subtrees in a branch.
const CAPACITY: usize = 16;

/// A clone shares everything.
#[derive(Clone, Debug, Default)]
pub(super) struct KvTree(Arc<TreeNode>);

/// Only the root may be empty. All leaves have the same depth.
#[derive(Clone, Debug)]
enum TreeNode {
    Leaf(Vec<Arc<KvPair>>),
    Branch(Vec<Subtree>),
}

#[derive(Clone, Debug)]
struct Subtree {
    first: Arc<KvPair>,
    /// The highest `modify_index` of its pairs.
    highest_index: u64,
    node: Arc<TreeNode>,
}

impl Default for TreeNode {
    fn default() -> Self {
        Self::Leaf(Vec::new())
    }
}

impl KvTree {
    pub(super) fn get(&self, key: &str) -> Option<&Arc<KvPair>> {
        let mut node = &*self.0;
        loop {
            match node {
                TreeNode::Leaf(pairs) => return pairs.get(find(pairs, key).ok()?),
                TreeNode::Branch(subtrees) => node = &subtrees.get(position(subtrees, |first| first <= key))?.node,
            }
        }
    }

    /// The last pair whose key sorts before `key`.
    pub(super) fn last_before(&self, key: &str) -> Option<&Arc<KvPair>> {
        let mut node = &*self.0;
        loop {
            match node {
                TreeNode::Leaf(pairs) => return pairs.iter().rfind(|pair| *pair.key < *key),
                TreeNode::Branch(subtrees) => node = &subtrees.get(position(subtrees, |first| first < key))?.node,
            }
        }
    }

    /// The pairs in order, after those at the beginning whose keys are `skipped`.
    pub(super) fn iter_after(&self, skipped: impl Fn(&str) -> bool) -> PairIter<'_> {
        let mut iter = PairIter { branches: Vec::new(), leaf: [].iter() };
        iter.descend(&self.0, skipped);
        iter
    }

    /// The highest `modify_index` of the keys with a prefix; 0 if there are none.
    pub(super) fn highest_index(&self, prefix: &str) -> u64 {
        self.0.highest_index(prefix)
    }

    /// Adds a pair. Returns the one that it replaces.
    pub(super) fn put(&mut self, pair: Arc<KvPair>) -> Option<Arc<KvPair>> {
        let root = Arc::make_mut(&mut self.0);
        let old = root.put(pair);
        if let Some(second) = root.split_if_full() {
            let first = Subtree::of(Arc::new(std::mem::take(root)));
            *root = TreeNode::Branch(first.into_iter().chain([second]).collect());
        }
        old
    }

    pub(super) fn remove(&mut self, key: &str) -> Option<Arc<KvPair>> {
        self.get(key)?;
        let old = Arc::make_mut(&mut self.0).remove(key);
        while let TreeNode::Branch(subtrees) = &*self.0
            && subtrees.len() <= 1
        {
            self.0 = subtrees.first().map_or_default(|only| only.node.clone());
        }
        old
    }

    pub(super) fn ptr_eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

fn find(pairs: &[Arc<KvPair>], key: &str) -> Result<usize, usize> {
    pairs.binary_search_by(|pair| (*pair.key).cmp(key))
}

/// The position of the last subtree whose first key `is_before` a place, or else of the first subtree.
fn position(subtrees: &[Subtree], is_before: impl Fn(&str) -> bool) -> usize {
    subtrees.partition_point(|subtree| is_before(&subtree.first.key)).saturating_sub(1)
}

impl Subtree {
    /// `None` for an empty node.
    fn of(node: Arc<TreeNode>) -> Option<Self> {
        let (first, highest_index) = node.summary()?;
        Some(Self { first, highest_index, node })
    }

    fn change<T>(&mut self, change: impl FnOnce(&mut TreeNode) -> T) -> T {
        let result = change(Arc::make_mut(&mut self.node));
        if let Some(summary) = self.node.summary() {
            (self.first, self.highest_index) = summary;
        }
        result
    }
}

impl TreeNode {
    fn len(&self) -> usize {
        match self {
            Self::Leaf(pairs) => pairs.len(),
            Self::Branch(subtrees) => subtrees.len(),
        }
    }

    /// Its first pair and its highest index.
    fn summary(&self) -> Option<(Arc<KvPair>, u64)> {
        Some(match self {
            Self::Leaf(pairs) => (pairs.first()?.clone(), pairs.iter().map(|it| it.modify_index).max()?),
            Self::Branch(all) => (all.first()?.first.clone(), all.iter().map(|it| it.highest_index).max()?),
        })
    }

    fn highest_index(&self, prefix: &str) -> u64 {
        let has_prefix = |pair: &KvPair| pair.key.starts_with(prefix);
        let subtrees = match self {
            Self::Leaf(pairs) => {
                return pairs.iter().filter(|it| has_prefix(it)).map(|it| it.modify_index).max().unwrap_or_default();
            }
            Self::Branch(subtrees) => subtrees,
        };
        let start = position(subtrees, |first| first < prefix);
        let end = position(subtrees, |first| first < prefix || first.starts_with(prefix));
        // The subtrees between these two have only keys with the prefix.
        let index_of = |(at, subtree): (usize, &Subtree)| match at == start || at == end {
            true => subtree.node.highest_index(prefix),
            false => subtree.highest_index,
        };
        subtrees.iter().enumerate().take(end + 1).skip(start).map(index_of).max().unwrap_or_default()
    }

    /// The node may have one item too many afterwards.
    fn put(&mut self, pair: Arc<KvPair>) -> Option<Arc<KvPair>> {
        match self {
            Self::Leaf(pairs) => match find(pairs, &pair.key) {
                Ok(at) => Some(std::mem::replace(pairs.get_mut(at)?, pair)),
                Err(at) => {
                    pairs.reserve_exact(1);
                    pairs.insert(at, pair);
                    None
                }
            },
            Self::Branch(subtrees) => {
                let at = position(subtrees, |first| first <= &*pair.key);
                let (old, second) = subtrees.get_mut(at)?.change(|node| (node.put(pair), node.split_if_full()));
                if let Some(second) = second {
                    subtrees.insert(at + 1, second);
                }
                old
            }
        }
    }

    /// Gives up its second half if it has too many items.
    fn split_if_full(&mut self) -> Option<Subtree> {
        if self.len() <= CAPACITY {
            return None;
        }
        Subtree::of(Arc::new(match self {
            Self::Leaf(pairs) => Self::Leaf(second_half(pairs)),
            Self::Branch(subtrees) => Self::Branch(second_half(subtrees)),
        }))
    }

    fn remove(&mut self, key: &str) -> Option<Arc<KvPair>> {
        match self {
            Self::Leaf(pairs) => Some(pairs.remove(find(pairs, key).ok()?)),
            Self::Branch(subtrees) => {
                let at = position(subtrees, |first| first <= key);
                let (old, left) = subtrees.get_mut(at)?.change(|node| (node.remove(key), node.len()));
                if left == 0 {
                    subtrees.remove(at);
                }
                join_if_small(subtrees, at);
                join_if_small(subtrees, at.saturating_sub(1));
                old
            }
        }
    }
}

fn second_half<T>(items: &mut Vec<T>) -> Vec<T> {
    let second = items.split_off(items.len() / 2);
    items.shrink_to_fit();
    second
}

/// Joins a subtree and the next one if together they fill half a node at most.
fn join_if_small(subtrees: &mut Vec<Subtree>, at: usize) {
    if let Some([subtree, next, ..]) = subtrees.get_mut(at..)
        && subtree.node.len() + next.node.len() <= CAPACITY / 2
    {
        subtree.change(|node| match (node, &*next.node) {
            (TreeNode::Leaf(pairs), TreeNode::Leaf(more)) => pairs.extend_from_slice(more),
            (TreeNode::Branch(subtrees), TreeNode::Branch(more)) => subtrees.extend_from_slice(more),
            // Neighbours have the same depth.
            _ => {}
        });
        subtrees.remove(at + 1);
    }
}

/// Iterates over pairs in order.
pub(super) struct PairIter<'a> {
    /// The subtrees that are left of each branch on the way to the leaf.
    branches: Vec<slice::Iter<'a, Subtree>>,
    leaf: slice::Iter<'a, Arc<KvPair>>,
}

impl<'a> PairIter<'a> {
    fn descend(&mut self, mut node: &'a TreeNode, skipped: impl Fn(&str) -> bool) {
        loop {
            match node {
                TreeNode::Leaf(pairs) => {
                    self.leaf =
                        pairs.get(pairs.partition_point(|pair| skipped(&pair.key))..).unwrap_or_default().iter();
                    return;
                }
                TreeNode::Branch(subtrees) => {
                    let mut rest = subtrees.iter();
                    let Some(subtree) = rest.nth(position(subtrees, &skipped)) else { return };
                    self.branches.push(rest);
                    node = &subtree.node;
                }
            }
        }
    }
}

impl<'a> Iterator for PairIter<'a> {
    type Item = &'a Arc<KvPair>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(pair) = self.leaf.next() {
                return Some(pair);
            }
            match self.branches.last_mut()?.next() {
                Some(subtree) => self.descend(&subtree.node, |_| false),
                None => _ = self.branches.pop(),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{assert_matches, collections::BTreeMap};

    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { cases: 2, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn a_tree_that_grows_and_shrinks_is_a_sorted_map(steps in vec((0..1500_u32, 1..1_000_000_u64), 6_000)) {
            compare_with_map(steps);
        }
    }

    fn count_nodes(node: &TreeNode) -> usize {
        assert!(node.len() <= CAPACITY);
        let TreeNode::Branch(subtrees) = node else { return 1 };
        1 + subtrees.iter().map(|subtree| count_nodes(&subtree.node)).sum::<usize>()
    }

    fn compare_with_map(steps: Vec<(u32, u64)>) {
        let (mut tree, mut model) = (KvTree::default(), BTreeMap::new());
        let removals = (0..1500).map(|number| (number, 0));
        for (step, (number, modify_index)) in steps.into_iter().chain(removals).enumerate() {
            let (key, earlier) = (number.to_string(), tree.clone());
            let old = if step < 2_000 || (step < 6_000 && step % 20 == 0) {
                let pair = Arc::new(KvPair { key: key.as_str().into(), modify_index, ..KvPair::default() });
                (tree.put(pair.clone()), model.insert(key.clone(), pair))
            } else {
                (tree.remove(&key), model.remove(&key))
            };
            assert_eq!((old.0.as_ref(), earlier.get(&key)), (old.1.as_ref(), old.1.as_ref()));
            assert_eq!(tree.get(&key), model.get(&key));
            if step % 23 != 0 {
                continue;
            }
            assert!(tree.iter_after(|other| other < key.as_str()).eq(model.range(key.clone()..).map(|(_, it)| it)));
            assert!(count_nodes(&tree.0) <= 4 + model.len() / 3);
            for prefix in (0..=key.len()).map(|length| &key[..length]) {
                let indexes = model.values().filter(|it| it.key.starts_with(prefix)).map(|it| it.modify_index);
                assert_eq!(tree.highest_index(prefix), indexes.max().unwrap_or_default(), "{prefix}");
            }
        }
        assert_matches!(&*tree.0, TreeNode::Leaf(pairs) if pairs.is_empty());
    }
}
