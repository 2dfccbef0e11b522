//! How a leader is found, and with whose history it begins.
//!
//! ```text
//!   looking    ── Vote ──▶ everybody         ── Vote ──▶, a leader's Heartbeat, or silence of those that follow one
//!   candidate  ── NewEpoch ──▶ voter         ── AckEpoch ──▶
//!              ── Lead ──▶ whoever has the most recent history      (no answer: it leads)
//! ```
//!
//! All else that replicas say to each other is in [`leader_log::Common`]. Any of it may be lost, doubled, reordered, old or
//! senseless.

use leader_log::{Common, NUMBER_MAX, wire_variants};
use types::{NodeId, Slot};

/// A message from one replica to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// "This is my vote." To the candidate that it is for it is CEPOCH.
    Vote {
        /// The round of the election: ZooKeeper's logical clock.
        round: u64,
        /// The voter's disk.
        incarnation: u64,
        /// The vote.
        ballot: Ballot,
        /// Whether the voter wants to know the receiver's vote.
        asks: bool,
    },
    /// NEWEPOCH: "follow me into this epoch."
    NewEpoch {
        /// Later than every epoch that the candidate's voters had accepted.
        epoch: u64,
        /// The candidate's disk.
        incarnation: u64,
        /// The leader itself asked the candidate to take over, so that hearing that leader is no reason to refuse.
        told: bool,
    },
    /// ACKEPOCH: the sender takes part in no earlier epoch, and accepts this one from nobody else.
    AckEpoch {
        /// The accepted epoch.
        epoch: u64,
        /// The sender's disk.
        incarnation: u64,
        /// How recent its history is.
        history: History,
    },
    /// "A quorum has accepted this epoch, and your history is the most recent: lead it."
    Lead {
        /// The epoch.
        epoch: u64,
        /// Who has accepted it: not everybody has the same configuration.
        accepted_by: Vec<Acceptor>,
    },
    /// What every protocol says.
    Common(Common),
}

/// Who has accepted an epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Acceptor {
    /// The replica.
    pub node: NodeId,
    /// Its disk.
    pub incarnation: u64,
}

/// A vote, and why others may vote for the voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Ballot {
    /// The latest epoch that the voter has accepted.
    pub accepted: u64,
    /// How recent its history is.
    pub history: History,
    /// It can be voted for: it may lead, and hears a quorum.
    pub stands: bool,
    /// Whom it votes for; nobody as long as it hears of nobody who stands.
    pub choice: Option<NodeId>,
}

/// How recent a history is. Of a quorum's histories the greatest lacks nothing that may be committed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct History {
    /// The latest epoch whose leader's history was taken over.
    pub current: u64,
    /// The last entry.
    pub last: Zxid,
}

/// What ZooKeeper numbers proposals with. Slots go on from epoch to epoch, and are wide enough never to run out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Zxid {
    /// The epoch of the leader that proposed it.
    pub epoch: u64,
    /// Its slot.
    pub slot: Slot,
}

impl Message {
    /// The disk of a sender whose word counts only if it is the member that it says it is.
    pub(crate) fn claimed_by(&self) -> Option<u64> {
        match self {
            Message::Vote { incarnation, .. }
            | Message::NewEpoch { incarnation, .. }
            | Message::AckEpoch { incarnation, .. } => Some(*incarnation),
            Message::Lead { .. } | Message::Common(_) => None,
        }
    }

    /// Whether an honest replica could have sent this.
    pub(crate) fn is_sensible(&self) -> bool {
        match self {
            Message::Vote { round, ballot, .. } => {
                *round < NUMBER_MAX && ballot.history.is_possible(ballot.accepted)
            }
            Message::AckEpoch { epoch, history, .. } => history.is_possible(*epoch),
            Message::NewEpoch { epoch, .. } | Message::Lead { epoch, .. } => *epoch < NUMBER_MAX,
            Message::Common(_) => true, // judged where it is taken
        }
    }
}

impl History {
    /// Whether whoever has accepted this epoch can have such a history.
    fn is_possible(&self, accepted: u64) -> bool {
        accepted < NUMBER_MAX && self.latest() <= accepted && self.last.slot.0 < NUMBER_MAX
    }

    /// The latest epoch in it.
    pub(crate) fn latest(&self) -> u64 {
        self.current.max(self.last.epoch)
    }
}

wire_variants! { Message + Common:
    64 Vote { round, incarnation, ballot, asks }
    65 NewEpoch { epoch, incarnation, told }
    66 AckEpoch { epoch, incarnation, history }
    67 Lead { epoch, accepted_by }
}

types::wire_fields! {
    Acceptor { node, incarnation }
    Ballot { accepted, history, stands, choice }
    History { current, last }
    Zxid { epoch, slot }
}

#[cfg(test)]
mod tests;
