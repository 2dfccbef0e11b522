//! Where a port records its requests.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use api_types::operations::{ErrorCount, RequestExample};
use trace_spans::{Span, SpanRecord, TraceId};
use types::sync::lock;

use super::row::{Labels, Row};
use super::{Client, OTHER, Record, Totals, registry};
use crate::failures::{RequestKind, Tally};
use crate::health::{ErrorKind, Report};

/// Threads beyond this number share their counters.
const STRIPES: usize = 16;
/// One thread tells so many pairs of operation and client apart in one interval.
const OPEN_ROWS_MAX: usize = 256;
/// A client chooses its own name, so longer ones are cut.
const NAME_BYTES_MAX: usize = 64;
/// The key of the clients beyond [`OPEN_ROWS_MAX`].
const OTHER_CLIENTS: u64 = 0;

sim_hooks::process_local! {
    static THREADS: AtomicUsize = AtomicUsize::new(0);
}

thread_local! {
    static STRIPE: Cell<usize> = const { Cell::new(STRIPES) };
}

/// The requests of one protocol in one keyspace. Every view includes it for as long as it exists.
#[derive(Debug)]
pub struct Meter {
    protocol: &'static str,
    keyspace: Option<String>,
    operations: Arc<[String]>,
    stripes: [Stripe; STRIPES],
    /// The intervals that have ended, by operation and whether it blocked. It is locked before a stripe.
    closed: Mutex<BTreeMap<(usize, bool), Totals>>,
}

/// One thread's share of the current interval. It has a cache line of its own.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Stripe(Mutex<BTreeMap<RowKey, Box<OpenRow>>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct RowKey {
    client: u64,
    operation: usize,
    is_blocking: bool,
}

#[derive(Debug)]
struct OpenRow {
    totals: Totals,
    slowest: Example,
    last_error: Option<Example>,
}

#[derive(Debug)]
struct Example {
    address: IpAddr,
    name: String,
    ended_unix_ms: u64,
    nanos: u64,
    error: Option<&'static str>,
    trace: Option<TraceId>,
}

impl Meter {
    /// `operations` are the names that [`Record::operation`] points to. Meters with equal labels are added up.
    pub fn new(protocol: &'static str, keyspace: Option<&str>, operations: Arc<[String]>) -> Arc<Meter> {
        let meter = Arc::new(Meter {
            protocol,
            keyspace: keyspace.map(str::to_owned),
            operations,
            stripes: Default::default(),
            closed: Mutex::default(),
        });
        registry::register(&meter);
        meter
    }

    /// Records a request that has no span.
    #[inline]
    pub fn record(&self, record: &Record<'_>) {
        self.record_with_trace(record, None);
    }

    /// Records a request, and ends its span. If the span is recorded, it gets the request's operation, keyspace and client.
    pub fn record_with_span(&self, record: &Record<'_>, span: &mut Span) {
        let mut trace = None;
        span.end_with(|own, _| {
            own.name = self.operation(record.operation).to_owned().into();
            self.annotate(record, own);
            trace = Some(own.trace_id);
        });
        self.record_with_trace(record, trace);
    }

    /// Records a request whose span the caller has ended.
    pub fn record_with_trace(&self, record: &Record<'_>, trace: Option<TraceId>) {
        let nanos = u64::try_from(record.duration.as_nanos()).unwrap_or(u64::MAX);
        let Record { operation, is_blocking, .. } = *record;
        let key = RowKey { client: fingerprint(&record.client), operation, is_blocking };
        let mut rows = lock(&self.stripes[stripe()].0);
        let row = match rows.get_mut(&key) {
            Some(row) => row,
            None => self.open_row(&mut rows, key, record, trace),
        };
        row.totals.add(record, nanos);
        if nanos > row.slowest.nanos || record.failure.is_some() {
            row.note_example(record, trace);
        }
    }

