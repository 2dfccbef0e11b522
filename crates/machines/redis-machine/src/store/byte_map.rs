//! A map from names in byte order, whose clones share their nodes.

use super::blob::Blob;
use super::tree::Tree;

#[derive(Clone, Debug)]
pub(crate) struct ByteMap<V>(Tree<Blob, V>);

impl<V> Default for ByteMap<V> {
    fn default() -> Self {
        ByteMap(Tree::default())
    }
}

impl<V: Clone> ByteMap<V> {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<&V> {
        self.0.find(|other| (**other).cmp(name))
    }

    pub(crate) fn contains_key(&self, name: &[u8]) -> bool {
        self.get(name).is_some()
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (&[u8], &V)> {
        self.starting_at(0)
    }

    /// All but the first `rank` pairs.
    pub(crate) fn starting_at(&self, rank: usize) -> impl ExactSizeIterator<Item = (&[u8], &V)> {
        self.0.range(rank..usize::MAX).map(|(name, value)| (&**name, value))
    }

    /// The rank of a name, or the rank at which it would be inserted.
    pub(super) fn search(&self, name: &[u8]) -> Result<usize, usize> {
        self.0.search(|other| (**other).cmp(name))
    }

    /// The pair at `rank`, which must exist.
    pub(super) fn at(&self, rank: usize) -> (&Blob, &V) {
        self.0.at(rank).map(|(name, value)| (name, value)).expect("the rank exists")
    }

    pub(super) fn value_mut(&mut self, rank: usize) -> &mut V {
        self.0.value_mut(rank)
    }

    pub(super) fn insert_at(&mut self, rank: usize, name: &[u8], value: V) {
        self.0.insert_at(rank, Blob::new(name), value);
    }

    pub(super) fn remove(&mut self, name: &[u8]) -> Option<V> {
        self.search(name).ok().map(|rank| self.0.remove_at(rank).1)
    }
}
