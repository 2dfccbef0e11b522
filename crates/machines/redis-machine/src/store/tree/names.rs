//! Looks up names by interpolation search.
//!
//! Names sort by a uniform hash, so the hash says about where in a node a name is. A binary search would wait for five cache misses in a
//! row in each node.

use super::{Child, Node, Tree};
use crate::store::blob::{Name, hash_of};

impl<V: Clone> Tree<Name, V> {
    pub(crate) fn find_name(&self, bytes: &[u8]) -> Option<&V> {
        let mut probe = Probe { bytes, hash: hash_of(bytes), low: 0, high: u32::MAX };
        let mut node = &*self.root;
        loop {
            match node {
                Node::Branch(children) => node = &children[probe.enter(children)].node,
                Node::Leaf(items) => {
                    let count = probe.count_up_to(items, |(name, _)| name);
                    let is_name = |at: &usize| items[*at].0.hash() == probe.hash && *items[*at].0 == *bytes;
                    return count.checked_sub(1).filter(is_name).map(|at| &items[at].1);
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
                assert_eq!(tree.find_name(&bytes), tree.get(&Name::new(&bytes)));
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
        assert_eq!(tree.find_name(b"500"), Some(&500));
    }
}
