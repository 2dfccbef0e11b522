//! What is durable: a promise, and for each slot what was last accepted there.

use consensus::Entry;
use leader_log::{HardState, Record};
use types::{Epoch, Slot};

/// The promise, and what every replica remembers of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Meta {
    /// Nothing is promised or accepted in any ballot below this one. Holds for every slot, also those to come.
    pub promised: Epoch,
    /// Everything up to here was known to be chosen at the latest write. A hint: it may have been more. 0 while a checkpoint
    /// takes the state machine's place: below it, the log may then hold what was never chosen.
    pub chosen: Slot,
    /// What every protocol keeps.
    pub hard_state: HardState,
}

types::wire_fields! { Meta { promised, chosen, hard_state } }

/// "Nothing was accepted here": the log on disk and lists in messages have no gaps. No ballot is as low as this one.
pub(crate) fn blank() -> Record {
    Record { epoch: Epoch::default(), entry: Entry::noop() }
}

/// Whether a record only fills a gap.
pub(crate) fn is_blank(record: &Record) -> bool {
    record.epoch == Epoch::default()
}
