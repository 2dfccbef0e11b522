//! A copy-on-write B+ tree whose items can be found by key or by rank.
//!
//! Cloning costs one reference count. A write copies the nodes on its path only if a clone still shares them.

mod names;

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

use super::relocation::Walk;
use super::visits;

const FANOUT_MAX: usize = 48;
const FANOUT_MIN: usize = FANOUT_MAX / 4;

/// A sequence of pairs. Searches require that the caller inserts them in key order.
#[derive(Clone, Debug)]
pub(crate) struct Tree<K, V> {
    root: Arc<Node<K, V>>,
    len: usize,
}

#[derive(Clone, Debug)]
enum Node<K, V> {
    Leaf(Vec<(K, V)>),
    Branch(Vec<Child<K, V>>),
}

#[derive(Clone, Debug)]
struct Child<K, V> {
    first: K,
    len: usize,
    node: Arc<Node<K, V>>,
}

impl<K, V> Default for Tree<K, V> {
    fn default() -> Self {
        Tree { root: Arc::new(Node::Leaf(Vec::new())), len: 0 }
    }
}

impl<K: Clone, V: Clone> Tree<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The value whose key compares equal.
    pub(crate) fn find(&self, compare: impl Fn(&K) -> Ordering) -> Option<&V> {
        let mut node = &*self.root;
        loop {
            match node {
                Node::Branch(children) => {
                    let after = children.partition_point(|child| compare(&child.first).is_le());
                    node = &children[after.checked_sub(1)?].node;
                }
                Node::Leaf(items) => {
                    return items.binary_search_by(|(key, _)| compare(key)).ok().map(|at| &items[at].1);
                }
            }
        }
    }

    /// The rank of the key that compares equal, or the rank at which it would be inserted.
    pub(crate) fn search(&self, compare: impl Fn(&K) -> Ordering) -> Result<usize, usize> {
        let (mut node, mut before) = (&*self.root, 0);
        loop {
            match node {
                Node::Branch(children) => {
                    let at =
                        children.partition_point(|child| compare(&child.first).is_le()).saturating_sub(1);
                    before += children[..at].iter().map(|child| child.len).sum::<usize>();
                    node = &children[at].node;
                }
                Node::Leaf(items) => {
                    let found = items.binary_search_by(|(key, _)| compare(key));
                    return found.map(|at| before + at).map_err(|at| before + at);
                }
            }
        }
    }

    /// How many leading keys satisfy `is_before`.
    pub(crate) fn partition_point(&self, is_before: impl Fn(&K) -> bool) -> usize {
        let (Ok(rank) | Err(rank)) =
            self.search(|key| if is_before(key) { Ordering::Less } else { Ordering::Greater });
        rank
    }

    pub(crate) fn at(&self, rank: usize) -> Option<&(K, V)> {
        (rank < self.len).then(|| {
            let (leaf, at) = self.leaf_of(rank);
            &leaf[at]
        })
    }

    /// The value at `rank`, which must exist.
    pub(crate) fn value_mut(&mut self, mut rank: usize) -> &mut V {
        let mut node = &mut self.root;
        loop {
            match Arc::make_mut(node) {
                Node::Branch(children) => {
                    let at = locate(children, &mut rank);
                    node = &mut children[at].node;
                }
                Node::Leaf(items) => return &mut items[rank].1,
            }
        }
    }

    pub(crate) fn insert_at(&mut self, rank: usize, key: K, value: V) {
        let root = Arc::make_mut(&mut self.root);
        root.insert(rank, (key, value));
        self.len += 1;
        if root.width() > FANOUT_MAX {
            let right = Child::of(Arc::new(root.split()));
            self.root = Arc::new(Node::Branch(vec![Child::of(self.root.clone()), right]));
        }
    }

    /// Removes the pair at `rank`, which must exist.
    pub(crate) fn remove_at(&mut self, rank: usize) -> (K, V) {
        let item = Arc::make_mut(&mut self.root).remove(rank);
        self.len -= 1;
        if let Node::Branch(children) = &*self.root
            && let [only] = children.as_slice()
        {
            self.root = only.node.clone();
        }
        item
    }

    pub(crate) fn iter(&self) -> Iter<'_, K, V> {
        self.range(0..self.len)
    }

    /// The pairs with these ranks; ranks past the end are ignored.
    pub(crate) fn range(&self, ranks: Range<usize>) -> Iter<'_, K, V> {
        Iter { tree: self, ranks: ranks.start..ranks.end.min(self.len), front: &[], back: &[] }
    }

    /// `relocate_value` moves what a value holds.
    pub(super) fn relocate(
        &mut self,
        from: usize,
        walk: &mut Walk<'_>,
        relocate_value: fn(&mut V, &mut Walk<'_>),
    ) -> Option<usize> {
        if from < self.len { Node::relocate(&mut self.root, from, walk, relocate_value) } else { None }
    }

    fn leaf_of(&self, mut rank: usize) -> (&[(K, V)], usize) {
        let mut node = &*self.root;
        loop {
            match node {
                Node::Branch(children) => node = &children[locate(children, &mut rank)].node,
                Node::Leaf(items) => return (items, rank),
            }
        }
    }
}

