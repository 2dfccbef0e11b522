//! Seals segments, and keeps their uploads and the index's under way until they succeed.
//!
//! Segments are uploaded side by side, and count in their order. The index file follows, one upload at a time.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use types::{Time, assert_invariant};

use super::shipping::SEGMENT_BYTES;
use super::{Contents, Output, Stop, UploadId, Writer};
use crate::archive::Index;
use crate::archive::planted::planted;

/// No segment is sealed while so many, or so many bytes, are on their way.
const SEGMENTS_IN_FLIGHT: usize = 16;
const BYTES_IN_FLIGHT: usize = 3 * SEGMENT_BYTES;
/// A needless repetition of a larger upload would slow the link down, so it is given more time.
const SMALL_BYTES: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct Uploads {
    /// Whether a cut was recorded since the last flush.
    pub(super) has_new_cut: bool,
    /// The last index that [`Output::Stored`] has had.
    pub(super) stored: Option<Arc<Index>>,
    /// What this writer's index file holds.
    pub(super) index_file: Option<Arc<Index>>,
    flushed: Time,
    /// The flushes whose segments are not all stored, oldest first.
    flushes: VecDeque<Flush>,
    /// The newest flush that waits only for the index file.
    unwritten: Option<Flush>,
    /// The flush whose index file is on its way.
    writing: Option<Flush>,
    in_flight: BTreeMap<UploadId, Upload>,
    next_id: u64,
    /// The number of flushes so far, and that of the last one whose index was reported as stored.
    pub(super) count: u64,
    reported: u64,
    /// How long the last large upload took.
    large_took: Duration,
}

#[derive(Clone, Debug)]
struct Flush {
    number: u64,
    index: Arc<Index>,
    /// Of its segment, and later of its index file.
    upload: Option<UploadId>,
}

#[derive(Debug)]
struct Upload {
    /// Before compression; 0 for an index file.
    bytes: usize,
    /// How long the latest attempt is given.
    delay: Duration,
    repeat_at: Time,
}

impl Uploads {
    pub(super) fn new(now: Time) -> Uploads {
        Uploads {
            has_new_cut: false,
            stored: None,
            index_file: None,
            flushed: now,
            flushes: VecDeque::new(),
            unwritten: None,
            writing: None,
            in_flight: BTreeMap::new(),
            next_id: 0,
            count: 0,
            reported: 0,
            large_took: Duration::ZERO,
        }
    }

    pub(super) fn next_repeat(&self) -> Option<Time> {
        self.in_flight.values().map(|upload| upload.repeat_at).min()
    }

    fn has_room(&self) -> bool {
        self.flushes.len() < SEGMENTS_IN_FLIGHT
            && self.in_flight.values().map(|upload| upload.bytes).sum::<usize>() < BYTES_IN_FLIGHT
    }
}

impl Writer {
    /// An attempt has stored `bytes`, and took `took`. Other attempts of that upload can be dropped.
    pub fn handle_uploaded(&mut self, now: Time, id: UploadId, bytes: u64, took: Duration) {
        let Some(upload) = self.uploads.in_flight.remove(&id) else { return };
        if upload.bytes > SMALL_BYTES {
            self.uploads.large_took = took;
        }
        match self.uploads.writing.take_if(|flush| flush.upload == Some(id)) {
            Some(flush) => {
                self.uploads.index_file = Some(flush.index.clone());
                self.report(&flush);
            }
            None => self.recorder.index.log_bytes += bytes,
        }
        self.complete_flushes(now);
    }

    /// An attempt has failed. It is repeated soon, but not at once, since a store that refuses does so quickly.
    pub fn handle_upload_failed(&mut self, now: Time, id: UploadId) {
        if let Some(upload) = self.uploads.in_flight.get_mut(&id) {
            upload.repeat_at = upload.repeat_at.min(now + self.settings.patience());
        }
    }

    /// An attempt has failed because the timeline's directory is gone.
    pub fn handle_missing_directory(&mut self) {
        self.stop(Stop::Vanished);
    }

