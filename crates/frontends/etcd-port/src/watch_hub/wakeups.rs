//! Paces the waking of streams that have new events.
//!
//! Each send costs a system call, however few events it carries. When events for many streams arrive faster than they can be sent, waking
//! every stream at once would only starve other requests:
//!
//! - A revision with few watchers is sent at once.
//! - The streams of any other revision queue up, and send a few at a time.
//! - If the queue is not empty after a full round, there are pauses between sends, in which events accumulate into larger responses.

use std::collections::VecDeque;
use std::task::Waker;
use std::time::Duration;

/// Watchers that are few.
const FEW: usize = 16;

/// Streams that send before other requests get a turn. A thousand at once would make every put wait for all of them.
const STREAMS_AT_ONCE: usize = 4;

/// The shortest that the runtime knows.
pub(crate) const PAUSE: Duration = Duration::from_millis(1);

/// Pauses while the line goes round once, at most.
const PAUSES_MAX: usize = 256;

/// Revisions that gather for a stream in line, at most and on average: far fewer than its queue takes.
const GATHERED_MAX: usize = 128;

/// See the module's description.
#[derive(Debug, Default)]
pub(crate) struct Wakeups {
    due: VecDeque<Waker>,
    line: VecDeque<Waker>,
    /// Since the line was last empty: the longest that it was, and how many have left it.
    longest: usize,
    left: usize,
    /// Offers to streams in line, since some last left it.
    offers: usize,
}

impl Wakeups {
    /// A revision was offered to so many `watchers`; these streams slept until now.
    pub(crate) fn add(&mut self, watchers: usize, streams: Vec<Waker>) {
        if watchers <= FEW {
            return self.due.extend(streams);
        }
        self.line.extend(streams);
        self.longest = self.longest.max(self.line.len());
        self.offers += watchers;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.due.is_empty() && self.line.is_empty()
    }

    /// Whether the next in line wait for a [`PAUSE`].
    pub(crate) fn are_paced(&self) -> bool {
        self.left > self.longest
    }

    /// The next in line are due.
    pub(crate) fn call_next(&mut self) {
        let next = STREAMS_AT_ONCE.max(self.longest.div_ceil(PAUSES_MAX)).max(self.offers / GATHERED_MAX);
        let next = next.min(self.line.len());
        self.due.extend(self.line.drain(..next));
        self.offers = 0;
        self.left += next;
        if self.line.is_empty() {
            (self.longest, self.left) = (0, 0);
        }
    }

    /// Wakes some that are due. Returns whether they were so many that other requests should go first now.
    pub(crate) fn wake_some(&mut self) -> bool {
        let some = self.due.len().min(STREAMS_AT_ONCE);
        self.due.drain(..some).for_each(Waker::wake);
        some == STREAMS_AT_ONCE
    }
}

/// Nobody else can wake them, not even to tell them that the server stops.
impl Drop for Wakeups {
    fn drop(&mut self) {
        self.due.drain(..).chain(self.line.drain(..)).for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;

    use super::*;

    /// Counts how many were woken.
    #[derive(Default)]
    struct Streams(AtomicUsize);

    impl Wake for Streams {
        fn wake(self: Arc<Streams>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    impl Streams {
        fn asleep(self: &Arc<Streams>, count: usize) -> Vec<Waker> {
            vec![Waker::from(self.clone()); count]
        }

        /// Since this was last asked.
        fn woken(&self) -> usize {
            self.0.swap(0, Ordering::Relaxed)
        }

        fn woken_next(&self, wakeups: &mut Wakeups) -> usize {
            wakeups.call_next();
            while wakeups.wake_some() {}
            self.woken()
        }
    }

    #[test]
    fn one_revision_reaches_any_number_of_streams_without_a_pause() {
        let (mut wakeups, streams) = <(Wakeups, Arc<Streams>)>::default();
        for _ in 0..3 {
            wakeups.add(10_000, streams.asleep(10_000));
            let mut woken = 0;
            while !wakeups.is_empty() {
                assert!(!wakeups.are_paced());
                woken += streams.woken_next(&mut wakeups);
            }
            assert_eq!(woken, 10_000);
        }
    }

    #[test]
    fn a_line_that_does_not_get_empty_is_paced_until_it_does_but_holds_up_nobody_else() {
        let (mut wakeups, streams) = <(Wakeups, Arc<Streams>)>::default();
        wakeups.add(100, streams.asleep(100));
        for _ in 0..=100 / STREAMS_AT_ONCE {
            assert!(!wakeups.are_paced());
            let woken = streams.woken_next(&mut wakeups);
            wakeups.add(100, streams.asleep(woken));
        }
        assert!(wakeups.are_paced());
        wakeups.add(FEW, streams.asleep(FEW));
        assert_eq!(streams.woken_next(&mut wakeups), FEW + STREAMS_AT_ONCE);
        while !wakeups.is_empty() {
            streams.woken_next(&mut wakeups);
        }
        assert!(!wakeups.are_paced());
    }

    #[test]
    fn more_leave_the_line_at_once_where_it_is_long_or_much_has_come() {
        let next = |count, revisions| {
            let (mut wakeups, streams) = <(Wakeups, Arc<Streams>)>::default();
            wakeups.add(count, streams.asleep(count));
            streams.woken_next(&mut wakeups);
            (0..revisions).for_each(|_| wakeups.add(count, Vec::new()));
            streams.woken_next(&mut wakeups)
        };
        assert_eq!([next(1000, 0), next(25_600, 0), next(1000, 64)], [STREAMS_AT_ONCE, 100, 500]);
        assert!(next(1279, 0) * PAUSES_MAX >= 1279);
    }

    #[test]
    fn nobody_is_left_asleep() {
        let (mut wakeups, streams) = <(Wakeups, Arc<Streams>)>::default();
        wakeups.add(1, streams.asleep(1));
        wakeups.add(100, streams.asleep(100));
        drop(wakeups);
        assert_eq!(streams.woken(), 101);
    }
}
