//! Reads and replaces the catalog in group 0, which stores it in rows. The one value of older data is converted by the first change.
//!
//! **Invariant:** one log entry holds the head and all rows that a change touches, and takes effect only on the generation that it was made
//! from. So the first change after the upgrade converts the catalog in one step, and no reader sees a mixture.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use etcd_machine::{Caller, CatalogRow, ClusterChange, Command, Response, StoredCatalog};
use keyspace_catalog::{Catalog, Rows};
use node::{ProposeError, Version};
use types::sync::lock;
use types::{Wire, WireError};

use crate::cluster::{Keyspaces, unavailable};
use crate::error::KeyspaceError;

/// One generation of the catalog, as it is stored.
#[derive(Default)]
pub(crate) struct Stored {
    pub(crate) head: StoredCatalog,
    rows: BTreeMap<Bytes, Bytes>,
}

/// The generation that was read last.
#[derive(Default)]
pub(crate) struct Decoded {
    stored: Stored,
    catalog: Catalog,
}

impl Stored {
    pub(crate) fn new((head, rows): (StoredCatalog, BTreeMap<Bytes, Bytes>)) -> Stored {
        Stored { head, rows }
    }

    pub(crate) fn decode(&self) -> Result<Catalog, WireError> {
        match self.head.generation {
            0 => Ok(Catalog::default()),
            _ => Catalog::from_stored(
                &self.head.bytes,
                self.rows.iter().map(|(key, value)| (&key[..], &value[..])),
            ),
        }
    }

    /// The change that makes `next` the next generation.
    pub(crate) fn change_to(&self, next: &Catalog) -> ClusterChange {
        let generation = self.head.generation + 1;
        if !next.has_rows() {
            let catalog = StoredCatalog { generation, bytes: next.to_bytes() };
            return ClusterChange::SetCatalog { version: Version::BASE.0, catalog };
        }
        let Rows { head, rows: mut written } = next.to_rows();
        let removed = self.rows.keys().filter(|key| !written.contains_key(&key[..]));
        let mut rows: Vec<_> = removed.map(|key| CatalogRow { key: key.clone(), value: None }).collect();
        written.retain(|key, value| self.rows.get(&key[..]).is_none_or(|stored| stored[..] != value[..]));
        rows.extend(
            written.into_iter().map(|(key, value)| CatalogRow { key: key.into(), value: Some(value.into()) }),
        );
        ClusterChange::SetCatalogRows { head: StoredCatalog { generation, bytes: head.into() }, rows }
    }

    /// Does what group 0 does with a change.
    pub(crate) fn apply(&mut self, change: ClusterChange) {
        let (head, rows) = match change {
            ClusterChange::SetCatalog { catalog, .. } => (catalog, Vec::new()),
            ClusterChange::SetCatalogRows { head, rows } => (head, rows),
            ClusterChange::CopyAuth(_) | ClusterChange::SetRecord { .. } => return,
        };
        if head.generation == self.head.generation + 1 {
            self.head = head;
            for CatalogRow { key, value } in rows {
                match value {
                    Some(value) => self.rows.insert(key, value),
                    None => self.rows.remove(&key),
                };
            }
        }
    }
}

impl Keyspaces {
    /// The catalog that this member has applied, and its generation: 0 while there is none. Each generation is decoded once.
    ///
    /// # Errors
    /// A checkpoint is replacing the state of group 0.
    pub fn stored_catalog(&self) -> Result<(u64, Catalog), KeyspaceError> {
        self.decoded().map(|decoded| (decoded.stored.head.generation, decoded.catalog.clone()))
    }

    /// Replaces the catalog of `generation`. Returns `false` if another change came first.
    pub(crate) async fn replace_catalog(
        &self,
        generation: u64,
        next: &Catalog,
    ) -> Result<bool, KeyspaceError> {
        self.check_mirror_allows(generation, next)?;
        self.store_catalog(generation, next).await
    }

    pub(crate) async fn store_catalog(&self, generation: u64, next: &Catalog) -> Result<bool, KeyspaceError> {
        self.check_raised()?;
        let current = self.decoded()?;
        if current.stored.head.generation != generation {
            return Ok(false);
        }
        let command = Command::Cluster(current.stored.change_to(&next.clone().with_rows()));
        match self.0.default.propose(command.by(Caller::Server), self.timeout()).await {
            Ok(applied) => Ok(applied.result.map_err(unavailable)? == Response::Cluster { is_changed: true }),
            Err(error @ (ProposeError::NoLeader | ProposeError::Busy)) => Err(unavailable(error)),
            Err(error) => {
                Err(KeyspaceError::Unfinished(format!("{error}: the change may or may not take effect")))
            }
        }
    }

    fn decoded(&self) -> Result<Arc<Decoded>, KeyspaceError> {
        let reader = self.0.default.reader();
        let mut last = lock(&self.0.decoded);
        if reader.catalog().map_err(unavailable)? != last.stored.head {
            let stored = Stored::new(reader.catalog_with_rows().map_err(unavailable)?);
            *last = Arc::new(Decoded { catalog: stored.decode().map_err(unavailable)?, stored });
        }
        Ok(last.clone())
    }
}

#[cfg(test)]
mod tests {
    use keyspace_catalog::{Spec, Topology};
    use types::NodeId;

    use super::*;

    /// Stores `next`, and returns how many rows that wrote or removed.
    fn store(stored: &mut Stored, next: &Catalog) -> usize {
        let change = stored.change_to(next);
        let count = if let ClusterChange::SetCatalogRows { rows, .. } = &change { rows.len() } else { 0 };
        stored.apply(change);
        assert_eq!(stored.decode().as_ref(), Ok(next));
        count
    }

    #[test]
    fn one_entry_converts_the_catalog_and_later_ones_hold_only_what_differs() {
        let spec = |name, shards| Spec { shards, ..Spec::new(name, "redis", 1) };
        let mut cluster =
            Topology::default().with_member(NodeId(1), None).with_keyspace(&spec("a", 3)).unwrap();
        let mut stored = Stored::default();
        assert_eq!(store(&mut stored, &cluster.catalog), 0);
        let delayed = stored.change_to(&cluster.catalog.delete("a").unwrap());

        cluster.catalog = cluster.catalog.with_rows();
        assert_eq!(store(&mut stored, &cluster.catalog), 4);
        stored.apply(delayed);
        assert_eq!(stored.decode().as_ref(), Ok(&cluster.catalog));

        let catalog = cluster.with_keyspace(&spec("b", 900)).unwrap().catalog;
        assert_eq!(store(&mut stored, &catalog), 901);
        let catalog = catalog.replace("a", "b").unwrap();
        assert_eq!(
            store(&mut stored, &catalog),
            5,
            "three groups and one name go, and the other name has new groups"
        );
        assert_eq!(store(&mut stored, &catalog.with_zone(NodeId(1), Some("z"))), 0);
    }
}
