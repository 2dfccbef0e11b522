//! The bugs that a test can plant in anomaly detection.

sim_hooks::bugs! {
    /// A member does not announce its planned stop, so a rolling restart raises an alert
    StopIsNotAnnounced,
}
