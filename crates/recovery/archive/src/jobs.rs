//! The slow work of the archive, which runs beside the shipping of entries. Each kind has one job at a time.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt};
use keyspaces::GroupId;
use keyspaces::export::Export;
use report::failure::Failure;
use sha2::{Digest, Sha256};
use streams::{Count, Cut};
use timeline::index::{Base, Copied, Copy, Revision, StateDigest, Stream};
use timeline::{Depth, Index, Replayer, Timeline, Writer, time};
use tokio::task::JoinSet;
use tokio::time::Instant;
use types::Slot;

use crate::Archive;
use crate::shipper::Shipper;

/// Counting and digests pause this many times as long as they ran.
const REST_FACTOR: u32 = 20;
const COUNT_TIMEOUT: Duration = Duration::from_secs(60);
/// A verification that has failed is repeated after this long, at most.
const REVERIFY_MS: i64 = 600_000;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    /// Bases, copies and sweeps: a sweep must not see a file that the index lacks yet.
    Files,
    Counts,
    Digests,
    Verification,
}

enum Done {
    Base(u64, Base),
    /// `None` if the keyspace has not changed.
    Copy(u64, Option<Copy>),
    Swept,
    Measured(Vec<Measurement>),
    /// The moment that is proved.
    Verified(Option<i64>),
}

/// What a replica has said of its state. That may be ahead of the archive, so it waits until the entries up to `slot` are shipped.
struct Measurement {
    group: u64,
    lineage: u32,
    slot: u64,
    /// The stream's slot and the archive's end when it was asked for.
    since: (u64, i64),
    value: Value,
}

enum Value {
    Count(Count),
    Digest(String),
}

#[derive(Default)]
pub(crate) struct Jobs {
    running: JoinSet<(Kind, Duration, Result<Done, Failure>)>,
    /// When each kind may run again; `None` while it runs.
    next: BTreeMap<Kind, Option<Instant>>,
    finished: Vec<(Kind, Duration, Result<Done, Failure>)>,
    waiting: Vec<Measurement>,
    /// [`Measurement::since`] of each group's last count.
    counted: BTreeMap<u64, (u64, i64)>,
    pub(crate) has_garbage: bool,
}

impl Jobs {
    pub(crate) async fn finished(&mut self) {
        match self.running.join_next().await {
            Some(outcome) => self.finished.push(outcome.expect("a job of the archive has panicked")),
            None => std::future::pending().await,
        }
    }

    fn is_due(&self, kind: Kind) -> bool {
        self.next.get(&kind).is_none_or(|next| next.is_some_and(|next| next <= Instant::now()))
    }

    fn start(&mut self, kind: Kind, job: impl Future<Output = Result<Done, Failure>> + Send + 'static) {
        self.next.insert(kind, None);
        self.running.spawn(async move {
            let begun = Instant::now();
            let outcome = job.await;
            (kind, begun.elapsed(), outcome)
        });
    }
}

impl Shipper {
    pub(crate) fn collect_jobs(&mut self) {
        while let Some(outcome) = self.jobs.running.try_join_next() {
            self.jobs.finished.push(outcome.expect("a job of the archive has panicked"));
        }
        for (kind, took, outcome) in std::mem::take(&mut self.jobs.finished) {
            let rest = match (&outcome, kind) {
                (Err(_), _) => self.archive.settings.interval.max(took),
                (_, Kind::Counts | Kind::Digests) => {
                    self.archive.cut_period().max(REST_FACTOR * took.min(COUNT_TIMEOUT / 4))
                }
                _ => Duration::ZERO,
            };
            self.jobs.next.insert(kind, Some(Instant::now() + rest));
            self.record(kind, outcome);
        }
        for measurement in std::mem::take(&mut self.jobs.waiting) {
            let Measurement { group, lineage, slot, since, .. } = measurement;
            let stream = self
                .recorder
                .index
                .streams
                .get_mut(&group)
                .filter(|it| it.lineage == lineage && it.ended_ms.is_none());
            let Some(stream) = stream else { continue };
            match measurement.value {
                _ if stream.slot < slot => self.jobs.waiting.push(measurement),
                Value::Count(count) => {
                    stream.size_bytes = count.size_bytes;
                    stream.revision =
                        count.revision.map(|value| Revision { value, slot: since.0, time_ms: since.1 });
                    self.is_urgent |=
                        stream.keys == 0 && count.keys > 0 && !self.jobs.counted.contains_key(&group);
                    self.recorder.set_keys(group, count.keys, self.jobs.counted.insert(group, since));
                }
                Value::Digest(value) => {
                    if let Some(base) =
                        stream.bases.iter_mut().rfind(|base| base.lineage == lineage && base.slot <= slot)
                    {
                        base.digest = Some(StateDigest { slot, value, moment_ms: since.1 });
                    }
                }
            }
        }
    }

