//! The counters of this front-end.
//!
//! Counters are fields and fixed arrays: nothing is looked up by label while a request is served. Names and
//! labels are etcd's wherever the figure means the same, so that its dashboards and alerts work
//! (`etcd-metrics.md`).

mod clients;

use std::sync::Arc;
use std::time::{Duration, Instant};

use metrics::{Counter, Histogram, HistogramSnapshot};
use serving::Traffic;
use serving::failures::{Attempts, Failures};
use tonic::{Code, Status};

use crate::failures;
use crate::method::Method;
use clients::Clients;

/// gRPC's status codes, 0 to 16.
pub(crate) const CODES: usize = 17;

/// Upper bounds of the histogram of RPC durations: Prometheus' defaults, and three below for a store whose
/// usual answer takes less than a millisecond.
pub(crate) const HANDLING_BOUNDS: [Duration; 14] = [
    Duration::from_micros(500),
    Duration::from_micros(1000),
    Duration::from_micros(2500),
    Duration::from_millis(5),
    Duration::from_millis(10),
    Duration::from_millis(25),
    Duration::from_millis(50),
    Duration::from_millis(100),
    Duration::from_millis(250),
    Duration::from_millis(500),
    Duration::from_millis(1000),
    Duration::from_millis(2500),
    Duration::from_secs(5),
    Duration::from_secs(10),
];

/// One RPC's counters.
#[derive(Debug, Default)]
pub(crate) struct Rpc {
    pub(crate) started: Counter,
    pub(crate) handled: [Counter; CODES],
    /// Not cumulative; the last one counts what is above every bound.
    pub(crate) took: [Counter; HANDLING_BOUNDS.len() + 1],
    pub(crate) took_nanos: Counter,
    pub(crate) failures: Failures,
}

impl Rpc {
    /// How long the calls took.
    pub(crate) fn times(&self) -> HistogramSnapshot {
        let mut cumulative = self.took.iter().scan(0, |count, bucket| {
            *count += bucket.get();
            Some(*count)
        });
        HistogramSnapshot {
            buckets: HANDLING_BOUNDS.iter().map(Duration::as_secs_f64).zip(&mut cumulative).collect(),
            count: cumulative.next().unwrap_or(0),
            sum_seconds: Duration::from_nanos(self.took_nanos.get()).as_secs_f64(),
        }
    }
}

/// Everything that this front-end counts.
#[derive(Debug)]
pub(crate) struct Metrics {
    /// By the method's number.
    pub(crate) rpcs: Vec<Rpc>,
    /// Which versions of etcd's API they were made for.
    pub(crate) clients: Clients,
    /// How long the store takes to read for clients, once it may: refused, and answered.
    pub(crate) reads: [Histogram<20, 100_000>; 2],
    /// How long hashes take: of the whole store, and of a revision.
    pub(crate) hashes: [Histogram<15, 10_000_000>; 2],
    /// How long it takes until a client has a snapshot.
    pub(crate) snapshots: Histogram<17, 10_000_000>,
    /// Bytes written to clients' connections, and read from them.
    pub(crate) traffic: Arc<Traffic>,
    pub(crate) watch_streams: Counter,
    pub(crate) watchers: Counter,
    /// Watchers that read history because they are behind.
    pub(crate) slow_watchers: Counter,
    /// Events put into watchers' queues.
    pub(crate) events_sent: Counter,
    pub(crate) health_successes: Counter,
    pub(crate) health_failures: Counter,
    /// Ranges that name a revision. They are too few to show among all ranges.
    pub(crate) past_reads: Attempts,
    /// These two fail inside a stream that goes on.
    pub(crate) watches: Attempts,
    pub(crate) renewals: Attempts,
}

impl Default for Metrics {
    fn default() -> Metrics {
        Metrics {
            rpcs: Method::ALL.iter().map(|_| Rpc::default()).collect(),
            clients: Clients::default(),
            reads: Default::default(),
            hashes: Default::default(),
            snapshots: Histogram::default(),
            traffic: Arc::default(),
            watch_streams: Counter::default(),
            watchers: Counter::default(),
            slow_watchers: Counter::default(),
            events_sent: Counter::default(),
            health_successes: Counter::default(),
            health_failures: Counter::default(),
            past_reads: Attempts::default(),
            watches: Attempts::default(),
            renewals: Attempts::default(),
        }
    }
}

impl Metrics {
    /// An RPC began; pass what this returns to `rpc_handled`.
    pub(crate) fn rpc_started(&self, method: Method) -> Instant {
        self.rpcs[method as usize].started.add(1);
        Instant::now()
    }

    /// Notes why an RPC failed, for the member's health.
    #[cold]
    pub(crate) fn note_error(&self, method: Method, status: &Status) {
        match failures::reason(method, status) {
            Some(reason) if method == Method::Range && status.code() == Code::OutOfRange => {
                self.past_reads.failures.add(reason)
            }
            Some(reason) => self.rpcs[method as usize].failures.add(reason),
            None => {}
        }
    }

    /// A stream was refused before it began.
    pub(crate) fn stream_refused(&self, method: Method, status: &Status, started: Instant) {
        self.note_error(method, status);
        self.rpc_handled(method, status.code(), started);
    }

    /// An RPC ended.
    pub(crate) fn rpc_handled(&self, method: Method, code: Code, started: Instant) {
        let rpc = &self.rpcs[method as usize];
        rpc.handled[(code as usize).min(CODES - 1)].add(1);
        let took = started.elapsed();
        rpc.took[HANDLING_BOUNDS.partition_point(|bound| *bound < took)].add(1);
        rpc.took_nanos.add(u64::try_from(took.as_nanos()).unwrap_or(u64::MAX));
    }
}

/// A code as grpc-go spells it in the label `grpc_code`.
pub(crate) fn code_label(code: usize) -> &'static str {
    const LABELS: [&str; CODES] = [
        "OK",
        "Canceled",
        "Unknown",
        "InvalidArgument",
        "DeadlineExceeded",
        "NotFound",
        "AlreadyExists",
        "PermissionDenied",
        "ResourceExhausted",
        "FailedPrecondition",
        "Aborted",
        "OutOfRange",
        "Unimplemented",
        "Internal",
        "Unavailable",
        "DataLoss",
        "Unauthenticated",
    ];
    LABELS[code]
}
