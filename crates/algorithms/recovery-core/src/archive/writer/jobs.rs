//! The slow work, which runs beside the shipping of entries.
//!
//! **Invariant** (`OneJobOfEachKind`): each [`JobKind`] has one job at a time, and each job is answered once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use types::{Now, Time, assert_invariant, planted};

use super::{Count, Measured, Output, Writer};
use crate::archive::index::{Base, Copied, Copy, Merge, StoredFile, Stream};
use crate::archive::{FileName, Index, Inspection, millis};

/// Counts, digests and audits pause this many times as long as they ran, but no longer than the maximum.
const REST_FACTOR: u32 = 20;
const REST_MAX: Duration = Duration::from_secs(300);
/// A verification that has failed is repeated after this long, at most.
const REVERIFY_MS: i64 = 600_000;

/// Jobs of different kinds run side by side.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum JobKind {
    /// [`Job::Base`].
    Base,
    /// [`Job::Copy`].
    Copy,
    /// [`Job::Count`].
    Count,
    /// [`Job::Digest`].
    Digest,
    /// [`Job::Verify`].
    Verify,
    /// [`Job::Merge`].
    Merge,
    /// [`Job::Audit`].
    Audit,
    /// [`Job::Delete`].
    Delete,
    /// [`Job::Mark`].
    Mark,
}

/// One piece of slow work.
#[derive(Clone, Debug)]
pub enum Job {
    /// Get a checkpoint of a group at `slot` or later, report its slot to [`Writer::handle_checkpoint`], and store it as the base `name`.
    Base {
        /// The group.
        group: u64,
        /// The least slot.
        slot: u64,
        /// The file's name.
        name: String,
    },
    /// Store a backup file of a keyspace without a log as the base `name`, unless it has the checksum `known`.
    Copy {
        /// The keyspace.
        keyspace: String,
        /// The file's name.
        name: String,
        /// Of its newest copy.
        known: Option<String>,
    },
    /// For each group, count the keys of a replica that has applied this slot.
    Count(Vec<(u64, u64)>),
    /// The same for digests.
    Digest(Vec<(u64, u64)>),
    /// Replay the newest moment of this stored index, and compare it with its digests.
    Verify(Arc<Index>),
    /// Store the contents of some files in one.
    Merge(Merge),
    /// Inspect the timeline.
    Audit,
    /// Delete these files, if a quorum confirms that this member still leads.
    Delete(Vec<FileName>),
    /// Write the destination's marker again, with the id that the cluster knows, if the timeline's directory is there.
    Mark,
}

/// The result of a job that has not failed.
#[derive(Clone, Debug)]
pub enum Done {
    /// Its file.
    Base(StoredFile),
    /// `None` if the keyspace has not changed. The writer sets the copy's time.
    Copy(Option<Copy>),
    /// The answers, which may lack some groups.
    Count(Vec<Measured<Count>>),
    /// The same.
    Digest(Vec<Measured<String>>),
    /// The moment that is proved, if any.
    Verify(Option<i64>),
    /// Whether the file is stored. If not, one of its sources is damaged.
    Merge(bool),
    /// What was found, and whether the destination has the marker that the cluster knows.
    Audit(Inspection, bool),
    /// They are gone.
    Delete,
    /// It is written, or a lock keeps the old one.
    Mark,
}

#[derive(Debug, Default)]
pub(super) struct Jobs {
    lanes: BTreeMap<JobKind, Lane>,
    base: Option<BaseJob>,
    /// The id of the keyspace that is being copied.
    copying: Option<u64>,
    pub(super) merging: Option<Merge>,
    /// When each group or keyspace was last tried, so that one that fails does not keep the others waiting.
    tried: BTreeMap<u64, Time>,
    /// The time in the name of the last base. No two get the same.
    named_ms: i64,
    /// How many deletions in a row have failed.
    pub(super) failed_deletions: u32,
}

#[derive(Clone, Copy, Debug)]
enum Lane {
    Running { since: Time },
    Resting { until: Time },
}

#[derive(Debug)]
enum BaseJob {
    /// The checkpoint's slot is not known yet. No entry after it is in a segment before this one.
    Opening {
        group: u64,
        lineage: u32,
        segment: u64,
    },
    Uploading {
        group: u64,
        base: Base,
    },
}

