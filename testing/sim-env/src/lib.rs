//! A deterministic environment for real programs: threads, clocks, randomness, sockets and files.
//!
//! This crate defines functions of the C library, so a program that links it calls them instead, and so do all its libraries. Inside
//! [`run`] they are simulated; on other threads they call the originals.
//!
//! ```text
//!   std, tokio, fjall … ──▶ calls (the C interface; the only unsafe code) ──▶ kernel ──▶ scheduler, clock, net, disk
//! ```
//!
//! Threads are real, but only one runs at a time, and the seed chooses which. When all are blocked, time jumps to the next event.
//! There are no child processes, signals or IPv6, and only a few host names.

#![cfg(all(target_os = "linux", target_env = "gnu"))]

#[allow(unsafe_code)]
mod calls;
pub mod capture;
mod clock;
mod control;
mod disk;
mod kernel;
mod net;
mod scheduler;

pub use calls::disable_address_randomization;
pub use control::{
    CONTROLLER_IP, Machine, Process, bytes_sent, drop_large_packets, exit, fingerprint, host_name, now,
    reset_connections, run, set_alias, set_hung_share, set_name_server_silent, set_network, set_rate,
    with_capture,
};
pub use disk::DiskFaults;

/// An error number of the C library.
type Errno = i32;
