//! How many writes may be under way before others wait.
//!
//! Whoever comes last is behind all of them: the fewer there are, the sooner it is answered. So there are only as many as keep
//! the member busy, unless
//! - a write takes long *by itself*, because it travels far or disks are slow: a few keep nobody busy then. That many writes
//!   make each other slow is no reason for more;
//! - somebody has the member to themselves: nobody else is kept waiting, and to wait costs time that writes could have.

use std::time::{Duration, Instant};

use super::Tenant;

/// The cost of what may be under way at least: a busy member answers so many in some milliseconds.
pub(super) const COST_MIN: u64 = 128;
/// For each millisecond that a write takes by itself, so much more may be: what a busy member could do meanwhile.
const COST_PER_MS: u64 = 16;
/// It is never more than this.
pub(super) const COST_MAX: u64 = 1024;

/// Where no more than this is under way, itself included, a write takes as long as it does by itself.
const COST_FEW: u64 = 8;

/// Whoever wrote to a busy member within this time may come back.
const SHARED_FOR: Duration = Duration::from_secs(10);

/// See the module's description.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Window {
    /// How long a write takes by itself: a mean in which the last ones count most.
    by_itself: Duration,
    /// Who wrote last while the member was busy.
    last: Option<Tenant>,
    /// When that was somebody else than the time before.
    shared: Option<Instant>,
}

impl Window {
    /// Whether there is room for anybody.
    pub fn has_room(&self, under_way: u64) -> bool {
        let more = self.by_itself.as_micros().saturating_mul(COST_PER_MS.into()) / 1000;
        under_way < u64::try_from(more).unwrap_or(COST_MAX).saturating_add(COST_MIN).min(COST_MAX)
    }

    /// Whether there is room for who writes now, if it is nobody else than lately.
    pub fn has_room_for_one(&self, under_way: u64, now: Instant) -> bool {
        under_way < COST_MAX && self.shared.is_none_or(|shared| now - shared > SHARED_FOR)
    }

    /// Somebody writes while there is no room for anybody.
    pub fn meet(&mut self, tenant: &Tenant, now: Instant) {
        if self.last.as_ref() == Some(tenant) {
            return;
        }
        if self.last.replace(tenant.clone()).is_some() {
            self.shared = Some(now);
        }
    }

    /// Whether a write tells how long one takes by itself, if so much is under way when it begins, and when it ends.
    pub fn tells(under_way: u64) -> bool {
        under_way <= COST_FEW
    }

    /// A write took so long by itself.
    pub fn learn(&mut self, took: Duration) {
        self.by_itself = (self.by_itself * 7 + took) / 8;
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
            (0..100).for_each(|_| window.learn(took));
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
        window.meet(&ann, now);
        window.meet(&ann, now);
        assert!(is_alone(&window, now) && !window.has_room_for_one(COST_MAX, now));
        window.meet(&server, now);
        assert!(!is_alone(&window, now) && !is_alone(&window, now + SHARED_FOR));
        window.meet(&server, now + SHARED_FOR);
        assert!(is_alone(&window, now + 2 * SHARED_FOR));
    }
}
