//! How many requests, and how many bytes, may be in the log without an answer.
//!
//! A slow disk or a long round trip delays every write alike, and more writes in flight then cost nothing. So neither window shrinks
//! for that. Each looks for the delay that its own writes cause.

use std::collections::VecDeque;
use std::time::Duration;

use types::Time;

/// A smaller write is limited only by its count.
pub const LARGE_BYTES: u64 = 32 << 10;

pub(crate) const REQUESTS_MIN: usize = 4;
pub(crate) const BYTES_MIN: u64 = 1 << 20;

/// The base latency is measured again after this time, or after so many times itself. A measurement idles the log for about two.
const PROBE_INTERVAL_MIN: Duration = Duration::from_secs(2);
const PROBE_INTERVAL_LATENCIES: u32 = 16;

/// Follows the time from an entry's commit to its apply. It exists from the first late entry on.
#[derive(Debug)]
pub(crate) struct RequestWindow {
    size: usize,
    /// How many requests were in flight after the last poll.
    in_flight: usize,
    /// From the commit of the entries that were applied last to their report.
    pub(crate) lag: Duration,
    admitted_at: Option<Time>,
}

impl RequestWindow {
    /// One slow command says nothing against the writes that were in flight with it, so the window begins with room for them.
    pub(crate) fn new(in_flight: usize) -> RequestWindow {
        RequestWindow { size: in_flight.max(REQUESTS_MIN), in_flight, lag: Duration::MAX, admitted_at: None }
    }

    /// Resizes the window by the requests that have been answered, and returns how many may be in flight now. `late_since` is the
    /// commit of the oldest entry, if that is late.
    pub(crate) fn limit(&mut self, in_flight: usize, late_since: Option<Time>, lag_max: Duration) -> usize {
        let answered = self.in_flight.saturating_sub(in_flight);
        if self.lag > lag_max {
            self.size = self.size.saturating_sub(answered.div_ceil(2)).max(REQUESTS_MIN);
        } else if self.lag <= lag_max / 2 && self.in_flight >= self.size {
            // On a slow disk each step of growth costs a sync, so steps are larger while applying takes hardly any time.
            self.size += if self.lag <= lag_max / 8 { 3 * answered } else { answered };
        }
        self.in_flight = in_flight;
        match late_since {
            None => self.size,
            // So a replica that other members keep busy still serves its own clients (LogStaysShort).
            Some(committed) if self.admitted_at.is_none_or(|admitted| admitted < committed) => REQUESTS_MIN,
            Some(_) => 0,
        }
    }

    pub(crate) fn add(&mut self, now: Time, requests: usize) {
        self.in_flight += requests;
        self.admitted_at = Some(now);
    }
}

/// Follows the time from a large write's admission to its answer, which includes the disks and the links to other members.
///
/// As in TCP Vegas, it grows while that time stays near the *base latency*. As in BBR, the base latency is measured now and then by a
/// *probe*: a write that is admitted with few other bytes in flight.
#[derive(Debug)]
pub(crate) struct ByteWindow {
    size: u64,
    in_flight: u64,
    /// Of the writes in flight, ascending.
    admitted_at: VecDeque<Time>,
    /// With the time until which it holds.
    base_latency: Option<(Duration, Time)>,
    /// Whether a write was waiting for room at the last poll.
    pub(crate) is_limiting: bool,
}

impl ByteWindow {
    pub(crate) fn new() -> ByteWindow {
        ByteWindow {
            size: BYTES_MIN,
            in_flight: 0,
            admitted_at: VecDeque::new(),
            base_latency: None,
            is_limiting: false,
        }
    }

    /// Forgets what it has learned, but not what is in flight.
    pub(crate) fn reset(&mut self) {
        (self.size, self.base_latency, self.is_limiting) = (BYTES_MIN, None, false);
    }

    pub(crate) fn is_late(&self, now: Time, lag_max: Duration) -> bool {
        self.in_flight > BYTES_MIN && self.admitted_at.front().is_some_and(|at| now.since(*at) > lag_max)
    }

    pub(crate) fn has_room(&self, now: Time, bytes: u64) -> bool {
        self.fits(bytes, if self.is_probing(now) { BYTES_MIN } else { self.size })
    }

    /// A write that is larger than the limit goes alone.
    pub(crate) fn fits(&self, bytes: u64, limit: u64) -> bool {
        limit > 0 && (self.in_flight == 0 || self.in_flight + bytes <= limit)
    }

    pub(crate) fn is_probing(&self, now: Time) -> bool {
        self.base_latency.is_none_or(|(_, until)| until <= now)
    }

    pub(crate) fn add(&mut self, now: Time, bytes: u64) {
        self.in_flight += bytes;
        self.admitted_at.push_back(now);
    }

    pub(crate) fn remove(&mut self, bytes: u64, admitted_at: Time) {
        self.in_flight -= bytes;
        self.admitted_at.remove(self.admitted_at.partition_point(|at| *at < admitted_at));
    }

    /// Learns from a write that was answered after `latency`.
    pub(crate) fn resize(
        &mut self,
        now: Time,
        bytes: u64,
        latency: Duration,
        is_probe: bool,
        lag_max: Duration,
    ) {
        // A probe also waits for the writes of other members. So a quicker answer is the better measure.
        let is_quicker = !self.is_probing(now) && self.base_latency.is_some_and(|(base, _)| latency < base);
        if is_quicker || (is_probe && self.is_probing(now)) {
            let interval = PROBE_INTERVAL_MIN.max(latency * PROBE_INTERVAL_LATENCIES);
            self.base_latency = Some((latency, now + interval));
        }
        let Some((base, _)) = self.base_latency else { return };
        if latency > base * 3 / 2 + lag_max {
            self.size = self.size.saturating_sub(bytes / 2).max(BYTES_MIN);
        } else if latency <= (base * 5 + lag_max) / 4 && self.is_limiting && !self.is_probing(now) {
            self.size += bytes;
        }
    }
}
