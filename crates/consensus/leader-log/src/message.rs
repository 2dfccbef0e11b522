//! The messages that all protocols share once there is a leader, with their validation and wire format.
//!
//! A *slot* is a log index, and an *epoch* is a term, ballot or view. A *checkpoint* is a durable snapshot of the state machine. An
//! *incarnation* is a random number that identifies a disk. A *read round* is a numbered heartbeat exchange by which the leader confirms
//! that it still leads before it serves reads (ReadIndex). A *process run* lasts from one start of a replica to the next, and has a
//! random id.
//!
//! ```text
//!   leader     ── Append ──▶ follower        ── Appended | Rejected ──▶
//!              ── Commit ──▶                    (no answer)
//!              ── Heartbeat{round} ──▶       ── HeartbeatAck{round} ──▶
//!              ── Chunk ──▶                  ── ChunkAck ──▶, at the end Appended
//!   follower   ── Forward ──▶ leader            (no answer: it sees its commands applied)
//!              ── ReadAsk ──▶                ── ReadAnswer ──▶
//!              ── ReconfigureAsk ──▶         ── Reconfigured | ReconfigureRefused ──▶
//!   leader     ── TimeoutNow ──▶ voter          (no answer: it takes over)
//!   recovering ── Repair ──▶ leader          ── RepairGoal ──▶
//! ```
//!
//! Any message may be lost, duplicated, reordered, stale or invalid. Each protocol defines its own election messages, with tags from
//! [`OWN_TAGS`] on.

use bytes::Bytes;
use consensus::{Change, ChangeRefusal, CheckpointMeta, EntryKind, Membership, TransferId};
use types::{Command, Epoch, Slot, Time, WallTime};

use crate::{Record, Stamp};

/// A message that all protocols share. `epoch` is the sender's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Common {
    /// Replicates the entries after `prev`. Without entries, it only asks whether the logs match at `prev`.
    Append {
        /// The leader's epoch.
        epoch: Epoch,
        /// The leader's disk.
        incarnation: u64,
        /// The slot before the first entry.
        prev: Slot,
        /// The epoch of the leader's entry at `prev`.
        prev_epoch: Epoch,
        /// The leader's [`Leading::start`](crate::Leading::start): all its entries from earlier epochs are at or below this slot.
        start: Slot,
        /// The leader's commit index.
        commit: Slot,
        /// Consecutive entries.
        entries: Vec<Record>,
    },
    /// The follower durably holds the leader's log up to `matched`.
    Appended {
        /// The follower's epoch.
        epoch: Epoch,
        /// The follower's disk and process run.
        by: Stamp,
        /// The last slot that matches.
        matched: Slot,
    },
    /// The follower's log does not hold `(prev, prev_epoch)`.
    Rejected {
        /// The follower's epoch.
        epoch: Epoch,
        /// The follower's disk and process run.
        by: Stamp,
        /// The `prev` that did not match.
        prev: Slot,
        /// The highest slot at which the logs can still match.
        hint: Slot,
        /// The epoch of the follower's entry at `hint`.
        hint_epoch: Epoch,
    },
    /// Announces a new commit index when there is no append to carry it.
    Commit {
        /// The leader's epoch.
        epoch: Epoch,
        /// Its commit index.
        commit: Slot,
    },
    /// Keeps followers from starting an election, and asks them to confirm a read round.
    Heartbeat {
        /// The leader's epoch.
        epoch: Epoch,
        /// The leader's disk.
        incarnation: u64,
        /// Its commit index. A follower adopts it only as far as it has matched the leader's log.
        commit: Slot,
        /// The latest read round, never reused within an epoch; 0 before the first.
        round: u64,
        /// The leader's clock when it sent this.
        sent: Time,
        /// Whether the group is idle and stops its timers (quiescence). No heartbeat follows until there is work again.
        rest: bool,
    },
    /// Answers a heartbeat. It is also the reply that tells a sender from an older epoch about the current one.
    HeartbeatAck {
        /// The follower's epoch.
        epoch: Epoch,
        /// The follower's disk and process run.
        by: Stamp,
        /// The round of the heartbeat.
        round: u64,
        /// How far the follower has matched the leader's log. After a restart, this may be less than it has acknowledged.
        verified: Slot,
        /// The heartbeat's `sent`, from which the leader's lease is counted; 0 if this answers something else.
        sent: Time,
        /// The follower's own clock. The leader compares its rate with that of its own clock before it relies on a lease.
        clock: Time,
        /// The follower's `Config::priority` for leadership.
        priority: u64,
    },
    /// Commands for the leader to propose.
    Forward {
        /// The commands, in order.
        commands: Vec<Command>,
    },
    /// Asks the leader for a read index.
    ReadAsk {
        /// The request's number, which the sender never reuses.
        ask: u64,
    },
    /// Answers a `ReadAsk`. The follower may also use the read index for its earlier requests, because the leader chose it after they
    /// were made.
    ReadAnswer {
        /// The request's number.
        ask: u64,
        /// The read index: the slot that must be applied before the read is served.
        at: Slot,
    },
    /// A piece of a checkpoint, for a follower whose next entries have been compacted away.
    Chunk {
        /// The leader's epoch.
        epoch: Epoch,
        /// The leader's disk.
        incarnation: u64,
        /// As in `Append`. It is repeated here because no append need follow the checkpoint.
        start: Slot,
        /// Which transfer, as the leader numbers them.
        transfer: TransferId,
        /// The checkpoint's slot, epoch and membership.
        meta: CheckpointMeta,
        /// An upper bound on the timestamps of the entries that the checkpoint covers.
        wall: WallTime,
        /// Which chunk, from 0.
        index: u64,
        /// Its bytes.
        chunk: Bytes,
        /// Whether it is the last one.
        last: bool,
    },
    /// The follower has stored the chunks below `next` on its disk.
    ChunkAck {
        /// The follower's epoch.
        epoch: Epoch,
        /// The transfer.
        transfer: TransferId,
        /// The first chunk that is missing.
        next: u64,
        /// The installation failed, so the transfer must start again.
        failed: bool,
    },
    /// Asks the leader to change the membership.
    ReconfigureAsk {
        /// The request's number, which the sender never reuses.
        ask: u64,
        /// What to change, in one step.
        changes: Vec<Change>,
    },
    /// Answers `ReconfigureAsk`: the change is committed.
    Reconfigured {
        /// The request's number.
        ask: u64,
        /// The slot of the final configuration.
        at: Slot,
    },
    /// Answers `ReconfigureAsk`: nothing has changed.
    ReconfigureRefused {
        /// The request's number.
        ask: u64,
        /// Why.
        refusal: ChangeRefusal,
    },
    /// Transfers leadership: the receiver starts an election at once.
    TimeoutNow {
        /// The leader's epoch.
        epoch: Epoch,
    },
    /// The follower has lost durable state, such as log records that it had acknowledged, and asks to be repaired. It does not vote until
    /// then.
    Repair {
        /// The follower's epoch.
        epoch: Epoch,
        /// The follower's disk and process run. The leader discards acknowledgements from any other disk or run.
        by: Stamp,
        /// The `sent` of the heartbeat that it answers. It shows the leader which of two process runs is the later one.
        sent: Time,
        /// The follower has also lost its epoch and vote, so it must not count in any quorum.
        meta_lost: bool,
    },
    /// Answers `Repair`: the follower is repaired once it durably holds the leader's log up to `upto`.
    RepairGoal {
        /// The leader's epoch.
        epoch: Epoch,
        /// The follower's process run ([`Stamp::session`]) that sent the `Repair`.
        session: u64,
        /// The leader's last slot at that moment.
        upto: Slot,
    },
}

