//! Messages that are delivered if and only if their transaction commits, in the order of commits.
//!
//! ```text
//!   publish ──▶ the transaction's record ──its decision──▶ a log for each destination ──▶ a cursor for each subscriber ──▶ rows deleted
//!                                           one write       rows in `system`
//! ```
//!
//! A message leaves only after every branch has committed, so its receiver finds what the transaction wrote. A message that a reader
//! refuses holds up that reader alone, or only its own key, until it is taken, set aside or discarded.

mod backlog;
mod conversion;
mod coordinator;
mod departure;
mod entry;
mod frontier;
mod headers;
mod health;
pub mod held;
mod log;
mod logs;
mod pacing;
mod parked;
mod parking;
mod planted;
mod redis;
mod relay;
mod rows;
mod runs;
mod sender;
pub mod set_aside;
pub mod subscriptions;
mod unreadable;
mod window;
pub mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use etcd_machine::{Compare, RequestOp};
use futures_util::future::BoxFuture;
use http::StatusCode;
use metrics::Counter;
use secret::SecretUrl;
use service_kit::outbox::{Destination, Message, Outlet, Topics};
use service_kit::{ApiError, Host, Identity, Store};
use sim_hooks::{knob, reached};
use tokio::sync::{Notify, Semaphore};
use transaction_contract::operation::Publication;
use transaction_contract::participant::{BranchError, ErrorKind};
use transaction_contract::row::now_ms;
use transaction_contract::xid::Attempt;
use types::sync::lock;

pub use self::backlog::{Backlog, Failure, MessagePage, Selection, discard, messages};
pub use self::coordinator::{Coordinator, OpenTransaction, Published, Publisher};
pub use self::health::{report_health, write_metrics};
use self::log::Log;
use self::logs::{Logs, Opened};
use self::parked::Parked;
pub use self::redis::RedisOutlet;
pub use self::relay::{release_drained, save_cursors};
use self::set_aside::SetAside;
use self::subscriptions::SubscriptionName;
pub use self::subscriptions::stored_backlog;
use self::unreadable::UnreadableLogs;

/// Of one transaction.
const MESSAGES_MAX: usize = 256;
const BYTES_MAX: usize = 256 << 10;

const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(2);

knob! {
    /// Of one delivery to Redis, or one read for a subscriber.
    const BATCH_MESSAGES_MAX: usize = 64, simulated: 1..=4;
}

/// Where the outbox delivers.
#[derive(Clone)]
pub struct Outlets {
    /// For topics.
    pub topics: Arc<dyn Topics>,
    /// For streams and lists.
    pub redis: Arc<dyn Outlet>,
}

/// One epoch of the coordinator, as its outbox sees it.
pub struct Epoch {
    /// `system`. Local reads see every write of this and earlier epochs.
    pub store: Store,
    /// That of this history's transactions.
    pub origin: u64,
    /// Higher than that of every earlier epoch.
    pub number: u64,
    /// Writes the outbox's rows, and runs its tasks.
    pub coordinator: Box<dyn Coordinator>,
}

/// The undelivered messages, for the length of one epoch.
pub struct Outbox {
    host: Host,
    store: Store,
    origin: u64,
    coordinator: Box<dyn Coordinator>,
    outlets: Outlets,
    delivered: Arc<Counter>,
    logs: Mutex<Logs>,
    unreadable: UnreadableLogs,
    /// That of the last fork before this epoch.
    fork_revision: AtomicI64,
    cursors_moved: Notify,
    extra_calls: Semaphore,
    /// The destinations whose logs have ended, and that have not been released.
    drained: Mutex<BTreeSet<Destination>>,
    has_drained: Notify,
}

impl Outbox {
    /// An outbox that knows no message until [`Appender::load`]. It counts each delivery in `delivered`.
    pub fn new(host: Host, outlets: Outlets, delivered: Arc<Counter>, epoch: Epoch) -> Outbox {
        Outbox {
            unreadable: UnreadableLogs::default(),
            host,
            store: epoch.store,
            origin: epoch.origin,
            coordinator: epoch.coordinator,
            outlets,
            delivered,
            logs: Mutex::new(Logs::new(epoch.number)),
            fork_revision: AtomicI64::new(0),
            cursors_moved: Notify::new(),
            extra_calls: Semaphore::new(sender::EXTRA_CALLS_MAX),
            drained: Mutex::default(),
            has_drained: Notify::new(),
        }
    }

    /// Refuses a message that the caller may not send, or that could not be delivered.
    pub fn admit(&self, identity: &Identity, publication: &Publication) -> Result<(), ApiError> {
        let Publication { destination, headers, .. } = publication;
        headers::check(destination, headers).map_err(ApiError::invalid)?;
        match destination {
            Destination::Topic(topic) => self.outlets.topics.admit(identity, topic)?,
            Destination::Stream { .. } | Destination::List { .. } => {
                self.outlets.redis.admit(identity, destination)?
            }
        }
        self.unreadable.check(destination)?;
        self.logs().admit(destination, self.host.system()?.quota_bytes())
    }

