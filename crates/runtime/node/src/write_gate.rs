//! Lets the concurrent writes of a keyspace reach its shards together.
//!
//! Spread over many shards, a member's clients are too few in each for a [`WriteBatcher`] to help, and nearly every write gets an entry,
//! messages and a sync of its own. The gate applies the same rules to all of them at once. What it releases is one round: one entry for
//! each shard, one message to each peer, and one sync of the journal.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;
use types::Time;

use crate::shared::Clock;
use crate::write_batcher::WriteBatcher;

/// Twice what a group allows: a write may have to wait for the commits of all shards.
const WAIT_MAX: Duration = Duration::from_millis(10);

/// How often waiting writes are checked for their deadline. Tokio's timers are no finer.
const TICK: Duration = Duration::from_millis(1);

/// A write counts as in flight in the period of its release and in the next. So a stalled shard soon stops delaying the others.
const PERIOD: Duration = Duration::from_millis(50);

/// Where the writes of one keyspace wait for each other on one member.
#[derive(Debug)]
pub struct WriteGate {
    clock: Clock,
    state: Mutex<State>,
}

/// Counts a write as in flight until it is dropped.
#[derive(Debug)]
#[must_use]
pub struct GatePass<'a> {
    gate: &'a WriteGate,
    period: u64,
}

#[derive(Debug)]
struct State {
    /// Each write is told the period of its release.
    waiting: WriteBatcher<oneshot::Sender<u64>>,
    period: u64,
    /// The writes of this period and of the one before that have no answer yet.
    in_flight: [usize; 2],
    has_timer: bool,
}

impl WriteGate {
    /// An open gate.
    pub fn new() -> Arc<WriteGate> {
        Arc::new(WriteGate { clock: Clock::start(), state: Mutex::default() })
    }

    /// Waits until a write may be proposed, for about 10 ms at most. Cancel safe.
    pub async fn pass(self: &Arc<Self>) -> GatePass<'_> {
        let (release, released) = oneshot::channel();
        if self.lock().add(self.clock.mono(), release) {
            tokio::spawn(self.clone().keep_deadlines());
        }
        GatePass { gate: self, period: released.await.unwrap_or_default() }
    }

    async fn keep_deadlines(self: Arc<Self>) {
        loop {
            tokio::time::sleep(TICK).await;
            if !self.lock().tick(self.clock.mono()) {
                return;
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for GatePass<'_> {
    fn drop(&mut self) {
        self.gate.lock().answered(self.gate.clock.mono(), self.period);
    }
}

impl Default for State {
    fn default() -> State {
        State { waiting: WriteBatcher::new(WAIT_MAX), period: 0, in_flight: [0; 2], has_timer: false }
    }
}

impl State {
    /// Returns whether a timer must be started.
    fn add(&mut self, now: Time, write: oneshot::Sender<u64>) -> bool {
        self.waiting.add(now, write);
        self.release(now);
        self.waiting.len() > 0 && !std::mem::replace(&mut self.has_timer, true)
    }

    /// Returns whether the timer must go on.
    fn tick(&mut self, now: Time) -> bool {
        self.release(now);
        self.has_timer = self.waiting.len() > 0;
        self.has_timer
    }

    fn answered(&mut self, now: Time, period: u64) {
        if let Some(count) = self.in_flight.get_mut((self.period - period) as usize) {
            *count = count.saturating_sub(1);
        }
        self.release(now);
    }

    fn release(&mut self, now: Time) {
        let period = now.0 / PERIOD.as_nanos() as u64;
        self.in_flight = match period.saturating_sub(self.period) {
            0 => self.in_flight,
            1 => [0, self.in_flight[0]],
            _ => [0, 0],
        };
        self.period = self.period.max(period);
        for write in self.waiting.due(now, self.in_flight.iter().sum(), false) {
            self.in_flight[0] += usize::from(write.send(self.period).is_ok());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Time = Time(0);
    const COMMIT: Duration = Duration::from_micros(400);

    fn write(state: &mut State, now: Time) -> oneshot::Receiver<u64> {
        let (release, released) = oneshot::channel();
        state.add(now, release);
        released
    }

    #[test]
    fn a_lone_client_passes_at_once() {
        let mut state = State::default();
        for turn in 0..1000 {
            let now = START + COMMIT * 2 * turn;
            let period = write(&mut state, now).try_recv().unwrap();
            state.answered(now + COMMIT, period);
        }
        assert!(!state.has_timer);
    }

    #[test]
    fn clients_that_write_in_a_loop_come_to_pass_together() {
        let mut state = State::default();
        let mut clients: Vec<_> = (0..16).map(|_| write(&mut state, START)).collect();
        let mut batches = Vec::new();
        for turn in 1..=4 {
            let now = START + COMMIT * turn;
            let passed: Vec<_> = clients.iter_mut().filter_map(|client| client.try_recv().ok()).collect();
            passed.iter().for_each(|period| state.answered(now, *period));
            clients.extend(passed.iter().map(|_| write(&mut state, now)));
            batches.push(passed.len());
        }
        assert_eq!(batches, [1, 16, 16, 16]);
    }

    #[test]
    fn writes_to_a_stalled_shard_stop_delaying_the_others() {
        let mut state = State::default();
        let _stalled: Vec<_> = (0..100).map(|_| write(&mut state, START)).collect();
        state.tick(START + PERIOD / 2);
        assert!(write(&mut state, START + PERIOD / 2).try_recv().is_err());
        state.tick(START + PERIOD * 2);
        assert!(write(&mut state, START + PERIOD * 2).try_recv().is_ok());
    }

    #[tokio::test]
    async fn a_write_passes_although_the_one_before_it_is_never_answered() {
        let gate = WriteGate::new();
        let (_first, _second) = (gate.pass().await, gate.pass().await);
        assert_eq!(gate.lock().waiting.len(), 0);
    }
}