/// The tree as an ordered map.
impl<K: Clone + Ord, V: Clone> Tree<K, V> {
    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        self.find(|other| other.cmp(key))
    }

    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.search(|other| other.cmp(&key)) {
            Ok(rank) => Some(std::mem::replace(self.value_mut(rank), value)),
            Err(rank) => {
                self.insert_at(rank, key, value);
                None
            }
        }
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        let rank = self.search(|other| other.cmp(key)).ok()?;
        Some(self.remove_at(rank).1)
    }

    /// The ranks of the keys from `first` to `last`, both included.
    pub(crate) fn ranks_between(&self, first: &K, last: &K) -> Range<usize> {
        self.partition_point(|key| key < first)..self.partition_point(|key| key <= last)
    }
}

/// The child that holds `rank`, which becomes a rank within that child. A rank past the end goes to the last child.
fn locate<K, V>(children: &[Child<K, V>], rank: &mut usize) -> usize {
    let mut at = 0;
    while at + 1 < children.len() && *rank >= children[at].len {
        *rank -= children[at].len;
        at += 1;
    }
    at
}

impl<K: Clone, V: Clone> Child<K, V> {
    fn of(node: Arc<Node<K, V>>) -> Self {
        let len = match &*node {
            Node::Leaf(items) => items.len(),
            Node::Branch(children) => children.iter().map(|child| child.len).sum(),
        };
        Child { first: node.first().clone(), len, node }
    }
}

impl<K: Clone, V: Clone> Node<K, V> {
    fn width(&self) -> usize {
        match self {
            Node::Leaf(items) => items.len(),
            Node::Branch(children) => children.len(),
        }
    }

