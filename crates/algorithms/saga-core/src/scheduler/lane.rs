//! The calls of one user to one destination.

use std::collections::BTreeMap;
use std::time::Duration;

use types::Time;

use super::{Priority, Ticket};
use crate::admission::Estimate;
use crate::progress::Answer;
use crate::transaction::BRANCHES_MAX;

/// After so many calls of begun work in a row, the oldest new call goes. Otherwise work that begins at other destinations could
/// hold it up for ever. No transaction makes more calls without retries, so begun work cannot pile up because of this.
const OVERTAKES_MAX: usize = 2 * BRANCHES_MAX;
/// The mean duration of calls follows about this many of the latest.
const SMOOTHING: u32 = 16;

#[derive(Debug, Default)]
pub(super) struct Lane {
    begun: BTreeMap<Ticket, Waiting>,
    new: BTreeMap<Ticket, Waiting>,
    /// The sum of `calls_left` of the waiting calls.
    work: u64,
    /// The calls that have gone before the oldest new one.
    overtakes: usize,
    running: usize,
    /// When the lane last became busy or idle.
    changed_at: Time,
    /// `None` until a call has ended.
    call_time: Option<Duration>,
    is_failing: bool,
}

#[derive(Debug)]
struct Waiting {
    since: Time,
    calls_left: u32,
}

/// Orders the lanes that compete for a limit above them. The least goes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    running: usize,
    priority: Priority,
    ticket: Ticket,
}

impl Lane {
    pub(super) fn push(&mut self, now: Time, ticket: Ticket, priority: Priority, calls_left: u32) {
        let queue = match priority {
            Priority::Begun => &mut self.begun,
            Priority::New => &mut self.new,
        };
        queue.insert(ticket, Waiting { since: now, calls_left });
        self.work += u64::from(calls_left);
    }

    pub(super) fn withdraw(&mut self, ticket: Ticket) {
        let waiting = self.begun.remove(&ticket).or_else(|| self.new.remove(&ticket));
        self.work -= u64::from(waiting.expect("the call waits in its lane").calls_left);
    }

    /// Takes the next call out of the queue, and counts it as running.
    pub(super) fn begin(&mut self, now: Time) -> Ticket {
        let (priority, ticket) = self.next().expect("a lane with a rank has a waiting call");
        self.withdraw(ticket);
        let has_overtaken = priority == Priority::Begun && !self.new.is_empty();
        self.overtakes = if has_overtaken { self.overtakes + 1 } else { 0 };
        if self.running == 0 {
            self.changed_at = now;
        }
        self.running += 1;
        ticket
    }

    pub(super) fn end(&mut self, now: Time, began_at: Time, answer: Option<&Answer>) {
        self.running -= 1;
        if self.running == 0 {
            self.changed_at = now;
        }
        // A call that was not made says nothing about the destination.
        let Some(answer) = answer else { return };
        self.is_failing = matches!(answer, Answer::Unknown(_));
        let took = now.since(began_at);
        self.call_time =
            Some(self.call_time.map_or(took, |mean| (mean * (SMOOTHING - 1) + took) / SMOOTHING));
    }

    /// `None` unless a call waits, and the lane has room for it.
    pub(super) fn rank(&self, running_max: usize) -> Option<Rank> {
        let (priority, ticket) = self.next()?;
        (self.running < running_max).then_some(Rank { running: self.running, priority, ticket })
    }

    pub(super) fn running(&self) -> usize {
        self.running
    }

    pub(super) fn waiting(&self) -> usize {
        self.begun.len() + self.new.len()
    }

    pub(super) fn is_failing(&self) -> bool {
        self.is_failing
    }

    pub(super) fn idle_for(&self, now: Time) -> Duration {
        if self.running + self.waiting() > 0 { Duration::ZERO } else { now.since(self.changed_at) }
    }

    /// How long the oldest waiting call has waited.
    pub(super) fn age(&self, now: Time) -> Option<Duration> {
        let oldest = [&self.begun, &self.new].into_iter().filter_map(BTreeMap::first_key_value);
        oldest.map(|(_, waiting)| now.since(waiting.since)).max()
    }

    pub(super) fn estimate(&self, now: Time) -> Estimate {
        let call_time = match self.call_time {
            Some(mean) => mean,
            // No call has ended, so the first takes at least this long.
            None if self.running > 0 => now.since(self.changed_at),
            None => Duration::ZERO,
        };
        // While calls wait, as many run as the lane can get, whichever limit holds it back.
        let parallel = u32::try_from(self.running.max(1)).unwrap_or(u32::MAX);
        let draining = (call_time / parallel).saturating_mul(u32::try_from(self.work).unwrap_or(u32::MAX));
        // The work shows a burst at once. The age shows a destination that has stopped answering, whose mean is out of date.
        Estimate { wait: draining.max(self.age(now).unwrap_or_default()), call_time }
    }

    fn next(&self) -> Option<(Priority, Ticket)> {
        let begun = self.begun.first_key_value().map(|(ticket, _)| (Priority::Begun, *ticket));
        let new = self.new.first_key_value().map(|(ticket, _)| (Priority::New, *ticket));
        if self.overtakes < OVERTAKES_MAX { begun.or(new) } else { new.or(begun) }
    }
}
