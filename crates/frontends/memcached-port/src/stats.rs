//! This member's record of its operations, and the counts that `stats` and `/metrics` derive from it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use metrics::Counter;
use redis_machine::memcached::{Action, Status};
use serving::Traffic;
use serving::failures::{Reason, RequestKind};
use serving::health::Report;
use serving::prometheus::Text;
use serving::requests::{Client, Meter, Record, Totals};
use trace_spans::TraceId;

use crate::backend::KEYSPACE;

const OUT_OF_MEMORY: Reason = Reason::failure("out of memory", "raise the keyspace's limit, or let it evict");
const NOT_NUMERIC: Reason = Reason::mistake("the value is not a number");
const UNAVAILABLE: Reason = Reason::outage("unavailable");
pub(crate) const TOO_LARGE: Reason =
    Reason::rejection("object too large for cache", "store less, or raise the keyspace's item-bytes");

/// The values of [`Record::code`].
const DONE: u16 = 0;
const MISSED: u16 = 1;
const REFUSED: u16 = 2;
/// No replica has answered it.
const NOT_RUN: u16 = 3;

/// What an operation counts as.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    Get,
    Touch,
    Set,
    Cas,
    Delete,
    Increment,
    Decrement,
    Flush,
    Other,
}

/// Each class with its label in `/metrics`.
const CLASSES: [(Class, &str); 9] = [
    (Class::Get, "get"),
    (Class::Touch, "touch"),
    (Class::Set, "set"),
    (Class::Cas, "cas"),
    (Class::Delete, "delete"),
    (Class::Increment, "incr"),
    (Class::Decrement, "decr"),
    (Class::Flush, "flush"),
    (Class::Other, "other"),
];

/// How an operation has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    Answered(Status),
    /// The cluster did not answer.
    Unavailable,
    /// Its decoder has refused it.
    Rejected(Reason),
}

/// An operation that has ended, or a run of equal ones.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call {
    pub class: Class,
    pub ending: Ending,
    pub count: u64,
    /// Of keys and values.
    pub bytes_in: usize,
    /// Of values.
    pub bytes_out: usize,
}

pub(crate) struct Stats {
    started: Instant,
    pub connections: Counter,
    pub connections_total: Counter,
    pub rejected_connections: Counter,
    pub meta_commands: Counter,
    logins: Counter,
    failed_logins: Counter,
    pub traffic: Arc<Traffic>,
    meter: Arc<Meter>,
}

/// The totals of each class.
struct Results(BTreeMap<usize, Totals>);

impl Call {
    /// One operation without data.
    pub(crate) fn new(class: Class, ending: Ending) -> Call {
        Call { class, ending, count: 1, bytes_in: 0, bytes_out: 0 }
    }
}

impl Results {
    fn of(&self, class: Class, code: u16) -> u64 {
        self.0.get(&(class as usize)).map_or(0, |totals| totals.with_code(|found| found == code))
    }

    /// The operations of any class that have failed for `reason`.
    fn failed_with(&self, reason: Reason) -> u64 {
        let failures = self.0.values().flat_map(Totals::failures);
        failures.filter(|(found, _)| *found == reason).map(|(_, count)| count).sum()
    }

    fn answered(&self, class: Class) -> u64 {
        [DONE, MISSED, REFUSED].into_iter().map(|code| self.of(class, code)).sum()
    }
}

impl Class {
    pub(crate) fn label(self) -> &'static str {
        CLASSES[self as usize].1
    }

    pub(crate) fn of(action: &Action) -> Class {
        match action {
            Action::Get(get) if get.touch.is_some() => Class::Touch,
            Action::Get(_) => Class::Get,
            Action::Store(store) if store.cas.is_some() => Class::Cas,
            Action::Store(_) | Action::Join(..) => Class::Set,
            Action::Delete(_) => Class::Delete,
            Action::Count(count) if count.is_decrement => Class::Decrement,
            Action::Count(_) => Class::Increment,
            Action::Flush(_) => Class::Flush,
            Action::LimitMemory(_) => Class::Other,
        }
    }
}

impl Stats {
    pub(crate) fn new() -> Stats {
        Stats {
            started: Instant::now(),
            connections: Counter::default(),
            connections_total: Counter::default(),
            rejected_connections: Counter::default(),
            meta_commands: Counter::default(),
            logins: Counter::default(),
            failed_logins: Counter::default(),
            traffic: Arc::default(),
            meter: Meter::new("memcached", Some(KEYSPACE), CLASSES.map(|(_, label)| label.to_owned()).into()),
        }
    }

