//! Syncs a small file every second, so that a disk which is slow or hangs is noticed also while nothing else is written to it.
//!
//! A member whose disk is slow or short hands its leaderships over. One whose disk hangs counts as down.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::MutexGuard;
use std::time::{Duration, Instant};

use budget::Resource;
use node::Storage;
use sim_hooks::planted;
use tokio::task::JoinSet;
use types::sync::lock;
use types::{ColdSort, NodeId};

use crate::census::INTERVAL;
use crate::cluster::Keyspaces;

/// In the data directory. Its content means nothing.
const FILE: &str = "probe";

/// The disk is judged by the median of so many syncs.
const SAMPLES: usize = 5;

/// Election timeouts after which a sync that has not ended counts as a sample, and after which the disk hangs.
const LATE_TIMEOUTS: u32 = 2;
const HUNG_TIMEOUTS: u32 = 10;

/// A disk is slow if so many of its syncs take an election timeout, and each takes so many times as long as the others' median.
const SYNCS_PER_TIMEOUT: u32 = 10;
const OUTLIER_FACTOR: u32 = 4;

/// When all disks turn slow together, the others' probes begin up to an interval later, and their reports take another.
const REPORT_LAG: Duration = INTERVAL.saturating_mul(2);

/// A disk that is slow now and then gets no leaders back for this long.
const AVOIDED_FOR: Duration = Duration::from_secs(20);

/// What is wrong with this member's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFault {
    /// Its syncs take this long, and far longer than the other members'.
    Slow(Duration),
    /// A sync has not ended for this long.
    Hung(Duration),
}

/// What the probes have shown. It reads no clock.
#[derive(Debug)]
pub(crate) struct DiskHealth {
    election_timeout: Duration,
    /// The newest last.
    samples: VecDeque<Duration>,
    syncing_since: Option<Instant>,
    /// The median of the other members' sync times.
    usual: Option<Duration>,
    /// While the disk is slow: when the others' reports would show that theirs are slow, too.
    confirmed_at: Option<Instant>,
    faulty_at: Option<Instant>,
}

impl DiskHealth {
    pub(crate) fn new(election_timeout: Duration) -> DiskHealth {
        DiskHealth {
            election_timeout,
            samples: VecDeque::new(),
            syncing_since: None,
            usual: None,
            confirmed_at: None,
            faulty_at: None,
        }
    }

    fn begin(&mut self, now: Instant) {
        self.syncing_since = Some(now);
    }

    /// A sync that fails says nothing about the time. The replicas meet that failure themselves.
    fn end(&mut self, has_succeeded: bool, now: Instant) {
        self.samples.extend(self.syncing_since.take().filter(|_| has_succeeded).map(|since| now - since));
        self.samples.drain(..self.samples.len().saturating_sub(SAMPLES));
    }

    /// A member that `is_short` of disk, or has withdrawn, may refuse the clients that come to a leader.
    fn compare(&mut self, others: Vec<Duration>, is_short: bool, now: Instant) {
        self.usual = median(others);
        let fault = self.fault(now);
        // On slow disks a transfer stops writes for several syncs. So the first member to notice waits for one more probe of the others.
        let due = now + self.measured().unwrap_or_default() + REPORT_LAG;
        self.confirmed_at = fault.map(|_| self.confirmed_at.unwrap_or(due));
        let is_faulty = match fault {
            Some(DiskFault::Slow(_)) => self.is_avoided(now) || self.confirmed_at.is_some_and(|at| at <= now),
            Some(DiskFault::Hung(_)) => true,
            None => false,
        };
        self.faulty_at = (is_short || is_faulty).then_some(now).or(self.faulty_at);
    }

    /// How long a sync takes; `None` until that is known.
    pub(crate) fn sync_time(&self, now: Instant) -> Option<Duration> {
        self.pending_for(LATE_TIMEOUTS, now).max(self.measured())
    }

    fn measured(&self) -> Option<Duration> {
        median(self.samples.iter().copied().collect()).filter(|_| self.samples.len() == SAMPLES)
    }

    fn fault(&self, now: Instant) -> Option<DiskFault> {
        let is_outlier = |own: &Duration| {
            *own * SYNCS_PER_TIMEOUT >= self.election_timeout
                && self.usual.is_some_and(|usual| *own >= OUTLIER_FACTOR * usual)
        };
        let hung = self.pending_for(HUNG_TIMEOUTS, now).map(DiskFault::Hung);
        hung.or(self.sync_time(now).filter(is_outlier).map(DiskFault::Slow))
    }

    /// Whether this member should lead nothing.
    pub(crate) fn is_avoided(&self, now: Instant) -> bool {
        self.faulty_at.is_some_and(|at| now - at < AVOIDED_FOR)
    }

    fn pending_for(&self, timeouts: u32, now: Instant) -> Option<Duration> {
        self.syncing_since.map(|since| now - since).filter(|time| *time >= timeouts * self.election_timeout)
    }
}

/// The lower of two middle values.
fn median(mut times: Vec<Duration>) -> Option<Duration> {
    times.cold_sort();
    times.get(times.len().checked_sub(1)? / 2).copied()
}

impl Keyspaces {
    /// What is wrong with this member's disk. It is probed only in a cluster of several members.
    pub fn disk_fault(&self) -> Option<DiskFault> {
        self.disk_health().fault(Instant::now())
    }

