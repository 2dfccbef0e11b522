//! Messages that are delivered if and only if their transaction commits.
//!
//! ```text
//!   publish ──▶ the transaction's record ──its end──▶ outbox rows ──▶ a queue for each destination ──▶ outlet ──▶ rows deleted
//!               durable with the decision             one write       in the leader's memory
//! ```
//!
//! A message leaves only after every branch has committed, so its receiver finds what the transaction wrote. A new leader delivers
//! the remaining rows again, and each outlet recognises those that it has taken. A message that its destination refuses
//! stays until that changes, or an operator discards it.

mod queue;
mod redis;
mod relay;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use http::StatusCode;
use service_kit::outbox::{Destination, Message, Outlet};
use service_kit::{ApiError, Feature, Host, Identity};

use self::queue::Queue;
pub use self::redis::RedisOutlet;
pub use self::relay::{discard, enqueue};
use crate::operation::Publication;
use crate::participant::{BranchError, ErrorKind};
use crate::record::Record;
use crate::xid::Attempt;

/// Of one transaction.
const MESSAGES_MAX: usize = 256;
const BYTES_MAX: usize = 256 << 10;
/// So many of them are named on its timeline.
const NOTED_MAX: usize = 8;

/// A destination with this much waiting takes no more, so that it cannot fill the transactions' share of `system`.
const BACKLOG_MESSAGES_MAX: usize = 10_000;
const BACKLOG_BYTES_MAX: usize = 8 << 20;

/// Where the outbox delivers.
#[derive(Clone)]
pub struct Outlets {
    /// For topics.
    pub topics: Arc<dyn Outlet>,
    /// For streams and lists.
    pub redis: Arc<dyn Outlet>,
}

/// The undelivered messages, for the length of one epoch.
pub struct Outbox {
    outlets: Outlets,
    /// Each has a task that empties it, and then removes it.
    queues: Mutex<BTreeMap<Destination, Queue>>,
}

impl Outbox {
    pub fn new(outlets: Outlets) -> Outbox {
        Outbox { outlets, queues: Mutex::default() }
    }

    /// Refuses a message that the caller may not send, or that could not be delivered.
    pub fn admit(&self, host: &Host, identity: &Identity, publication: &Publication) -> Result<(), ApiError> {
        let Publication { destination, body } = publication;
        if !host.has(Feature::Outbox) {
            return Err(ApiError::conflict(
                "publish needs cluster version 3; run `althing upgrade finalize`",
            ));
        }
        self.outlet(destination).admit(identity, destination, body)?;
        match self.queues().get(destination) {
            Some(queue)
                if queue.messages().len() >= BACKLOG_MESSAGES_MAX || queue.bytes() >= BACKLOG_BYTES_MAX =>
            {
                let message = format!(
                    "{} messages are waiting for {destination}; `althing tx outbox list` shows why",
                    queue.messages().len()
                );
                Err(ApiError::new(StatusCode::TOO_MANY_REQUESTS, "outbox_full", message))
            }
            _ => Ok(()),
        }
    }

    pub fn pending(&self) -> usize {
        self.queues().values().map(|queue| queue.messages().len()).sum()
    }

    /// How many destinations have refused a message for longer than `duration`, and how many messages wait for them.
    pub fn stalled_for(&self, duration: Duration) -> (usize, usize) {
        let queues = self.queues();
        let stalled = queues
            .values()
            .filter(|queue| queue.failure().is_some_and(|(since, _)| since.elapsed() > duration));
        stalled.fold((0, 0), |(destinations, messages), queue| {
            (destinations + 1, messages + queue.messages().len())
        })
    }

    fn outlet(&self, destination: &Destination) -> &dyn Outlet {
        match destination {
            Destination::Topic(_) => &*self.outlets.topics,
            Destination::Stream { .. } | Destination::List { .. } => &*self.outlets.redis,
        }
    }

    pub fn queues(&self) -> MutexGuard<'_, BTreeMap<Destination, Queue>> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Adds a message to an active transaction, and returns its id.
///
/// A topic's message becomes a dtm transaction with this id as its gid. It starts with the topic, so that a permission for a prefix
/// covers both.
pub fn add_message(
    record: &mut Record,
    Publication { destination, body }: &Publication,
) -> Result<String, BranchError> {
    let bytes = body.len() + record.messages.iter().map(|message| message.body.len()).sum::<usize>();
    if record.messages.len() >= MESSAGES_MAX || bytes > BYTES_MAX {
        let limit =
            format!("a transaction publishes at most {MESSAGES_MAX} messages and {} KiB", BYTES_MAX >> 10);
        return Err(BranchError::new(ErrorKind::Rejected, limit));
    }
    let prefix =
        if let Destination::Topic(topic) = destination { format!("{topic}.") } else { String::new() };
    let Attempt { origin, epoch, sequence } = record.attempt;
    let id = format!("{prefix}{origin:016x}-{epoch:x}-{sequence:x}-{:x}", record.messages.len());
    record.messages.push(Message {
        id: id.clone(),
        destination: destination.clone(),
        body: body.clone(),
        owner: record.user.clone(),
    });
    if record.messages.len() <= NOTED_MAX {
        record.note(format!("added the message {id} for {destination}"));
    }
    Ok(id)
}
