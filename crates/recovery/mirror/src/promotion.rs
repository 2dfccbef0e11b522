//! The new primary's side of a promotion: it fixes its last cut, opens its groups, and fences its old source.

use std::sync::Arc;
use std::time::Duration;

use keyspaces::fork::{self, Fork, ForkCause, HistoryId};
use keyspaces::{RELAY, SYSTEM};
use recovery_core::mirror::{Role, Shard};
use sim_hooks::planted;
use state_machine::mirror::{Action, Bump};
use timeline::time::now_ms;
use tokio::time::{sleep, timeout};
use types::Wire;

use crate::error::{AnswerError, Error};
use crate::pages::KnownPages;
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
            let read_end = async {
                let source = self.source(role).await?;
                session.receive_cut(&source, &|| ()).await?;
                let rings = session.receive_changed_rings(&source, &mut KnownPages::new()).await;
                // Pages count only once a cut follows them.
                session.receive_cut(&source, &|| ()).await.and(rings)
            };
            let read = timeout(LAST_READ_TIMEOUT, read_end).await;
            if let Err(error) = read.unwrap_or(Err(AnswerError::TimedOut.into())) {
                tracing::warn!("the promotion goes on without the end of the archive: {}", error.describe());
            }
        }
        let cut = session.seal(role.until_ms.unwrap_or(i64::MAX)).await?;
        self.store(role.finish_forcing(cut.map(|cut| cut.source_ms), self.next_history()?)).await.map(drop)
    }

    /// Group 0 comes last: until it is open, no member admits a write to any keyspace.
    pub(crate) async fn open(self: &Arc<Self>, role: &Role) -> Result<()> {
        // A source that is forced to write again has no relay log to finish.
        if role.relay != 0 {
            self.finish_relay_log(role).await?;
        }
        let bump = role.forced_at_ms.map(bump);
        // If this fails, `lead` tries again and reports the cause.
        let is_peer_fenced = self.must_fence(role)
            && matches!(timeout(FIRST_FENCE_TIMEOUT, self.fence(role)).await, Ok(Ok(())));
        let version = self.keyspaces().default_store().version();
        let event = self.record_fork(role).await?.map(|fork| fork::event(&fork, version).to_bytes());
        let open = |shard: &Shard| {
            Action::Open(bump, Vec::from_iter(event.clone().filter(|_| shard.keyspace == SYSTEM)))
        };
        self.step_others(role, open).await?;
        self.step_default(role, Action::Open(bump, Vec::new())).await?;
        self.store(role.finish_opening(is_peer_fenced)).await.map(drop)
    }

    /// Returns the fork of a forced promotion, which an earlier attempt may have recorded. A switchover loses nothing, and is none.
    async fn record_fork(&self, role: &Role) -> Result<Option<Fork>> {
        if role.forced_at_ms.is_none() {
            return Ok(None);
        }
        let id = HistoryId(role.timeline);
        let next = |last: Option<Fork>| match Fork::history_after(last.clone()) {
            parent if parent.id < id => {
                Some(Fork::new(ForkCause::Promotion, parent.child(id, role.forced_at_ms), now_ms()))
            }
            _ => last,
        };
        Ok(self.keyspaces().record_fork(&next).await?)
    }

    async fn finish_relay_log(self: &Arc<Self>, role: &Role) -> Result<()> {
        let session = self.session(role).await?;
        session.seal(i64::MIN).await?;
        planted!(PromotionSkipsRelayLog => return Ok(()));
        session.reach_target(&mut session.progress().await?).await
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

    /// An operator who deletes the relay log knows that the old source is gone. A catalog that cannot be read does not say so.
    pub(crate) fn must_fence(&self, role: &Role) -> bool {
        role.has_unfenced_peer()
            && role.has_live_peer()
            && !self.catalog().is_ok_and(|catalog| catalog.keyspace(RELAY).is_none())
    }

    /// Tells the old source of its successor. It has stopped writing when this returns, or the cluster there is another one.
    async fn fence(&self, role: &Role) -> Result<()> {
        let peer = self.peer(role).await?;
        let other: Role = peer.call(protocol::SUPERSEDE, &self.handover(role, &peer)).await?;
        if role.has_fenced(&other) { Ok(()) } else { Err(Error::BothPromoted) }
    }
}

fn bump(cut_ms: i64) -> Bump {
    planted!(PromotionWithoutBump => return Bump { by: 0, at_least: 0 });
    fork::bump(cut_ms, now_ms())
}
