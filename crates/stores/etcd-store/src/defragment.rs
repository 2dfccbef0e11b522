//! Returns the disk space that compactions have freed, now instead of in the course of later writes.
//!
//! ```text
//!   sweep the compacted rows ──▶ write their tombstones to a table ──▶ merge all tables ──▶ the old files are removed
//! ```
//!
//! Reads and writes go on meanwhile, though they share the disk with it.

use std::sync::atomic::Ordering;
use std::time::Duration;

use storage::{Engine, EngineError};

use crate::handle::Handle;

/// How often the progress of the sweep and of the merge is checked.
const POLL_EVERY: Duration = Duration::from_millis(10);

/// Free disk space that is left to the log while the merge runs: this much, or an eighth of the member's reserve if that is less.
const RESERVE_BYTES: u64 = 64 << 20;

/// Why a defragmentation did not finish.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DefragmentError {
    /// The merge was not started: it could fill the disk.
    #[error("it may need {needed_bytes} bytes of free disk space, and {free_bytes} are left")]
    NoRoom {
        /// An estimate on the safe side.
        needed_bytes: u64,
        /// What the file system offers.
        free_bytes: u64,
    },
    /// The state cannot be read or written.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The node is shutting down, or its state is being replaced.
    #[error("it was interrupted")]
    Interrupted,
}

impl Handle {
    /// Rewrites the state without what has been compacted, at full speed. One call at a time.
    ///
    /// # Errors
    /// [`DefragmentError`]; nothing is lost.
    pub async fn defragment(&self) -> Result<(), DefragmentError> {
        let reader = self.machine.reader();
        let _urgent = Urgent::begin(self);
        self.sweep_now().await?;
        self.start_full_merge().await?;
        self.poll_until(|| self.engine().is_full_merge_done()).await?;
        reader.drop_cached_view();
        Ok(())
    }

    /// Has the rows that are compacted by now removed without pauses, and waits for that.
    ///
    /// # Errors
    /// [`DefragmentError`]; likewise below.
    pub async fn sweep_now(&self) -> Result<(), DefragmentError> {
        let reader = self.machine.reader();
        let _waiting = SweepWaiter::begin(self);
        let compacted = reader.compact_revision().map_err(|_| DefragmentError::Interrupted)?;
        self.poll_until(|| Ok(reader.swept_revision()? >= compacted)).await
    }

    /// Starts a merge of all tables, which drops the removed rows and their tombstones. It goes at the pace of other merges.
    pub async fn start_full_merge(&self) -> Result<(), DefragmentError> {
        let reader = self.machine.reader();
        let engine = self.engine();
        // The new tables are complete before the old ones go. Keys are stored twice, and charged once.
        let reserve = budget::disk::space().map(|space| space.reserve_bytes / 8).filter(|bytes| *bytes > 0);
        let needed_bytes = engine.size_bytes().min(2 * reader.usage().bytes)
            + reserve.unwrap_or(u64::MAX).min(RESERVE_BYTES);
        if let Some(free_bytes) = engine.free_disk_bytes().filter(|free| *free < needed_bytes) {
            return Err(DefragmentError::NoRoom { needed_bytes, free_bytes });
        }
        let persisting = engine.clone();
        let persisted = tokio::task::spawn_blocking(move || persisting.persist()).await;
        persisted.map_err(|_| DefragmentError::Interrupted)??;
        engine.request_full_merge();
        Ok(())
    }

    async fn poll_until(
        &self,
        is_done: impl Fn() -> Result<bool, EngineError>,
    ) -> Result<(), DefragmentError> {
        while !is_done()? {
            if self.has_failed() {
                return Err(DefragmentError::Interrupted);
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
        Ok(())
    }
}

/// Merges run without pauses while this lives.
struct Urgent<'a>(&'a Handle);

impl Urgent<'_> {
    fn begin(handle: &Handle) -> Urgent<'_> {
        handle.engine().set_urgent(true);
        Urgent(handle)
    }
}

impl Drop for Urgent<'_> {
    fn drop(&mut self) {
        self.0.engine().set_urgent(false);
    }
}

/// Sweeps run without pauses while one of these lives.
struct SweepWaiter<'a>(&'a Handle);

impl SweepWaiter<'_> {
    fn begin(handle: &Handle) -> SweepWaiter<'_> {
        handle.shared.sweep_waiters.fetch_add(1, Ordering::Relaxed);
        SweepWaiter(handle)
    }
}

impl Drop for SweepWaiter<'_> {
    fn drop(&mut self) {
        self.0.shared.sweep_waiters.fetch_sub(1, Ordering::Relaxed);
    }
}
