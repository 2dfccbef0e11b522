//! The uploads that are under way, each with its encoded file and its attempts.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use recovery_core::archive::FileName;
use recovery_core::archive::writer::{Contents, UploadId};
use timeline::Timeline;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;

use crate::driver::Event;

/// A further attempt takes the place of the latest, so that the earlier ones have time to finish if the store is only slow.
const ATTEMPTS_MAX: usize = 3;

#[derive(Default)]
pub(crate) struct Uploads(BTreeMap<UploadId, Upload>);

struct Upload {
    file: FileName,
    bytes: Bytes,
    attempts: Vec<AbortHandle>,
}

/// An attempt that has succeeded.
pub(crate) struct Uploaded {
    pub(crate) bytes: u64,
    pub(crate) took: Duration,
}

impl Uploads {
    /// [`Event::Encoded`] follows.
    pub(crate) fn encode(
        tasks: &mut JoinSet<Event>,
        timeline: &Timeline,
        id: UploadId,
        mut contents: Contents,
    ) {
        if let Contents::Segment(piece, segment, _) = &mut contents
            && sim_hooks::is_planted("archive-skips-segment")
            && piece.first % 4 == 3
        {
            segment.blocks.clear();
        }
        let timeline = timeline.clone();
        tasks.spawn_blocking(move || Event::Encoded(id, contents.file(), timeline.encode(&contents)));
    }

    pub(crate) fn add(&mut self, id: UploadId, file: FileName, bytes: Bytes) {
        self.0.insert(id, Upload { file, bytes, attempts: Vec::new() });
    }

    /// Begins an attempt, unless the upload is still being encoded. [`Event::Attempted`] follows.
    pub(crate) fn attempt(&mut self, tasks: &mut JoinSet<Event>, timeline: &Timeline, id: UploadId) {
        let Some(Upload { file, bytes, attempts }) = self.0.get_mut(&id) else { return };
        attempts.retain(|attempt| !attempt.is_finished());
        attempts.drain(attempts.len().min(ATTEMPTS_MAX - 1)..).for_each(|latest| latest.abort());
        let (timeline, file, bytes) = (timeline.clone(), file.clone(), bytes.clone());
        attempts.push(tasks.spawn(async move {
            let (begun, size) = (Instant::now(), bytes.len() as u64);
            let stored = timeline.put(&file, bytes).await;
            Event::Attempted(id, stored.map(|()| Uploaded { bytes: size, took: begun.elapsed() }))
        }));
    }

    /// Ends all its attempts.
    pub(crate) fn finish(&mut self, id: UploadId) {
        self.0.remove(&id).into_iter().flat_map(|upload| upload.attempts).for_each(|attempt| attempt.abort());
    }
}
