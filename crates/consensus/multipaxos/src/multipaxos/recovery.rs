//! Restart: the slots that were known to be chosen become the log again, and the values above them become the *window*, the buffer for
//! accepted values that are not in the log. On disk, a *blank* record marks a slot at which nothing was accepted.
//!
//! ```text
//!   disk   ... 4@2 │ 5@2 6@3 │ 7@3  blank  9@4  damaged  11@3        7@3: slot 7, accepted in ballot 3
//!          applied │ chosen  │ the window gets 7, 9 and 11; a value at 10 may have been lost
//! ```
//!
//! Every write records, in the *meta record* beside the log, how many slots were chosen at that time
//! ([`Meta::chosen`](crate::Meta::chosen)). A restarted replica can apply those at once, and needs only the later slots from other
//! acceptors if it runs phase 1.
//!
//! An acceptor that may have lost a value makes no promise until a leader has repaired its log (`DamagedReplicaAbstains`). That is
//! enough, because a lost value that matters was either proposed by that leader or found by it in phase 1.
//!
//! A *slot* is a log index, and the code calls a ballot an `epoch`. A *checkpoint* is a snapshot of the state machine. The *shared layer*
//! is [`Replica`], the replication code that all leader-based protocols use. `planted!` injects a known bug, only in tests.

use std::collections::BTreeMap;

use consensus::{Config, Recovered, WriteSeq};
use leader_log::{Integrity, Record, Replica, Salvage};
use types::{Now, Slot, SlotState, planted};

use super::accept::AcceptedValue;
use super::choose::OutOfOrderAcks;
use super::{Campaign, MultiPaxos};
use crate::record::{blank, is_blank};

/// What the disk holds above the state machine's applied slot.
#[derive(Default)]
struct Unapplied {
    /// The readable values.
    window: BTreeMap<Slot, AcceptedValue>,
    /// The slots whose records are unreadable.
    damaged: Vec<Slot>,
}

impl MultiPaxos {
    /// Builds a replica from the contents of its disk.
    pub(super) fn from_disk(
        config: Config,
        seed: u64,
        mut disk: Recovered<MultiPaxos>,
        now: Now,
    ) -> MultiPaxos {
        let (applied, _) = disk.applied;
        let end = disk.first.prev().plus(disk.log.len() as u64);
        // If we crashed between installing a checkpoint and resetting the log, the applied slots of the log may hold blanks and values
        // that were never chosen. A promise would report them as chosen, so discard them. `Meta::chosen` is 0 during an installation, so
        // any other value rules this case out.
        let is_prefix_chosen = matches!(&disk.meta, SlotState::Ok(meta) if meta.chosen > Slot::ZERO);
        if !is_prefix_chosen {
            let applied_count = applied.above(disk.first.prev()) as usize;
            disk.log.iter_mut().take(applied_count).for_each(|state| *state = SlotState::Missing);
        }
        // `disk.applied` is the last applied slot and its ballot, but the state machine stores no ballots. Take that ballot from the log,
        // or the shared replication layer would see a mismatch between the state machine and the log, and discard the log.
        let at = applied.above(disk.first) as usize;
        if let Some(SlotState::Ok(record)) = disk.log.get(at).filter(|_| applied >= disk.first) {
            disk.applied.1 = record.epoch;
        }
        // `salvage` describes the usable records up to the applied slot. `above` holds the records after it.
        let (mut salvage, above) = Salvage::of_applied(&mut disk);
        let Unapplied { window, damaged } = Unapplied::sort(applied, above);
        // `tail_damaged` means that records after `end` may have been lost. This is the slot from which to truncate the disk in that
        // case.
        let damaged_tail = (disk.tail_damaged && end >= applied).then_some(end.next());
        // Clear `salvage.lost`: the shared layer would truncate the log, and with it the readable values after the damage.
        let is_lost = std::mem::take(&mut salvage.lost) || disk.tail_damaged || !damaged.is_empty();
        // The shared layer distrusts a meta record whose ballot is lower than `salvage.seen`, the highest ballot of any usable record.
        let latest = window.values().map(|accepted| accepted.record.epoch).max();
        salvage.seen = salvage.seen.max(salvage.log.last_epoch()).max(latest.unwrap_or_default());
        let (replica, meta) = Replica::rebuilt(config, seed, disk, salvage, now);
        let (campaign, out_of_order_acks) = (Campaign::None, OutOfOrderAcks::new());
        let mut paxos = MultiPaxos { replica, window, campaign, out_of_order_acks };
        paxos.restore_clock_and_configurations();
        paxos.restore_chosen(meta.map_or(applied, |meta| meta.chosen));
        if is_lost {
            paxos.record_loss(damaged, damaged_tail);
        }
        paxos
    }

    /// Gives the shared layer the latest timestamp and the configurations in the window. That layer was rebuilt from the applied slots
    /// only.
    fn restore_clock_and_configurations(&mut self) {
        for (slot, AcceptedValue { record, .. }) in &self.window {
            self.replica.wall = self.replica.wall.max(record.wall().unwrap_or_default());
            if let Some(membership) = record.entry.membership() {
                self.replica.configurations.append(*slot, membership);
            }
        }
    }

    /// Moves the values up to `chosen` from the window to the log, and commits them.
    ///
    /// It stops at a gap, and where a ballot is lower than the one before it. Ballots never decrease along the chosen part of a log
    /// (`LogEpochsOrdered`), so `chosen` cannot be right about such a value, and it stays in the window.
    fn restore_chosen(&mut self, chosen: Slot) {
        while let Some(first) = self.window.first_entry()
            && *first.key() == self.replica.log.last().next()
            && *first.key() <= chosen
            && first.get().record.epoch >= self.replica.log.last_epoch()
        {
            let (slot, AcceptedValue { record, written }) = first.remove_entry();
            self.replica.log.append(record);
            self.replica.writes.reach(slot, written);
        }
        let end = self.log.last();
        self.commit_to(end);
        self.following.verified = end;
    }

    /// Marks the replica as damaged, blanks the `damaged` slots, and truncates from `damaged_tail` on. All three changes go into one atomic
    /// write: otherwise a crash could leave a log that has lost values but looks intact.
    fn record_loss(&mut self, damaged: Vec<Slot>, damaged_tail: Option<Slot>) {
        planted!(DamageIsBlank in self.config => return);
        self.integrity = self.integrity.max(Integrity::LogLost);
        self.save_meta();
        for slot in damaged {
            self.writes.put_ahead(slot, blank());
        }
        if let Some(first) = damaged_tail {
            self.writes.truncate_from(first);
        }
    }
}

impl Unapplied {
    /// Sorts the records that follow the slot `applied` into values and damaged slots, and skips the blanks.
    fn sort(applied: Slot, records: Vec<SlotState<Record>>) -> Unapplied {
        let mut unapplied = Unapplied::default();
        for (slot, state) in (applied.next().0..).map(Slot).zip(records) {
            match state {
                SlotState::Ok(record) if is_blank(&record) => {}
                SlotState::Ok(record) => {
                    unapplied.window.insert(slot, AcceptedValue { record, written: WriteSeq::NONE });
                }
                SlotState::Missing | SlotState::Damaged => unapplied.damaged.push(slot),
            }
        }
        unapplied
    }
}
