//! Decides which of a subscriber's messages to send, and when. It is pure: the caller reads the log and the clock, and makes the calls.
//!
//! ```text
//!   push ──▶ behind its key ──▶ ready ──start──▶ in flight ──▶ taken, discarded or set aside
//!                                                  ▲   │ failed
//!                                            start └ backing off
//! ```
//!
//! Invariants:
//! - KeyOrder      Only the oldest message of a key is sent. With a limit of one call, all messages count as one key.
//! - CallLimit     No more calls are in flight than the subscription allows.
//! - RetriesYield  Retries take at most half of those calls, so keys that keep hanging leave room for the others.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use tokio::time::Instant;
use types::assert_invariant;

use super::backlog::Failure;
use super::frontier::{Frontier, KeyHash};
use super::{RETRY_MAX, RETRY_MIN};

/// How many stuck keys a subscriber looks past to find another. The log's quota bounds the messages behind them.
const KEYS_MAX: usize = 1024;
/// A call that takes longer is reported as failing. A time-out of the default length comes first.
const SILENCE_MAX: Duration = Duration::from_secs(4);

/// The oldest messages that wait for one subscriber, by their index in the log.
#[derive(Default)]
pub struct Window {
    calls_max: usize,
    set_aside_after: Option<u32>,
    /// Oldest first. No queue is empty.
    queues: BTreeMap<KeyHash, VecDeque<Slot>>,
    /// The first message of each queue.
    heads: BTreeMap<u64, KeyHash>,
    /// The oldest message of each key is in exactly one of these three. The times are when it is due, and when its call began.
    ready: BTreeSet<u64>,
    backing_off: BTreeSet<(Instant, u64)>,
    in_flight: BTreeMap<u64, Instant>,
    retries: BTreeMap<u64, Retry>,
    /// The end of the subscriber's `Retry-After`.
    paused_until: Option<Instant>,
    /// Set from a failure to the next success. It spaces the retries, so that a dead subscriber costs the same with any number of keys.
    next_retry_at: Option<Instant>,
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
    /// It is retried unless the caller sets it aside and removes it.
    SetAside,
}

impl Window {
    pub fn new(calls_max: u32, set_aside_after: Option<u32>) -> Window {
        Window { calls_max: calls_max as usize, set_aside_after, ..Window::default() }
    }

    /// How many more messages to read; 0 unless that could let another call start.
    pub fn wanted(&self) -> usize {
        let has_idle_call = match self.calls_max {
            1 => self.queues.is_empty(),
            calls_max => self.in_flight.len() + self.ready.len() < calls_max,
        };
        if has_idle_call { KEYS_MAX.saturating_sub(self.queues.len()) } else { 0 }
    }

    /// Adds the next message of the log.
    pub fn push(&mut self, index: u64, key: KeyHash, committed_ms: u64) {
        let key = if self.calls_max > 1 { key } else { 0 };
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
        let index = if self.retry_due().is_some_and(|due| due <= now) {
            self.next_retry_at = self.next_retry_at.map(|_| now + RETRY_MIN);
            self.backing_off.pop_first()?.1
        } else {
            self.ready.pop_first()?
        };
        assert_invariant!(
            self.heads.contains_key(&index),
            KeyOrder,
            "message {index} is not the oldest of its key"
        );
        let is_first_call = self.in_flight.insert(index, now).is_none();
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
        self.next_retry_at = None;
        self.remove(index);
    }

