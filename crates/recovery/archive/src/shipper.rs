//! Reads the entries up to each cut, and stores them with the cut. It runs on the leader of group 0, for one epoch.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use keyspaces::GroupId;
use report::failure::Failure;
use streams::{Cut, Entries, ReadError, Wanted};
use timeline::{Index, Recorder, Timeline, Writer, time};
use tokio::time::Instant;
use types::{NodeId, Slot, Wire};

use crate::Archive;
use crate::jobs::Jobs;

/// A segment is written early once it has this much.
const SEGMENT_BYTES: usize = 16 << 20;
const READ_BYTES: u64 = 4 << 20;
const READS_IN_FLIGHT: usize = 16;
const RETRY_DELAY_MAX: Duration = Duration::from_secs(5);

pub(crate) struct Shipper {
    pub(crate) archive: Arc<Archive>,
    pub(crate) timeline: Timeline,
    pub(crate) recorder: Recorder,
    pub(crate) jobs: Jobs,
    /// The index as it is in the destination, once this writer has stored one.
    pub(crate) stored: Option<Index>,
    pub(crate) last_cut: Option<Cut>,
    /// Whether the index has a change that should not wait for the end of the interval.
    pub(crate) is_urgent: bool,
    /// Whether the timeline is gone from the destination, so that another must be opened.
    has_vanished: bool,
    epoch: u64,
    /// The member that last gave each group's entries.
    sources: BTreeMap<GroupId, NodeId>,
    flushed: Instant,
}

impl Shipper {
    /// Goes on with the newest timeline that shares a disk with this cluster, or begins one.
    pub(crate) async fn open(archive: Arc<Archive>, epoch: u64) -> Result<Shipper, Failure> {
        let (keys, disks) =
            (archive.cluster.keyspaces().config().encryption.clone(), archive.cluster.disks());
        let mut own = None;
        for timeline in Timeline::all(&archive.destination, keys.as_ref()).await?.into_iter().rev() {
            match timeline.index().await? {
                Ok((writer, index)) if index.disks.iter().any(|disk| disks.contains(disk)) => {
                    own = Some((timeline, Writer::after(Some(&writer)), index));
                    break;
                }
                Ok(_) => {}
                Err(failure) => tracing::warn!("the continuous archive leaves a timeline alone: {failure}"),
            }
        }
        let (timeline, writer, index) = own.unwrap_or_else(|| {
            (Timeline::begin(archive.destination.clone(), keys), Writer::after(None), Index::default())
        });
        tracing::info!(timeline = timeline.location(), "this member writes the continuous archive");
        archive.board.stored(&index, timeline.location());
        let recorder = Recorder::new(index, writer, time::millis(archive.settings.retention));
        let (jobs, sources, flushed) = (Jobs::default(), BTreeMap::new(), Instant::now());
        Ok(Shipper {
            archive,
            timeline,
            recorder,
            jobs,
            stored: None,
            last_cut: None,
            is_urgent: true,
            has_vanished: false,
            epoch,
            sources,
            flushed,
        })
    }

    /// Returns only if the timeline has vanished.
    pub(crate) async fn run(mut self) {
        let archive = self.archive.clone();
        // The next cut comes within a period, and is stored within another.
        let flush_period = archive.settings.interval - 2 * archive.cut_period();
        loop {
            while let Some(cut) = archive
                .board
                .cut_after(self.last_cut.as_ref().map_or(self.recorder.index.end_ms, |cut| cut.time_ms))
            {
                self.ship(cut).await;
                self.collect_jobs();
                if self.has_vanished || self.flushed.elapsed() >= flush_period {
                    break;
                }
            }
            if self.last_cut.is_some()
                && (self.is_urgent || self.recorder.is_urgent() || self.flushed.elapsed() >= flush_period)
            {
                self.flush().await;
            }
            if self.has_vanished {
                let failure = Failure::new(format_args!("{} has been removed", self.timeline.location()));
                return archive.fail("write the continuous archive", &failure);
            }
            self.start_jobs().await;
            tokio::select! {
                () = archive.board.has_cut.notified() => {}
                () = self.jobs.finished() => self.collect_jobs(),
            }
        }
    }

