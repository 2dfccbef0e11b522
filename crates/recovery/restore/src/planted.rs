//! Known bugs that the simulator can plant.

sim_hooks::bugs! {
    /// A restore raises fences only by what its backup can have missed, so they go back after an earlier fork
    RestoreIgnoresTheClock,
}
