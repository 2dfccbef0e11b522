//! What a subscriber's last answers mean for its next calls: how soon they may start, and which end of the backlog they take. It is pure.
//!
//! A refusal is quick, so every message gets its first call in turn. A call without an answer can take a whole time-out, so a new key
//! would wait long behind many of them. The newest keys then go first, and one call at a time probes the oldest.

use std::time::Duration;

use tokio::time::Instant;

use crate::RETRY_MIN;

/// After so many outages in a row among the first calls of the oldest keys, the backlog is jammed.
const JAMMED_AFTER: u32 = 2;
/// After so many outages in a row among all calls, first calls are spaced like retries.
pub const DOWN_AFTER: u32 = 256;
/// Between two probes, so that the newest keys get a turn even if only one call is free.
const PROBE_PAUSE: Duration = Duration::from_secs(1);

/// Why a message was chosen.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Turn {
    Oldest,
    Newest,
    Retry,
}

#[derive(Default)]
pub struct Pacing {
    outages: u32,
    outages_of_oldest: u32,
    next_probe_at: Option<Instant>,
    next_first_call_at: Option<Instant>,
    /// Set from a failure to the next progress, so that retries cost a failing subscriber the same with any number of keys.
    next_retry_at: Option<Instant>,
}

impl Pacing {
    pub fn handle_started(&mut self, now: Instant, turn: Turn) {
        match turn {
            Turn::Retry => self.next_retry_at = self.next_retry_at.map(|_| now + RETRY_MIN),
            Turn::Oldest | Turn::Newest => self.next_first_call_at = Some(now + RETRY_MIN),
        }
    }

    /// The subscriber has taken or refused a message.
    pub fn handle_answered(&mut self, turn: Turn) {
        self.outages = 0;
        if turn == Turn::Oldest {
            self.outages_of_oldest = 0;
        }
    }

    pub fn handle_outage(&mut self, now: Instant, turn: Turn) {
        self.outages = self.outages.saturating_add(1);
        if turn == Turn::Oldest {
            self.outages_of_oldest = self.outages_of_oldest.saturating_add(1);
            self.next_probe_at = Some(now + PROBE_PAUSE);
        }
    }

    /// A message has to be tried again.
    pub fn handle_backed_off(&mut self, now: Instant) {
        self.next_retry_at.get_or_insert(now);
    }

    /// The last call has brought its message nearer to its end. That counts only if the subscriber has answered.
    pub fn handle_progress(&mut self) {
        if self.outages == 0 {
            self.next_retry_at = None;
        }
    }

    pub fn is_jammed(&self) -> bool {
        self.outages_of_oldest >= JAMMED_AFTER
    }

    pub fn may_probe(&self, now: Instant) -> bool {
        self.next_probe_at <= Some(now)
    }

    pub fn next_first_call_at(&self) -> Option<Instant> {
        self.next_first_call_at.filter(|_| self.outages >= DOWN_AFTER)
    }

    pub fn next_retry_at(&self) -> Option<Instant> {
        self.next_retry_at
    }
}
