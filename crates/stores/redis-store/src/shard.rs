//! This member's replica of one shard.

pub(crate) mod long_script;
mod merged;
mod mirror;
pub(crate) mod publish;
mod quota;
pub(crate) mod traffic;
pub(crate) mod trial;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use budget::memory::Account;
use node::{MachineHandle, Merged, ProposeError};
use redis_machine::{
    ClientId, Commands, Machine, Outcome, Reader, Request, Settings, StateGuard, Statistics,
};
use sim_hooks::planted;
use types::sync::lock;

use self::publish::Publisher;
use self::quota::Quota;
use crate::binding::{Listener, Listeners};
use crate::outcomes::Outcomes;
use crate::reads::Reads;

/// How long a request may take. It covers a few elections.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(15);

/// The timeout of a request whose caller decides by other means when to give up.
pub(crate) const NO_TIMEOUT: Duration = Duration::from_secs(30 * 24 * 3600);

/// Without a quorum, a front-end must still get a replica, to answer `INFO` and to refuse writes.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// Before a refused proposal is tried again.
const PAUSE: Duration = Duration::from_millis(1);

/// The cluster's time, in the unit of the machine.
pub fn unix_ms() -> i64 {
    node::cluster_time::now().0
}

/// How a request is run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// In the log.
    Log,
    /// Beside the log if it can be, and linearizably.
    Read,
    /// The same, for a caller that can send [`Outcome::large_values`].
    ReadByReference,
    /// As `Read`, for commands such as `PING` that read nothing that a write could have changed.
    Unordered,
}

/// Why a request has no outcome.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RunError {
    /// It had no effect.
    #[error("{0}")]
    Unavailable(String),
    /// It may still take effect.
    #[error("request timed out")]
    Unknown,
}

impl From<RunError> for service_kit::ApiError {
    fn from(error: RunError) -> service_kit::ApiError {
        match error {
            RunError::Unavailable(reason) => service_kit::StoreError::Unavailable(reason).into(),
            RunError::Unknown => service_kit::StoreError::Unknown.into(),
        }
    }
}

/// What front-ends look up in a shard, as one replica has applied it.
#[derive(Clone, Debug)]
pub struct Summary {
    /// The keyspace's settings.
    pub settings: Settings,
    /// Sizes and counters.
    pub statistics: Statistics,
    /// The keyspace's quota, divided by its shards; 0 is none.
    pub quota_bytes: u64,
    /// The error of commands that need memory, if they are refused.
    pub out_of_memory: Option<String>,
    /// Whether a reshard has given it slots, or left it some.
    pub has_assigned_slots: bool,
    /// Whether any client of the front-end that asked watches, waits or subscribes.
    pub has_clients: bool,
    /// The commands that give the client that was asked about its subscriptions.
    pub subscriptions: Commands,
}

types::wire_fields! {
    Summary { settings, statistics, quota_bytes, out_of_memory, has_assigned_slots, has_clients, subscriptions }
}

/// A replica of one shard of a Redis keyspace. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Shard(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    handle: MachineHandle<Machine>,
    /// Which shard of its keyspace it is, from 0.
    position: usize,
    listeners: Listeners,
    publisher: Publisher,
    quota: Quota,
    /// The options that it was started with, and cannot change.
    start_options: BTreeMap<String, String>,
    account: Arc<Account>,
    reads: Reads,
    /// How many [`ChangeReports`] exist.
    change_reports: Mutex<usize>,
}

/// While one exists, a replica produces the events that client tracking needs.
#[derive(Debug)]
pub(crate) struct ChangeReports(Shard);

impl Shard {
    pub(crate) fn new(
        handle: MachineHandle<Machine>,
        position: usize,
        listeners: Listeners,
        account: Arc<Account>,
        start_options: BTreeMap<String, String>,
    ) -> Shard {
        let (quota, reads) = (Quota::default(), Reads::new());
        Shard(Arc::new(Shared {
            handle,
            position,
            listeners,
            publisher: Publisher::default(),
            quota,
            start_options,
            account,
            reads,
            change_reports: Mutex::new(0),
        }))
    }

    /// Its share of the keyspace's quota, for reports; 0 is none.
    pub fn quota_bytes(&self) -> u64 {
        self.0.quota.proportional_part(self.reader().used_memory())
    }

    pub(crate) fn quota(&self) -> &Quota {
        &self.0.quota
    }

    pub(crate) fn start_options(&self) -> &BTreeMap<String, String> {
        &self.0.start_options
    }

    pub(crate) fn is_memory_only(&self) -> bool {
        keyspaces::is_memory_only(&self.0.start_options)
    }

    /// The node that runs it.
    pub fn node(&self) -> &node::Handle {
        &self.0.handle
    }

    /// Its state, without waiting for anything.
    pub fn reader(&self) -> &Reader {
        self.0.handle.reader()
    }

