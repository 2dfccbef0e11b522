//! The messages of the pre-vote and of phase 1, and the acknowledgement of slots accepted beyond a gap.
//!
//! ```text
//!   proposer ── Canvass ──▶ acceptor ── Support ──▶ proposer     pre-vote
//!   proposer ── Prepare ──▶ acceptor ── Promise ──▶ proposer     repeated until the acceptor has reported every slot
//!   acceptor ── Accepted ──▶ leader
//! ```
//!
//! Phase 2 otherwise uses [`Common::Append`], the accept request, and [`Common::Appended`], which acknowledges all slots up to a given one.
//! An acceptor that receives a ballot which is too low replies with its own, in a [`Common::HeartbeatAck`]. Any message may be lost,
//! duplicated, reordered, stale or malformed.
//!
//! A *slot* is a log index, and a *chosen* slot is a committed one. A *ballot* is like a Raft term, and has the type [`Epoch`]. An
//! *incarnation* is a random number that identifies a replica's disk. A member whose disk was replaced has forgotten its promises, so it
//! must not count in a quorum.

use consensus::EntryKind;
use leader_log::{Common, NUMBER_MAX, Record, Stamp};
use types::{Epoch, Slot};

/// A message from one replica to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// Pre-vote request: asks whether the receiver has lost the leader too. It changes no ballot.
    Canvass {
        /// The ballot that the proposer would prepare.
        ballot: Epoch,
        /// The proposer's incarnation.
        incarnation: u64,
        /// The first slot that the proposer does not know to be chosen.
        first: Slot,
    },
    /// Grants a pre-vote: the sender has not recently heard from a leader, and can report every slot that the proposer lacks.
    Support {
        /// The ballot of the `Canvass` that this answers.
        ballot: Epoch,
        /// The acceptor's incarnation.
        incarnation: u64,
    },
    /// Phase 1a: asks the acceptor to refuse all lower ballots, and to report its values from `first` on.
    Prepare {
        /// The proposer's ballot.
        ballot: Epoch,
        /// The proposer's incarnation.
        incarnation: u64,
        /// Whether this is a leadership transfer. If so, an acceptor promises even if it has recently heard from the old leader.
        told: bool,
        /// The first slot to report.
        first: Slot,
    },
    /// Phase 1b: a promise for all slots, with as many of the acceptor's values as fit into one message.
    Promise {
        /// The promised ballot.
        ballot: Epoch,
        /// The acceptor's incarnation.
        incarnation: u64,
        /// The acceptor knows that every slot up to this one is chosen.
        chosen: Slot,
        /// The slot of the first element of `accepted`.
        first: Slot,
        /// The last slot at which the acceptor has a value. If `accepted` ends before it, the proposer asks for the rest.
        last: Slot,
        /// The values of consecutive slots, each with the ballot in which it was accepted. Ballot 0 marks a slot without a value.
        accepted: Vec<Record>,
    },
    /// Phase 2b for slots beyond a gap in the acceptor's log: it has durably accepted all of `first..=last`.
    Accepted {
        /// The ballot in which they were accepted.
        ballot: Epoch,
        /// Identifies the acceptor's disk and its current run. The leader discards this acknowledgement if the acceptor restarts or its
        /// disk is replaced.
        by: Stamp,
        /// The first accepted slot.
        first: Slot,
        /// The last accepted slot.
        last: Slot,
    },
    /// A message of the shared replication layer.
    Common(Common),
}

impl Message {
    /// Whether a correct replica could have sent this. A message that fails this check is dropped before any handler sees it.
    pub(crate) fn is_well_formed(&self) -> bool {
        let (ballot, highest_slot) = match self {
            Message::Canvass { ballot, first, .. } | Message::Prepare { ballot, first, .. } => {
                (ballot, first)
            }
            Message::Support { ballot, .. } => (ballot, &Slot::ZERO),
            Message::Promise { ballot, chosen, first, last, accepted, .. } => {
                let is_valid = |record: &Record| record.epoch <= *ballot && !is_invalid_configuration(record);
                if !accepted.iter().all(is_valid) || chosen > last || first.0 >= NUMBER_MAX {
                    return false;
                }
                (ballot, last)
            }
            Message::Accepted { ballot, first, last, .. } => (ballot, first.max(last)),
            Message::Common(_) => return true, // the shared layer validates its own messages
        };
        // `NUMBER_MAX` leaves room to add to these numbers without overflow.
        ballot.number < NUMBER_MAX && highest_slot.0 < NUMBER_MAX
    }
}

/// Whether `record` is a configuration that cannot be decoded or has no voters.
fn is_invalid_configuration(record: &Record) -> bool {
    let has_voters = || record.entry.membership().is_some_and(|it| it.voters().next().is_some());
    record.entry.kind == EntryKind::Membership && !has_voters()
}

// Each line gives a variant's tag byte, and its fields in wire order. The tags below 64 belong to `Common`.
types::wire_enum!(Message as "message" {
    64 => Canvass { ballot, incarnation, first },
    65 => Support { ballot, incarnation },
    66 => Prepare { ballot, incarnation, told, first },
    67 => Promise { ballot, incarnation, chosen, first, last, accepted },
    68 => Accepted { ballot, by, first, last },
} else Common);
leader_log::wraps_common!(Message);

#[cfg(test)]
mod tests;