    /// The protocol or service.
    pub fn protocol(&self) -> &'static str {
        self.protocol
    }

    /// The keyspace, if its requests have one.
    pub fn keyspace(&self) -> Option<&str> {
        self.keyspace.as_deref()
    }

    /// The name of an operation.
    pub fn operation(&self, operation: usize) -> &str {
        &self.operations[operation]
    }

    /// The totals since the start, for each operation that has had a request.
    pub fn totals(&self) -> BTreeMap<usize, Totals> {
        let mut totals = BTreeMap::<usize, Totals>::new();
        for ((operation, _), part) in self.totals_by_blocking() {
            totals.entry(operation).or_default().merge(&part);
        }
        totals
    }

    /// The totals of all operations together.
    pub fn total(&self) -> Totals {
        self.totals_by_blocking().values().sum()
    }

    /// Of [`total`](Meter::total), only the count and the codes. It copies no histogram, so a port can afford it for each client.
    pub fn counts(&self) -> Totals {
        let (closed, mut counts) = (lock(&self.closed), Totals::default());
        closed.values().for_each(|totals| counts.merge_counts(totals));
        for stripe in &self.stripes {
            lock(&stripe.0).values().for_each(|row| counts.merge_counts(&row.totals));
        }
        counts
    }

    /// The totals since the start, by operation and by whether the requests blocked on purpose.
    pub fn totals_by_blocking(&self) -> BTreeMap<(usize, bool), Totals> {
        let closed = lock(&self.closed);
        let mut totals = closed.clone();
        for stripe in &self.stripes {
            for (key, row) in lock(&stripe.0).iter() {
                totals.entry((key.operation, key.is_blocking)).or_default().merge(&row.totals);
            }
        }
        totals
    }

    /// Adds the requests so far to those of `service` in a report, with their errors and [failures](Meter::report_failures).
    pub fn report(&self, report: &mut Report, service: &str, kind: &dyn Fn(&str) -> RequestKind) {
        let total = self.total();
        for (reason, count) in total.failures().iter().filter(|(reason, _)| reason.is_server_error()) {
            report.count_error(service, reason.error, ErrorKind::Server, *count);
        }
        report.count(total.requests(service));
        self.report_failures(report, kind);
    }

    /// Adds the failures so far to a report. `kind` turns the name of an operation into the words of a finding.
    pub fn report_failures(&self, report: &mut Report, kind: &dyn Fn(&str) -> RequestKind) {
        for (operation, totals) in self.totals() {
            for &(reason, failed) in totals.failures() {
                let key = (kind(self.operation(operation)), reason);
                let tally = report.failures.entry(key).or_insert(Tally { failed: 0, all: None });
                tally.failed += failed;
                tally.all = Some(tally.all.unwrap_or(0) + totals.count());
            }
        }
    }

    /// Passes on the rows of the current interval.
    pub(super) fn visit_open(&self, visit: &mut dyn FnMut(Row)) {
        for stripe in &self.stripes {
            let rows: Vec<Row> = lock(&stripe.0).iter().map(|(key, row)| self.row(key, row)).collect();
            rows.into_iter().for_each(&mut *visit);
        }
    }

    /// Ends the current interval, and passes on its rows.
    pub(super) fn close_interval(&self, visit: &mut dyn FnMut(Row)) {
        let mut closed = lock(&self.closed);
        for stripe in &self.stripes {
            let rows = std::mem::take(&mut *lock(&stripe.0));
            for (key, row) in rows {
                closed.entry((key.operation, key.is_blocking)).or_default().merge(&row.totals);
                visit(self.row(&key, &row));
            }
        }
    }

    #[cold]
    fn open_row<'a>(
        &self,
        rows: &'a mut BTreeMap<RowKey, Box<OpenRow>>,
        mut key: RowKey,
        record: &Record<'_>,
        trace: Option<TraceId>,
    ) -> &'a mut Box<OpenRow> {
        assert!(
            key.operation < self.operations.len(),
            "BoundedLabels: {} has no such operation",
            self.protocol
        );
        if rows.len() >= OPEN_ROWS_MAX {
            key.client = OTHER_CLIENTS;
        }
        rows.entry(key).or_insert_with(|| {
            let slowest = Example::of(record, trace);
            Box::new(OpenRow { totals: Totals::default(), slowest, last_error: None })
        })
    }

    /// Gives a span the request's keyspace and client, unless it has them.
    pub(crate) fn annotate(&self, record: &Record<'_>, span: &mut SpanRecord) {
        let keyspace = self.keyspace.clone().map(|name| ("keyspace", name));
        let client = Client { name: shortened(record.client.name), ..record.client };
        for (key, value) in keyspace.into_iter().chain([("client", client.to_string())]) {
            if !span.attributes.iter().any(|(known, _)| known == key) {
                span.attributes.push((key.into(), value));
            }
        }
    }

    fn row(&self, key: &RowKey, open: &OpenRow) -> Row {
        let operation = self.operation(key.operation);
        let example = |example: &Example| RequestExample {
            member: String::new(),
            protocol: self.protocol.to_owned(),
            keyspace: self.keyspace.clone(),
            operation: operation.to_owned(),
            client: Client { address: example.address, name: &example.name }.to_string(),
            ended_unix_ms: example.ended_unix_ms,
            duration_ms: example.nanos as f64 / 1e6,
            error: example.error.map(str::to_owned),
            trace_id: example.trace.map(String::from),
        };
        let reasons = open.totals.failures().iter().map(|(reason, count)| ErrorCount {
            error: reason.error.to_owned(),
            advice: reason.advice.to_owned(),
            rejected: reason.is_rejection,
            count: *count,
        });
        let slowest = example(&open.slowest);
        Row {
            labels: Labels {
                is_blocking: key.is_blocking,
                protocol: Some(self.protocol.to_owned()),
                keyspace: self.keyspace.clone(),
                operation: Some(operation.to_owned()),
                client: Some(if key.client == OTHER_CLIENTS { OTHER } else { &slowest.client }.to_owned()),
            },
            sums: open.totals.sums.clone(),
            reasons: reasons.collect(),
            slowest,
            last_error: open.last_error.as_ref().map(example),
        }
    }
}

