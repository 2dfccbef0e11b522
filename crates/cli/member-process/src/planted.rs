//! The bugs that the simulator can plant in this crate.

sim_hooks::bugs! {
    /// A member that restarts before authentication is on serves clients without a login
    FirstStartIsNotMarked,
}
