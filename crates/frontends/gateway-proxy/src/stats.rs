//! What the gateway counts.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use metrics::{Counter, HistogramSnapshot};
use serving::failures::Attempts;
use serving::requests::{Client, Meter, Record, Totals};
use trace_spans::TraceId;
use types::Time;

use crate::failures;
use crate::message::Refusal;

/// The server errors that are counted by name. The last name is for all others.
pub(crate) const SERVER_ERRORS: [&str; 6] = ["500", "501", "502", "503", "504", "5xx"];
/// The released histogram doubles from this bound on, up to 16 s.
const DURATION_BOUND_MIN: Duration = Duration::from_micros(250);
const DURATION_BOUNDS: u32 = 17;
/// The positions of a route's two operations.
const HTTP: usize = 0;
const TCP: usize = 1;
/// A request that ends without a response after this long counts as unanswered.
pub(crate) const UNANSWERED_AFTER: Duration = Duration::from_secs(5);
const UNANSWERED_MIN: u64 = 3;
const UNANSWERED_RECENT: Duration = Duration::from_secs(30);

/// The counts of one route. They survive changes of the route.
pub(crate) struct RouteStats {
    pub(crate) requests: Requests,
    pub(crate) unanswered: Unanswered,
    pub(crate) in_flight: Gauge,
    pub(crate) attempts: Counter,
    pub(crate) retries: Counter,
    pub(crate) hedges: Counter,
    pub(crate) budget_exhausted: Counter,
    pub(crate) ejections: Counter,
    pub(crate) rate_limited: Counter,
    pub(crate) overloaded: Counter,
    pub(crate) cache_hits: Counter,
    pub(crate) replays: Counter,
}

/// Where the requests and TCP connections of one route are recorded.
pub(crate) struct Requests(Arc<Meter>);

/// An HTTP request that has ended, or a TCP connection that has got or been refused its backend.
pub(crate) struct Served {
    pub(crate) is_tcp: bool,
    pub(crate) client: IpAddr,
    pub(crate) status: u16,
    pub(crate) refusal: Option<Refusal>,
    pub(crate) duration: Duration,
    pub(crate) bytes_in: u64,
    pub(crate) bytes_out: u64,
    /// Its duration is then no latency.
    pub(crate) is_event_stream: bool,
    pub(crate) trace: Option<TraceId>,
}

/// The latest requests that waited long for a backend, and ended without its response.
#[derive(Default)]
pub(crate) struct Unanswered {
    in_a_row: Counter,
    /// A [`Time`].
    last_at: Counter,
}

/// The counts of the whole gateway.
pub(crate) struct Stats {
    /// Clients' connections and tunnels, and requests that outlive their clients: what draining waits for.
    pub(crate) connections: Gauge,
    pub(crate) unrouted: Requests,
    pub(crate) handshakes: Attempts,
    /// 1 while the last call for changes succeeded.
    pub(crate) store_connected: Counter,
    pub(crate) revision: Counter,
}

/// Counts what is going on now.
#[derive(Default)]
pub(crate) struct Gauge(Arc<AtomicU64>);

/// One unit of a [`Gauge`], until it is dropped.
pub(crate) struct Slot(Arc<AtomicU64>);

impl RouteStats {
    pub(crate) fn new(route: &str) -> RouteStats {
        RouteStats {
            requests: Requests::new(route),
            unanswered: Unanswered::default(),
            in_flight: Gauge::default(),
            attempts: Counter::default(),
            retries: Counter::default(),
            hedges: Counter::default(),
            budget_exhausted: Counter::default(),
            ejections: Counter::default(),
            rate_limited: Counter::default(),
            overloaded: Counter::default(),
            cache_hits: Counter::default(),
            replays: Counter::default(),
        }
    }
}

impl Stats {
    pub(crate) fn new() -> Stats {
        Stats {
            connections: Gauge::default(),
            unrouted: Requests::new("(no route)"),
            handshakes: Attempts::default(),
            store_connected: Counter::default(),
            revision: Counter::default(),
        }
    }
}

impl Requests {
    fn new(route: &str) -> Requests {
        Requests(Meter::new("gateway", None, Arc::new([route.to_owned(), format!("{route} (TCP)")])))
    }

