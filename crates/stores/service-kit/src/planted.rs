//! The bugs that the simulator can plant in this crate.

sim_hooks::bugs! {
    /// A running service keeps the quota of `system` that it started with
    QuotaIsReadOnce,
    /// A member that is cut off admits a write by rights that were withdrawn
    CutOffMemberTrustsItsUsers,
}
