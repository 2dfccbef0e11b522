//! Decides when the open *round*, the writes that will share the next entry, is closed.
//!
//! ```text
//!   open ──the last round is answered──▶ open ──its clients have written again──▶ closed
//!     └────────────── it is full, or has waited long enough ──────────────────────▲
//! ```
//!
//! A round costs every member a message and a sync, however small it is. Clients that write in a loop would split into two groups that
//! take turns, so that each write waits for two commits. So a round also waits for the clients of the last one, but only while they are
//! known to return together ([`returns`]), and less often each time that it has waited in vain. They need not return at once: a program
//! that sends a burst of writes, awaits them all and then computes would otherwise pay two rounds for each burst.
//!
//! Invariants:
//!   LoneWriteNeverWaits  the writes of a sole client, who awaits each answer, are due when they arrive
//!   WaitIsBounded        a round is due at most [`WAIT_MAX`] after its first write, whatever becomes of earlier rounds
//!
//! The rule only delays writes, as a slower network would, so it cannot affect safety.

mod returns;
#[cfg(test)]
mod tests;

use std::time::Duration;

use types::Time;

use self::returns::Returns;

/// Enough for a commit on all shards of a keyspace, and for the return of its clients.
const WAIT_MAX: Duration = Duration::from_millis(10);

/// The limit for each of those two waits by itself.
const STAGE_MAX: Duration = Duration::from_millis(5);

/// Where commits take longer than this, the network or the disk is the slow part, and rounds overlap.
const OVERLAP_AFTER: Duration = Duration::from_millis(1);

/// A large round is given this much more for each request. Otherwise a member that is short of CPU would make ever smaller rounds.
const OVERLAP_PER_REQUEST: Duration = Duration::from_micros(100);

/// Clients return one after the other, so they get one more commit's time for each so many of them.
const RETURNS_PER_COMMIT: u32 = 8;

/// Beyond these, the requests cost more than their round, and waiting would only leave cores idle.
const REQUESTS_MAX: usize = 256;
const BYTES_MAX: usize = 64 << 10;

/// A round had all clients if at most one write for each so many of its own came from others.
const REQUESTS_PER_OUTSIDER: usize = 8;

/// After a wait in vain, the next round does not wait for clients. Each further one doubles that number of rounds, up to this.
const BACKOFF_MAX: u32 = 128;

/// The rule for one series of rounds. It only counts; the writes wait with its driver.
#[derive(Debug, Default)]
pub struct RoundRule {
    open: Option<Open>,
    last: ClosedRound,
    /// How many requests of the last round have no answer; `None` once it has ended.
    unanswered: Option<usize>,
    /// Whether the last round had waited for the clients of the one before it, and all of them had come.
    was_whole: bool,
    /// Whether the latest round that has ended took longer than [`RoundRule::overlap_after`].
    is_slow: bool,
    returns: Returns,
    backoff: u32,
    /// How many more rounds do not wait for clients.
    skips: u32,
}

/// Names a closed round when its writes are answered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClosedRound {
    number: u64,
    closed_at: Time,
    /// How many requests it has.
    pub requests: usize,
}

#[derive(Debug)]
struct Open {
    since: Time,
    requests: usize,
    bytes: usize,
    /// Whether an expected client has stayed away.
    has_missed_client: bool,
}

impl RoundRule {
    /// A write that stands for this many requests joins the open round.
    #[inline]
    pub fn add(&mut self, now: Time, requests: usize, bytes: usize) {
        if self.is_empty() && !self.is_in_flight() {
            self.returns.handle_first_return(now);
        }
        let open =
            self.open.get_or_insert(Open { since: now, requests: 0, bytes: 0, has_missed_client: false });
        open.requests += requests;
        open.bytes = open.bytes.saturating_add(bytes);
        open.has_missed_client |= self.returns.expire(now);
        self.returns.handle_arrived(requests);
    }

    /// Some `requests` of `round` have been answered. Call it before their clients can write again.
    pub fn handle_answered(&mut self, now: Time, round: ClosedRound, requests: usize) {
        let took = now.since(round.closed_at);
        let allowance = took + took * round.requests.min(REQUESTS_MAX) as u32 / RETURNS_PER_COMMIT;
        self.returns.expect(now, round.number, requests, allowance.min(STAGE_MAX));
        let Some(unanswered) = self.unanswered.as_mut().filter(|_| round.number == self.last.number) else {
            return;
        };
        *unanswered = unanswered.saturating_sub(requests);
        if *unanswered == 0 {
            self.handle_committed(now);
            self.judge_wait();
        }
    }

