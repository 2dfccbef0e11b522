//! Decides when an upload is attempted, repeated and abandoned.
//!
//! ```text
//!   encoding ──▶ sending ──▶ awaiting the answer ──▶ stored
//!                   ╰───── no byte moves ─────╯──▶ a second attempt beside the first
//! ```
//!
//! Invariants:
//! - `OldestFirst`: a segment is attempted only while fewer older ones are still being sent than the window is wide. A segment that
//!   awaits its answer does not count, so a distant store gets as many at once as its latency needs.
//! - `RepeatsOnlyStalls`: an attempt that moves bytes is never repeated, however long it takes.
//!
//! A stalled attempt may only be waiting for a slow store, so it runs on until it fails or the other one succeeds.

use std::collections::BTreeMap;
use std::time::Duration;

use types::{Time, assert_invariant, planted};

use super::{Settings, UploadId};

/// One connection cannot fill a link that is both fast and long.
const WIDTH_MAX: usize = 3;
/// Sending this much again costs the link next to nothing.
const SMALL_BYTES: u64 = 32 << 10;

/// One request of an upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AttemptId {
    /// Its upload.
    pub upload: UploadId,
    /// The first is 0.
    pub number: u32,
}

#[derive(Debug)]
pub(super) struct Window {
    settings: Settings,
    uploads: BTreeMap<UploadId, Upload>,
    next_id: u64,
    /// How many segments may be sent at once.
    width: usize,
    /// The longest that a large upload has lately waited for its answer. It includes the time that its bytes spent in buffers on the way.
    answer_delay: Duration,
}

#[derive(Debug)]
struct Upload {
    /// The segment's size before compression; `None` for an index file, which is outside the window.
    segment_bytes: Option<usize>,
    /// `None` until it is encoded.
    file_bytes: Option<u64>,
    added: Time,
    /// No attempt begins earlier.
    retry_at: Time,
    /// At most two, oldest first.
    running: Vec<Attempt>,
    next_number: u32,
}

#[derive(Clone, Copy, Debug)]
struct Attempt {
    number: u32,
    sent_bytes: u64,
    began: Time,
    /// When it began, or last sent a byte.
    moved: Time,
}

impl Window {
    pub(super) fn new(settings: Settings) -> Window {
        Window { settings, uploads: BTreeMap::new(), next_id: 0, width: 1, answer_delay: Duration::ZERO }
    }

    pub(super) fn add(&mut self, now: Time, segment_bytes: Option<usize>) -> UploadId {
        let id = UploadId(self.next_id);
        self.next_id += 1;
        let upload = Upload {
            segment_bytes,
            file_bytes: None,
            added: now,
            retry_at: now,
            running: Vec::new(),
            next_number: 0,
        };
        self.uploads.insert(id, upload);
        id
    }

    pub(super) fn remove(&mut self, id: UploadId) {
        self.uploads.remove(&id);
    }

    pub(super) fn on_encoded(&mut self, id: UploadId, bytes: u64) {
        self.uploads.entry(id).and_modify(|upload| upload.file_bytes = Some(bytes));
    }

    /// If a stalled attempt moves again, the two would share the link. Returns the one that is behind, which is to be abandoned.
    pub(super) fn on_sent(&mut self, at: Time, id: AttemptId, bytes: u64) -> Option<AttemptId> {
        let running = &mut self.uploads.get_mut(&id.upload)?.running;
        let attempt = running.iter_mut().find(|attempt| attempt.number == id.number)?;
        attempt.sent_bytes = bytes;
        planted!(RepeatsOnATimer in self.settings.bugs => return None);
        attempt.moved = at;
        let [first, second] = running[..] else { return None };
        (first.number == id.number).then(|| {
            let behind = running.remove(usize::from(second.sent_bytes <= first.sent_bytes));
            AttemptId { number: behind.number, ..id }
        })
    }

    /// Returns the size of the file, unless the upload has ended before.
    pub(super) fn on_stored(&mut self, now: Time, id: AttemptId) -> Option<u64> {
        let upload = self.uploads.remove(&id.upload)?;
        if let Some(attempt) = upload.running.iter().find(|it| it.number == id.number && it.is_large()) {
            self.answer_delay = now.since(attempt.moved).max(self.answer_delay * 7 / 8);
        }
        if upload.segment_bytes.is_some() {
            let is_quick = now.since(upload.added) <= self.settings.flush_period();
            self.width = if is_quick { WIDTH_MAX.min(self.width + 1) } else { 1 };
        }
        upload.file_bytes
    }

    /// The next attempt does not begin at once, since a store that refuses does so quickly.
    pub(super) fn on_failed(&mut self, now: Time, id: AttemptId) {
        let Some(upload) = self.uploads.get_mut(&id.upload) else { return };
        upload.running.retain(|attempt| attempt.number != id.number);
        upload.retry_at = now + self.settings.patience();
        planted!(BacksOffTooLong in self.settings.bugs => upload.retry_at = now + 4 * now.since(upload.added));
        self.width = 1;
    }

    /// Begins the oldest attempt that is due.
    pub(super) fn begin_attempt(&mut self, now: Time) -> Option<AttemptId> {
        let id = *self.uploads.keys().find(|id| self.due(**id).is_some_and(|due| due <= now))?;
        let upload = self.uploads.get_mut(&id)?;
        let has_stalled = |attempt: &Attempt| now.since(attempt.moved) >= self.settings.patience();
        assert_invariant!(upload.running.iter().all(has_stalled), RepeatsOnlyStalls, "{upload:?} at {now:?}");
        if !upload.running.is_empty() {
            self.width = 1;
        }
        let number = upload.next_number;
        upload.next_number += 1;
        upload.running.push(Attempt { number, sent_bytes: 0, began: now, moved: now });
        Some(AttemptId { upload: id, number })
    }