    async fn ship(&mut self, cut: Cut) {
        let cluster = self.archive.cluster.clone();
        for (keyspace, keys) in self
            .recorder
            .follow(cut.time_ms, &cut.catalog, |keyspace| cluster.history_of(Some(keyspace)).is_some())
        {
            let user = self.archive.board.deleter(&keyspace, cut.time_ms);
            self.recorder.add_deletion(cut.time_ms, keyspace, keys, user);
        }
        let slots: BTreeMap<_, _> = cut.points.iter().map(|point| (point.group.0, point.slot.0)).collect();
        for (&group, &slot) in &slots {
            let stream = self.recorder.index.streams.get(&group);
            if stream.is_some_and(|it| {
                it.restorable.is_some_and(|(lineage, earlier)| lineage == it.lineage && slot < earlier)
            }) {
                self.lose(group, "a repair has dropped entries that were archived");
            }
        }
        let mut behind: Vec<_> = slots.keys().copied().collect();
        loop {
            let streams = &self.recorder.index.streams;
            behind.retain(|group| {
                streams.get(group).is_some_and(|stream| stream.broken.is_none() && stream.slot < slots[group])
            });
            let groups: Vec<_> = behind.drain(..behind.len().min(READS_IN_FLIGHT)).collect();
            if groups.is_empty() || self.has_vanished {
                break;
            }
            let mut reads = Vec::new();
            for id in &groups {
                let (group, stream) = (GroupId(*id), &streams[id]);
                let wanted = Wanted {
                    group,
                    after: Slot(stream.slot),
                    fingerprint: stream.fingerprint,
                    last: Slot(slots[id]),
                    bytes_max: READ_BYTES,
                };
                reads.push(cluster.entries(&cut, self.sources.get(&group).copied(), wanted));
            }
            for (group, read) in groups.into_iter().zip(join_all(reads).await) {
                match read {
                    Ok(Entries { entries, member }) => {
                        self.sources.insert(GroupId(group), member);
                        self.recorder.append(group, entries.records);
                        for mut summary in entries.summaries {
                            if let Some(client) = summary.client.take() {
                                summary.user = cluster.user_of(GroupId(group), client).await;
                            }
                            self.recorder.add_summary(group, summary);
                        }
                        behind.push(group);
                    }
                    Err(ReadError::Unavailable(error)) => {
                        tracing::debug!("cannot read entries for the archive: {error}")
                    }
                    Err(lost) => self.lose(group, &lost.to_string()),
                }
            }
            if self.recorder.pending_bytes() >= SEGMENT_BYTES {
                self.flush().await;
            }
        }
        self.recorder.add_cut((cut.time_ms, cut.time_ms), cut.catalog.to_bytes(), &slots);
        self.sources.retain(|group, _| slots.contains_key(&group.0));
        self.is_urgent |= self.archive.board.awaited_ms(None).is_some_and(|until_ms| until_ms <= cut.time_ms);
        self.last_cut = Some(cut);
    }

    fn lose(&mut self, group: u64, reason: &str) {
        if self.recorder.index.start_ms.is_some() {
            tracing::warn!(group, "the continuous archive has a gap until a new base is stored: {reason}");
        }
        self.recorder.break_stream(group, reason);
    }

    /// Returns once all that is recorded is in the destination, however long that takes.
    async fn flush(&mut self) {
        let (archive, timeline) = (self.archive.clone(), self.timeline.clone());
        (self.flushed, self.is_urgent) = (Instant::now(), false);
        let last_writer = persist(&archive, || timeline.last_writer()).await;
        // Somebody has deleted it, or unmounted its file system. A new index would promise files that are gone.
        self.has_vanished |=
            last_writer.is_none() && (self.stored.is_some() || self.recorder.index.next_segment > 0);
        if self.has_vanished {
            return;
        }
        // A deposed leader may have begun to write after this one. Readers would follow its index.
        if let Some(rival) = last_writer.filter(|rival| rival > self.recorder.writer())
            && leads(&archive, self.epoch).await
        {
            self.recorder.outrank(&rival);
        }
        // Readers take a segment without an index for damage, so a new timeline gets an empty index first.
        if self.stored.is_none() && self.recorder.index.next_segment == 0 {
            let empty = Index { disks: archive.cluster.disks(), ..Index::default() };
            persist(&archive, || timeline.write_index(self.recorder.writer(), &empty)).await;
        }
        if let Some(draft) = self.recorder.take_segment().map(Arc::new) {
            self.recorder.index.log_bytes += persist(&archive, || timeline.write_segment(&draft)).await;
        }
        let has_garbage = self.recorder.expire() || self.stored.is_none();
        let index = &mut self.recorder.index;
        index.disks = archive.cluster.disks();
        index.consensus = archive.cluster.keyspaces().default_store().protocol().to_string();
        index.interval_ms = time::millis(archive.settings.interval);
        persist(&archive, || timeline.write_index(self.recorder.writer(), &self.recorder.index)).await;
        archive.board.stored(&self.recorder.index, timeline.location());
        self.stored = Some(self.recorder.index.clone());
        self.jobs.has_garbage |= has_garbage;
    }

    /// Deletes what the stored index does not need, unless another member may be the writer by now.
    pub(crate) fn sweep(&self, index: Index) -> impl Future<Output = Result<(), Failure>> + use<> {
        let (archive, timeline, writer, epoch) =
            (self.archive.clone(), self.timeline.clone(), self.recorder.writer().clone(), self.epoch);
        async move {
            if timeline.last_writer().await?.as_ref() != Some(&writer) || !leads(&archive, epoch).await {
                return Ok(());
            }
            timeline.sweep(&writer, &index).await
        }
    }
}

/// Whether a quorum confirms that this member still leads in `epoch`.
async fn leads(archive: &Archive, epoch: u64) -> bool {
    let default = archive.cluster.keyspaces().default_store();
    default.read_barrier(RETRY_DELAY_MAX).await.is_ok() && default.epoch() == epoch
}

async fn persist<T, F: Future<Output = Result<T, Failure>>>(archive: &Archive, attempt: impl Fn() -> F) -> T {
    loop {
        match attempt().await {
            Ok(done) => return done,
            Err(failure) => archive.fail("write the continuous archive", &failure),
        }
        tokio::time::sleep(archive.settings.interval.min(RETRY_DELAY_MAX)).await;
    }
}
