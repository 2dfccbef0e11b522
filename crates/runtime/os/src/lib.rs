//! The calls that only Linux has, with fallbacks for other Unix systems.
//!
//! No other shipped crate names an operating system, `/proc` or `/sys`. `linux` and `portable` have the same functions, and the
//! tests run against both. A fallback may cost speed or a metric, never durability.
//!
//! Syncing is not here. Use [`File::sync_all`](std::fs::File::sync_all) and [`File::sync_data`](std::fs::File::sync_data), never a
//! raw `fsync`: on macOS only `F_FULLFSYNC` flushes the drive's cache, and the standard library issues it.

#[cfg(all(target_os = "linux", any(test, not(feature = "portable"))))]
mod linux;
mod log_file;
#[cfg(any(test, not(target_os = "linux"), feature = "portable"))]
mod portable;
mod tcp_segments;
mod usage;
mod wakeup;

#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub use linux::*;
pub use log_file::LogFile;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub use portable::*;
pub use tcp_segments::TcpSegments;
pub use usage::{OpenFiles, Usage};
pub use wakeup::Wakeup;

#[cfg(test)]
mod tests;