    fn record(&mut self, kind: Kind, outcome: Result<Done, Failure>) {
        let (index, now_ms) = (&mut self.recorder.index, time::now_ms());
        if kind == Kind::Verification {
            (index.verification.ended_ms, index.verification.has_failed) = (Some(now_ms), outcome.is_err());
        }
        self.is_urgent |=
            matches!(outcome, Ok(Done::Base(..) | Done::Copy(_, Some(_)))) || kind == Kind::Verification;
        match outcome {
            Ok(Done::Base(group, base)) => self.recorder.add_base(group, base),
            Ok(Done::Copy(id, copy)) => {
                if let Some(copied) = index.copied.get_mut(&id) {
                    copied.checked_ms = Some(now_ms);
                    copied.copies.extend(copy);
                }
            }
            Ok(Done::Swept) => {}
            Ok(Done::Measured(measurements)) => self.jobs.waiting.extend(measurements),
            Ok(Done::Verified(proved_ms)) => {
                index.verification.proved_ms = index.verification.proved_ms.max(proved_ms)
            }
            Err(failure) if kind == Kind::Verification => {
                self.archive.fail("verify the continuous archive", &failure)
            }
            Err(failure) => self.archive.fail("keep the bases of the continuous archive", &failure),
        }
    }

    /// The index must be stored first if a job has just added a file to it.
    pub(crate) async fn start_jobs(&mut self) {
        let Some(cut) = self.last_cut.clone() else { return };
        if self.jobs.is_due(Kind::Files) && !self.is_urgent {
            self.start_file_job(&cut).await;
        }
        let (settings, now_ms) = (self.archive.settings, time::now_ms());
        let counted = self.jobs.counted.clone();
        self.measure(Kind::Counts, &cut, |group, stream| {
            counted.get(&group).is_none_or(|(slot, _)| *slot != stream.slot)
        });
        let digest_age_ms = time::millis(settings.base_interval.min(settings.verify_interval / 2));
        self.measure(Kind::Digests, &cut, |_, stream| {
            let is_old = |digest: &StateDigest| {
                digest.slot < stream.slot && now_ms - digest.moment_ms >= digest_age_ms
            };
            stream
                .base()
                .is_some_and(|base| base.ready_ms.is_some() && base.digest.as_ref().is_none_or(is_old))
        });
        let (last, period_ms) = (self.recorder.index.verification, time::millis(settings.verify_interval));
        let period_ms = if last.has_failed { period_ms.min(REVERIFY_MS) } else { period_ms };
        let has_digests = |index: &&Index| {
            index.live_streams().all(|(_, it)| it.bases.last().is_none_or(|base| base.digest.is_some()))
        };
        if self.jobs.is_due(Kind::Verification)
            && last.ended_ms.is_none_or(|ended_ms| now_ms - ended_ms >= period_ms)
            && let Some(index) =
                self.stored.as_ref().filter(|index| index.start_ms.is_some()).filter(has_digests)
        {
            self.jobs.start(
                Kind::Verification,
                verify(self.archive.clone(), self.timeline.clone(), index.clone()),
            );
        }
    }

