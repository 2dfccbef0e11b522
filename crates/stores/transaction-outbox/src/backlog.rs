//! What waits in the outbox, as an operator sees it and gives it up.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use secret::SecretUrl;
use service_kit::ApiError;
use service_kit::outbox::{Destination, Message};
use service_kit::topics::Subscriber;
use tokio::time::Instant;
use transaction_contract::row::now_ms;

use crate::entry::{self, Entry};
use crate::log::{Amount, SKIPPED_MAX, TooManySkipped};
use crate::logs::{OpenLog, Progress};
use crate::{Outbox, relay};

/// What is read between two pauses.
const PAGE_BYTES: usize = 256 << 10;

/// What is shown at a time.
const SHOWN_MESSAGES_MAX: usize = 10_000;
const SHOWN_BYTES_MAX: usize = 8 << 20;

/// The messages that wait for a destination, or for one of its subscribers.
#[derive(Default)]
pub struct Backlog {
    /// How many.
    pub messages: u64,
    /// Their size.
    pub bytes: u64,
    /// Of the oldest message, once its reader has read it.
    pub age: Option<Duration>,
    /// The one that has lasted longest.
    pub failure: Option<Failure>,
    /// Those for which messages wait.
    pub subscribers: Vec<(Arc<Subscriber>, Backlog)>,
}

/// Deliveries that have failed in a row.
#[derive(Clone)]
pub struct Failure {
    /// When the first one failed.
    pub since: Instant,
    /// The last one.
    pub error: String,
}

/// Which messages are to be discarded.
#[derive(Clone, Copy)]
pub enum Selection<'a> {
    /// Every one that waits.
    All,
    /// The one that holds up its reader.
    Next,
    /// The one with this id.
    Id(&'a str),
}

impl Backlog {
    /// [`age`](Self::age), for a listing.
    pub fn age_ms(&self) -> Option<u64> {
        self.age.map(|age| age.as_millis() as u64)
    }

    /// For how long deliveries have failed.
    pub fn failing_for_ms(&self) -> Option<u64> {
        self.failure.as_ref().map(|failure| failure.since.elapsed().as_millis() as u64)
    }

    /// Why the last one failed.
    pub fn error(&self) -> Option<String> {
        self.failure.as_ref().map(|failure| failure.error.clone())
    }
}

impl Failure {
    /// A failure that continues an earlier one, or else begins now.
    pub fn after(earlier: Option<Failure>, error: String) -> Failure {
        Failure { since: earlier.map_or_else(Instant::now, |failure| failure.since), error }
    }
}

impl Outbox {
    /// What waits for one reader.
    pub fn backlog_of(&self, destination: &Destination, reader: &str) -> Backlog {
        self.logs().get(destination).and_then(|open| of_reader(open, reader)).unwrap_or_default()
    }

    /// Only the destinations for which messages wait.
    pub fn backlogs(&self) -> BTreeMap<Destination, Backlog> {
        let mut backlogs =
            BTreeMap::from_iter(self.logs().iter().map(|open| (open.log.destination.clone(), of_log(open))));
        backlogs.retain(|_, backlog| backlog.messages > 0);
        backlogs
    }
}

/// The numbers are those of the slowest reader.
fn of_log(open: &OpenLog) -> Backlog {
    let mut all = Backlog::default();
    for reader in open.log.readers() {
        let Some(own) = of_reader(open, reader) else { continue };
        (all.messages, all.bytes) = (all.messages, all.bytes).max((own.messages, own.bytes));
        all.age = all.age.max(own.age);
        all.failure = all.failure.into_iter().chain(own.failure.clone()).min_by_key(|failure| failure.since);
        all.subscribers.extend(open.subscribers.get(reader).map(|subscriber| (subscriber.clone(), own)));
    }
    all
}

/// `None` if no message waits for it.
fn of_reader(open: &OpenLog, reader: &str) -> Option<Backlog> {
    let Amount { messages: messages @ 1.., bytes } = open.log.waiting_for(reader) else { return None };
    let Progress { oldest_ms, failure } = open.progress.get(reader).cloned().unwrap_or_default();
    Some(Backlog {
        messages,
        bytes,
        age: oldest_ms.map(|oldest_ms| Duration::from_millis(now_ms().saturating_sub(oldest_ms))),
        failure: open.topic_failure.clone().or(failure),
        subscribers: Vec::new(),
    })
}

/// Some messages, and the index at which to go on if more follow.
pub type MessagePage = (Vec<Message>, Option<u64>);

/// The oldest messages that wait for a destination or for one subscriber, from the index `from` on.
pub fn messages<'a>(
    outbox: &'a Outbox,
    destination: &'a Destination,
    subscriber: Option<&'a str>,
    from: Option<u64>,
) -> BoxFuture<'a, Result<MessagePage, ApiError>> {
    Box::pin(async move {
        let (mut shown, mut bytes) = (Vec::new(), 0);
        let mut pages = Pages {
            outbox,
            destination,
            readers: readers(outbox, destination, subscriber)?,
            from: from.unwrap_or(0),
        };
        while let Some(page) = pages.next().await? {
            for entry in page {
                if shown.len() >= SHOWN_MESSAGES_MAX || bytes >= SHOWN_BYTES_MAX {
                    return Ok((shown, Some(entry.index)));
                }
                bytes += entry.message().bytes();
                shown.push(entry.published.queued.message);
            }
        }
        Ok((shown, None))
    })
}

