//! The LSM tree, all spaces in one key space so that a load is atomic over all of them. A key is its space's number
//! and then the key.

use std::ops::Bound;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use bytes::Bytes;
use fjall::compaction::Leveled;
use fjall::config::{
    BlockSizePolicy, BloomConstructionPolicy, CompressionPolicy, FilterPolicy, FilterPolicyEntry,
    PartitioningPolicy, PinningPolicy,
};
use fjall::{AbstractTree, CompressionType, Database, Keyspace, KeyspaceCreateOptions, SeqNo, Slice};
use storage::{EngineError, Space};
use types::sync::lock;

use super::block_cache;
use super::creation::{Creation, JOURNAL};
use super::failure::failed;
use super::layer::Layer;
use super::lsm_view::{LsmView, prefixed};
use super::old_tables::OldTables;
use super::pace::{Merges, Pace};
use super::verify;
use super::write_back::WriteBack;

/// The one key space.
const KEYSPACE: &str = "state";

/// Loads that gather before they are merged into the rest: each merge rewrites all of the next level, which holds as many tables.
const L0_TABLES: u8 = 32;

/// How often the filter of a load, or of what loads are merged into, says of a key that it lacks that it may have it. Whoever looks for a
/// new key asks the filters of all loads that wait.
const FALSE_POSITIVES: f32 = 0.0001;

/// Bits for each key in the filters of older tables: many keys, and in each level one table at most that is asked for one.
const OLD_FILTER_BITS: f32 = 10.0;

/// Bytes of a merged table, about, in a small tree.
const TABLE_BYTES_MIN: u64 = 4 << 20;

/// In a large one, so many merged tables would hold everything. To choose a merge the tree looks at every stretch of a level's tables, so
/// their number must not grow as the data does.
const TABLES: u64 = 1024;

/// Files kept open.
const OPEN_FILES_MAX: usize = 256;

/// Nothing is merged unless somebody calls [`Lsm::merge`]. The tree's own threads would make one merge for each load, which is too few.
pub(super) struct Lsm {
    /// First, because it has to end before the tree is closed.
    old_tables: OldTables,
    /// As of the last load or merge. Whoever asks the tree itself may wait for one that holds it locked while it syncs.
    latest: Mutex<LsmView>,
    /// Held while the next `latest` is made, so that an older one never follows a newer one.
    renewing: Mutex<()>,
    _database: Database,
    rows: Keyspace,
    pub(super) pace: Arc<Pace>,
    table_bytes_min: u64,
}

impl Lsm {
    pub(super) fn open(path: &Path) -> Result<Lsm, EngineError> {
        verify::manifests(path)?;
        let not_created = |error| verify::at(path, failed("open")(error));
        let creation = Creation::begin(path).map_err(not_created)?;
        crate::hard_links::unshare(&path.join(JOURNAL)).ok(); // there is none at first
        let pace = Arc::<Pace>::default();
        let merges = Arc::new(Merges(pace.clone()));
        let mut config = Database::builder(path)
            .max_cached_files(Some(OPEN_FILES_MAX))
            .worker_threads_unchecked(0)
            .with_compaction_filter_factories(Arc::new(move |_| Some(merges.clone())))
            .into_config();
        config.cache = block_cache::shared();
        let database = Database::open(config).map_err(|error| verify::at(path, failed("open")(error)))?;
        let rows = database.keyspace(KEYSPACE, options).map_err(failed("open"))?;
        creation.map(Creation::finish).transpose().map_err(not_created)?;
        pace.set_tables(rows.path().join("tables"));
        let lsm = Lsm {
            old_tables: OldTables::start(),
            latest: Mutex::default(),
            renewing: Mutex::default(),
            _database: database,
            rows,
            pace,
            table_bytes_min: TABLE_BYTES_MIN,
        };
        lsm.renew();
        Ok(lsm)
    }

    /// The tree as it is.
    pub(super) fn view(&self) -> LsmView {
        lock(&self.latest).clone()
    }

    /// Adds everything in `layer`, whole or not at all; durable once it returns.
    pub(super) fn load(&self, layer: &Layer) -> Result<(), EngineError> {
        let mut load = self.rows.start_ingestion().map_err(failed("write"))?;
        let mut write_back = WriteBack::default();
        layer.visit(|space, key, change| {
            self.pace.wrote(key.len() + change.as_ref().map_or(0, Bytes::len), &mut write_back);
            let key = prefixed(space, key);
            match change {
                Some(value) => load.write(key, Slice::from(&value[..])),
                None => load.write_tombstone(key),
            }
            .map_err(failed("write"))
        })?;
        load.finish().map_err(failed("write"))?;
        self.pace.loaded(Instant::now());
        self.renew();
        Ok(())
    }

