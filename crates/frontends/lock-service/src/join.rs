//! Plans the one entry by which a request joins a lock's queue, with the leases that it needs.

use etcd_machine::{Compare, CompareResult, CompareTarget, LeaseId, LeasedTxn, NewLease, Revision};
use lock_queue::Queue;
use lock_queue::entry::{self, Claim, Entry, Hold};
use service_kit::ops;
use sim_hooks::reached;

use crate::api::{Acquire, Kind, Lease};
use crate::error::LockError;
use crate::min_hold;
use crate::table::{ENTRIES_MAX, Table};

const TTL_SECONDS: u32 = 10;
/// How often one lease may hold one lock.
const HOLDS_MAX: usize = 256;

/// A request that is about to join.
pub(crate) struct Join<'a> {
    pub table: &'a Table,
    pub request: &'a Acquire,
    pub request_id: &'a str,
    pub lease: LeaseId,
    pub origin: &'a Origin,
}

/// Who asked for a lock, and when.
pub(crate) struct Origin {
    pub user: Option<String>,
    pub at_ms: u64,
}

/// What the entry does.
pub(crate) struct Joined {
    pub hold: Hold,
    /// Whether an earlier attempt has made the hold.
    pub is_retry: bool,
    /// The fence of a re-entry or a retry. A new key's fence is the revision of its commit.
    pub earlier_fence: Option<Revision>,
    pub ttl_seconds: i64,
    pub grants_lease: bool,
}

/// Whether it wants the lock at once or not at all.
pub(crate) fn is_try(request: &Acquire) -> bool {
    request.kind == Kind::Token || request.timeout_ms == Some(0)
}

