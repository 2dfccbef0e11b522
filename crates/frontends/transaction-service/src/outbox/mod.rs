//! Messages that are delivered if and only if their transaction commits, in the order of commits.
//!
//! ```text
//!   publish ──▶ the transaction's record ──its decision──▶ a log for each destination ──▶ a cursor for each subscriber ──▶ rows deleted
//!                                           one write       rows in `system`
//! ```
//!
//! A message leaves only after its transaction has ended, so its receiver finds what the transaction wrote. A message that a reader
//! refuses stays, and holds up that reader alone, until that changes or an operator discards it.

mod backlog;
mod entry;
mod legacy;
mod log;
mod logs;
mod redis;
mod relay;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use etcd_machine::RequestOp;
use http::StatusCode;
use service_kit::outbox::{Destination, Message, Outlet, Queued, Topics};
use service_kit::{ApiError, Feature, Host, Identity, ops};
use tokio::sync::Notify;
use types::sync::lock;

pub use self::backlog::{Backlog, Selection, discard, messages};
use self::log::Log;
use self::logs::{Logs, Opened};
pub use self::redis::RedisOutlet;
pub use self::relay::{release_drained, save_cursors};
use crate::journal::{Published, Publisher};
use crate::operation::Publication;
use crate::participant::{BranchError, ErrorKind};
use crate::record::Record;
use crate::rows;
use crate::term::Term;
use crate::xid::Attempt;

/// Of one transaction.
const MESSAGES_MAX: usize = 256;
const BYTES_MAX: usize = 256 << 10;
/// So many of them are named on its timeline.
const NOTED_MAX: usize = 8;

/// Of one delivery to Redis, or one read for a subscriber.
const BATCH_MESSAGES_MAX: usize = 64;
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(2);

/// Where the outbox delivers.
#[derive(Clone)]
pub struct Outlets {
    /// For topics.
    pub topics: Arc<dyn Topics>,
    /// For streams and lists.
    pub redis: Arc<dyn Outlet>,
}

/// The undelivered messages, for the length of one epoch.
pub struct Outbox {
    host: Host,
    outlets: Outlets,
    logs: Mutex<Logs>,
    /// Whether an earlier leader has left a log. This member may learn of the cluster's version later than that one did.
    has_inherited_logs: AtomicBool,
    cursors_moved: Notify,
    /// The destinations whose logs have ended, and that have not been released.
    drained: Mutex<BTreeSet<Destination>>,
    has_drained: Notify,
    legacy: legacy::Queues,
}

impl Outbox {
    pub fn new(host: Host, outlets: Outlets, epoch: u64) -> Outbox {
        Outbox {
            host,
            outlets,
            logs: Mutex::new(Logs::new(epoch)),
            has_inherited_logs: AtomicBool::new(false),
            cursors_moved: Notify::new(),
            drained: Mutex::default(),
            has_drained: Notify::new(),
            legacy: legacy::Queues::default(),
        }
    }

    /// Whether messages enter logs. Once it is true, it stays so.
    pub fn has_logs(&self) -> bool {
        self.has_inherited_logs.load(Ordering::Relaxed) || self.host.has(Feature::OutboxCursors)
    }

    /// Refuses a message that the caller may not send, or that could not be delivered.
    pub fn admit(&self, identity: &Identity, publication: &Publication) -> Result<(), ApiError> {
        let Publication { destination, body, max_len } = publication;
        if !self.host.has(Feature::Outbox) {
            return Err(ApiError::conflict(
                "publish needs cluster version 3; run `althing upgrade finalize`",
            ));
        }
        if max_len.is_some() && !self.has_logs() {
            return Err(ApiError::conflict(
                "max_len needs cluster version 4; run `althing upgrade finalize`",
            ));
        }
        self.outlet(destination).admit(identity, destination, body)?;
        if !self.has_logs() {
            return self.legacy.admit(destination);
        }
        let quota_bytes = self.host.system()?.quota_bytes();
        self.logs().admit(destination, quota_bytes)
    }

    pub fn pending(&self) -> u64 {
        self.backlogs().values().map(|backlog| backlog.messages).sum()
    }