impl Job {
    /// What [`Writer::handle_job`] takes.
    pub fn kind(&self) -> JobKind {
        match self {
            Job::Base { .. } => JobKind::Base,
            Job::Copy { .. } => JobKind::Copy,
            Job::Count(_) => JobKind::Count,
            Job::Digest(_) => JobKind::Digest,
            Job::Verify(_) => JobKind::Verify,
            Job::Merge(_) => JobKind::Merge,
            Job::Audit => JobKind::Audit,
            Job::Delete(_) => JobKind::Delete,
            Job::Mark => JobKind::Mark,
        }
    }
}

impl Jobs {
    /// The first segment that the base under way needs.
    pub(super) fn kept_segment(&self) -> u64 {
        match &self.base {
            Some(
                BaseJob::Opening { segment, .. } | BaseJob::Uploading { base: Base { segment, .. }, .. },
            ) => *segment,
            None => u64::MAX,
        }
    }

    /// The base that is being uploaded will not be added, if it is of `group` and goes beyond `slot`.
    pub(super) fn drop_base_after(&mut self, group: u64, slot: u64) {
        self.base.take_if(
            |job| matches!(job, BaseJob::Uploading { group: own, base } if *own == group && base.slot > slot),
        );
    }

    fn is_free(&self, now: Time, kind: JobKind) -> bool {
        self.lanes.get(&kind).is_none_or(|lane| matches!(lane, Lane::Resting { until } if *until <= now))
    }
}

impl Writer {
    /// The checkpoint of the running [`Job::Base`] is at `slot`.
    pub fn handle_checkpoint(&mut self, slot: u64) {
        let Some(BaseJob::Opening { group, lineage, segment }) = self.jobs.base else { return };
        let is_current =
            self.recorder.index.streams.get(&group).is_some_and(|stream| stream.lineage == lineage);
        self.jobs.base = is_current.then(|| BaseJob::Uploading {
            group,
            base: Base { segment, ..self.recorder.begin_base(group, slot) },
        });
    }

    /// A job has ended; `None` if it has failed.
    pub fn handle_job(&mut self, now: Now, kind: JobKind, done: Option<Done>) {
        let lane = self.jobs.lanes.get(&kind).copied();
        assert_invariant!(
            matches!(lane, Some(Lane::Running { .. })),
            OneJobOfEachKind,
            "{kind:?} is {lane:?}"
        );
        let took =
            if let Some(Lane::Running { since }) = lane { now.mono.since(since) } else { Duration::ZERO };
        if kind == JobKind::Delete {
            self.jobs.failed_deletions = if done.is_some() { 0 } else { self.jobs.failed_deletions + 1 };
        }
        let until = now.mono + self.rest(kind, took, done.is_some());
        self.jobs.lanes.insert(kind, Lane::Resting { until });
        match (kind, done) {
            (JobKind::Base, done) => self.finish_base(done),
            (JobKind::Copy, done) => self.finish_copy(now, done),
            (JobKind::Verify, done) => self.finish_verification(done),
            (_, Some(Done::Count(counts))) => self.measurements.counts.receive(counts),
            (_, Some(Done::Digest(digests))) => self.measurements.digests.receive(digests),
            (_, Some(Done::Merge(is_stored))) => self.finish_merge(is_stored),
            (_, Some(Done::Audit(found, is_home))) => {
                let due = self.audit(now.mono, &found, is_home);
                if !due.is_empty() && self.jobs.is_free(now.mono, JobKind::Delete) {
                    self.start(now.mono, Job::Delete(due));
                }
                if self.jobs.is_free(now.mono, JobKind::Mark) && self.take_marker_renewal(&found, is_home) {
                    self.start(now.mono, Job::Mark);
                }
            }
            _ => {}
        }
    }