/// Gives up messages for a destination, or for one subscriber. Returns how many. A delivery that is under way may still succeed.
pub fn discard<'a>(
    outbox: &'a Outbox,
    destination: &'a Destination,
    subscriber: Option<&'a str>,
    selection: Selection<'a>,
) -> BoxFuture<'a, Result<u64, ApiError>> {
    Box::pin(async move {
        let unreadable = match (subscriber, selection) {
            (None, Selection::All) => outbox.unreadable.discard(&outbox.store, destination).await?,
            _ => 0,
        };
        let readers = readers(outbox, destination, subscriber)?;
        let mut pages = Pages { outbox, destination, readers, from: 0 };
        let count = match selection {
            Selection::All => pages.pass(|open, reader| Ok(open.log.pass_all(reader)))?,
            Selection::Id(id) => match pages.find(id).await? {
                Some(entry) => pages.pass_one(entry.index, entry.bytes())?,
                None => 0,
            },
            Selection::Next if pages.readers.len() > 1 => {
                return Err(ApiError::invalid("messages wait for several subscribers; name one of them"));
            }
            Selection::Next => match pages.rest() {
                Some(Range { start, .. }) => {
                    // An unreadable message can be skipped too.
                    let next =
                        entry::read(&outbox.store, destination, start..start + 1, 0).unwrap_or_default();
                    pages.pass_one(start, next.iter().map(Entry::bytes).sum())?
                }
                None => 0,
            },
        };
        if count > 0 {
            outbox.coordinator.save_logs(vec![destination.clone()]).await;
        }
        Ok(unreadable + count)
    })
}

/// The readers for which messages wait; of them, only a subscriber's if one is named.
fn readers(
    outbox: &Outbox,
    destination: &Destination,
    subscriber: Option<&str>,
) -> Result<Vec<String>, ApiError> {
    outbox.unreadable.check(destination)?;
    if outbox.logs().get(destination).is_none() {
        return Ok(Vec::new());
    }
    relay::read_subscribers(outbox, destination)?;
    let logs = outbox.logs();
    let Some(open) = logs.get(destination) else { return Ok(Vec::new()) };
    let is_named = |reader: &str, given: &str| {
        open.subscribers
            .get(reader)
            .is_some_and(|it| it.url.expose() == given || it.url.to_string() == given || it.name() == given)
    };
    if let Some(given) = subscriber.filter(|given| SecretUrl::new(*given).has_placeholder())
        && open.log.readers().filter(|reader| is_named(reader, given)).count() > 1
    {
        return Err(ApiError::invalid("several subscribers are shown with this URL; give the name of one"));
    }
    let is_chosen = |reader: &&str| {
        open.log.waiting_for(reader).messages > 0 && subscriber.is_none_or(|given| is_named(reader, given))
    };
    Ok(open.log.readers().filter(is_chosen).map(str::to_owned).collect())
}

/// Goes through the messages that wait for some readers.
struct Pages<'a> {
    outbox: &'a Outbox,
    destination: &'a Destination,
    readers: Vec<String>,
    from: u64,
}

impl Pages<'_> {
    /// The indexes that are left, unless there are none.
    fn rest(&self) -> Option<Range<u64>> {
        let logs = self.outbox.logs();
        let log = &logs.get(self.destination)?.log;
        let longest =
            self.readers.iter().filter_map(|reader| log.readable(reader)).min_by_key(|it| it.start)?;
        Some(longest.start.max(self.from)..longest.end).filter(|rest| !rest.is_empty())
    }

    async fn next(&mut self) -> Result<Option<Vec<Entry>>, ApiError> {
        tokio::task::yield_now().await;
        let Some(rest) = self.rest() else { return Ok(None) };
        let mut page = match entry::read(&self.outbox.store, self.destination, rest.clone(), PAGE_BYTES) {
            // It was delivered and deleted meanwhile.
            Err(_) if self.rest().is_none_or(|now| now.start > rest.start) => Vec::new(),
            page => page?,
        };
        self.from = page.last().map_or(rest.start, |last| last.index + 1);
        let logs = self.outbox.logs();
        let Some(open) = logs.get(self.destination) else { return Ok(None) };
        page.retain(|entry| self.readers.iter().any(|reader| open.log.waits(reader, entry.index)));
        Ok(Some(page))
    }

    async fn find(&mut self, id: &str) -> Result<Option<Entry>, ApiError> {
        while let Some(page) = self.next().await? {
            if let Some(entry) = page.into_iter().find(|entry| entry.message().id == id) {
                return Ok(Some(entry));
            }
        }
        Ok(None)
    }

    fn pass_one(&self, index: u64, bytes: u64) -> Result<u64, ApiError> {
        self.pass(|open, reader| open.log.pass(reader, index, bytes).map(u64::from))
    }

    /// Moves each reader's cursor. Returns the most messages that one of them has passed.
    fn pass(
        &self,
        pass: impl Fn(&mut OpenLog, &str) -> Result<u64, TooManySkipped>,
    ) -> Result<u64, ApiError> {
        let passed = self.outbox.logs().move_cursors(self.destination, |open| {
            open.discards += 1;
            self.readers.iter().try_fold(0, |most, reader| {
                let passed = pass(open, reader)?;
                if open.log.waiting_for(reader).messages == 0 {
                    open.progress.remove(reader);
                }
                Ok(passed.max(most))
            })
        });
        self.outbox.logs().parked.schedule_collection(self.destination);
        self.outbox.cursors_moved.notify_one();
        passed.unwrap_or(Ok(0)).map_err(|TooManySkipped| {
            ApiError::conflict(format_args!(
                "a subscriber has {SKIPPED_MAX} discarded messages ahead of it; skip its next message, or discard all of them"
            ))
        })
    }
}