impl Join<'_> {
    /// `may_be_stale`: this member has not caught up since the request arrived.
    pub(crate) fn plan(&self, may_be_stale: bool) -> Result<(LeasedTxn, Joined), LockError> {
        let (queued, still_admitted) = self.table.read(|queue| {
            self.check(queue).map(|()| (queue.entry_of(self.lease).cloned(), self.still_admitted(queue)))
        })??;
        let mut write = LeasedTxn::default();
        let ttl_seconds = match self.table.lease_ttl(self.lease)? {
            Some(ttl_seconds) => ttl_seconds,
            None if self.request.lease.is_some() => return Err(self.table.lost()),
            None => {
                let ttl_seconds =
                    self.table.store.lease_ttl(self.request.ttl_seconds.unwrap_or(TTL_SECONDS).into());
                write.leases.push(NewLease { id: self.lease, ttl_seconds, keep_end_after: None });
                ttl_seconds
            }
        };
        let grants_lease = !write.leases.is_empty();
        let hold = match &queued {
            Some(entry) => self.enter_again(entry, &mut write),
            None => {
                write.txn.compare.extend(still_admitted.filter(|_| may_be_stale));
                self.enter(ttl_seconds, &mut write)
            }
        };
        let is_retry = queued.as_ref().is_some_and(|entry| self.has_hold(&entry.claim));
        Ok((
            write,
            Joined {
                hold,
                is_retry,
                earlier_fence: queued.map(|entry| entry.fence),
                ttl_seconds,
                grants_lease,
            },
        ))
    }

    /// Refuses what cannot join this queue.
    fn check(&self, queue: &Queue) -> Result<(), LockError> {
        let Acquire { name, kind, permits, min_hold_seconds, resize, .. } = self.request;
        let has_joined_with =
            |own| queue.entry_of(self.lease).is_some_and(|entry| entry.claim.permits == Some(own));
        let conflict = |message| Err(LockError::Conflict(message));
        if let Some(other) =
            permits.filter(|own| !resize && !has_joined_with(*own)).and_then(|own| queue.other_permits(own))
        {
            return conflict(format!(
                "{name:?} is in use as a semaphore with {other} permits: use that number, or resize it"
            ));
        }
        match queue.entry_of(self.lease).map(|entry| &entry.claim) {
            Some(claim) if claim.kind != *kind => conflict(format!(
                "this lease has {name:?} as a {} lock: release that first",
                claim.kind.name()
            )),
            Some(claim) if claim.holds.len() >= HOLDS_MAX && !self.has_hold(claim) => {
                conflict(format!("this lease has acquired {name:?} {HOLDS_MAX} times without a release"))
            }
            Some(claim) if *min_hold_seconds > claim.min_hold.map(|it| it.seconds) => {
                conflict(format!("a re-entry cannot extend the least holding time of {name:?}"))
            }
            Some(_) => Ok(()),
            None if is_try(self.request) && !queue.admits(*kind, *permits) => {
                Err(LockError::Busy(name.clone()))
            }
            None if queue.entries().len() >= ENTRIES_MAX => {
                conflict(format!("the queue of {name:?} is full, with {ENTRIES_MAX} entries"))
            }
            None if queue.has_key(&entry::key(name, self.lease)) => {
                conflict(format!("this lease belongs to a lock-delay of {name:?}: use another"))
            }
            None => Ok(()),
        }
    }

    /// Keeps a semaphore or a try out of a queue that has other users than this member has seen. Exclusion does not depend on it.
    fn still_admitted(&self, queue: &Queue) -> Option<Compare> {
        let depends_on_others = self.request.permits.is_some() || self.request.timeout_ms == Some(0);
        depends_on_others.then(|| match queue.entries().back() {
            Some(last) => {
                ops::compare(last.key.clone(), CompareResult::Equal, CompareTarget::Create(last.fence))
            }
            None => entry::may_join(queue.name(), Kind::Token, self.lease),
        })
    }

    fn enter(&self, ttl_seconds: i64, LeasedTxn { leases, txn }: &mut LeasedTxn) -> Hold {
        let Acquire { name, kind, permits, label, lock_delay_seconds, min_hold_seconds, .. } = self.request;
        let mut claim = Claim::new(*kind, *permits, label.clone());
        claim.user.clone_from(&self.origin.user);
        claim.since_ms = Some(self.origin.at_ms);
        if let Some(delay_seconds) = lock_delay_seconds.filter(|seconds| *seconds > 0) {
            let id = rand::random_range(1..=LeaseId::MAX);
            let keep_end_after = u32::try_from(ttl_seconds).ok();
            leases.push(NewLease { id, ttl_seconds: ttl_seconds + i64::from(delay_seconds), keep_end_after });
            claim.delay_lease = Some(Lease(id));
            txn.success.push(ops::put_leased(entry::key(name, id), claim.delay().encode(), id));
        }
        if let Some(seconds) = *min_hold_seconds {
            txn.success.push(min_hold::reserve(name, &mut claim, self.lease, seconds));
        }
        let hold = self.add_hold(&mut claim);
        txn.success.push(ops::put_leased(entry::key(name, self.lease), claim.encode(), self.lease));
        txn.compare.push(entry::may_join(name, *kind, self.lease));
        hold
    }

    fn has_hold(&self, claim: &Claim) -> bool {
        claim.holds.iter().any(|hold| hold.request_id == self.request_id)
    }

    /// Attempts are counted from a random number. One whose outcome is unknown then never takes another's hold for its own.
    fn add_hold(&self, claim: &mut Claim) -> Hold {
        if !self.has_hold(claim) {
            claim.holds.push(Hold { request_id: self.request_id.to_owned(), attempt: rand::random() });
        }
        claim.add_hold(self.request_id)
    }

    /// A re-entry or a retry: the key, and with it the place and the fence, stay.
    fn enter_again(&self, entry: &Entry, LeasedTxn { txn, .. }: &mut LeasedTxn) -> Hold {
        reached!("an acquire finds the entry of an earlier attempt");
        let mut claim = entry.claim.clone();
        let hold = self.add_hold(&mut claim);
        txn.success.push(ops::put_leased(entry.key.clone(), claim.encode(), self.lease));
        txn.compare.push(ops::unchanged(entry.key.clone(), entry.mod_revision));
        hold
    }
}
