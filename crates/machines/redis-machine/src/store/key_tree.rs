//! The keys of a database: a copy-on-write B+ tree in the order of [`Name`]s, with lookup by key or by rank.
//!
//! Unlike the general [`Tree`](super::Tree), it is laid out for the processor's cache. A search compares hashes in small arrays, and
//! then reads the key and its slot.

mod keys;
mod leaf;

use std::hint::black_box;
use std::ops::Range;
use std::sync::Arc;

use self::leaf::{LEAF_MAX, Leaf, Pair};
use super::blob::Name;
use super::entry::Entry;
use super::relocation::Walk;
use super::visits;

/// A branch is split when it has this many children.
const BRANCH_MAX: usize = 64;

/// A narrower node is merged with a neighbour.
const WIDTH_MIN: usize = 14;

/// A leaf that is filled in order, as by a checkpoint or a restore, keeps this many keys when it is split, since no lower key will follow.
/// The room that is left takes some later writes without another split.
const KEPT_IN_ORDER: usize = 48;

/// How many keys [`KeyTree::prefetch`] takes.
pub(crate) const PREFETCH_MAX: usize = 16;

#[derive(Clone, Debug, Default)]
pub(crate) struct KeyTree {
    root: Child,
}

#[derive(Clone, Debug)]
struct Child {
    /// The number of keys below.
    len: usize,
    node: Node,
}

#[derive(Clone, Debug)]
enum Node {
    Leaf(Arc<Leaf>),
    Branch(Arc<Branch>),
}

#[derive(Clone, Debug)]
struct Branch {
    /// The hashes of `bounds`, then `u32::MAX`.
    hashes: [u32; BRANCH_MAX],
    /// For each child but the first, the lowest name that belongs to it.
    bounds: Vec<Name>,
    children: Vec<Child>,
}

impl KeyTree {
    pub(crate) fn len(&self) -> usize {
        self.root.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn get(&self, hash: u32, key: &[u8]) -> Option<&Entry> {
        let mut node = &self.root.node;
        loop {
            match node {
                Node::Branch(branch) => node = &branch.children[branch.choose(hash, key)].node,
                Node::Leaf(leaf) => return leaf.search(hash, key).ok().map(|rank| leaf.entry(rank)),
            }
        }
    }

    pub(super) fn get_mut(&mut self, hash: u32, key: &[u8]) -> Option<&mut Entry> {
        let mut node = &mut self.root.node;
        loop {
            match node {
                Node::Branch(branch) => {
                    let at = branch.choose(hash, key);
                    node = &mut Arc::make_mut(branch).children[at].node;
                }
                Node::Leaf(leaf) => {
                    return leaf.search(hash, key).ok().map(|rank| Arc::make_mut(leaf).entry_mut(rank));
                }
            }
        }
    }

    /// Returns the entry that it replaces.
    pub(super) fn insert(&mut self, hash: u32, key: &[u8], mut entry: Entry) -> Option<Entry> {
        entry.key_hash = hash;
        let old = self.root.insert(key, entry);
        if old.is_none()
            && let Some((bound, right)) = self.root.split_if_full()
        {
            self.root = Child::branch(vec![bound], vec![self.root.clone(), right]);
        }
        old
    }

    pub(super) fn remove(&mut self, hash: u32, key: &[u8]) -> Option<Entry> {
        let entry = self.root.remove(hash, key)?;
        if let Node::Branch(branch) = &self.root.node
            && let [only] = branch.children.as_slice()
        {
            self.root = only.clone();
        }
        Some(entry)
    }

    /// Whether a clone shares the leaf with this rank, which must exist.
    pub(crate) fn is_leaf_shared(&self, mut rank: usize) -> bool {
        let mut node = &self.root.node;
        loop {
            match node {
                Node::Branch(branch) if Arc::strong_count(branch) > 1 => return true,
                Node::Branch(branch) => node = &branch.children[branch.locate(&mut rank)].node,
                Node::Leaf(leaf) => return Arc::strong_count(leaf) > 1,
            }
        }
    }

    /// Copies the leaf with this rank if a clone shares it. Returns the rank after that leaf, or `None` if there is none.
    pub(super) fn unshare_leaf(&mut self, rank: usize) -> Option<usize> {
        if rank >= self.len() {
            return None;
        }
        let (mut node, mut within) = (&mut self.root.node, rank);
        loop {
            match node {
                Node::Branch(branch) => {
                    let at = branch.locate(&mut within);
                    node = &mut Arc::make_mut(branch).children[at].node;
                }
                Node::Leaf(leaf) => return Some(rank - within + Arc::make_mut(leaf).len()),
            }
        }
    }

    pub(super) fn relocate(&mut self, from: usize, walk: &mut Walk<'_>) -> Option<usize> {
        if from < self.len() { self.root.relocate(from, walk) } else { None }
    }

    /// How many keys have a lower hash.
    pub(super) fn count_below(&self, hash: u64) -> usize {
        let Ok(hash) = u32::try_from(hash) else { return self.len() };
        let (mut node, mut before) = (&self.root.node, 0);
        loop {
            match node {
                Node::Branch(branch) => {
                    let at = branch.choose(hash, b"");
                    before += branch.children[..at].iter().map(|child| child.len).sum::<usize>();
                    node = &branch.children[at].node;
                }
                Node::Leaf(leaf) => return before + leaf.search(hash, b"").unwrap_or_else(|rank| rank),
            }
        }
    }

    pub(crate) fn at(&self, rank: usize) -> Option<(&[u8], &Entry)> {
        self.range(rank..self.len()).next()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], &Entry)> {
        self.range(0..self.len())
    }

