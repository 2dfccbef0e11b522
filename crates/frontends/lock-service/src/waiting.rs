//! What an entry does while it is in a queue: wait for its turn, and renew its lease.

use std::time::Duration;

use etcd_machine::{LeaseId, Revision};
use lock_queue::Queue;
use lock_queue::entry::Entry;
use service_kit::Host;
use tokio::time::Instant;

use crate::api::{Member, Renew, Standing};
use crate::error::LockError;
use crate::notifier::Notifier;
use crate::table::Table;

/// The longest that `wait` blocks, which is below the time-outs of most HTTP clients and proxies.
const POLL_MAX: Duration = Duration::from_secs(5);

/// How long a renewal waits for a linearizable read before it asks the leader too.
const READ_WAIT_MAX: Duration = Duration::from_millis(100);

/// What a request needs to wait.
#[derive(Clone)]
pub(crate) struct Context {
    pub host: Host,
    pub notifier: Notifier,
    pub keyspace: String,
    pub table: Table,
}

/// Names one entry for good: a lease that joins again gets another fence.
#[derive(Clone, Copy)]
pub(crate) struct EntryId {
    pub lease: LeaseId,
    pub fence: Revision,
}

impl EntryId {
    pub(crate) fn find(self, queue: &Queue) -> Result<&Entry, LockError> {
        let entry = queue.entry_of(self.lease).filter(|entry| entry.fence == self.fence);
        entry.ok_or_else(|| LockError::Lost(queue.name().to_owned()))
    }
}

/// How often a lease is renewed.
pub(crate) fn renewal_interval(ttl_seconds: i64) -> Duration {
    Duration::from_secs(ttl_seconds.unsigned_abs()) / 3
}

/// Renews an entry's leases, and tells where it stands.
pub(crate) async fn renew(table: &Table, id: EntryId) -> Result<Standing, LockError> {
    // A stale request must not keep a session alive. A local read comes first, because the other kind waits for entries to be applied.
    let known = match table.read_local().and_then(|queue| id.find(&queue).cloned()) {
        Ok(entry) => entry,
        Err(_) => id.find(&table.read().await?)?.clone(),
    };
    let (ttl_seconds, queue) = tokio::try_join!(table.renew(id.lease), read_with(table, &known))?;
    let entry = id.find(&queue)?;
    table.renew_delay(entry).await?;
    Ok(Standing { member: queue.describe_entry(entry), ttl_seconds })
}

/// A queue that has `entry` only if it still exists. While a slow entry holds up reads, the leader vouches for it instead. The local copy
/// may then show too much ahead of it, so a grant is never early.
async fn read_with(table: &Table, entry: &Entry) -> Result<Queue, LockError> {
    let confirmed = async {
        tokio::time::sleep(READ_WAIT_MAX).await;
        table.store.confirms(entry.key.clone(), entry.fence, entry.lease).await
    };
    tokio::select! {
        queue = table.read() => queue,
        true = confirmed => table.read_local(),
    }
}

/// Renews, then waits a while for the grant, or for another place than the one that the caller knows.
pub(crate) async fn wait(context: &Context, request: &Renew) -> Result<Standing, LockError> {
    let id = EntryId { lease: request.lease.0, fence: request.fence };
    let started = Instant::now();
    let Standing { ttl_seconds, .. } = renew(&context.table, id).await?;
    let deadline = started + renewal_interval(ttl_seconds).min(POLL_MAX);
    Ok(Standing { member: until_moved(context, id, request.place, deadline).await?, ttl_seconds })
}

/// Waits until the entry holds the lock, has left `place`, or the deadline has come. This member must have applied the entry.
///
/// Local reads suffice: what they show of the entries ahead can only be too much, so a grant is never early.
pub(crate) async fn until_moved(
    context: &Context,
    id: EntryId,
    place: Option<usize>,
    deadline: Instant,
) -> Result<Member, LockError> {
    let store = &context.table.store;
    loop {
        let queue = context.table.read_local()?;
        let entry = id.find(&queue)?;
        let member = queue.describe_entry(entry);
        if member.place == 0 || place.is_some_and(|place| place != member.place) || Instant::now() >= deadline
        {
            return Ok(member);
        }
        let watched: Vec<&Entry> = match place {
            Some(_) => queue.entries().iter().filter(|other| other.fence <= entry.fence).collect(),
            None => queue.predecessors(entry).chain([entry]).collect(),
        };
        let keys = watched.iter().map(|entry| entry.key.clone()).collect();
        let subscription = context.notifier.subscribe(&context.keyspace, store, keys);
        let is_present = |entry: &&Entry| {
            store
                .get_local(entry.key.clone())
                .is_ok_and(|pair| pair.is_some_and(|pair| pair.create_revision == entry.fence))
        };
        if !watched.iter().all(is_present) {
            continue;
        }
        drop(queue);
        tokio::select! {
            () = subscription.woken() => {}
            () = tokio::time::sleep_until(deadline) => {}
            () = context.host.shutdown().requested() => return Err(LockError::stopping()),
        }
    }
}
