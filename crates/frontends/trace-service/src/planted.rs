//! The bugs that the simulator can plant in this crate.

sim_hooks::bugs! {
    /// A trace whose early spans were evicted is shown as whole
    EvictedSpansGoUnreported,
    /// A search misses a trace whose conditions are met on different members
    SearchJudgesOnePart,
    /// Failed traces are written but not synced, so a power loss erases them
    ErrorTracesAreNotSynced,
}