    /// The keys with these ranks; ranks past the end are ignored.
    pub(crate) fn range(&self, ranks: Range<usize>) -> impl Iterator<Item = (&[u8], &Entry)> {
        let mut next = None;
        (ranks.start..ranks.end.min(self.len())).map(move |rank| {
            let (leaf, at): (&Leaf, usize) = next.unwrap_or_else(|| self.leaf_of(rank));
            next = (at + 1 < leaf.len()).then_some((leaf, at + 1));
            visits::count();
            leaf.at(at)
        })
    }

    pub(super) fn with_hash(&self, hash: u32) -> impl Iterator<Item = (&[u8], &Entry)> {
        self.range(self.count_below(hash.into())..self.len())
            .take_while(move |(_, entry)| entry.key_hash == hash)
    }

    /// One step of a scan: at least `count` keys from `cursor` on, and the next cursor, which is 0 at the end.
    pub(crate) fn scan(&self, cursor: u64, count: usize) -> (u64, impl Iterator<Item = (&[u8], &Entry)>) {
        let hash_at = |rank| self.at(rank).map(|(_, entry)| u64::from(entry.key_hash));
        let start = self.count_below(cursor);
        let last = hash_at(start.saturating_add(count.max(1) - 1));
        let end = last.map_or(self.len(), |hash| self.count_below(hash + 1));
        (hash_at(end).unwrap_or(0), self.range(start..end))
    }

    /// Brings the keys with these hashes into the processor's cache. It goes down one level at a time for all of them, and loads in
    /// loops that do nothing else, so that their cache misses overlap. Returns the slot that each probably has, and the key in it.
    pub(super) fn prefetch(&self, hashes: &[u32]) -> [(&Option<Entry>, &[u8]); PREFETCH_MAX] {
        let nodes = &mut [&self.root.node; PREFETCH_MAX][..hashes.len()];
        while let Some(Node::Branch(_)) = nodes.first() {
            for (node, hash) in nodes.iter_mut().zip(hashes) {
                if let Node::Branch(branch) = node {
                    *node = &branch.children[branch.count_below(hash.saturating_add(1))].node;
                }
            }
            for node in nodes.iter() {
                match node {
                    Node::Branch(branch) => black_box(
                        branch.children.len()
                            ^ (branch.hashes[16] ^ branch.hashes[32] ^ branch.hashes[48]) as usize,
                    ),
                    Node::Leaf(leaf) => black_box(leaf.touch()),
                };
            }
        }
        let mut slots = [(&None, &[][..]); PREFETCH_MAX];
        for ((slot, node), hash) in slots.iter_mut().zip(nodes).zip(hashes) {
            if let Node::Leaf(leaf) = node {
                *slot = leaf.likely_slot(*hash);
            }
        }
        black_box(slots.iter().filter(|(slot, key)| slot.is_some() ^ (key.first() == Some(&0))).count());
        slots
    }

    fn leaf_of(&self, mut rank: usize) -> (&Leaf, usize) {
        let mut node = &self.root.node;
        loop {
            match node {
                Node::Branch(branch) => node = &branch.children[branch.locate(&mut rank)].node,
                Node::Leaf(leaf) => return (leaf, rank),
            }
        }
    }
}

impl Default for Child {
    fn default() -> Child {
        Child::leaf(Vec::new())
    }
}

impl Child {
    fn leaf(pairs: Vec<Pair>) -> Child {
        Child { len: pairs.len(), node: Node::Leaf(Arc::new(Leaf::of(pairs))) }
    }

    fn branch(bounds: Vec<Name>, children: Vec<Child>) -> Child {
        let len = children.iter().map(|child| child.len).sum();
        Child { len, node: Node::Branch(Arc::new(Branch { hashes: hashes_of(&bounds), bounds, children })) }
    }

