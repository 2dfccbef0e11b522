//! The clock, locks and streams that the whole crate uses.

use std::net::{IpAddr, Ipv6Addr};
use std::sync::LazyLock;
use std::time::Instant;

use types::Time;

/// A connection, with or without TLS. Boxed, so that hyper is compiled only once.
pub(crate) type Stream = Box<dyn serving::Stream>;

sim_hooks::process_local! {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
}

/// The monotonic time, as `balancing` takes it.
pub(crate) fn now() -> Time {
    Time::default() + START.elapsed()
}

/// A time of [`now`]'s clock, as tokio's timers take it.
pub(crate) fn instant(time: Time) -> tokio::time::Instant {
    (*LazyLock::force(&START) + time.since(Time::default())).into()
}

/// What one client controls: an IPv4 address, or a /64 of IPv6.
pub(crate) fn network_of(client: IpAddr) -> IpAddr {
    match client.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
        address => address,
    }
}