    /// How many destinations have refused a message for longer than `duration`, and how many messages wait for them.
    pub fn stalled_for(&self, duration: Duration) -> (usize, u64) {
        let mut stalled = self.backlogs();
        stalled.retain(|_, backlog| backlog.failure.as_ref().is_some_and(|it| it.since.elapsed() > duration));
        (stalled.len(), stalled.values().map(|backlog| backlog.messages).sum())
    }

    fn outlet(&self, destination: &Destination) -> &dyn Outlet {
        match destination {
            Destination::Topic(_) => &*self.outlets.topics,
            Destination::Stream { .. } | Destination::List { .. } => &*self.outlets.redis,
        }
    }

    fn drained(&self) -> MutexGuard<'_, BTreeSet<Destination>> {
        lock(&self.drained)
    }

    fn logs(&self) -> MutexGuard<'_, Logs> {
        lock(&self.logs)
    }
}

/// The outbox's side of the journal. It starts the deliveries.
pub struct Appender {
    term: Arc<Term>,
    /// Logs that wait for their relay.
    opened: Vec<Opened>,
    /// Rows of cluster version 3 that wait for their queue.
    queued: Vec<Queued>,
}

impl Appender {
    /// Loads what earlier leaders have left. Nothing is delivered until [`Publisher::written`] is called, so that the open transactions
    /// can be loaded first.
    pub async fn load(term: Arc<Term>) -> Result<Appender, ApiError> {
        let (_, legacy) = term.store.list(rows::OUTBOX).await?;
        let (_, logs) = term.store.list(rows::LOGS).await?;
        term.outbox.has_inherited_logs.store(!logs.is_empty(), Ordering::Relaxed);
        let report = |error: &ApiError| tracing::error!("{error}");
        let queued = legacy.iter().filter_map(|row| rows::decode(row).inspect_err(report).ok()).collect();
        let logs = logs.iter().filter_map(|row| decode_log(row).inspect_err(report).ok());
        let opened = logs.map(|log| term.outbox.logs().open(log)).collect();
        Ok(Appender { term, opened, queued })
    }
}

impl Publisher for Appender {
    fn plan(&mut self, messages: Vec<Published>, saves: BTreeSet<Destination>) -> Vec<RequestOp> {
        if !self.term.outbox.has_logs() {
            self.queued = messages.into_iter().map(|published| published.queued).collect();
            return self
                .queued
                .iter()
                .map(|it| ops::put(rows::outbox(&it.position), rows::encode(it)))
                .collect();
        }
        let (operations, opened) = self.term.outbox.logs().plan(messages, saves);
        self.opened.extend(opened);
        operations
    }

    fn written(&mut self) {
        self.term.outbox.logs().written();
        for queued in self.queued.drain(..) {
            legacy::enqueue(&self.term, queued);
        }
        for opened in self.opened.drain(..) {
            self.term.spawn(relay::run(self.term.clone(), opened));
        }
    }
}

fn decode_log(row: &etcd_machine::KeyValue) -> Result<Log, ApiError> {
    let damaged = || {
        ApiError::internal(format_args!("the row {} in system is damaged", String::from_utf8_lossy(&row.key)))
    };
    Some(rows::decode(row)?).filter(Log::is_sound).ok_or_else(damaged)
}

fn refusal(messages: u64, waited_for: impl Display) -> ApiError {
    let message =
        format!("{messages} messages are waiting for {waited_for}; `althing tx outbox list` shows why");
    ApiError::new(StatusCode::TOO_MANY_REQUESTS, "outbox_full", message)
}

/// Adds a message to an active transaction, and returns its id.
///
/// Subscribers get it as dtm's gid. It starts with the topic, so that a permission for a prefix covers both. The packages for Python and Go
/// compute it from a branch's name for a message that they hold back, so its form must stay.
pub fn add_message(
    record: &mut Record,
    Publication { destination, body, max_len }: &Publication,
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
        max_len: *max_len,
    });
    if record.messages.len() <= NOTED_MAX {
        record.note(format!("added the message {id} for {destination}"));
    }
    Ok(id)
}
