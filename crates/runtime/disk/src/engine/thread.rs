//! Starts the engine's background threads.

use std::thread::JoinHandle;

use storage::EngineError;

pub(super) fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> Result<JoinHandle<()>, EngineError> {
    let thread = std::thread::Builder::new().name(name.into()).spawn(work);
    thread.map_err(|error| EngineError { operation: "start a thread", reason: error.to_string() })
}
