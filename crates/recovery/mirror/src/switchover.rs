//! Both sides of a switchover, and the old source's side of a forced promotion.
//!
//! ```text
//!   the mirror:   prepare ──▶ catch up ──▶ freeze ──▶ last cut ──▶ Opening (the decision) ──▶ Primary
//!   the source:   checks that it could follow        Frozen ── asks how it has ended ──▶ Mirror, or Primary again
//! ```

use std::sync::Arc;
use std::time::Duration;

use keyspaces::GroupId;
use recovery_core::mirror::{Moment, Outcome, Phase, Role, Stage, Supersession, Switchover, Versions};
use sim_hooks::{planted, reached};
use state_machine::mirror::Action;
use timeline::time::now_ms;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use crate::driver::Session;
use crate::error::{Error, Refusal};
use crate::live::Live;
use crate::pages::KnownPages;
use crate::parts::{check_all_ready, rings_of, shards_of};
use crate::protocol::{self, Attachment, Cursor, Handover};
use crate::relay::{Appender, Item, Kind, Position, Ring};
use crate::role::random_id;
use crate::source::Source;
use crate::{Mirror, RETRY_DELAY, Result};

/// A switchover is given up when a stage has failed for this long.
const STAGE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Mirror {
    pub(crate) fn handover(&self, role: &Role, peer: &Live) -> Handover {
        Handover {
            role: role.clone(),
            version: self.keyspaces().default_store().version(),
            urls: peer.own_urls(),
            login: peer.login.clone(),
        }
    }

    /// The mirror's side.
    pub(crate) async fn switch_over(self: &Arc<Self>, role: &Role) -> Result<()> {
        let change = match self.session(role).await?.take_over().await {
            Ok(attempt) => {
                let catalog = self.catalog()?;
                role.commit_switchover(
                    &attempt,
                    random_id(),
                    [shards_of(&catalog), rings_of(&catalog)].concat(),
                )
            }
            Err(error) => {
                reached!("a switchover is given up");
                role.give_up(error.describe())
            }
        };
        self.store(change).await.map(drop)
    }

    fn versions(&self, mirror: &Handover) -> Versions {
        Versions { source: self.keyspaces().default_store().version().0, mirror: mirror.version.0 }
    }

    /// Refuses a switchover after which this cluster could not follow the new primary.
    pub(crate) async fn prepare_to_yield(&self, mirror: Handover) -> Result<()> {
        self.current_role().await?.check_may_yield(&mirror.role, self.versions(&mirror))?;
        // The freeze checks this again. Here, a creation that is stuck ends the switchover before any write is paused.
        check_all_ready(&self.catalog()?)?;
        let answer = Live::new(self, &mirror.urls, mirror.login.clone()).hello(true).await;
        let answer = answer.map_err(|error| Refusal::CannotFollowBack(Box::new(error)))?;
        if answer.role.cluster != mirror.role.cluster {
            return Err(Refusal::MisleadingUrls.into());
        }
        self.ensure_relay().await?.set_login(&mirror.login).await
    }

    pub(crate) async fn freeze_for(&self, mirror: Handover) -> Result<()> {
        let mut role = self.current_role().await?;
        let versions = self.versions(&mirror);
        if let Some(change) = role.freeze_for(&mirror.role, versions, mirror.urls, now_ms())? {
            role = self.store(change).await?;
        }
        planted!(SwitchoverWithoutFreeze => return Ok(()));
        self.freeze_everything(&role).await
    }

    /// The frozen source's side.
    pub(crate) async fn await_outcome(&self, role: &Role) -> Result<()> {
        planted!(SwitchoverWithoutFreeze => return self.learn_outcome(role).await);
        self.freeze_default(role, role.generation).await?;
        self.learn_outcome(role).await
    }

    async fn learn_outcome(&self, role: &Role) -> Result<()> {
        let peer = self.peer(role).await?;
        let change = loop {
            let mirror = peer.hello(false).await?.role;
            planted!(FrozenSourceGivesUp => let mirror = crate::planted::given_up(mirror));
            // If either cluster has been repaired since the last cut, their histories differ, and the first fetch says so.
            match self.with_own_log(role.clone())?.outcome(&mirror) {
                Outcome::Undecided => sleep(POLL_INTERVAL).await,
                Outcome::Stranger => return Err(Error::Stranger),
                Outcome::Forgotten => return Err(Error::OutcomeForgotten),
                Outcome::Ended(change) => break change,
                Outcome::Committed(change) => {
                    self.attach(role, change.role(), &peer).await?;
                    break change;
                }
            }
        };
        self.store(change).await.map(drop)
    }

    /// Begins the relay log of `next` where the new primary was opened. Both clusters have the same data there, so nothing is copied.
    async fn attach(&self, frozen: &Role, next: &Role, peer: &Live) -> Result<()> {
        self.step_others(frozen, |_| Action::Freeze).await?;
        let attachments: Vec<Attachment> = peer.call(protocol::HANDBACK, &next.timeline).await?;
        let rings = rings_of(&self.catalog()?);
        let fill = |appender: &mut Appender| {
            for Attachment { part, handback } in attachments {
                if let Some(handback) = handback {
                    let cursor = Cursor { group: GroupId(part.id), slot: handback.slot, fingerprint: None };
                    appender.push(&Item {
                        kind: Kind::Step,
                        shard: part.shard.clone(),
                        body: handback.action,
                    });
                    appender.head.positions.push(Position { shard: part.shard, cursor });
                } else if rings.iter().any(|ring| ring.shard == part.shard) {
                    appender.head.rings.push(Ring { part, is_copied: true });
                }
            }
            // The freeze may be long ago, and nothing later is known to be here.
            appender.push_cut(Moment { source_ms: frozen.frozen_ms, own_ms: now_ms().min(frozen.frozen_ms) });
        };
        self.relay()?.begin(next.relay, fill).await
    }

    /// The new primary's answer to that. A keyspace that has been deleted or replaced since then is left out.
    pub(crate) async fn attachments(&self, timeline: u64) -> Result<Vec<Attachment>> {
        let role = self.current_role().await?;
        if role.phase != Phase::Primary || role.timeline != timeline {
            return Err(Refusal::NoLongerPrimary.into());
        }
        let catalog = self.catalog()?;
        let rings = rings_of(&catalog);
        let shards = shards_of(&catalog);
        let mut attachments = Vec::new();
        for part in role.handback {
            if rings.contains(&part) {
                attachments.push(Attachment { part, handback: None });
            } else if shards.contains(&part)
                && let Some(handback) = self.handback(GroupId(part.id)).await?
            {
                attachments.push(Attachment { part, handback: Some(handback) });
            }
        }
        Ok(attachments)
    }

    /// Stops writing if `caller`, which answers at `urls`, has taken this cluster's place by force. Returns the role afterwards.
    pub(crate) async fn supersede(&self, caller: &Role, urls: Vec<String>) -> Result<Role> {
        let role = self.current_role().await?;
        let stopped = match role.supersede(caller, urls) {
            Supersession::Unaffected => return Ok(role),
            Supersession::Busy => return Err(Error::BeingPromoted),
            Supersession::GiveUp(change) => return self.store(change).await,
            Supersession::Stop(None) => role,
            Supersession::Stop(Some(change)) => self.store(change).await?,
        };
        self.freeze_groups(&stopped).await?;
        Ok(stopped)
    }
}

