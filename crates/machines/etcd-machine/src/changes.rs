//! What the machine reports: a reply for each command, and the changes of each batch.

use crate::{KeptEnd, KvError, LeaseId, Response, Revision, RevisionEvents};

/// What one command answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// The response or the refusal.
    pub result: Result<Response, KvError>,
    /// The store revision after the command.
    pub revision: Revision,
}

/// What one batch of entries changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// One item for each new revision, ascending: what watchers see. `prev_kv` is filled in wherever there was one. Empty while
    /// nobody watches ([`Machine::set_watched`](crate::Machine::set_watched)).
    pub events: Vec<RevisionEvents>,
    /// Whether `events` was left empty because they would take too much memory. Watchers must read them from history.
    pub events_omitted: bool,
    /// Leases that came and went, in order: for the leader's [`crate::Lessor`].
    pub leases: Vec<LeaseChange>,
    /// Expired leases that stay for now, because a prepared branch holds one of their keys.
    pub spared_leases: Vec<LeaseId>,
    /// Whether a prepared branch released its keys, or a command that had waited for one has run.
    pub branches_finished: bool,
    /// Whether a member published its name and URLs.
    pub members_changed: bool,
    /// Whether the catalog was replaced.
    pub catalog_changed: bool,
    /// The new compacted revision, if it changed.
    pub compacted: Option<Revision>,
}

/// A lease came or went, or its checkpoint changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseChange {
    /// Granted.
    Granted {
        /// Its id.
        id: LeaseId,
        /// Its time to live in seconds.
        ttl_seconds: i64,
    },
    /// Revoked.
    Revoked {
        /// Its id.
        id: LeaseId,
    },
    /// Its remaining time was stored, or cleared for a renewal.
    Checkpointed {
        /// Its id.
        id: LeaseId,
        /// Whether it was cleared.
        is_cleared: bool,
    },
    /// Follows the grant and each checkpoint of a lease that keeps its end.
    EndKept {
        /// Its id.
        id: LeaseId,
        /// What is stored.
        end: KeptEnd,
    },
}
