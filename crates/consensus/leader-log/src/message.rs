//! What replicas of every protocol say to each other, once there is a leader.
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
//! Any of them may be lost, doubled, reordered, old or senseless. How a leader is found is each protocol's own; its
//! messages have tags from [`OWN_TAGS`] on.

use bytes::Bytes;
use consensus::{Change, ChangeRefusal, CheckpointMeta, EntryKind, Membership, TransferId};
use types::{Command, Epoch, Slot, Time, WallTime};

use crate::{Record, Stamp};

/// A message that every protocol knows. `epoch` is the sender's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Common {
    /// Entries after `prev`, or none: then it only asks whether `prev` matches.
    Append {
        /// The leader's epoch.
        epoch: Epoch,
        /// The leader's disk.
        incarnation: u64,
        /// The slot before the first entry,
        prev: Slot,
        /// and its epoch.
        prev_epoch: Epoch,
        /// Whoever holds the leader's log up to here has taken over all that it inherited.
        start: Slot,
        /// The leader's commit index.
        commit: Slot,
        /// Consecutive entries.
        entries: Vec<Record>,
    },
    /// The follower holds, durably, the leader's log up to `matched`.
    Appended {
        /// The follower's epoch.
        epoch: Epoch,
        /// Which of its memories acknowledges.
        by: Stamp,
        /// The last slot that matches.
        matched: Slot,
    },
    /// The follower's log does not hold `(prev, prev_epoch)`.
    Rejected {
        /// The follower's epoch.
        epoch: Epoch,
        /// As in `Appended`.
        by: Stamp,
        /// The `prev` that did not match.
        prev: Slot,
        /// The leader's log can match at most up to here,
        hint: Slot,
        /// where the follower's log has this epoch.
        hint_epoch: Epoch,
    },
    /// The leader's commit index moved and there was no entry to carry it.
    Commit {
        /// The leader's epoch.
        epoch: Epoch,
        /// Its commit index.
        commit: Slot,
    },
    /// "I lead." Also asks for confirmation of a read round.
    Heartbeat {
        /// The leader's epoch.
        epoch: Epoch,
        /// The leader's disk.
        incarnation: u64,
        /// Its commit index; a follower takes it only as far as its log is known to match.
        commit: Slot,
        /// The latest read round, never reused within an epoch; 0 before the first.
        round: u64,
        /// The leader's clock when it left.
        sent: Time,
        /// No other follows until something happens; do not wait for it.
        rest: bool,
    },
    /// "You lead." Also tells a leader of an older epoch that it does not.
    HeartbeatAck {
        /// The follower's epoch.
        epoch: Epoch,
        /// As in `Appended`.
        by: Stamp,
        /// The round of the heartbeat.
        round: u64,
        /// The follower's log is known to it to match the leader's up to here; less than it acknowledged
        /// if it has restarted since.
        verified: Slot,
        /// The heartbeat's `sent`; 0 if this answers something else.
        sent: Time,
        /// The follower's own clock.
        clock: Time,
        /// How much it should lead: `Config::priority`.
        priority: u64,
    },
    /// Commands for the leader to propose.
    Forward {
        /// In this order.
        commands: Vec<Command>,
    },
    /// Asks the leader for a read point.
    ReadAsk {
        /// Names the question; never reused by the one who asks.
        ask: u64,
    },
    /// Answers `ReadAsk`, and every older question of the same asker.
    ReadAnswer {
        /// The question.
        ask: u64,
        /// The slot to wait for.
        at: Slot,
    },
    /// A piece of a checkpoint, for a follower whose next entries have been compacted away.
    Chunk {
        /// The leader's epoch.
        epoch: Epoch,
        /// The leader's disk.
        incarnation: u64,
        /// As in `Append`: whoever takes a checkpoint may get no entry that would say it.
        start: Slot,
        /// Which transfer, as the leader numbers them.
        transfer: TransferId,
        /// Where the checkpoint stands.
        meta: CheckpointMeta,
        /// No entry at or below the checkpoint has a later time than this.
        wall: WallTime,
        /// Which chunk, from 0.
        index: u64,
        /// Its bytes.
        chunk: Bytes,
        /// Whether it is the last one.
        last: bool,
    },
    /// The follower has staged the chunks below `next`.
    ChunkAck {
        /// The follower's epoch.
        epoch: Epoch,
        /// The transfer.
        transfer: TransferId,
        /// The first chunk that is missing.
        next: u64,
        /// What was staged turned out not to be a whole checkpoint: begin again.
        failed: bool,
    },
    /// Asks the leader to change the membership.
    ReconfigureAsk {
        /// Names the question; never reused by the one who asks.
        ask: u64,
        /// What to change, in one step.
        changes: Vec<Change>,
    },
    /// Answers `ReconfigureAsk`: the change is committed.
    Reconfigured {
        /// The question.
        ask: u64,
        /// The slot of the final configuration.
        at: Slot,
    },
    /// Answers `ReconfigureAsk`: nothing has changed.
    ReconfigureRefused {
        /// The question.
        ask: u64,
        /// Why.
        refusal: ChangeRefusal,
    },
    /// "Take over": the leader wants the receiver to lead.
    TimeoutNow {
        /// The leader's epoch.
        epoch: Epoch,
    },
    /// "I lost durable memory; forget what I acknowledged before." See `recovery`.
    Repair {
        /// The follower's epoch.
        epoch: Epoch,
        /// As in `Appended`: what others acknowledged is to be forgotten.
        by: Stamp,
        /// The `sent` of the heartbeat that it answers.
        sent: Time,
        /// It also forgot what it promised, and may not count in any quorum.
        meta_lost: bool,
    },
    /// The leader has forgotten, and will have `session` whole once it holds the log up to `upto`.
    RepairGoal {
        /// The leader's epoch.
        epoch: Epoch,
        /// The [`Stamp::session`] that it answers.
        session: u64,
        /// The leader's last slot at that moment.
        upto: Slot,
    },
}

