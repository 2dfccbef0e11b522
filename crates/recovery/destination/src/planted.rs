//! Known bugs that the simulator can plant.

sim_hooks::bugs! {
    /// An upload gets its `Content-MD5` after it was signed
    ChecksumIsNotSigned,
}
