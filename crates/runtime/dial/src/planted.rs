//! The bugs that the simulator can plant in this crate.

sim_hooks::bugs! {
    /// A service whose first address is silent fails its health check, although the second answers
    SilentAddressHidesTheRest,
}
