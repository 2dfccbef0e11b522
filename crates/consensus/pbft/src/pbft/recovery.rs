//! Restart: what the disk still holds, and what a replica may do that lost something.
//!
//! ```text
//!   disk ──▶ whole ──▶ goes on in its view, and says again what it said
//!        ├─▶ records lost ──▶ silent until a stable checkpoint covers every slot that they can have been of
//!        └─▶ view lost ──▶ silent for ever: it learns, and serves its clients
//! ```
//!
//! Why this is enough is argued in `docs/internals/protocols/pbft.md`.

use consensus::Recovered;
use types::{Now, Rng, Slot, SlotState};

use super::Pbft;
use crate::log::{Instance, Log};
use crate::{Config, Integrity, Meta, Record};

/// A disk on which nothing stands yet: the first view has begun by itself.
pub(crate) fn initial_meta(incarnation: u64) -> Meta {
    Meta { active: true, incarnation, ..Meta::default() }
}

impl Pbft {
    /// Builds a replica from its disk.
    pub(crate) fn restored(config: Config, seed: u64, disk: Recovered<Pbft>, now: Now) -> Pbft {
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
                    let accepted = record.accepted.filter(|_| !suffers!(&config, ForgetsAccepted));
                    *instance = Instance::restored(Record { accepted, ..record });
                }
                SlotState::Missing => {}
                SlotState::Damaged => damaged.push(slot),
            }
        }
        // A replica that lost its view has at least been in those that its records are of.
        let latest =
            log.above(Slot::ZERO).filter_map(|(_, instance)| Some(instance.record.accepted?.view)).max();
        meta.view = meta.view.max(latest.unwrap_or(0));
        let is_lost = damaged.last().is_some_and(|slot| *slot > low) || disk.tail_damaged;
        let has_lost = is_lost && !suffers!(&config, DamageIsForgotten);
        if has_lost && meta.integrity != Integrity::Lost {
            // It signed nothing above the window that it knew durably.
            meta.integrity = Integrity::LostUpTo(Slot(low.0.saturating_add(config.window)));
        }
        let mut pbft = Pbft::new(config, seed, meta, log, disk.applied, now);
        if !damaged.is_empty() || disk.tail_damaged || is_fresh {
            // What was lost is written down before anything else is.
            pbft.writes.mark_meta_dirty();
            damaged.into_iter().for_each(|slot| pbft.writes.mark_dirty(slot));
        }
        if disk.tail_damaged {
            pbft.writes.cut_tail();
        }
        pbft.resume(now);
        pbft
    }

    /// Goes on where this replica was.
    fn resume(&mut self, now: Now) {
        let view = self.meta.view;
        let is_of_view = |instance: &Instance| instance.record.accepted.is_some_and(|it| it.view == view);
        let last = self
            .log
            .above(self.low_water_mark())
            .rev()
            .find(|(_, instance)| is_of_view(instance))
            .map(|(slot, _)| slot);
        self.next = last.unwrap_or_default().max(self.low_water_mark()).next();
        self.restore_executed_requests();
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

    /// Which requests were executed, as far back as the log tells.
    fn restore_executed_requests(&mut self) {
        let mut slot = self.applied;
        while let Some(instance) = self.log.get(slot)
            && let Some(digest) = instance.decided().filter(|digest| instance.has_batch(*digest))
        {
            let requests = instance.batch(digest).into_iter().flat_map(|batch| &batch.requests);
            requests.for_each(|request| self.pool.note_executed(slot, request));
            slot = slot.prev();
        }
        self.pool.skip_to(slot, self.config.common.id);
    }
}

/// The meta record; if it is gone, or of another disk than the group knows, this replica may have signed anything.
fn trusted_meta(config: &Config, meta: SlotState<Meta>, is_fresh: bool, seed: u64) -> Meta {
    let is_missing = meta == SlotState::Missing;
    let meta = match meta.ok() {
        Some(meta) => meta,
        None => {
            let integrity = if is_fresh && is_missing { Integrity::Intact } else { Integrity::Lost };
            Meta { integrity, ..initial_meta(Rng::keyed(seed, &[config.common.id.0]).next_u64() | 1) }
        }
    };
    let known = config.common.membership.disk(config.common.id);
    let is_other_disk = known.is_some_and(|incarnation| incarnation != meta.incarnation);
    if is_other_disk { Meta { integrity: Integrity::Lost, ..meta } } else { meta }
}
