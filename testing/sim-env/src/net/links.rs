//! The delay or loss of a packet.

use std::collections::BTreeSet;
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
}

impl Links {
    /// When a packet of `bytes` that is sent at `now` arrives, unless it is lost.
    pub(super) fn arrival(
        &mut self,
        now: Duration,
        from: Ipv4Addr,
        to: Ipv4Addr,
        bytes: usize,
    ) -> Option<Duration> {
        match &mut self.delay {
            _ if self.powered_off.contains(&from) || self.powered_off.contains(&to) => None,
            _ if bytes > SMALL_PACKET_BYTES && self.dropping_large.contains(&(from, to)) => None,
            _ if from == to => Some(now),
            Some(delay) => Some(now + delay(now, from, to)?),
            None => Some(now + DEFAULT_DELAY),
        }
    }
}
