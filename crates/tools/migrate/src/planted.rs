//! Known bugs that the simulator can plant.

sim_hooks::bugs! {
    /// A restore does not raise zxids, so ZooKeeper clients that kept running cannot connect
    RestoreKeepsZxid,
    /// A restore raises the revision in one entry and compacts in the next, so a watcher goes on with a lost history
    RestoreCompactsLater,
}
