//! The checks of the ZooKeeper scenario.
//!
//! - SessionOrder             A session's requests are answered in the order sent, its zxids never go back, `sync` catches up, and it
//!   reads exactly its own last write. Nothing from an old connection takes effect after the next handshake.
//! - WatchBeforeData          An event comes after the reply that set its watch and before any reply that shows the change, also
//!   across a reconnect.
//! - EphemeralsFollowSession  No state has an ephemeral node without its session.
//! - NoEarlyExpiry            No session expires while its client may still rely on it.
//! - NoErrors                 No reply is malformed or has an error that the workload cannot cause.
//! - SameState                Every replica has the same digest at a slot.
//! - Progress                 After the faults a write is answered; after the clients have gone, all sessions expire.

use std::collections::BTreeSet;

use sim_kernel::Violation;
use types::{Slot, Time};
use zookeeper_machine::protocol::SessionId;
use zookeeper_machine::{Export, Lifetime};

use super::client::{Client, Traffic};
use crate::Statistics;
use crate::replicated::{self, Checks};

pub(crate) const INVARIANTS: [&str; 7] = [
    "SessionOrder",
    "WatchBeforeData",
    "EphemeralsFollowSession",
    "NoEarlyExpiry",
    "NoErrors",
    "SameState",
    "Progress",
];

pub(super) const CLIENTS: usize = 4;

#[derive(Default)]
pub(crate) struct Oracle {
    pub(super) clients: [Client; CLIENTS],
    pub(super) traffic: Traffic,
    /// The clients have gone.
    pub(super) is_closed: bool,
    /// The highest that any replica has applied, and the sessions there.
    pub(super) slot: Slot,
    sessions: BTreeSet<SessionId>,
    expired: u64,
    closed: u64,
}

impl Oracle {
    /// Takes the state after a slot that no replica has applied before.
    pub(super) fn observe(&mut self, slot: Slot, state: &Export, now: Time, checks: &mut Checks) {
        let sessions: BTreeSet<SessionId> = state.sessions().map(|session| session.id).collect();
        for &ended in self.sessions.difference(&sessions) {
            if self.clients.iter().any(|client| client.relies_on(ended, now)) {
                checks.fail(
                    "NoEarlyExpiry",
                    format!("session {ended:#x} ends at slot {slot} while its client relies on it"),
                );
            }
            match self.clients.iter().any(|client| client.has_asked_to_close(ended)) {
                true => self.closed += 1,
                false => self.expired += 1,
            }
        }
        check_ephemerals(state, checks);
        (self.slot, self.sessions) = (slot, sessions);
    }
}

pub(super) fn check_ephemerals(state: &Export, checks: &mut Checks) {
    for node in state.nodes() {
        if let Lifetime::Ephemeral(owner) = node.lifetime
            && !state.sessions().any(|session| session.id == owner)
        {
            checks.fail("EphemeralsFollowSession", format!("{} outlives session {owner:#x}", node.path));
        }
    }
}

impl replicated::Oracle for Oracle {
    fn requests(&self) -> usize {
        self.traffic.requests
    }

    fn has_answered_write(&self, first: usize) -> bool {
        self.traffic.answered_write >= Some(first)
    }

    fn close(&mut self) {
        self.is_closed = true;
    }

    fn unfinished(&self) -> Option<String> {
        self.sessions.first().map(|session| format!("session {session:#x} does not expire"))
    }

    fn finish(&self, statistics: &mut Statistics) -> Result<(), Violation> {
        statistics.increase("sessions_expired", self.expired);
        statistics.increase("sessions_closed", self.closed);
        Ok(())
    }
}
