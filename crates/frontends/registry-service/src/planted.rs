//! The bugs that the simulator can plant in the registry.

sim_hooks::bugs! {
    /// Any deletion in Consul's KV moves the index of every prefix
    DeleteMovesEveryIndex,
}
