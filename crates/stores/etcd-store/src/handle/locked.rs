//! Waits for the keys that prepared branches hold.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use etcd_machine::{Ahead, BranchId, KvError, Need, Prepare, Proposal};
use node::{ProposeError, cluster_time};
use sim_hooks::{planted, reached};
use types::sync::lock;

use super::Handle;
use crate::applied::Applied;

/// The pause before another attempt when it is not known which branch to wait for.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// How long a branch waits behind a refused command. It then gives way, because it may hold keys elsewhere that close a cycle of waits.
const BEHIND_BLOCKED_MAX: Duration = Duration::from_secs(2);
/// How long a branch waits for a refused command to be repeated, once its keys are free.
const BEHIND_UNBLOCKED_MAX: Duration = Duration::from_secs(1);

impl Handle {
    /// Holds a new branch back while a command that prepared branches have refused waits for its keys.
    ///
    /// # Errors
    /// [`KvError::Locked`] if that takes too long, or the keyspace is being deleted.
    pub async fn admit_branch(&self, prepare: &Prepare) -> Result<(), KvError> {
        let mut released = self.shared.released.subscribe();
        let started = Instant::now();
        let mut unblocked_since = None;
        while let Some(ahead) = self.machine.reader().ahead_of(prepare, cluster_time::now()) {
            planted!(ReadersPassWaitingWriter => break);
            reached!("a branch waits behind a refused write");
            let deadline = match ahead {
                Ahead::Blocked => started + BEHIND_BLOCKED_MAX,
                Ahead::Unblocked => *unblocked_since.get_or_insert_with(Instant::now) + BEHIND_UNBLOCKED_MAX,
            };
            match ahead {
                _ if Instant::now() < deadline => {
                    _ = tokio::time::timeout_at(deadline.into(), released.changed()).await
                }
                Ahead::Blocked => return Err(KvError::Locked),
                Ahead::Unblocked => break,
            }
        }
        let is_closed = lock(&self.shared.closed_until).is_some_and(|until| Instant::now() < until);
        if is_closed { Err(KvError::Locked) } else { Ok(()) }
    }

    /// Whether an expiry, a revocation or a deletion of this key waits for prepared branches, as far as this member has applied.
    pub fn awaits_deletion(&self, key: &[u8]) -> bool {
        self.machine.reader().awaits_deletion(key, cluster_time::now())
    }

    /// Before a deletion of the keyspace: admits no branch for `closed_for`, and waits for those that are prepared. Returns how many
    /// are left after `timeout`. If there are any, branches are admitted again.
    pub async fn drain_branches(&self, closed_for: Duration, timeout: Duration) -> usize {
        *lock(&self.shared.closed_until) = Some(Instant::now() + closed_for);
        let prepared = || self.machine.reader().prepared_branches();
        let drained = async {
            // It follows the branches that this member has proposed. Without a quorum, the applied state is all that can be known.
            self.commit_empty(timeout).await.ok();
            while let Some((id, _)) = prepared().pop() {
                self.finished([id].into()).await;
            }
        };
        tokio::time::timeout(timeout, drained).await.ok();
        let left = prepared().len();
        if left > 0 {
            *lock(&self.shared.closed_until) = None;
        }
        left
    }

    /// Completes a linearizable read's barrier: waits for the branches that are prepared to write what it reads. They may have
    /// committed elsewhere. Branches that prepare later are concurrent with the read, and cannot starve it.
    ///
    /// # Errors
    /// [`KvError::Locked`] if the time runs out.
    pub async fn wait_for_branches<'a>(
        &self,
        needs: impl FnOnce() -> Vec<Need<'a>>,
        timeout: Duration,
    ) -> Result<(), KvError> {
        let blockers = self.machine.reader().blockers(needs);
        if blockers.is_empty() {
            return Ok(());
        }
        Box::pin(tokio::time::timeout(timeout, self.finished(blockers))).await.map_err(|_| KvError::Locked)
    }

    /// Proposes again until the command gets past the locks. Returns the last refusal at `deadline`.
    pub(super) async fn propose_when_released(
        &self,
        proposal: &Proposal,
        mut applied: Applied,
        deadline: Instant,
    ) -> Result<Applied, ProposeError> {
        while applied.is_locked() {
            let blockers = self.machine.reader().blockers(|| etcd_machine::needs_of(&proposal.command));
            let released = async {
                if blockers.is_empty() {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                self.finished(blockers).await;
            };
            if tokio::time::timeout_at(deadline.into(), released).await.is_err() {
                break;
            }
            applied = self.propose_once(proposal, deadline.saturating_duration_since(Instant::now())).await?;
        }
        Ok(applied)
    }

    async fn finished(&self, branches: BTreeSet<BranchId>) {
        let mut released = self.shared.released.subscribe();
        while branches.iter().any(|id| self.machine.reader().is_prepared(id)) {
            released.changed().await.ok(); // the sender lives in `self.shared`
        }
    }
}
