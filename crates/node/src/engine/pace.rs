//! Merges take their time: at full speed they keep the disk busy for seconds, and every sync of the log waits behind them. They hurry
//! as loads gather, and if that is not enough, writes slow down.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use fjall::compaction::filter::{
    CompactionFilter, CompactionFilterResult, Context, Factory, ItemAccessor, Verdict,
};

use super::write_back::WriteBack;

/// What a merge writes between two pauses, and how long that takes at least, pause included: 4 MiB a second.
const STEP_BYTES: u64 = 256 << 10;
const STEP: Duration = Duration::from_millis(64);

/// Merges go at twice the speed for every so many tables more that wait.
const TABLES_PER_DOUBLING: usize = 2;

/// Loads that may wait to be merged. The tree notes their number in one byte, so that it could not be opened again with 256 of them.
pub(super) const LOADS_MAX: usize = 240;

/// Loads that may wait before writes are held up. Whoever writes faster than merges go is slowed down, instead of stopped later for as
/// long as a merge takes.
pub(super) const LOADS_FREE: usize = 64;

/// How long the writes of one load are held up where one more waits. That grows with the square of their number.
const HOLD_UP: Duration = Duration::from_micros(500);

/// What merges must know of their engine.
#[derive(Debug, Default)]
pub(super) struct Pace {
    late_tables: AtomicUsize,
    is_urgent: AtomicBool,
    is_stopping: AtomicBool,
    /// Where merges write.
    tables: OnceLock<PathBuf>,
}

impl Pace {
    /// `late` tables wait to be merged that came since a merge was due.
    pub(super) fn set_late(&self, late: usize) {
        self.late_tables.store(late, Ordering::Relaxed);
    }

    /// Merges go at full speed while somebody waits for what they do.
    pub(super) fn set_urgent(&self, is_urgent: bool) {
        self.is_urgent.store(is_urgent, Ordering::Relaxed);
    }

    /// Merges fail at their next step. The tree removes what they wrote when it is opened again.
    pub(super) fn stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    /// Merges write in this directory. Only the first call counts.
    pub(super) fn set_tables(&self, tables: PathBuf) {
        self.tables.set(tables).ok(); // they do not move
    }

    /// So many bytes more were written to the newest table. Says whether they complete a step; it then goes to the disk.
    pub(super) fn wrote(&self, bytes: usize, write_back: &mut WriteBack) -> bool {
        write_back.waiting_bytes += bytes as u64;
        let is_step = write_back.waiting_bytes >= STEP_BYTES;
        if is_step {
            write_back.waiting_bytes = 0;
            if let Some(tables) = self.tables.get() {
                write_back.go_on(tables);
            }
        }
        is_step
    }

    /// How long a step should take.
    fn step(&self) -> Duration {
        if self.is_urgent.load(Ordering::Relaxed) {
            return Duration::ZERO;
        }
        hurried(STEP, self.late_tables.load(Ordering::Relaxed), TABLES_PER_DOUBLING)
    }
}

/// A pause where `waiting` things wait for what it delays: half as long for every `per_doubling` of them.
pub(crate) fn hurried(pause: Duration, waiting: usize, per_doubling: usize) -> Duration {
    pause / (1 << (waiting / per_doubling).min(16))
}

/// How long the writes of one load are held up, all together, where so many loads wait.
pub(super) fn hold_up(waiting: usize) -> Duration {
    HOLD_UP * u32::try_from(waiting.saturating_sub(LOADS_FREE).pow(2)).unwrap_or(u32::MAX)
}

/// Gives each merge a filter, which keeps every row.
pub(super) struct Merges(pub(super) Arc<Pace>);

struct Merge {
    pace: Arc<Pace>,
    /// Of the step that is being taken.
    since: Instant,
    write_back: WriteBack,
}

impl Factory for Merges {
    fn name(&self) -> &str {
        "pace"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        Box::new(Merge { pace: self.0.clone(), since: Instant::now(), write_back: WriteBack::default() })
    }
}

impl CompactionFilter for Merge {
    fn filter_item(&mut self, item: ItemAccessor<'_>, _: &Context) -> CompactionFilterResult {
        if self.pace.wrote(item.key().len() + item.value()?.len(), &mut self.write_back) {
            if self.pace.is_stopping.load(Ordering::Relaxed) {
                return Err(io::Error::other("the engine stops").into());
            }
            std::thread::sleep(self.pace.step().saturating_sub(self.since.elapsed()));
            self.since = Instant::now();
        }
        Ok(Verdict::Keep)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_are_held_up_so_that_a_merge_has_a_quarter_of_an_hour_before_they_stop() {
        assert_eq!(
            [0, LOADS_FREE, 100, LOADS_MAX].map(|waiting| hold_up(waiting).as_millis()),
            [0, 0, 648, 15_488]
        );
        assert_eq!((0..LOADS_MAX).map(hold_up).sum::<Duration>().as_secs() / 60, 15);
    }

    #[test]
    fn merges_hurry_as_tables_gather_and_do_not_pause_when_awaited() {
        let pace = Pace::default();
        let steps = [0, 1, 2, 10, 1000].map(|late| {
            pace.set_late(late);
            pace.step()
        });
        assert_eq!(steps, [STEP, STEP, STEP / 2, STEP / 32, STEP / 65536]);
        pace.set_urgent(true);
        assert_eq!(pace.step(), Duration::ZERO);
    }
}
