//! Known bugs that the simulator can plant.

sim_hooks::bugs! {
    /// A restore does not raise zxids, so ZooKeeper clients that kept running cannot connect
    RestoreKeepsZxid,
}
