//! Does what the cluster's role asks for. It runs on the leader of group 0, and begins anew whenever the role or the leader changes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use keyspaces::SYSTEM;
use state_machine::mirror::{Action, Bump, StepNumber};
use timeline::time::now_ms;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use types::Wire;

use crate::api::Phase;
use crate::apply::Garbage;
use crate::compare::WantedDigest;
use crate::groups::CANNOT_APPLY;
use crate::protocol::{self, DIVERGED};
use crate::relay::Relay;
use crate::role::{Role, Shard, random_id};
use crate::source::Source;
use crate::{Mirror, RETRY_DELAY, Result, lock, unavailable};

const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// An error is reported once it has lasted this long, since elections on either side cause short ones.
const ERROR_PATIENCE: Duration = Duration::from_secs(3);
const ERROR_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Each attempt at a step that is declined writes it to the group's log again.
const DECLINED_DELAY: Duration = Duration::from_secs(5);
/// How long a forced promotion tries to stop the old source first, and how often it tries afterwards.
const FENCE_INTERVAL: Duration = Duration::from_secs(2);
/// How long it tries to read the end of an archive.
const LAST_READ_TIMEOUT: Duration = Duration::from_secs(60);

/// One driver's work on the relay log, for one generation of the role.
pub(crate) struct Session {
    pub(crate) mirror: Arc<Mirror>,
    pub(crate) role: Role,
    pub(crate) relay: Relay,
    /// Held by the task whose turn it is to append.
    pub(crate) appending: tokio::sync::Mutex<()>,
    pub(crate) has_received: Notify,
    pub(crate) wanted_digests: Mutex<BTreeMap<Shard, WantedDigest>>,
    pub(crate) garbage: Mutex<Garbage>,
}

