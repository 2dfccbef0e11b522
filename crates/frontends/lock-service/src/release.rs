//! Leaving a queue: by one's own release, after a time-out, or by an operator's hand.

use etcd_machine::{CompareResult, CompareTarget, LeaseId, Revision, TxnRequest};
use lock_queue::entry::{self, Entry, Hold};
use service_kit::{Step, Store, ops};
use sim_hooks::planted;

use crate::api::{Break, Broken, Release, Released, State};
use crate::error::LockError;
use crate::table::Table;

/// Undoes one acquire.
pub(crate) async fn release(table: &Table, request: &Release) -> Result<Released, LockError> {
    let lease = match (request.lease, request.fence, &request.request_id) {
        (Some(lease), Some(_), _) | (Some(lease), _, Some(_)) => lease.0,
        (None, _, Some(request_id)) => table.lease_for(request_id),
        _ => {
            return Err(LockError::Invalid(
                "a release needs lease and fence, or the request_id of the acquire".to_owned(),
            ));
        }
    };
    let released = remove_hold(table, lease, |entry, hold| {
        let has_fence = request.fence.is_none_or(|fence| fence == entry.fence);
        planted!(ReleaseIgnoresFence => let has_fence = true);
        has_fence && request.request_id.as_ref().is_none_or(|id| *id == hold.request_id)
    });
    released.await?.ok_or_else(|| table.lost())
}

/// Undoes an acquire that is not going to be reported as granted, unless a retry has taken it over.
pub(crate) async fn withdraw(table: &Table, lease: LeaseId, attempt: &Hold) -> Result<(), LockError> {
    remove_hold(table, lease, |_, hold| hold == attempt).await.map(drop)
}

/// Removes the latest hold that matches, and the entry with its last hold.
async fn remove_hold(
    table: &Table,
    lease: LeaseId,
    matches: impl Fn(&Entry, &Hold) -> bool + Sync,
) -> Result<Option<Released>, LockError> {
    let plan = |_: &Store| {
        let found = table
            .read(|queue| queue.entry_of(lease).map(|entry| (entry.clone(), queue.would_grant(entry))))?;
        let Some((entry, was_held)) = found else { return Ok(Step::Answer(None)) };
        let Some(index) = entry.claim.holds.iter().rposition(|hold| matches(&entry, hold)) else {
            return Ok(Step::Answer(None));
        };
        let mut claim = entry.claim.clone();
        claim.holds.remove(index);
        let operations = match claim.holds.len() {
            0 => table.delete(&entry),
            _ => vec![ops::put_leased(entry.key.clone(), claim.encode(), lease)],
        };
        let compare = vec![ops::unchanged(entry.key.clone(), entry.mod_revision)];
        let txn = TxnRequest { compare, success: operations, failure: Vec::new() };
        Ok::<_, LockError>(Step::Write(txn, Some((entry, was_held))))
    };
    let (revision, removed) = table.store.step(entry::key(&table.name, lease), plan).await?;
    let Some((entry, was_held)) = removed else { return Ok(None) };
    let was = if was_held || was_granted_by(table, &entry, revision)? { State::Held } else { State::Waiting };
    Ok(Some(Released { was, count: entry.claim.holds.len() - 1 }))
}

/// Whether a waiter's grant came before it left at `revision`. Only if those ahead of it are gone by now must the history tell.
fn was_granted_by(table: &Table, entry: &Entry, revision: Revision) -> Result<bool, LockError> {
    Ok(table.read(|queue| queue.would_grant(entry))? && table.load(revision)?.would_grant(entry))
}

/// Removes the holders that it finds, never those who follow them.
pub(crate) async fn break_lock(table: &Table, request: &Break) -> Result<Broken, LockError> {
    table.store.barrier().await?;
    let queue = table.load(0)?;
    let chosen: Vec<&Entry> = match request.fence {
        Some(fence) => queue.entries_at(fence).collect(),
        None => queue.holders().collect(),
    };
    if let Some(data) = chosen.iter().find(|entry| entry.lease == 0) {
        let key = String::from_utf8_lossy(&data.key);
        return Err(LockError::Conflict(format!(
            "{key:?} blocks the lock, but has no lease and may be data: it is not deleted"
        )));
    }
    let mut removed = Vec::new();
    for entry in chosen {
        let is_same =
            ops::compare(entry.key.clone(), CompareResult::Equal, CompareTarget::Create(entry.fence));
        let deletes =
            queue.hidden_at(entry.fence).chain([entry]).map(|it| ops::delete(it.key.clone())).collect();
        let txn = TxnRequest { compare: vec![is_same], success: deletes, failure: Vec::new() };
        if table.store.txn(txn).await?.1.succeeded {
            removed.push(queue.describe_entry(entry));
        }
    }
    Ok(Broken { removed })
}