    /// A call has failed. `retry_after` pauses all keys.
    pub fn handle_failed(
        &mut self,
        now: Instant,
        index: u64,
        error: String,
        retry_after: Option<Duration>,
    ) -> Verdict {
        self.paused_until = self.paused_until.max(retry_after.map(|pause| now + pause));
        let failed_calls = self.failed_calls(index).saturating_add(1);
        self.back_off(now, index, error, failed_calls);
        match self.set_aside_after {
            Some(limit) if failed_calls >= limit => Verdict::SetAside,
            _ => Verdict::Retry,
        }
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
    pub fn remove(&mut self, index: u64) {
        let Some(key) = self.heads.remove(&index) else { return };
        self.queue(key).pop_front();
        self.ready.remove(&index);
        self.in_flight.remove(&index);
        if let Some(retry) = self.retries.remove(&index) {
            self.backing_off.remove(&(retry.due, index));
        }
        self.promote(key);
    }

    /// The next time after `now` at which [`start`](Window::start) may return a message without any other input.
    pub fn next_timeout(&self, now: Instant) -> Option<Instant> {
        [self.paused_until, self.retry_due()].into_iter().flatten().find(|time| *time > now)
    }

    /// What has overtaken the waiting messages, if every waiting message below `read_to` was pushed. With one call, nothing can.
    pub fn frontier(&self, read_to: u64) -> Option<Frontier> {
        let oldest = *self.heads.keys().next().filter(|_| self.calls_max > 1)?;
        let waiting = self.heads.iter().map(|(index, key)| (*key, *index)).collect();
        Some(Frontier { indexes: oldest..read_to, waiting })
    }

    /// When the oldest message was committed.
    pub fn oldest_ms(&self) -> Option<u64> {
        self.heads.values().next().map(|key| self.queues[key][0].committed_ms)
    }

    /// Why the oldest failing message has not arrived, or else that a call is overdue.
    pub fn failure(&self, now: Instant) -> Option<Failure> {
        self.retries.values().next().map(|retry| retry.failure.clone()).or_else(|| {
            let since = self.in_flight.values().copied().min().filter(|since| now - *since > SILENCE_MAX)?;
            Some(Failure { since, error: "the subscriber has not answered yet".to_owned() })
        })
    }

    fn back_off(&mut self, now: Instant, index: u64, error: String, failed_calls: u32) {
        let began = self.in_flight.remove(&index).expect("only a call in flight can fail");
        let since = self.retries.get(&index).map_or(began, |retry| retry.failure.since);
        let due = now + RETRY_MAX.min(RETRY_MIN * 2_u32.saturating_pow(failed_calls.saturating_sub(1)));
        self.retries.insert(index, Retry { failure: Failure { since, error }, failed_calls, due });
        self.backing_off.insert((due, index));
        self.next_retry_at.get_or_insert(now);
    }

    /// When the next retry may start, unless retries have used up their share (RetriesYield).
    fn retry_due(&self) -> Option<Instant> {
        let (due, _) = self.backing_off.first()?;
        Some(*due).max(self.next_retry_at).filter(|_| self.retries_in_flight() < self.retries_max())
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
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn keys_go_in_parallel_up_to_the_limit_and_each_keeps_its_order() {
        let (mut window, now) = window_of(3, "aa--bc");
        assert_eq!(start_all(&mut window, now), [0, 2, 4]);
        for (taken, next) in [(4, vec![5]), (5, vec![]), (2, vec![3]), (0, vec![1])] {
            window.handle_taken(taken);
            assert_eq!(start_all(&mut window, now), next);
        }
        assert_eq!(window.oldest_ms(), Some(1));
    }

    #[test]
    fn with_one_call_no_key_overtakes_a_failing_message_whose_retries_back_off() {
        let (mut window, mut now) = window_of(1, "ab");
        for delay_ms in [100, 200, 400, 800, 1600].into_iter().chain([2000; 40]) {
            assert_eq!(start_all(&mut window, now), [0]);
            assert_eq!(fail(&mut window, now, 0), Verdict::Retry);
            assert_eq!((window.start(now), window.wanted()), (None, 0));
            assert_eq!(window.next_timeout(now), Some(now + Duration::from_millis(delay_ms)));
            now += Duration::from_millis(delay_ms);
        }
    }

    #[test]
    fn keys_that_keep_failing_leave_half_of_the_calls_to_the_others() {
        let (mut window, now) = window_of(4, "abcdefg");
        for index in start_all(&mut window, now) {
            fail(&mut window, now, index);
        }
        assert_eq!(window.start(now), Some(4));
        window.handle_taken(4);
        assert_eq!(start_all(&mut window, now + SECOND), [0, 1, 5, 6]);
    }

    #[test]
    fn a_dead_subscriber_gets_ten_retries_a_second_and_a_success_ends_that_limit() {
        let (mut window, began) = window_of(64, "abcdefghijklmnopqrstuvwxyz");
        let mut calls = 0;
        for now in (0..=1000).map(|ms| began + Duration::from_millis(ms)) {
            for index in start_all(&mut window, now) {
                fail(&mut window, now, index);
                calls += 1;
            }
        }
        assert_eq!(calls, 26 + 10);
        let index = window.start(began + 2 * SECOND).unwrap();
        window.handle_taken(index);
        assert_eq!(start_all(&mut window, began + 2 * SECOND).len(), 25);
    }

    #[test]
    fn retry_after_pauses_every_key() {
        let pause = 30 * SECOND;
        let (mut window, now) = window_of(2, "abc");
        start_all(&mut window, now);
        window.handle_failed(now, 0, String::new(), Some(pause));
        window.handle_taken(1);
        assert_eq!(window.next_timeout(now), Some(now + pause));
        assert_eq!(window.start(now + pause - SECOND), None);
        assert_eq!(start_all(&mut window, now + pause), [0, 2]);
    }

    #[test]
    fn only_failed_calls_count_towards_setting_a_message_aside() {
        let (mut window, mut now) = window_of(2, "aa");
        window.set_aside_after = Some(2);
        window.start(now);
        window.handle_held(now, 0, String::new());
        for verdict in [Verdict::Retry, Verdict::SetAside, Verdict::SetAside] {
            now += SECOND;
            assert_eq!(start_all(&mut window, now), [0]);
            assert_eq!(fail(&mut window, now, 0), verdict);
        }
        window.remove(0);
        assert_eq!(start_all(&mut window, now + SECOND), [1]);
    }

    #[test]
    fn a_silent_call_is_reported_and_holds_its_key_until_its_own_message_is_discarded() {
        let (mut window, now) = window_of(2, "aaa");
        window.start(now);
        assert!(window.failure(now + SECOND).is_none());
        assert_eq!(window.failure(now + 5 * SECOND).unwrap().since, now);
        window.retain(&|index| index != 1);
        assert_eq!(window.start(now), None);
        window.retain(&|index| index != 0);
        assert_eq!(start_all(&mut window, now), [2]);
    }

    #[test]
    fn the_search_for_another_key_is_bounded_by_the_stuck_keys_and_not_by_their_messages() {
        assert_eq!(window_of(2, &"a".repeat(3 * KEYS_MAX)).0.wanted(), KEYS_MAX - 1);
        assert_eq!(window_of(2, "ab").0.wanted(), 0);
        let (mut window, now) = window_of(2, "");
        for index in 0..KEYS_MAX as u64 {
            assert!(window.wanted() > 0);
            window.push(index, index, 0);
            window.start(now);
            fail(&mut window, now, index);
        }
        assert_eq!(window.wanted(), 0);
    }

    #[test]
    fn the_frontier_has_passed_exactly_what_overtook_a_waiting_message() {
        let keys = "abcabc";
        let (mut window, _) = window_of(3, keys);
        for index in [1, 2, 4] {
            window.handle_taken(index);
        }
        let frontier = window.frontier(6).unwrap();
        let passed =
            (0..).zip(keys.chars()).filter(|(index, key)| frontier.has_passed(*index, (*key).into()));
        assert_eq!(Vec::from_iter(passed), [(1, 'b'), (2, 'c'), (4, 'b')]);
        assert_eq!(window_of(1, keys).0.frontier(6), None);
    }

    /// Each character is a message's key.
    fn window_of(calls_max: u32, keys: &str) -> (Window, Instant) {
        let mut window = Window::new(calls_max, None);
        for (index, key) in (0..).zip(keys.chars()) {
            window.push(index, key.into(), index);
        }
        (window, Instant::now())
    }

    fn start_all(window: &mut Window, now: Instant) -> Vec<u64> {
        std::iter::from_fn(|| window.start(now)).collect()
    }

    fn fail(window: &mut Window, now: Instant, index: u64) -> Verdict {
        window.handle_failed(now, index, "refused".to_owned(), None)
    }
}
