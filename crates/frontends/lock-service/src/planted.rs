//! The bugs that the simulator can plant in this crate.

sim_hooks::bugs! {
    /// `doctor` is clean while a crowd waits behind a lock's first holder
    CrowdIsNotReported,
}