impl Session {
    /// Returns once this cluster has applied every write that the source has acknowledged, and the source acknowledges no more.
    async fn take_over(&self) -> Result<Switchover> {
        // One connection for all calls, so that a silent member is passed over before the source is frozen.
        let peer = Arc::new(self.mirror.peer(&self.role).await?);
        let handover = self.mirror.handover(&self.role, &peer);
        let source = Source::Live(peer.clone());
        let mut known = KnownPages::new();
        let mut attempt = Switchover::default();
        loop {
            let begun = Instant::now();
            match attempt.stage() {
                Stage::Prepare => {
                    with_retries(|| peer.call::<bool>(protocol::PREPARE, &handover)).await?;
                    with_retries(|| self.adopt_history(&source)).await?;
                    self.catch_up_rings(&source, &mut known).await?;
                }
                Stage::CatchUp => with_retries(|| self.catch_up(&source)).await?,
                Stage::Freeze => _ = with_retries(|| peer.call::<bool>(protocol::FREEZE, &handover)).await?,
                Stage::LastCut => self.apply_last_cut(&source, &mut known).await?,
                Stage::Complete => return Ok(attempt),
            }
            tracing::info!(stage = ?attempt.stage(), took = ?begun.elapsed(), "the switchover has finished a stage");
            attempt.finish_stage(begun.elapsed());
            if let Some(round) = attempt.growing_round() {
                return Err(Error::FallsBehind { round_seconds: round.as_secs() });
            }
        }
    }

