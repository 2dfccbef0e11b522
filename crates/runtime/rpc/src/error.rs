//! Why a call has no response.

use std::io;

use crate::declined::Declined;

/// Why a call has no response, and whether it may have had an effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// No handler has acted on it, so it is safe to send again, to any member.
    #[error("the request was not served: {0}")]
    NotSent(Cause),
    /// A handler may have acted on it.
    #[error("the outcome is unknown: {0}")]
    Unknown(Cause),
}

/// What went wrong.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    /// The member is down, is cut off, or refuses this one's connection.
    #[error("there is no connection to the member")]
    Disconnected,
    /// The member is paused or overloaded.
    #[error("the member did not answer in time")]
    TimedOut,
    /// The member has no handler: it lacks the method, or is starting or stopping.
    #[error("the member does not serve it now")]
    Declined,
    /// The handler has declined.
    #[error("{0}")]
    DeclinedBecause(Declined),
    /// A message exceeds the limit.
    #[error("a message is too large")]
    TooLarge,
    /// A message is not of the method's type.
    #[error("a message cannot be decoded")]
    Malformed,
}

impl CallError {
    /// What went wrong.
    pub fn cause(self) -> Cause {
        let (CallError::NotSent(cause) | CallError::Unknown(cause)) = self;
        cause
    }

    /// Whether the member runs and has refused, with or without a reason.
    pub fn is_declined(&self) -> bool {
        let (CallError::NotSent(cause) | CallError::Unknown(cause)) = self;
        matches!(cause, Cause::Declined | Cause::DeclinedBecause(_))
    }
}

impl From<io::Error> for Cause {
    fn from(error: io::Error) -> Cause {
        match error.kind() {
            io::ErrorKind::TimedOut => Cause::TimedOut,
            _ => Cause::Disconnected,
        }
    }
}

impl From<h2::Error> for Cause {
    fn from(error: h2::Error) -> Cause {
        error.into_io().map_or(Cause::Disconnected, Cause::from)
    }
}
