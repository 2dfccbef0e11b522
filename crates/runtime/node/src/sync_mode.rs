//! How the writes of a replica's log become durable.

use std::path::Path;

pub(crate) use journal::Event as JournalEvent;
use journal::Stream;
use storage::LogOptions;

use crate::errors::StartError;
use crate::unsynced_log::UnsyncedLog;

/// Decided when the replica starts.
pub(crate) enum SyncMode {
    /// The log syncs every write itself.
    Own,
    /// Appends are not synced.
    Skipped(UnsyncedLog),
    /// While other groups are busy too, appends are synced by the member's journal.
    Shared(Stream),
}

/// Runs `open`, which opens the log of the replica in `directory`, with `options` that let it replay the member's journal. Also returns
/// the replica's stream, unless it is of group 0.
///
/// # Errors
/// That of `open`, or the data directory cannot be listed.
pub(crate) fn open_with_journal<T, E: From<StartError>>(
    directory: &Path,
    options: LogOptions,
    open: impl FnOnce(LogOptions) -> Result<T, E>,
) -> Result<(T, Option<Stream>), E> {
    let unlisted = |source| StartError::System { what: "to look for the member's journal", source };
    let stream = Stream::claim(directory).map_err(unlisted)?;
    let opened = open(LogOptions { journal: stream.as_ref().map(Stream::source), ..options })?;
    stream.iter().for_each(Stream::opened);
    Ok((opened, stream))
}
