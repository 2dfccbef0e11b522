//! Opens group 0 of a stopped member for `repair-quorum`, with the catalog that it would have after the repair.

use std::path::Path;

use etcd_machine::{Caller, Command, Proposal};
use keyspace_catalog::Catalog;
use node::{Keyring, OfflineMember, RepairError};
use types::{Batch, Wire};

use crate::stored::Stored;

/// A stopped member's replica of group 0.
pub struct Survivor {
    /// Its log and members.
    pub member: OfflineMember,
    /// Its catalog, empty if the cluster has none. `None` if it is unreadable, which does not prevent a repair.
    pub catalog: Option<Catalog>,
    /// That of the catalog; 0 if the cluster has none.
    pub generation: u64,
    stored: Stored,
}

impl Survivor {
    /// Opens the member in `data_dir`.
    ///
    /// # Errors
    /// As [`OfflineMember::open`].
    pub fn open(data_dir: &Path, keys: Option<&Keyring>) -> Result<Survivor, RepairError> {
        let (member, contents) = OfflineMember::inspect(data_dir, etcd_store::KvBinding::default(), keys)?;
        let applied = contents.state.catalog_with_rows().ok().map(Stored::new);
        let stored = applied.map(|applied| replay(applied, &contents.unapplied));
        let catalog = stored.as_ref().and_then(|stored| stored.decode().ok());
        let stored = stored.unwrap_or_default();
        Ok(Survivor { member, catalog, generation: stored.head.generation, stored })
    }

    /// Has the repair replace the catalog by `next`, unless the cluster has none.
    pub fn replace_catalog(&mut self, next: &Catalog) {
        if self.generation > 0 {
            self.member.append(Command::Cluster(self.stored.change_to(next)).by(Caller::Server).to_bytes());
        }
    }
}

/// After a crash the latest catalogs are only in the log. Each takes effect if it follows the current one.
fn replay(mut current: Stored, batches: &[Batch]) -> Stored {
    let commands = batches.iter().flat_map(|batch| &batch.commands);
    for proposal in commands.filter_map(|command| Proposal::from_bytes(command.body.clone()).ok()) {
        if let Command::Cluster(change) = proposal.command {
            current.apply(change);
        }
    }
    current
}
