//! A lock's least holding time, which a second key enforces: [`lock_queue::entry`] describes it.

use etcd_machine::{CompareResult, CompareTarget, LeaseId, LeasedTxn, NewLease, RequestOp, TxnRequest};
use lock_queue::Lease;
use lock_queue::entry::{self, Claim, Entry, MinHold};
use service_kit::{Step, Store, ops};

use crate::error::LockError;
use crate::table::Table;

/// Adds the time to a new claim. Returns the write of its key, which must be in the claim's own revision.
pub(crate) fn reserve(name: &str, claim: &mut Claim, lease: LeaseId, seconds: u32) -> RequestOp {
    let own_lease = rand::random_range(1..=LeaseId::MAX);
    claim.min_hold = Some(MinHold { seconds, lease: Lease(own_lease) });
    ops::put_leased(entry::key(name, own_lease), claim.min_hold_marker().encode(), lease)
}

/// Starts a holder's time, unless that has been done. No client is told of a grant before this returns.
pub(crate) async fn start(table: &Table, holder: &Entry) -> Result<(), LockError> {
    let Some(MinHold { seconds, lease: Lease(lease) }) = holder.claim.min_hold else { return Ok(()) };
    let key = entry::key(&table.name, lease);
    let unstarted =
        || table.store.get_local(key.clone()).map(|marker| marker.filter(|marker| marker.lease != lease));
    let plan = |store: &Store| {
        let Some(marker) = unstarted()? else { return Ok(Step::Answer(())) };
        let new =
            NewLease { id: lease, ttl_seconds: store.lease_ttl(seconds.into()), keep_end_after: Some(0) };
        let txn = TxnRequest {
            compare: vec![ops::unchanged(key.clone(), marker.mod_revision)],
            success: vec![ops::put_leased(key.clone(), marker.value, lease)],
            failure: Vec::new(),
        };
        let leases = Vec::from_iter(table.lease_ttl(lease)?.is_none().then_some(new));
        Ok::<_, LockError>(Step::Leased(LeasedTxn { leases, txn }, ()))
    };
    if unstarted()?.is_some() {
        table.store.step(key.clone(), plan).await?;
    }
    // The key may have gone together with the holder's.
    table.read(|queue| queue.holder_key(holder.fence).map(|_| ()))?.ok_or_else(|| table.lost())
}

/// Deletes the key of a time that has not started.
pub(crate) fn cancel(name: &str, entry: &Entry) -> Option<RequestOp> {
    let key = entry::key(name, entry.claim.min_hold?.lease.0);
    Some(RequestOp::Txn(TxnRequest {
        compare: vec![ops::compare(key.clone(), CompareResult::Equal, CompareTarget::Lease(entry.lease))],
        success: vec![ops::delete(key)],
        failure: Vec::new(),
    }))
}
