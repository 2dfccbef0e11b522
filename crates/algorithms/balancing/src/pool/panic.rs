//! The panic threshold, after Envoy's: when too few backends pass their checks, the checks are more likely at fault, and are ignored.

use super::Member;

/// Counts the active backends.
#[derive(Debug, Default)]
pub(super) struct HealthyShare {
    active: u64,
    healthy: u64,
}

impl HealthyShare {
    pub(super) fn add(&mut self, member: &Member) {
        self.active += u64::from(member.is_active());
        self.healthy += u64::from(member.is_usable(false));
    }

    pub(super) fn remove(&mut self, member: &Member) {
        self.active -= u64::from(member.is_active());
        self.healthy -= u64::from(member.is_usable(false));
    }

    pub(super) fn is_below(&self, percent: u32) -> bool {
        100 * self.healthy < u64::from(percent) * self.active
    }
}
