//! The messages of leader election and discovery.
//!
//! ```text
//!   a replica without a leader ── Vote ──▶ all voters     a peer without a leader replies with its Vote, the leader with a
//!                                                         Heartbeat, and a follower not at all
//!   the elected candidate ── NewEpoch ──▶ all voters ── AckEpoch ──▶ the candidate
//!   the elected candidate ── Lead ──▶ the replica with the most recent history, if that is another one
//! ```
//!
//! A replica's *history* is its log, a *slot* is a log index, and an *epoch* is like a Raft term. In *discovery*, the elected candidate
//! gets a quorum to accept a new epoch. Names in capitals are those of the ZAB paper (Junqueira, Reed and Serafini, DSN'11).
//!
//! All other messages are in [`leader_log::Common`]. Any message may be lost, duplicated, reordered, stale or malformed.
//!
//! An *incarnation* is a random number that identifies a replica's disk. A member whose disk was replaced has forgotten its epochs and
//! its history, so it must not count in a quorum.

use leader_log::{Common, NUMBER_MAX};
use types::{NodeId, Slot};

/// A message from one replica to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// An election notification. It also serves as the paper's CEPOCH, which tells a candidate the latest epoch that the sender has
    /// accepted.
    Vote {
        /// The election round: ZooKeeper's logical clock.
        round: u64,
        /// The voter's incarnation.
        incarnation: u64,
        /// The vote, and the facts by which others rank the voter as a candidate.
        ballot: Ballot,
        /// Whether the receiver should reply with its own vote. False in replies, so that they cause no further replies.
        asks: bool,
    },
    /// NEWEPOCH: the elected candidate proposes a new epoch.
    NewEpoch {
        /// The proposed epoch. It is later than every epoch that the candidate's voters had accepted.
        epoch: u64,
        /// The candidate's incarnation.
        incarnation: u64,
        /// Whether this is a leadership transfer. If so, a follower accepts even if it has recently heard from the old leader.
        told: bool,
    },
    /// ACKEPOCH: the sender takes no further part in earlier epochs, and accepts this one from no other candidate.
    AckEpoch {
        /// The accepted epoch.
        epoch: u64,
        /// The sender's incarnation.
        incarnation: u64,
        /// How recent its history is.
        history: History,
    },
    /// Hands an epoch that a quorum has accepted to the receiver, because its history is the most recent of that quorum.
    Lead {
        /// The epoch to lead.
        epoch: u64,
        /// The replicas that accepted it. The receiver checks again that they are a quorum, since its history may hold a later
        /// configuration.
        accepted_by: Vec<Acceptor>,
    },
    /// A message of the shared replication layer.
    Common(Common),
}

/// A replica that has accepted an epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Acceptor {
    /// Its id.
    pub node: NodeId,
    /// Its incarnation.
    pub incarnation: u64,
}

/// One replica's vote, with the facts by which others rank it as a candidate. This is not a Paxos ballot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Ballot {
    /// The latest epoch that the voter has accepted.
    pub accepted: u64,
    /// How recent its history is.
    pub history: History,
    /// Whether the voter is a candidate itself: it is eligible to lead, and in this round it has heard from a quorum (counting itself),
    /// whomever they vote for.
    pub stands: bool,
    /// The candidate that it votes for, or `None` if it knows of no candidate in this round, itself included.
    pub choice: Option<NodeId>,
}

/// How recent a replica's history is, ordered by `current` and then by `last`. The greatest history of a quorum holds every committed
/// entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct History {
    /// The paper's currentEpoch: the latest epoch whose initial history (the log with which the leader started that epoch) the replica has
    /// adopted.
    pub current: u64,
    /// The last entry.
    pub last: Zxid,
}

/// The id of a proposal. Unlike ZooKeeper's 32-bit counter, the slot continues across epochs and never rolls over.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Zxid {
    /// The epoch of the leader that proposed it.
    pub epoch: u64,
    /// Its slot.
    pub slot: Slot,
}

impl Message {
    /// The sender's incarnation, for messages that carry one.
    pub(crate) fn incarnation(&self) -> Option<u64> {
        match self {
            Message::Vote { incarnation, .. }
            | Message::NewEpoch { incarnation, .. }
            | Message::AckEpoch { incarnation, .. } => Some(*incarnation),
            Message::Lead { .. } | Message::Common(_) => None,
        }
    }

    /// Whether a correct replica could have sent this. A message that fails this check is dropped before any handler sees it.
    pub(crate) fn is_well_formed(&self) -> bool {
        // `NUMBER_MAX` leaves room to add to these numbers without overflow.
        match self {
            Message::Vote { round, ballot, .. } => {
                *round < NUMBER_MAX && ballot.history.is_possible(ballot.accepted)
            }
            Message::AckEpoch { epoch, history, .. } => history.is_possible(*epoch),
            Message::NewEpoch { epoch, .. } | Message::Lead { epoch, .. } => *epoch < NUMBER_MAX,
            Message::Common(_) => true, // the shared layer validates its own messages
        }
    }
}

impl History {
    /// Whether a replica whose accepted epoch is `accepted` can have this history.
    fn is_possible(&self, accepted: u64) -> bool {
        accepted < NUMBER_MAX && self.latest_epoch() <= accepted && self.last.slot.0 < NUMBER_MAX
    }

    /// The latest epoch that this history mentions.
    pub(crate) fn latest_epoch(&self) -> u64 {
        self.current.max(self.last.epoch)
    }
}

// Each line gives a variant's tag byte, and its fields in wire order. The tags below 64 belong to `Common`.
types::wire_enum!(Message as "message" {
    64 => Vote { round, incarnation, ballot, asks },
    65 => NewEpoch { epoch, incarnation, told },
    66 => AckEpoch { epoch, incarnation, history },
    67 => Lead { epoch, accepted_by },
} else Common);
leader_log::wraps_common!(Message);

types::wire_fields! {
    Acceptor { node, incarnation }
    Ballot { accepted, history, stands, choice }
    History { current, last }
    Zxid { epoch, slot }
}

#[cfg(test)]
mod tests;
