//! Why a request is refused, and the record of refusals that `doctor` and the metrics read.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use types::sync::lock;

/// How long a refusal is reported.
const RECENT: Duration = Duration::from_secs(60);
const LOG_EVERY: Duration = Duration::from_secs(10);

sim_hooks::process_local! {
    static RECORDS: Mutex<[Record; 3]> = Mutex::new([const { Record { count: 0, last: None, logged: None } }; 3]);
}

/// What a process can run out of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    /// File descriptors.
    Descriptors,
    /// Memory.
    Memory,
    /// Space on the disk of the data directory.
    Disk,
}

/// A request was refused, and had no effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{cause}")]
pub struct Shortage {
    /// What is short.
    pub resource: Resource,
    /// Who uses it, in one line.
    pub cause: String,
}

/// The requests that were refused for one resource.
#[derive(Clone, Debug)]
pub struct Refusals {
    /// Since the start.
    pub count: u64,
    /// The cause of the last one, if that was within a minute.
    pub recent: Option<String>,
}

struct Record {
    count: u64,
    last: Option<(Instant, String)>,
    logged: Option<Instant>,
}

impl Resource {
    /// Every resource.
    pub const ALL: [Resource; 3] = [Resource::Descriptors, Resource::Memory, Resource::Disk];

    /// Its name in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Resource::Descriptors => "descriptors",
            Resource::Memory => "memory",
            Resource::Disk => "disk",
        }
    }

    /// What was refused for want of it.
    pub fn refusals(self) -> Refusals {
        let record = &lock(&RECORDS)[self as usize];
        let recent = record.last.as_ref().filter(|(at, _)| at.elapsed() < RECENT);
        Refusals { count: record.count, recent: recent.map(|(_, cause)| cause.clone()) }
    }

    /// Records a refusal.
    pub(crate) fn refuse(self, cause: String) -> Shortage {
        let (record, now) = (&mut lock(&RECORDS)[self as usize], Instant::now());
        record.count += 1;
        record.last = Some((now, cause.clone()));
        if record.logged.is_none_or(|at| now - at >= LOG_EVERY) {
            record.logged = Some(now);
            tracing::warn!(refused = record.count, "refusing requests: {cause}");
        }
        Shortage { resource: self, cause }
    }
}
