//! The bugs that the simulator can plant in this crate.

sim_hooks::bugs! {
    /// A member that is told to stop closes its connections without the replies that it owes
    StopDropsReplies,
    /// A member that is told to stop closes its ports while Sentinel still names it, and its connections between any two replies
    StopSkipsRedirect,
    /// A member that is told to stop discards the writes without a reply that arrive while their connection closes
    StopSwallowsQuietWrites,
    /// A member that wakes from a pause runs the commands of clients that have left
    PauseGoesUnnoticed,
    /// A member that wakes from a pause runs the commands of clients that connected and left meanwhile
    PauseSparesAcceptQueue,
    /// A member that wakes from a pause runs gRPC requests that were cancelled meanwhile
    CancelledStreamRuns,
    /// Requests are served as of a time before they arrived, so a leader that wakes from a pause reads under a lease that has ended
    RoundUsesOldClock,
    /// A lock's holder is not told that its member is cut off
    CutOffGoesUnnoticed,
    /// Watches and subscriptions stay at a cluster that a mirror has replaced
    ReplacedClusterKeepsListeners,
}
