//! Restart: rebuilds a replica from its disk, and decides whether it may still vote.
//!
//! ```text
//!   disk ──▶ intact ──▶ continues in its view, and repeats its votes
//!        ├─▶ slot records lost ──▶ abstains until a stable checkpoint covers every slot that it could have voted on
//!        ├─▶ an old copy ──▶ likewise, counted from the slot of its first read
//!        └─▶ meta record lost ──▶ abstains for ever
//! ```
//!
//! A replica that abstains signs no votes, but still executes committed slots and serves its clients. Without its records it could sign
//! something that contradicts an earlier vote. A *stable checkpoint* is a slot that a quorum has executed. It is also the *low water
//! mark*, and a replica votes only up to the *high water mark*, `window` slots above it. That bounds the slots on which lost votes can
//! have been cast. Nothing bounds the views that a replica without its meta record may have left.
//!
//! The disk holds one record for each *slot* (sequence number), and a *meta record* with the view, the stable checkpoint and the
//! *incarnation*, a random number that identifies the disk. Each `planted!` is a hook for a test's injected bug, and can be ignored.

use consensus::Recovered;
use types::{Now, Rng, Slot, SlotState, planted};

use super::Pbft;
use crate::log::{Instance, Log};
use crate::{Config, Integrity, Meta};

/// The meta record of a new disk. View 0 is active from the start, without a NEW-VIEW.
pub(crate) fn initial_meta(incarnation: u64) -> Meta {
    Meta { active: true, incarnation, ..Meta::default() }
}

impl Pbft {
    /// Builds a replica from its disk.
    pub(crate) fn restored(config: Config, seed: u64, disk: Recovered<Pbft>, now: Now) -> Pbft {
        // Once the state machine holds a membership, that overrides the configured one.
        let config = match disk.membership.members.is_empty() {
            true => config,
            false => config.with_membership(disk.membership),
        };
        let applied = disk.applied.0;
        let is_fresh = disk.log.is_empty() && !disk.tail_damaged && applied == Slot::ZERO;
        let mut meta = trusted_meta(&config, disk.meta, is_fresh, seed);
        let low = meta.stable.as_ref().map_or(Slot::ZERO, |stable| stable.slot);
        let mut log = Log::new(disk.first);
        let mut damaged = Vec::new();
        for (slot, state) in (disk.first.0..).map(Slot).zip(disk.log) {
            let Some(instance) = log.at(slot) else { continue };
            match state {
                SlotState::Ok(record) => {
                    planted!(ForgetsAccepted in config =>
                        let record = crate::Record { accepted: None, ..record });
                    *instance = Instance::restored(record);
                }
                SlotState::Missing => {}
                SlotState::Damaged => damaged.push(slot),
            }
        }
        // Even if the meta record is lost, the replica has reached every view in which it accepted a proposal.
        let latest =
            log.above(Slot::ZERO).filter_map(|(_, instance)| Some(instance.record.accepted?.view)).max();
        meta.view = meta.view.max(latest.unwrap_or(0));
        let gives_up_repair =
            config.common.trusts_old_disk && matches!(meta.integrity, Integrity::LostUpTo(_));
        if gives_up_repair {
            meta.integrity = Integrity::Intact;
        }
        // Damage at or below the stable checkpoint is harmless, because the replica never votes there again.
        let is_lost = damaged.last().is_some_and(|slot| *slot > low) || disk.tail_damaged;
        planted!(DamageIsForgotten in config => let is_lost = false);
        if is_lost && meta.integrity != Integrity::Lost {
            // The replica cannot have voted above the high water mark of its durable stable checkpoint.
            meta.integrity = Integrity::LostUpTo(Slot(low.0.saturating_add(config.window)));
        }
        let mut pbft = Pbft::new(config, seed, meta, log, disk.applied, now);
        if !damaged.is_empty() || disk.tail_damaged || is_fresh || gives_up_repair {
            // The loss is recorded in the same write that replaces the damaged records, and ahead of them. Otherwise a second restart
            // would find a clean log and vote again.
            pbft.writes.mark_meta_dirty();
            damaged.into_iter().for_each(|slot| pbft.writes.mark_dirty(slot));
        }
        if disk.tail_damaged {
            pbft.writes.cut_tail();
        }
        pbft.resume(now);
        pbft
    }

    /// Bounds the votes that an old disk has forgotten. A read of this run was ordered at `slot`, so no earlier run can have seen a
    /// stable checkpoint above it.
    pub(crate) fn bound_loss(&mut self, slot: Slot) {
        if std::mem::take(&mut self.has_unbounded_loss)
            && let Integrity::LostUpTo(lost) = &mut self.meta.integrity
        {
            *lost = Slot(slot.0.saturating_add(self.config.window)).max(*lost);
            self.writes.mark_meta_dirty();
        }
    }

    /// Restores the volatile state, and repeats the votes or the VIEW-CHANGE that peers may have missed.
    fn resume(&mut self, now: Now) {
        let view = self.meta.view;
        let is_of_view = |instance: &Instance| instance.record.accepted.is_some_and(|it| it.view == view);
        let last = self
            .log
            .above(self.low_water_mark())
            .rev()
            .find(|(_, instance)| is_of_view(instance))
            .map(|(slot, _)| slot);
        // A primary continues after its last proposal of this view, so that it never proposes twice for one slot.
        self.next = last.unwrap_or_default().max(self.low_water_mark()).next();
        self.restore_executed_requests();
        // Snapshots do not survive a restart. If the state machine is exactly at a slot where one is due, take it again.
        if self.applied > Slot::ZERO && self.applied.0.is_multiple_of(self.config.snapshot_interval) {
            self.snapshots.open_at(self.applied);
        }
        let slots: Vec<Slot> = self.log.above(self.low_water_mark()).map(|(slot, _)| slot).collect();
        slots.into_iter().for_each(|slot| self.advance(slot));
        self.report_executed();
        if !self.meta.active && self.may_sign() {
            self.send_view_change(now);
        }
    }

    /// Tells the pool of pending requests which requests were executed, as far back as the log has their batches.
    fn restore_executed_requests(&mut self) {
        let mut slot = self.applied;
        while let Some(instance) = self.log.get(slot)
            && let Some(digest) = instance.decided().filter(|digest| instance.has_batch(*digest))
        {
            let requests = instance.batch(digest).into_iter().flat_map(|batch| &batch.requests);
            requests.for_each(|request| self.pool.note_executed(slot, request));
            slot = slot.prev();
        }
        // Which requests were executed up to this slot is no longer known.
        self.pool.skip_to(slot, self.config.common.id);
    }
}

/// Returns the meta record to start from.
///
/// The replica is marked as `Lost` if the record is damaged, is missing from a disk that was in use, or belongs to a disk other than the
/// one in the membership. In each case it may have signed messages that it knows nothing about.
fn trusted_meta(config: &Config, meta: SlotState<Meta>, is_fresh: bool, seed: u64) -> Meta {
    let is_missing = meta == SlotState::Missing;
    let meta = match meta.ok() {
        Some(meta) => meta,
        None => {
            let integrity = if is_fresh && is_missing { Integrity::Intact } else { Integrity::Lost };
            // `| 1` keeps the incarnation from being 0, which means "unknown".
            Meta { integrity, ..initial_meta(Rng::keyed(seed, &[config.common.id.0]).next_u64() | 1) }
        }
    };
    let known = config.common.membership.disk(config.common.id);
    let is_other_disk = known.is_some_and(|incarnation| incarnation != meta.incarnation);
    if is_other_disk { Meta { integrity: Integrity::Lost, ..meta } } else { meta }
}
