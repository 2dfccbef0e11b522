//! This member's counters, for `stats` and `/metrics`.

use std::time::Instant;

use metrics::Counter;
use redis_machine::memcached::{Action, Reply, Status};
use redis_store::{Summary, unix_ms};
use serving::failures::{Failures, Reason, RequestKind};
use serving::health::Report;
use serving::prometheus::Text;

use crate::command::VERSION;

pub(crate) type Lines = Vec<(&'static str, String)>;

const OUT_OF_MEMORY: Reason = Reason::failure("out of memory", "raise the keyspace's limit, or let it evict");

/// What an operation counts as.
#[derive(Clone, Copy)]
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

#[derive(Default)]
struct Results {
    done: Counter,
    missed: Counter,
    refused: Counter,
    failures: Failures,
}

pub(crate) struct Stats {
    started: Instant,
    pub connections: Counter,
    pub connections_total: Counter,
    pub requests: serving::health::RequestCounters,
    results: [Results; CLASSES.len()],
}

/// Counts a value that a decoder has refused.
pub(crate) fn note_too_large() {
    let reason =
        Reason::rejection("object too large for cache", "store less, or raise the keyspace's item-bytes");
    serving::refusals::note_failure("memcached writes", reason);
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
            requests: Default::default(),
            results: Default::default(),
        }
    }

    pub(crate) fn count(&self, class: Class, reply: &Reply) {
        let results = &self.results[class as usize];
        match reply.status {
            Status::Done => results.done.add(1),
            Status::NotFound => results.missed.add(1),
            status => {
                results.refused.add(1);
                if status == Status::OutOfMemory {
                    self.requests.record_error(OUT_OF_MEMORY.error);
                    results.failures.add(OUT_OF_MEMORY);
                } else if status == Status::NotNumeric {
                    results.failures.add(Reason::mistake("the value is not a number"));
                }
            }
        }
    }

    pub(crate) fn report_health(&self, report: &mut Report) {
        self.requests.report("memcached", report);
        report.prompt_services.insert("memcached");
        for ((_, label), Results { done, missed, refused, failures }) in CLASSES.iter().zip(&self.results) {
            failures.report(report, &|| {
                (
                    RequestKind::named(format!("memcached {label} commands")),
                    done.get() + missed.get() + refused.get(),
                )
            });
        }
    }

    /// The answer to `stats GROUP`; `None` for a group that does not exist.
    pub(crate) fn lines(&self, group: &[u8], summary: &Summary, item_bytes: Option<usize>) -> Option<Lines> {
        let limit = summary.settings.text("maxmemory").to_owned();
        match group {
            b"" => Some(self.general(summary, limit)),
            b"settings" => Some(vec![
                ("maxbytes", limit),
                ("item_size_max", item_bytes.unwrap_or(1 << 20).to_string()),
                ("evictions", "on".to_owned()),
                ("cas_enabled", "yes".to_owned()),
            ]),
            // There are no slabs. Monitoring tools ask for these all the same.
            b"items" | b"slabs" | b"cachedump" => Some(Vec::new()),
            _ => None,
        }
    }

    fn general(&self, summary: &Summary, limit: String) -> Lines {
        let of = |class: Class| &self.results[class as usize];
        let total = |class| of(class).done.get() + of(class).missed.get() + of(class).refused.get();
        let keyspace = &summary.statistics;
        let mut lines = vec![("version", VERSION.to_owned()), ("limit_maxbytes", limit)];
        let numbers = [
            ("pid", std::process::id().into()),
            ("uptime", self.started.elapsed().as_secs()),
            ("time", unix_ms().unsigned_abs() / 1000),
            ("pointer_size", usize::BITS.into()),
            ("curr_connections", self.connections.get()),
            ("total_connections", self.connections_total.get()),
            ("cmd_get", total(Class::Get)),
            ("cmd_set", total(Class::Set) + total(Class::Cas)),
            ("cmd_flush", total(Class::Flush)),
            ("cmd_touch", total(Class::Touch)),
            ("cas_badval", of(Class::Cas).refused.get()),
            ("bytes", keyspace.used_memory),
            ("curr_items", keyspace.keys[0].0 as u64),
            ("total_items", of(Class::Set).done.get() + of(Class::Cas).done.get()),
            ("evictions", keyspace.counters.evicted),
        ];
        lines.extend(numbers.map(|(name, number)| (name, number.to_string())));
        for (class, hits, misses) in [
            (Class::Get, "get_hits", "get_misses"),
            (Class::Touch, "touch_hits", "touch_misses"),
            (Class::Cas, "cas_hits", "cas_misses"),
            (Class::Delete, "delete_hits", "delete_misses"),
            (Class::Increment, "incr_hits", "incr_misses"),
            (Class::Decrement, "decr_hits", "decr_misses"),
        ] {
            lines.extend([
                (hits, of(class).done.get().to_string()),
                (misses, of(class).missed.get().to_string()),
            ]);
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
        for (class, operation) in CLASSES {
            let Results { done, missed, refused, .. } = &self.results[class as usize];
            for (result, count) in [("done", done), ("missed", missed), ("refused", refused)] {
                text.sample(name, &format!("operation=\"{operation}\",result=\"{result}\""), count.get());
            }
        }
    }
}
