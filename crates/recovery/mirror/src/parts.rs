//! Which parts of a catalog a mirror copies.

use keyspaces::{Catalog, DEFAULT, GroupId, Keyspace, RELAY};
use recovery_core::mirror::{Part, Shard};

use crate::error::Error;

/// The keyspaces that a mirror copies, besides `default`.
pub(crate) fn mirrored(catalog: &Catalog) -> impl Iterator<Item = &Keyspace> {
    eligible(catalog).filter(|keyspace| keyspace.is_ready())
}

/// A mirror copies a keyspace only once it is ready. A switchover before then would lose it, although its creation succeeds.
pub(crate) fn check_all_ready(catalog: &Catalog) -> Result<(), Error> {
    match eligible(catalog).find(|keyspace| !keyspace.is_ready()) {
        Some(keyspace) => Err(Error::BeingCreated { keyspace: keyspace.name.clone() }),
        None => Ok(()),
    }
}

fn eligible(catalog: &Catalog) -> impl Iterator<Item = &Keyspace> {
    catalog.keyspaces().iter().filter(|keyspace| keyspace.model != RELAY && !keyspace.is_memory_only())
}

/// Group 0, and then the ready groups of the mirrored keyspaces.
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

/// The mirrored keyspaces that have a ring in place of groups.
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

#[cfg(test)]
mod tests {
    use keyspaces::{Member, Spec};
    use types::NodeId;

    use super::*;

    #[test]
    fn a_switchover_waits_only_for_a_new_keyspace_that_will_be_mirrored() {
        let members =
            [Member { id: NodeId(1), peer_urls: vec!["http://m1:2380".to_owned()], is_voter: true }];
        let creating = |name, model| Catalog::default().create(&Spec::new(name, model, 1), &members).unwrap();
        let error = check_all_ready(&creating("orders", "etcd")).unwrap_err();
        assert!(matches!(&error, Error::BeingCreated { keyspace } if keyspace == "orders"), "{error}");
        assert!(!error.is_refusal(), "a refusal is not tried again");
        check_all_ready(&creating(RELAY, RELAY)).unwrap();
    }
}