    fn relocate(
        node: &mut Arc<Self>,
        from: usize,
        walk: &mut Walk<'_>,
        relocate_value: fn(&mut V, &mut Walk<'_>),
    ) -> Option<usize> {
        match walk.node(node, from)? {
            Node::Leaf(items) => walk.children(
                items,
                from,
                |_| 1,
                |(_, value), _, walk| {
                    relocate_value(value, walk);
                    None
                },
            ),
            Node::Branch(children) => walk.children(
                children,
                from,
                |child| child.len,
                |child, from, walk| Node::relocate(&mut child.node, from, walk, relocate_value),
            ),
        }
    }

    fn first(&self) -> &K {
        match self {
            Node::Leaf(items) => &items[0].0,
            Node::Branch(children) => &children[0].first,
        }
    }

    fn insert(&mut self, mut rank: usize, item: (K, V)) {
        match self {
            Node::Leaf(items) => {
                // Leaves are most of the memory, so they grow in small steps instead of doubling.
                if items.len() == items.capacity() {
                    items.reserve_exact(1 + items.len() / 8);
                }
                items.insert(rank, item);
            }
            Node::Branch(children) => {
                let at = locate(children, &mut rank);
                let child = &mut children[at];
                if rank == 0 {
                    child.first = item.0.clone();
                }
                Arc::make_mut(&mut child.node).insert(rank, item);
                child.len += 1;
                split_if_full(children, at);
            }
        }
    }

    fn remove(&mut self, mut rank: usize) -> (K, V) {
        match self {
            Node::Leaf(items) => items.remove(rank),
            Node::Branch(children) => {
                let at = locate(children, &mut rank);
                let child = &mut children[at];
                let item = Arc::make_mut(&mut child.node).remove(rank);
                child.len -= 1;
                if rank == 0 {
                    child.first = child.node.first().clone();
                }
                if child.node.width() < FANOUT_MIN {
                    merge_with_next(children, at.saturating_sub(1));
                }
                item
            }
        }
    }

    fn split(&mut self) -> Self {
        fn upper_half<T>(items: &mut Vec<T>) -> Vec<T> {
            let upper = items.split_off(items.len() / 2);
            // A new allocation: an allocator may keep a block that is shrunk by only half.
            let mut lower = Vec::with_capacity(items.len());
            lower.append(items);
            *items = lower;
            upper
        }
        match self {
            Node::Leaf(items) => Node::Leaf(upper_half(items)),
            Node::Branch(children) => Node::Branch(upper_half(children)),
        }
    }
}

fn split_if_full<K: Clone, V: Clone>(children: &mut Vec<Child<K, V>>, at: usize) {
    if children[at].node.width() > FANOUT_MAX {
        let right = Child::of(Arc::new(Arc::make_mut(&mut children[at].node).split()));
        children[at].len -= right.len;
        children.insert(at + 1, right);
    }
}

fn merge_with_next<K: Clone, V: Clone>(children: &mut Vec<Child<K, V>>, at: usize) {
    let right = children.remove(at + 1);
    children[at].len += right.len;
    match (Arc::make_mut(&mut children[at].node), Arc::unwrap_or_clone(right.node)) {
        (Node::Leaf(left), Node::Leaf(right)) => left.extend(right),
        (Node::Branch(left), Node::Branch(right)) => left.extend(right),
        _ => unreachable!("all leaves are at the same depth"),
    }
    split_if_full(children, at);
}

/// Iterates over a range of ranks, one leaf at a time.
pub(crate) struct Iter<'a, K, V> {
    tree: &'a Tree<K, V>,
    ranks: Range<usize>,
    front: &'a [(K, V)],
    back: &'a [(K, V)],
}

impl<'a, K: Clone, V: Clone> Iterator for Iter<'a, K, V> {
    type Item = &'a (K, V);

    fn next(&mut self) -> Option<Self::Item> {
        let rank = self.ranks.next()?;
        if self.front.is_empty() {
            let (leaf, at) = self.tree.leaf_of(rank);
            self.front = &leaf[at..];
        }
        visits::count();
        self.front.split_off_first()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.ranks.size_hint()
    }
}

impl<K: Clone, V: Clone> DoubleEndedIterator for Iter<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        let rank = self.ranks.next_back()?;
        if self.back.is_empty() {
            let (leaf, at) = self.tree.leaf_of(rank);
            self.back = &leaf[..=at];
        }
        visits::count();
        self.back.split_off_last()
    }
}

impl<K: Clone, V: Clone> ExactSizeIterator for Iter<'_, K, V> {}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use types::Rng;

    use super::*;

    #[test]
    fn a_tree_acts_like_a_map_and_its_clones_do_not_change() {
        let mut rng = Rng::new(1);
        let (mut tree, mut model) = (Tree::default(), BTreeMap::new());
        let mut clones = Vec::new();
        for step in 0..40_000_u64 {
            let key = rng.below(6_000);
            let insert_ppm = if step < 15_000 { 900_000 } else { 20_000 };
            if rng.chance_ppm(insert_ppm) {
                assert_eq!(tree.insert(key, step), model.insert(key, step));
            } else {
                assert_eq!(tree.remove(&key), model.remove(&key));
            }
            if step % 4_000 == 0 {
                clones.push((tree.clone(), model.clone().into_iter().collect::<Vec<_>>()));
            }
        }
        for (tree, pairs) in clones {
            assert!(tree.iter().eq(&pairs));
            assert!(tree.iter().rev().eq(pairs.iter().rev()));
            for (rank, (key, value)) in pairs.iter().enumerate() {
                assert_eq!((tree.search(|other| other.cmp(key)), tree.get(key)), (Ok(rank), Some(value)));
            }
        }
    }
}
