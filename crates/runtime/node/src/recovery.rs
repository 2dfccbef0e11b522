//! Keeps a long log out of memory at start-up.
//!
//! ```text
//!   log:   first ───────────── checkpoint ───────────── applied mark ────── last
//!                              └── replayed here, a few MiB at a time ──┘
//!                                               └─ tail ─┴─────────────────┘  loaded for the core
//! ```
//!
//! A core holds in memory every record that the machine has not applied. So a machine in memory first replays what its [`AppliedMark`]
//! shows to be committed, and writes a checkpoint, since the core takes an applied entry to be durable. A machine in an engine is never far
//! behind its log. Of the applied records, the core gets only a tail for lagging peers.
//!
//! A damaged log is loaded whole, so that the core sees the damage. So is one of PBFT, which its window bounds.

use budget::memory::ViewOwner;
use bytes::Bytes;
use consensus::{Consensus, Entry, FaultModel};
use consensus_dispatch::dispatch;
use disk::{KeyedLog, RealDisk};
use sim_hooks::{knob, planted, reached};
use state_machine::{Applier, Content, Fatal, StateMachine};
use storage::Recovery;
use types::{Slot, SlotState, Wire};

use crate::applied_mark::AppliedMark;
use crate::checkpoint_file::CheckpointFile;
use crate::member_file::MemberIdentity;
use crate::shares::share_of;
use crate::tap::content;
use crate::views::Views;

knob! {
    /// The entries that a replay reads at a time.
    const BATCH_BYTES: u64 = 2 << 20, simulated: 1 << 10..=16 << 10;
}

/// The size of the applied records that a core gets, at most 16 MiB. As much may stay unapplied without being worth a checkpoint.
fn tail_bytes() -> u64 {
    2 * share_of(budget::memory::fixed_cache_bytes())
}

/// An undamaged log of a protocol that tolerates only crashes.
pub(crate) struct IntactLog<'a> {
    log: &'a KeyedLog<RealDisk>,
    /// Has the length of each record.
    index: &'a Recovery<u32>,
    mark: Option<AppliedMark>,
    entry_of: fn(Bytes) -> Option<Entry>,
}

impl<'a> IntactLog<'a> {
    pub(crate) fn new(
        log: &'a KeyedLog<RealDisk>,
        index: &'a Recovery<u32>,
        identity: &MemberIdentity,
        mark: Option<AppliedMark>,
    ) -> Option<IntactLog<'a>> {
        fn entry_of<P: Consensus>(record: Bytes) -> Option<Entry> {
            P::entry(&P::Record::from_bytes(record).ok()?)
        }
        let protocol = identity.protocol.name().filter(|it| it.capabilities().fault == FaultModel::Crash)?;
        let entry_of = dispatch!(protocol, P => entry_of::<P> as fn(Bytes) -> Option<Entry>);
        let is_intact = !index.tail_damaged
            && index.meta != SlotState::Damaged
            && !index.records.contains(&SlotState::Damaged);
        is_intact.then_some(IntactLog { log, index, mark, entry_of })
    }

    /// The first slot that a core needs, whose machine has applied `applied`.
    pub(crate) fn tail_start(&self, applied: Slot) -> Slot {
        let Some(lengths) = self.lengths(self.index.first.prev(), applied) else { return self.index.first };
        let (mut start, mut bytes) = (applied.next(), 0);
        for len in lengths.rev() {
            if bytes >= tail_bytes() {
                break;
            }
            (start, bytes) = (start.prev(), bytes + len);
        }
        start
    }

    /// Applies the entries that are known to be committed, if they are many, and makes the result durable.
    ///
    /// # Errors
    /// The machine is then ahead of `file`, and must be dropped.
    pub(crate) fn replay<M: StateMachine>(
        &self,
        applier: &mut Applier<M>,
        file: &CheckpointFile,
    ) -> Result<(), Fatal> {
        let bytes_min = tail_bytes().min(file.size_bytes() / 4);
        let is_far = |mark: &AppliedMark| {
            self.lengths(applier.applied().0, mark.slot)
                .is_some_and(|lengths| lengths.sum::<u64>() > bytes_min)
        };
        let Some(mark) = self.mark.filter(is_far) else { return Ok(()) };
        tracing::info!(from = %applier.applied().0, to = %mark.slot, "replaying the log");
        reached!("a restart replays the log in pieces");
        while applier.applied().0 < mark.slot {
            let first = applier.applied().0.next();
            // A state keeps only its last entry's epoch.
            let entries = Vec::from_iter(
                self.contents(first, mark.slot)?.into_iter().map(|content| (mark.epoch, content)),
            );
            planted!(ReplaySkipsEntries => let entries = crate::planted::without_every_fourth(entries));
            applier.apply(first, &entries)?;
        }
        if AppliedMark::of(applier) != mark {
            return Err(failed(format!(
                "slot {} has another entry than the one that was applied",
                mark.slot
            )));
        }
        file.try_save(Views::default().open(ViewOwner::Checkpoint, applier.checkpoint()?.boxed()), None)
    }

    /// The lengths of the records above `after` and up to `last`, if the log has them all.
    fn lengths(&self, after: Slot, last: Slot) -> Option<impl DoubleEndedIterator<Item = u64>> {
        let place = |slot: Slot| usize::try_from(slot.0.checked_sub(self.index.first.prev().0)?).ok();
        Some(
            self.index
                .records
                .get(place(after)?..place(last)?)?
                .iter()
                .map(|record| record.clone().ok().map_or(0, u64::from)),
        )
    }

    /// The next entries from `first` on, up to `last`.
    fn contents(&self, first: Slot, last: Slot) -> Result<Vec<Content>, Fatal> {
        let records = self
            .log
            .read(first, last, share_of(BATCH_BYTES.get()))
            .map_err(|error| failed(error.to_string()))?;
        let entries = records.into_iter().map(|record| (self.entry_of)(record).map(content));
        entries
            .collect::<Option<_>>()
            .ok_or_else(|| failed(format!("a record from slot {first} on has no entry")))
    }
}

fn failed(reason: String) -> Fatal {
    Fatal { operation: "replay its log", reason }
}