    async fn start_file_job(&mut self, cut: &Cut) {
        let (archive, timeline, writer) =
            (self.archive.clone(), self.timeline.clone(), self.recorder.writer().clone());
        let (index, now_ms, cluster) = (&self.recorder.index, time::now_ms(), &archive.cluster);
        let [base_interval_ms, retention_ms] =
            [archive.settings.base_interval, archive.settings.retention].map(time::millis);
        let key = timeline.keys().map(|keys| keys.current().id().to_string());
        let is_outdated = |stream: &Stream, base: &Base| {
            let (age_ms, file) = (now_ms - base.taken_ms, base.file.as_ref());
            let saves_replay =
                age_ms >= base_interval_ms && stream.entry_bytes >= file.map_or(0, |file| file.bytes);
            // If this base or an entry after it is damaged, only a new one makes the next moments restorable.
            let is_suspect = index.verification.has_failed && age_ms >= base_interval_ms;
            stream.slot > base.slot && (saves_replay || age_ms >= retention_ms / 4)
                || is_suspect
                || file.is_some_and(|file| file.key != key)
        };
        let mut due = Vec::new();
        for point in &cut.points {
            let Some(stream) = index.streams.get(&point.group.0) else { continue };
            if stream.base().is_none_or(|base| is_outdated(stream, base)) {
                let slot = if stream.broken.is_some() { point.slot } else { Slot(stream.slot) };
                due.push((stream.base().map(|base| base.taken_ms), point.group, slot));
            }
        }
        let is_unchecked = |copied: &Copied| {
            copied.checked_ms.is_none_or(|checked_ms| now_ms - checked_ms >= base_interval_ms)
                || copied.checked_ms < archive.board.awaited_ms(Some(&copied.keyspace))
        };
        let copied = index.copied.iter().filter(|(_, it)| it.ended_ms.is_none() && is_unchecked(it));
        let (copied, base) = (copied.min_by_key(|(_, it)| it.checked_ms), due.into_iter().min());
        if let Some((None, ..)) = base {
            // A gap lasts until this base is stored, so it comes first.
        } else if self.jobs.has_garbage
            && self.jobs.next.get(&Kind::Verification) != Some(&None)
            && let Some(stored) = self.stored.clone()
        {
            let sweep = self.sweep(stored);
            self.jobs.has_garbage = false;
            return self.jobs.start(Kind::Files, async { sweep.await.map(|()| Done::Swept) });
        } else if let Some((&id, copied)) = copied {
            let known =
                copied.copies.last().filter(|copy| copy.file.key == key).map(|copy| copy.checksum.clone());
            let job = copy(archive.clone(), (timeline, writer), (id, copied.keyspace.clone()), known);
            // One that fails must not keep the others waiting.
            self.recorder.index.copied.entry(id).or_default().checked_ms =
                Some(now_ms - base_interval_ms * 7 / 8);
            return self.jobs.start(Kind::Files, job);
        }
        let Some((_, group, slot)) = base else { return };
        let (cluster, hosts) = (cluster.clone(), cluster.sources(cut, group, None));
        // A broken stream goes on at its checkpoint, so that must be known now. Otherwise no entry waits for a replica that is slow.
        let mut opened = None;
        if index.streams[&group.0].broken.is_some() {
            let Ok(found) = cluster.checkpoint(&hosts, group, slot).await else { return };
            opened = Some(found);
        }
        let base =
            self.recorder.begin_base(group.0, opened.as_ref().map_or(slot.0, |(slot, _)| slot.0), now_ms);
        self.jobs.start(Kind::Files, async move {
            let (slot, chunks) = match opened {
                Some(opened) => opened,
                None => cluster.checkpoint(&hosts, group, slot).await.map_err(Failure::new)?,
            };
            let file = Some(timeline.write_file(&writer, group.0, chunks).await?);
            Ok(Done::Base(group.0, Base { slot: slot.0, file, ..base }))
        });
    }

