//! The delay or loss of a packet, and its wait for a link that has a rate.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

const DEFAULT_DELAY: Duration = Duration::from_micros(200);

/// What fits into a packet that every link carries.
const SMALL_PACKET_BYTES: usize = 1400;

type Delay = dyn FnMut(Duration, Ipv4Addr, Ipv4Addr) -> Option<Duration> + Send;

#[derive(Default)]
pub(crate) struct Links {
    pub(crate) delay: Option<Box<Delay>>,
    /// From one machine to another.
    pub(crate) dropping_large: BTreeSet<(Ipv4Addr, Ipv4Addr)>,
    pub(crate) powered_off: BTreeSet<Ipv4Addr>,
    /// Bytes from one machine to another, without those that were lost.
    pub(crate) sent: BTreeMap<(Ipv4Addr, Ipv4Addr), u64>,
    bottlenecks: Vec<Bottleneck>,
}

/// A link that carries all packets between two sets of machines in one direction, one after the other.
struct Bottleneck {
    from: Vec<Ipv4Addr>,
    to: Vec<Ipv4Addr>,
    bytes_per_second: u64,
    /// When its queue is empty.
    free_at: Duration,
}

impl Links {
    pub(crate) fn set_rate(&mut self, from: &[Ipv4Addr], to: &[Ipv4Addr], bytes_per_second: Option<u64>) {
        self.bottlenecks.retain(|link| link.from != from || link.to != to);
        self.bottlenecks.extend(bytes_per_second.map(|bytes_per_second| Bottleneck {
            from: from.to_vec(),
            to: to.to_vec(),
            bytes_per_second,
            free_at: Duration::ZERO,
        }));
    }

    /// When a packet of `bytes` that is sent at `now` arrives, unless it is lost.
    pub(super) fn arrival(
        &mut self,
        now: Duration,
        from: Ipv4Addr,
        to: Ipv4Addr,
        bytes: usize,
    ) -> Option<Duration> {
        let delay = match &mut self.delay {
            _ if self.powered_off.contains(&from) || self.powered_off.contains(&to) => None,
            _ if bytes > SMALL_PACKET_BYTES && self.dropping_large.contains(&(from, to)) => None,
            _ if to == crate::control::SILENT_IP => None,
            _ if from == to => return Some(now),
            Some(delay) => delay(now, from, to),
            None => Some(DEFAULT_DELAY),
        }?;
        *self.sent.entry((from, to)).or_default() += bytes as u64;
        let mut leaves = now;
        for link in
            self.bottlenecks.iter_mut().filter(|link| link.from.contains(&from) && link.to.contains(&to))
        {
            leaves = leaves.max(link.free_at)
                + Duration::from_nanos(bytes as u64 * 1_000_000_000 / link.bytes_per_second);
            link.free_at = leaves;
        }
        Some(leaves + delay)
    }
}
