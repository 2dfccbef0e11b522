//! The errors of reads.

use storage::EngineError;

use crate::{KvError, Revision};

/// Why a read failed.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The request is refused.
    #[error(transparent)]
    Kv(#[from] KvError),
    /// The engine failed.
    #[error("cannot read the state")]
    Engine(#[from] EngineError),
    /// A crash interrupted the installation of a checkpoint, and another is awaited. Or a mirror is still copying its source's keys.
    #[error("the state is incomplete and waits for a checkpoint")]
    Incomplete,
}

impl ReadError {
    /// The error of a read that the server itself depends on.
    pub fn into_fatal(self) -> EngineError {
        match self {
            ReadError::Engine(error) => error,
            other => EngineError { operation: "read", reason: other.to_string() },
        }
    }
}

/// Why history could not be read.
#[derive(Debug, thiserror::Error)]
pub enum EventsError {
    /// `from` is below the compacted revision.
    #[error("revision {compacted} and above are kept, {asked} was asked for")]
    Compacted {
        /// The first revision asked for.
        asked: Revision,
        /// The compacted revision.
        compacted: Revision,
    },
    /// As for other reads.
    #[error(transparent)]
    Read(#[from] ReadError),
}
