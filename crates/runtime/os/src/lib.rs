//! The calls that only Linux has, with fallbacks for other Unix systems.
//!
//! No other shipped crate names an operating system, `/proc` or `/sys`. `linux` and `portable` have the same functions, and the
//! tests run against both. A fallback may cost speed or a metric, never durability.
//!
//! Syncing is not here. Use [`File::sync_all`](std::fs::File::sync_all) and [`File::sync_data`](std::fs::File::sync_data), never a
//! raw `fsync`: on macOS only `F_FULLFSYNC` flushes the drive's cache, and the standard library issues it.

mod blocking_call;
mod file_access;
#[cfg(all(target_os = "linux", any(test, not(feature = "portable"))))]
mod linux;
mod log_file;
mod log_queue;
#[cfg(any(test, not(target_os = "linux"), feature = "portable"))]
mod portable;
mod tcp_segments;
mod usage;
mod wakeup;

pub use blocking_call::BlockingCall;
pub use file_access::{hung_file, watched};
#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub use linux::*;
pub use log_file::LogFile;
pub use log_queue::{LogOutput, LogQueue, LogStatus};
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub use portable::*;
pub use tcp_segments::TcpSegments;
pub use usage::{OpenFiles, Usage};
pub use wakeup::Wakeup;

#[cfg(test)]
mod tests;
