//! The uploads that are under way, each with its encoded file and its attempts.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use destination::Progress;
use recovery_core::archive::FileName;
use recovery_core::archive::writer::{AttemptId, Contents, UploadId};
use sim_hooks::{planted, reached};
use timeline::Timeline;
use tokio::sync::Notify;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;
use types::sync::lock;

use crate::driver::Event;

#[derive(Default)]
pub(crate) struct Uploads {
    files: BTreeMap<UploadId, (FileName, Bytes)>,
    attempts: BTreeMap<AttemptId, AbortHandle>,
    reports: Arc<Reports>,
}

#[derive(Default)]
struct Reports {
    /// What the writer has not been told yet.
    latest: Mutex<BTreeMap<AttemptId, Sent>>,
    has_news: Notify,
}

/// How far an attempt has come.
pub(crate) struct Sent {
    pub(crate) bytes: u64,
    pub(crate) at: Instant,
}

impl Uploads {
    /// [`Event::Encoded`] follows.
    pub(crate) fn encode(tasks: &mut JoinSet<Event>, timeline: &Timeline, id: UploadId, contents: Contents) {
        planted!(ArchiveSkipsSegment => let contents = crate::planted::skip_some_entries(contents));
        let timeline = timeline.clone();
        tasks.spawn_blocking(move || Event::Encoded(id, contents.file(), timeline.encode(&contents)));
    }

    pub(crate) fn add(&mut self, id: UploadId, file: FileName, bytes: Bytes) {
        self.files.insert(id, (file, bytes));
    }

    /// [`Event::Attempted`] follows.
    pub(crate) fn attempt(&mut self, tasks: &mut JoinSet<Event>, timeline: &Timeline, id: AttemptId) {
        let (file, bytes) = self.files[&id.upload].clone();
        let (timeline, reports) = (timeline.clone(), self.reports.clone());
        let progress = Progress(Arc::new(move |bytes| {
            lock(&reports.latest).insert(id, Sent { bytes, at: Instant::now() });
            reports.has_news.notify_one();
        }));
        let task = tasks.spawn(async move {
            planted!(UploadIsRepeatedOnATimer => return crate::planted::upload_twice(&timeline, id, &file, bytes, progress).await);
            Event::Attempted(id, timeline.put(&file, bytes, Some(progress)).await)
        });
        self.attempts.retain(|_, attempt| !attempt.is_finished());
        reached!("an upload that has stalled is repeated", if self.attempts.keys().any(|it| it.upload == id.upload));
        self.attempts.insert(id, task);
    }

    pub(crate) fn abandon(&self, id: AttemptId) {
        self.attempts.get(&id).into_iter().for_each(AbortHandle::abort);
    }

    pub(crate) fn finish(&mut self, id: UploadId) {
        self.files.remove(&id);
        self.attempts
            .keys()
            .filter(|attempt| attempt.upload == id)
            .for_each(|attempt| self.abandon(*attempt));
    }

    /// Returns when [`Uploads::take_reports`] may have something.
    pub(crate) async fn moved(&self) {
        self.reports.has_news.notified().await;
    }

    pub(crate) fn take_reports(&self) -> BTreeMap<AttemptId, Sent> {
        std::mem::take(&mut lock(&self.reports.latest))
    }
}
