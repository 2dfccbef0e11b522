//! Runs operations on this member's replica of the keyspace, or on that of a host.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;

use bytes::Bytes;
use keyspaces::{Keyspace, Keyspaces};
use redis_machine::memcached::{self, Action, Batch, Operation, Reply, Status};
use redis_machine::{ClientId, DbKey, Outcome, Request, Rights};
use redis_store::{Company, Gauges, Label, Link, LocalState, MODEL, Mode, RedisModel, RunError, Summary};
use service_kit::Host;
use serving::FairShare;
use serving::lifecycle::RoundTime;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use trace_spans::{Span, TraceId};
use types::sync::IgnorePoison;

use crate::quiet_writes::QuietWrites;
use crate::stats::Stats;

/// The keyspace that holds the items.
pub const KEYSPACE: &str = "memcached";

/// How long a request waits for the keyspace to be created or started.
const OPEN_TIMEOUT: Duration = Duration::from_secs(15);
const REPORT_READS_EVERY: Duration = Duration::from_millis(250);

sim_hooks::knob! {
    /// Further reads in one interval do not count for eviction.
    const USED_KEYS_MAX: usize = 4096, simulated: 1..=8;
}

/// The most connections that have closed, and still have writes that wait for the cluster. No descriptor limits them.
const CLOSED_CONNECTIONS_MAX: usize = 16_384;

/// Why the cluster did not answer.
#[derive(Debug, thiserror::Error)]
#[error("{cause}")]
pub(crate) struct Unavailable {
    pub cause: String,
    /// The writes may still take effect.
    pub is_in_doubt: bool,
}

/// How a batch is traced.
#[derive(Default)]
pub(crate) struct Tracing {
    /// Its own span, if it has had to wait and was no plain write.
    pub span: Span,
    /// The trace that it shares with the other writes of its proposal.
    pub shared: Option<TraceId>,
}

/// What all connections of a member share.
pub(crate) struct Backend {
    pub host: Host,
    pub stats: Stats,
    pub share: FairShare,
    /// A closed connection holds a permit while its writes wait.
    pub closed_connections: Semaphore,
    pub started: Instant,
    quiet_writes: QuietWrites,
    keyspaces: Keyspaces,
    /// To the keyspace as it was last seen; it may have been deleted and created again.
    link: RwLock<Option<Arc<Link>>>,
    /// Read without the log, and not reported yet.
    used: Mutex<BTreeSet<DbKey>>,
}

impl Unavailable {
    pub(crate) fn of(error: impl ToString) -> Unavailable {
        Unavailable { cause: error.to_string(), is_in_doubt: false }
    }
}

impl Backend {
    pub(crate) fn new(host: Host, keyspaces: Keyspaces) -> Backend {
        Backend {
            host,
            stats: Stats::new(),
            share: FairShare::default(),
            closed_connections: Semaphore::new(CLOSED_CONNECTIONS_MAX),
            started: Instant::now(),
            quiet_writes: QuietWrites::default(),
            keyspaces,
            link: RwLock::default(),
            used: Mutex::default(),
        }
    }

