//! The leader's lease clock: which leases have run out and must be revoked through the log.
//!
//! ```text
//!   promote ──▶ every lease has its full time again ──▶ renew moves it on
//!                        │ runs out
//!                        └──▶ expired: the caller proposes a revoke; it is reported again if that got lost
//! ```
//!
//! Only the leader's lessor tracks leases; a follower's is empty. Every operation is O(log n) in the number of leases. Invariants:
//!
//! - `NoEarlyExpiry`: a lease is reported as expired only after its whole TTL has passed on this leader's monotonic clock, counted
//!   from its grant, its last renewal or the leader's promotion. After a promotion, a checkpoint's time takes the place of the TTL.
//!   The exception is a lease that keeps its end: it also expires once the cluster's clock has passed that end.
//! - `ClearBeforeRenewal`: a renewal is not confirmed while the log may hold a checkpoint of the lease, which would undo it.
//! - `NoRenewalAfterExpiry`: an expired lease is never renewed, because its revocation may already be in flight.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::{Now, Time};

use crate::{KeptEnd, LeaseId};

/// See the module's description.
#[derive(Clone, Debug, Default)]
pub struct Lessor {
    leading: bool,
    leases: BTreeMap<LeaseId, Lease>,
    /// When to report each lease, soonest first.
    due: BTreeSet<(Time, LeaseId)>,
    /// When each lease that has long to live is due for a checkpoint, soonest first.
    checkpoints: BTreeSet<(Time, LeaseId)>,
    /// When each lease that keeps its end is due to have it written, soonest first.
    ends: BTreeSet<(Time, LeaseId)>,
}

#[derive(Clone, Copy, Debug)]
struct Lease {
    ttl_seconds: i64,
    expires_at: Time,
    /// Its place in `due`: `expires_at`, or later once it has been reported.
    due_at: Time,
    /// Its place in `checkpoints`.
    checkpoint_at: Option<Time>,
    /// Whether a checkpoint is in the log or on its way there.
    has_checkpoint: bool,
    /// See [`KeptEnd::after_seconds`].
    keep_end_after: Option<Duration>,
    /// Its place in `ends`.
    write_end_at: Option<Time>,
}

/// Added to a stored end, because the clocks of two leaders may differ by this much.
const CLOCK_MARGIN_MS: i64 = 1000;

/// How often a lease that is not renewed gets a checkpoint, as in etcd. One with less time left gets none.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(300);

/// Lets a renewal be confirmed before the next checkpoint of its lease.
const END_DELAY_MIN: Duration = Duration::from_secs(1);

/// A reported lease is reported again if it was not revoked within this time: the proposal got lost.
const REPORT_AGAIN_AFTER: Duration = Duration::from_secs(3);

impl Lessor {
    /// A follower's lessor.
    pub fn new() -> Lessor {
        Lessor::default()
    }

    /// This node leads now: every lease gets its full time to live from `now`, since renewals that other
    /// leaders took are not known here. `leases` are the ids and granted seconds in the applied state.
    pub fn promote(&mut self, now: Time, leases: impl IntoIterator<Item = (LeaseId, i64)>) {
        self.demote();
        self.leading = true;
        for (id, ttl_seconds) in leases {
            self.granted(now, id, ttl_seconds);
        }
    }

    /// This node leads no longer, and forgets everything.
    pub fn demote(&mut self) {
        *self = Lessor::new();
    }

    /// Whether this node leads.
    pub fn is_leading(&self) -> bool {
        self.leading
    }

    /// A grant was applied. Does nothing on a follower.
    pub fn granted(&mut self, now: Time, id: LeaseId, ttl_seconds: i64) {
        if !self.leading {
            return;
        }
        self.start(now, id, (ttl_seconds, ttl_seconds), false);
    }

    /// After the promotion: the applied state has a checkpoint of this lease, with so many seconds left.
    pub fn resume(&mut self, now: Time, id: LeaseId, remaining_seconds: i64) {
        if let Some(ttl_seconds) = self.granted_seconds(id) {
            self.start(now, id, (ttl_seconds, remaining_seconds.min(ttl_seconds)), true);
        }
    }

