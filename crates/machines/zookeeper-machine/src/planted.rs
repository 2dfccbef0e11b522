//! Bugs that a test can plant, to prove that the simulator's checks notice them. No shipped build has them.

/// The bug that a replica has; none in a release build.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Bugs(#[cfg(development)] pub(crate) Option<Planted>);

#[cfg(development)]
pub(crate) fn is_planted(bugs: &Bugs, bug: Planted) -> bool {
    bugs.0 == Some(bug)
}

/// A deliberate bug.
#[cfg(development)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// An expired session leaves its ephemeral nodes behind.
    EphemeralsSurviveSession,
    /// A new leader does not grant the sessions a full timeout.
    NewLeaderExpiresEarly,
    /// Requests from a connection that no longer owns its session are executed.
    AcceptsMovedSession,
    /// A read is answered while an earlier write of its connection is in flight.
    ReadOvertakesWrite,
    /// The events of a write are sent only when the next write is applied.
    EventsAreLate,
    /// Watches that are set again after a reconnect do not fire for what was missed.
    ForgetsMissedEvents,
}