/// The current error of each of a driver's tasks, with its first time.
#[derive(Default)]
pub(crate) struct Errors(Mutex<BTreeMap<&'static str, (Instant, String)>>);

impl Errors {
    /// Returns whether there was no error.
    pub(crate) fn note(&self, task: &'static str, outcome: &Result<()>) -> bool {
        let mut errors = lock(&self.0);
        match outcome {
            Ok(()) => _ = errors.remove(task),
            Err(error) => {
                errors.entry(task).or_insert((Instant::now(), String::new())).1.clone_from(&error.message)
            }
        }
        outcome.is_ok()
    }

    fn lasting(&self) -> Option<String> {
        lock(&self.0)
            .values()
            .find(|(since, _)| since.elapsed() >= ERROR_PATIENCE)
            .map(|(_, error)| error.clone())
    }
}

impl Mirror {
    pub(crate) async fn drive(self: Arc<Self>) {
        let default = self.keyspaces().default_store().clone();
        let leads = || default.leader() == Some(default.id()) && default.waiting().is_none();
        let mut stored = default.mirroring();
        stored.wait_for(Option::is_some).await.ok(); // the sender lives as long as `default`
        loop {
            let (role, is_leader, errors) = (self.role(), leads(), Errors::default());
            if role.follows() || role.phase == Phase::Superseded {
                self.forget_followers();
            }
            let work = async {
                if is_leader {
                    tokio::join!(self.fulfil(&role, &errors), self.report_errors(&role, &errors));
                }
                std::future::pending::<()>().await;
            };
            let leader_changed = async {
                while leads() == is_leader {
                    sleep(LEADER_CHECK_INTERVAL).await;
                }
            };
            let role_changed = async {
                stored
                    .wait_for(|it| it.as_ref().is_some_and(|it| it.role.generation != role.generation))
                    .await
                    .is_ok()
            };
            tokio::select! { () = work => {}, () = leader_changed => {}, _ = role_changed => {} }
        }
    }

    async fn report_errors(&self, role: &Role, errors: &Errors) {
        let mut logged = None::<Instant>;
        loop {
            sleep(RETRY_DELAY).await;
            let error = errors.lasting();
            match &error {
                Some(error) if logged.is_none_or(|at| at.elapsed() >= ERROR_LOG_INTERVAL) => {
                    tracing::warn!(role = %role.phase, "the mirror cannot go on yet: {error}");
                    logged = Some(Instant::now());
                }
                None if logged.take().is_some() => tracing::info!(role = %role.phase, "the mirror goes on"),
                _ => {}
            }
            if let Ok(relay) = self.relay() {
                relay
                    .update_report(|report| (report.generation, report.error) = (role.generation, error))
                    .await
                    .ok(); // or the next time
            }
        }
    }

    async fn fulfil(self: &Arc<Self>, role: &Role, errors: &Errors) {
        while !errors.note("role", &self.attempt(role, errors).await) {
            sleep(RETRY_DELAY).await;
        }
    }

    fn attempt<'a>(self: &'a Arc<Self>, role: &'a Role, errors: &'a Errors) -> BoxFuture<'a, Result<()>> {
        match role.phase {
            Phase::Primary => Box::pin(self.lead(role)),
            Phase::Mirror => Box::pin(self.follow(role, errors)),
            Phase::Switching => Box::pin(self.switch_over(role)),
            Phase::Forcing => Box::pin(self.force(role)),
            Phase::Opening => Box::pin(self.open(role)),
            Phase::Frozen => Box::pin(self.await_outcome(role)),
            Phase::Superseded => Box::pin(async {
                self.step_default(role, Action::Freeze).await?;
                self.step_others(role, |_| Action::Freeze).await
            }),
        }
    }

    pub(crate) async fn session(self: &Arc<Self>, role: &Role) -> Result<Session> {
        let relay = self.relay()?;
        relay.begin(role.relay, |_| {}).await?;
        let (appending, has_received, wanted_digests, garbage) = Default::default();
        Ok(Session {
            mirror: self.clone(),
            role: role.clone(),
            relay,
            appending,
            has_received,
            wanted_digests,
            garbage,
        })
    }

    /// Every group takes the step, even one that is not frozen, so that a freeze which is still on its way comes too late.
    async fn lead(&self, role: &Role) -> Result<()> {
        if role.generation <= 1 {
            return Ok(());
        }
        let others = self.step_others(role, |_| Action::Thaw).await;
        self.step_default(role, Action::Thaw).await?;
        // An operator who deletes the relay log knows that the old source is gone.
        if role.forced_at_ms.is_some() && !role.is_peer_fenced && self.can_fence(role) {
            if let Err(error) = self.fence(role).await {
                sleep(FENCE_INTERVAL / 2).await;
                return Err(error);
            }
            self.set_role(Role { is_peer_fenced: true, ..role.clone() }).await?;
        }
        others
    }

    pub(crate) fn can_fence(&self, role: &Role) -> bool {
        role.has_live_peer()
            && self.catalog().is_ok_and(|catalog| catalog.keyspace(keyspaces::RELAY).is_some())
    }

    /// Tells the old source of its successor. It has stopped writing when this returns, or the cluster there is another one.
    async fn fence(&self, role: &Role) -> Result<()> {
        let peer = self.peer(role).await?;
        let other: Role = peer.call(protocol::SUPERSEDE, &self.handover(role, &peer)).await?;
        match other.succeeds(role.peer_timeline) {
            true => {
                Err(unavailable("the other cluster was promoted too, and both take writes: stop one of them"))
            }
            false => Ok(()),
        }
    }

    async fn follow(self: &Arc<Self>, role: &Role, errors: &Errors) -> Result<()> {
        self.step(
            role,
            &Shard::of_default(),
            StepNumber { generation: role.relay, sequence: 0 },
            Action::Freeze,
        )
        .await?;
        let session = self.session(role).await?;
        let apply = async {
            loop {
                let outcome = session.apply_due(role.delay_ms).await;
                errors.note("apply", &outcome);
                if outcome.is_err_and(|error| error.message.contains(CANNOT_APPLY)) {
                    sleep(DECLINED_DELAY).await;
                }
                timeout(RETRY_DELAY, session.has_received.notified()).await.ok();
            }
        };
        let receive = async {
            let source = loop {
                match self.source(role).await {
                    Ok(source) => break source,
                    Err(error) => errors.note("receive", &Err(error)),
                };
                sleep(FENCE_INTERVAL).await;
            };
            let compare = async {
                if let Source::Live(live) = &source {
                    session.compare_regularly(live).await;
                }
            };
            if !role.is_diverged {
                tokio::join!(
                    self.receive_cuts(&session, &source, errors),
                    session.follow_rings(&source, errors),
                    compare
                );
            }
        };
        // A replica that has failed starts again only once nothing holds it.
        let failed = async {
            while !session.relay.has_failed() {
                sleep(RETRY_DELAY).await;
            }
        };
        errors.note("role", &Ok(()));
        tokio::select! { _ = async { tokio::join!(apply, receive) } => {}, () = failed => {} }
        Err(unavailable("this member's replica of the relay log has failed"))
    }

    async fn receive_cuts(&self, session: &Session, source: &Source, errors: &Errors) {
        loop {
            let (next, outcome) = (Instant::now() + source.cut_period(), session.receive_cut(source).await);
            if let Some(error) = outcome.as_ref().err().filter(|error| error.code == DIVERGED) {
                tracing::error!("the mirror stops following, and keeps its data: {error}");
                self.set_role(Role { is_diverged: true, ..session.role.clone() }).await.ok(); // or after the next attempt
            }
            errors.note("receive", &outcome);
            sleep_until(next).await;
        }
    }

    async fn force(self: &Arc<Self>, role: &Role) -> Result<()> {
        let session = self.session(role).await?;
        if !role.has_live_peer() && role.until_ms.is_none() {
            let read_end = async { session.receive_cut(&self.source(role).await?).await };
            timeout(LAST_READ_TIMEOUT, read_end).await.ok(); // or the archive is lost as well
        }
        let next = match session.seal(role.until_ms.unwrap_or(i64::MAX)).await? {
            Some(cut) => Role { forced_at_ms: Some(cut.source_ms), ..promoted(role) },
            None => Role {
                phase: Phase::Mirror,
                abort_reason: Some("its first copy is not complete".to_owned()),
                ..role.clone()
            },
        };
        self.set_role(next).await.map(drop)
    }

    /// Group 0 comes last: until it is open, no member admits a write to any keyspace.
    async fn open(self: &Arc<Self>, role: &Role) -> Result<()> {
        if role.relay != 0 {
            let session = self.session(role).await?;
            session.seal(i64::MIN).await?;
            if !env::is_planted("promotion-skips-relay-log") {
                session.reach_target(&mut session.progress().await?).await?;
            }
        }
        let bump = role.forced_at_ms.map(|cut_ms| bump(cut_ms, now_ms()));
        let is_peer_fenced = bump.is_some()
            && self.can_fence(role)
            && matches!(timeout(FENCE_INTERVAL, self.fence(role)).await, Ok(Ok(())));
        // The mark tells the services that transactions may have been decided after the cut.
        let open = |shard: &Shard| {
            Action::Open(
                bump,
                Vec::from_iter((shard.keyspace == SYSTEM).then(|| keyspaces::restored_mark().to_bytes())),
            )
        };
        self.step_others(role, open).await?;
        self.step_default(role, Action::Open(bump, Vec::new())).await?;
        self.set_role(Role { phase: Phase::Primary, is_peer_fenced, relay: 0, ..role.clone() })
            .await
            .map(drop)
    }
}

/// The role of a cluster that is about to begin a new timeline.
pub(crate) fn promoted(role: &Role) -> Role {
    let peer_timeline = if role.phase == Phase::Superseded { role.peer_timeline } else { role.timeline };
    Role {
        timeline: random_id(),
        peer_timeline,
        peer: role.peer.clone(),
        relay: role.relay,
        ..role.bare(Phase::Opening)
    }
}

/// No keyspace takes a million writes in a second. The margin covers a wrong clock, and an old source that goes on for a while. The
/// clock in microseconds exceeds what a restore, or the promotion of another mirror, has led to.
fn bump(cut_ms: i64, now_ms: i64) -> Bump {
    const MARGIN: i64 = 1 << 32;
    /// 2026-01-01. Revisions stay exact in JSON for centuries.
    const CLOCK_START_MS: i64 = 1_767_225_600_000;
    if env::is_planted("promotion-without-bump") {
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
