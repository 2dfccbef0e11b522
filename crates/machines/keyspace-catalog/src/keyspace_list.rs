//! The keyspaces of a catalog. Copies share them until one is changed, so a catalog is cheap to clone however many groups it has.

use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, OnceLock};

use types::ColdSort;

use crate::group::{Group, GroupId};
use crate::keyspace::Keyspace;

#[derive(Clone, Default)]
pub(crate) struct KeyspaceList(Arc<Indexed>);

#[derive(Clone, Default)]
struct Indexed {
    keyspaces: Vec<Keyspace>,
    /// Each group with the position of its keyspace and its shard, ascending by id. The first lookup after a change builds it.
    groups: OnceLock<Vec<(GroupId, usize, usize)>>,
}

impl KeyspaceList {
    pub(crate) fn new(keyspaces: Vec<Keyspace>) -> KeyspaceList {
        KeyspaceList(Arc::new(Indexed { keyspaces, groups: OnceLock::new() }))
    }

    pub(crate) fn group(&self, id: GroupId) -> Option<(&Keyspace, &Group)> {
        let index = self.0.groups.get_or_init(|| {
            let mut index = Vec::new();
            for (position, keyspace) in self.iter().enumerate() {
                index.extend(keyspace.groups.iter().enumerate().map(|(shard, it)| (it.id, position, shard)));
            }
            index.cold_sort();
            index
        });
        let (_, position, shard) = index[index.binary_search_by_key(&id, |(id, ..)| *id).ok()?];
        Some((&self[position], &self[position].groups[shard]))
    }
}

impl Deref for KeyspaceList {
    type Target = Vec<Keyspace>;

    fn deref(&self) -> &Vec<Keyspace> {
        &self.0.keyspaces
    }
}

impl DerefMut for KeyspaceList {
    fn deref_mut(&mut self) -> &mut Vec<Keyspace> {
        let own = Arc::make_mut(&mut self.0);
        own.groups.take();
        &mut own.keyspaces
    }
}

impl PartialEq for KeyspaceList {
    fn eq(&self, other: &KeyspaceList) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0.keyspaces == other.0.keyspaces
    }
}

impl Eq for KeyspaceList {}

impl fmt::Debug for KeyspaceList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.keyspaces.fmt(f)
    }
}
