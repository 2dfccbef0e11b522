//! Executes the commands of leases.

use state_machine::Feature;
use types::Slot;

use super::Group;
use crate::changes::LeaseChange;
use crate::lease::{self, LeaseRow};
use crate::usage::Charge;
use crate::write::Fallible;
use crate::{KvError, LeaseId, Response};

impl Group {
    pub(super) fn grant(&mut self, id: LeaseId, ttl_seconds: i64) -> Fallible<Response> {
        if lease::exists(&self.store, id)? {
            return Ok(Err(KvError::LeaseExists));
        }
        let renewed = if self.meta.active.has(Feature::LeaseCheckpoints) { self.slot } else { Slot::ZERO };
        lease::put(&mut self.store, id, LeaseRow { ttl_seconds, renewed, remaining_seconds: 0 });
        self.charges.push(Charge::LeaseGranted);
        self.output.leases.push(LeaseChange::Granted { id, ttl_seconds });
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
            if self.has_locked_key(id)? {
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
            lease::put(&mut self.store, id, row);
            self.output.leases.push(LeaseChange::Checkpointed { id, is_cleared: row.remaining_seconds == 0 });
        }
        Ok(Ok(Response::LeaseCheckpoint))
    }
}
