//! When the replicas of the memory-only keyspace have lost their memory or could be given up, for its checker.
//!
//! Who could be given up follows from the faults and the operator's steps. Asking the cluster would excuse its own mistakes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::ops::Range;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use types::sync::lock;
use workloads::redis::{Absence, Outages, Restart};

use crate::services::MEMORY_ONLY_KEYSPACE;

/// The machines whose current process has started a replica.
static HOSTS: Mutex<BTreeSet<Ipv4Addr>> = Mutex::new(BTreeSet::new());
static RESTARTS: Mutex<Vec<Restart>> = Mutex::new(Vec::new());
static SILENCES: Mutex<BTreeMap<Ipv4Addr, Silences>> = Mutex::new(BTreeMap::new());

/// When one host was cut off or paused, in the simulation's time.
#[derive(Default)]
struct Silences {
    /// Ascending, and without overlaps.
    spans: Vec<Range<Duration>>,
    /// From then on the cluster need not wait for it while it is silent.
    overdue_at: Option<Duration>,
}

impl Silences {
    /// Silences add up to `replace_dead_after`, since the cluster overlooks short returns.
    fn add(&mut self, mut span: Range<Duration>, replace_dead_after: Duration) {
        span.start = self.spans.last().map_or(span.start, |last| last.end.max(span.start));
        if span.is_empty() {
            return;
        }
        let earlier = self.spans.iter().map(|span| span.end - span.start).sum();
        let overdue_at = span.start + replace_dead_after.saturating_sub(earlier);
        if span.contains(&overdue_at) {
            self.set_overdue(overdue_at);
        }
        self.spans.push(span);
    }

    fn set_overdue(&mut self, at: Duration) {
        self.overdue_at = Some(self.overdue_at.map_or(at, |known| known.min(at)));
    }

    fn overdue_spans(&self) -> impl Iterator<Item = Range<Duration>> {
        let clipped = self.spans.iter().filter_map(|span| Some(span.start.max(self.overdue_at?)..span.end));
        clipped.filter(|span| !span.is_empty())
    }
}

/// Takes a line of a member's log. Asking who hosts the keyspace would miss the replicas that move during faults.
pub fn note_log(host: Ipv4Addr, text: &str) {
    // A line that sums up many groups names none of them.
    let may_name_it = || text.contains(MEMORY_ONLY_KEYSPACE) || !text.contains("keyspace=");
    if text.starts_with("started a group") && may_name_it() {
        lock(&HOSTS).insert(host);
    }
}

/// A member was told to stop, which its replicas may do long before its process. Only the controller may call this, since it reads
/// the clients' clock.
pub fn note_stop(host: Ipv4Addr) {
    if lock(&HOSTS).contains(&host) {
        let at = Instant::now();
        lock(&RESTARTS).push(Restart { host, at });
    }
}

/// The same for the end of a member's process.
pub fn note_exit(host: Ipv4Addr) {
    note_stop(host);
    lock(&HOSTS).remove(&host);
}

/// A member is cut off or paused from now on.
pub fn note_silence(host: Ipv4Addr, lasts: Duration, replace_dead_after: Duration) {
    if lock(&HOSTS).contains(&host) {
        let now = sim_env::now();
        lock(&SILENCES).entry(host).or_default().add(now..now + lasts, replace_dead_after);
    }
}

/// The operator is removing a member, so the cluster does not wait for it if it falls silent.
pub fn note_removal(host: Ipv4Addr) {
    if lock(&HOSTS).contains(&host) {
        let now = sim_env::now();
        lock(&SILENCES).entry(host).or_default().set_overdue(now);
    }
}

/// All so far. Only the controller may call this.
pub fn all() -> Outages {
    let clock = Instant::now();
    let now = sim_env::now();
    let on_clock = |at: Duration| clock + at - now;
    let mut absences = Vec::new();
    for (&host, silences) in lock(&SILENCES).iter() {
        absences.extend(silences.overdue_spans().map(|span| Absence {
            host,
            from: on_clock(span.start),
            until: on_clock(span.end),
        }));
    }
    Outages { restarts: lock(&RESTARTS).clone(), absences }
}
