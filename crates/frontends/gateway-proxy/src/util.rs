//! The clock, locks and streams that the whole crate uses.

use std::net::{IpAddr, Ipv6Addr};

use tokio::time::Sleep;
use trace_spans::Tick;
use types::Time;

/// A connection, with or without TLS. Boxed, so that hyper is compiled only once.
pub(crate) type Stream = Box<dyn serving::Stream>;

/// The bytes that a name may have. Looking one up costs less than comparing it with ranges.
pub(crate) struct Alphabet([bool; 256]);

impl Alphabet {
    pub(crate) const fn alphanumeric_and(signs: &[u8]) -> Alphabet {
        let mut table = [false; 256];
        let mut index = 0;
        while index < table.len() {
            table[index] = (index as u8).is_ascii_alphanumeric();
            index += 1;
        }
        index = 0;
        while index < signs.len() {
            table[signs[index] as usize] = true;
            index += 1;
        }
        Alphabet(table)
    }

    pub(crate) fn has(&self, byte: u8) -> bool {
        self.0[usize::from(byte)]
    }
}

/// The monotonic time, as `balancing` takes it. It is the spans' clock, so that one reading serves both.
pub(crate) fn now() -> Time {
    Time(Tick::now().0)
}

/// Sleeps until a time of [`now`]'s clock.
pub(crate) fn sleep_until(time: Time) -> Sleep {
    tokio::time::sleep(time.since(now()))
}

/// What one client controls: an IPv4 address, or a /64 of IPv6.
pub(crate) fn network_of(client: IpAddr) -> IpAddr {
    match client.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
        address => address,
    }
}