    /// Removes everything from every space but the first, at once. That is a load, too.
    pub(super) fn clear(&self) -> Result<(), EngineError> {
        let mut load = self.rows.start_ingestion().map_err(failed("clear"))?;
        for row in self.view().rows((Bound::Included(prefixed(Space(1), &[])), Bound::Unbounded)) {
            let row = row?;
            if !row.is_tombstone() {
                load.write_tombstone(row.key.user_key).map_err(failed("clear"))?;
            }
        }
        load.finish().map_err(failed("clear"))?;
        self.renew();
        Ok(())
    }

    /// Makes the merge that is most due, beside loads. Says whether the tree has changed, so that another one may be due.
    pub(super) fn merge(&self) -> Result<bool, EngineError> {
        let version = || self.rows.tree.current_version().id();
        let before = version();
        let mut table_bytes = self.table_bytes();
        loop {
            let are_loads_due = self.rows.l0_table_count() >= L0_TABLES.into();
            let levels = Leveled::default().with_l0_threshold(L0_TABLES).with_table_target_size(table_bytes);
            // Only the latest change of a key is kept: views have tables of their own.
            self.rows.tree.compact(Arc::new(levels), SeqNo::MAX).map_err(failed("merge"))?;
            if version() != before {
                self.renew();
                return Ok(true);
            }
            if !are_loads_due {
                return Ok(false);
            }
            // The tree finds no merge small enough in its fullest level, and looks at no other. With larger tables it allows larger
            // merges, and in the end no level is too full but that of the loads.
            table_bytes *= 2;
        }
    }

    /// The most that the merge of the loads writes, if that is due.
    pub(super) fn due_merge_bytes(&self) -> Option<u64> {
        (self.rows.l0_table_count() >= L0_TABLES.into()).then(|| self.view().merge_bytes())
    }

    /// Merges all tables into the last level, beside loads. Only there are tombstones dropped.
    pub(super) fn merge_fully(&self) -> Result<(), EngineError> {
        if self.view().tables() > 0 {
            self.rows.tree.major_compact(self.table_bytes(), SeqNo::MAX).map_err(failed("merge"))?;
            self.renew();
        }
        Ok(())
    }

    fn table_bytes(&self) -> u64 {
        self.table_bytes_min.max(self.view().size_bytes() / TABLES)
    }

    pub(super) fn path(&self) -> &Path {
        self.rows.path()
    }

    /// How many tables are still there that merges have replaced.
    pub(super) fn replaced_tables(&self) -> usize {
        self.old_tables.held().saturating_sub(self.view().tables())
    }

    /// The tree has changed.
    fn renew(&self) {
        let _renewing = lock(&self.renewing);
        let before = self.view();
        let now = before.renewed(&self.rows.tree, &self.old_tables);
        *lock(&self.latest) = now;
        self.pace.set_late(self.rows.l0_table_count().saturating_sub(L0_TABLES.into()));
    }
}

/// What has just been written stays uncompressed: it will be rewritten soon, and CPU is what we save.
///
/// Indexes are in parts, of which those in use are cached. With long keys a whole one takes a sixteenth of that cache, and few would stay
/// in it.
fn options() -> KeyspaceCreateOptions {
    let compression = [CompressionType::None, CompressionType::None, CompressionType::Lz4];
    let strict = FilterPolicyEntry::Bloom(BloomConstructionPolicy::FalsePositiveRate(FALSE_POSITIVES));
    let short = FilterPolicyEntry::Bloom(BloomConstructionPolicy::BitsPerKey(OLD_FILTER_BITS));
    KeyspaceCreateOptions::default()
        .data_block_size_policy(BlockSizePolicy::all(4 << 10))
        .data_block_compression_policy(CompressionPolicy::new(compression))
        .index_block_partitioning_policy(PartitioningPolicy::all(true))
        // fjall writes loads as if they belonged to the second level.
        .filter_policy(FilterPolicy::new([strict, strict, short]))
        .filter_block_pinning_policy(PinningPolicy::all(true))
}

#[cfg(test)]
impl Lsm {
    /// With tables so small that a few megabytes make several levels.
    pub(super) fn tiny(path: &Path) -> Lsm {
        Lsm { table_bytes_min: 8 << 10, ..Lsm::open(path).unwrap() }
    }

    /// Bytes of each level below the loads that has any, from the top.
    pub(super) fn levels(&self) -> Vec<u64> {
        let version = self.rows.tree.current_version();
        version.iter_levels().skip(1).map(|level| level.size()).filter(|bytes| *bytes > 0).collect()
    }
}
