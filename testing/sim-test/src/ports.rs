//! Ports that a test must name before anything listens on them.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::atomic::{AtomicU32, Ordering};

/// Below the ephemeral range, and apart from the ports that `cluster` gives to real processes.
const FIRST_PORT: u32 = 25_000;
const PORTS: u32 = 6_000;

/// Without simulation, tests share the host's ports. Each starts at a place of its own.
const PORTS_PER_PROCESS: u32 = 60;

static TRIED: AtomicU32 = AtomicU32::new(0);

/// Returns a loopback port that nothing listens on, and that this test has not been given before.
///
/// The kernel gives it to no other socket. So it is free whenever the test binds it, and refuses connections until then.
///
/// # Panics
/// If the host has no such port.
pub fn free_port() -> u16 {
    let start = std::process::id() % PORTS * PORTS_PER_PROCESS;
    let next = |_| (FIRST_PORT + (start + TRIED.fetch_add(1, Ordering::Relaxed)) % PORTS) as u16;
    let is_free = |port: &u16| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok();
    (0..PORTS).map(next).find(is_free).expect("a loopback port is free")
}

/// The loopback address with a [`free_port`].
pub fn free_address() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, free_port()).into()
}
