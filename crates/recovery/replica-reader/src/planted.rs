//! Known bugs that the simulator can plant.

sim_hooks::bugs! {
    /// A cut asks the leaders one after the other, so it has writes without those that came before them
    CutWithoutHold,
}
