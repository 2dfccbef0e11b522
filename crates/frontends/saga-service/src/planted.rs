//! The bugs that the simulator can plant in this crate.

sim_hooks::bugs! {
    /// A hung instance keeps its share of the calls to `service://`
    CallbacksPickAtRandom,
}