    /// Refuses an admitted message that its destination would not keep. Unlike [`Outbox::admit`], this may have to ask another member.
    pub fn check_destination<'a>(
        &'a self,
        destination: &'a Destination,
    ) -> BoxFuture<'a, Result<(), BranchError>> {
        Box::pin(async move {
            if let Destination::Topic(_) = destination {
                return Ok(());
            }
            self.outlets
                .redis
                .check(destination)
                .await
                .map_err(|error| BranchError::new(ErrorKind::Invalid, error))
        })
    }

    /// The next message of an active transaction, after those that it has published `earlier`.
    ///
    /// Subscribers get its id as dtm's gid. It starts with the topic, so that a permission for a prefix covers both. The packages for Python and Go
    /// compute it from a branch's name for a message that they hold back, so its form must stay.
    pub fn next_message(
        &self,
        attempt: Attempt,
        owner: Option<String>,
        earlier: &[Message],
        publication: &Publication,
    ) -> Result<Message, BranchError> {
        let Publication { destination, body, max_len, key, content_type, headers } = publication.clone();
        let (prefix, trace) = match &destination {
            Destination::Topic(topic) => (format!("{topic}."), trace_spans::current()),
            Destination::Stream { .. } | Destination::List { .. } => (String::new(), None),
        };
        let trace = trace.filter(|it| it.is_propagated()).map(Box::new);
        let Attempt { origin, epoch, sequence } = attempt;
        let id = format!("{prefix}{origin:016x}-{epoch:x}-{sequence:x}-{:x}", earlier.len());
        let message = Message { id, destination, body, owner, max_len, key, content_type, trace, headers };
        let bytes: usize = earlier.iter().chain([&message]).map(Message::bytes).sum();
        if earlier.len() >= MESSAGES_MAX || bytes > BYTES_MAX {
            let limit = format!(
                "a transaction publishes at most {MESSAGES_MAX} messages and {} KiB",
                BYTES_MAX >> 10
            );
            return Err(BranchError::new(ErrorKind::Rejected, limit));
        }
        Ok(message)
    }

    /// Refuses a subscriber's URL that may not be called.
    pub fn check_url<'a>(&'a self, url: &'a SecretUrl) -> BoxFuture<'a, Result<(), ApiError>> {
        self.outlets.topics.check_url(url)
    }

    /// How many messages a subscription has set aside.
    pub fn set_aside_count(&self, subscription: &SubscriptionName) -> usize {
        self.logs().set_aside.count(subscription)
    }

    /// Only the subscriptions that have set messages aside.
    pub fn set_aside_counts(&self) -> BTreeMap<SubscriptionName, usize> {
        self.logs().set_aside.counts()
    }

    fn drained(&self) -> MutexGuard<'_, BTreeSet<Destination>> {
        lock(&self.drained)
    }

    fn logs(&self) -> MutexGuard<'_, Logs> {
        lock(&self.logs)
    }
}

/// The outbox's side of the record writer. It starts the deliveries.
pub struct Appender {
    outbox: Arc<Outbox>,
    /// Logs that wait for their relay.
    opened: Vec<Opened>,
}

impl Appender {
    /// Loads what earlier leaders have left. Nothing is delivered until [`Publisher::written`] is called, so that the open transactions
    /// can be loaded first. `fence` holds until a later epoch begins, or this one writes a record.
    pub fn load(outbox: Arc<Outbox>, fence: Vec<Compare>) -> BoxFuture<'static, Result<Appender, ApiError>> {
        Box::pin(async move {
            outbox.fork_revision.store(outbox.store.fork_revision()?, Ordering::Relaxed);
            conversion::convert(&outbox, &fence).await?;
            let (_, logs) = outbox.store.list(rows::LOGS).await?;
            let report = |error: &ApiError| tracing::error!("{error}");
            let set_aside = SetAside::load(&outbox.store).await?;
            outbox.logs().set_aside = set_aside;
            outbox.logs().parked = Parked::load(&outbox.store)?;
            let mut opened = Vec::new();
            for row in &logs {
                let Ok(mut log) = decode_log(row).inspect_err(report) else {
                    outbox.unreadable.add(row);
                    continue;
                };
                reached!("a new leader inherits undelivered messages");
                let taken = outbox.store.get_local(rows::taken(&log.destination))?;
                if let Some(row) = &taken {
                    // Without this row, some messages are merely delivered again.
                    log.restore_taken(rows::decode(row).inspect_err(report).unwrap_or_default());
                }
                opened.push(outbox.logs().open(log, taken.is_some()));
            }
            Ok(Appender { outbox, opened })
        })
    }
}

impl Publisher for Appender {
    fn plan(&mut self, messages: Vec<Published>, saves: BTreeSet<Destination>) -> Vec<RequestOp> {
        let (operations, opened) = self.outbox.logs().plan(messages, now_ms(), saves);
        self.opened.extend(opened);
        operations
    }

    fn written(&mut self) {
        self.outbox.logs().written();
        for opened in self.opened.drain(..) {
            self.outbox.coordinator.spawn(Box::pin(relay::run(self.outbox.clone(), opened)));
        }
    }
}

/// A destination, as requests and listings spell it.
pub fn destination_name(destination: &Destination) -> String {
    match destination {
        Destination::Topic(topic) => format!("topic:{topic}"),
        Destination::Stream { keyspace, key } => format!("stream:{keyspace}:{key}"),
        Destination::List { keyspace, key } => format!("list:{keyspace}:{key}"),
    }
}

fn decode_log(row: &etcd_machine::KeyValue) -> Result<Log, ApiError> {
    Some(rows::decode(row)?).filter(Log::is_sound).ok_or_else(|| rows::damaged(row))
}

fn refusal(messages: u64, waited_for: impl Display) -> ApiError {
    let message =
        format!("{messages} messages are waiting for {waited_for}; `althing tx outbox list` shows why");
    ApiError::new(StatusCode::TOO_MANY_REQUESTS, "outbox_full", message)
}