    /// A checkpoint was applied, or cleared. Clearing renews the lease: an earlier leader may have confirmed a renewal after it.
    pub fn checkpointed(&mut self, now: Time, id: LeaseId, is_cleared: bool) {
        if let Some(lease) = self.leases.get_mut(&id) {
            lease.has_checkpoint = !is_cleared;
        }
        if is_cleared {
            self.renew(id, now);
        }
    }

    fn start(
        &mut self,
        now: Time,
        id: LeaseId,
        (ttl_seconds, remaining_seconds): (i64, i64),
        has_checkpoint: bool,
    ) {
        let keep_end_after = self.leases.get(&id).and_then(|lease| lease.keep_end_after);
        let write_end_at = keep_end_after.map(|after| now + after.max(END_DELAY_MIN));
        let expires_at = now + seconds(remaining_seconds);
        let checkpoint_at = next_checkpoint(now, expires_at);
        let due_at = expires_at;
        self.replace(
            id,
            Lease {
                ttl_seconds,
                expires_at,
                due_at,
                checkpoint_at,
                has_checkpoint,
                keep_end_after,
                write_end_at,
            },
        );
    }

    fn replace(&mut self, id: LeaseId, lease: Lease) {
        self.revoked(id);
        self.leases.insert(id, lease);
        self.due.insert((lease.due_at, id));
        self.checkpoints.extend(lease.checkpoint_at.map(|at| (at, id)));
        self.ends.extend(lease.write_end_at.map(|at| (at, id)));
    }

    /// The applied state says that this lease keeps its end. That never makes it last longer.
    pub fn keep_end(&mut self, now: Now, id: LeaseId, end: KeptEnd) {
        let Some(mut lease) = self.leases.get(&id).copied() else { return };
        let after = seconds(end.after_seconds.into());
        lease.keep_end_after = Some(after);
        lease.write_end_at = end.at.is_none().then(|| now.mono + after.max(END_DELAY_MIN));
        if let Some(at) = end.at {
            let left_ms = at.0.saturating_sub(now.wall.0).saturating_add(CLOCK_MARGIN_MS);
            let expires_at = now.mono + Duration::from_millis(left_ms.max(0).cast_unsigned());
            lease.has_checkpoint = true;
            if expires_at < lease.expires_at {
                (lease.expires_at, lease.due_at) = (expires_at, expires_at);
            }
        }
        self.replace(id, lease);
    }

    /// As [`take_checkpoints`](Lessor::take_checkpoints), for the leases whose ends are due to be written.
    pub fn take_ends(&mut self, now: Time, max: usize) -> Vec<(LeaseId, i64)> {
        let due: Vec<LeaseId> =
            self.ends.iter().take_while(|(at, _)| *at <= now).take(max).map(|(_, id)| *id).collect();
        let take = |id| {
            let lease = Lease {
                has_checkpoint: true,
                write_end_at: Some(now + REPORT_AGAIN_AFTER),
                ..self.leases[&id]
            };
            self.replace(id, lease);
            (id, lease.expires_at.since(now).as_secs().cast_signed() + 1)
        };
        due.into_iter().map(take).collect()
    }

    /// When [`take_ends`](Lessor::take_ends) should be asked next.
    pub fn end_deadline(&self) -> Option<Time> {
        self.ends.first().map(|(at, _)| *at)
    }

    /// Has an expired lease reported again at once.
    pub fn report_again(&mut self, id: LeaseId) {
        if let Some(&lease) = self.leases.get(&id) {
            self.replace(id, Lease { due_at: lease.expires_at, ..lease });
        }
    }

    /// A revoke was applied.
    pub fn revoked(&mut self, id: LeaseId) {
        if let Some(lease) = self.leases.remove(&id) {
            self.due.remove(&(lease.due_at, id));
            if let Some(at) = lease.checkpoint_at {
                self.checkpoints.remove(&(at, id));
            }
            if let Some(at) = lease.write_end_at {
                self.ends.remove(&(at, id));
            }
        }
    }

