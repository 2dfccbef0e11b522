//! What a node answers to the requests of a front-end.

use std::any::Any;

use consensus::Refusal;
use trace_spans::WriteTiming;
use types::Slot;

/// An applied command: its slot, the machine's reply or [`ProposeError::ReadOnly`] with its type erased, and timings that the core thread fills in.
pub(crate) struct Applied {
    pub(crate) slot: Slot,
    pub(crate) reply: Box<dyn Any + Send>,
    pub(crate) timing: WriteTiming,
}

impl Applied {
    /// The reply, whose type `R` is the machine's.
    pub(crate) fn into_reply<R: 'static>(self) -> Result<R, ProposeError> {
        match self.reply.downcast() {
            Ok(reply) => Ok(*reply),
            Err(refusal) => Err(*refusal.downcast().expect("a node runs the machine of its handle")),
        }
    }
}

/// The state waits for a checkpoint, or is being replaced by one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the state is incomplete and waits for a checkpoint")]
pub struct IncompleteState;

/// Why a command has no outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// It was never proposed, because no leader was known in time.
    #[error("no leader")]
    NoLeader,
    /// It was never proposed, because too many commands are in flight.
    #[error("too many requests")]
    Busy,
    /// The time is up; it may or may not be executed.
    #[error("request timed out")]
    Unknown,
    /// The node is shutting down; it may or may not be executed.
    #[error("server stopped")]
    Stopped,
    /// It had no effect, because the cluster is a mirror or has stopped writing for one.
    #[error("this cluster is a read-only mirror; write to the primary")]
    ReadOnly,
}

/// Why a linearizable read could not be served.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No leader was known in time.
    #[error("no leader")]
    NoLeader,
    /// The time is up.
    #[error("request timed out")]
    TimedOut,
    /// The node is shutting down.
    #[error("server stopped")]
    Stopped,
    /// A renewal is refused, as a write would be.
    #[error("{}", ProposeError::ReadOnly)]
    ReadOnly,
}

/// Why a change of membership or a transfer of leadership did not happen, or is not known to have happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdminError {
    /// Nothing happened, and nothing will.
    #[error("{0}")]
    Refused(Refusal),
    /// The time is up; it may or may not happen.
    #[error("request timed out")]
    Unknown,
    /// The node is shutting down; it may or may not happen.
    #[error("server stopped")]
    Stopped,
}
