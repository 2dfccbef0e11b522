//! The bugs that the simulator can plant in this crate.

sim_hooks::bugs! {
    /// A member whose disk is nearly full refuses its own clients' writes while the others accept theirs, and says that it is ready
    SparedMemberRefuses,
}
