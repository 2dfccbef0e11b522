//! The messages of a view change.
//!
//! ```text
//!   a replica that timed out    ── StartViewChange ──▶ all voters ── StartViewChange{agreed} ──▶ that replica
//!   a replica in the new view   ── DoViewChange ──▶ all voters       (the primary counts it; the others enter the view)
//!   the new primary             ── GetState ──▶ the holder of the best log ── NewState ──▶ the new primary
//! ```
//!
//! All other messages are in [`leader_log::Common`]. In the terms of "Viewstamped Replication Revisited", a view's first `Append`s are
//! StartView, later ones are Prepare, and `Appended` is PrepareOk. Any message may be lost, duplicated, reordered, stale or malformed.
//!
//! A *view* is like a Raft term. It has the type [`Epoch`], and contains the id of its *primary*, or leader. A *slot* is a log index. An
//! *incarnation* is a random number that identifies a replica's disk. A member whose disk was replaced has forgotten its views and its
//! log, so it must not count in a quorum.

use leader_log::{Common, NUMBER_MAX, Record, is_sensible_log};
use types::{Epoch, Slot};

/// A message from one replica to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// The sender has not recently heard from a primary, and requests a new view or agrees to one. Like a pre-vote, this changes no
    /// replica's view.
    StartViewChange {
        /// The requested view.
        view: Epoch,
        /// The sender's incarnation.
        incarnation: u64,
        /// False in the request, true in the reply.
        agreed: bool,
    },
    /// The sender has durably entered `view`, and takes no further part in earlier views.
    DoViewChange {
        /// The new view.
        view: Epoch,
        /// The sender's incarnation.
        incarnation: u64,
        /// In a leadership transfer, the view of the primary that started the transfer. Read leases granted to that primary are void. In
        /// any other view change, this is view 0.
        told: Epoch,
        /// A summary of the sender's log.
        history: History,
    },
    /// The receiver has reported the best log in `DoViewChange`, and the new primary asks for the entries that it lacks.
    GetState {
        /// The view that is about to start.
        view: Epoch,
        /// The last slot at which the two logs may match.
        after: Slot,
        /// The view of the primary's entry at `after`.
        after_epoch: Epoch,
        /// The primary's commit index. The logs certainly match up to here, so the receiver sends from here if the logs differ at `after`.
        commit: Slot,
    },
    /// The reply to `GetState`.
    NewState {
        /// The view that is about to start.
        view: Epoch,
        /// The slot before the first entry.
        prev: Slot,
        /// The view of the sender's entry at `prev`.
        prev_epoch: Epoch,
        /// Consecutive entries.
        entries: Vec<Record>,
    },
    /// A message of the shared replication layer.
    Common(Common),
}

/// A summary of a replica's log, by which the new primary finds the best one.
///
/// The log with the later `log_view` is better; with equal `log_view`s, the longer one is. The better log holds every committed entry
/// that the other holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct History {
    /// The paper's "last normal view": the latest view whose whole initial log (the log with which the primary started that view) the
    /// replica has adopted.
    pub log_view: Epoch,
    /// The last slot. For a damaged log, the last slot that it held before the damage.
    pub last: Slot,
    /// The view of the last readable entry.
    pub last_epoch: Epoch,
    /// Whether the log is undamaged.
    pub is_whole: bool,
}

impl History {
    /// The key by which logs are compared: greater is better.
    pub(crate) fn rank(&self) -> (Epoch, Slot) {
        (self.log_view, self.last)
    }
}

impl Message {
    /// The sender's incarnation, for messages that count towards a quorum.
    pub(crate) fn incarnation(&self) -> Option<u64> {
        match self {
            Message::StartViewChange { incarnation, .. } | Message::DoViewChange { incarnation, .. } => {
                Some(*incarnation)
            }
            Message::GetState { .. } | Message::NewState { .. } | Message::Common(_) => None,
        }
    }

    /// Whether a correct replica could have sent this. A message that fails this check is dropped before any handler sees it.
    pub(crate) fn is_well_formed(&self) -> bool {
        // `NUMBER_MAX` leaves room to add to these numbers without overflow.
        let is_in_range = |view: &Epoch| view.number < NUMBER_MAX;
        match self {
            Message::StartViewChange { view, .. } => is_in_range(view),
            Message::DoViewChange { view, told, history, .. } => {
                let is_past = history.log_view <= *view && history.last_epoch <= *view && told < view;
                is_in_range(view) && is_past && history.last.0 < NUMBER_MAX
            }
            Message::GetState { view, after, after_epoch, commit } => {
                is_in_range(view) && after_epoch <= view && commit <= after && after.0 < NUMBER_MAX
            }
            Message::NewState { view, prev, prev_epoch, entries } => {
                is_in_range(view) && prev.0 < NUMBER_MAX && is_sensible_log(*prev_epoch, entries, *view)
            }
            Message::Common(_) => true, // the shared layer validates its own messages
        }
    }
}

// Each line gives a variant's tag byte, and its fields in wire order. The tags below 64 belong to `Common`.
types::wire_enum!(Message as "message" {
    64 => StartViewChange { view, incarnation, agreed },
    65 => DoViewChange { view, incarnation, told, history },
    66 => GetState { view, after, after_epoch, commit },
    67 => NewState { view, prev, prev_epoch, entries },
} else Common);
leader_log::wraps_common!(Message);

types::wire_fields! { History { log_view, last, last_epoch, is_whole } }

#[cfg(test)]
mod tests;
