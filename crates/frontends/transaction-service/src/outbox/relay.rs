//! Delivers a log's messages. Each reader goes at its own pace, one call at a time, so one that fails delays no other.
//!
//! ```text
//!   new messages, or a second has passed ──▶ read the subscribers ──▶ for each reader: read a page ──▶ deliver ──▶ move its cursor
//! ```
//!
//! Only the page under way is in memory. Cursors are saved a moment later, so a new leader may repeat the last messages.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use service_kit::ApiError;
use service_kit::outbox::Destination;
use tokio::sync::watch;
use tokio::time::Instant;

use super::entry::{self, Entry};
use super::log::{Offset, SOLE_READER};
use super::logs::Opened;
use super::{BATCH_MESSAGES_MAX, RETRY_MAX, RETRY_MIN};
use crate::participant::{BranchError, guarded, within_timeout};
use crate::term::Term;

const PAGE_BYTES: usize = 64 << 10;
const READ_SUBSCRIBERS_EVERY: Duration = Duration::from_secs(1);

/// A message that waits longer for its transaction to end is reported as failing.
const END_WAIT_MAX: Duration = Duration::from_secs(1);

/// A call that takes longer is reported as failing. A time-out of the default length comes first.
const SILENCE_MAX: Duration = Duration::from_secs(4);
const WATCH_CALL_EVERY: Duration = Duration::from_millis(500);

/// How long drained destinations gather before they are released, so that a busy one pays for that seldom.
const RELEASE_DELAY: Duration = Duration::from_secs(5);

/// Runs until the log has no rows left.
pub async fn run(term: Arc<Term>, (destination, stored): Opened) {
    run_readers(&term, &destination, stored).await;
    term.outbox.drained().insert(destination);
    term.outbox.has_drained.notify_one();
}

async fn run_readers(term: &Term, destination: &Destination, mut stored: watch::Receiver<Offset>) {
    let (looked, _) = watch::channel(());
    let (mut running, mut readers) = (BTreeSet::new(), FuturesUnordered::new());
    while stored.has_changed().is_ok() {
        stored.mark_unchanged();
        read_subscribers(term, destination).ok();
        let names: Vec<String> = match term.outbox.logs().get(destination) {
            Some(open) => open.log.readers().filter(|it| !running.contains(*it)).map(str::to_owned).collect(),
            None => return,
        };
        for name in names {
            running.insert(name.clone());
            readers.push(Reader { term, destination, name }.run(looked.subscribe()));
        }
        looked.send_replace(());
        tokio::select! {
            _ = stored.changed() => {}
            () = tokio::time::sleep(READ_SUBSCRIBERS_EVERY) => {}
            Some(name) = readers.next() => drop(running.remove(&name)),
        }
    }
}

/// Gives each subscriber a cursor, and lets the readers go on to the last stored message.
///
/// # Errors
/// The topic cannot be read. That is also noted as the failure of each reader.
pub(super) fn read_subscribers(term: &Term, destination: &Destination) -> Result<(), ApiError> {
    let mut logs = term.outbox.logs();
    let subscribers = match destination {
        Destination::Topic(topic) => term.outbox.outlets.topics.subscribers(topic),
        Destination::Stream { .. } | Destination::List { .. } => Ok(Vec::new()),
    };
    let subscribers = subscribers.inspect_err(|error| {
        let readers = logs.get(destination).into_iter().flat_map(|open| open.log.readers());
        for reader in readers.map(str::to_owned).collect::<Vec<_>>() {
            logs.note_failure(destination, &reader, error.to_string());
        }
    });
    logs.set_subscribers(destination, subscribers?);
    term.outbox.cursors_moved.notify_one();
    Ok(())
}

struct Reader<'a> {
    term: &'a Term,
    destination: &'a Destination,
    name: String,
}