/// Epochs and slots beyond this are senseless; below it, adding one never overflows.
pub const NUMBER_MAX: u64 = 1 << 62;

impl Common {
    /// The epoch that the message was sent in; `None` for messages that make sense in any.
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

    /// Where a leader says that its inheritance ends.
    pub(crate) fn start(&self) -> Option<Slot> {
        match self {
            Common::Append { start, .. } | Common::Chunk { start, .. } => Some(*start),
            _ => None,
        }
    }

    /// The disk of a sender that wants to be followed.
    pub(crate) fn claimed_by(&self) -> Option<u64> {
        use Common::*;
        match self {
            Append { incarnation, .. } | Heartbeat { incarnation, .. } | Chunk { incarnation, .. } => {
                Some(*incarnation)
            }
            _ => None,
        }
    }

    /// Whether an honest replica could have sent this: numbers in range, epochs of entries in order, and above what the
    /// leader inherited only its own.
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
        let is_honest = match self {
            Common::Append { epoch, prev, prev_epoch, start, entries, .. } => {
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
        is_in_range && is_honest
    }
}

/// Whether an honest log could go on like this after an entry of `prev_epoch`, as known in `epoch`: epochs never decrease
/// along a log (R8), none is later than whoever sends it, and every configuration says who votes.
pub fn is_sensible_log(prev_epoch: Epoch, entries: &[Record], epoch: Epoch) -> bool {
    let epochs = std::iter::once(prev_epoch).chain(entries.iter().map(|record| record.epoch));
    let mut told = entries.iter().filter(|record| record.entry.kind == EntryKind::Membership);
    epochs.chain(std::iter::once(epoch)).is_sorted()
        && told.all(|record| record.entry.membership().is_some_and(|membership| has_voters(&membership)))
}

fn has_voters(membership: &Membership) -> bool {
    membership.voters().next().is_some()
}

/// The messages of a single protocol have tags from here on.
pub const OWN_TAGS: u8 = 64;

/// Gives an enumeration of messages its wire form: one tag byte, then the fields in the order in which they are named.
/// With `+ Common`, its variant `Common` holds the messages that every protocol knows, in their own form, and they are
/// converted from and into it.
#[macro_export]
macro_rules! wire_variants {
    ($type:ident $(+ $common:ident)?: $($tag:literal $variant:ident { $($field:ident),* })*) => {
        impl types::Wire for $type {
            fn encode(&self, out: &mut Vec<u8>) {
                match self {
                    $($type::$variant { $($field),* } => {
                        out.push($tag);
                        $($field.encode(out);)*
                    })*
                    $($type::$common(common) => common.encode(out),)?
                }
            }
            fn decode(input: &mut types::Reader) -> Result<Self, types::WireError> {
                let tag = u8::decode(input)?;
                $type::decode_tagged(tag, input)
            }
        }

        impl $type {
            /// Reads what follows the tag.
            ///
            /// # Errors
            /// [`types::WireError`] if this is no message.
            pub fn decode_tagged(tag: u8, input: &mut types::Reader) -> Result<Self, types::WireError> {
                use types::Wire;
                Ok(match tag {
                    $($tag => $type::$variant { $($field: Wire::decode(input)?),* },)*
                    $(tag if tag < $crate::OWN_TAGS => $type::$common($crate::$common::decode_tagged(tag, input)?),)?
                    tag => return Err(types::WireError::Tag { what: "message", tag }),
                })
            }
        }

        $(impl From<$crate::$common> for $type {
            fn from(common: $crate::$common) -> $type {
                $type::$common(common)
            }
        }

        impl TryFrom<$type> for $crate::$common {
            /// The message itself, one of the protocol's own.
            type Error = $type;

            fn try_from(message: $type) -> Result<$crate::$common, $type> {
                match message {
                    $type::$common(common) => Ok(common),
                    own => Err(own),
                }
            }
        })?
    };
}

wire_variants! { Common:
    1 Append { epoch, incarnation, prev, prev_epoch, start, commit, entries }
    2 Appended { epoch, by, matched }
    3 Rejected { epoch, by, prev, hint, hint_epoch }
    4 Commit { epoch, commit }
    5 Heartbeat { epoch, incarnation, commit, round, sent, rest }
    6 HeartbeatAck { epoch, by, round, verified, sent, clock, priority }
    7 Forward { commands }
    8 ReadAsk { ask }
    9 ReadAnswer { ask, at }
    10 Chunk { epoch, incarnation, start, transfer, meta, wall, index, chunk, last }
    11 ChunkAck { epoch, transfer, next, failed }
    12 Repair { epoch, by, sent, meta_lost }
    13 RepairGoal { epoch, session, upto }
    14 ReconfigureAsk { ask, changes }
    15 Reconfigured { ask, at }
    16 ReconfigureRefused { ask, refusal }
    17 TimeoutNow { epoch }
}

#[cfg(test)]
mod tests;