    /// Gives a lease its full time again and returns that in seconds; `None` if it is unknown or has run out
    /// (`NoRenewalAfterExpiry`), for which etcd's API answers a TTL of 0.
    pub fn renew(&mut self, id: LeaseId, now: Time) -> Option<i64> {
        let lease = self.leases.get(&id).copied().filter(|lease| now < lease.expires_at)?;
        self.start(now, id, (lease.ttl_seconds, lease.ttl_seconds), lease.has_checkpoint);
        Some(lease.ttl_seconds)
    }

    /// Whether a renewal must clear a checkpoint before it is confirmed (`ClearBeforeRenewal`).
    pub fn has_checkpoint(&self, id: LeaseId) -> bool {
        self.leases.get(&id).is_some_and(|lease| lease.has_checkpoint)
    }

    /// Up to `max` leases that are due for a checkpoint, with their remaining seconds, rounded up. The caller must propose them.
    pub fn take_checkpoints(&mut self, now: Time, max: usize) -> Vec<(LeaseId, i64)> {
        let mut taken = Vec::new();
        while taken.len() < max
            && let Some(&(at, id)) = self.checkpoints.first().filter(|(at, _)| *at <= now)
        {
            self.checkpoints.remove(&(at, id));
            let Some(lease) = self.leases.get_mut(&id) else { continue };
            lease.checkpoint_at = next_checkpoint(now, lease.expires_at);
            self.checkpoints.extend(lease.checkpoint_at.map(|at| (at, id)));
            let remaining = lease.expires_at.since(now);
            if remaining >= CHECKPOINT_INTERVAL {
                lease.has_checkpoint = true;
                taken.push((id, remaining.as_secs().cast_signed() + 1));
            }
        }
        taken
    }

    /// When [`take_checkpoints`](Lessor::take_checkpoints) should be asked next.
    pub fn checkpoint_deadline(&self) -> Option<Time> {
        self.checkpoints.first().map(|(at, _)| *at)
    }

    /// How long a lease still has; zero if it has run out, `None` if it is unknown.
    pub fn remaining(&self, id: LeaseId, now: Time) -> Option<Duration> {
        self.leases.get(&id).map(|lease| lease.expires_at.since(now))
    }

    /// The time to live that a lease was granted, in seconds; `None` if it is unknown.
    pub fn granted_seconds(&self, id: LeaseId) -> Option<i64> {
        self.leases.get(&id).map(|lease| lease.ttl_seconds)
    }

    /// Up to `max` leases that have run out and were not reported lately, the longest overdue first.
    pub fn expired(&mut self, now: Time, max: usize) -> Vec<LeaseId> {
        let over: Vec<(Time, LeaseId)> =
            self.due.iter().take_while(|(due_at, _)| *due_at <= now).take(max).copied().collect();
        for (due_at, id) in &over {
            self.due.remove(&(*due_at, *id));
            let again_at = now + REPORT_AGAIN_AFTER;
            self.due.insert((again_at, *id));
            if let Some(lease) = self.leases.get_mut(id) {
                lease.due_at = again_at;
            }
        }
        over.into_iter().map(|(_, id)| id).collect()
    }

    /// When [`expired`](Lessor::expired) should be asked next; `None` while there is nothing to wait for.
    pub fn deadline(&self) -> Option<Time> {
        self.due.first().map(|(due_at, _)| *due_at)
    }
}

/// A checkpoint always leaves a whole interval, so a new leader has applied a later renewal long before the lease can run out.
fn next_checkpoint(now: Time, expires_at: Time) -> Option<Time> {
    (expires_at.since(now) > 2 * CHECKPOINT_INTERVAL).then(|| now + CHECKPOINT_INTERVAL)
}

