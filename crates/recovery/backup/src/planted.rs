//! Known bugs that the simulator can plant.

sim_hooks::bugs! {
    /// `--replace` of `system` does not wait for the services, which act on the restored work
    ServicesAreNotPaused,
    /// After a fork, the next scheduled backup waits for its interval
    NoBackupAfterFork,
    /// After a partial scheduled backup, the next one waits for its interval
    PartialBackupIsNotRetried,
}
