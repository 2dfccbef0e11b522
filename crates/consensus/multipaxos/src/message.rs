//! How a leader is found, and what an acceptor says of slots beyond a gap.
//!
//! ```text
//!   candidate  ── Canvass ──▶ voter       ── Support ──▶
//!              ── Prepare ──▶ acceptor    ── Promise ──▶       as often as it takes to tell everything
//!   acceptor   ── Accepted ──▶ leader
//! ```
//!
//! Phase 2 is [`Common::Append`] and [`Common::Appended`]. Whoever hears of too low a ballot answers with the one that it has
//! promised, in a [`Common::HeartbeatAck`]. Any message may be lost, doubled, reordered, old or senseless.

use consensus::EntryKind;
use leader_log::{Common, NUMBER_MAX, Record, Stamp, wire_variants};
use types::{Epoch, Slot};

/// A message from one replica to another. `ballot` is the sender's, except in a pre-vote, where it is the one that the
/// sender would prepare.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// "I miss a leader. Do you?" Nobody's ballot changes.
    Canvass {
        /// The ballot that would follow.
        ballot: Epoch,
        /// The candidate's disk.
        incarnation: u64,
        /// The first slot that the candidate does not know to be chosen.
        first: Slot,
    },
    /// "I do, and I could tell you everything."
    Support {
        /// As in `Canvass`.
        ballot: Epoch,
        /// The voter's disk.
        incarnation: u64,
    },
    /// Phase 1a: "Promise to accept nothing below this ballot, and tell me what you have from `first` on."
    Prepare {
        /// The ballot.
        ballot: Epoch,
        /// The candidate's disk.
        incarnation: u64,
        /// The leader itself asked the candidate to take over, so that hearing that leader is no reason to refuse.
        told: bool,
        /// The first slot that the candidate wants to hear of.
        first: Slot,
    },
    /// Phase 1b: promises, for all slots.
    Promise {
        /// The ballot.
        ballot: Epoch,
        /// The acceptor's disk.
        incarnation: u64,
        /// Everything up to here is chosen.
        chosen: Slot,
        /// The slot of the first element of `accepted`.
        first: Slot,
        /// The last slot where anything was accepted. If `accepted` does not reach it, there is more to ask for.
        last: Slot,
        /// What was accepted slot by slot, with its ballot; 0 where nothing was.
        accepted: Vec<Record>,
    },
    /// Phase 2b for slots that the log does not reach yet, durably.
    Accepted {
        /// The ballot.
        ballot: Epoch,
        /// Which of the acceptor's memories speaks.
        by: Stamp,
        /// The first slot,
        first: Slot,
        /// and the last one, with all between them.
        last: Slot,
    },
    /// What every protocol says.
    Common(Common),
}

impl Message {
    /// Whether an honest replica could have sent this.
    pub(crate) fn is_sensible(&self) -> bool {
        let (ballot, last) = match self {
            Message::Canvass { ballot, first, .. } | Message::Prepare { ballot, first, .. } => {
                (ballot, first)
            }
            Message::Support { ballot, .. } => (ballot, &Slot::ZERO),
            Message::Promise { ballot, chosen, first, last, accepted, .. } => {
                let is_of_its_time =
                    accepted.iter().all(|record| record.epoch <= *ballot && is_whole(record));
                if !is_of_its_time || chosen > last || first.0 >= NUMBER_MAX {
                    return false;
                }
                (ballot, last)
            }
            Message::Accepted { ballot, first, last, .. } => (ballot, first.max(last)),
            Message::Common(_) => return true, // judged where it is taken
        };
        ballot.number < NUMBER_MAX && last.0 < NUMBER_MAX
    }
}

/// Every configuration says who votes.
fn is_whole(record: &Record) -> bool {
    let has_voters = || record.entry.membership().is_some_and(|it| it.voters().next().is_some());
    record.entry.kind != EntryKind::Membership || has_voters()
}

wire_variants! { Message + Common:
    64 Canvass { ballot, incarnation, first }
    65 Support { ballot, incarnation }
    66 Prepare { ballot, incarnation, told, first }
    67 Promise { ballot, incarnation, chosen, first, last, accepted }
    68 Accepted { ballot, by, first, last }
}

#[cfg(test)]
mod tests;
