//! A map from node ids, kept as a sorted vector.
//!
//! A replica walks its few peers many times for each entry, and seldom adds one. A B-tree takes several times as long for such a walk.

use std::iter::Map;
use std::ops::Index;
use std::{fmt, slice};

use types::NodeId;

/// A value for each of some nodes. It iterates, hashes and prints as a `BTreeMap` does: ascending by id.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct NodeMap<V>(Vec<(NodeId, V)>);

type Iter<'a, V, Item> = Map<slice::Iter<'a, (NodeId, V)>, fn(&'a (NodeId, V)) -> Item>;
type IterMut<'a, V, Item> = Map<slice::IterMut<'a, (NodeId, V)>, fn(&'a mut (NodeId, V)) -> Item>;

impl<V> NodeMap<V> {
    /// How many nodes it has.
    #[inline]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether it has no node.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether it has `node`.
    pub fn contains_key(&self, node: &NodeId) -> bool {
        self.search(node).is_ok()
    }

    /// The value of `node`.
    #[inline]
    pub fn get(&self, node: &NodeId) -> Option<&V> {
        self.search(node).ok().map(|at| &self.0[at].1)
    }

    /// The value of `node`, to change it.
    #[inline]
    pub fn get_mut(&mut self, node: &NodeId) -> Option<&mut V> {
        self.search(node).ok().map(|at| &mut self.0[at].1)
    }

    /// Sets the value of `node`.
    pub fn insert(&mut self, node: NodeId, value: V) {
        match self.search(&node) {
            Ok(at) => self.0[at].1 = value,
            Err(at) => self.0.insert(at, (node, value)),
        }
    }

    /// Removes `node`, and returns its value.
    pub fn remove(&mut self, node: &NodeId) -> Option<V> {
        self.search(node).ok().map(|at| self.0.remove(at).1)
    }

    /// Removes the nodes for which `keeps` is false.
    pub fn retain(&mut self, mut keeps: impl FnMut(&NodeId, &mut V) -> bool) {
        self.0.retain_mut(|(node, value)| keeps(node, value));
    }

    /// The nodes and their values.
    #[inline]
    pub fn iter(&self) -> Iter<'_, V, (&NodeId, &V)> {
        self.0.iter().map(|(node, value)| (node, value))
    }

    /// The nodes.
    #[inline]
    pub fn keys(&self) -> Iter<'_, V, &NodeId> {
        self.0.iter().map(|(node, _)| node)
    }

    /// The values.
    #[inline]
    pub fn values(&self) -> Iter<'_, V, &V> {
        self.0.iter().map(|(_, value)| value)
    }

    /// The values, to change them.
    pub fn values_mut(&mut self) -> IterMut<'_, V, &mut V> {
        self.0.iter_mut().map(|(_, value)| value)
    }

    #[inline]
    pub(crate) fn as_slice(&self) -> &[(NodeId, V)] {
        &self.0
    }

    #[inline]
    fn search(&self, node: &NodeId) -> Result<usize, usize> {
        self.0.binary_search_by_key(&node.0, |(known, _)| known.0)
    }
}

impl<V> Default for NodeMap<V> {
    fn default() -> NodeMap<V> {
        NodeMap(Vec::new())
    }
}

impl<V> FromIterator<(NodeId, V)> for NodeMap<V> {
    fn from_iter<I: IntoIterator<Item = (NodeId, V)>>(pairs: I) -> NodeMap<V> {
        let mut map = NodeMap::default();
        pairs.into_iter().for_each(|(node, value)| map.insert(node, value));
        map
    }
}

impl<'a, V> IntoIterator for &'a NodeMap<V> {
    type Item = (&'a NodeId, &'a V);
    type IntoIter = Iter<'a, V, Self::Item>;

    #[inline]
    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<'a, V> IntoIterator for &'a mut NodeMap<V> {
    type Item = (&'a NodeId, &'a mut V);
    type IntoIter = IterMut<'a, V, Self::Item>;

    #[inline]
    fn into_iter(self) -> Self::IntoIter {
        self.0.iter_mut().map(|(node, value)| (&*node, value))
    }
}

impl<V> Index<&NodeId> for NodeMap<V> {
    type Output = V;

    fn index(&self, node: &NodeId) -> &V {
        self.get(node).expect("the map has this node")
    }
}

impl<V: fmt::Debug> fmt::Debug for NodeMap<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::hash::{BuildHasher, BuildHasherDefault};

    use super::*;

    /// Recorded traces and fingerprints depend on the order, the text and the hash.
    #[test]
    fn it_behaves_as_a_b_tree() {
        let hasher = BuildHasherDefault::<types::Fingerprinter>::default();
        let mut rng = types::Rng::new(1);
        let mut map = NodeMap::default();
        let mut tree = BTreeMap::new();
        for value in 0..500_u32 {
            let node = NodeId(rng.below(9));
            assert_eq!(map.get(&node), tree.get(&node));
            if rng.below(3) == 0 {
                assert_eq!(map.remove(&node), tree.remove(&node));
            } else {
                map.insert(node, value);
                tree.insert(node, value);
            }
            assert_eq!(format!("{map:?}"), format!("{tree:?}"));
            assert_eq!(hasher.hash_one(&map), hasher.hash_one(&tree));
            assert_eq!(map, NodeMap::from_iter(tree.clone().into_iter().rev()));
        }
    }
}
