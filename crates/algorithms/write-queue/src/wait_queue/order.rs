//! Whether a queue serves its oldest or its newest request next.
//!
//! While clients give up before their turn, the oldest request is the next to be given up, and serving it is wasted work. But a request
//! that has outlasted those clients has shown that its own client waits.

use std::time::Duration;

use types::Time;

/// The order of arrival returns when nobody has given up for this long.
pub(super) const REORDER_FOR: Duration = Duration::from_secs(1);

/// Covers the time that a port needs to notice a closed connection.
const PATIENCE_MARGIN: Duration = Duration::from_millis(100);

/// The oldest request gets a turn after this many newer ones, however long the others have been willing to wait.
pub(super) const OVERTAKEN_MAX: u32 = 15;

/// The order of one queue.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Order(Option<Departures>);

#[derive(Clone, Copy, Debug)]
struct Departures {
    latest_at: Time,
    /// The longest that any of them has waited.
    patience: Duration,
}

impl Order {
    /// A request has left the queue unserved, after it had `waited`.
    pub(super) fn note_departure(&mut self, now: Time, waited: Duration) {
        let patience = self.recent(now).map_or(waited, |recent| recent.patience.max(waited));
        self.0 = Some(Departures { latest_at: now, patience });
    }

    /// Whether the oldest request is next. It arrived at `since`, and `overtaken` newer ones have been served in a row.
    pub(super) fn serves_oldest(&self, now: Time, since: Time, overtaken: u32) -> bool {
        overtaken >= OVERTAKEN_MAX || self.has_outlasted(now, since)
    }

    /// Whether a request that arrived at `since` has waited clearly longer than every client that has left lately, if there is any.
    pub(super) fn has_outlasted(&self, now: Time, since: Time) -> bool {
        self.recent(now).is_none_or(|recent| now.since(since) > recent.patience * 3 / 2 + PATIENCE_MARGIN)
    }

    pub(super) fn has_recent_departure(&self, now: Time) -> bool {
        self.recent(now).is_some()
    }

    fn recent(&self, now: Time) -> Option<Departures> {
        self.0.filter(|departures| now.since(departures.latest_at) < REORDER_FOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_goes_first_only_while_clients_leave_and_the_oldest_has_not_outlasted_them() {
        let at = |ms| Time(0) + Duration::from_millis(ms);
        let mut order = Order::default();
        assert!(order.serves_oldest(at(5_000), at(4_900), 0));

        order.note_departure(at(5_000), Duration::from_secs(1));
        assert!(!order.serves_oldest(at(5_000), at(4_000), 0));
        assert!(order.serves_oldest(at(5_000), at(4_000), OVERTAKEN_MAX));
        assert!(order.serves_oldest(at(5_000), at(3_000), 0));
        assert!(order.serves_oldest(at(5_000) + REORDER_FOR, at(5_900), 0));
    }
}