/// A message with an epoch or slot from this number on is invalid. The margin keeps arithmetic on them from overflowing.
pub const NUMBER_MAX: u64 = 1 << 62;

impl Common {
    /// The epoch that the message was sent in, or `None` if it is valid in any epoch.
    #[inline]
    pub fn epoch(&self) -> Option<Epoch> {
        use Common::*;
        match self {
            Append { epoch, .. } | Appended { epoch, .. } => Some(*epoch),
            Rejected { epoch, .. } | Commit { epoch, .. } | Heartbeat { epoch, .. } => Some(*epoch),
            HeartbeatAck { epoch, .. } | Chunk { epoch, .. } | ChunkAck { epoch, .. } => Some(*epoch),
            Repair { epoch, .. } | RepairGoal { epoch, .. } | TimeoutNow { epoch } => Some(*epoch),
            Forward { .. } | ReadAsk { .. } | ReadAnswer { .. } => None,
            ReconfigureAsk { .. } | Reconfigured { .. } | ReconfigureRefused { .. } => None,
        }
    }

    /// Whether only the leader of its epoch sends this message.
    #[inline]
    pub(crate) fn is_from_leader(&self) -> bool {
        use Common::*;
        matches!(
            self,
            Append { .. }
                | Commit { .. }
                | Heartbeat { .. }
                | Chunk { .. }
                | RepairGoal { .. }
                | TimeoutNow { .. }
        )
    }

    /// The leader's [`Leading::start`](crate::Leading::start), if the message carries it.
    #[inline]
    pub(crate) fn start(&self) -> Option<Slot> {
        match self {
            Common::Append { start, .. } | Common::Chunk { start, .. } => Some(*start),
            _ => None,
        }
    }

