//! The bugs that the simulator can plant in the registry.

sim_hooks::bugs! {
    /// Any deletion in Consul's KV moves the index of every prefix
    DeleteMovesEveryIndex,
    /// A blocking query goes on waiting at a member or agent that is cut off, so a lock's holder is not told
    CutOffQueryKeepsWaiting,
}
