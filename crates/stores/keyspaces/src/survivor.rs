//! Opens group 0 of a stopped member for `repair-quorum`, with the catalog that it would have after the repair.

use std::ops::RangeInclusive;
use std::path::Path;

use api_types::fork::{Fork, RECORD};
use etcd_machine::{Caller, ClusterChange, ClusterRecord, Command, Proposal};
use keyspace_catalog::Catalog;
use node::{Feature, Keyring, OfflineMember, RepairError};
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
    /// The cluster's last fork. `None` also if its record is unreadable.
    pub last_fork: Option<Fork>,
    /// The generations that this record can have once the log is applied.
    fork_generations: RangeInclusive<u64>,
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
        let record = contents.state.cluster_record(RECORD).unwrap_or_default();
        let first = record.generation;
        let record = changes(&contents.unapplied).fold(record, |current, change| match change {
            ClusterChange::SetRecord { name, record }
                if name == RECORD && record.generation == current.generation + 1 =>
            {
                record
            }
            _ => current,
        });
        let last_fork = Fork::from_value(&record.bytes).ok().flatten();
        let fork_generations = first..=record.generation;
        Ok(Survivor {
            member,
            catalog,
            generation: stored.head.generation,
            last_fork,
            fork_generations,
            stored,
        })
    }

    /// Has the repair record `fork`, from cluster version 6.
    pub fn record_fork(&mut self, fork: &Fork) {
        if !self.member.survey().version.has(Feature::HistoryIdentity) {
            return;
        }
        // A command in the log has no effect if its session has expired.
        for generation in self.fork_generations.clone() {
            let record = ClusterRecord { generation: generation + 1, bytes: fork.to_value().into() };
            let change = ClusterChange::SetRecord { name: RECORD.to_owned(), record };
            self.member.append(Command::Cluster(change).by(Caller::Server).to_bytes());
        }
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
    for change in changes(batches) {
        current.apply(change);
    }
    current
}

fn changes(batches: &[Batch]) -> impl Iterator<Item = ClusterChange> {
    let commands = batches.iter().flat_map(|batch| &batch.commands);
    commands.filter_map(|command| match Proposal::from_bytes(command.body.clone()).ok()?.command {
        Command::Cluster(change) => Some(change),
        _ => None,
    })
}
