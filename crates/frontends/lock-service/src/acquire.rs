//! Joining a queue, and waiting there until the lock is granted or refused.

use std::pin::pin;
use std::time::Duration;

use etcd_machine::{Compare, LeaseId, Need, RequestOp};
use lock_queue::Queue;
use lock_queue::entry::{self, Claim, Entry, Hold};
use service_kit::{Feature, ops};
use serving::Interruption;
use sim_hooks::reached;
use tokio::sync::oneshot;
use tokio::time::Instant;
use trace_spans::Span;

use crate::api::{Acquire, Kind, Lease, Standing, State};
use crate::error::LockError;
use crate::table::{ENTRIES_MAX, Table};
use crate::waiting::{self, Context, EntryId};
use crate::{deadlock, min_hold, release};

const TTL_SECONDS: u32 = 10;
/// Of a TTL, a lock-delay and a least holding time: a day.
const SECONDS_MAX: u32 = 86_400;
const TEXT_LEN_MAX: usize = 256;
/// How often one lease may hold one lock.
const HOLDS_MAX: usize = 256;
const WITHDRAWAL_RETRY_DELAY: Duration = Duration::from_secs(1);

/// One attempt of one acquire.
struct Attempt {
    context: Context,
    request: Acquire,
    request_id: String,
    lease: LeaseId,
    started: Instant,
    /// What this attempt has written, or may have.
    hold: Option<Hold>,
}

