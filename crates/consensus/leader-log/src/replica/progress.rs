//! A leader's record of one peer: how far its log matches, and how much may be in flight to it.
//!
//! A *slot* is a log index, and an *epoch* is a term, ballot or view. A *checkpoint* is a durable snapshot of the state machine. The
//! *window* limits the number and the total size of the appends in flight.
//!
//! ```text
//!            matched               next
//!   ────────────┼────── in flight ───┼────▶
//!   Probe: one append at a time, until the slot where the logs match is found
//!   Replicate: appends are pipelined, up to the window's limits
//!   Checkpoint: the entries that it needs are compacted, so it gets a checkpoint
//! ```
//!
//! # Source
//! The three states follow etcd's `tracker.Progress`.

use std::collections::VecDeque;
use std::time::Duration;

use types::{BrokenInvariant, NodeId, Slot, Time, ensure_invariant};

use super::lease::PeerClock;
use super::transfer::Transfer;
use crate::Stamp;
use consensus::{Config, REPEAT_BYTES_MAX};

/// A leader's record of one peer.
#[derive(Clone, Debug, Hash)]
pub struct Progress {
    /// The peer durably holds the leader's log up to here.
    pub matched: Slot,
    /// The next slot to send.
    pub next: Slot,
    pub(crate) flow: Flow,
    /// The highest commit index that the peer has been sent and has the entries for.
    pub commit_sent: Slot,
    /// When the peer last answered in this epoch.
    pub contact: Time,
    /// How long the peer takes to make an entry durable.
    pub(crate) ack_timer: AckTimer,
    /// The number of the latest heartbeat round in which the peer confirmed this leader for ReadIndex reads.
    pub round: u64,
    /// The peer's clock rate and latest lease grant.
    pub(crate) clock: PeerClock,
    /// The peer's current disk and process run. `None` until it has replied.
    pub stamp: Option<Stamp>,
    /// The send time of the heartbeat whose reply set `stamp`. `Time(0)` if a reply to an append set it.
    pub stamped: Time,
    /// False if the peer has lost its epoch and vote. It then counts in no quorum.
    pub remembers: bool,
    /// The peer's priority for leadership, once it has reported it.
    pub priority: Option<u64>,
    /// Whether the records from `next` on are being read from the leader's disk, because they are no longer cached. Nothing is sent
    /// meanwhile.
    pub reading: bool,
    /// Set while the peer catches up after installing a checkpoint. Compaction keeps the entries that the peer lacks as long as they take
    /// at most this many bytes, so that it does not need another checkpoint at once.
    pub(crate) backlog_bytes_max: Option<u64>,
    /// The last slot and the size of each append in flight.
    inflight: VecDeque<(Slot, u64)>,
    inflight_bytes: u64,
    /// Whether the window is closed until the appends in flight are acknowledged, or known to be lost.
    is_paused: bool,
    /// `matched` at the previous heartbeat reply. If it has not moved while appends are in flight, one of them may be lost.
    matched_before: Slot,
}

/// Times one entry at a time, from one heartbeat to a later one. That keeps it off the path of a write, and a healthy peer reads as zero.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct AckTimer {
    slot: Slot,
    since: Time,
    /// How long `slot` was seen to be unacknowledged.
    waited: Duration,
    /// The same for the last entry that the peer has acknowledged.
    pub latest: Duration,
}

impl AckTimer {
    /// Takes a reading: the peer holds the log up to `matched`, and the leader up to `last`.
    pub fn observe(&mut self, now: Time, matched: Slot, last: Slot) {
        if matched < self.slot {
            self.waited = now.since(self.since);
            return;
        }
        self.latest = self.waited;
        if last > self.slot {
            (self.slot, self.since, self.waited) = (last, now, Duration::ZERO);
        }
    }

    /// The delay to expect now.
    pub fn delay(&self) -> Duration {
        self.latest.max(self.waited)
    }
}

/// How the leader is sending to a peer.
#[derive(Clone, Debug, Hash)]
pub(crate) enum Flow {
    /// Searching for the slot where the logs match.
    Probe {
        /// Whether an append is in flight. The next one waits for its reply, or for a heartbeat reply.
        sent: bool,
    },
    /// The logs match, and appends are pipelined.
    Replicate,
    /// A checkpoint is being sent.
    Checkpoint(Transfer),
}

impl Progress {
    /// The record of a new peer. The first probe guesses that it holds the whole log, up to `last`.
    pub fn new(last: Slot, now: Time) -> Progress {
        Progress {
            matched: Slot::ZERO,
            next: last.next(),
            flow: Flow::Probe { sent: false },
            commit_sent: Slot::ZERO,
            contact: now,
            ack_timer: AckTimer::default(),
            round: 0,
            clock: PeerClock::default(),
            stamp: None,
            stamped: Time(0),
            remembers: true,
            priority: None,
            reading: false,
            backlog_bytes_max: None,
            inflight: VecDeque::new(),
            inflight_bytes: 0,
            is_paused: false,
            matched_before: Slot::ZERO,
        }
    }

