//! Seals segments, and keeps their uploads and the index's under way until they succeed.
//!
//! Segments count in their order. The index file follows, one upload at a time. If the store refuses to overwrite that file, every flush
//! gets a segment, whose copy of the index takes its place.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use types::{Time, assert_invariant, planted};

use super::shipping::SEGMENT_BYTES;
use super::window::Window;
use super::{AttemptId, Contents, Output, Settings, Stop, UploadId, Writer};
use crate::archive::Index;

/// No segment is sealed while so many, or so many bytes, are on their way.
const SEGMENTS_IN_FLIGHT: usize = 16;
const BYTES_IN_FLIGHT: usize = 3 * SEGMENT_BYTES;
/// An index file that was refused is tried again after so many intervals.
const INDEX_RETRY_INTERVALS: u32 = 6;

#[derive(Debug)]
pub(super) struct Uploads {
    /// Whether a cut was recorded since the last flush.
    pub(super) has_new_cut: bool,
    /// The last index that [`Output::Stored`] has had.
    pub(super) stored: Option<Arc<Index>>,
    index_file: IndexFile,
    pub(super) window: Window,
    flushed: Time,
    /// The flushes whose segments are not all stored, oldest first.
    flushes: VecDeque<Flush>,
    /// The newest flush that waits only for the index file.
    unwritten: Option<Flush>,
    /// The flush whose index file is on its way.
    writing: Option<Flush>,
    /// The number of flushes so far, and that of the last one whose index was reported as stored.
    pub(super) count: u64,
    reported: u64,
}

#[derive(Clone, Debug)]
struct Flush {
    number: u64,
    index: Arc<Index>,
    /// Of its segment, and later of its index file.
    upload: Option<UploadId>,
}

/// This writer's index file.
#[derive(Debug)]
enum IndexFile {
    Unwritten,
    Holds(Arc<Index>),
    Refused { retry_at: Time },
}

impl Uploads {
    pub(super) fn new(now: Time, settings: Settings) -> Uploads {
        Uploads {
            has_new_cut: false,
            stored: None,
            index_file: IndexFile::Unwritten,
            window: Window::new(settings),
            flushed: now,
            flushes: VecDeque::new(),
            unwritten: None,
            writing: None,
            count: 0,
            reported: 0,
        }
    }

    /// The indexes that a reader may take now, or when an upload arrives.
    ///
    /// `None` while a reader may still take an earlier writer's index.
    pub(super) fn visible(&self) -> Option<Vec<&Index>> {
        let mut indexes: Vec<&Index> = match &self.index_file {
            IndexFile::Unwritten => return None,
            IndexFile::Holds(index) => vec![index, self.stored.as_ref()?],
            IndexFile::Refused { .. } => vec![self.stored.as_ref()?],
        };
        for flush in self.writing.iter().chain(&self.unwritten).chain(&self.flushes) {
            indexes.push(&flush.index);
        }
        // An index names other files only if it comes with a new segment.
        indexes.dedup_by_key(|index| index.next_segment);
        Some(indexes)
    }

    fn has_room(&self) -> bool {
        self.flushes.len() < SEGMENTS_IN_FLIGHT
            && self.window.bytes() < BYTES_IN_FLIGHT
            && self.window.is_open()
    }
}

impl Writer {
    /// The file of an [`Output::Encode`] has this size.
    pub fn handle_encoded(&mut self, id: UploadId, bytes: u64) {
        self.uploads.window.on_encoded(id, bytes);
    }

    /// An attempt has sent `bytes` of its file, the last of them at the time `at`. Call it only when that has changed.
    pub fn handle_sent(&mut self, at: Time, id: AttemptId, bytes: u64) {
        self.outputs.extend(self.uploads.window.on_sent(at, id, bytes).map(Output::Abandon));
    }

    /// An attempt has stored its file.
    pub fn handle_uploaded(&mut self, now: Time, id: AttemptId) {
        let Some(bytes) = self.uploads.window.on_stored(now, id) else { return };
        self.outputs.push_back(Output::Finish(id.upload));
        match self.uploads.writing.take_if(|flush| flush.upload == Some(id.upload)) {
            Some(flush) => {
                self.uploads.index_file = IndexFile::Holds(flush.index.clone());
                self.report(&flush);
            }
            None => self.recorder.index.log_bytes += bytes,
        }
        self.complete_flushes(now);
    }

    /// An attempt has failed.
    pub fn handle_upload_failed(&mut self, now: Time, id: AttemptId) {
        self.uploads.window.on_failed(now, id);
    }

    /// The store does not permit an attempt. Returns whether the archive goes on without that file.
    pub fn handle_upload_refused(&mut self, now: Time, id: AttemptId) -> bool {
        let may_skip = true;
        planted!(NeedsToOverwrite in self.settings.bugs => let may_skip = false);
        if self.uploads.writing.take_if(|flush| may_skip && flush.upload == Some(id.upload)).is_none() {
            self.handle_upload_failed(now, id);
            return false;
        }
        self.uploads.window.remove(id.upload);
        self.outputs.push_back(Output::Finish(id.upload));
        self.uploads.index_file =
            IndexFile::Refused { retry_at: now + INDEX_RETRY_INTERVALS * self.settings.interval };
        self.uploads.unwritten = None;
        self.recorder.is_urgent |= self.uploads.reported < self.uploads.count;
        true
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
        self.recorder.has_new_files |= matches!(self.uploads.index_file, IndexFile::Refused { .. });
        let sealed = self.recorder.seal(&self.id, self.jobs.kept_segment());
        self.recorder.index.check();
        let index = Arc::new(self.recorder.index.clone());
        let upload = sealed.map(|(piece, segment)| {
            self.upload(now, Some(segment.bytes()), Contents::Segment(piece, segment, index.clone()))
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

    pub(super) fn begin_attempts(&mut self, now: Time) {
        while let Some(id) = self.uploads.window.begin_attempt(now) {
            self.outputs.push_back(Output::Attempt(id));
        }
    }

    fn upload(&mut self, now: Time, segment_bytes: Option<usize>, contents: Contents) -> UploadId {
        let id = self.uploads.window.add(now, segment_bytes);
        self.outputs.push_back(Output::Encode(id, contents));
        id
    }

    fn complete_flushes(&mut self, now: Time) {
        while let Some(flush) = self.uploads.flushes.front()
            && flush.upload.is_none_or(|id| !self.uploads.window.contains(id))
            && let Some(flush) = self.uploads.flushes.pop_front()
        {
            self.recorder.index.stored_segments = flush.index.next_segment;
            if flush.upload.is_some() {
                self.report(&flush);
            }
            self.uploads.unwritten = Some(flush);
        }
        if self.uploads.writing.is_none()
            && !matches!(self.uploads.index_file, IndexFile::Refused { retry_at } if retry_at > now)
            && let Some(flush) = self.uploads.unwritten.take()
        {
            let upload = Some(self.upload(now, None, Contents::Index(self.id.clone(), flush.index.clone())));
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