/// Answers with a grant, or with a place if the request does not want to wait.
pub(crate) async fn acquire(context: Context, mut request: Acquire) -> Result<Standing, LockError> {
    validate(&request)?;
    request.min_hold_seconds = request.min_hold_seconds.filter(|seconds| *seconds > 0);
    if request.min_hold_seconds.is_some() && !context.host.has(Feature::LeastHoldingTime) {
        let message = "a least holding time needs cluster version 5; run `althing upgrade finalize`";
        return Err(LockError::Conflict(message.to_owned()));
    }
    let request_id = request.request_id.clone().unwrap_or_else(|| format!("{:032x}", rand::random::<u128>()));
    let lease = request.lease.map_or_else(|| context.table.lease_for(&request_id), |lease| lease.0);
    let attempt = Attempt { context, request, request_id, lease, started: Instant::now(), hold: None };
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
    async fn run(mut self, mut reply: oneshot::Sender<Result<Standing, LockError>>) {
        // A client with a request id keeps its place for the retry, unless it is told that it has none.
        let may_retry = self.request.request_id.is_some();
        let joined = tokio::select! {
            biased;
            joined = self.join() => joined,
            // The client may have acquired and released elsewhere by the time that this member can write. Without a request id,
            // joining goes on and is then withdrawn, because a withdrawal now could overtake its write.
            () = reply.closed(), if may_retry => return,
        };
        let result = match joined {
            Ok(standing) => tokio::select! {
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

    async fn join(&mut self) -> Result<Standing, LockError> {
        let table = self.context.table.clone();
        table.store.permit(&[Need::Write(&entry::key(&table.name, self.lease), b"")])?;
        table.store.barrier().await?;
        // A refusal costs no write.
        let mut queued = self.admitted_entry()?;
        let ttl_seconds = match self.request.lease {
            Some(_) => table.renew(self.lease).await?,
            None => table.open_lease(self.lease, self.request.ttl_seconds.unwrap_or(TTL_SECONDS)).await?,
        };
        loop {
            let (compare, operations) = match &queued {
                Some(entry) => self.enter_again(entry),
                None => self.enter(ttl_seconds).await?,
            };
            if let Some(revision) = table.change(compare, operations).await? {
                let id = EntryId { lease: self.lease, fence: queued.map_or(revision, |entry| entry.fence) };
                return id.standing(&table, ttl_seconds).await;
            }
            self.hold = None;
            queued = self.admitted_entry()?;
        }
    }

    /// Checks the request against the queue, and returns the entry that its lease has there already.
    fn admitted_entry(&self) -> Result<Option<Entry>, LockError> {
        self.table().read(|queue| self.check(queue).map(|()| queue.entry_of(self.lease).cloned()))?
    }

    /// Refuses what cannot join this queue.
    fn check(&self, queue: &Queue) -> Result<(), LockError> {
        let Acquire { name, kind, permits, min_hold_seconds, .. } = &self.request;
        let conflict = |message| Err(LockError::Conflict(message));
        if let Some(other) = permits.and_then(|own| queue.other_permits(own)) {
            return conflict(format!("{name:?} is in use as a semaphore with {other} permits"));
        }
        match queue.entry_of(self.lease).map(|entry| &entry.claim) {
            Some(claim) if claim.kind != *kind => conflict(format!(
                "this lease has {name:?} as a {} lock: release that first",
                claim.kind.name()
            )),
            Some(claim)
                if claim.holds.len() >= HOLDS_MAX
                    && claim.holds.iter().all(|hold| hold.request_id != self.request_id) =>
            {
                conflict(format!("this lease has acquired {name:?} {HOLDS_MAX} times without a release"))
            }
            Some(claim) if *min_hold_seconds > claim.min_hold.map(|it| it.seconds) => {
                conflict(format!("a re-entry cannot extend the least holding time of {name:?}"))
            }
            Some(_) => Ok(()),
            None if self.is_try() && !queue.admits(*kind, *permits) => Err(LockError::Busy(name.clone())),
            None if queue.entries().len() >= ENTRIES_MAX => {
                conflict(format!("the queue of {name:?} is full, with {ENTRIES_MAX} entries"))
            }
            None if queue.has_key(&entry::key(name, self.lease)) => {
                conflict(format!("this lease belongs to a lock-delay of {name:?}: use another"))
            }
            None => Ok(()),
        }
    }

    async fn enter(&mut self, ttl_seconds: i64) -> Result<(Vec<Compare>, Vec<RequestOp>), LockError> {
        let Acquire { name, kind, permits, label, lock_delay_seconds, .. } = &self.request;
        let mut claim = Claim::new(*kind, *permits, label.clone());
        let mut operations = Vec::new();
        if let Some(delay_seconds) = lock_delay_seconds.filter(|seconds| *seconds > 0) {
            let (lease, _) = self.table().store.grant_lease(ttl_seconds + i64::from(delay_seconds)).await?;
            claim.delay_lease = Some(Lease(lease));
            operations.push(ops::put_leased(entry::key(name, lease), claim.delay().encode(), lease));
        }
        if let Some(seconds) = self.request.min_hold_seconds {
            operations.push(min_hold::reserve(name, &mut claim, self.lease, seconds));
        }
        self.hold = Some(claim.add_hold(&self.request_id));
        operations.push(ops::put_leased(entry::key(name, self.lease), claim.encode(), self.lease));
        Ok((vec![entry::may_join(name, *kind, self.lease)], operations))
    }

    /// A re-entry or a retry: the key, and with it the place and the fence, stay.
    fn enter_again(&mut self, entry: &Entry) -> (Vec<Compare>, Vec<RequestOp>) {
        reached!("an acquire finds the entry of an earlier attempt");
        let mut claim = entry.claim.clone();
        self.hold = Some(claim.add_hold(&self.request_id));
        let put = ops::put_leased(entry.key.clone(), claim.encode(), self.lease);
        (vec![ops::unchanged(entry.key.clone(), entry.mod_revision)], vec![put])
    }

    async fn wait(&self, standing: Standing) -> Result<Standing, LockError> {
        let Acquire { name, kind, timeout_ms, wait, .. } = &self.request;
        let id = EntryId { lease: self.lease, fence: standing.member.fence };
        if standing.member.state == State::Held {
            return Ok(standing);
        }
        if self.is_try() {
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

    /// Whether it wants the lock at once or not at all.
    fn is_try(&self) -> bool {
        self.request.kind == Kind::Token || self.request.timeout_ms == Some(0)
    }

    fn table(&self) -> &Table {
        &self.context.table
    }
}