    /// Whether an append may be sent to the peer now, given that the log ends at `last`.
    pub fn may_send(&self, last: Slot, config: &Config) -> bool {
        match self.flow {
            _ if self.reading => false,
            Flow::Probe { sent } => !sent,
            Flow::Replicate => {
                self.next <= last
                    && !self.is_paused
                    && (self.inflight.len() as u64) < config.inflight_messages_max
                    && self.inflight_bytes < config.inflight_bytes_max
            }
            Flow::Checkpoint(_) => false,
        }
    }

    /// Records an append that ends at `end` and carries the commit index `commit`.
    pub fn sent(&mut self, end: Slot, bytes: u64, commit: Slot) {
        // The peer can use the commit index only as far as it has the entries.
        self.commit_sent = self.commit_sent.max(commit.min(end));
        match &mut self.flow {
            Flow::Probe { sent } => *sent = true,
            Flow::Replicate => {
                self.next = end.next();
                self.inflight.push_back((end, bytes));
                self.inflight_bytes += bytes;
            }
            Flow::Checkpoint(_) => {}
        }
    }

    /// Records that the peer holds the log up to `matched`, and frees the window up to there. Returns whether `matched` advanced.
    pub fn acknowledged(&mut self, matched: Slot) -> bool {
        let advanced = matched > self.matched;
        self.matched = self.matched.max(matched);
        if self.next <= matched {
            self.next = matched.next();
            self.reading = false;
        }
        while let Some((end, bytes)) = self.inflight.front().copied()
            && end <= matched
        {
            self.inflight_bytes -= bytes;
            self.inflight.pop_front();
        }
        self.is_paused &= !self.inflight.is_empty();
        advanced
    }

    /// Stops pipelining, because the appends in flight may be lost. Small ones are sent again. Large ones may still arrive over a
    /// connection that was only silent, so they are sent again only if the peer rejects an empty append behind them.
    pub(crate) fn suspect_loss(&mut self) {
        if self.inflight_bytes > REPEAT_BYTES_MAX {
            self.is_paused = true;
        } else if self.is_replicating() {
            self.probe(self.matched.next());
        }
    }

    /// Starts pipelining after `matched`.
    pub fn replicate(&mut self) {
        self.forget_inflight();
        self.flow = Flow::Replicate;
        self.next = self.matched.next();
    }

    /// Starts probing at `next`, but never at or below `matched`.
    pub fn probe(&mut self, next: Slot) {
        self.forget_inflight();
        self.flow = Flow::Probe { sent: false };
        self.next = next.max(self.matched.next());
    }

    /// Starts a checkpoint transfer.
    pub(crate) fn checkpoint(&mut self, transfer: Transfer) {
        self.forget_inflight();
        self.backlog_bytes_max = None;
        self.flow = Flow::Checkpoint(transfer);
    }

    /// Records that the peer has restarted. It may have lost writes, so its earlier acknowledgements no longer count. `by` is its new
    /// stamp, which came in the reply to the heartbeat that was sent at `sent`.
    pub fn reset(&mut self, by: Stamp, sent: Time) {
        self.stamp = Some(by);
        self.stamped = sent;
        self.remembers = true;
        self.matched = Slot::ZERO;
        self.matched_before = Slot::ZERO;
        self.clock = PeerClock::default();
        self.probe(self.next);
    }

    /// Records a heartbeat reply, which allows another probe. Returns whether the appends in flight have stalled since the previous
    /// reply.
    pub fn heartbeat_answered(&mut self) -> bool {
        if let Flow::Probe { sent } = &mut self.flow {
            *sent = false;
        }
        let stalled = !self.inflight.is_empty() && self.matched == self.matched_before;
        self.matched_before = self.matched;
        stalled
    }

    /// Whether appends are being pipelined.
    pub fn is_replicating(&self) -> bool {
        matches!(self.flow, Flow::Replicate)
    }

    /// The number of appends in flight.
    pub fn inflight(&self) -> u64 {
        self.inflight.len() as u64
    }

    /// Checks in constant time that the positions lie within a log that ends at `last`, and that the window is respected.
    pub(crate) fn check(&self, peer: NodeId, last: Slot, config: &Config) -> Result<(), BrokenInvariant> {
        let (matched, next, inflight) = (self.matched, self.next, self.inflight());
        ensure_invariant!(
            matched < next && next <= last.next(),
            ProgressWithinLog,
            "{peer:?}: matched {matched:?}, next {next:?}, last {last:?}"
        );
        ensure_invariant!(
            inflight <= config.inflight_messages_max,
            InflightWithinWindow,
            "{peer:?}: {inflight} appends in flight"
        );
        Ok(())
    }

    /// Checks that the byte count of the window is the sum of the appends in flight.
    pub(crate) fn scan(&self, peer: NodeId) -> Result<(), BrokenInvariant> {
        let (counted, sum) = (self.inflight_bytes, self.inflight.iter().map(|(_, bytes)| bytes).sum::<u64>());
        ensure_invariant!(
            counted == sum,
            InflightWithinWindow,
            "{peer:?}: {sum} bytes in flight, {counted} counted"
        );
        Ok(())
    }

    fn forget_inflight(&mut self) {
        self.inflight.clear();
        self.inflight_bytes = 0;
        self.is_paused = false;
        self.reading = false;
    }
}