impl OpenRow {
    #[cold]
    fn note_example(&mut self, record: &Record<'_>, trace: Option<TraceId>) {
        if record.duration.as_nanos() > self.slowest.nanos.into() {
            self.slowest = Example::of(record, trace);
        }
        // Only some of a flood of errors are traced, and an example with a trace is worth more than a later one without.
        let has_trace = self.last_error.as_ref().is_some_and(|known| known.trace.is_some());
        if record.failure.is_some() && (trace.is_some() || !has_trace) {
            self.last_error = Some(Example::of(record, trace));
        }
    }
}

impl Example {
    fn of(record: &Record<'_>, trace: Option<TraceId>) -> Example {
        Example {
            address: record.client.address,
            name: shortened(record.client.name).to_owned(),
            ended_unix_ms: timing::unix_now().as_millis() as u64,
            nanos: u64::try_from(record.duration.as_nanos()).unwrap_or(u64::MAX),
            error: record.failure.map(|reason| reason.error),
            trace,
        }
    }
}

#[inline]
fn stripe() -> usize {
    if STRIPE.get() >= STRIPES {
        STRIPE.set(THREADS.fetch_add(1, Ordering::Relaxed) % STRIPES);
    }
    STRIPE.get()
}

fn shortened(name: &str) -> &str {
    (0..=NAME_BYTES_MAX).rev().find_map(|end| name.get(..end)).unwrap_or_default()
}

/// Never [`OTHER_CLIENTS`]. Two clients with one fingerprint would share a row, and no total would change.
#[inline]
fn fingerprint(client: &Client<'_>) -> u64 {
    let mix = |hash: u64, word: u64| (hash.rotate_left(23) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let address = match client.address {
        IpAddr::V4(address) => mix(0, address.to_bits().into()),
        IpAddr::V6(address) => mix(mix(1, (address.to_bits() >> 64) as u64), address.to_bits() as u64),
    };
    client.name.bytes().take(NAME_BYTES_MAX).fold(address, |hash, byte| mix(hash, byte.into())) | 1
}
