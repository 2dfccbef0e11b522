//! How a leader is elected.
//!
//! ```text
//!   candidate  ── RequestVote ──▶ voter      ── Vote ──▶
//! ```
//!
//! All else that replicas say to each other is in [`leader_log::Common`]. Any of it may be lost, doubled, reordered, old or
//! senseless.

use leader_log::{Common, NUMBER_MAX, wire_variants};
use types::Slot;

/// A message from one replica to another. `term` is the sender's, except in a pre-vote, where it is the term
/// that the sender would campaign in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// "Vote for me", or with `pre` "would you vote for me?" (Raft §5.2, dissertation §9.6).
    RequestVote {
        /// The term of the (would-be) election.
        term: u64,
        /// Only asks; nobody's term changes.
        pre: bool,
        /// The leader itself asked the candidate to stand, so that hearing that leader is no reason to refuse.
        told: bool,
        /// The candidate's disk.
        incarnation: u64,
        /// The last slot of the candidate's log,
        last: Slot,
        /// and its term.
        last_term: u64,
    },
    /// Answers `RequestVote`.
    Vote {
        /// If granted the term of the request, else the voter's own.
        term: u64,
        /// Answers a pre-vote.
        pre: bool,
        /// The voter's disk.
        incarnation: u64,
        /// Whether the vote is given.
        granted: bool,
    },
    /// What every protocol says.
    Common(Common),
}

impl Message {
    /// The disk of a sender whose word counts only if it is the member that it says it is.
    pub(crate) fn claimed_by(&self) -> Option<u64> {
        match self {
            Message::RequestVote { incarnation, .. } => Some(*incarnation),
            // A vote by another disk is a refusal.
            Message::Vote { .. } | Message::Common(_) => None,
        }
    }

    /// Whether an honest replica could have sent this.
    pub(crate) fn is_sensible(&self) -> bool {
        match self {
            Message::RequestVote { term, last, last_term, .. } => {
                *term < NUMBER_MAX && last.0 < NUMBER_MAX && last_term <= term
            }
            Message::Vote { term, .. } => *term < NUMBER_MAX,
            Message::Common(_) => true, // judged where it is taken
        }
    }
}

wire_variants! { Message + Common:
    64 RequestVote { term, pre, told, incarnation, last, last_term }
    65 Vote { term, pre, incarnation, granted }
}

#[cfg(test)]
mod tests;
