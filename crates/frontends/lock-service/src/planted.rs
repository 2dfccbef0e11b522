//! The bugs that the simulator can plant in this crate.

sim_hooks::bugs! {
    /// `doctor` is clean while a crowd waits behind a lock's first holder
    CrowdIsNotReported,
    /// A sample of the locks overlooks those that were joined since the last one
    SampleMissesNewLocks,
    /// A late release frees the lock that its lease has acquired again since
    ReleaseIgnoresFence,
}
