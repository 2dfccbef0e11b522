//! Decides which of a subscriber's messages to send, and when. It is pure: the caller reads the log and the clock, and makes the calls.
//!
//! ```text
//!   push ──▶ behind its key ──▶ ready ──start──▶ in flight ──▶ taken, discarded or set aside
//!                                                  ▲   │ failed
//!                                            start └ backing off ──surplus──▶ parked ──restore──▶ ready, or backing off
//! ```
//!
//! Invariants:
//! - KeyOrder      Only the oldest message of a key is sent. With a limit of one call, all messages count as one key.
//! - CallLimit     No more calls are in flight than the subscription allows.
//! - RetriesYield  Retries take at most half of those calls, so keys that keep hanging leave room for the others.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use service_kit::outbox::CallError;
use service_kit::topics::TIMEOUT_SECONDS_DEFAULT;
use sim_hooks::reached;
use tokio::time::Instant;
use types::assert_invariant;

use crate::backlog::Failure;
use crate::frontier::{Frontier, KeyHash};
use crate::pacing::{Pacing, Turn};
use crate::parked::{Mark, Place};
use crate::{RETRY_MAX, RETRY_MIN};

/// Among so many keys, the one to park is chosen, or the one to retry ahead of its turn.
const CANDIDATES: usize = 16;
/// Further failed calls do not lengthen the delay.
const FAILED_CALLS_COUNTED: u32 = 6;
/// A call that takes longer is reported as failing. A time-out of the default length comes first.
const SILENCE_MAX: Duration = Duration::from_secs(TIMEOUT_SECONDS_DEFAULT as u64 + 1);

/// The oldest messages that wait for one subscriber, by their index in the log.
#[derive(Default)]
pub struct Window {
    calls_max: usize,
    /// How many failed keys it keeps. The log's quota bounds the messages behind them.
    keys_max: usize,
    set_aside_after: Option<u32>,
    /// Oldest first. No queue is empty.
    queues: BTreeMap<KeyHash, VecDeque<Slot>>,
    /// The first message of each queue.
    heads: BTreeMap<u64, KeyHash>,
    /// The oldest message of each key is in exactly one of these three. The times are when it is due, and when its call began.
    ready: BTreeSet<u64>,
    backing_off: BTreeSet<(Instant, u64)>,
    in_flight: BTreeMap<u64, (Instant, Turn)>,
    retries: BTreeMap<u64, Retry>,
    /// The messages that are backing off, without those that were restored and have not been tried since.
    failed: BTreeSet<u64>,
    /// The heads that were parked, and so have a mark.
    restored: BTreeSet<u64>,
    /// Every other retry is for one of the newest messages, so that a single failure does not wait for a round of many stuck keys.
    retries_newest: bool,
    /// The end of the subscriber's `Retry-After`.
    paused_until: Option<Instant>,
    pacing: Pacing,
}

struct Slot {
    index: u64,
    committed_ms: u64,
}

struct Retry {
    failure: Failure,
    failed_calls: u32,
    due: Instant,
}

/// What is to become of a message whose call has failed.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    Retry,
    /// It is retried unless the caller sets it aside.
    SetAside,
}

impl Window {
    pub fn new(calls_max: u32, keys_max: usize, set_aside_after: Option<u32>) -> Window {
        Window { calls_max: calls_max as usize, keys_max, set_aside_after, ..Window::default() }
    }

    /// Whether reading on could let another call start, or a better one.
    pub fn wants_messages(&self, now: Instant) -> bool {
        if !self.is_keyed() {
            return self.queues.is_empty();
        }
        let seeks_newest = self.pacing.is_jammed() && self.paused_until <= Some(now);
        (self.has_idle_call() || seeks_newest) && self.surplus().is_none()
    }

    pub fn has_idle_call(&self) -> bool {
        self.in_flight.len() + self.ready.len() < self.calls_max
    }

    /// Whether parked keys that have failed lack their share of the retries.
    pub fn wants_retries(&self) -> bool {
        self.backing_off.len() - self.failed.len() < self.keys_max
    }

    /// Whether it takes back no more parked keys. There is room for failed, restored and ready keys, and for the calls.
    pub fn is_full(&self) -> bool {
        self.queues.len() > 3 * self.keys_max + 2 * self.calls_max
    }

    /// Whether keys may overtake each other.
    pub fn is_keyed(&self) -> bool {
        self.calls_max > 1
    }

    pub fn has_key(&self, key: KeyHash) -> bool {
        self.queues.contains_key(&key)
    }

    /// The message to park next, if there are too many keys: the last one of an old key with a short queue. The oldest key stays.
    pub fn surplus(&self) -> Option<(Place, Mark)> {
        let crowded = if self.failed.len() > self.keys_max {
            &self.failed
        } else if self.ready.len() > self.calls_max + self.keys_max && self.pacing.is_jammed() {
            &self.ready
        } else {
            return None;
        };
        let heads = crowded.iter().filter(|head| Some(**head) != self.oldest_index()).take(CANDIDATES);
        let key = heads.map(|head| self.heads[head]).min_by_key(|key| self.queues[key].len())?;
        let &Slot { index, committed_ms } = self.queues[&key].back()?;
        // A count that matters no longer stays the same, and so is not written again.
        let counted = self.set_aside_after.unwrap_or(0).max(FAILED_CALLS_COUNTED);
        let failed_calls = self.retries.get(&index).map(|retry| retry.failed_calls.min(counted));
        Some((Place { key, index }, Mark { committed_ms, failed_calls }))
    }