    /// The incarnation of the leader's disk, if the message carries it.
    #[inline]
    pub(crate) fn leader_disk(&self) -> Option<u64> {
        use Common::*;
        match self {
            Append { incarnation, .. } | Heartbeat { incarnation, .. } | Chunk { incarnation, .. } => {
                Some(*incarnation)
            }
            _ => None,
        }
    }

    /// Whether a correct replica could have sent this. Numbers must be in range, and the entries' epochs must not decrease. Entries above
    /// `start` must belong to the leader's own epoch.
    pub(crate) fn is_sensible(&self) -> bool {
        let slot_max = match self {
            Common::Append { prev, start, commit, .. } => prev.0.max(start.0).max(commit.0),
            Common::Appended { matched, .. } => matched.0,
            Common::Rejected { prev, hint, hint_epoch, .. } => prev.0.max(hint.0).max(hint_epoch.number),
            Common::Commit { commit, .. } | Common::Heartbeat { commit, .. } => commit.0,
            Common::HeartbeatAck { verified, .. } => verified.0,
            Common::ReadAnswer { at, .. } | Common::Reconfigured { at, .. } => at.0,
            Common::Chunk { start, meta, index, .. } => {
                start.0.max(meta.at.0).max(meta.epoch.number).max(*index)
            }
            Common::ChunkAck { next, .. } => *next,
            Common::RepairGoal { upto, .. } => upto.0,
            _ => 0,
        };
        let is_in_range = slot_max < NUMBER_MAX && self.epoch().unwrap_or_default().number < NUMBER_MAX;
        let is_consistent = match self {
            Common::Append { epoch, prev, prev_epoch, start, entries, .. } => {
                // The epoch of the first slot above `start` that this message describes, if any. Epochs never decrease, so checking that
                // one slot suffices.
                let first_own = match entries.get(start.above(*prev) as usize) {
                    _ if prev > start => Some(*prev_epoch),
                    record => record.map(|record| record.epoch),
                };
                is_sensible_log(*prev_epoch, entries, *epoch) && first_own.is_none_or(|own| own == *epoch)
            }
            // No checkpoint is newer than the leader that sends it.
            Common::Chunk { epoch, meta, .. } => meta.epoch <= *epoch && has_voters(&meta.membership),
            _ => true,
        };
        is_in_range && is_consistent
    }
}

/// Whether a correct replica in `epoch` could hold `entries` after an entry of `prev_epoch`. Their epochs must not decrease or exceed
/// `epoch` (`LogEpochsOrdered`), and every configuration among them must have a voter.
pub fn is_sensible_log(prev_epoch: Epoch, entries: &[Record], epoch: Epoch) -> bool {
    let epochs = std::iter::once(prev_epoch).chain(entries.iter().map(|record| record.epoch));
    let mut configurations = entries.iter().filter(|record| record.entry.kind == EntryKind::Membership);
    epochs.chain(std::iter::once(epoch)).is_sorted()
        && configurations
            .all(|record| record.entry.membership().is_some_and(|membership| has_voters(&membership)))
}

fn has_voters(membership: &Membership) -> bool {
    membership.voters().next().is_some()
}

/// The first tag for a protocol's own messages.
pub const OWN_TAGS: u8 = 64;

/// Converts between a protocol's messages and the shared ones, which its variant `Common` wraps.
#[macro_export]
macro_rules! wraps_common {
    ($type:ident) => {
        impl From<$crate::Common> for $type {
            fn from(common: $crate::Common) -> $type {
                $type::Common(common)
            }
        }

        impl TryFrom<$type> for $crate::Common {
            /// The message itself, one of the protocol's own.
            type Error = $type;

            fn try_from(message: $type) -> Result<$crate::Common, $type> {
                match message {
                    $type::Common(common) => Ok(common),
                    own => Err(own),
                }
            }
        }
    };
}

types::wire_enum!(Common as "message" {
    1 => Append { epoch, incarnation, prev, prev_epoch, start, commit, entries },
    2 => Appended { epoch, by, matched },
    3 => Rejected { epoch, by, prev, hint, hint_epoch },
    4 => Commit { epoch, commit },
    5 => Heartbeat { epoch, incarnation, commit, round, sent, rest },
    6 => HeartbeatAck { epoch, by, round, verified, sent, clock, priority },
    7 => Forward { commands },
    8 => ReadAsk { ask },
    9 => ReadAnswer { ask, at },
    10 => Chunk { epoch, incarnation, start, transfer, meta, wall, index, chunk, last },
    11 => ChunkAck { epoch, transfer, next, failed },
    12 => Repair { epoch, by, sent, meta_lost },
    13 => RepairGoal { epoch, session, upto },
    14 => ReconfigureAsk { ask, changes },
    15 => Reconfigured { ask, at },
    16 => ReconfigureRefused { ask, refusal },
    17 => TimeoutNow { epoch },
});

#[cfg(test)]
mod tests;
