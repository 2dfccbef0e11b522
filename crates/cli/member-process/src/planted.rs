//! The bugs that the simulator can plant in this crate.

sim_hooks::bugs! {
    /// A member that restarts before authentication is on serves clients without a login
    FirstStartIsNotMarked,
    /// An empty cluster that restarts while it waits beside its backups serves clients
    RestartEndsTheWait,
}
