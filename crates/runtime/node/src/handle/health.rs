//! Whether a replica serves clients. Its member decides that by comparing the replicas' progress, and the node acts on the result.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use consensus::{FaultModel, Role};
use futures_util::future::BoxFuture;
use state_machine::RESET_TIME;
use types::sync::lock;
use types::{NodeId, WallTime};

use super::Handle;
use crate::core_thread::Congestion;
use crate::inputs::ClientInput;
use crate::merged::Merged;
use crate::replies::ProposeError;
use crate::unsynced_log;

/// A refusal takes this long, so that a caller that retries at once does not spin.
const REFUSAL_DELAY: Duration = Duration::from_millis(50);

/// Why a replica that has caught up once does not serve now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    /// It has known no leader for longer than an election takes.
    CutOff,
    /// It has not applied what another replica applied a while ago.
    Stalled,
}

/// A member's assessment of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// Why this replica does not serve, if it does not.
    pub outage: Option<Outage>,
    /// Whether commands and linearizable reads are refused during the outage. Otherwise they wait until their time is up.
    pub refuses: bool,
    /// The other members that are silent, or whose replica does not serve.
    pub out_of_sync: Vec<NodeId>,
}

impl Handle {
    /// Stores the member's latest assessment. If that refuses requests, the waiting ones are failed too.
    pub fn set_health(&self, health: Health) {
        self.shared.refuses.store(health.refuses && health.outage.is_some(), Ordering::Relaxed);
        self.shared.health.send_replace(health);
        if self.refuses() && matches!(self.port.offer(ClientInput::ExpireAll), Ok(true)) {
            self.port.dispatch();
        }
    }

    /// Whether clients' writes go through the [queue](crate::Binding::is_queued), because the log has lately had no room for one.
    pub fn is_lagging(&self) -> bool {
        *lock(&self.shared.congestion) >= Congestion::Engaged
    }

    /// Whether writes wait in the queue. A port should then look for clients that have given up.
    pub fn is_congested(&self) -> bool {
        *lock(&self.shared.congestion) == Congestion::Waiting
    }

    /// Waits in the queue as a client's write would, while this replica [is lagging](Handle::is_lagging). For work whose own writes
    /// overtake the queue, and which cannot be dropped once it has begun.
    ///
    /// # Errors
    /// [`ProposeError`]; it is safe to try again.
    pub fn await_turn(&self, timeout: Duration) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async move {
            if self.is_lagging() && !self.is_read_only() {
                self.propose_encoded(Bytes::new(), Some(Merged::single()), timeout).await?;
            }
            Ok(())
        })
    }

    /// Has this replica take a checkpoint in the background, and then delete its log. The disk must have room for the checkpoint.
    pub fn free_space(&self) {
        if matches!(self.port.offer(ClientInput::FreeSpace), Ok(true)) {
            self.port.dispatch();
        }
    }

    /// Why this replica does not serve, if it once did.
    pub fn outage(&self) -> Option<Outage> {
        let outage = self.shared.health.borrow().outage;
        outage.filter(|outage| *outage != Outage::CutOff || self.leader().is_none())
    }

    /// Whether this replica has caught up, knows a leader, and keeps up with it.
    pub fn is_serving(&self) -> bool {
        self.waiting().is_none() && self.leader().is_some() && self.outage().is_none() && !self.has_failed()
    }

    /// Whether this replica may not vote, because its disk has lost something or is not the one that it joined with.
    pub fn is_recovering(&self) -> bool {
        self.shared.status().role == Role::Recovering
    }

    /// Whether the machine went down while this replica skipped syncs, and the replica has not written to its log since its repair.
    /// Waits for the disk.
    pub fn may_have_lost_tail(&self) -> bool {
        self.shared.member_dir.as_deref().is_some_and(unsynced_log::may_have_lost_tail)
    }

    /// Syncs the entries that were applied without a sync, under [`Durability::Memory`](crate::Durability). Waits for the disk.
    ///
    /// # Errors
    /// The log cannot be synced.
    pub fn sync_log(&self) -> io::Result<()> {
        self.shared.member_dir.as_deref().map_or(Ok(()), unsynced_log::sync_written)
    }

    /// The members that vote in the configuration in force, and how many of them make a quorum.
    pub fn voters(&self) -> (Vec<NodeId>, usize) {
        let membership = self.shared.status().membership.clone();
        let voters: Vec<_> = membership.voters().map(|replica| self.shared.host_of(replica)).collect();
        let quorum = self.fault_model().quorum(voters.len() as u64) as usize;
        (voters, quorum)
    }

    /// Whether other members' reports about themselves can be trusted. Under BFT they cannot.
    pub fn trusts_peers(&self) -> bool {
        self.fault_model() == FaultModel::Crash
    }

    fn fault_model(&self) -> FaultModel {
        self.protocol().name().map_or(FaultModel::Crash, |protocol| protocol.capabilities().fault)
    }

    /// Whether a member's replica serves, as far as this one knows.
    pub fn is_in_sync(&self, member: NodeId) -> bool {
        if member == self.id() {
            return self.is_serving();
        }
        !self.shared.health.borrow().out_of_sync.contains(&member)
    }

    /// The group's time as of the last applied entry.
    pub fn time(&self) -> WallTime {
        WallTime(self.shared.time_ms.load(Ordering::Relaxed))
    }

    /// Sets the group's time to its leader's. Under PBFT it has no effect.
    ///
    /// # Errors
    /// [`ProposeError`]; it is safe to try again.
    pub fn reset_time(&self, timeout: Duration) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async move {
            self.propose_encoded(Bytes::from_static(RESET_TIME), None, timeout).await.map(drop)
        })
    }

    /// Commits the empty command, which changes no data. Success shows that this replica has stored and applied it, and so everything
    /// before it (`DurableBeforeApply`).
    ///
    /// # Errors
    /// [`ProposeError`]; it is safe to try again.
    pub fn commit_empty(&self, timeout: Duration) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async move {
            // A core that hangs does not keep its own deadline.
            let applied = tokio::time::timeout(timeout, self.propose_encoded(Bytes::new(), None, timeout));
            applied.await.unwrap_or(Err(ProposeError::Unknown)).map(drop)
        })
    }

    pub(super) fn refuses(&self) -> bool {
        self.shared.refuses.load(Ordering::Relaxed) && self.outage().is_some()
    }
}

pub(super) async fn refuse<T, E>(error: E) -> Result<T, E> {
    Box::pin(tokio::time::sleep(REFUSAL_DELAY)).await;
    Err(error)
}
