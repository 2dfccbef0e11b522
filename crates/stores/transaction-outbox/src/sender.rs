//! Drives one subscriber's [`Window`]: reads the log, makes the calls, and moves the cursor.
//!
//! A message's body is in memory only during its call.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{AbortHandle, Abortable, BoxFuture, abortable};
use futures_util::stream::FuturesUnordered;
use service_kit::ApiError;
use service_kit::outbox::{Call, CallError};
use service_kit::topics::Subscriber;
use sim_hooks::{knob, planted, reached};
use tokio::sync::{SemaphorePermit, watch};
use tokio::time::Instant;
use transaction_contract::panics;

use crate::backlog::Failure;
use crate::entry::{self, Entry};
use crate::frontier::Frontier;
use crate::logs::Progress;
use crate::parking::{Parking, place_of};
use crate::relay::{PAGE_BYTES, Reader};
use crate::window::{Verdict, Window};
use crate::{BATCH_MESSAGES_MAX, Outbox, held};

/// The calls of all subscribers together, beyond the first of each.
pub const EXTRA_CALLS_MAX: usize = 512;

knob! {
    /// The failed keys that a subscriber has in memory. The others are parked.
    const KEYS_MAX: usize = 512, simulated: 1..=3;
    /// A frontier costs an entry for each waiting key, so it is not made for each message.
    const FRONTIER_EVERY: Duration = Duration::from_millis(500), simulated: Duration::from_millis(200)..=Duration::from_millis(400);
}

pub struct Sender<'a> {
    reader: &'a Reader<'a>,
    subscriber: &'a Arc<Subscriber>,
    window: Window,
    parking: Parking<'a>,
    /// The index after the last message that was read.
    read_to: u64,
    read_failure: Option<Failure>,
    /// How far the subscriber had come before this sender began.
    inherited: Frontier,
    frontier_due: Instant,
    /// The log's count of discards, when the window was last compared with the cursor.
    discards: u64,
    in_flight: BTreeMap<u64, InFlight<'a>>,
    calls: FuturesUnordered<Abortable<BoxFuture<'a, (u64, Outcome)>>>,
}

struct InFlight<'a> {
    abort: AbortHandle,
    /// All calls but one hold a permit.
    extra: Option<SemaphorePermit<'a>>,
}

enum Outcome {
    Called(Box<Entry>, Result<(), CallError>),
    /// Why the subscriber was not called.
    Held(String),
}

