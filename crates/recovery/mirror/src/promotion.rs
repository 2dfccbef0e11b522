//! The new primary's side of a promotion: it fixes its last cut, opens its groups, and fences its old source.

use std::sync::Arc;
use std::time::Duration;

use keyspaces::{RELAY, SYSTEM};
use recovery_core::mirror::{Role, Shard};
use state_machine::mirror::{Action, Bump};
use timeline::time::now_ms;
use tokio::time::{sleep, timeout};
use types::Wire;

use crate::error::{AnswerError, Error};
use crate::role::random_id;
use crate::{Mirror, Result, protocol};

/// How long a forced promotion tries to stop the old source before it takes writes.
const FIRST_FENCE_TIMEOUT: Duration = Duration::from_secs(2);
/// Between its later attempts.
const FENCE_RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long it tries to read the end of an archive.
const LAST_READ_TIMEOUT: Duration = Duration::from_secs(60);

impl Mirror {
    /// Chooses the last cut of a forced promotion.
    pub(crate) async fn force(self: &Arc<Self>, role: &Role) -> Result<()> {
        let session = self.session(role).await?;
        if !role.has_live_peer() && role.until_ms.is_none() {
            let read_end = async { session.receive_cut(&self.source(role).await?).await };
            let read = timeout(LAST_READ_TIMEOUT, read_end).await;
            if let Err(error) = read.unwrap_or(Err(AnswerError::TimedOut.into())) {
                tracing::warn!("the promotion goes on without the end of the archive: {}", error.describe());
            }
        }
        let cut = session.seal(role.until_ms.unwrap_or(i64::MAX)).await?;
        self.store(role.finish_forcing(cut.map(|cut| cut.source_ms), random_id())).await.map(drop)
    }

    /// Group 0 comes last: until it is open, no member admits a write to any keyspace.
    pub(crate) async fn open(self: &Arc<Self>, role: &Role) -> Result<()> {
        // A source that is forced to write again has no relay log to finish.
        if role.relay != 0 {
            let session = self.session(role).await?;
            session.seal(i64::MIN).await?;
            if !sim_hooks::is_planted("promotion-skips-relay-log") {
                session.reach_target(&mut session.progress().await?).await?;
            }
        }
        let bump = role.forced_at_ms.map(|cut_ms| bump(cut_ms, now_ms()));
        // If this fails, `lead` tries again and reports the cause.
        let is_peer_fenced = self.must_fence(role)
            && matches!(timeout(FIRST_FENCE_TIMEOUT, self.fence(role)).await, Ok(Ok(())));
        // The mark tells the services that transactions may have been decided after the cut.
        let open = |shard: &Shard| {
            let mark = (shard.keyspace == SYSTEM).then(|| keyspaces::restored_mark().to_bytes());
            Action::Open(bump, Vec::from_iter(mark))
        };
        self.step_others(role, open).await?;
        self.step_default(role, Action::Open(bump, Vec::new())).await?;
        self.store(role.finish_opening(is_peer_fenced)).await.map(drop)
    }

    /// Every group thaws, even one that is not frozen, so that a freeze which is still on its way comes too late.
    pub(crate) async fn lead(&self, role: &Role) -> Result<()> {
        // The first generation only names the cluster, and nothing was frozen before it.
        if role.generation <= 1 {
            return Ok(());
        }
        let others = self.step_others(role, |_| Action::Thaw).await;
        self.step_default(role, Action::Thaw).await?;
        if self.must_fence(role) {
            if let Err(error) = self.fence(role).await {
                sleep(FENCE_RETRY_DELAY).await;
                return Err(error);
            }
            self.store(role.mark_peer_fenced()).await?;
        }
        others
    }

    /// An operator who deletes the relay log knows that the old source is gone.
    pub(crate) fn must_fence(&self, role: &Role) -> bool {
        role.has_unfenced_peer()
            && role.has_live_peer()
            && self.catalog().is_ok_and(|catalog| catalog.keyspace(RELAY).is_some())
    }

    /// Tells the old source of its successor. It has stopped writing when this returns, or the cluster there is another one.
    async fn fence(&self, role: &Role) -> Result<()> {
        let peer = self.peer(role).await?;
        let other: Role = peer.call(protocol::SUPERSEDE, &self.handover(role, &peer)).await?;
        if role.has_fenced(&other) { Ok(()) } else { Err(Error::BothPromoted) }
    }
}

/// No keyspace takes a million writes in a second. The margin covers a wrong clock, and an old source that goes on for a while. The
/// clock in microseconds exceeds what a restore, or the promotion of another mirror, has led to.
fn bump(cut_ms: i64, now_ms: i64) -> Bump {
    const MARGIN: i64 = 1 << 32;
    /// 2026-01-01. Revisions stay exact in JSON for centuries.
    const CLOCK_START_MS: i64 = 1_767_225_600_000;
    if sim_hooks::is_planted("promotion-without-bump") {
        return Bump { by: 0, at_least: 0 };
    }
    let micros_since =
        |then_ms: i64| now_ms.saturating_sub(then_ms).max(0).saturating_mul(1000).saturating_add(MARGIN);
    Bump { by: micros_since(cut_ms), at_least: micros_since(CLOCK_START_MS) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bump_passes_the_source_and_an_earlier_promotion_from_a_later_cut() {
        const NOW_MS: i64 = 1_800_000_000_000;
        let (cut_ms, revision) = (NOW_MS - 3_600_000, 500);
        assert!(bump(cut_ms, NOW_MS).raise(revision) > revision + 3600 * 1_000_000);
        assert!(
            bump(NOW_MS + 60_000, NOW_MS).raise(revision) > revision + 60 * 1_000_000,
            "the source's clock was ahead"
        );
        assert!(bump(cut_ms, NOW_MS + 1000).raise(revision) > bump(NOW_MS, NOW_MS).raise(1 << 30));
    }
}
