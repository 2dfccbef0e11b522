//! Which parts of a catalog a mirror copies.

use keyspaces::{Catalog, DEFAULT, GroupId, Keyspace, RELAY};
use recovery_core::mirror::{Part, Shard};

/// The keyspaces that a mirror copies, besides `default`.
pub(crate) fn mirrored(catalog: &Catalog) -> impl Iterator<Item = &Keyspace> {
    let is_mirrored = |it: &&Keyspace| it.is_ready() && it.model != RELAY && !it.is_memory_only();
    catalog.keyspaces().iter().filter(is_mirrored)
}

/// Group 0, and then their groups that are ready.
pub(crate) fn shards_of(catalog: &Catalog) -> Vec<Part> {
    let mut parts = vec![Part { shard: default_shard(), id: 0 }];
    for keyspace in mirrored(catalog) {
        let ready = (0..).zip(&keyspace.groups).filter(|(_, group)| group.is_ready());
        parts.extend(ready.map(|(number, group)| Part {
            shard: Shard { keyspace: keyspace.name.clone(), number },
            id: group.id.0,
        }));
    }
    parts
}

/// Those that have a ring in place of groups.
pub(crate) fn rings_of(catalog: &Catalog) -> Vec<Part> {
    let part = |it: &Keyspace| {
        Some(Part { shard: Shard { keyspace: it.name.clone(), number: 0 }, id: it.ring.as_ref()?.id.0 })
    };
    mirrored(catalog).filter_map(part).collect()
}

/// The shard of group 0.
pub(crate) fn default_shard() -> Shard {
    Shard { keyspace: DEFAULT.to_owned(), number: 0 }
}

/// The group of `shard` in `catalog`, if that is ready.
pub(crate) fn group_of(shard: &Shard, catalog: &Catalog) -> Option<GroupId> {
    if shard.keyspace == DEFAULT {
        return Some(GroupId(0));
    }
    let group = catalog.keyspace(&shard.keyspace)?.groups.get(shard.number as usize)?;
    group.is_ready().then_some(group.id)
}
