//! The encrypted tree: sorted runs of sealed blocks, and a sealed manifest that lists them.
//!
//! ```text
//!   load ──▶ a new run ──▶ manifest: newest, …, oldest ◀── a merge replaces neighbours by one run
//!   run:  │ block │ block │ … │ index: each block's last key, and a Bloom filter │
//! ```
//!
//! fjall has no hook for its files, and needs keys that it can order. Sealing its rows one by one would cost a cipher call for each row
//! and memory for every key (`docs/decisions/0020-an-encrypted-tree-of-sorted-runs.md`).
//!
//! - A run is written once, and is durable before a manifest names it. Files that the manifest does not name are removed at the start.
//! - Every block is bound to its run and offset, so the manifest authenticates the whole tree.
//! - The key is known to be right before this is opened, so whatever fails authentication is damage.
//! - A merge for which the disk has no room gives way to a smaller one. If it failed instead, it would fail again at every start.

mod block;
mod manifest;
mod merger;
mod run;
mod run_writer;
#[cfg(test)]
mod tests;
mod view;

use std::ops::Bound;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use encryption::Key;
use storage::{EngineError, Scan, Space, View};

use super::failure::failed;
use super::layer::Layer;
use super::pace::{Pace, PacedMerge};
use crate::room::{SpareBytes, spare_bytes};
pub(super) use manifest::is_in;
use merger::Merger;
use run::{Run, RunFiles};
use run_writer::{RunWriter, is_no_room};
use types::sync::lock;
pub(super) use view::EncryptedView;

/// Runs that gather before some are merged. More would slow reads down, fewer would rewrite rows more often.
const RUNS_MERGED_AT: usize = 32;

/// A small tree is cheap to rewrite, so it is merged sooner. Each checkpoint adds a run, which holds a descriptor and keeps dead rows.
const SMALL_TREE_RUNS_MERGED_AT: usize = 4;
const SMALL_TREE_BYTES_MAX: u64 = 16 << 20;

/// The fewest runs that one merge takes.
const RUNS_MERGED_MIN: usize = 2;

/// Replaced runs are counted as tables of this size.
const TABLE_BYTES: u64 = 4 << 20;

/// Nothing is merged unless somebody calls [`EncryptedTree::merge`].
pub(super) struct EncryptedTree {
    files: Arc<RunFiles>,
    /// Newest first.
    runs: Mutex<Arc<[Arc<Run>]>>,
    /// Held while the manifest is replaced, which readers of `runs` need not wait for.
    committing: Mutex<()>,
    pub(super) pace: Arc<Pace>,
    spare_bytes: SpareBytes,
    /// What the disk had to spare when a merge began that then ran out of room. 0 if there is none.
    insufficient_bytes: AtomicU64,
}

impl EncryptedTree {
    /// Opens or creates the tree in the directory `path`, which exists.
    pub(super) fn open(path: &Path, key: &Key) -> Result<EncryptedTree, EngineError> {
        let files = Arc::new(RunFiles::new(path, key));
        let runs = Mutex::new(manifest::recover(&files)?.into());
        Ok(EncryptedTree {
            files,
            runs,
            committing: Mutex::default(),
            pace: Arc::default(),
            spare_bytes,
            insufficient_bytes: AtomicU64::new(0),
        })
    }

    pub(super) fn path(&self) -> &Path {
        &self.files.directory
    }

    pub(super) fn view(&self) -> EncryptedView {
        EncryptedView { runs: self.runs(), files: self.files.clone() }
    }

    /// Adds everything in `layer`, whole or not at all; durable once it returns.
    pub(super) fn load(&self, layer: &Layer) -> Result<(), EngineError> {
        let mut writer = self.writer()?;
        layer.visit(|space, key, change| writer.push(space, key, change.as_deref()))?;
        self.add(writer)?;
        self.pace.loaded(Instant::now());
        Ok(())
    }

    /// Adds every row of another tree, unless that would fill the disk.
    pub(super) fn load_all_of(&self, other: &impl View) -> Result<(), EngineError> {
        self.add(copy(other, u8::MAX, self.writer()?.within(self.spare_bytes))?)
    }

    /// Removes everything from every space but the first, at once. No load may run meanwhile.
    pub(super) fn clear(&self) -> Result<(), EngineError> {
        let run = copy(&self.view(), 0, self.writer()?)?.finish()?;
        self.commit(|runs| std::mem::replace(runs, vec![run]))
    }

    /// Makes the merge that is due, beside loads. Says whether there was one.
    pub(super) fn merge(&self) -> Result<bool, EngineError> {
        let runs = self.runs();
        if runs.len() < SMALL_TREE_RUNS_MERGED_AT {
            return Ok(false);
        }
        let sizes: Vec<_> = runs.iter().map(|run| run.info.bytes).collect();
        let spare = (self.spare_bytes)(self.path());
        if runs.len() < RUNS_MERGED_AT && sizes.iter().sum::<u64>() > SMALL_TREE_BYTES_MAX.min(spare) {
            return Ok(false);
        }
        let fitting = runs_that_fit(&sizes, spare);
        // Runs that are too large together may have a result that fits, because it lacks replaced rows.
        let mut count = runs_to_merge(if self.was_insufficient(spare) { &sizes[..fitting] } else { &sizes });
        while count > RUNS_MERGED_MIN {
            match self.merge_newest(&runs, count, self.writer()?.within(self.spare_bytes)) {
                Err(error) if is_no_room(&error) => tracing::warn!(
                    path = %self.path().display(),
                    "a merge of the state is postponed, so old rows keep their space: {}; enlarge the disk",
                    error.reason
                ),
                merged => return merged.map(|()| true),
            }
            self.insufficient_bytes.store(spare, Ordering::Relaxed);
            count = runs_to_merge(&sizes[..fitting.min(count - 1)]);
        }
        // The smallest merge may use the reserve: without it, runs would pile up until writes stop.
        self.merge_newest(&runs, count, self.writer()?).map(|()| true)
    }

