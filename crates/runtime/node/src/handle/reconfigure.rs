//! Drives a change of membership until its outcome is known, even if the leader changes meanwhile.
//!
//! The leader's answer can be lost, and a leader that removes itself loses it often: its successor may be elected, and its
//! connections closed, before the answer arrives. So after an unanswered attempt this member reads the membership behind a read
//! barrier, and asks again only if the change is missing. A repeated change does nothing twice, because ids are never reused.

use std::time::{Duration, Instant};

use consensus::{AdminRequest, Change, ChangeRefusal, Refusal, Standing};
use futures_util::future::BoxFuture;
use transport::MemberContext;
use types::{NodeId, Wire};

use super::{ASK_AGAIN_AFTER, Handle};
use crate::replies::{AdminError, ReadError};
use crate::{MemberInfo, NodeError};

/// How long one attempt waits for its answer while the leader stays the same.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);

impl Handle {
    /// Changes the membership, all of `changes` in one step, and waits until this node has applied the outcome. Any
    /// node may be asked. Waits while there is no leader, or another change is under way. The changes name replica ids.
    ///
    /// # Errors
    /// [`AdminError`].
    pub fn reconfigure<'a>(
        &'a self,
        changes: &'a [Change],
        timeout: Duration,
    ) -> BoxFuture<'a, Result<(), AdminError>> {
        Box::pin(async move {
            match self.attempt_until(changes, Instant::now() + timeout).await {
                // A member that learns of its removal stops, possibly before the answer arrives.
                Err(AdminError::Stopped) if self.is_removed_by(changes) => Ok(()),
                outcome => outcome,
            }
        })
    }

    async fn attempt_until(&self, changes: &[Change], deadline: Instant) -> Result<(), AdminError> {
        let left = || deadline.saturating_duration_since(Instant::now());
        let mut may_have_happened = false;
        loop {
            let error = match self.attempt(changes, left()).await {
                Ok(()) => return Ok(()),
                Err(error) => error,
            };
            may_have_happened |= error == AdminError::Unknown;
            if may_have_happened && self.has_happened(changes, left()).await? {
                return Ok(());
            }
            if !is_transient(error) {
                return Err(error);
            }
            if left() <= ASK_AGAIN_AFTER {
                return Err(if may_have_happened { AdminError::Unknown } else { error });
            }
            tokio::time::sleep(ASK_AGAIN_AFTER).await;
        }
    }

    /// Asks once, and stops waiting when the leader changes.
    async fn attempt(&self, changes: &[Change], timeout: Duration) -> Result<(), AdminError> {
        let mut leader = self.shared.leader.subscribe();
        let asked = *leader.borrow();
        tokio::select! {
            biased;
            outcome = self.admin(AdminRequest::Reconfigure(changes.to_vec()), timeout.min(ATTEMPT_TIMEOUT)) => outcome,
            _ = leader.wait_for(|leader| asked.is_some() && *leader != asked) => Err(AdminError::Unknown),
        }
    }

    async fn has_happened(&self, changes: &[Change], timeout: Duration) -> Result<bool, AdminError> {
        self.read_barrier(timeout).await.map_err(|error| match error {
            ReadError::Stopped => AdminError::Stopped,
            ReadError::NoLeader | ReadError::TimedOut | ReadError::ReadOnly => AdminError::Unknown,
        })?;
        let is_applied = |members: Vec<MemberInfo>| changes.iter().all(|change| shows(&members, change));
        Ok(self.applied_replicas().is_ok_and(is_applied))
    }

    fn is_removed_by(&self, changes: &[Change]) -> bool {
        changes.contains(&Change::Remove { node: self.shared.id })
            && matches!(*self.shared.failure.borrow(), Some(NodeError::Removed))
    }
}

/// Whether another attempt may end differently.
fn is_transient(error: AdminError) -> bool {
    matches!(
        error,
        AdminError::Unknown
            | AdminError::Refused(
                Refusal::NoLeader | Refusal::NotLeader | Refusal::Change(ChangeRefusal::Pending)
            )
    )
}

/// Whether `members` already reflect `change`.
fn shows(members: &[MemberInfo], change: &Change) -> bool {
    let find = |node: &NodeId| members.iter().find(|member| member.id == *node);
    match change {
        Change::Remove { node } => find(node).is_none(),
        Change::Promote { node } => find(node).is_some_and(|member| member.standing == Standing::Voter),
        Change::Demote { node } => find(node).is_some_and(|member| member.standing == Standing::Learner),
        Change::AddLearner { node, context }
        | Change::AddVoter { node, context }
        | Change::Describe { node, context } => {
            let wanted = MemberContext::from_bytes(context.clone()).ok();
            find(node).zip(wanted).is_some_and(|(member, wanted)| member.peer_urls == wanted.peer_urls)
        }
    }
}
