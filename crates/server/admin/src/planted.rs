//! The bugs that the simulator can plant in this crate.

sim_hooks::bugs! {
    /// `can-stop` approves the stop of the only member that reaches the others
    CanStopIgnoresLinks,
    /// `can-stop` counts a member whose disk has just hung, or that has returned far behind
    CanStopTrustsReports,
    /// `doctor` finds nothing wrong while a firewall drops a port
    PortsAreNotTried,
    /// `can-stop` approves the stop of a member whose peer port takes no new connections
    PeersAreNotDialed,
}
