//! Executes the commands of leases.

use state_machine::Feature;
use types::{Slot, WallTime};

use super::Group;
use crate::changes::LeaseChange;
use crate::lease::{self, KeptEnd, LeaseRow};
use crate::usage::Charge;
use crate::write::Fallible;
use crate::{KvError, LeaseId, LeasedTxn, NewLease, Response};

impl Group {
    #[inline(never)]
    pub(super) fn leased_txn(&mut self, LeasedTxn { leases, txn }: &LeasedTxn) -> Fallible<Response> {
        for lease in leases {
            if lease::exists(&self.store, lease.id)? {
                return Ok(Err(KvError::LeaseExists));
            }
        }
        for lease in leases {
            self.grant(*lease)?.ok(); // or it is named twice
        }
        self.txn(txn)
    }

    pub(super) fn grant(
        &mut self,
        NewLease { id, ttl_seconds, keep_end_after }: NewLease,
    ) -> Fallible<Response> {
        if lease::exists(&self.store, id)? {
            return Ok(Err(KvError::LeaseExists));
        }
        let renewed = if self.meta.active.has(Feature::LeaseCheckpoints) { self.slot } else { Slot::ZERO };
        let remaining_seconds = if keep_end_after == Some(0) { ttl_seconds } else { 0 };
        let end = keep_end_after.map(|after_seconds| KeptEnd { after_seconds, at: None });
        self.charges.push(Charge::LeaseGranted);
        self.output.leases.push(LeaseChange::Granted { id, ttl_seconds });
        self.put_lease(id, LeaseRow { ttl_seconds, renewed, remaining_seconds, end });
        Ok(Ok(Response::LeaseGrant { id, ttl_seconds }))
    }

    /// Deletes a lease and its keys, all in one revision.
    pub(super) fn revoke(&mut self, id: LeaseId) -> Fallible<Response> {
        if !lease::exists(&self.store, id)? {
            return Ok(Err(KvError::LeaseNotFound));
        }
        let revoked = self.write(|writer| writer.delete_attached(id).map(Ok))?;
        lease::remove(&mut self.store, id);
        self.charges.push(Charge::LeaseRevoked);
        self.output.leases.push(LeaseChange::Revoked { id });
        Ok(revoked.map(|()| Response::LeaseRevoke))
    }

    pub(super) fn expire(&mut self, ids: Vec<LeaseId>) -> Fallible<Response> {
        for id in ids {
            if self.is_lease_blocked(id)? {
                self.output.spared_leases.push(id); // the leader asks again
            } else {
                self.revoke(id)?.ok(); // or somebody else has revoked it
            }
        }
        Ok(Ok(Response::LeaseExpire))
    }

    /// A time that was measured before the lease's last logged renewal is ignored: it would shorten the renewed lease.
    pub(super) fn checkpoint(&mut self, as_of: Slot, leases: &[(LeaseId, i64)]) -> Fallible<Response> {
        for &(id, remaining_seconds) in leases {
            let Some(row) = lease::row(&self.store, id)? else { continue };
            let row = match remaining_seconds {
                ..=0 => LeaseRow { renewed: self.slot, remaining_seconds: 0, ..row },
                _ if as_of < row.renewed => continue,
                _ => LeaseRow { remaining_seconds, ..row },
            };
            self.output.leases.push(LeaseChange::Checkpointed { id, is_cleared: row.remaining_seconds == 0 });
            self.put_lease(id, row);
        }
        Ok(Ok(Response::LeaseCheckpoint))
    }

    /// A lease that keeps its end counts its remaining time from this entry.
    fn put_lease(&mut self, id: LeaseId, mut row: LeaseRow) {
        if let Some(end) = &mut row.end {
            let at = WallTime(self.meta.wall.0.saturating_add(row.remaining_seconds.saturating_mul(1000)));
            end.at = (row.remaining_seconds > 0).then_some(at);
            self.output.leases.push(LeaseChange::EndKept { id, end: *end });
        }
        lease::put(&mut self.store, id, row);
    }
}
