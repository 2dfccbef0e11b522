//! Does what the cluster's role asks for. It runs on the leader of group 0, and begins anew whenever the role or the leader changes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use recovery_core::mirror::{Phase, Role, Shard};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use types::sync::lock;

use crate::apply::Garbage;
use crate::compare::WantedDigest;
use crate::error::{Error, RelayError};
use crate::relay::{Relay, Report};
use crate::source::Source;
use crate::{Mirror, RETRY_DELAY, Result};

const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// An error is reported once it has lasted this long, since elections on either side cause short ones.
const ERROR_REPORTED_AFTER: Duration = Duration::from_secs(3);
const ERROR_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Each attempt at a step that is declined writes it to the group's log again.
const DECLINED_DELAY: Duration = Duration::from_secs(5);
/// Between two attempts to open the source.
const REOPEN_DELAY: Duration = Duration::from_secs(2);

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

/// The tasks of a driver. If several fail, the status shows the error of the first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Task {
    Apply,
    Receive,
    Pages,
    Role,
    Compare,
}

/// The tasks whose last attempt has failed.
#[derive(Default)]
pub(crate) struct Failures(Mutex<BTreeMap<Task, Failing>>);

struct Failing {
    /// The first of the failures in a row.
    since: Instant,
    last: Arc<Error>,
}

impl Failures {
    /// Records the outcome of an attempt, and returns whether it has succeeded.
    pub(crate) fn record(&self, task: Task, outcome: Result<()>) -> bool {
        let mut failures = lock(&self.0);
        let earlier = failures.remove(&task);
        let Err(error) = outcome else { return true };
        let since = earlier.map_or_else(Instant::now, |earlier| earlier.since);
        failures.insert(task, Failing { since, last: Arc::new(error) });
        false
    }

    fn lasting(&self) -> Option<Arc<Error>> {
        lock(&self.0).values().find(|it| it.since.elapsed() >= ERROR_REPORTED_AFTER).map(|it| it.last.clone())
    }
}

