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

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use tokio::time::Instant;

use super::backlog::Failure;
use super::{RETRY_MAX, RETRY_MIN};

/// How many waiting messages a subscriber looks past to find another key.
const MESSAGES_MAX: usize = 1024;
/// A call that takes longer is reported as failing. A time-out of the default length comes first.
const SILENCE_MAX: Duration = Duration::from_secs(4);
/// A longer `Retry-After` is cut to this.
const PAUSE_MAX: Duration = Duration::from_secs(3600);

/// The oldest messages that wait for one subscriber, by their index in the log.
#[derive(Default)]
pub struct Window {
    calls_max: usize,
    set_aside_after: Option<u32>,
    messages: BTreeMap<u64, Slot>,
    by_key: BTreeSet<(KeyHash, u64)>,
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

/// Keys that collide merely wait for each other.
type KeyHash = u64;

struct Slot {
    key: KeyHash,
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
            1 => self.messages.is_empty(),
            calls_max => self.in_flight.len() + self.ready.len() < calls_max,
        };
        if has_idle_call { MESSAGES_MAX.saturating_sub(self.messages.len()) } else { 0 }
    }

    /// Adds the next message of the log. The messages without a key count as one key.
    pub fn push(&mut self, index: u64, key: Option<&str>, committed_ms: u64) {
        assert!(self.messages.last_key_value().is_none_or(|(last, _)| *last < index), "KeyOrder is broken");
        let key = BuildHasherDefault::<DefaultHasher>::new().hash_one(key.filter(|_| self.calls_max > 1));
        if self.oldest_of(key).is_none() {
            self.ready.insert(index);
        }
        self.by_key.insert((key, index));
        self.messages.insert(index, Slot { key, committed_ms });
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
        assert_eq!(self.oldest_of(self.messages[&index].key), Some(index), "KeyOrder is broken");
        self.in_flight.insert(index, now);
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
        self.paused_until = self.paused_until.max(retry_after.map(|pause| now + pause.min(PAUSE_MAX)));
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

    /// Forgets a message in any state, and lets the next one of its key follow.
    pub fn remove(&mut self, index: u64) {
        let Some(Slot { key, .. }) = self.messages.remove(&index) else { return };
        self.by_key.remove(&(key, index));
        self.ready.remove(&index);
        self.in_flight.remove(&index);
        if let Some(retry) = self.retries.remove(&index) {
            self.backing_off.remove(&(retry.due, index));
        }
        self.ready.extend(self.oldest_of(key).filter(|next| *next > index));
    }

    /// The next time after `now` at which [`start`](Window::start) may return a message without any other input.
    pub fn next_timeout(&self, now: Instant) -> Option<Instant> {
        [self.paused_until, self.retry_due()].into_iter().flatten().find(|time| *time > now)
    }

    pub fn indexes(&self) -> impl Iterator<Item = u64> {
        self.messages.keys().copied()
    }

    /// When the oldest message was committed.
    pub fn oldest_ms(&self) -> Option<u64> {
        self.messages.values().next().map(|slot| slot.committed_ms)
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
        let in_flight = self.retries.len() - self.backing_off.len();
        Some(*due).max(self.next_retry_at).filter(|_| in_flight < (self.calls_max / 2).max(1))
    }

    fn failed_calls(&self, index: u64) -> u32 {
        self.retries.get(&index).map_or(0, |retry| retry.failed_calls)
    }

    fn oldest_of(&self, key: KeyHash) -> Option<u64> {
        self.by_key.range((key, 0)..=(key, u64::MAX)).next().map(|(_, index)| *index)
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
    fn retry_after_pauses_every_key_for_a_bounded_time() {
        for (asked, pause) in [(30 * SECOND, 30 * SECOND), (Duration::MAX, PAUSE_MAX)] {
            let (mut window, now) = window_of(2, "abc");
            start_all(&mut window, now);
            window.handle_failed(now, 0, String::new(), Some(asked));
            window.handle_taken(1);
            assert_eq!(window.next_timeout(now), Some(now + pause));
            assert_eq!(window.start(now + pause - SECOND), None);
            assert_eq!(start_all(&mut window, now + pause), [0, 2]);
        }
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
        window.remove(1);
        assert_eq!(window.start(now), None);
        window.remove(0);
        assert_eq!(start_all(&mut window, now), [2]);
    }

    #[test]
    fn the_search_for_another_key_is_bounded() {
        assert_eq!(window_of(2, &"a".repeat(MESSAGES_MAX - 1)).0.wanted(), 1);
        assert_eq!(window_of(2, "ab").0.wanted(), 0);
    }

    /// Each letter is a message's key, and `-` is a message without one.
    fn window_of(calls_max: u32, keys: &str) -> (Window, Instant) {
        let mut window = Window::new(calls_max, None);
        for (index, key) in (0..).zip(keys.chars()) {
            window.push(index, (key != '-').then(|| key.to_string()).as_deref(), index);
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