    /// Whether a member should not be forwarded to, if another can be: its disk or its commits are bad, or lately were.
    pub fn is_avoided(&self, member: NodeId) -> bool {
        if member == self.0.default.id() {
            return self.is_disk_avoided(member);
        }
        let now = Instant::now();
        let census = self.census();
        census.fitness(member, now).is_some_and(|it| it.is_avoided)
            || census.commit_times.is_avoided(member, now)
    }

    /// Whether a member's disk is slow, short or hung, or lately was.
    pub(crate) fn is_disk_avoided(&self, member: NodeId) -> bool {
        let now = Instant::now();
        match member == self.0.default.id() {
            true => self.disk_health().is_avoided(now),
            false => self.census().fitness(member, now).is_some_and(|fitness| fitness.is_avoided),
        }
    }

    /// Whether a member's syncs take so long that a quorum which needs it would lose its leader again and again.
    pub fn is_disk_too_slow(&self, member: NodeId) -> bool {
        self.sync_time(member).is_some_and(|time| 2 * time >= self.0.config.election_timeout)
    }

    pub(crate) fn sync_time(&self, member: NodeId) -> Option<Duration> {
        let now = Instant::now();
        match member == self.0.default.id() {
            true => {
                let health = self.disk_health();
                health.pending_for(1, now).max(health.sync_time(now))
            }
            false => {
                self.census().fitness(member, now).and_then(|it| it.sync_micros).map(Duration::from_micros)
            }
        }
    }

    pub(crate) fn disk_health(&self) -> MutexGuard<'_, DiskHealth> {
        lock(&self.0.disk_health)
    }
}

/// Runs until it is dropped.
pub(crate) async fn run(keyspaces: Keyspaces) {
    let Storage::Directory(data_dir) = &keyspaces.config().storage else {
        return std::future::pending().await;
    };
    keyspaces.wait_to_take_part().await;
    let mut probes = JoinSet::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let others = keyspaces.census().sync_times_of_others(Instant::now());
        let is_short = budget::disk::shortage(0).is_some()
            || budget::memory::shortages().values().any(|shortage| shortage.resource == Resource::Disk)
            || budget::withdrawal::cause().is_some();
        keyspaces.disk_health().compare(
            others,
            is_short && keyspaces.default_store().trusts_peers(),
            Instant::now(),
        );
        probes.try_join_next();
        let is_wanted =
            keyspaces.default_store().trusts_peers() && keyspaces.default_store().members().len() > 1;
        planted!(IdleDiskIsNotProbed => continue);
        if is_wanted && probes.is_empty() {
            let (health, path) = (keyspaces.0.disk_health.clone(), data_dir.join(FILE));
            probes.spawn_blocking(move || {
                lock(&health).begin(Instant::now());
                let has_succeeded = probe(&path).is_ok();
                lock(&health).end(has_succeeded, Instant::now());
            });
        }
    }
}

fn probe(path: &Path) -> io::Result<()> {
    let file = File::options().write(true).create(true).truncate(false).open(path)?;
    file.write_all_at(&[0; 512], 0)?;
    file.sync_data()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn after(own_ms: &[u64], others_ms: &[u64], now: Instant) -> DiskHealth {
        let mut health = DiskHealth::new(SECOND);
        for ms in own_ms {
            health.begin(now);
            health.end(true, now + Duration::from_millis(*ms));
        }
        health.compare(others_ms.iter().copied().map(Duration::from_millis).collect(), false, now);
        health
    }

    #[test]
    fn only_a_disk_that_is_lastingly_slower_than_the_others_is_slow() {
        let now = Instant::now();
        let is_slow = |own: &[u64], others: &[u64]| after(own, others, now).fault(now).is_some();
        assert!(is_slow(&[1, 1, 400, 400, 400], &[2, 3]));
        assert!(is_slow(&[400; 5], &[2, 400]), "two of three are slow");
        assert!(!is_slow(&[1, 900, 1, 900, 1], &[2, 3]), "single syncs are slow");
        assert!(!is_slow(&[400; 5], &[300, 300]), "all are slow");
        assert!(!is_slow(&[50; 5], &[1, 1]), "it is fast enough");
        assert!(!is_slow(&[400; 5], &[]));
    }

    #[test]
    fn a_member_is_avoided_only_if_the_others_are_still_quick_after_their_next_probe() {
        let (now, slow) = (Instant::now(), Duration::from_millis(1_500));
        let avoided_after = |others_slow_from: u32| {
            let mut health = after(&[1, 1, 1_500, 1_500, 1_500], &[1, 1], now);
            (0..10).find(|&second| {
                let theirs = if second < others_slow_from { Duration::from_millis(1) } else { slow };
                health.compare(vec![theirs; 2], false, now + second * SECOND);
                health.is_avoided(now + second * SECOND)
            })
        };
        assert_eq!([1, 4, u32::MAX].map(avoided_after), [None, None, Some(4)]);
    }

    #[test]
    fn a_sync_that_does_not_end_is_slow_and_then_hung_and_the_member_is_avoided_for_a_while() {
        let now = Instant::now();
        let mut health = after(&[1; 5], &[1, 1], now);
        health.begin(now);
        let faults = [1, 2, 10].map(|seconds| health.fault(now + seconds * SECOND));
        assert_eq!(faults, [None, Some(DiskFault::Slow(2 * SECOND)), Some(DiskFault::Hung(10 * SECOND))]);
        health.compare(Vec::new(), false, now + 10 * SECOND);
        health.end(true, now + 11 * SECOND);
        assert_eq!(health.fault(now + 11 * SECOND), None);
        assert_eq!([29, 30].map(|seconds| health.is_avoided(now + seconds * SECOND)), [true, false]);
    }
}
