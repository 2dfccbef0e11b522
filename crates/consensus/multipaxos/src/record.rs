//! An acceptor's durable state: the ballot that it has promised, and the value that it last accepted at each slot (log index).

use consensus::Entry;
use leader_log::{HardState, Record};
use types::{Epoch, Slot};

/// The durable state besides the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Meta {
    /// The acceptor refuses every ballot below this one, for all slots.
    pub promised: Epoch,
    /// Every slot up to this one was known to be chosen at the latest write. More may have been chosen since.
    ///
    /// It is 0 while a checkpoint (a snapshot of the state machine) from the leader is being installed. After a crash at that point, the
    /// log below the checkpoint may hold values that were never chosen. So if recovery finds 0 here, it discards the log up to the last
    /// applied slot.
    pub chosen: Slot,
    /// The durable state that every protocol needs, such as the disk's identity and whether records were lost.
    pub hard_state: HardState,
}

types::wire_fields! { Meta { promised, chosen, hard_state } }

impl Meta {
    /// Whether only `chosen` and the latest timestamp have moved on since `stored`. A restart learns both again.
    pub(crate) fn only_advances(&self, stored: &Meta) -> bool {
        let hard_state = HardState { wall: stored.hard_state.wall, ..self.hard_state };
        (self.promised, hard_state) == (stored.promised, stored.hard_state)
            && Slot::ZERO < stored.chosen
            && stored.chosen <= self.chosen
    }
}

/// The placeholder for a slot at which nothing was accepted: a no-op in ballot 0, which no proposer uses.
///
/// It exists because neither the log on disk nor the list in a `Promise` can have gaps.
pub(crate) fn blank() -> Record {
    Record { epoch: Epoch::default(), entry: Entry::noop() }
}

/// Whether `record` is the placeholder that [`blank`] returns.
pub(crate) fn is_blank(record: &Record) -> bool {
    record.epoch == Epoch::default()
}
