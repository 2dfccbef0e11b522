//! Joining a queue, and waiting there until the lock is granted or refused.

use std::pin::pin;
use std::time::Duration;

use etcd_machine::{LeaseId, Need};
use lock_queue::entry::{self, Hold};
use service_kit::{Step, Store, StoreError, cluster_time};
use serving::Interruption;
use sim_hooks::reached;
use tokio::sync::oneshot;
use tokio::time::Instant;
use trace_spans::Span;

use crate::api::{Acquire, Kind, Standing, State};
use crate::error::LockError;
use crate::join::{Join, Origin, is_try};
use crate::table::{ENTRIES_MAX, Table};
use crate::waiting::{self, Context, EntryId};
use crate::{deadlock, release};

/// Of a TTL, a lock-delay and a least holding time: a day.
const SECONDS_MAX: u32 = 86_400;
const TEXT_LEN_MAX: usize = 256;
const WITHDRAWAL_RETRY_DELAY: Duration = Duration::from_secs(1);

type Reply = oneshot::Sender<Result<Standing, LockError>>;

/// One attempt of one acquire.
struct Attempt {
    context: Context,
    /// Under overload, the join is dropped from the write queue if its client leaves.
    join_store: Store,
    request: Acquire,
    request_id: String,
    lease: LeaseId,
    origin: Origin,
    started: Instant,
    /// What this attempt has written, or may have.
    hold: Option<Hold>,
    /// Whether an earlier attempt has made that hold.
    is_retry: bool,
}

/// Answers with a grant, or with a place if the request does not want to wait.
pub(crate) async fn acquire(
    context: Context,
    user: Option<&str>,
    mut request: Acquire,
) -> Result<Standing, LockError> {
    validate(&request)?;
    request.min_hold_seconds = request.min_hold_seconds.filter(|seconds| *seconds > 0);
    if request.min_hold_seconds.is_some() && !context.table.store.handle().trusts_peers() {
        let message = "a least holding time is not available under PBFT";
        return Err(LockError::Conflict(message.to_owned()));
    }
    let request_id = request.request_id.clone().unwrap_or_else(|| format!("{:032x}", rand::random::<u128>()));
    let lease = request.lease.map_or_else(|| context.table.lease_for(&request_id), |lease| lease.0);
    let origin =
        Origin { user: user.map(str::to_owned), at_ms: cluster_time::since_epoch().as_millis() as u64 };
    let (join_store, _withdraws_join) = context.table.store.withdrawable();
    let attempt = Attempt {
        context,
        join_store,
        request,
        request_id,
        lease,
        origin,
        started: Instant::now(),
        hold: None,
        is_retry: false,
    };
    // A task outlives its client, so that it can leave the queue again.
    let (reply, answer) = oneshot::channel();
    let mut span = Span::child("locks", "acquire", trace_spans::Kind::Internal);
    tokio::spawn(async move { span.scope(pin!(attempt.run(reply))).await });
    answer.await.map_err(|_| LockError::stopping())?
}

fn validate(request: &Acquire) -> Result<(), LockError> {
    let invalid = |message: &str| Err(LockError::Invalid(message.to_owned()));
    if (request.kind == Kind::Semaphore) != request.permits.is_some() {
        return invalid("a semaphore needs permits, and no other kind takes them");
    }
    if request.permits.is_some_and(|permits| permits == 0 || permits as usize > ENTRIES_MAX) {
        return invalid(&format!("permits must be 1 to {ENTRIES_MAX}"));
    }
    if request.resize && request.permits.is_none() {
        return invalid("only a semaphore can be resized");
    }
    if request.lease.is_some() && request.ttl_seconds.is_some() {
        return invalid("ttl_seconds cannot change the TTL of an existing lease");
    }
    if request.ttl_seconds == Some(0)
        || request.ttl_seconds.max(request.lock_delay_seconds) > Some(SECONDS_MAX)
    {
        return invalid(&format!(
            "a TTL must be 1 to {SECONDS_MAX} seconds, and a lock-delay no more than that"
        ));
    }
    if request.min_hold_seconds > Some(SECONDS_MAX) {
        return invalid(&format!("a least holding time is at most {SECONDS_MAX} seconds"));
    }
    if request.wait == Some(false) && request.timeout_ms.is_some_and(|timeout| timeout > 0) {
        return invalid("timeout_ms has no effect without wait");
    }
    if [&request.request_id, &request.label]
        .into_iter()
        .flatten()
        .any(|text| text.is_empty() || text.len() > TEXT_LEN_MAX)
    {
        return invalid(&format!("request_id and label have 1 to {TEXT_LEN_MAX} bytes"));
    }
    Ok(())
}

impl Attempt {
    async fn run(mut self, mut reply: Reply) {
        // A client with a request id keeps its place for the retry, unless it is told that it has none.
        let may_retry = self.request.request_id.is_some();
        let joined = self.join(&reply).await;
        let result = match joined {
            Ok(None) => return self.abandon().await,
            Err(error @ LockError::Store(StoreError::Unknown)) => {
                drop(reply.send(Err(error)));
                return self.abandon().await;
            }
            Ok(Some(standing)) => tokio::select! {
                result = self.wait(standing) => Some(result),
                () = reply.closed() => None,
            },
            Err(error) => Some(Err(error)),
        };
        let must_withdraw = match result {
            None => !may_retry,
            Some(Ok(standing)) => reply.send(Ok(standing)).is_err() && !may_retry,
            Some(Err(error @ (LockError::Store(_) | LockError::Interrupted(_)))) if may_retry => {
                drop(reply.send(Err(error)));
                false
            }
            // This member cannot write now, and the client must not wait for that.
            Some(Err(error @ LockError::Interrupted(Interruption::CutOff | Interruption::Replaced))) => {
                drop(reply.send(Err(error)));
                true
            }
            Some(Err(error)) => {
                let withdrawn = self.withdraw().await;
                let has_failed = withdrawn.is_err();
                drop(reply.send(withdrawn.and(Err(error))));
                has_failed
            }
        };
        if must_withdraw {
            Box::pin(self.withdraw_persistently()).await;
        }
    }