    fn relocate(&mut self, from: usize, walk: &mut Walk<'_>) -> Option<usize> {
        match &mut self.node {
            Node::Leaf(leaf) => walk.node(leaf, from)?.relocate(from, walk),
            Node::Branch(branch) => {
                let Branch { bounds, children, .. } = walk.node(branch, from)?;
                if from == 0 {
                    walk.vec(bounds);
                }
                walk.children(children, from, |child| child.len, Child::relocate)
            }
        }
    }

    fn width(&self) -> usize {
        if let Node::Branch(branch) = &self.node { branch.children.len() } else { self.len }
    }

    fn insert(&mut self, key: &[u8], entry: Entry) -> Option<Entry> {
        match &mut self.node {
            Node::Leaf(leaf) => match (leaf.search(entry.key_hash, key), Arc::make_mut(leaf)) {
                (Ok(rank), leaf) => return Some(std::mem::replace(leaf.entry_mut(rank), entry)),
                (Err(rank), leaf) => leaf.insert(rank, key, entry),
            },
            Node::Branch(branch) => {
                let (at, branch) = (branch.choose(entry.key_hash, key), Arc::make_mut(branch));
                if let old @ Some(_) = branch.children[at].insert(key, entry) {
                    return old;
                }
                if let Some(upper) = branch.children[at].split_if_full() {
                    branch.insert_after(at, upper);
                }
            }
        }
        self.len += 1;
        None
    }

    fn remove(&mut self, hash: u32, key: &[u8]) -> Option<Entry> {
        let entry = match &mut self.node {
            Node::Leaf(leaf) => leaf.search(hash, key).ok().map(|rank| Arc::make_mut(leaf).remove(rank))?,
            Node::Branch(branch) => {
                let (at, branch) = (branch.choose(hash, key), Arc::make_mut(branch));
                let entry = branch.children[at].remove(hash, key)?;
                if branch.children[at].width() < WIDTH_MIN {
                    branch.merge_with_next(at.saturating_sub(1));
                }
                entry
            }
        };
        self.len -= 1;
        Some(entry)
    }

    /// Returns the upper half, and its bound.
    fn split_if_full(&mut self) -> Option<(Name, Child)> {
        match &mut self.node {
            Node::Leaf(leaf) if self.len == LEAF_MAX => {
                let kept = if leaf.is_filled_in_order() { KEPT_IN_ORDER } else { LEAF_MAX / 2 };
                let pairs = Arc::make_mut(leaf).take_all();
                self.fill_leaf(pairs, kept)
            }
            Node::Branch(branch) if branch.children.len() >= BRANCH_MAX => {
                let Branch { bounds, children, .. } = Arc::make_mut(branch);
                let half = children.len() / 2;
                let upper = Child::branch(bounds.split_off(half), children.split_off(half));
                let bound = bounds.remove(half - 1);
                *self = Child::branch(bounds.clone(), children.clone());
                Some((bound, upper))
            }
            _ => None,
        }
    }

    /// Becomes a leaf of `pairs`. If they would fill it, it returns those after the first `kept`, and their bound.
    fn fill_leaf(&mut self, mut pairs: Vec<Pair>, kept: usize) -> Option<(Name, Child)> {
        let upper = (pairs.len() >= LEAF_MAX).then(|| {
            let ((_, before), (key, first)) = (&pairs[kept - 1], &pairs[kept]);
            // A bound outlives its key, so it has the key's bytes only if it needs them.
            let bound =
                Name::with_hash(if before.key_hash == first.key_hash { key } else { b"" }, first.key_hash);
            (bound, Child::leaf(pairs.split_off(kept)))
        });
        *self = Child::leaf(pairs);
        upper
    }
}

impl Branch {
    /// The child that a key belongs to.
    #[inline]
    fn choose(&self, hash: u32, key: &[u8]) -> usize {
        let below = self.count_below(hash);
        if self.hashes[below] != hash {
            return below;
        }
        let equal = self.hashes[below..self.bounds.len()].iter().take_while(|other| **other == hash).count();
        below + self.bounds[below..below + equal].partition_point(|bound| **bound <= *key)
    }

    /// The child that holds `rank`, which becomes the rank within that child.
    #[inline]
    fn locate(&self, rank: &mut usize) -> usize {
        let mut at = 0;
        while let Some(rest) = rank.checked_sub(self.children[at].len) {
            (*rank, at) = (rest, at + 1);
        }
        at
    }

    /// Vector instructions count faster than a binary search waits for its loads.
    #[inline]
    fn count_below(&self, hash: u32) -> usize {
        self.hashes.iter().map(|other| u32::from(*other < hash)).fold(0, u32::wrapping_add) as usize
    }

    fn insert_after(&mut self, at: usize, (bound, child): (Name, Child)) {
        self.bounds.insert(at, bound);
        self.children.insert(at + 1, child);
        self.hashes = hashes_of(&self.bounds);
    }

