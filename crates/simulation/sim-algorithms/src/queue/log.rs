//! A model of a replicated log, and of a machine that long scripts hold. Consensus is taken for granted.

use std::time::Duration;

use types::{NodeId, Time};
use write_queue::{Effect, LARGE_BYTES};

/// What the links between the members carry.
const BYTES_PER_MS: u64 = 25_000;
const SYNC: Duration = Duration::from_millis(2);

/// What a command does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A small write that is applied in no time.
    Renewal,
    /// A small write that is slow to apply.
    Costly,
    /// A write of half a megabyte.
    Large,
    /// It takes the hold.
    Script,
    /// It ends the hold.
    ScriptEnd,
}

impl Kind {
    pub(super) fn bytes(self) -> u64 {
        if self == Kind::Large { 16 * LARGE_BYTES } else { 100 }
    }

    pub(super) fn apply_time(self) -> Duration {
        if self == Kind::Costly { Duration::from_millis(20) } else { Duration::ZERO }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    pub(super) proposer: NodeId,
    pub(super) kind: Kind,
    pub(super) committed_at: Time,
    pub(super) effect: Effect,
    /// The slot of the entry whose hold is in force after this one.
    pub(super) hold: Option<usize>,
    /// How many holds were taken before it.
    pub(super) holds_before: u64,
}

#[derive(Debug, Default)]
pub(super) struct SharedLog {
    pub(super) entries: Vec<Entry>,
    pub(super) holds_taken: u64,
    link_busy_until: Time,
}

impl SharedLog {
    /// Returns the entry's slot.
    pub(super) fn append(&mut self, now: Time, proposer: NodeId, kind: Kind) -> usize {
        let slot = self.entries.len();
        let (effect, hold) = match (kind, self.hold()) {
            (Kind::ScriptEnd, _) => (Effect::Ran, None),
            (_, Some(hold)) => (Effect::TurnedAway, Some(hold)),
            (Kind::Script, None) => (Effect::TookHold, Some(slot)),
            (_, None) => (Effect::Ran, None),
        };
        self.link_busy_until =
            self.link_busy_until.max(now) + Duration::from_millis(kind.bytes() / BYTES_PER_MS);
        let (committed_at, holds_before) = (self.link_busy_until + SYNC, self.holds_taken);
        self.entries.push(Entry { proposer, kind, committed_at, effect, hold, holds_before });
        self.holds_taken += u64::from(effect == Effect::TookHold);
        slot
    }

    /// The member whose script holds the shard at the end of the log.
    pub(super) fn holder(&self) -> Option<NodeId> {
        self.hold().map(|slot| self.entries[slot].proposer)
    }

    fn hold(&self) -> Option<usize> {
        self.entries.last()?.hold
    }
}
