//! The bugs that the simulator can plant in this crate.

sim_hooks::bugs! {
    /// A running service keeps the quota of `system` that it started with
    QuotaIsReadOnce,
    /// A step that writes nothing is answered from a stale state
    StepRefusesWithoutBarrier,
    /// A member that is cut off admits a write by rights that were withdrawn
    CutOffMemberTrustsItsUsers,
}