    /// Each operation of `call` has waited for `duration`.
    #[inline]
    pub(crate) fn record(&self, client: Client<'_>, call: &Call, duration: Duration, trace: Option<TraceId>) {
        let (code, failure) = match &call.ending {
            Ending::Answered(Status::Done) => (DONE, None),
            Ending::Answered(Status::NotFound) => (MISSED, None),
            Ending::Answered(Status::OutOfMemory) => (REFUSED, Some(&OUT_OF_MEMORY)),
            Ending::Answered(Status::NotNumeric) => (REFUSED, Some(&NOT_NUMERIC)),
            Ending::Answered(_) => (REFUSED, None),
            Ending::Unavailable => (NOT_RUN, Some(&UNAVAILABLE)),
            Ending::Rejected(reason) => (NOT_RUN, Some(reason)),
        };
        let record = Record {
            count: call.count,
            bytes_in: call.bytes_in as u64,
            bytes_out: call.bytes_out as u64,
            code,
            failure,
            ..Record::new(call.class as usize, client, duration)
        };
        self.meter.record_with_trace(&record, trace);
    }

    pub(crate) fn report_health(&self, report: &mut Report) {
        report.prompt_services.insert("memcached");
        self.meter.report(report, "memcached", &|label| match label {
            "other" => RequestKind::named("memcached commands"),
            _ => RequestKind::named(format!("memcached {label} commands")),
        });
    }

    pub(crate) fn count_login(&self, is_accepted: bool) {
        self.logins.add(1);
        self.failed_logins.add((!is_accepted).into());
    }

    /// The lines of `stats` that count this member's connections and operations.
    pub(crate) fn counts(&self) -> Vec<(&'static str, u64)> {
        let results = Results(self.meter.totals());
        let total = |class| results.answered(class);
        let mut lines = vec![
            ("uptime", self.started.elapsed().as_secs()),
            ("curr_connections", self.connections.get()),
            ("connection_structures", self.connections.get()),
            ("total_connections", self.connections_total.get()),
            ("rejected_connections", self.rejected_connections.get()),
            ("bytes_read", self.traffic.received_bytes.get()),
            ("bytes_written", self.traffic.sent_bytes.get()),
            ("auth_cmds", self.logins.get()),
            ("auth_errors", self.failed_logins.get()),
            ("cmd_get", total(Class::Get)),
            ("cmd_set", total(Class::Set) + total(Class::Cas)),
            ("cmd_flush", total(Class::Flush)),
            ("cmd_touch", total(Class::Touch)),
            ("cmd_meta", self.meta_commands.get()),
            ("cas_badval", results.of(Class::Cas, REFUSED)),
            ("store_too_large", results.failed_with(TOO_LARGE)),
            ("store_no_memory", results.failed_with(OUT_OF_MEMORY)),
            ("total_items", results.of(Class::Set, DONE) + results.of(Class::Cas, DONE)),
        ];
        for (class, hits, misses) in [
            (Class::Get, "get_hits", "get_misses"),
            (Class::Touch, "touch_hits", "touch_misses"),
            (Class::Cas, "cas_hits", "cas_misses"),
            (Class::Delete, "delete_hits", "delete_misses"),
            (Class::Increment, "incr_hits", "incr_misses"),
            (Class::Decrement, "decr_hits", "decr_misses"),
        ] {
            lines.extend([(hits, results.of(class, DONE)), (misses, results.of(class, MISSED))]);
        }
        lines
    }

    pub(crate) fn write_metrics(&self, text: &mut Text) {
        text.gauge(
            "althing_memcached_connections",
            "Open connections of memcached clients.",
            self.connections.get(),
        );
        let name = "althing_memcached_operations_total";
        text.family(name, "counter", "Memcached operations that this member answered.");
        let results = Results(self.meter.totals());
        for (class, operation) in CLASSES {
            for (result, code) in [("done", DONE), ("missed", MISSED), ("refused", REFUSED)] {
                text.sample(
                    name,
                    &format!("operation=\"{operation}\",result=\"{result}\""),
                    results.of(class, code),
                );
            }
        }
    }
}
