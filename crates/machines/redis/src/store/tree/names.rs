//! Looks up names by interpolation search.
//!
//! Names sort by a uniform hash, so the hash says about where in a node a name is. A binary search would wait for five cache misses in a
//! row in each node.

use super::{Child, Iter, Node, Tree};
use crate::store::blob::{Name, hash_of};

/// One step of a scan: at least `count` pairs from `cursor` on, and the next cursor, which is 0 at the end.
pub(crate) fn scan<V: Clone>(tree: &Tree<Name, V>, cursor: u64, count: usize) -> (u64, Iter<'_, Name, V>) {
    let start = tree.partition_point(|name| u64::from(name.hash()) < cursor);
    let Some((last, _)) = tree.at(start.saturating_add(count.max(1) - 1)) else {
        return (0, tree.range(start..tree.len()));
    };
    let end = tree.partition_point(|name| name.hash() <= last.hash());
    (tree.at(end).map_or(0, |(next, _)| next.hash().into()), tree.range(start..end))
}

impl<V: Clone> Tree<Name, V> {
    pub(crate) fn find_name(&self, bytes: &[u8]) -> Option<&V> {
        let (leaf, found) = self.descend(bytes, |_| {});
        found.ok().map(|at| &leaf[at].1)
    }

    /// The rank of a name, or the rank at which it would be inserted.
    pub(crate) fn search_name(&self, bytes: &[u8]) -> Result<usize, usize> {
        let mut before = 0;
        let (_, found) =
            self.descend(bytes, |skipped| before += skipped.iter().map(|child| child.len).sum::<usize>());
        found.map(|at| before + at).map_err(|at| before + at)
    }

    /// The leaf for a name, and its place there. `skip` gets the children to the left of the path.
    fn descend(
        &self,
        bytes: &[u8],
        mut skip: impl FnMut(&[Child<Name, V>]),
    ) -> (&[(Name, V)], Result<usize, usize>) {
        let mut probe = Probe { bytes, hash: hash_of(bytes), low: 0, high: u32::MAX };
        let mut node = &*self.root;
        loop {
            match node {
                Node::Branch(children) => {
                    let at = probe.enter(children);
                    skip(&children[..at]);
                    node = &children[at].node;
                }
                Node::Leaf(items) => {
                    let count = probe.count_up_to(items, |(name, _)| name);
                    let is_name = |at: &usize| items[*at].0.hash() == probe.hash && *items[*at].0 == *bytes;
                    return (items, count.checked_sub(1).filter(is_name).ok_or(count));
                }
            }
        }
    }
}

/// A name that is looked for, and the range of the hashes in the current node.
#[derive(Clone, Copy)]
struct Probe<'a> {
    bytes: &'a [u8],
    hash: u32,
    low: u32,
    high: u32,
}

impl Probe<'_> {
    /// Chooses the child that would hold the name, and narrows the range to that child's.
    fn enter<V>(&mut self, children: &[Child<Name, V>]) -> usize {
        let at = self.count_up_to(children, |child| &child.first).saturating_sub(1);
        self.low = children[at].first.hash();
        self.high = children.get(at + 1).map_or(self.high, |next| next.first.hash());
        at
    }

    /// Where the name would be among `len` evenly spread ones.
    fn guess(&self, len: usize) -> usize {
        let (offset, span) =
            (u64::from(self.hash.saturating_sub(self.low)), u64::from(self.high - self.low) + 1);
        (offset * len as u64 / span) as usize
    }

    /// How many of `items` sort before the name or equal it.
    fn count_up_to<T>(&self, items: &[T], name_of: impl Fn(&T) -> &Name) -> usize {
        let is_up_to = |item: &T| {
            let name = name_of(item);
            name.hash() < self.hash || (name.hash() == self.hash && **name <= *self.bytes)
        };
        let guess = self.guess(items.len());
        match items[guess..].iter().take_while(|item| is_up_to(item)).count() {
            0 => guess - items[..guess].iter().rev().take_while(|item| !is_up_to(item)).count(),
            further => guess + further,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interpolation_finds_what_binary_search_finds() {
        let (mut tree, name) = (Tree::default(), |number: u32| format!("key:{number}").into_bytes());
        for len in [0, 1, 60, 6_000] {
            for number in tree.len() as u32..len {
                tree.insert(Name::new(&name(number)), number);
            }
            for number in 0..len + 200 {
                let bytes = name(number);
                assert_eq!(tree.search_name(&bytes), tree.search(|other| other.cmp(&Name::new(&bytes))));
                assert_eq!(tree.find_name(&bytes), (number < len).then_some(&number));
            }
        }
    }

    #[test]
    fn names_with_one_hash_are_told_apart() {
        let (hash, mut tree) = (hash_of(b"500"), Tree::default());
        for number in 0..1_000 {
            tree.insert(Name::Shared { hash, bytes: format!("{number:03}").as_bytes().into() }, number);
        }
        assert_eq!((tree.search_name(b"500"), tree.find_name(b"500")), (Ok(500), Some(&500)));
    }
}
