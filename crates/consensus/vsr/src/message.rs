//! How the next view comes about.
//!
//! ```text
//!   whoever misses the primary   ── StartViewChange ──▶ everybody      ── StartViewChange{agreed} ──▶
//!   whoever is in the new view   ── DoViewChange ──▶ everybody         (for its primary; the others follow)
//!   the new primary              ── GetState ──▶ who has more          ── NewState ──▶
//! ```
//!
//! All else that replicas say to each other is in [`leader_log::Common`]: its first `Append`s of a view are StartView, the later
//! ones Prepare, `Appended` is PrepareOk. Any of it may be lost, doubled, reordered, old or senseless.

use leader_log::{Common, NUMBER_MAX, Record, is_sensible_log, wire_variants};
use types::{Epoch, Slot};

/// A message from one replica to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// "I hear no primary: let this view begin." Nobody's view changes by it.
    StartViewChange {
        /// The view that is asked for.
        view: Epoch,
        /// The sender's disk.
        incarnation: u64,
        /// Answers one that asked: the sender hears no primary either.
        agreed: bool,
    },
    /// "I take part in this view, and in none before it any more."
    DoViewChange {
        /// The view.
        view: Epoch,
        /// The sender's disk.
        incarnation: u64,
        /// The view whose primary asked for the change itself, so that a promise to it binds nobody; else no view.
        told: Epoch,
        /// What the sender has.
        history: History,
    },
    /// "What comes after this in the history that you told me of?" Asked by the primary before it leads.
    GetState {
        /// The view to begin.
        view: Epoch,
        /// Both logs may agree up to here,
        after: Slot,
        /// where the asker's has this epoch;
        after_epoch: Epoch,
        /// and agree up to here for certain.
        commit: Slot,
    },
    /// Answers `GetState`.
    NewState {
        /// The view to begin.
        view: Epoch,
        /// The slot before the first entry,
        prev: Slot,
        /// and its epoch.
        prev_epoch: Epoch,
        /// Consecutive entries.
        entries: Vec<Record>,
    },
    /// What every protocol says.
    Common(Common),
}

/// How good the log of a replica is. The better one has the later `log_view`, and of two with the same the longer one: it
/// lacks nothing that the other may have helped to commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct History {
    /// The last view whose history it took over whole.
    pub log_view: Epoch,
    /// Its last slot, or how far it reached before it was damaged,
    pub last: Slot,
    /// and the epoch there.
    pub last_epoch: Epoch,
    /// All of it can be read.
    pub is_whole: bool,
}

impl History {
    /// What histories are compared by.
    pub(crate) fn rank(&self) -> (Epoch, Slot) {
        (self.log_view, self.last)
    }
}

impl Message {
    /// The disk of a sender whose word counts only if it is the member that it says it is.
    pub(crate) fn claimed_by(&self) -> Option<u64> {
        match self {
            Message::StartViewChange { incarnation, .. } | Message::DoViewChange { incarnation, .. } => {
                Some(*incarnation)
            }
            Message::GetState { .. } | Message::NewState { .. } | Message::Common(_) => None,
        }
    }

    /// Whether an honest replica could have sent this.
    pub(crate) fn is_sensible(&self) -> bool {
        let is_view = |view: &Epoch| view.number < NUMBER_MAX;
        match self {
            Message::StartViewChange { view, .. } => is_view(view),
            Message::DoViewChange { view, told, history, .. } => {
                let is_past = history.log_view <= *view && history.last_epoch <= *view && told < view;
                is_view(view) && is_past && history.last.0 < NUMBER_MAX
            }
            Message::GetState { view, after, after_epoch, commit } => {
                is_view(view) && after_epoch <= view && commit <= after && after.0 < NUMBER_MAX
            }
            Message::NewState { view, prev, prev_epoch, entries } => {
                is_view(view) && prev.0 < NUMBER_MAX && is_sensible_log(*prev_epoch, entries, *view)
            }
            Message::Common(_) => true, // judged where it is taken
        }
    }
}

wire_variants! { Message + Common:
    64 StartViewChange { view, incarnation, agreed }
    65 DoViewChange { view, incarnation, told, history }
    66 GetState { view, after, after_epoch, commit }
    67 NewState { view, prev, prev_epoch, entries }
}

types::wire_fields! { History { log_view, last, last_epoch, is_whole } }

#[cfg(test)]
mod tests;
