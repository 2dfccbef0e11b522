//! Raft's election messages, with their validation and wire format.
//!
//! A *slot* is a log index. An *incarnation* is a random number that identifies a disk, so that a wiped member can be recognised.
//!
//! ```text
//!   candidate  ── RequestVote ──▶ voter      ── Vote ──▶
//! ```
//!
//! All other messages are in [`leader_log::Common`]. Any message may be lost, duplicated, reordered, stale or invalid.

use leader_log::{Common, NUMBER_MAX};
use types::Slot;

/// A message from one replica to another. `term` is the sender's, except in a pre-vote, where it is the term
/// that the sender would campaign in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// Asks for a vote, or for a pre-vote (Raft §5.2, Ongaro's dissertation §9.6).
    RequestVote {
        /// The term of the election.
        term: u64,
        /// Whether this is a pre-vote, which changes no replica's term or vote.
        pre: bool,
        /// Whether the leader is transferring leadership to this candidate. Voters then vote even if they have recently heard
        /// from that leader.
        told: bool,
        /// The candidate's disk.
        incarnation: u64,
        /// The last slot of the candidate's log.
        last: Slot,
        /// The term of that slot.
        last_term: u64,
    },
    /// Answers `RequestVote`.
    Vote {
        /// The term of the request if the vote is granted, and otherwise the voter's own.
        term: u64,
        /// Answers a pre-vote.
        pre: bool,
        /// The voter's disk.
        incarnation: u64,
        /// Whether the vote is given.
        granted: bool,
    },
    /// A message of the replication layer.
    Common(Common),
}

impl Message {
    /// The incarnation in a vote request. The caller drops the request if the configuration records another one for the sender, whose
    /// disk must then have been wiped.
    pub(crate) fn claimed_by(&self) -> Option<u64> {
        match self {
            Message::RequestVote { incarnation, .. } => Some(*incarnation),
            // A vote from another disk is not dropped: it counts as a refusal.
            Message::Vote { .. } | Message::Common(_) => None,
        }
    }

    /// Whether a correct replica could have sent this. `NUMBER_MAX` leaves room to add to terms and slots without overflow.
    pub(crate) fn is_sensible(&self) -> bool {
        match self {
            Message::RequestVote { term, last, last_term, .. } => {
                *term < NUMBER_MAX && last.0 < NUMBER_MAX && last_term <= term
            }
            Message::Vote { term, .. } => *term < NUMBER_MAX,
            Message::Common(_) => true, // validated by the replication layer
        }
    }
}

// Each line gives a variant's tag byte, and its fields in wire order. The tags below 64 belong to `Common`.
types::wire_enum!(Message as "message" {
    64 => RequestVote { term, pre, told, incarnation, last, last_term },
    65 => Vote { term, pre, incarnation, granted },
} else Common);
leader_log::wraps_common!(Message);

#[cfg(test)]
mod tests;