impl Reader<'_> {
    /// Returns its name when its cursor is gone. After a failure it goes on with single messages, since Redis may have little room.
    async fn run(self, mut looked: watch::Receiver<()>) -> String {
        let (mut delay, mut count_max) = (RETRY_MIN, BATCH_MESSAGES_MAX);
        while let Some(indexes) = self.readable() {
            if indexes.is_empty() {
                looked.changed().await.expect("the relay outlives its readers");
                continue;
            }
            match self.deliver(indexes, count_max).await {
                Ok(()) => {
                    (delay, count_max) = (RETRY_MIN, BATCH_MESSAGES_MAX.min(count_max * 2));
                    tokio::task::yield_now().await;
                }
                Err(error) => {
                    if self.term.outbox.logs().note_failure(
                        self.destination,
                        &self.name,
                        error.message.clone(),
                    ) {
                        tracing::warn!("cannot deliver messages to {}; retrying: {error}", self.destination);
                    }
                    tokio::time::sleep(delay).await;
                    (delay, count_max) = (RETRY_MAX.min(delay * 2), 1);
                }
            }
        }
        self.name
    }

    fn readable(&self) -> Option<Range<u64>> {
        self.term.outbox.logs().get(self.destination)?.log.readable(&self.name)
    }

    /// Delivers some of the first messages, or waits a while for the transaction of the first.
    async fn deliver(&self, indexes: Range<u64>, count_max: usize) -> Result<(), BranchError> {
        let indexes = indexes.start..indexes.end.min(indexes.start + count_max as u64);
        let mut page = entry::read(&self.term.store, self.destination, indexes, PAGE_BYTES)
            .map_err(BranchError::unavailable)?;
        let unfinished = page.iter().enumerate().find_map(|(place, Entry { published, .. })| {
            Some((place, self.term.find_open(&published.transaction, published.sequence)?))
        });
        match unfinished {
            Some((0, live)) => {
                let id = &page[0].published.transaction;
                let late = |_| {
                    BranchError::unavailable(format_args!(
                        "the next message waits for transaction {id} to end"
                    ))
                };
                return tokio::time::timeout(END_WAIT_MAX, live.ended()).await.map_err(late);
            }
            Some((place, _)) => page.truncate(place),
            None => {}
        }
        match self.destination {
            Destination::Topic(_) => self.call_each(&page).await,
            Destination::Stream { .. } | Destination::List { .. } => self.append_all(page).await,
        }
    }

    async fn call_each(&self, page: &[Entry]) -> Result<(), BranchError> {
        if self.name == SOLE_READER {
            return Err(BranchError::unavailable(format_args!("{} has no subscribers", self.destination)));
        }
        for entry in page {
            // An operator may have discarded it, or changed the subscription.
            let (subscriber, number) = match self.term.outbox.logs().get(self.destination) {
                Some(open) if open.log.waits(&self.name, entry.index) => {
                    (open.subscribers.get(&self.name).cloned(), open.log.number_of(&self.name))
                }
                _ => continue,
            };
            let subscriber =
                subscriber.ok_or_else(|| BranchError::unavailable("the topic cannot be read"))?;
            let topics = &self.term.outbox.outlets.topics;
            let call = async {
                topics.call(&subscriber, number, entry.message()).await.map_err(BranchError::unavailable)
            };
            tokio::select! {
                biased;
                answer = guarded(Box::pin(call)) => answer.map(|()| self.taken(std::slice::from_ref(entry)))?,
                () = self.watch_call(entry.index) => {}
            }
        }
        Ok(())
    }

    /// Reports a call that takes long. Returns once its message is no longer to be delivered to this reader.
    async fn watch_call(&self, index: u64) {
        let since = Instant::now();
        loop {
            tokio::time::sleep(WATCH_CALL_EVERY).await;
            let mut logs = self.term.outbox.logs();
            if !logs.get(self.destination).is_some_and(|open| open.log.waits(&self.name, index)) {
                logs.move_cursors(self.destination, |open| open.failures.remove(&self.name));
                return self.term.outbox.cursors_moved.notify_one();
            }
            if since.elapsed() > SILENCE_MAX {
                logs.note_silence(self.destination, &self.name, since);
            }
        }
    }

    async fn append_all(&self, mut page: Vec<Entry>) -> Result<(), BranchError> {
        let outbox = &self.term.outbox;
        // They have lower positions, so Redis would take them for repeats if they came later.
        if outbox.legacy.has(self.destination) {
            return Err(BranchError::unavailable("messages of cluster version 3 come first"));
        }
        match outbox.logs().get(self.destination) {
            Some(open) => page.retain(|entry| open.log.waits(&self.name, entry.index)),
            None => return Ok(()),
        }
        let batch: Vec<_> = page.iter().map(|entry| entry.published.queued.clone()).collect();
        let call = async {
            outbox.outlets.redis.deliver(self.destination, &batch).await.map_err(BranchError::unavailable)
        };
        within_timeout(call).await.map(|()| self.taken(&page))
    }

    fn taken(&self, entries: &[Entry]) {
        self.term.metrics.delivered.add(entries.len() as u64);
        self.term.outbox.logs().move_cursors(self.destination, |open| {
            open.failures.remove(&self.name);
            for entry in entries {
                open.log
                    .pass(&self.name, entry.index, entry.bytes())
                    .expect("a reader takes messages in order");
            }
        });
        self.term.outbox.cursors_moved.notify_one();
    }
}

/// Has the journal save the cursors that have moved, and delete what all have passed. Never returns.
pub async fn save_cursors(term: &Term) {
    let mut last = None;
    loop {
        let unsaved = term.outbox.logs().unsaved_after(last.as_ref());
        last = unsaved.last().cloned();
        match last {
            Some(_) => term.journal.save_logs(unsaved).await,
            None => term.outbox.cursors_moved.notified().await,
        }
    }
}

/// Tells the outlets of the destinations that have stayed drained. Never returns.
pub async fn release_drained(term: &Term) {
    loop {
        term.outbox.has_drained.notified().await;
        tokio::time::sleep(RELEASE_DELAY).await;
        let drained = std::mem::take(&mut *term.outbox.drained());
        let release = |destination: Destination| async move {
            if term.outbox.logs().get(&destination).is_some() {
                return;
            }
            let outlet = term.outbox.outlet(&destination);
            let release = async { outlet.release(&destination).await.map_err(BranchError::unavailable) };
            if let Err(error) = within_timeout(release).await {
                tracing::debug!("cannot release {destination}: {error}");
            }
        };
        futures_util::stream::iter(drained).for_each_concurrent(BATCH_MESSAGES_MAX, release).await;
    }
}