    fn rest(&self, kind: JobKind, took: Duration, has_succeeded: bool) -> Duration {
        let proportional = REST_MAX.min(REST_FACTOR * took);
        match kind {
            // A lock may last for months, and each attempt costs a request for every file.
            JobKind::Delete if !has_succeeded => {
                let factor = 2_u32.saturating_pow(self.jobs.failed_deletions - 1);
                self.settings.interval.saturating_mul(factor).min(self.settings.deletion_delay)
            }
            _ if !has_succeeded => self.settings.interval,
            JobKind::Count | JobKind::Digest => self.settings.cut_period().max(proportional),
            // Only an audit renews the marker (`NeedsNoOldFile`).
            JobKind::Audit => self.settings.interval.max(proportional.min(self.settings.retention / 2)),
            _ => Duration::ZERO,
        }
    }

    pub(super) fn start_jobs(&mut self, now: Time) {
        self.record_measurements();
        for kind in [
            JobKind::Base,
            JobKind::Copy,
            JobKind::Count,
            JobKind::Digest,
            JobKind::Verify,
            JobKind::Merge,
            JobKind::Audit,
        ] {
            if self.jobs.is_free(now, kind)
                && let Some(job) = self.next_job(now, kind)
            {
                self.start(now, job);
            }
        }
    }

    fn start(&mut self, now: Time, job: Job) {
        self.jobs.lanes.insert(job.kind(), Lane::Running { since: now });
        self.outputs.push_back(Output::Job(job));
    }

    fn next_job(&mut self, now: Time, kind: JobKind) -> Option<Job> {
        match kind {
            JobKind::Base => self.next_base(now),
            JobKind::Copy => self.next_copy(now),
            JobKind::Count => Some(self.ask_for_counts()).filter(|asked| !asked.is_empty()).map(Job::Count),
            JobKind::Digest => {
                Some(self.ask_for_digests()).filter(|asked| !asked.is_empty()).map(Job::Digest)
            }
            JobKind::Verify => self.next_verification(),
            // The deletion may be of a file that an earlier attempt has left.
            JobKind::Merge if matches!(self.jobs.lanes.get(&JobKind::Delete), Some(Lane::Running { .. })) => {
                None
            }
            JobKind::Merge => {
                planted!(NeverMerges in self.settings.bugs => return None);
                self.jobs.merging = self.recorder.index.next_merge(&self.id);
                self.jobs.merging.clone().map(Job::Merge)
            }
            JobKind::Audit => {
                self.audit.expected = Some(self.uploads.stored.clone()?);
                Some(Job::Audit)
            }
            JobKind::Delete | JobKind::Mark => None,
        }
    }

    /// A gap lasts until its base is stored, so those come first.
    fn next_base(&mut self, now: Time) -> Option<Job> {
        let index = &self.recorder.index;
        let due = index
            .live_streams()
            .filter(|(group, it)| self.shipping.has_leader(*group) && self.needs_base(it));
        let (group, stream) = due.min_by_key(|(group, stream)| {
            (stream.base().is_some_and(|base| !self.audit.affects(base)), self.jobs.tried.get(group))
        })?;
        let slot = if stream.broken.is_some() {
            self.shipping.restart(group);
            self.shipping.target(group)
        } else {
            stream.slot
        };
        self.jobs.base =
            Some(BaseJob::Opening { group, lineage: stream.lineage, segment: index.next_segment });
        Some(Job::Base { group, slot, name: self.next_name(now, group) })
    }

    fn needs_base(&self, stream: &Stream) -> bool {
        let Some(base) = stream.base() else { return true };
        let age_ms = self.recorder.now_ms - base.taken_ms;
        let is_due = age_ms >= millis(self.settings.base_interval);
        let saves_replay = is_due && stream.entry_bytes >= base.file.as_ref().map_or(0, |file| file.bytes);
        let holds_back_retention = age_ms >= millis(self.settings.retention) / 4;
        // If this base or an entry after it is damaged, only a new one makes the next moments restorable.
        let is_suspect = is_due && self.recorder.index.verification.has_failed || self.audit.affects(base);
        let has_old_key = base.file.as_ref().is_some_and(|file| file.key != self.key);
        let is_old = base.file.is_some() && age_ms >= self.settings.renewal_age_ms();
        stream.slot > base.slot && (saves_replay || holds_back_retention)
            || is_suspect
            || has_old_key
            || is_old
    }

    fn finish_base(&mut self, done: Option<Done>) {
        if let (Some(BaseJob::Uploading { group, base }), Some(Done::Base(file))) =
            (self.jobs.base.take(), done)
        {
            self.recorder.add_base(group, Base { file: Some(file), ..base });
        }
    }

