//! Waits for the keys that prepared branches hold.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use etcd_machine::{BranchId, KvError, Need, Proposal};
use node::ProposeError;

use super::Handle;
use crate::applied::Applied;

/// The pause before another attempt when it is not known which branch to wait for.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

impl Handle {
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
