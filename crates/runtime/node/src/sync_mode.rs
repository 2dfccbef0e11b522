//! How the writes of a replica's log become durable.

use crate::unsynced_log::UnsyncedLog;

/// Decided when the replica starts.
pub(crate) enum SyncMode {
    /// The log syncs every write itself.
    Own,
    /// Appends are not synced.
    Skipped(UnsyncedLog),
}

/// What the member's journal tells a replica.
pub(crate) enum JournalEvent {}