    async fn apply_last_cut(&self, source: &Source, known: &mut KnownPages) -> Result<()> {
        planted!(SwitchoverWithoutLastCut => return Ok(()));
        self.catch_up_rings(source, known).await?;
        with_retries(|| async {
            self.receive_cut(source, &|| ()).await?;
            self.apply_due(0).await
        })
        .await
    }

    /// One round. It receives while it applies, as a mirror that follows does. If the two took turns, a mirror that keeps up with its
    /// source could still fall behind during a switchover.
    async fn catch_up(&self, source: &Source) -> Result<()> {
        self.receive_cut(source, &|| ()).await?;
        let receive_more = || async {
            self.receive_cut(source, &|| ()).await.ok(); // the next round meets the error again
        };
        repeat_during(self.apply_due(0), source.cut_period(), receive_more).await
    }
}

/// Repeats `step`, each time after `pause`, until `work` ends. A step that has begun is finished, since a write of the relay log that is
/// dropped may still commit, and would then make the next one fail.
async fn repeat_during<T, F: Future<Output = ()>>(
    work: impl Future<Output = T>,
    pause: Duration,
    step: impl Fn() -> F,
) -> T {
    let (is_working, mut ended) = oneshot::channel::<()>();
    let work = async {
        let outcome = work.await;
        drop(is_working);
        outcome
    };
    let repeat = async {
        while timeout(pause, &mut ended).await.is_err() {
            step().await;
        }
    };
    tokio::join!(work, repeat).0
}

/// Repeats an attempt that an election on either side can make fail. A refusal is final.
async fn with_retries<T, F: Future<Output = Result<T>>>(attempt: impl Fn() -> F) -> Result<T> {
    timing::retry_until(STAGE_TIMEOUT, RETRY_DELAY, attempt, |error| !error.is_refusal()).await
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::sync::Notify;

    use super::*;

    #[tokio::test]
    async fn cuts_are_received_during_a_long_apply_and_the_last_one_is_finished() {
        let (begun, finished, second_has_begun) = (Cell::new(0), Cell::new(0), Notify::new());
        let has_applied = Notify::new();
        let apply = async {
            second_has_begun.notified().await;
            has_applied.notify_one();
        };
        let receive = || async {
            begun.set(begun.get() + 1);
            if begun.get() == 2 {
                second_has_begun.notify_one();
                has_applied.notified().await;
            }
            finished.set(finished.get() + 1);
        };
        repeat_during(apply, Duration::ZERO, receive).await;
        assert_eq!((begun.get(), finished.get()), (2, 2));
    }

    #[tokio::test]
    async fn a_short_apply_waits_for_no_further_cut() {
        let receive = || async { panic!("a cut was fetched") };
        repeat_during(async {}, Duration::from_secs(3600), receive).await;
    }
}