    pub(crate) fn record(&self, served: &Served) {
        let Served { status, bytes_in, bytes_out, .. } = *served;
        let failure = if status < 400 { None } else { failures::reason(status, served.refusal) };
        let record = Record {
            bytes_in,
            bytes_out,
            code: code_of(status),
            failure: failure.as_ref(),
            is_blocking: served.is_event_stream,
            ..Record::new(if served.is_tcp { TCP } else { HTTP }, Client::at(served.client), served.duration)
        };
        self.0.record_with_trace(&record, served.trace);
    }

    pub(crate) fn total(&self) -> Totals {
        self.0.total()
    }

    /// Of HTTP requests.
    pub(crate) fn durations(&self) -> HistogramSnapshot {
        let bounds =
            Vec::from_iter((0..DURATION_BOUNDS).map(|doublings| DURATION_BOUND_MIN * (1 << doublings)));
        self.0.totals().remove(&HTTP).unwrap_or_default().histogram(&bounds)
    }
}

/// The responses whose status begins with the digit `class`.
pub(crate) fn in_class(totals: &Totals, class: u16) -> u64 {
    totals.with_code(|code| code / 100 == code_of(class * 100) / 100)
}

/// The responses for each of [`SERVER_ERRORS`].
pub(crate) fn server_errors(totals: &Totals) -> [u64; SERVER_ERRORS.len()] {
    std::array::from_fn(|index| totals.with_code(|code| usize::from(code) == 500 + index))
}

/// A backend chooses its status, so only the classes and [`SERVER_ERRORS`] are counted separately.
fn code_of(status: u16) -> u16 {
    match status {
        200..300 => 0,
        500.. => status.min(499 + SERVER_ERRORS.len() as u16),
        _ => status / 100 * 100,
    }
}

impl Unanswered {
    pub(crate) fn add(&self, now: Time) {
        self.in_a_row.add(1);
        self.last_at.set(now.0);
    }

    /// A backend has responded.
    pub(crate) fn reset(&self) {
        if self.in_a_row.get() != 0 {
            self.in_a_row.set(0);
        }
    }

    /// Their number, if they are enough and recent enough to say that the route is down.
    pub(crate) fn count(&self, now: Time) -> Option<u64> {
        let is_recent = now.since(Time(self.last_at.get())) <= UNANSWERED_RECENT;
        Some(self.in_a_row.get()).filter(|count| *count >= UNANSWERED_MIN && is_recent)
    }
}

impl Gauge {
    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn enter(&self) -> Slot {
        self.0.fetch_add(1, Ordering::Relaxed);
        Slot(self.0.clone())
    }

    /// `None` if `limit` slots are taken.
    pub(crate) fn enter_below(&self, limit: u64) -> Option<Slot> {
        let raised = self
            .0
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |count| (count < limit).then_some(count + 1));
        raised.ok().map(|_| Slot(self.0.clone()))
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_released_counts_derive_from_the_records() {
        let requests = Requests::new("web");
        for (status, is_tcp) in
            [(101, false), (204, false), (200, true), (404, false), (502, false), (999, false)]
        {
            requests.record(&Served {
                is_tcp,
                client: IpAddr::from([10, 0, 0, 1]),
                status,
                refusal: None,
                duration: Duration::from_micros(300),
                bytes_in: 0,
                bytes_out: 0,
                is_event_stream: false,
                trace: None,
            });
        }
        let total = requests.total();
        assert_eq!([1, 2, 3, 4, 5].map(|class| in_class(&total, class)), [1, 2, 0, 1, 2]);
        assert_eq!(server_errors(&total), [0, 0, 1, 0, 0, 1]);
        assert_eq!(requests.durations().buckets[..2], [(0.00025, 0), (0.0005, 5)]);
    }

    #[test]
    fn a_route_is_unanswered_after_three_recent_requests_and_until_a_response() {
        let (unanswered, start) = (Unanswered::default(), Time(1));
        let counts = [(); 3].map(|()| {
            unanswered.add(start);
            unanswered.count(start)
        });
        assert_eq!(counts, [None, None, Some(3)]);
        assert_eq!(unanswered.count(start + 2 * UNANSWERED_RECENT), None);
        unanswered.reset();
        assert_eq!(unanswered.count(start), None);
    }
}
