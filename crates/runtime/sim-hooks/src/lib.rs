//! What the server's code needs to run under simulation: statics for each simulated process, and planted bugs.
//!
//! Clocks, randomness, files, sockets and threads need nothing here: `sim-env` replaces them when a simulator is linked. In a
//! release build, this crate compiles to nothing.

#[cfg(development)]
pub mod simulated;

#[cfg(development)]
pub use simulated::{is_planted, is_simulated};

/// Whether the simulator has planted the bug with this name.
#[cfg(not(development))]
#[inline(always)]
pub fn is_planted(_bug: &str) -> bool {
    false
}

/// Whether the calling thread belongs to a simulated process, where rare but legal behaviour may be made common.
#[cfg(not(development))]
#[inline(always)]
pub fn is_simulated() -> bool {
    false
}

/// Declares statics that belong to one process. Simulated members share an address space, and each gets its own copy.
#[cfg(not(development))]
#[macro_export]
macro_rules! process_local {
    ($($(#[$attribute:meta])* static $name:ident: $type:ty = $value:expr;)+) => {
        $($(#[$attribute])* static $name: $type = $value;)+
    };
}
