//! The leader's lease clock, and the messages that renew a lease. Unlike the server, the leader answers without confirming that it
//! still leads: a wrong answer only prolongs a holder's false belief, which the fence has to survive anyway.

use etcd_machine::{Caller, Changes, Command, LeaseChange, LeaseId, Lessor, Proposal};
use state_machine::{Fatal, LeaderTimers, StateMachine};
use types::{Now, Time};

use super::Machine;

/// The shortest that the API allows, so that many faults outlast it.
pub(super) const TTL_SECONDS: i64 = 1;

#[derive(Clone, Debug)]
pub(crate) enum Message {
    Renew { lease: LeaseId },
    Renewed { lease: LeaseId, is_alive: bool },
}

#[derive(Default)]
pub(crate) struct Leases(pub(super) Lessor);

impl LeaderTimers<Machine> for Leases {
    fn lead(&mut self, now: Now, machine: &Machine) -> Result<(), Fatal> {
        self.0.promote(now.mono, machine.reader().leases().map_err(etcd_machine::ReadError::into_fatal)?);
        Ok(())
    }

    fn follow(&mut self) {
        self.0.demote();
    }

    fn observe(&mut self, now: Now, _: &Machine, changes: &Changes) {
        for change in &changes.leases {
            match *change {
                LeaseChange::Granted { id, ttl_seconds } => self.0.granted(now.mono, id, ttl_seconds),
                LeaseChange::Revoked { id } => self.0.revoked(id),
                LeaseChange::Checkpointed { .. } | LeaseChange::EndKept { .. } => {
                    unreachable!("no lease lasts long enough for a checkpoint")
                }
            }
        }
    }

    fn deadline(&self) -> Option<Time> {
        self.0.deadline()
    }

    fn fire(&mut self, now: Now, _: &Machine) -> Option<Proposal> {
        Some(Command::LeaseExpire { ids: self.0.expired(now.mono, usize::MAX) }.by(Caller::Server))
    }
}
