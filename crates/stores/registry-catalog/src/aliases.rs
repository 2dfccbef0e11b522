//! Finds a row by another spelling of its name, and a node by its id.

use imbl::OrdSet;

use crate::{Key, Node, RowKey};

/// Several rows may share an alias, because names are stored as they were written. The first in order is found.
#[derive(Clone, Debug, Default)]
pub(crate) struct Aliases {
    /// Pairs of a folded key and the row's name, for the rows whose names are not in lower case.
    spellings: OrdSet<(RowKey, String)>,
    /// Pairs of a lower-case id and the node's name.
    node_ids: OrdSet<(String, String)>,
}

impl Aliases {
    pub fn set_row(&mut self, key: &RowKey, exists: bool) {
        let folded = key.folded();
        if folded != *key {
            set(&mut self.spellings, (folded, key.name().to_owned()), exists);
        }
    }

    pub fn set_node_id(&mut self, node: &Node, exists: bool) {
        if !node.id.is_empty() {
            set(&mut self.node_ids, (node.id.to_lowercase(), node.name.clone()), exists);
        }
    }

    pub fn spelling(&self, folded: &RowKey) -> Option<&str> {
        first(&self.spellings, folded)
    }

    pub fn node_with_id(&self, id: &str) -> Option<&str> {
        first(&self.node_ids, &id.to_lowercase())
    }
}

impl RowKey {
    /// A node's name, or an id on a node.
    pub fn name(&self) -> &str {
        match self {
            RowKey::Node(name) => name,
            RowKey::Instance(key) | RowKey::Check(key) => &key.id,
        }
    }

    /// The key with its [name](RowKey::name) in lower case.
    #[must_use]
    pub fn folded(&self) -> RowKey {
        let name = self.name().to_lowercase();
        match self {
            RowKey::Node(_) => RowKey::Node(name),
            RowKey::Instance(key) => RowKey::Instance(Key::new(&key.node, &name)),
            RowKey::Check(key) => RowKey::Check(Key::new(&key.node, &name)),
        }
    }
}

fn set<T: Ord + Clone>(pairs: &mut OrdSet<T>, pair: T, exists: bool) {
    if exists {
        pairs.insert(pair);
    } else {
        pairs.remove(&pair);
    }
}

fn first<'a, A: Ord + Clone>(pairs: &'a OrdSet<(A, String)>, alias: &A) -> Option<&'a str> {
    let (found, name) = pairs.range((alias.clone(), String::new())..).next()?;
    (found == alias).then_some(name.as_str())
}
