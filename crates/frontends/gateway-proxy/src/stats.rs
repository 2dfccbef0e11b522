//! What the gateway counts.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use metrics::{Counter, Histogram};
use serving::failures::{Attempts, Failures};
use types::Time;

use crate::failures;
use crate::message::Refusal;

/// The server errors that are counted by name. The last name is for all others.
pub(crate) const SERVER_ERRORS: [&str; 6] = ["500", "501", "502", "503", "504", "5xx"];
/// A request that ends without a response after this long counts as unanswered.
pub(crate) const UNANSWERED_AFTER: Duration = Duration::from_secs(5);
const UNANSWERED_MIN: u64 = 3;
const UNANSWERED_RECENT: Duration = Duration::from_secs(30);

/// The counts of one route. They survive changes of the route.
#[derive(Default)]
pub(crate) struct RouteStats {
    /// By the first digit of the status, from 1xx.
    pub(crate) responses: [Counter; 5],
    /// In the order of [`SERVER_ERRORS`].
    pub(crate) server_errors: [Counter; SERVER_ERRORS.len()],
    pub(crate) failures: Failures,
    pub(crate) unanswered: Unanswered,
    /// From 0.25 ms to 16 s.
    pub(crate) duration: Histogram<17, 250_000>,
    pub(crate) in_flight: Gauge,
    pub(crate) attempts: Counter,
    pub(crate) retries: Counter,
    pub(crate) hedges: Counter,
    pub(crate) budget_exhausted: Counter,
    pub(crate) ejections: Counter,
    pub(crate) rate_limited: Counter,
    pub(crate) overloaded: Counter,
    pub(crate) cache_hits: Counter,
    pub(crate) replays: Counter,
}

/// The latest requests that waited long for a backend, and ended without its response.
#[derive(Default)]
pub(crate) struct Unanswered {
    in_a_row: Counter,
    /// A [`Time`].
    last_at: Counter,
}

/// The counts of the whole gateway.
#[derive(Default)]
pub(crate) struct Stats {
    /// Clients' connections and tunnels, and requests that outlive their clients: what draining waits for.
    pub(crate) connections: Gauge,
    pub(crate) unrouted: Counter,
    pub(crate) unrouted_failures: Failures,
    pub(crate) handshakes: Attempts,
    /// 1 while the last call for changes succeeded.
    pub(crate) store_connected: Counter,
    pub(crate) revision: Counter,
}

/// Counts what is going on now.
#[derive(Default)]
pub(crate) struct Gauge(Arc<AtomicU64>);

/// One unit of a [`Gauge`], until it is dropped.
pub(crate) struct Slot(Arc<AtomicU64>);

impl RouteStats {
    pub(crate) fn count_response(&self, status: u16, refusal: Option<&Refusal>) {
        self.responses[usize::from(status / 100).clamp(1, 5) - 1].add(1);
        if status >= 400 {
            self.count_error(status, refusal.copied());
        }
    }

    #[cold]
    fn count_error(&self, status: u16, refusal: Option<Refusal>) {
        if let Some(reason) = failures::reason(status, refusal) {
            self.failures.add(reason);
        }
        if let Some(index) = status.checked_sub(500) {
            self.server_errors[usize::from(index).min(SERVER_ERRORS.len() - 1)].add(1);
        }
    }
}

impl Stats {
    pub(crate) fn count_unrouted(&self, refusal: Option<Refusal>) {
        self.unrouted.add(1);
        if let Some(reason) = refusal.and_then(|it| failures::reason(it.status().as_u16(), refusal)) {
            self.unrouted_failures.add(reason);
        }
    }
}

impl Unanswered {
    pub(crate) fn add(&self, now: Time) {
        self.in_a_row.add(1);
        self.last_at.set(now.0);
    }

    /// A backend has responded.
    pub(crate) fn reset(&self) {
        if self.in_a_row.get() != 0 {
            self.in_a_row.set(0);
        }
    }

    /// Their number, if they are enough and recent enough to say that the route is down.
    pub(crate) fn count(&self, now: Time) -> Option<u64> {
        let is_recent = now.since(Time(self.last_at.get())) <= UNANSWERED_RECENT;
        Some(self.in_a_row.get()).filter(|count| *count >= UNANSWERED_MIN && is_recent)
    }
}

impl Gauge {
    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn enter(&self) -> Slot {
        self.0.fetch_add(1, Ordering::Relaxed);
        Slot(self.0.clone())
    }

    /// `None` if `limit` slots are taken.
    pub(crate) fn enter_below(&self, limit: u64) -> Option<Slot> {
        let raised = self
            .0
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |count| (count < limit).then_some(count + 1));
        raised.ok().map(|_| Slot(self.0.clone()))
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_is_unanswered_after_three_recent_requests_and_until_a_response() {
        let (unanswered, start) = (Unanswered::default(), Time(1));
        let counts = [(); 3].map(|()| {
            unanswered.add(start);
            unanswered.count(start)
        });
        assert_eq!(counts, [None, None, Some(3)]);
        assert_eq!(unanswered.count(start + 2 * UNANSWERED_RECENT), None);
        unanswered.reset();
        assert_eq!(unanswered.count(start), None);
    }
}