    fn next_copy(&mut self, now: Time) -> Option<Job> {
        let is_usable = |copy: &&Copy| {
            copy.file.key == self.key
                && self.recorder.now_ms - copy.time_ms < self.settings.renewal_age_ms()
                && !self.audit.missing.contains(&FileName::Base(copy.file.name.clone()))
        };
        let is_due = |copied: &Copied| {
            copied.checked_ms.is_none_or(|checked_ms| {
                self.recorder.now_ms - checked_ms >= millis(self.settings.base_interval)
            }) || copied.copies.last().filter(is_usable).is_none()
                || self.drains.awaits_copy(&copied.keyspace)
        };
        let due = self
            .recorder
            .index
            .copied
            .iter()
            .filter(|(_, copied)| copied.ended_ms.is_none() && is_due(copied));
        let (&id, copied) =
            due.min_by_key(|(id, it)| (!self.drains.awaits_copy(&it.keyspace), self.jobs.tried.get(id)))?;
        let known = copied.copies.last().filter(is_usable).map(|copy| copy.checksum.clone());
        let keyspace = copied.keyspace.clone();
        self.drains.begin_copy(&keyspace);
        self.jobs.copying = Some(id);
        Some(Job::Copy { keyspace, name: self.next_name(now, id), known })
    }

    fn finish_copy(&mut self, now: Now, done: Option<Done>) {
        let time_ms = self.recorder.index.stamp(now.wall.0).time_ms;
        let Some(copied) = self.jobs.copying.take().and_then(|id| self.recorder.index.copied.get_mut(&id))
        else {
            return;
        };
        let (keyspace, has_succeeded) = (copied.keyspace.clone(), done.is_some());
        if let Some(Done::Copy(copy)) = done {
            copied.checked_ms = Some(self.recorder.now_ms);
            self.recorder.has_new_files |= copy.is_some();
            self.recorder.is_urgent |= copy.is_some();
            copied.copies.extend(copy.map(|copy| Copy { time_ms, ..copy }));
        }
        self.note_copy_for_drains(now.mono, &keyspace, has_succeeded);
    }

    fn next_name(&mut self, now: Time, id: u64) -> String {
        let Index { streams, copied, .. } = &self.recorder.index;
        self.jobs.tried.retain(|id, _| streams.contains_key(id) || copied.contains_key(id));
        self.jobs.tried.insert(id, now);
        self.jobs.named_ms = self.recorder.now_ms.max(self.jobs.named_ms + 1);
        format!("{id}.{}-{}", self.jobs.named_ms, self.id)
    }

    fn next_verification(&self) -> Option<Job> {
        let (last, period_ms) = (self.recorder.index.verification, millis(self.settings.verify_interval));
        let period_ms = if last.has_failed { period_ms.min(REVERIFY_MS) } else { period_ms };
        let is_due = last.ended_ms.is_none_or(|ended_ms| self.recorder.now_ms - ended_ms >= period_ms);
        let index = self.uploads.stored.as_ref().filter(|index| is_due && index.start_ms.is_some())?;
        let has_digests =
            index.live_streams().all(|(_, it)| it.bases.last().is_none_or(|base| base.digest.is_some()));
        has_digests.then(|| Job::Verify(index.clone()))
    }

    fn finish_verification(&mut self, done: Option<Done>) {
        let verification = &mut self.recorder.index.verification;
        verification.ended_ms = Some(self.recorder.now_ms);
        verification.has_failed = done.is_none();
        if verification.has_failed {
            // The newest cut may be in a damaged file.
            self.recorder.last_cut = None;
        }
        if let Some(Done::Verify(proved_ms)) = done {
            verification.proved_ms = verification.proved_ms.max(proved_ms);
        }
        self.recorder.is_urgent = true;
    }

    fn finish_merge(&mut self, is_stored: bool) {
        let Some(merge) = self.jobs.merging.take() else { return };
        if is_stored {
            self.recorder.index.add_merged(merge.into);
            self.recorder.has_new_files = true;
        } else {
            self.recorder.index.abandon_merge(&merge);
        }
    }
}
