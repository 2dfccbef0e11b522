//! Gives every link a rate, which its two lanes share.
//!
//! Bulk messages cross a link one after the other. Control messages have a connection of their own in the server, so here they take their
//! share of the rate without waiting.

use std::collections::BTreeMap;
use std::time::Duration;

use consensus::{Lane, REPEAT_BYTES_MAX};
use sim_kernel::network::Link;
use types::Time;

/// The queues of all links.
#[derive(Debug)]
pub(crate) struct Bandwidth {
    bytes_per_second: u64,
    /// When each link's queue is empty.
    free_at: BTreeMap<Link, Time>,
    /// The bytes of each link's bulk lane.
    pub(crate) sent: BTreeMap<Link, u64>,
    /// If set, one large message is lost, after this many others.
    pub(crate) loses_after: Option<u64>,
}

impl Bandwidth {
    pub(crate) fn new(bytes_per_second: u64) -> Bandwidth {
        Bandwidth { bytes_per_second, free_at: BTreeMap::new(), sent: BTreeMap::new(), loses_after: None }
    }

    /// Returns how long a message takes besides the link's delay, or `None` if it is lost.
    pub(crate) fn enqueue(&mut self, now: Time, link: Link, lane: Lane, bytes: u64) -> Option<Duration> {
        if bytes > REPEAT_BYTES_MAX
            && let Some(others) = self.loses_after.take()
        {
            self.loses_after = Some(others.checked_sub(1)?);
        }
        let takes = time_for(bytes, self.bytes_per_second);
        let free_at = self.free_at.entry(link).or_default();
        *free_at = now.max(*free_at) + takes;
        if lane == Lane::Control {
            return Some(takes);
        }
        *self.sent.entry(link).or_default() += bytes;
        Some(free_at.since(now))
    }
}

/// How long `bytes` take at a rate.
pub(crate) fn time_for(bytes: u64, bytes_per_second: u64) -> Duration {
    Duration::from_nanos(bytes * 1_000_000_000 / bytes_per_second)
}
