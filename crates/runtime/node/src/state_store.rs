//! Where a node's state is made durable.

use std::sync::Arc;

use disk::StateEngine;
use state_machine::Fatal;
use storage::Engine;

use crate::checkpoint_file::CheckpointFile;

/// The durable home of a node's state: an engine, a checkpoint file, or none.
#[derive(Clone)]
pub(crate) enum StateStore {
    /// The machine writes to this engine.
    Engine(StateEngine),
    /// The machine lives in memory, and its checkpoints go to this file.
    File(Arc<CheckpointFile>),
    /// The machine lives in memory, and so does the log.
    Nowhere,
}

impl StateStore {
    /// The engine, if the machine has one.
    pub(crate) fn engine(&self) -> Option<&StateEngine> {
        match self {
            StateStore::Engine(engine) => Some(engine),
            StateStore::File(_) | StateStore::Nowhere => None,
        }
    }

    /// The damage that a read of the engine has met. A checkpoint file is read only at start-up.
    pub(crate) fn damage(&self) -> Option<String> {
        self.engine()?.damage()
    }

    /// Makes all that was written to the engine durable.
    pub(crate) fn persist_engine(&self) -> Result<(), Fatal> {
        self.engine().map_or(Ok(()), Engine::persist)
    }

    /// Bytes that the state takes on its medium.
    pub(crate) fn size_bytes(&self) -> u64 {
        match self {
            StateStore::Engine(engine) => engine.size_bytes(),
            StateStore::File(file) => file.size_bytes(),
            StateStore::Nowhere => 0,
        }
    }
}