impl<'a> Sender<'a> {
    pub fn new(reader: &'a Reader<'a>, subscriber: &'a Arc<Subscriber>) -> Sender<'a> {
        let parallel = subscriber.parallel();
        planted!(OutboxIgnoresKeys => let parallel = 1);
        let inherited = reader
            .outbox
            .logs()
            .get(reader.destination)
            .and_then(|open| open.log.frontier(&reader.name).cloned());
        Sender {
            reader,
            subscriber,
            window: Window::new(parallel, KEYS_MAX.get(), subscriber.set_aside_after),
            parking: Parking::new(reader),
            read_to: 0,
            read_failure: None,
            inherited: inherited.unwrap_or_default(),
            frontier_due: Instant::now(),
            discards: 0,
            in_flight: BTreeMap::new(),
            calls: FuturesUnordered::new(),
        }
    }

    /// Returns when the subscription has changed or is gone, and abandons the calls in flight.
    pub async fn run(mut self, looked: &mut watch::Receiver<()>) {
        while let Some(unread) = self.follow_log() {
            let now = Instant::now();
            let earlier = self.read_failure.take();
            let has_read = self.fill(now, unread).unwrap_or_else(|error| {
                self.read_failure = Some(Failure::after(earlier, error.to_string()));
                false
            });
            self.start_calls(now);
            self.record_frontier(now);
            self.reader.report(Progress {
                oldest_ms: self.window.oldest_ms(),
                failure: self.window.failure(now).or_else(|| self.read_failure.clone()),
            });
            let timeout =
                self.window.next_timeout(now).into_iter().chain(self.parking.next_timeout(now)).min();
            tokio::select! {
                biased;
                Some(ended) = self.calls.next() => {
                    if let Ok((index, outcome)) = ended {
                        self.settle(index, outcome);
                    }
                    tokio::task::consume_budget().await;
                }
                () = tokio::task::yield_now(), if has_read => {}
                changed = looked.changed() => changed.expect("the relay outlives its readers"),
                () = tokio::time::sleep_until(timeout.unwrap_or(now)), if timeout.is_some() => {}
            }
        }
    }

    /// Forgets what an operator has discarded, and returns the indexes to read next; `None` if the subscription is not the same.
    fn follow_log(&mut self) -> Option<Range<u64>> {
        let Reader { outbox, destination, name } = self.reader;
        let logs = outbox.logs();
        let open =
            logs.get(destination).filter(|open| open.subscribers.get(name) == Some(self.subscriber))?;
        if std::mem::replace(&mut self.discards, open.discards) != open.discards {
            self.window.retain(&|index| open.log.waits(name, index));
            self.parking.sweep_again();
            self.in_flight.retain(|index, call| {
                let waits = open.log.waits(name, *index);
                if !waits {
                    call.abort.abort();
                }
                waits
            });
        }
        open.log.waiting_from(name, self.read_to)
    }

    /// Parks what the window has too much of, and adds what it wants. Returns whether there may be more to add at once.
    fn fill(&mut self, now: Instant, unread: Range<u64>) -> Result<bool, ApiError> {
        self.parking.shed(&mut self.window)?;
        // Asked before the refill, so that parked keys and new ones take turns.
        let wants_messages = self.window.wants_messages(now) && !self.parking.is_full(now);
        let has_refilled = self.parking.refill(&mut self.window, self.read_to, now)?;
        let indexes = unread.start..unread.end.min(unread.start + BATCH_MESSAGES_MAX.get() as u64);
        if indexes.is_empty() || !wants_messages {
            return Ok(has_refilled);
        }
        for entry in
            entry::read(&self.reader.outbox.store, self.reader.destination, indexes, PAGE_BYTES.get())?
        {
            if !self.push(&entry)? {
                break;
            }
            self.read_to = entry.index + 1;
        }
        Ok(true)
    }

    /// Returns whether there was room for it.
    fn push(&mut self, entry: &Entry) -> Result<bool, ApiError> {
        let place = place_of(entry);
        let is_parked = self.parking.inherits(place)?;
        planted!(FrontierPassesParked => let is_parked = false);
        if !is_parked && self.inherited.has_passed(place.index, place.key) {
            reached!("an inherited frontier spares a subscriber a repeated message");
            self.reader.pass(std::slice::from_ref(entry));
        } else if !self.window.is_keyed() {
            self.window.push(place.index, place.key, entry.committed_ms);
        } else if !is_parked {
            return self.parking.add(&mut self.window, place, entry.committed_ms);
        }
        Ok(true)
    }

    fn record_frontier(&mut self, now: Instant) {
        let Reader { outbox, destination, name } = self.reader;
        if self.frontier_due <= now
            && let Some(frontier) = self.window.frontier(self.read_to)
        {
            self.frontier_due = now + FRONTIER_EVERY.get();
            outbox.logs().set_frontier(destination, name, frontier);
            outbox.cursors_moved.notify_one();
        }
    }

    /// A subscriber holds no more extra calls than are still free, so those that hang leave some for the others.
    fn start_calls(&mut self, now: Instant) {
        if self.parking.holds_calls_back(now) {
            return;
        }
        let Sender { reader, subscriber, .. } = *self;
        let permits = &reader.outbox.extra_calls;
        loop {
            let is_extra = self.in_flight.values().any(|call| call.extra.is_none());
            let extra = match is_extra.then(|| permits.try_acquire()) {
                None => None,
                Some(Ok(permit)) if self.in_flight.len() <= permits.available_permits() => Some(permit),
                Some(_) => return,
            };
            let Some(index) = self.window.start(now) else { return };
            let call: BoxFuture<'a, _> =
                Box::pin(async move { (index, send(reader, subscriber, index, is_extra).await) });
            let (call, abort) = abortable(call);
            self.calls.push(call);
            self.in_flight.insert(index, InFlight { abort, extra });
        }
    }

    fn settle(&mut self, index: u64, outcome: Outcome) {
        self.in_flight.remove(&index);
        match outcome {
            Outcome::Held(reason) => self.window.handle_held(Instant::now(), index, reason),
            Outcome::Called(entry, Ok(())) => {
                self.window.handle_taken(index);
                let place = place_of(&entry);
                self.reader.taken(&[*entry]);
                self.parking.handle_passed(&mut self.window, place, self.read_to);
            }
            Outcome::Called(entry, Err(mut error)) => {
                error.retry_after =
                    error.retry_after.map(|asked| asked.min(self.subscriber.retry_after_max()));
                let place = place_of(&entry);
                let verdict = self.window.handle_failed(Instant::now(), index, &error);
                if verdict == Verdict::SetAside && self.set_aside(*entry, error.reason) {
                    self.window.handle_set_aside(index);
                    self.parking.handle_passed(&mut self.window, place, self.read_to);
                }
            }
        }
    }

    /// Returns whether there was room for it.
    fn set_aside(&self, entry: Entry, error: String) -> bool {
        let Reader { outbox, name, .. } = self.reader;
        let Ok(system) = outbox.host.system() else { return false };
        let is_set_aside = outbox.logs().move_aside(name, entry, error, system.quota_bytes());
        outbox.cursors_moved.notify_one();
        is_set_aside
    }
}

async fn send(reader: &Reader<'_>, subscriber: &Subscriber, index: u64, is_extra: bool) -> Outcome {
    let Reader { outbox, destination, name } = reader;
    let entry = match entry::read(&outbox.store, destination, index..index + 1, 0) {
        Ok(mut page) => page.remove(0),
        Err(error) => return Outcome::Held(error.to_string()),
    };
    let is_applied = reader.await_applied(&entry).await;
    if let Err(error) = is_applied.and_then(|()| held::check(outbox, &entry.published.queued)) {
        return Outcome::Held(error.message);
    }
    let number = match outbox.logs().get(destination) {
        Some(open) if open.log.waits(name, index) => open.log.number_of(name),
        _ => return Outcome::Held("the message was discarded".to_owned()),
    };
    let answer = call(outbox, Call { subscriber, number, message: entry.message(), is_extra }).await;
    Outcome::Called(Box::new(entry), answer)
}

/// Calls a subscriber once. A panic counts as a failed call.
pub async fn call(outbox: &Outbox, call: Call<'_>) -> Result<(), CallError> {
    let answer = panics::contain("call to a subscriber", outbox.outlets.topics.call(call)).await;
    answer.unwrap_or_else(|reason| Err(CallError { reason, retry_after: None, is_outage: true }))
}