    /// Merges all runs into one, beside loads.
    pub(super) fn merge_fully(&self) -> Result<(), EngineError> {
        let runs = self.runs();
        if runs.is_empty() { Ok(()) } else { self.merge_newest(&runs, runs.len(), self.writer()?) }
    }

    pub(super) fn release_cache(&self) {
        self.files.release_cache();
    }

    /// How much views keep on the disk that merges have replaced, in tables.
    pub(super) fn replaced_tables(&self) -> usize {
        self.files.replaced_bytes.load(Ordering::Relaxed).div_ceil(TABLE_BYTES) as usize
    }

    /// Authenticates one run after the other, until one is damaged or `go_on` returns `false`.
    pub(super) fn scrub(&self, go_on: &mut dyn FnMut(u64) -> bool) {
        let runs: Vec<_> = self.runs().iter().map(Arc::downgrade).collect();
        for run in runs.iter().filter_map(|run| run.upgrade()) {
            if !matches!(run.scrub(go_on), Ok(true)) {
                return;
            }
        }
    }

    fn runs(&self) -> Arc<[Arc<Run>]> {
        lock(&self.runs).clone()
    }

    /// Whether a merge has run out of room that began with about so many `spare` bytes: from half to twice as many.
    fn was_insufficient(&self, spare: u64) -> bool {
        let insufficient = self.insufficient_bytes.load(Ordering::Relaxed);
        (insufficient / 2..=insufficient.saturating_mul(2)).contains(&spare)
    }

    fn writer(&self) -> Result<RunWriter, EngineError> {
        RunWriter::create(&self.files)
    }

    fn add(&self, writer: RunWriter) -> Result<(), EngineError> {
        let run = writer.finish()?;
        self.commit(|runs| {
            runs.insert(0, run);
            Vec::new()
        })
    }

    fn merge_newest(
        &self,
        runs: &[Arc<Run>],
        count: usize,
        mut writer: RunWriter,
    ) -> Result<(), EngineError> {
        let inputs = &runs[..count];
        let keeps_tombstones = count < runs.len();
        let mut rows = Merger::uncached(inputs)?;
        let mut pacing = PacedMerge::new(self.pace.clone());
        while let Some(row) = rows.next_row()? {
            let (space, key) = row.space_and_key();
            if row.value().is_some() || keeps_tombstones {
                writer.push(space, key, row.value())?;
            }
            pacing.wrote(key.len() + row.value().map_or(0, <[u8]>::len)).map_err(failed("merge"))?;
        }
        let merged = writer.finish()?;
        self.commit(|runs| match runs.iter().position(|run| Arc::ptr_eq(run, &inputs[0])) {
            Some(start) => runs.splice(start..start + count, [merged]).collect(),
            // The tree was cleared meanwhile.
            None => vec![merged],
        })
    }

    /// Durably changes the list of runs. `change` returns those that are no longer needed.
    fn commit(&self, change: impl FnOnce(&mut Vec<Arc<Run>>) -> Vec<Arc<Run>>) -> Result<(), EngineError> {
        let _committing = lock(&self.committing);
        let mut runs = self.runs().to_vec();
        let replaced = change(&mut runs);
        manifest::write(&self.files, &runs)?;
        self.pace.set_late(runs.len().saturating_sub(RUNS_MERGED_AT));
        *lock(&self.runs) = runs.into();
        replaced.iter().for_each(|run| run.retire());
        Ok(())
    }
}

/// Writes the rows of the spaces up to `last_space` into a new run.
fn copy(from: &impl View, last_space: u8, mut writer: RunWriter) -> Result<RunWriter, EngineError> {
    for space in (0..=last_space).map(Space) {
        for row in from.scan(Scan { space, low: Bound::Unbounded, high: Bound::Unbounded, descending: false })
        {
            let (key, value) = row?;
            writer.push(space, &key, Some(&value))?;
        }
    }
    Ok(writer)
}

/// How many of the newest runs are together no larger than `spare_bytes`.
fn runs_that_fit(sizes: &[u64], spare_bytes: u64) -> usize {
    let mut total_bytes = 0;
    let fits = |size: &&u64| {
        total_bytes += **size;
        total_bytes <= spare_bytes
    };
    sizes.iter().take_while(fits).count()
}

/// How many of the newest runs to merge, given all sizes: up to the oldest that is no larger than the newer ones together. So a row is
/// rewritten only when its run at least doubles.
fn runs_to_merge(sizes: &[u64]) -> usize {
    let (mut count, mut newer_bytes) = (RUNS_MERGED_MIN, 0);
    for (index, size) in sizes.iter().enumerate() {
        if *size <= newer_bytes {
            count = count.max(index + 1);
        }
        newer_bytes += size;
    }
    count
}
