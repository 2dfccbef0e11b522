//! Loopback ports for servers that a test starts.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::Context;

/// Below the ephemeral range, so that no outgoing connection takes the port of a member that is down, and apart from the fixed
/// ports of some suites.
const FIRST_PORT: u16 = 13_000;
const PORTS_PER_LANE: u16 = 1_500;
const LANES: u16 = 4;

/// The gate gives the suites that run side by side different lanes. Without a lane, a process has all of them.
static PORTS: LazyLock<Range<u16>> = LazyLock::new(|| {
    let lane = std::env::var("ALTHING_TEST_LANE").ok().map(|lane| {
        lane.parse().ok().filter(|lane| *lane < LANES).expect("ALTHING_TEST_LANE is not the number of a lane")
    });
    let (first, end) = lane.map_or((0, LANES), |lane| (lane, lane + 1));
    FIRST_PORT + first * PORTS_PER_LANE..FIRST_PORT + end * PORTS_PER_LANE
});

/// Starts at random, so that test processes without lanes rarely meet.
static NEXT: LazyLock<AtomicUsize> = LazyLock::new(|| AtomicUsize::new(rand::random_range(0..PORTS.len())));

/// Returns a port that is free for TCP and UDP. A process gets each port once, until it has had them all.
///
/// # Errors
/// None is left.
pub fn free_port() -> anyhow::Result<u16> {
    let next = |_| PORTS.start + (NEXT.fetch_add(1, Ordering::Relaxed) % PORTS.len()) as u16;
    let is_free = |port: &u16| {
        let address = (Ipv4Addr::LOCALHOST, *port);
        TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok()
    };
    PORTS.clone().map(next).find(is_free).context("no loopback port is free")
}

/// Returns `count` pairs of free ports.
///
/// # Errors
/// Too few are left.
pub fn free_ports(count: usize) -> anyhow::Result<Vec<(u16, u16)>> {
    (0..count).map(|_| Ok((free_port()?, free_port()?))).collect()
}
