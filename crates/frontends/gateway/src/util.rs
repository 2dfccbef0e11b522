//! The clock, locks and streams that the whole crate uses.

use std::net::{IpAddr, Ipv6Addr};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::{Instant, SystemTime};

use sha2::{Digest, Sha256};
use tokio::io::{AsyncRead, AsyncWrite};
use types::Time;

/// A connection, with or without TLS. Boxed, so that hyper is compiled only once.
pub(crate) type Stream = Box<dyn Io>;

pub(crate) trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

env::process_local! {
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

/// Locks even after a panic: one failed request must not take the others down.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The wall clock, in seconds since 1970.
pub(crate) fn unix_seconds() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

/// What one client controls: an IPv4 address, or a /64 of IPv6.
pub(crate) fn network_of(client: IpAddr) -> IpAddr {
    match client.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
        address => address,
    }
}

/// SHA-256 of a sequence, in hexadecimal. Stored keys depend on it.
pub(crate) fn digest<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> String {
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update((part.len() as u64).to_be_bytes());
        hasher.update(part);
    }
    let mut hex = Vec::new();
    push_hex(&mut hex, &hasher.finalize());
    hex.into_iter().map(char::from).collect()
}

/// Appends two lower-case digits for each byte.
fn push_hex(out: &mut Vec<u8>, bytes: &[u8]) {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    out.extend(
        bytes.iter().flat_map(|byte| [DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]]),
    );
}
