//! The bugs that a test can plant in the import.

sim_hooks::bugs! {
    /// A site that listens only on IPv4 answers on IPv6 too
    Ipv4SiteTakesIpv6,
    /// Another site answers for a server name that could not be imported
    RefusedNameIsInherited,
}