    fn measure(&mut self, kind: Kind, cut: &Cut, is_due: impl Fn(u64, &Stream) -> bool) {
        if !self.jobs.is_due(kind) {
            return;
        }
        let (cluster, index, mut wanted) = (self.archive.cluster.clone(), &self.recorder.index, Vec::new());
        for (group, stream) in
            index.live_streams().filter(|(group, stream)| stream.broken.is_none() && is_due(*group, stream))
        {
            let is_same = |it: &Measurement| {
                it.group == group && matches!(it.value, Value::Count(_)) == (kind == Kind::Counts)
            };
            if !self.jobs.waiting.iter().any(is_same) {
                let hosts = cluster.sources(cut, GroupId(group), None);
                wanted.push((group, stream.lineage, (stream.slot, index.end_ms), hosts));
            }
        }
        if wanted.is_empty() {
            return;
        }
        self.jobs.start(kind, async move {
            let mut measurements = Vec::new();
            for (group, lineage, since, hosts) in wanted {
                let mut found = None;
                if kind == Kind::Digests {
                    found = cluster
                        .digest(&hosts, GroupId(group), Slot(since.0))
                        .await
                        .ok()
                        .map(|digest| (digest.slot, Value::Digest(digest.value)));
                } else {
                    for host in hosts {
                        let count = cluster.count(host, GroupId(group), None, COUNT_TIMEOUT).await;
                        if let Some(count) = count.ok().filter(|count| count.applied.0 >= since.0) {
                            found = Some((count.applied, Value::Count(count)));
                            break;
                        }
                    }
                }
                measurements.extend(found.map(|(slot, value)| Measurement {
                    group,
                    lineage,
                    slot: slot.0,
                    since,
                    value,
                }));
            }
            Ok(Done::Measured(measurements))
        });
    }
}

/// Stores a keyspace that has no log, unless its file has the checksum `known`.
async fn copy(
    archive: Arc<Archive>,
    (timeline, writer): (Timeline, Writer),
    (id, keyspace): (u64, String),
    known: Option<String>,
) -> Result<Done, Failure> {
    let failed = |error: io::Error| Failure::new(format_args!("keyspace {keyspace}: {error}"));
    if known.is_some() {
        let (mut data, mut digest) =
            (archive.cluster.export(&keyspace, false).await.map_err(failed)?.data, Sha256::new());
        while let Some(chunk) = data.try_next().await.map_err(failed)? {
            digest.update(chunk);
        }
        if Some(hexadecimal(digest)) == known {
            return Ok(Done::Copy(id, None));
        }
    }
    let (Export { data, gaps, .. }, digest) = (
        archive.cluster.export(&keyspace, false).await.map_err(failed)?,
        Arc::new(Mutex::new(Sha256::new())),
    );
    let fed = digest.clone();
    let data = data.inspect_ok(move |chunk| fed.lock().unwrap_or_else(PoisonError::into_inner).update(chunk));
    let file = timeline.write_file(&writer, id, data.boxed()).await?;
    let checksum = hexadecimal(digest.lock().unwrap_or_else(PoisonError::into_inner).clone());
    Ok(Done::Copy(id, Some(Copy { file, time_ms: time::now_ms(), checksum, gaps })))
}

fn hexadecimal(digest: Sha256) -> String {
    digest.finalize().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Replays the newest moment from the destination, one shard at a time, if this member has the room for the largest.
async fn verify(archive: Arc<Archive>, timeline: Timeline, index: Index) -> Result<Done, Failure> {
    let keyspaces = archive.cluster.keyspaces();
    for (_, stream) in index.live_streams() {
        let in_memory = keyspaces
            .model(&stream.model)
            .and_then(|model| model.history())
            .is_some_and(|it| it.replays_in_memory());
        let fits = match in_memory {
            true => budget::memory::usage()
                .is_none_or(|usage| usage.keyspace_bytes + stream.size_bytes <= usage.keyspace_bytes_max),
            false => budget::disk::admit(2 * stream.size_bytes).is_ok(),
        };
        if !fits {
            return Err(Failure::new(format_args!(
                "this member has no room to replay a shard of {}",
                stream.keyspace
            ))
            .next("run `althing snapshot verify` on another machine"));
        }
    }
    tokio::fs::remove_dir_all(&archive.scratch).await.ok(); // it is there only after a crash
    tokio::fs::create_dir(&archive.scratch).await.map_err(Failure::new)?;
    let scratch = destination::private_directory(&archive.scratch)?;
    let proof = Replayer::new(timeline, index, keyspaces.models(), scratch.path().to_owned())
        .verify(Depth::Newest)
        .await;
    tokio::fs::remove_dir_all(&archive.scratch).await.ok(); // or before the next verification
    Ok(Done::Verified(proof?.proved_ms))
}