    pub(super) fn next_attempt(&self) -> Option<Time> {
        self.uploads.keys().filter_map(|id| self.due(*id)).min()
    }

    pub(super) fn contains(&self, id: UploadId) -> bool {
        self.uploads.contains_key(&id)
    }

    /// Whether a new segment would be sent at once.
    pub(super) fn is_open(&self) -> bool {
        self.admits(UploadId(self.next_id))
    }

    /// The size of its segments before compression.
    pub(super) fn bytes(&self) -> usize {
        self.uploads.values().filter_map(|upload| upload.segment_bytes).sum()
    }

    fn admits(&self, id: UploadId) -> bool {
        self.uploads.range(..id).filter(|(_, older)| older.needs_the_link()).count() < self.width
    }

    fn due(&self, id: UploadId) -> Option<Time> {
        let upload = &self.uploads[&id];
        if upload.file_bytes.is_none() || upload.segment_bytes.is_some() && !self.admits(id) {
            return None;
        }
        match upload.running[..] {
            [] => Some(upload.retry_at),
            [only] => Some(upload.retry_at.max(only.moved + self.silence_allowed(only)?)),
            _ => None,
        }
    }

    /// `None` while the attempt must not be repeated: only one large upload is repeated at a time.
    fn silence_allowed(&self, attempt: Attempt) -> Option<Duration> {
        let patience = self.settings.patience();
        planted!(WaitsForHungUploads in self.settings.bugs => return None);
        planted!(RepeatsOnATimer in self.settings.bugs => return Some(patience));
        if !attempt.is_large() {
            return Some(patience);
        }
        let is_repeated = |upload: &Upload| matches!(upload.running[..], [first, _] if first.is_large());
        // Buffers hide a slow link's progress for seconds, and the longer an attempt has been sending, the more a repeat would waste.
        let silence = patience.max(2 * self.answer_delay).max(attempt.moved.since(attempt.began));
        (!self.uploads.values().any(is_repeated)).then_some(silence)
    }
}

impl Upload {
    fn needs_the_link(&self) -> bool {
        self.segment_bytes.is_some() && self.running.iter().all(|it| Some(it.sent_bytes) < self.file_bytes)
    }
}

impl Attempt {
    fn is_large(&self) -> bool {
        self.sent_bytes > SMALL_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES: u64 = 1_000_000;

    #[test]
    fn an_upload_that_moves_is_not_repeated_and_keeps_the_link() {
        let mut window = window_of(2);
        assert_eq!(begun(&mut window, 0), [id(0, 0)]);
        for step in 1..100 {
            window.on_sent(ms(step * 900), id(0, 0), step * BYTES / 100);
            assert_eq!(begun(&mut window, step * 900 + 899), []);
        }
        window.on_sent(ms(90_000), id(0, 0), BYTES);
        assert_eq!(begun(&mut window, 90_000), [id(1, 0)]);
    }

    #[test]
    fn a_slow_upload_may_be_silent_for_as_long_as_it_has_been_sending() {
        let mut window = window_of(1);
        begun(&mut window, 0);
        window.on_sent(ms(6000), id(0, 0), BYTES);
        assert_eq!(window.next_attempt(), Some(ms(12_000)));
    }

    #[test]
    fn of_two_attempts_that_move_the_one_behind_is_abandoned() {
        for (first_bytes, abandoned) in [(10, id(0, 0)), (900, id(0, 1))] {
            let mut window = window_of(1);
            assert_eq!([0, 1000, 9000].map(|at| begun(&mut window, at)).concat(), [id(0, 0), id(0, 1)]);
            assert_eq!(window.on_sent(ms(9100), id(0, 1), 500), None);
            assert_eq!(window.on_sent(ms(9200), id(0, 0), first_bytes), Some(abandoned));
        }
    }

    #[test]
    fn the_window_grows_with_quick_uploads_and_shrinks_at_a_failure() {
        let mut window = window_of(4);
        begun(&mut window, 0);
        window.on_stored(ms(10), id(0, 0));
        assert_eq!(begun(&mut window, 10), [id(1, 0), id(2, 0)]);
        window.on_failed(ms(20), id(2, 0));
        window.on_failed(ms(30), id(1, 0));
        assert_eq!(window.next_attempt(), Some(ms(1030)));
        assert_eq!(begun(&mut window, 1030), [id(1, 1)]);
    }

    #[test]
    fn a_store_that_answers_slowly_gets_more_time_for_large_uploads() {
        let mut window = window_of(2);
        begun(&mut window, 0);
        window.on_sent(ms(0), id(0, 0), BYTES);
        window.on_stored(ms(3000), id(0, 0));
        begun(&mut window, 3000);
        window.on_sent(ms(3000), id(1, 0), BYTES);
        assert_eq!(window.next_attempt(), Some(ms(9000)));
    }

    fn window_of(segments: usize) -> Window {
        let mut window = Window::new(Settings::example());
        for _ in 0..segments {
            let id = window.add(ms(0), Some(BYTES as usize));
            window.on_encoded(id, BYTES);
        }
        window
    }

    fn begun(window: &mut Window, at_ms: u64) -> Vec<AttemptId> {
        std::iter::from_fn(|| window.begin_attempt(ms(at_ms))).collect()
    }

    fn id(upload: u64, number: u32) -> AttemptId {
        AttemptId { upload: UploadId(upload), number }
    }

    fn ms(count: u64) -> Time {
        Time(count * 1_000_000)
    }
}