    /// Looks at the state as this member has applied it. While an entry is being applied, it lets other tasks run.
    pub async fn inspect<T>(&self, look: impl FnOnce(&StateGuard<'_>) -> T) -> T {
        look(&std::future::poll_fn(|cx| self.reader().poll_lock(cx)).await)
    }

    /// As [`inspect`](Shard::inspect), for work that would take missing keys for deleted ones.
    pub(crate) async fn inspect_keys<T>(
        &self,
        look: impl FnOnce(&StateGuard<'_>) -> T,
    ) -> Result<T, RunError> {
        let seen = self.inspect(|state| state.whole().map(look)).await;
        seen.ok_or_else(|| RunError::Unavailable("the replica has failed to load its keys".to_owned()))
    }

    /// Waits until the state holds every write that was acknowledged before this call.
    ///
    /// # Errors
    /// That could not be established in time.
    pub async fn barrier(&self) -> Result<(), RunError> {
        self.0.handle.read_barrier(TIMEOUT).await.map_err(|error| RunError::Unavailable(error.to_string()))
    }

    /// Call it before a front-end changes over from another replica. If this one lagged, it would repeat events, and so a popped element.
    pub(crate) async fn catch_up_for_listener(&self) {
        if self.node().leader().is_some()
            && let Err(error) = self.0.handle.read_barrier(CATCH_UP_TIMEOUT).await
        {
            tracing::debug!("a Redis replica is used although it may lag: {error}");
        }
    }

    pub(crate) fn is_same(&self, other: &Shard) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Reports events to `listener` for as long as that exists.
    pub(crate) fn listen(&self, listener: Weak<dyn Listener>) {
        self.0.listeners.add(listener);
    }

    /// Where a client can find the outcome of a batch that it has stopped waiting for.
    pub fn outcomes(&self) -> Outcomes {
        self.0.listeners.of_outcomes.clone()
    }

    pub(crate) fn report_changes(&self) -> ChangeReports {
        let mut count = lock(&self.0.change_reports);
        *count += 1;
        self.reader().report_changes(true);
        ChangeReports(self.clone())
    }

    /// Runs a request, with this shard's quota filled in. It has been applied here when this returns.
    pub(crate) async fn run(&self, request: &mut Request, mode: Mode) -> Result<Outcome, RunError> {
        traffic::record(&self.node().metrics().traffic, request);
        if mode != Mode::Log {
            planted!(ScriptReadsOldState => let mode = if long_script::has_script(request) { Mode::Unordered } else { mode });
            if mode != Mode::Unordered && !self.node().is_read_local() {
                self.barrier().await?;
            }
            if let Some(outcome) = self.read(request, mode).await {
                return Ok(outcome);
            }
        }
        if let Request::Batch(batch) = request
            && batch.may_only_publish()
            && let Some(published) = Box::pin(self.publish(batch)).await
        {
            return published;
        }
        request.set_quota(self.bytes_max());
        self.propose(request).await
    }

    pub(crate) async fn summary(&self, client: ClientId) -> Summary {
        self.inspect(|state| Summary {
            settings: Settings::clone(state.settings()),
            statistics: state.statistics(),
            quota_bytes: self.0.quota.equal_part(),
            out_of_memory: state.check_room().err().map(|error| error.0.into_owned()),
            has_assigned_slots: state.has_assigned_slots(),
            has_clients: state.has_clients_of(client.origin),
            subscriptions: state.subscriptions_of(client),
        })
        .await
    }

    /// The time at which reads see the keys. A mirror adds none to its source's, so it expires nothing by its own clock.
    pub(crate) fn read_time_ms(&self) -> i64 {
        if self.node().is_read_only() { 0 } else { unix_ms() }
    }

    async fn read(&self, request: &Request, mode: Mode) -> Option<Outcome> {
        match request {
            _ if self.node().is_copying() => None,
            Request::Batch(batch) => self.0.reads.run(self, batch, mode).await,
            Request::Memcached(batch) => {
                self.inspect(|state| state.read_memcached(batch, self.read_time_ms())).await
            }
            _ => None,
        }
    }

    async fn propose(&self, request: &Request) -> Result<Outcome, RunError> {
        match self.propose_once(request, None).await {
            Ok(outcome) if long_script::is_unfinished(&outcome) => {
                long_script::finish(self, request, outcome).await
            }
            ended => ended,
        }
    }

    /// `held_up_since` is when a hold first turned the request away.
    async fn propose_once(
        &self,
        request: &Request,
        held_up_since: Option<Instant>,
    ) -> Result<Outcome, RunError> {
        let held_up_for = held_up_since.map(|since| since.elapsed());
        // Either may take longer to apply than the timeout allows.
        if long_script::has_script(request) || matches!(request, Request::Assembled(_)) {
            return long_script::propose(self, request, held_up_for).await;
        }
        let client = held_up_for.map(|_| Merged { held_up_for, ..Merged::single() });
        self.propose_within(request, client.as_ref(), TIMEOUT).await
    }

    pub(crate) async fn propose_within(
        &self,
        request: &Request,
        client: Option<&Merged>,
        limit: Duration,
    ) -> Result<Outcome, RunError> {
        let mut first_refusal = None;
        loop {
            match self.0.handle.propose_for(request, client.cloned(), limit).await {
                Err(ProposeError::Busy)
                    if !client.is_some_and(|client| client.withdrawal.is_withdrawn())
                        && first_refusal.get_or_insert_with(Instant::now).elapsed() < TIMEOUT =>
                {
                    tokio::time::sleep(PAUSE).await;
                }
                Err(error @ (ProposeError::NoLeader | ProposeError::Busy)) => {
                    return Err(RunError::Unavailable(error.to_string()));
                }
                Err(ProposeError::ReadOnly) => return mirror::answer(self, request).await,
                Err(ProposeError::Unknown | ProposeError::Stopped)
                | Ok((_, Outcome { is_discarded: true, .. })) => {
                    return Err(RunError::Unknown);
                }
                Ok((_, outcome)) => return Ok(outcome),
            }
        }
    }
}

impl Drop for ChangeReports {
    fn drop(&mut self) {
        let mut count = lock(&self.0.0.change_reports);
        *count -= 1;
        self.0.reader().report_changes(*count > 0);
    }
}
