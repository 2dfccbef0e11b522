//! The source's changes, queued in a temporary file until the target can take them.
//!
//! ```text
//!   watch ──▶ recorder thread ──▶ │ length, revision │ length, revision │ … ──▶ Spool::next
//! ```
//!
//! A compaction cancels only a watch that has fallen behind. The recorder has a thread of its own, so that it keeps up
//! however long the snapshot takes to copy. It records consecutive revisions only, and ends at the first gap.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::Duration;

use encryption::{Cipher, Keyring};
use etcd_proto::althingpb::ImportRequest;
use prost::Message;
use tokio::sync::oneshot;

use super::batch::{of_revision, revision_of};
use super::source::{Endpoint, watch};
use client::runtime;
use report::failure::Failure;

/// Before a broken watch is opened again.
const RECONNECT_PAUSE: Duration = Duration::from_millis(250);

/// A running recorder and its queue. Dropping it stops the recorder.
pub(super) struct Spool {
    queue: Arc<Mutex<Queue>>,
    recorder: JoinHandle<()>,
    _stop: oneshot::Sender<()>,
}

impl Spool {
    /// Starts to record the revisions above `after`.
    ///
    /// # Errors
    /// No temporary file or thread can be had.
    pub(super) fn record(source: &Endpoint, after: i64, keys: Option<&Keyring>) -> Result<Spool, Failure> {
        let queue = Arc::new(Mutex::new(Queue::new(keys).map_err(failure)?));
        let (stop, stopped) = oneshot::channel();
        let (runtime, source, shared) = (runtime()?, source.clone(), queue.clone());
        let recorder = std::thread::spawn(move || {
            runtime.block_on(async {
                tokio::select! {
                    _ = stopped => {}
                    result = record(&source, after, &shared) => lock(&shared).error = result.err(),
                }
            });
        });
        Ok(Spool { queue, recorder, _stop: stop })
    }

    /// The recorded revisions above `after`. It yields `None` while there are none, and more later.
    pub(super) fn revisions(&self, after: i64) -> Revisions {
        Revisions { queue: self.queue.clone(), after }
    }

    /// The last revision that was recorded; 0 before the first.
    pub(super) fn last_revision(&self) -> i64 {
        lock(&self.queue).last_revision
    }

    /// Whether nothing more will be recorded, because the source no longer has the next revision.
    pub(super) fn has_ended(&self) -> bool {
        self.recorder.is_finished()
    }
}

/// See [`Spool::revisions`].
pub(super) struct Revisions {
    queue: Arc<Mutex<Queue>>,
    after: i64,
}

impl Iterator for Revisions {
    type Item = Result<ImportRequest, Failure>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut popped = std::iter::from_fn(|| lock(&self.queue).pop().map_err(failure).transpose());
        popped.find(|next| !next.as_ref().is_ok_and(|next| next.revision <= self.after))
    }
}

/// Returns at a gap. A source that is away or refuses is asked again: the follower's own reads report that.
async fn record(source: &Endpoint, mut last: i64, queue: &Mutex<Queue>) -> io::Result<()> {
    loop {
        if let Some(mut watch) = watch(source, last + 1, false).await {
            while let Ok(Some(response)) = watch.message().await {
                if response.compact_revision > 0 {
                    return Ok(());
                }
                for events in response.events.chunk_by(|one, next| revision_of(one) == revision_of(next)) {
                    last += 1;
                    // Before 3.5.16, etcd silently skips a delete at the revision that it has just compacted.
                    if revision_of(&events[0]) != last {
                        return Ok(());
                    }
                    lock(queue).push(&of_revision(last, events.to_vec()))?;
                }
                if response.canceled {
                    break;
                }
            }
        }
        tokio::time::sleep(RECONNECT_PAUSE).await;
    }
}

struct Queue {
    file: File,
    /// Seals each record for its offset.
    cipher: Option<Cipher>,
    read_at: u64,
    write_at: u64,
    last_revision: i64,
    /// Why the recorder could not write.
    error: Option<io::Error>,
}

impl Queue {
    fn new(keys: Option<&Keyring>) -> io::Result<Queue> {
        let cipher = keys.map(|keys| Cipher::new(keys.current(), b"spool"));
        Ok(Queue {
            file: tempfile::tempfile()?,
            cipher,
            read_at: 0,
            write_at: 0,
            last_revision: 0,
            error: None,
        })
    }

    fn push(&mut self, revision: &ImportRequest) -> io::Result<()> {
        let mut body = revision.encode_to_vec();
        if let Some(cipher) = &self.cipher {
            body = cipher.seal(&self.write_at.to_le_bytes(), &body);
        }
        let record = [&body.len().to_le_bytes()[..], &body].concat();
        self.file.write_all_at(&record, self.write_at)?;
        self.write_at += record.len() as u64;
        self.last_revision = revision.revision;
        Ok(())
    }

    fn pop(&mut self) -> io::Result<Option<ImportRequest>> {
        if self.read_at == self.write_at {
            return self.error.take().map_or(Ok(None), Err);
        }
        let (place, mut len) = (self.read_at.to_le_bytes(), [0; size_of::<usize>()]);
        self.read(&mut len)?;
        let mut record = vec![0; usize::from_le_bytes(len)];
        self.read(&mut record)?;
        if self.read_at == self.write_at {
            self.file.set_len(0)?;
            (self.read_at, self.write_at) = (0, 0);
        }
        let body = match &self.cipher {
            Some(cipher) => cipher.open(&place, record).map_err(io::Error::other)?,
            None => record.into(),
        };
        Ok(Some(ImportRequest::decode(&body[..])?))
    }

    fn read(&mut self, bytes: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(bytes, self.read_at)?;
        self.read_at += bytes.len() as u64;
        Ok(())
    }
}

fn lock(queue: &Mutex<Queue>) -> MutexGuard<'_, Queue> {
    queue.lock().expect("the queue does not panic")
}

fn failure(error: io::Error) -> Failure {
    Failure::new(format_args!("cannot queue the source's changes in a temporary file: {error}"))
        .next("set TMPDIR to a directory with more room")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_queue_keeps_order_and_frees_its_file_when_it_is_empty() {
        let keys: Keyring = format!("{}=", "A".repeat(43)).parse().unwrap();
        [None, Some(&keys)].into_iter().for_each(|keys| fill_and_drain(Queue::new(keys).unwrap()));
    }

    fn fill_and_drain(mut queue: Queue) {
        for round in [[2, 3], [4, 5]] {
            for revision in round {
                queue.push(&of_revision(revision, Vec::new())).unwrap();
            }
            let popped = std::iter::from_fn(|| queue.pop().unwrap()).map(|one| one.revision);
            assert_eq!(popped.collect::<Vec<_>>(), round);
            assert_eq!(queue.file.metadata().unwrap().len(), 0);
        }
    }
}