    fn merge_with_next(&mut self, at: usize) {
        let (bound, mut next) = (self.bounds.remove(at), self.children.remove(at + 1));
        self.hashes = hashes_of(&self.bounds);
        let child = &mut self.children[at];
        let upper = match (&mut child.node, &mut next.node) {
            (Node::Leaf(left), Node::Leaf(right)) => {
                let pairs: Vec<Pair> =
                    [left, right].into_iter().flat_map(|leaf| Arc::make_mut(leaf).take_all()).collect();
                let half = pairs.len() / 2;
                child.fill_leaf(pairs, half)
            }
            (Node::Branch(left), Node::Branch(right)) => {
                *child = Child::branch(
                    [&left.bounds[..], &[bound], &right.bounds].concat(),
                    [&left.children[..], &right.children].concat(),
                );
                child.split_if_full()
            }
            _ => unreachable!("all leaves are at the same depth"),
        };
        if let Some(upper) = upper {
            self.insert_after(at, upper);
        }
    }
}

fn hashes_of(bounds: &[Name]) -> [u32; BRANCH_MAX] {
    std::array::from_fn(|at| bounds.get(at).map_or(u32::MAX, Name::hash))
}

#[cfg(test)]
mod tests {
    use types::Rng;

    use super::*;
    use crate::store::{Tree, Value};

    #[test]
    fn it_acts_like_the_general_tree_whatever_the_hashes_and_its_clones_do_not_change() {
        let uniform = |number: u32| number.wrapping_mul(0x9e37_79b9);
        let colliding = |number: u32| [0, 1, 1 << 31, u32::MAX][number as usize % 4];
        let clustered = |number: u32| ((number % 7) << 29) | (number / 20);
        for hash_of in [uniform, colliding, clustered] {
            let (mut rng, mut tree, mut model) = (Rng::new(1), KeyTree::default(), Tree::default());
            let mut clones = Vec::new();
            for step in 0..18_000 {
                // It grows to three levels, and then loses every key.
                let number = if step < 10_000 { rng.below(8_000) as u32 } else { step % 8_000 };
                let name = Name::with_hash(
                    number
                        .to_string()
                        .trim_start_matches('0')
                        .repeat(1 + 99 * usize::from(number % 9 == 0))
                        .as_bytes(),
                    hash_of(number),
                );
                let (old, expected) = if step < 10_000 && rng.chance_ppm(900_000) {
                    (
                        tree.insert(name.hash(), &name, Entry::new(Value::string(b""), None, step)),
                        model.insert(name, step),
                    )
                } else {
                    (tree.remove(name.hash(), &name), model.remove(&name))
                };
                assert_eq!(old.map(|entry| entry.usage), expected);
                if step % 3_000 == 2_999 {
                    clones.push((tree.clone(), model.clone()));
                }
            }
            clones.into_iter().for_each(|(tree, model)| assert_alike(tree, &model));
        }
    }

    #[test]
    fn keys_that_come_in_order_fill_their_leaves_and_can_be_removed() {
        let (mut tree, mut model) = (KeyTree::default(), Tree::default());
        let name = |number: u32| Name::with_hash(&number.to_be_bytes(), number << 16);
        for number in 0..5_000 {
            tree.insert(name(number).hash(), &name(number), Entry::new(Value::string(b""), None, number));
            model.insert(name(number), number);
        }
        assert!((0..4_900).all(|rank| tree.leaf_of(rank).0.len() == KEPT_IN_ORDER));
        assert_alike(tree.clone(), &model);
        for number in (0..5_000).rev() {
            assert_eq!(tree.remove(name(number).hash(), &name(number)).unwrap().usage, number);
        }
    }

    fn assert_alike(mut tree: KeyTree, model: &Tree<Name, u32>) {
        assert!(
            tree.iter()
                .map(|(key, entry)| (key, entry.usage))
                .eq(model.iter().map(|(name, usage)| (&**name, *usage)))
        );
        for (name, usage) in model.iter().step_by(97) {
            tree.prefetch(&[0, name.hash(), u32::MAX]);
            assert_eq!(tree.get(name.hash(), name).unwrap().usage, *usage);
            assert_eq!(tree.get_mut(name.hash(), name).unwrap().usage, *usage);
            assert!(tree.get(name.hash(), b"absent").is_none());
            let cursor = u64::from(name.hash()) + u64::from(usage % 2);
            let (next, found) = tree.scan(cursor, 10);
            let start = model.partition_point(|name| u64::from(name.hash()) < cursor);
            let end = model
                .at(start + 9)
                .map_or(model.len(), |(last, _)| model.partition_point(|name| name.hash() <= last.hash()));
            let expected = model.range(start..end);
            assert_eq!(next, model.at(end).map_or(0, |(name, _)| name.hash().into()));
            assert!(found.map(|(_, entry)| entry.usage).eq(expected.map(|(_, usage)| *usage)));
        }
    }
}
