//! Delivers a log's messages. Each reader goes at its own pace, so one that fails delays no other.
//!
//! ```text
//!   new messages, or a second has passed ──▶ read the subscribers ──▶ for each reader: read a page ──▶ deliver ──▶ move its cursor
//! ```
//!
//! Redis gets a page at a time, and a subscriber gets the calls of a [`Sender`].
//! Cursors are saved a moment later, so a new leader may repeat the last messages.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use service_kit::ApiError;
use service_kit::outbox::Destination;
use service_kit::topics::Topic;
use sim_hooks::{knob, planted, reached};
use tokio::sync::watch;
use transaction_contract::participant::{BranchError, within_timeout};

use crate::backlog::Failure;
use crate::coordinator::OpenTransaction;
use crate::entry::{self, Entry};
use crate::log::Offset;
use crate::logs::{Opened, Progress};
use crate::sender::Sender;
use crate::{BATCH_MESSAGES_MAX, Outbox, RETRY_MAX, RETRY_MIN, departure};

const READ_SUBSCRIBERS_EVERY: Duration = Duration::from_secs(1);

/// A message that waits longer for its transaction to end is reported as failing.
const END_WAIT_MAX: Duration = Duration::from_secs(1);

/// How long drained destinations gather before they are released, so that a busy one pays for that seldom.
const RELEASE_DELAY: Duration = Duration::from_secs(5);

/// Between two steps of the collector of marks.
const COLLECT_PAUSE: Duration = Duration::from_millis(50);

knob! {
    /// What a reader reads of its log at a time. A page has at least one message.
    pub const PAGE_BYTES: usize = 64 << 10, simulated: 1..=1024;
}

/// Runs until the log has no rows left.
pub async fn run(outbox: Arc<Outbox>, (destination, stored): Opened) {
    run_readers(&outbox, &destination, stored).await;
    outbox.drained().insert(destination);
    outbox.has_drained.notify_one();
}

