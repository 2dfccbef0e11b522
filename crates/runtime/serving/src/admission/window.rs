//! The adaptive limit on writes in flight.
//!
//! A new write waits behind all that are in flight, so the limit is just high enough to keep the member busy. It is higher when
//! - the base latency of a write is high, because of distance or slow disks. Latency caused by load does not count;
//! - only one tenant is writing, so that nobody else is delayed.

use std::time::{Duration, Instant};

use super::tenant::Tenant;

/// The lowest limit, in units of cost: a busy member answers this much in a few milliseconds.
pub(super) const COST_MIN: u64 = 128;
/// Added for each millisecond of base latency: what a busy member can do in that time.
const COST_PER_MS: u64 = 16;
/// The highest limit.
pub(super) const COST_MAX: u64 = 1024;

/// With at most this much in flight, a write's latency is a sample of the base latency.
const UNLOADED_COST_MAX: u64 = 8;

/// How long a member counts as shared after two tenants have competed for it.
const SHARED_FOR: Duration = Duration::from_secs(10);

/// See the module's description.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Window {
    /// The latency of a write without load, as an exponential moving average.
    base_latency: Duration,
    /// The tenant that wrote last while the member was busy.
    last: Option<Tenant>,
    /// When `last` changed most recently.
    shared: Option<Instant>,
}

impl Window {
    /// Whether any tenant may start a write.
    pub fn has_room(&self, in_flight: u64) -> bool {
        let more = self.base_latency.as_micros().saturating_mul(COST_PER_MS.into()) / 1000;
        in_flight < u64::try_from(more).unwrap_or(COST_MAX).saturating_add(COST_MIN).min(COST_MAX)
    }

    /// Whether a tenant that has had the member to itself may start a write.
    pub fn has_room_for_one(&self, in_flight: u64, now: Instant) -> bool {
        in_flight < COST_MAX && self.shared.is_none_or(|shared| now - shared > SHARED_FOR)
    }

    /// Records a write that arrives while the window is full.
    pub fn record_tenant(&mut self, tenant: &Tenant, now: Instant) {
        if self.last.as_ref() == Some(tenant) {
            return;
        }
        if self.last.replace(tenant.clone()).is_some() {
            self.shared = Some(now);
        }
    }

    /// A write is a sample of the base latency if this holds when it starts and when it ends.
    pub fn is_unloaded(in_flight: u64) -> bool {
        in_flight <= UNLOADED_COST_MAX
    }

    /// Adds a sample of the base latency.
    pub fn record_latency(&mut self, took: Duration) {
        self.base_latency = (self.base_latency * 7 + took) / 8;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first cost that is too much.
    fn full_at(window: &Window) -> u64 {
        (0..=COST_MAX).find(|cost| !window.has_room(*cost)).expect("it has an end")
    }

    #[test]
    fn more_is_under_way_where_a_write_takes_long_by_itself() {
        let mut window = Window::default();
        assert_eq!(full_at(&window), COST_MIN);
        let mut after = |took: Duration| {
            (0..100).for_each(|_| window.record_latency(took));
            full_at(&window)
        };
        assert_eq!(after(Duration::from_secs(10)), COST_MAX);
        assert_eq!(after(Duration::from_millis(20)), COST_MIN + 20 * COST_PER_MS);
        assert_eq!(after(Duration::from_micros(10)), COST_MIN);
    }

    #[test]
    fn more_is_under_way_of_who_has_a_member_to_themselves() {
        let mut window = Window::default();
        let (ann, server) = (Tenant::User("ann".into()), Tenant::Server);
        let now = Instant::now();
        let is_alone = |window: &Window, at| window.has_room_for_one(COST_MAX - 1, at);
        window.record_tenant(&ann, now);
        window.record_tenant(&ann, now);
        assert!(is_alone(&window, now) && !window.has_room_for_one(COST_MAX, now));
        window.record_tenant(&server, now);
        assert!(!is_alone(&window, now) && !is_alone(&window, now + SHARED_FOR));
        window.record_tenant(&server, now + SHARED_FOR);
        assert!(is_alone(&window, now + 2 * SHARED_FOR));
    }
}