    /// Forgets the [`surplus`](Window::surplus), which is now parked.
    pub fn evict(&mut self, Place { key, index }: Place) {
        if self.heads.contains_key(&index) {
            self.remove(index);
        } else {
            self.queue(key).pop_back();
        }
    }

    /// Takes back the oldest message of a parked key.
    pub fn restore(&mut self, now: Instant, Place { key, index }: Place, mark: Mark) {
        assert_invariant!(
            !self.has_key(key),
            KeyOrder,
            "message {index} is restored beside another of its key"
        );
        self.push(index, key, mark.committed_ms);
        self.restored.insert(index);
        if let Some(failed_calls) = mark.failed_calls {
            self.ready.remove(&index);
            let failure = Failure { since: now, error: "an earlier attempt has failed".to_owned() };
            self.schedule_retry(now, index, failure, failed_calls);
        }
    }

    /// Adds the next message of the log.
    pub fn push(&mut self, index: u64, key: KeyHash, committed_ms: u64) {
        let key = if self.is_keyed() { key } else { 0 };
        let queue = self.queues.entry(key).or_default();
        assert_invariant!(
            queue.back().is_none_or(|last| last.index < index),
            KeyOrder,
            "message {index} is read after a later one of its key"
        );
        queue.push_back(Slot { index, committed_ms });
        if queue.len() == 1 {
            self.promote(key);
        }
    }

    /// The next message to send, which is then in flight.
    pub fn start(&mut self, now: Instant) -> Option<u64> {
        if self.in_flight.len() >= self.calls_max || self.paused_until > Some(now) {
            return None;
        }
        let (index, turn) = self.pop_retry(now).or_else(|| self.pop_ready(now))?;
        self.pacing.handle_started(now, turn);
        assert_invariant!(
            self.heads.contains_key(&index),
            KeyOrder,
            "message {index} is not the oldest of its key"
        );
        let is_first_call = self.in_flight.insert(index, (now, turn)).is_none();
        assert_invariant!(
            is_first_call && self.in_flight.len() <= self.calls_max,
            CallLimit,
            "message {index} starts beside {:?}, with a limit of {}",
            self.in_flight.keys(),
            self.calls_max
        );
        assert_invariant!(
            self.retries_in_flight() <= self.retries_max(),
            RetriesYield,
            "{} of {} calls are retries",
            self.retries_in_flight(),
            self.calls_max
        );
        Some(index)
    }

    /// The subscriber has taken a message.
    pub fn handle_taken(&mut self, index: u64) {
        if let Some((_, turn)) = self.in_flight.get(&index) {
            self.pacing.handle_answered(*turn);
        }
        self.pacing.handle_progress();
        self.remove(index);
    }

    /// A call has failed. Its `retry_after` pauses all keys.
    pub fn handle_failed(&mut self, now: Instant, index: u64, error: &CallError) -> Verdict {
        self.paused_until = self.paused_until.max(error.retry_after.map(|pause| now + pause));
        let (_, turn) = self.in_flight[&index];
        match error.is_outage {
            true => self.pacing.handle_outage(now, turn),
            false => self.pacing.handle_answered(turn),
        }
        let failed_calls = self.failed_calls(index).saturating_add(1);
        self.back_off(now, index, error.reason.clone(), failed_calls);
        match self.set_aside_after {
            Some(limit) if failed_calls >= limit => return Verdict::SetAside,
            Some(_) => self.pacing.handle_progress(),
            None => {}
        }
        Verdict::Retry
    }

    /// The caller has followed [`Verdict::SetAside`].
    pub fn handle_set_aside(&mut self, index: u64) {
        self.pacing.handle_progress();
        self.remove(index);
    }

    /// A message could not be sent yet. That is not the subscriber's fault, so it never sets the message aside.
    pub fn handle_held(&mut self, now: Instant, index: u64, reason: String) {
        self.back_off(now, index, reason, self.failed_calls(index));
    }

    /// Forgets the messages that no longer wait, wherever they are in their queues.
    pub fn retain(&mut self, waits: &dyn Fn(u64) -> bool) {
        for (head, key) in self.heads.clone() {
            self.queue(key).retain(|slot| slot.index == head || waits(slot.index));
            if !waits(head) {
                self.remove(head);
            }
        }
    }

    /// Forgets the oldest message of a key in any state, and lets the next one follow.
    fn remove(&mut self, index: u64) {
        let Some(key) = self.heads.remove(&index) else { return };
        self.queue(key).pop_front();
        self.ready.remove(&index);
        self.in_flight.remove(&index);
        self.failed.remove(&index);
        self.restored.remove(&index);
        if let Some(retry) = self.retries.remove(&index) {
            self.backing_off.remove(&(retry.due, index));
        }
        self.promote(key);
    }