    /// Calls `read`, if this member's replica can answer the reads of the round at `time` without waiting.
    #[inline]
    pub(crate) fn read_local<T>(
        &self,
        time: RoundTime,
        read: impl FnOnce(&LocalState<'_>) -> Option<T>,
    ) -> Option<T> {
        if !self.quiet_writes.is_empty() {
            return None;
        }
        self.look(|link| link.read_local(time, read))
    }

    /// Returns the replies to the first operations, at least one. `quiet_keys` are those of the writes that ask for no reply.
    pub(crate) async fn run(
        &self,
        rights: Option<Rights>,
        mut operations: Vec<Operation>,
        quiet_keys: Vec<Bytes>,
        label: Label,
        tracing: &mut Tracing,
    ) -> Result<Vec<Reply>, Unavailable> {
        budget::withdrawal::admit().map_err(Unavailable::of)?;
        if let Some(first) =
            operations.iter().position(|operation| matches!(operation.action, Action::Store(_)))
            && budget::memory::admit_write(KEYSPACE).is_err()
        {
            if first == 0 {
                return Ok(vec![Status::OutOfMemory.into()]);
            }
            operations.truncate(first);
        }
        operations.iter_mut().for_each(|operation| self.limit_join(&mut operation.action));
        let is_read = operations.iter().all(Operation::is_read);
        if is_read {
            let earlier_writes = self.quiet_writes.wait_for(&mut operations.iter().map(|it| &it.key));
            earlier_writes.await;
        }
        // The log orders a write behind the quiet writes that are under way. An answer from the applied state would overtake them.
        let needs_trial = !is_read
            && quiet_keys.is_empty()
            && self.quiet_writes.is_empty()
            && operations.iter().all(Operation::may_change_nothing);
        // Only now: a batch that was cut down to its reads would wait for itself.
        let _under_way = self.quiet_writes.begin(quiet_keys);
        let mut request = Request::Memcached(Batch { rights, quota_bytes: 0, operations });
        let link = self.link().await?;
        if needs_trial && let Some(outcome) = link.try_as_read(&request).await {
            self.note_used(outcome.used);
            return Ok(outcome.memcached);
        }
        let company = Company { is_anonymous: true, label };
        let receipt = if is_read { None } else { link.run_plain(&request, company).await };
        tracing.shared = receipt.as_ref().and_then(|receipt| receipt.answer().trace());
        let outcome = match receipt.and_then(|receipt| receipt.answer().outcome().transpose()) {
            Some(outcome) => outcome,
            None => {
                tracing.span = Span::server("memcached", label.operation);
                let run = async {
                    match is_read {
                        true => link.run(&mut request, Mode::Read).await,
                        false => link.run_write(&mut request, company).await,
                    }
                };
                tracing.span.scope(pin!(run)).await
            }
        };
        let outcome = outcome.map_err(|error| Unavailable {
            is_in_doubt: error == RunError::Unknown,
            ..Unavailable::of(error)
        })?;
        self.note_used(outcome.used);
        Ok(outcome.memcached)
    }

    /// Puts the keyspace's item size into an append or prepend, so that every replica applies the same limit.
    fn limit_join(&self, action: &mut Action) {
        if let Action::Store(store) = action
            && matches!(store.mode, memcached::Mode::Append | memcached::Mode::Prepend)
            && let Some(bytes_max) = self.item_bytes()
        {
            *action = Action::Join(store.clone(), bytes_max as u32);
        }
    }

    /// Whether the keyspace has been reached, and has no leader now.
    pub(crate) fn is_leaderless(&self) -> bool {
        self.look(|link| Some(link.is_leaderless())).unwrap_or(false)
    }

    /// Whether this member can run no write now, and will again without an operator.
    pub(crate) fn is_out_of_service(&self) -> bool {
        self.is_leaderless()
            || self.look(Link::local).is_some_and(|shard| shard.node().outage().is_some())
            || budget::withdrawal::admit().is_err()
    }

    /// Returns once this member has caught up, and has found a replica of the keyspace. Before, it may not know that authentication is on.
    pub(crate) async fn opened(&self) {
        self.keyspaces.default_store().wait_ready().await;
        // A keyspace that cannot be found is reported to each request.
        if self.host.shutdown().lifecycle().is_starting()
            && let Ok(link) = self.link().await
        {
            link.attached().await;
        }
    }

    /// As [`Link::is_congested`].
    pub(crate) fn is_congested(&self) -> bool {
        self.look(|link| Some(link.is_congested())).unwrap_or(false)
    }

    /// Whether this member's replica has known no leader for longer than an election takes.
    pub(crate) fn is_cut_off(&self) -> bool {
        let local = self.look(Link::local);
        local.is_some_and(|shard| shard.node().leader().is_none() && shard.node().outage().is_some())
    }

    #[inline]
    fn look<T>(&self, look: impl FnOnce(&Link) -> Option<T>) -> Option<T> {
        self.link.read().ignore_poison().as_deref().and_then(look)
    }

    /// The keyspace's limit on values, if it sets one.
    pub(crate) fn item_bytes(&self) -> Option<usize> {
        RedisModel::size_option(&self.keyspaces, KEYSPACE, RedisModel::ITEM_BYTES_OPTION)
    }

    /// The gauges are `None` if their query failed. Clients use `stats` as a health check, so that does not fail the rest.
    pub(crate) async fn summary(&self) -> Result<(Summary, Option<Gauges>), Unavailable> {
        let link = self.link().await?;
        let summary = link.summary(ClientId::default()).await.map_err(Unavailable::of)?;
        match link.gauges(&summary).await {
            Ok(gauges) => Ok((summary, Some(gauges))),
            Err(error) => {
                tracing::warn!(%error, "memcached's stats leave out the cache's limit, which cannot be read");
                Ok((summary, None))
            }
        }
    }

    /// Runs a request that only reads. It counts as no use of an item.
    pub(crate) async fn read(&self, mut request: Request) -> Result<Outcome, Unavailable> {
        budget::withdrawal::admit().map_err(Unavailable::of)?;
        self.link().await?.run(&mut request, Mode::Read).await.map_err(Unavailable::of)
    }

    /// The port that this member tells clients to use.
    pub(crate) fn advertised_port(&self) -> Option<u16> {
        let catalog = self.keyspaces.catalog();
        let own = catalog
            .addresses()
            .iter()
            .find(|it| it.listener == KEYSPACE && it.member.0 == self.host.member_id())?;
        own.address.rsplit_once(':')?.1.parse().ok()
    }

    async fn link(&self) -> Result<Arc<Link>, Unavailable> {
        if let Some(keyspace) = self.keyspaces.catalog().keyspace(KEYSPACE).filter(|it| it.is_ready()) {
            return self.link_to(keyspace);
        }
        let located = tokio::time::timeout(OPEN_TIMEOUT, self.keyspaces.wait_until_ready(KEYSPACE)).await;
        self.link_to(
            &located.map_err(|_| Unavailable::of("the keyspace memcached is not ready yet"))?.keyspace,
        )
    }

    fn link_to(&self, keyspace: &Keyspace) -> Result<Arc<Link>, Unavailable> {
        let ([group], MODEL) = (keyspace.groups.as_slice(), keyspace.model.as_str()) else {
            return Err(Unavailable::of("the keyspace memcached must have the model redis and one shard"));
        };
        if let Some(link) = self.link.read().ignore_poison().as_ref().filter(|link| link.group() == group.id)
        {
            return Ok(link.clone());
        }
        let mut link = self.link.write().ignore_poison();
        link.take_if(|link| link.group() != group.id);
        Ok(link
            .get_or_insert_with(|| Arc::new(Link::new(&self.host, &self.keyspaces, keyspace, 0, None)))
            .clone())
    }

    /// Drops the link when its keyspace is deleted or replaced, since plain reads do not look at the catalog. Never returns.
    pub(crate) async fn follow_catalog(&self) {
        let mut changes = self.keyspaces.changes();
        loop {
            changes.next().await;
            let mut link = self.link.write().ignore_poison();
            let catalog = self.keyspaces.catalog();
            let groups = catalog.keyspace(KEYSPACE).filter(|it| it.is_ready()).map(|it| it.groups.as_slice());
            link.take_if(|link| !matches!(groups, Some([group]) if group.id == link.group()));
        }
    }

    /// Tells the log which items were read, so that every replica evicts the same ones. Never returns.
    pub(crate) async fn report_reads(&self) {
        loop {
            tokio::time::sleep(REPORT_READS_EVERY).await;
            let keys = std::mem::take(&mut *self.used.lock().expect("nothing panics under this lock"));
            if !keys.is_empty()
                && let Ok(link) = self.link().await
                && let Err(error) = link.run(&mut Request::Touch(keys.into_iter().collect()), Mode::Log).await
            {
                tracing::debug!(%error, "cannot report reads of memcached items for eviction");
            }
        }
    }

    #[inline]
    pub(crate) fn note_used(&self, keys: Vec<DbKey>) {
        if !keys.is_empty() {
            let mut used = self.used.lock().expect("nothing panics under this lock");
            let room = USED_KEYS_MAX.get().saturating_sub(used.len());
            used.extend(keys.into_iter().take(room));
        }
    }
}