    pub(super) fn next_flush(&self) -> Option<Time> {
        let has_news = self.uploads.has_new_cut || self.recorder.draft_bytes() > 0 || self.recorder.is_urgent;
        let is_urgent = self.recorder.is_urgent
            || self.recorder.draft_bytes() >= SEGMENT_BYTES
            || self.uploads.count == 0;
        let delay = if is_urgent { Duration::ZERO } else { self.settings.flush_period() };
        (self.shipping.is_confirmed() && has_news && self.uploads.has_room())
            .then_some(self.uploads.flushed + delay)
    }

    pub(super) fn flush_if_due(&mut self, now: Time) {
        if self.next_flush().is_none_or(|due| due > now) {
            return;
        }
        assert_invariant!(self.shipping.is_confirmed(), ConfirmedFirst, "writer {} flushes", self.id);
        let sealed = self.recorder.seal(&self.id, self.jobs.kept_segment());
        self.recorder.index.check();
        let index = Arc::new(self.recorder.index.clone());
        let upload = sealed.map(|(piece, segment)| {
            self.upload(now, segment.bytes(), Contents::Segment(piece, segment, index.clone()))
        });
        let uploads = &mut self.uploads;
        uploads.flushed = now;
        uploads.has_new_cut = false;
        uploads.count += 1;
        // A flush without a segment is outdated by the next one.
        if uploads.flushes.back().is_some_and(|flush| flush.upload.is_none()) {
            uploads.flushes.pop_back();
        }
        uploads.flushes.push_back(Flush { number: uploads.count, index, upload });
        self.complete_flushes(now);
    }

    pub(super) fn repeat_uploads(&mut self, now: Time) {
        for (id, upload) in self.uploads.in_flight.iter_mut().filter(|(_, upload)| upload.repeat_at <= now) {
            upload.delay = upload.delay.max(self.settings.interval.min(2 * upload.delay));
            upload.repeat_at = now + upload.delay;
            self.outputs.push_back(Output::Repeat(*id));
        }
    }

    fn upload(&mut self, now: Time, bytes: usize, contents: Contents) -> UploadId {
        let uploads = &mut self.uploads;
        let mut delay = self.settings.patience().max(if bytes > SMALL_BYTES {
            2 * uploads.large_took
        } else {
            Duration::ZERO
        });
        if planted!(self.settings.bugs, WaitsForHungUploads) {
            delay = Duration::from_secs(120);
        }
        let id = UploadId(uploads.next_id);
        uploads.next_id += 1;
        uploads.in_flight.insert(id, Upload { bytes, delay, repeat_at: now + delay });
        self.outputs.push_back(Output::Upload(id, contents));
        id
    }

    fn complete_flushes(&mut self, now: Time) {
        while let Some(flush) = self.uploads.flushes.front()
            && flush.upload.is_none_or(|id| !self.uploads.in_flight.contains_key(&id))
            && let Some(flush) = self.uploads.flushes.pop_front()
        {
            self.recorder.index.stored_segments = flush.index.next_segment;
            // Members of 0.4.0 read only the index file, and not its copy in a segment.
            if flush.upload.is_some() && self.settings.has_ancestry {
                self.report(&flush);
            }
            self.uploads.unwritten = Some(flush);
        }
        if self.uploads.writing.is_none()
            && let Some(flush) = self.uploads.unwritten.take()
        {
            let upload = Some(self.upload(now, 0, Contents::Index(self.id.clone(), flush.index.clone())));
            self.uploads.writing = Some(Flush { upload, ..flush });
        }
    }

    fn report(&mut self, Flush { number, index, .. }: &Flush) {
        if *number <= self.uploads.reported {
            return;
        }
        let stored_segments = self.recorder.index.stored_segments;
        assert_invariant!(
            index.next_segment <= stored_segments,
            ArchivedMeansStored,
            "the index names {} segments, and {stored_segments} are stored",
            index.next_segment
        );
        self.uploads.reported = *number;
        self.uploads.stored = Some(index.clone());
        self.outputs.push_back(Output::Stored(index.clone()));
        self.finish_drains(*number, index);
    }
}