    /// The next time after `now` at which [`start`](Window::start) may return a message without any other input.
    pub fn next_timeout(&self, now: Instant) -> Option<Instant> {
        let is_ahead = |time: &Instant| *time > now;
        let calls = [self.retry_due(), self.pacing.next_first_call_at()];
        self.paused_until.filter(is_ahead).or_else(|| calls.into_iter().flatten().filter(is_ahead).min())
    }

    /// What has overtaken the waiting messages, if every waiting message below `read_to` was pushed or parked. With one call, nothing can.
    pub fn frontier(&self, read_to: u64) -> Option<Frontier> {
        let oldest = self.oldest_index().filter(|_| self.is_keyed())?;
        let unmarked = self
            .heads
            .iter()
            .filter(|(index, key)| !self.restored.contains(*index) || self.queues[*key].len() > 1);
        let waiting = unmarked.map(|(index, key)| (*key, *index)).collect();
        Some(Frontier { indexes: oldest..read_to, waiting })
    }

    pub fn oldest_index(&self) -> Option<u64> {
        self.heads.keys().next().copied()
    }

    /// When the oldest message was committed.
    pub fn oldest_ms(&self) -> Option<u64> {
        self.heads.values().next().map(|key| self.queues[key][0].committed_ms)
    }

    /// Why the oldest failing message has not arrived, or else that a call is overdue.
    pub fn failure(&self, now: Instant) -> Option<Failure> {
        self.retries.values().next().map(|retry| retry.failure.clone()).or_else(|| {
            let since = self
                .in_flight
                .values()
                .map(|(began, _)| *began)
                .min()
                .filter(|since| now - *since > SILENCE_MAX)?;
            Some(Failure { since, error: "the subscriber has not answered yet".to_owned() })
        })
    }

    fn pop_retry(&mut self, now: Instant) -> Option<(u64, Turn)> {
        self.retry_due().filter(|due| *due <= now)?;
        self.retries_newest = !self.retries_newest && self.backing_off.len() > CANDIDATES;
        let mut newest =
            self.failed.iter().rev().take(CANDIDATES).map(|index| (self.retries[index].due, *index));
        let newest = newest.find(|(due, _)| self.retries_newest && *due <= now);
        let (due, index) = newest.or(self.backing_off.first().copied())?;
        self.backing_off.remove(&(due, index));
        self.failed.remove(&index);
        Some((index, Turn::Retry))
    }

    fn pop_ready(&mut self, now: Instant) -> Option<(u64, Turn)> {
        if self.pacing.next_first_call_at() > Some(now) {
            return None;
        }
        let is_probing = || self.in_flight.values().any(|(_, turn)| *turn == Turn::Oldest);
        if self.pacing.is_jammed() && (is_probing() || !self.pacing.may_probe(now)) {
            reached!("a new key goes ahead of keys that may hang", if self.ready.len() > 1);
            return Some((self.ready.pop_last()?, Turn::Newest));
        }
        Some((self.ready.pop_first()?, Turn::Oldest))
    }

    fn back_off(&mut self, now: Instant, index: u64, error: String, failed_calls: u32) {
        let (began, _) = self.in_flight.remove(&index).expect("only a call in flight can fail");
        let since = self.retries.get(&index).map_or(began, |retry| retry.failure.since);
        self.schedule_retry(now, index, Failure { since, error }, failed_calls);
        self.failed.insert(index);
        self.pacing.handle_backed_off(now);
    }

    fn schedule_retry(&mut self, now: Instant, index: u64, failure: Failure, failed_calls: u32) {
        let due = now + RETRY_MAX.min(RETRY_MIN * 2_u32.saturating_pow(failed_calls.saturating_sub(1)));
        self.retries.insert(index, Retry { failure, failed_calls, due });
        self.backing_off.insert((due, index));
    }

    /// When the next retry may start, unless retries have used up their share (RetriesYield).
    fn retry_due(&self) -> Option<Instant> {
        let (due, _) = self.backing_off.first()?;
        Some(*due).max(self.pacing.next_retry_at()).filter(|_| self.retries_in_flight() < self.retries_max())
    }

    fn retries_in_flight(&self) -> usize {
        self.retries.len() - self.backing_off.len()
    }

    fn retries_max(&self) -> usize {
        (self.calls_max / 2).max(1)
    }

    fn failed_calls(&self, index: u64) -> u32 {
        self.retries.get(&index).map_or(0, |retry| retry.failed_calls)
    }

    /// Makes the first message of a queue ready, or drops the queue if it is empty.
    fn promote(&mut self, key: KeyHash) {
        if let Some(&Slot { index, .. }) = self.queues[&key].front() {
            self.heads.insert(index, key);
            self.ready.insert(index);
        } else {
            self.queues.remove(&key);
        }
    }

    fn queue(&mut self, key: KeyHash) -> &mut VecDeque<Slot> {
        self.queues.get_mut(&key).expect("a head has a queue")
    }
}

#[cfg(test)]
mod tests;
