//! Lets the concurrent writes of a keyspace reach its shards together.
//!
//! Spread over many shards, a member's clients are too few in each for a [`WriteBatcher`] to help, and nearly every write gets an entry,
//! messages and a sync of its own. The gate applies the same rules to all of them at once. What it releases is one round: one entry for
//! each shard, one message to each peer, and one sync of the journal.
//!
//! It only counts and decides. The writes wait with its caller.

use std::time::Duration;

use types::Time;

use crate::write_batcher::WriteBatcher;

/// Twice what a group allows: a write may have to wait for the commits of all shards.
const WAIT_MAX: Duration = Duration::from_millis(10);

/// A write counts as in flight in the period of its release and in the next. So a stalled shard soon stops delaying the others.
const PERIOD: Duration = Duration::from_millis(50);

/// Decides when the waiting writes of one keyspace on one member are proposed.
#[derive(Debug)]
pub struct WriteGate {
    waiting: WriteBatcher<()>,
    period: u64,
    /// The writes of this period and of the one before that have no answer yet.
    in_flight: [usize; 2],
}

/// Says when writes were released. They count as in flight until it is handed back.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct GatePass {
    period: u64,
}

impl Default for WriteGate {
    fn default() -> WriteGate {
        WriteGate { waiting: WriteBatcher::new(WAIT_MAX), period: 0, in_flight: [0; 2] }
    }
}

impl WriteGate {
    /// This many more writes wait.
    pub fn add(&mut self, now: Time, count: usize) {
        if count > 0 {
            self.waiting.add_merged(now, (), count);
        }
    }

    /// Releases all waiting writes, or none. Unless they `may_wait`, it is all. No write waits longer than 10 ms and the time between two
    /// calls.
    pub fn release(&mut self, now: Time, may_wait: bool) -> Option<GatePass> {
        let (in_flight, waiting) = (self.in_flight(now), self.waiting.len());
        self.waiting.due(now, in_flight, !may_wait).next()?;
        self.in_flight[0] += waiting;
        Some(GatePass { period: self.period })
    }

    /// Of the writes that got `pass`, `count` have been answered.
    pub fn answered(&mut self, now: Time, pass: GatePass, count: usize) {
        if let Some(in_flight) = self.in_flight.get_mut((self.period - pass.period) as usize) {
            *in_flight = in_flight.saturating_sub(count);
        }
        let in_flight = self.in_flight(now);
        self.waiting.answered(now, in_flight);
        if self.waiting.len() == 0 {
            // Their clients are expected back from now on, and not from whenever the next write comes.
            self.waiting.due(now, in_flight, false).for_each(drop);
        }
    }

    /// Whether no write counts as in flight, whatever the time is.
    pub fn is_idle(&self) -> bool {
        self.in_flight == [0; 2]
    }

    /// How many of the writes that were released lately have no answer.
    pub fn in_flight(&mut self, now: Time) -> usize {
        let period = now.0 / PERIOD.as_nanos() as u64;
        self.in_flight = match period.saturating_sub(self.period) {
            0 => self.in_flight,
            1 => [0, self.in_flight[0]],
            _ => [0, 0],
        };
        self.period = self.period.max(period);
        self.in_flight.iter().sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Time = Time(0);
    const COMMIT: Duration = Duration::from_micros(400);

    fn write(gate: &mut WriteGate, now: Time, count: usize) -> Option<GatePass> {
        gate.add(now, count);
        gate.release(now, true)
    }

    fn after_a_looping_client() -> WriteGate {
        let mut gate = WriteGate::default();
        for _ in 0..1000 {
            let pass = write(&mut gate, START, 1).unwrap();
            gate.answered(START, pass, 1);
        }
        gate
    }

    #[test]
    fn a_lone_client_passes_at_once() {
        let mut gate = WriteGate::default();
        for turn in 0..1000 {
            let now = START + COMMIT * 2 * turn;
            let pass = write(&mut gate, now, 1).unwrap();
            gate.answered(now + COMMIT, pass, 1);
        }
    }

    #[test]
    fn clients_that_write_in_a_loop_come_to_pass_together() {
        let mut gate = after_a_looping_client();
        let first = write(&mut gate, START, 1).unwrap();
        assert!(write(&mut gate, START, 15).is_none());
        gate.answered(START + COMMIT, first, 1);
        let mut pass = write(&mut gate, START + COMMIT, 1).unwrap();
        for turn in 2..=4 {
            let now = START + COMMIT * turn;
            assert_eq!(gate.in_flight(now), 16);
            gate.answered(now, pass, 16);
            assert!((0..15).all(|_| write(&mut gate, now, 1).is_none()));
            pass = write(&mut gate, now, 1).unwrap();
        }
    }

    #[test]
    fn a_write_after_a_pause_does_not_wait_for_the_clients_of_the_last_round() {
        let mut gate = after_a_looping_client();
        let pass = write(&mut gate, START, 16).unwrap();
        gate.answered(START + COMMIT, pass, 16);
        assert!(write(&mut gate, START + COMMIT * 10, 1).is_some());
    }

    #[test]
    fn writes_to_a_stalled_shard_stop_delaying_the_others() {
        let mut gate = WriteGate::default();
        let _stalled = write(&mut gate, START, 100).unwrap();
        assert!(write(&mut gate, START + PERIOD / 2, 1).is_none());
        assert!(gate.release(START + PERIOD / 2 + WAIT_MAX, true).is_some());
        assert!(write(&mut gate, START + PERIOD * 2, 1).is_some());
    }

    #[test]
    fn writes_that_may_not_wait_pass_whatever_is_in_flight() {
        let mut gate = WriteGate::default();
        let _stalled = write(&mut gate, START, 100).unwrap();
        gate.add(START, 1);
        assert!(gate.release(START, false).is_some());
        assert_eq!(gate.in_flight(START), 101);
    }
}