    /// Ends the last round, for a driver that does not answer its writes, and so expects none of its clients back.
    pub fn handle_committed(&mut self, now: Time) {
        self.unanswered = None;
        self.is_slow = now.since(self.last.closed_at) > self.overlap_after();
    }

    /// When the open round must be [closed](RoundRule::close), unless an input comes first. `None` if it has no write.
    #[inline]
    pub fn due_at(&self) -> Option<Time> {
        let open = self.open.as_ref()?;
        let due_at = if open.is_full() {
            open.since
        } else if self.is_in_flight() {
            self.last.closed_at + self.flight_wait()
        } else if self.awaits_clients() && !self.are_clients_back(open) {
            self.returns.deadline()
        } else {
            open.since
        };
        Some(due_at.min(open.since + WAIT_MAX))
    }

    /// Closes the open round, whether or not it is due.
    pub fn close(&mut self, now: Time) -> ClosedRound {
        let open = self.open.take();
        let mut is_whole = false;
        // A full round has not waited, so it says nothing about the clients or the network.
        if let Some(open) = open.as_ref().filter(|open| !open.is_full()) {
            self.is_slow |= self.is_in_flight();
            if self.awaits_clients() {
                is_whole = !self.is_in_flight() && self.are_clients_back(open) && !open.has_missed_client;
                if !is_whole {
                    self.back_off();
                }
            } else if self.is_in_flight() || self.returns.expected() > 0 {
                // Only a round that could have waited counts, or a lone client would use up the back-off.
                self.skips = self.skips.saturating_sub(1);
            }
        }
        self.returns.expire(now);
        let requests = open.map_or(0, |open| open.requests);
        self.last = ClosedRound { number: self.last.number + 1, closed_at: now, requests };
        self.unanswered = Some(requests);
        self.was_whole = is_whole;
        self.last
    }

    /// Whether the open round must be closed now.
    #[inline]
    pub fn is_due(&self, now: Time) -> bool {
        self.due_at().is_some_and(|due_at| due_at <= now)
    }

    /// Whether no write waits.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.open.is_none()
    }

    /// How many requests wait.
    #[inline]
    pub fn requests(&self) -> usize {
        self.open.as_ref().map_or(0, |open| open.requests)
    }

    /// Whether the last round has not ended.
    #[inline]
    pub fn is_in_flight(&self) -> bool {
        self.unanswered.is_some()
    }

    fn awaits_clients(&self) -> bool {
        self.returns.are_prompt() && self.skips == 0
    }

    /// A round as large as a whole one is whole too. Otherwise each occasional writer would be awaited like a looping client.
    fn are_clients_back(&self, open: &Open) -> bool {
        self.returns.expected() == 0 || (self.was_whole && open.requests >= self.last.requests)
    }

    /// How long after it was closed the last round holds up the next.
    fn flight_wait(&self) -> Duration {
        if self.awaits_clients() {
            WAIT_MAX
        } else if self.is_slow {
            self.overlap_after()
        } else {
            // The answer will come first, and a shorter timer would wake a thread for each round in vain.
            STAGE_MAX
        }
    }

    fn overlap_after(&self) -> Duration {
        (OVERLAP_AFTER + OVERLAP_PER_REQUEST * self.last.requests.min(REQUESTS_MAX) as u32).min(STAGE_MAX)
    }

    /// Frequent writes that arrive at random match all answers too. But unlike looping clients, they go on arriving while a whole
    /// round is in flight.
    fn judge_wait(&mut self) {
        if !self.was_whole {
            return;
        }
        let outsiders = (self.requests() + self.returns.expected()).saturating_sub(self.last.requests);
        if outsiders * REQUESTS_PER_OUTSIDER > self.last.requests {
            self.was_whole = false;
            self.back_off();
        } else if self.last.requests > 1 {
            self.backoff /= 2;
        }
    }

    fn back_off(&mut self) {
        self.backoff = (2 * self.backoff).clamp(1, BACKOFF_MAX);
        self.skips = self.backoff;
    }
}

impl Open {
    fn is_full(&self) -> bool {
        self.requests >= REQUESTS_MAX || self.bytes >= BYTES_MAX
    }
}