fn seconds(ttl_seconds: i64) -> Duration {
    Duration::from_secs(u64::try_from(ttl_seconds).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Time {
        Time(seconds * 1_000_000_000)
    }

    fn leading(leases: &[(LeaseId, i64)]) -> Lessor {
        let mut lessor = Lessor::new();
        lessor.promote(at(0), leases.iter().copied());
        lessor
    }

    /// As in etcd, a leader change pushes expiry out to the full TTL.
    #[test]
    fn after_promotion_every_lease_has_its_full_ttl() {
        let mut lessor = leading(&[(1, 10), (2, 5)]);
        lessor.demote();
        assert_eq!((lessor.deadline(), lessor.remaining(1, at(3))), (None, None));
        lessor.promote(at(4), [(1, 10), (2, 5)]);
        assert_eq!(lessor.remaining(1, at(4)), Some(Duration::from_secs(10)));
        assert_eq!(lessor.deadline(), Some(at(9)));
        assert_eq!(lessor.expired(Time(at(9).0 - 1), 10), []);
        assert_eq!(lessor.expired(at(9), 10), [2]);
    }

    #[test]
    fn renewal_moves_a_lease_on_until_it_has_run_out() {
        let mut lessor = leading(&[(7, 10)]);
        assert_eq!(lessor.renew(7, at(9)), Some(10));
        assert_eq!(lessor.deadline(), Some(at(19)));
        assert_eq!(lessor.renew(7, at(19)), None, "an expired lease is not renewed");
        assert_eq!(lessor.remaining(7, at(19)), Some(Duration::ZERO));
        assert_eq!(lessor.renew(8, at(1)), None);
    }

    #[test]
    fn a_reported_lease_is_reported_again_only_if_its_revoke_got_lost() {
        let mut lessor = leading(&[(1, 1), (2, 1), (3, 1)]);
        assert_eq!(lessor.expired(at(2), 2), [1, 2]);
        assert_eq!(lessor.expired(at(2), 2), [3]);
        assert_eq!(lessor.expired(at(2), 2), []);
        lessor.revoked(1);
        assert_eq!(lessor.deadline(), Some(at(2) + REPORT_AGAIN_AFTER));
        assert_eq!(lessor.expired(at(5), 9), [2, 3]);
        lessor.revoked(2);
        lessor.revoked(3);
        assert_eq!(lessor.deadline(), None);
    }

    #[test]
    fn only_a_long_lease_that_is_not_renewed_gets_checkpoints() {
        let mut lessor = leading(&[(1, 3600), (2, 3600), (3, 400)]);
        assert_eq!((lessor.checkpoint_deadline(), lessor.renew(2, at(200))), (Some(at(300)), Some(3600)));
        assert_eq!(lessor.take_checkpoints(at(300), 9), [(1, 3301)]);
        assert_eq!([1, 2, 3].map(|id| lessor.has_checkpoint(id)), [true, false, false]);
        lessor.revoked(2);
        assert_eq!(lessor.checkpoint_deadline(), Some(at(600)));
    }

    #[test]
    fn a_new_leader_resumes_from_a_checkpoint_until_a_renewal_clears_it() {
        let mut lessor = leading(&[(1, 3600)]);
        lessor.resume(at(0), 1, 700);
        assert_eq!((lessor.deadline(), lessor.has_checkpoint(1)), (Some(at(700)), true));
        lessor.checkpointed(at(5), 1, true);
        assert_eq!((lessor.deadline(), lessor.has_checkpoint(1)), (Some(at(3605)), false));
    }

    #[test]
    fn a_follower_knows_nothing() {
        let mut lessor = Lessor::new();
        lessor.granted(at(0), 1, 5);
        assert!(!lessor.is_leading());
        assert_eq!((lessor.deadline(), lessor.renew(1, at(1))), (None, None));
    }

    /// The largest TTL there is, and a nonsensical one, neither overflow nor panic.
    #[test]
    fn extreme_ttls_are_harmless() {
        let mut lessor = leading(&[(1, i64::MAX), (2, -5)]);
        assert_eq!(lessor.expired(at(0), 9), [2]);
        assert_eq!(lessor.remaining(1, at(0)), Some(Time(u64::MAX).since(at(0))));
    }
}
