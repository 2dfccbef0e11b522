//! Rate-limits merges: at full speed they keep the disk busy for seconds and delay every sync of the log. They speed up as loads
//! accumulate, and if that is not enough, writes are slowed down.

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use fjall::compaction::filter::{
    CompactionFilter, CompactionFilterResult, Context, Factory, ItemAccessor, Verdict,
};
use types::sync::lock;

use super::write_back::WriteBack;

/// What a merge writes between two pauses, and how long that takes while little is written, pause included: 4 MiB a second.
const STEP_BYTES: u64 = 256 << 10;
const STEP: Duration = Duration::from_millis(64);

/// Steps that merges may take in the time between two loads, where that is faster: 32 MiB.
const STEPS_PER_LOAD: u32 = 128;

/// Loads over which that time is averaged. A checkpoint makes one right after another, which is no reason to hurry.
const RECENT_LOADS: u32 = 8;

/// Merges go at twice the speed for every so many tables more that wait: at sixteen times when writes begin to be held up.
const TABLES_PER_DOUBLING: usize = 8;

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
    /// When the recent loads were made, the oldest first.
    loads: Mutex<VecDeque<Instant>>,
    late_tables: AtomicUsize,
    is_urgent: AtomicBool,
    is_stopping: AtomicBool,
    /// Where merges write.
    tables: OnceLock<PathBuf>,
}

impl Pace {
    /// A load has been made.
    pub(super) fn loaded(&self, now: Instant) {
        let mut loads = lock(&self.loads);
        if loads.len() == RECENT_LOADS as usize {
            loads.pop_front();
        }
        loads.push_back(now);
    }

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
    fn step(&self, now: Instant) -> Duration {
        if self.is_urgent.load(Ordering::Relaxed) {
            return Duration::ZERO;
        }
        let steady = self.between_loads(now).map_or(STEP, |between| STEP.min(between / STEPS_PER_LOAD));
        hurried(steady, self.late_tables.load(Ordering::Relaxed), TABLES_PER_DOUBLING)
    }

    /// The time from one recent load to the next, which grows while none comes. Unknown until there have been enough.
    fn between_loads(&self, now: Instant) -> Option<Duration> {
        let loads = lock(&self.loads);
        (loads.len() == RECENT_LOADS as usize).then(|| now.duration_since(loads[0]) / RECENT_LOADS)
    }
}

/// A pause where `waiting` things wait for what it delays: half as long for every `per_doubling` of them.
pub fn hurried(pause: Duration, waiting: usize, per_doubling: usize) -> Duration {
    pause / (1 << (waiting / per_doubling).min(16))
}

/// How long the writes of one load are held up, all together, where so many loads wait.
pub(super) fn hold_up(waiting: usize) -> Duration {
    HOLD_UP * u32::try_from(waiting.saturating_sub(LOADS_FREE).pow(2)).unwrap_or(u32::MAX)
}

/// Gives each merge a filter, which keeps every row.
pub(super) struct Merges(pub(super) Arc<Pace>);

/// Pauses one merge as its engine's [`Pace`] says.
pub(super) struct PacedMerge {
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
        Box::new(PacedMerge::new(self.0.clone()))
    }
}

impl PacedMerge {
    pub(super) fn new(pace: Arc<Pace>) -> PacedMerge {
        PacedMerge { pace, since: Instant::now(), write_back: WriteBack::default() }
    }

    /// So many bytes more were merged. Fails if the engine stops.
    pub(super) fn wrote(&mut self, bytes: usize) -> io::Result<()> {
        if self.pace.wrote(bytes, &mut self.write_back) {
            if self.pace.is_stopping.load(Ordering::Relaxed) {
                return Err(io::Error::other("the engine stops"));
            }
            std::thread::sleep(self.pace.step(Instant::now()).saturating_sub(self.since.elapsed()));
            self.since = Instant::now();
        }
        Ok(())
    }
}

impl CompactionFilter for PacedMerge {
    fn filter_item(&mut self, item: ItemAccessor<'_>, _: &Context) -> CompactionFilterResult {
        self.wrote(item.key().len() + item.value()?.len())?;
        Ok(Verdict::Keep)
    }
}

#[cfg(test)]
mod tests {
    use super::super::layer::Layer;
    use super::super::lsm::Lsm;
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
        let (pace, now) = (Pace::default(), Instant::now());
        let steps = [0, 7, 8, 32, 1000].map(|late| {
            pace.set_late(late);
            pace.step(now)
        });
        assert_eq!(steps, [STEP, STEP, STEP / 2, STEP / 16, STEP / 65536]);
        pace.set_urgent(true);
        assert_eq!(pace.step(now), Duration::ZERO);
    }

    /// MiB a second that merges write after loads that were followed by these pauses, in ms.
    fn speed_after(pauses_ms: &[u64]) -> u128 {
        let (pace, mut now) = (Pace::default(), Instant::now());
        for pause_ms in pauses_ms {
            pace.loaded(now);
            now += Duration::from_millis(*pause_ms);
        }
        (u128::from(STEP_BYTES) * 1_000_000 / pace.step(now).as_micros()) >> 20
    }

    #[test]
    fn merges_keep_step_with_loads_that_come_fast() {
        assert_eq!([500, 2_000, 60_000].map(|pause_ms| speed_after(&[pause_ms; 20])), [64, 16, 3]);
    }

    #[test]
    fn merges_slow_down_when_loads_stop_coming() {
        let after = |silence_ms| speed_after(&[&[500; 20][..], &[silence_ms]].concat());
        assert_eq!([500, 12_500, 120_000].map(after), [64, 16, 3]);
    }

    #[test]
    fn the_tree_tells_of_each_load() {
        let directory = tempfile::tempdir().unwrap();
        let lsm = Lsm::tiny(directory.path());
        for _ in 0..RECENT_LOADS {
            assert_eq!(lsm.pace.between_loads(Instant::now()), None);
            lsm.load(&Layer::default()).unwrap();
        }
        assert!(lsm.pace.between_loads(Instant::now()).is_some());
    }

    #[test]
    fn two_loads_in_a_row_do_not_make_merges_hurry() {
        assert_eq!(speed_after(&[1, 1]), 3, "just started");
        assert_eq!(speed_after(&[&[20_000; 20][..], &[1, 1]].concat()), 3);
    }
}
