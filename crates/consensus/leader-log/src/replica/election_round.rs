//! Gives an election the time that its disk writes need.
//!
//! A *round* begins when a replica enters an epoch (a term, ballot or view), and ends when it learns who leads. Every protocol needs two
//! or three syncs in sequence for a round, on different replicas. A replica that starts the next election meanwhile makes all of them
//! start again, so with a fixed timeout, slow disks would never elect a leader. A replica therefore does not give up on a round:
//!
//! - while its own epoch or vote is being written;
//! - after that, for twice as long as its own sync took, because the others' disks are probably like its own;
//! - or for a wait that doubles with each failed round, in case they are slower.
//!
//! On healthy disks, the first round's wait ends before the election timer does, and changes nothing. A failed pre-vote is no round, so a
//! replica that was cut off does not back off.

use std::time::Duration;

use consensus::WriteSeq;
use types::{Now, Time, planted};

use super::Replica;

/// The rounds since this replica last knew a leader.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct ElectionRounds {
    /// How many have begun. 0 while a leader is known.
    pub count: u32,
    /// The latest one is not abandoned before this time.
    until: Time,
    /// How many own writes have begun the wait for the peers in the latest one.
    writes: u32,
}

/// A peer may have to finish an earlier sync before it starts the one for its vote.
const PEER_SYNCS: u32 = 2;

/// A round needs the epoch and the vote, after a write that was under way. Further writes must not put off the next round for ever.
const WRITES_MAX: u32 = 3;

/// How often the wait doubles at most. The wait for slow disks has the same limit, since one sync that hung says little about the next.
const DOUBLINGS_MAX: u32 = 3;

impl ElectionRounds {
    pub(crate) fn begin(&mut self) {
        *self = ElectionRounds { count: self.count.saturating_add(1), ..ElectionRounds::default() };
    }
}

impl Replica {
    /// Notes that the writes up to `upto` are durable. If they complete this replica's part in a round, the wait for its peers begins.
    pub(crate) fn note_durable(&mut self, now: Now, upto: WriteSeq) {
        let was_writing = self.is_writing_for_round();
        let sync_time = if was_writing { self.writes.stalled_for(now.mono) } else { Duration::ZERO };
        self.writes.durable(now.mono, upto);
        if was_writing && !self.is_writing_for_round() && self.election_rounds.writes < WRITES_MAX {
            self.election_rounds.writes += 1;
            let until = now.mono + self.wait_for_peers(sync_time);
            self.election_rounds.until = until;
            self.election_timer.deadline = self.election_timer.deadline.max(until);
        }
    }

    /// Whether the current round may still bring a leader, so that this replica must not start another.
    pub fn is_round_open(&self, now: Now) -> bool {
        self.is_writing_for_round() || (self.is_in_round() && now.mono < self.election_rounds.until)
    }

    /// Postpones an expired election timer if the [round is open](Replica::is_round_open), and returns whether it is.
    pub fn wait_for_round(&mut self, now: Now) -> bool {
        let is_open = self.is_round_open(now);
        if is_open {
            self.election_timer.deadline = match self.is_writing_for_round() {
                true => now.mono + self.config.heartbeat_interval,
                false => self.election_rounds.until,
            };
        }
        is_open
    }

    /// Forgets the failed rounds, in a protocol that knows that this replica need not wait for slower peers.
    pub fn end_backoff(&mut self) {
        self.election_rounds =
            ElectionRounds { count: self.election_rounds.count.min(1), ..ElectionRounds::default() };
    }

    #[inline]
    fn is_in_round(&self) -> bool {
        planted!(ElectionIgnoresDisks in self.config => return false);
        self.election_rounds.count > 0
    }

    #[inline]
    fn is_writing_for_round(&self) -> bool {
        self.is_in_round() && self.writes.gate_meta() != WriteSeq::NONE
    }

    /// How long the peers get for their syncs, given that this replica's took `sync_time`.
    fn wait_for_peers(&self, sync_time: Duration) -> Duration {
        let timeout = self.config.election_timeout;
        let failed = self.election_rounds.count.saturating_sub(1).min(DOUBLINGS_MAX);
        planted!(ElectionNeverBacksOff in self.config => let failed = 0);
        let backoff = if failed == 0 { Duration::ZERO } else { timeout * 2u32.pow(failed) };
        let least = backoff.max(sync_time * PEER_SYNCS).min(timeout * 2u32.pow(DOUBLINGS_MAX));
        // Spread it as the timer's own random wait is spread, or candidates that split a vote would try again together.
        let nanos = least.as_nanos() * self.election_timer.wait.as_nanos() / timeout.as_nanos().max(1);
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX / 4))
    }
}