impl Mirror {
    pub(crate) async fn drive(self: Arc<Self>) {
        let default = self.keyspaces().default_store().clone();
        let leads = || default.leader() == Some(default.id()) && default.waiting().is_none();
        let mut stored = default.mirroring();
        stored.wait_for(Option::is_some).await.ok(); // the sender lives as long as `default`
        loop {
            let role = self.role();
            let is_leader = leads();
            if role.follows() || role.phase == Phase::Superseded {
                self.contacts.clear();
            }
            let work = async {
                if is_leader {
                    let failures = Failures::default();
                    tokio::join!(
                        self.fulfil(&role, &failures),
                        self.report_failures(&role, &failures),
                        self.track_followers(&role)
                    );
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

    /// Logs a lasting error, and stores it for the status on every member. Never returns.
    async fn report_failures(&self, role: &Role, failures: &Failures) {
        let mut logged_at = None::<Instant>;
        loop {
            sleep(RETRY_DELAY).await;
            let error = failures.lasting();
            match &error {
                Some(error) if logged_at.is_none_or(|at| at.elapsed() >= ERROR_LOG_INTERVAL) => {
                    tracing::warn!(role = %role.phase, "the mirror cannot go on yet: {}", error.describe());
                    logged_at = Some(Instant::now());
                }
                None if logged_at.take().is_some() => {
                    tracing::info!(role = %role.phase, "the mirror goes on")
                }
                _ => {}
            }
            let update = |report: &mut Report| {
                report.generation = role.generation;
                report.error = error.as_ref().map(|error| error.describe());
                report.is_declined = error.is_some_and(|error| error.is_declined_step());
            };
            if let Ok(relay) = self.relay() {
                relay.update_report(update).await.ok(); // or the next time
            }
        }
    }

    async fn fulfil(self: &Arc<Self>, role: &Role, failures: &Failures) {
        while !failures.record(Task::Role, self.attempt(role, failures).await) {
            sleep(RETRY_DELAY).await;
        }
    }

    fn attempt<'a>(self: &'a Arc<Self>, role: &'a Role, failures: &'a Failures) -> BoxFuture<'a, Result<()>> {
        match role.phase {
            Phase::Primary => Box::pin(self.lead(role)),
            Phase::Mirror => Box::pin(self.follow(role, failures)),
            Phase::Switching => Box::pin(self.switch_over(role)),
            Phase::Forcing => Box::pin(self.force(role)),
            Phase::Opening => Box::pin(self.open(role)),
            Phase::Frozen => Box::pin(self.await_outcome(role)),
            Phase::Superseded => Box::pin(self.freeze_groups(role)),
        }
    }

    pub(crate) async fn session(self: &Arc<Self>, role: &Role) -> Result<Session> {
        let relay = self.relay()?;
        relay.begin(role.relay, |_| {}).await?;
        Ok(Session {
            mirror: self.clone(),
            role: role.clone(),
            relay,
            appending: tokio::sync::Mutex::default(),
            has_received: Notify::new(),
            wanted_digests: Mutex::default(),
            garbage: Mutex::default(),
        })
    }

    /// Returns only if this member's replica of the relay log fails, since that starts again only once nothing holds it.
    async fn follow(self: &Arc<Self>, role: &Role, failures: &Failures) -> Result<()> {
        self.freeze_for_source(role).await?;
        let session = self.session(role).await?;
        failures.record(Task::Role, Ok(()));
        let work = async { tokio::join!(session.keep_applying(failures), session.keep_receiving(failures)) };
        let failed = async {
            while !session.relay.has_failed() {
                sleep(RETRY_DELAY).await;
            }
        };
        tokio::select! { _ = work => {}, () = failed => {} }
        Err(RelayError::Failed.into())
    }
}

impl Session {
    async fn keep_applying(&self, failures: &Failures) {
        loop {
            let outcome = self.apply_due(self.role.delay_ms).await;
            let is_declined = outcome.as_ref().is_err_and(Error::is_declined_step);
            failures.record(Task::Apply, outcome);
            if is_declined {
                sleep(DECLINED_DELAY).await;
            }
            timeout(RETRY_DELAY, self.has_received.notified()).await.ok(); // or a delayed cut may be due
        }
    }

    async fn keep_receiving(&self, failures: &Failures) {
        if self.role.is_diverged {
            return;
        }
        let source = loop {
            match self.mirror.source(&self.role).await {
                Ok(source) => break source,
                Err(error) => failures.record(Task::Receive, Err(error)),
            };
            sleep(REOPEN_DELAY).await;
        };
        let compare = async {
            if let Source::Live(live) = &source {
                self.compare_regularly(live, failures).await;
            }
        };
        tokio::join!(
            self.receive_cuts(&source, failures),
            self.follow_rings(&source, failures),
            self.discover_regularly(&source),
            compare
        );
    }

    async fn receive_cuts(&self, source: &Source, failures: &Failures) {
        // The first cut after an outage can take minutes, and the outage's error must not be reported for that long.
        let clear_failure = || _ = failures.record(Task::Receive, Ok(()));
        loop {
            let next_cut = Instant::now() + source.cut_period();
            let outcome = match (self.receive_cut(source, &clear_failure).await, source) {
                (Ok(()), Source::Archived(archived)) => archived.check_goes_on().await,
                (outcome, _) => outcome,
            };
            if let Some(error) = outcome.as_ref().err().filter(|error| error.is_divergence()) {
                sim_hooks::reached!("a mirror stops at a fork of its source");
                tracing::error!("the mirror stops following, and keeps its data: {}", error.describe());
                self.mirror.store(self.role.diverge()).await.ok(); // or after the next attempt
            }
            failures.record(Task::Receive, outcome);
            sleep_until(next_cut).await;
        }
    }
}