    /// Takes one entry. `None` if the client has left meanwhile.
    async fn join(&mut self, reply: &Reply) -> Result<Option<Standing>, LockError> {
        let table = &self.context.table;
        let key = entry::key(&table.name, self.lease);
        table.store.permit(&[Need::Write(&key, b"")])?;
        table.store.pass_fence_floor().await?;
        let join = Join {
            table,
            request: &self.request,
            request_id: &self.request_id,
            lease: self.lease,
            origin: &self.origin,
        };
        let Attempt { join_store, hold, is_retry, .. } = self;
        let mut may_be_stale = true;
        let plan = |_: &Store| {
            *hold = None;
            if reply.is_closed() {
                return Ok(Step::Answer(None));
            }
            let (write, joined) = join.plan(std::mem::take(&mut may_be_stale))?;
            *hold = Some(joined.hold.clone());
            *is_retry = joined.is_retry;
            Ok::<_, LockError>(Step::Leased(write, Some(joined)))
        };
        let renew_session = async {
            match join.request.lease {
                Some(lease) => table.renew(lease.0).await.map(drop),
                None => Ok(()),
            }
        };
        let (written, renewed) = tokio::join!(join_store.step(key, plan), renew_session);
        let (revision, Some(joined)) = written? else { return Ok(None) };
        let id = EntryId { lease: self.lease, fence: joined.earlier_fence.unwrap_or(revision) };
        if reply.is_closed() {
            return Ok(None);
        }
        renewed?;
        if self.request.lease.is_none() && !joined.grants_lease {
            table.renew(self.lease).await?;
        }
        if joined.earlier_fence.is_some() {
            let (entry, _) = id.find(table)?;
            table.renew_delay(&entry).await?;
        }
        id.standing(table, joined.ttl_seconds).await.map(Some)
    }

    async fn wait(&self, standing: Standing) -> Result<Standing, LockError> {
        let Acquire { name, kind, timeout_ms, wait, .. } = &self.request;
        let id = EntryId { lease: self.lease, fence: standing.member.fence };
        if standing.member.state == State::Held {
            return Ok(standing);
        }
        if is_try(&self.request) {
            return Err(LockError::Busy(name.clone()));
        }
        deadlock::check(self.table(), id)?;
        if !wait.unwrap_or(*kind != Kind::Ticket || timeout_ms.is_some()) {
            return Ok(standing);
        }
        let granted = pin!(self.until_granted(id, standing.ttl_seconds));
        waiting::unless_interrupted(&self.context, id, granted).await
    }

    async fn until_granted(&self, id: EntryId, ttl_seconds: i64) -> Result<Standing, LockError> {
        let Acquire { name, timeout_ms, .. } = &self.request;
        let deadline =
            timeout_ms.and_then(|timeout| self.started.checked_add(Duration::from_millis(timeout)));
        loop {
            let renew_at = Instant::now() + waiting::renewal_interval(ttl_seconds);
            let until = deadline.map_or(renew_at, |deadline| deadline.min(renew_at));
            if waiting::until_moved(&self.context, id, None, until).await?.state == State::Held {
                // After a short wait the lease still has nearly all its time.
                if self.started.elapsed() < Duration::from_secs(ttl_seconds.unsigned_abs()) / 10 {
                    return id.standing(self.table(), ttl_seconds).await;
                }
                return waiting::renew(self.table(), id).await;
            }
            if Some(until) == deadline {
                return Err(LockError::TimedOut(name.clone()));
            }
            // A session is its client's to renew: doing it here would keep the other locks of a stalled client held.
            if self.request.lease.is_none() {
                self.table().renew(self.lease).await?;
            }
            let (entry, _) = id.find(self.table())?;
            self.table().renew_delay(&entry).await?;
        }
    }

    /// Undoes a join that the client was not told of. It may have acquired and released at another member by the time that this one
    /// could write. A hold that an earlier attempt has made stays.
    async fn abandon(&self) {
        if !self.is_retry {
            Box::pin(self.withdraw_persistently()).await;
        }
    }

    async fn withdraw(&self) -> Result<(), LockError> {
        let Some(hold) = &self.hold else { return Ok(()) };
        reached!("a waiter withdraws from its queue");
        release::withdraw(self.table(), self.lease, hold).await
    }

    /// Outlasts an outage. The client may renew its session at other members, and its entry would then hold the lock for nobody, for good.
    async fn withdraw_persistently(&self) {
        let store = &self.table().store;
        while let Err(error) = self.withdraw().await {
            // A failed replica cannot restart while this task holds it.
            let is_hopeless = store.handle().has_failed()
                || store.is_read_only()
                || self.context.host.shutdown().is_requested();
            if is_hopeless || !error.is_outage() {
                return tracing::warn!(%error, "cannot leave a lock's queue; the entry stays until its lease expires");
            }
            tokio::time::sleep(WITHDRAWAL_RETRY_DELAY).await;
        }
    }

    fn table(&self) -> &Table {
        &self.context.table
    }
}