async fn run_readers(outbox: &Outbox, destination: &Destination, mut stored: watch::Receiver<Offset>) {
    let (looked, _) = watch::channel(());
    let (mut running, mut readers) = (BTreeSet::new(), FuturesUnordered::new());
    while stored.has_changed().is_ok() {
        stored.mark_unchanged();
        read_subscribers(outbox, destination).ok();
        let names: Vec<String> = match outbox.logs().get(destination) {
            Some(open) => open.log.readers().filter(|it| !running.contains(*it)).map(str::to_owned).collect(),
            None => return,
        };
        for name in names {
            running.insert(name.clone());
            readers.push(Reader { outbox, destination, name }.run(looked.subscribe()));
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
pub(super) fn read_subscribers(outbox: &Outbox, destination: &Destination) -> Result<(), ApiError> {
    let mut logs = outbox.logs();
    let topic = match destination {
        Destination::Topic(topic) => Topic::read_local(&outbox.store, topic),
        Destination::Stream { .. } | Destination::List { .. } => Ok(Topic::default()),
    };
    let topic = topic.inspect_err(|error| logs.note_topic_failure(destination, error.to_string()));
    logs.set_subscribers(destination, topic?);
    outbox.cursors_moved.notify_one();
    Ok(())
}

/// The owner of one cursor.
pub struct Reader<'a> {
    pub outbox: &'a Outbox,
    pub destination: &'a Destination,
    pub name: String,
}

impl Reader<'_> {
    /// Returns its name when its cursor is gone.
    async fn run(self, mut looked: watch::Receiver<()>) -> String {
        match self.destination {
            Destination::Topic(_) => self.run_for_subscriber(&mut looked).await,
            Destination::Stream { .. } | Destination::List { .. } => self.run_for_redis(&mut looked).await,
        }
        self.name
    }

    /// Starts afresh after each change of the subscription.
    async fn run_for_subscriber(&self, looked: &mut watch::Receiver<()>) {
        let mut failure = None;
        while let Some(indexes) = self.readable() {
            let subscriber = self
                .outbox
                .logs()
                .get(self.destination)
                .and_then(|it| it.subscribers.get(&self.name).cloned());
            if let Some(subscriber) = subscriber {
                match subscriber.has_departed {
                    true => departure::set_backlog_aside(self, indexes.end, looked).await,
                    false => Sender::new(self, &subscriber).run(looked).await,
                }
                continue;
            }
            if !indexes.is_empty() {
                failure = Some(Failure::after(failure, format!("{} has no subscribers", self.destination)));
                self.report(Progress { oldest_ms: self.oldest_ms(indexes), failure: failure.clone() });
            }
            looked.changed().await.expect("the relay outlives its readers");
        }
    }

    /// After a failure it goes on with single messages, since Redis may have little room.
    async fn run_for_redis(&self, looked: &mut watch::Receiver<()>) {
        let (mut delay, mut count_max) = (RETRY_MIN, BATCH_MESSAGES_MAX.get());
        let mut progress = Progress::default();
        while let Some(indexes) = self.readable() {
            progress.oldest_ms = self.oldest_ms(indexes.clone());
            progress.failure.take_if(|_| indexes.is_empty());
            self.report(progress.clone());
            if indexes.is_empty() {
                looked.changed().await.expect("the relay outlives its readers");
                continue;
            }
            match self.deliver_page(indexes, count_max).await {
                Ok(()) => {
                    progress.failure = None;
                    (delay, count_max) = (RETRY_MIN, BATCH_MESSAGES_MAX.get().min(count_max * 2));
                    tokio::task::yield_now().await;
                }
                Err(error) => {
                    progress.failure = Some(Failure::after(progress.failure, error.message));
                    self.report(progress.clone());
                    tokio::time::sleep(delay).await;
                    (delay, count_max) = (RETRY_MAX.min(delay * 2), 1);
                }
            }
        }
    }

    fn readable(&self) -> Option<Range<u64>> {
        self.outbox.logs().get(self.destination)?.log.readable(&self.name)
    }

    /// When the first of these messages was committed, if it can be read.
    pub fn oldest_ms(&self, mut indexes: Range<u64>) -> Option<u64> {
        let first = indexes.next()?;
        Some(
            entry::read(&self.outbox.store, self.destination, first..first + 1, 0)
                .ok()?
                .first()?
                .committed_ms,
        )
    }

    /// Also logs the first of several failures in a row.
    pub fn report(&self, progress: Progress) {
        let failure = progress.failure.clone();
        let before = self.outbox.logs().set_progress(self.destination, &self.name, progress);
        if let (None, Some(Failure { error, .. })) = (before.and_then(|it| it.failure), failure) {
            tracing::warn!("cannot deliver messages to {}; retrying: {error}", self.destination);
        }
    }

    /// The transaction of a message, unless all of its writes can be read. Its end is recorded later, and nobody waits for that.
    fn unapplied(&self, Entry { published, .. }: &Entry) -> Option<Arc<dyn OpenTransaction>> {
        planted!(MessageLeavesAtDecision => return None);
        self.outbox.coordinator.open_transaction(published).filter(|transaction| !transaction.is_applied())
    }

    /// Waits a while until every branch of a message's transaction has committed.
    pub async fn await_applied(&self, entry: &Entry) -> Result<(), BranchError> {
        let Some(transaction) = self.unapplied(entry) else { return Ok(()) };
        tokio::time::timeout(END_WAIT_MAX, transaction.applied()).await.ok();
        // The wait also returns when the epoch's end drops an unfinished transaction's task.
        if self.unapplied(entry).is_none() {
            return Ok(());
        }
        let id = &entry.published.transaction;
        reached!("a message is held up by its unfinished transaction");
        Err(BranchError::unavailable(format_args!("the next message waits for transaction {id} to end")))
    }

    /// Delivers some of the first messages, or waits a while for the transaction of the first.
    async fn deliver_page(&self, indexes: Range<u64>, count_max: usize) -> Result<(), BranchError> {
        let indexes = indexes.start..indexes.end.min(indexes.start + count_max as u64);
        let mut page = entry::read(&self.outbox.store, self.destination, indexes, PAGE_BYTES.get())
            .map_err(BranchError::unavailable)?;
        match page.iter().position(|entry| self.unapplied(entry).is_some()) {
            Some(0) => return self.await_applied(&page[0]).await,
            Some(place) => page.truncate(place),
            None => {}
        }
        self.append_all(page).await
    }

    async fn append_all(&self, mut page: Vec<Entry>) -> Result<(), BranchError> {
        let outbox = self.outbox;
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

    pub fn taken(&self, entries: &[Entry]) {
        self.outbox.delivered.add(entries.len() as u64);
        self.pass(entries);
    }

    /// Moves the cursor without counting a delivery.
    pub fn pass(&self, entries: &[Entry]) {
        self.outbox.logs().move_cursors(self.destination, |open| {
            entries.iter().for_each(|entry| open.log.take(&self.name, entry.index, entry.bytes()));
        });
        self.outbox.cursors_moved.notify_one();
    }
}

/// Has the record writer save the cursors that have moved, and delete what all have passed. Never returns.
pub fn save_cursors(outbox: &Outbox) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let mut last = None;
        loop {
            let unsaved = outbox.logs().unsaved_after(last.as_ref());
            last = unsaved.last().cloned();
            let collected = outbox.logs().collect_marks(&outbox.store);
            if let Err(error) = &collected {
                tracing::warn!("cannot collect the marks of parked messages: {error}");
            }
            let has_marks = outbox.logs().parked.has_unplanned();
            if has_marks || !unsaved.is_empty() {
                outbox.coordinator.save_logs(unsaved).await;
            } else if collected == Ok(false) {
                outbox.cursors_moved.notified().await;
            } else {
                tokio::time::sleep(COLLECT_PAUSE).await;
            }
        }
    })
}

/// Tells the outlets of the destinations that have stayed drained. Never returns.
pub fn release_drained(outbox: &Outbox) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        loop {
            outbox.has_drained.notified().await;
            tokio::time::sleep(RELEASE_DELAY).await;
            let drained = std::mem::take(&mut *outbox.drained());
            let release = |destination: Destination| async move {
                if matches!(destination, Destination::Topic(_)) || outbox.logs().get(&destination).is_some() {
                    return;
                }
                let outlet = &outbox.outlets.redis;
                let release = async { outlet.release(&destination).await.map_err(BranchError::unavailable) };
                if let Err(error) = within_timeout(release).await {
                    tracing::debug!("cannot release {destination}: {error}");
                }
            };
            futures_util::stream::iter(drained).for_each_concurrent(BATCH_MESSAGES_MAX.get(), release).await;
        }
    })
}
