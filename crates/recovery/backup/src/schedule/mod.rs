//! Takes backups at an interval, deletes old ones, and reports their age.
//!
//! The schedule needs no quorum: each member lists the destination in turn, and takes a backup if none is recent or under way. A race
//! costs one backup too many. [`scheduled_backups`] has the decisions.

mod probe;
mod runs;
mod upload;

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant, SystemTime};

use api_types::backup::manifest::Scheduled;
use config::backup::BackupSettings;
use destination::{Destination, Stored};
use keyspaces::fork::{History, HistoryId, Position};
use metrics::Counter;
use node::cluster_time;
use recovery_core::scheduled_backups::{
    self, ATTEMPTS_PER_INTERVAL, Attempts, Contents, Due, Finished, Listed, Members, Review,
};
use replica_reader::Cluster;
use serving::health::{Condition, Report};
use serving::prometheus::{Collector, Text};
use sim_hooks::planted;
use types::{Now, Time, WallTime};

use crate::backups::Backups;
pub(crate) use runs::Run;
use types::sync::lock;
use types::with_sources;
use upload::BackupError;

/// Between two listings by one member, at most.
const LISTING_PERIOD_MAX: Duration = Duration::from_secs(60);
/// The same after a backup that failed or is partial, so that a complete one soon follows the end of the trouble.
const RETRY_PERIOD_MAX: Duration = Duration::from_secs(10);
/// The newest backup is too old after two intervals, and never sooner than this.
const AGE_MAX_MIN: Duration = Duration::from_secs(60);
/// A new cluster raises its version within this time, and only then can the archive take the place of the schedule.
const VERSION_DELAY: Duration = Duration::from_secs(10);
/// How often a member looks for a fork, and how far apart the members take their turns after one.
const FORK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Schedule {
    cluster: Arc<Cluster>,
    backups: Arc<Backups>,
    run: Arc<Run>,
    destination: Destination,
    settings: BackupSettings,
    started: Instant,
    failures: Counter,
    state: Mutex<State>,
}

#[derive(Clone)]
struct State {
    /// Of the last listing.
    review: Review,
    reviewed: Instant,
    /// Whether this member's last attempt failed, and no member has succeeded since.
    has_failed: bool,
    /// The expired backups that this member could not delete in its last turn.
    undeleted: usize,
}

/// What the task keeps from one turn to the next.
struct Progress {
    policy: scheduled_backups::Schedule,
    /// The last listing, whose manifests need not be read again.
    stored: Vec<Stored>,
    members: Members,
    attempts: Attempts,
    /// The last history for which this member has taken a turn early.
    history: HistoryId,
}

pub(crate) fn start(
    backups: Arc<Backups>,
    run: Arc<Run>,
    destination: Destination,
    settings: &BackupSettings,
) -> Arc<Schedule> {
    let cluster = backups.cluster.clone();
    let started = Instant::now();
    let schedule = Arc::new(Schedule {
        destination,
        cluster,
        backups,
        run,
        settings: settings.clone(),
        started,
        failures: Counter::default(),
        state: Mutex::new(State {
            review: Review::default(),
            reviewed: started,
            has_failed: false,
            undeleted: 0,
        }),
    });
    schedule.cluster.host().spawn(serving::supervise("backup schedule", schedule.clone(), Schedule::run));
    schedule
}

impl Schedule {
    async fn run(self: Arc<Self>) {
        let keyspaces = self.cluster.keyspaces();
        keyspaces.changes().next().await;
        if self.settings.archive.is_some() {
            tokio::time::sleep(VERSION_DELAY).await;
        }
        let mut progress = Progress {
            policy: scheduled_backups::Schedule::new(self.settings.interval, self.settings.keep),
            stored: Vec::new(),
            members: Members::default(),
            attempts: Attempts::new(self.settings.interval),
            history: HistoryId::default(),
        };
        loop {
            if let Ok(history) =
                tokio::time::timeout(self.until_own_turn(), self.next_history(progress.history)).await
            {
                progress.history = history;
                progress.attempts.reset();
                tokio::time::sleep(FORK_CHECK_INTERVAL * self.rank() as u32).await;
            }
            if !keyspaces.is_restoring()
                && !self.is_superseded()
                && let Err(error) = self.take_turn(&mut progress).await
            {
                tracing::error!("a scheduled backup has failed: {}", with_sources(&error));
                self.failures.add(1);
                self.state().has_failed = true;
            }
        }
    }

    /// Returns once the cluster has left the history `known`, and is no longer being restored.
    async fn next_history(&self, known: HistoryId) -> HistoryId {
        let keyspaces = self.cluster.keyspaces();
        loop {
            tokio::time::sleep(FORK_CHECK_INTERVAL).await;
            let has_started = || keyspaces.groups().iter().all(|group| group.node.waiting().is_none());
            // The next turn reports an error.
            if let Ok(History { id, .. }) = keyspaces.history()
                && id != known
                && !keyspaces.is_restoring()
                && has_started()
            {
                return id;
            }
        }
    }

    /// Whether the continuous archive does the work. A mirror writes none.
    fn is_superseded(&self) -> bool {
        self.settings.archive.is_some() && self.cluster.can_cut() && !self.cluster.keyspaces().is_read_only()
    }

    async fn take_turn(&self, progress: &mut Progress) -> Result<(), BackupError> {
        let mut review = self.review(progress).await?;
        let mut outcome = Ok(());
        if review.due != Some(Due::Scheduled) {
            self.state().has_failed = review.is_degraded;
        }
        match &review.due {
            Some(due) if self.may_attempt(progress, due).await => {
                outcome = self.take_backup(progress, due).await;
                if !matches!(outcome, Ok(()) | Err(BackupError::Partial { .. })) {
                    progress.attempts.record_failure(self.now(), due);
                    return outcome;
                }
                progress.attempts.record_stored(self.now());
                review = self.review(progress).await?;
            }
            Some(_) => {}
            // Whoever is writing may fail as this member did, so only a finished backup ends the back-off.
            None if review.is_degraded || progress.members.is_writing => {}
            None => progress.attempts.reset(),
        }
        self.delete(&review.expired).await;
        outcome
    }

    async fn may_attempt(&self, progress: &Progress, due: &Due) -> bool {
        if !progress.attempts.allows(self.now(), due) {
            return false;
        }
        let Due::Retry { partial } = due else { return true };
        planted!(PartialBackupIsNotRetried => return false);
        let stored = progress.stored.iter().find(|stored| stored.name == *partial);
        let Some(manifest) = stored.and_then(|stored| stored.manifest.as_ref()) else { return false };
        let gap = probe::first_gap(&self.backups, manifest).await;
        if let Some(gap) = &gap {
            tracing::debug!(gap, "a backup would still be partial");
        }
        // The probe takes a while, and another member may have had its turn meanwhile.
        gap.is_none() && !self.run.members(&self.cluster).await.is_writing
    }

    /// A backup that is locked does not keep the others, and is no failure of the new one.
    async fn delete(&self, expired: &[String]) {
        let mut failures = Vec::new();
        for name in expired {
            failures.extend(self.destination.delete(name).await.err());
        }
        if let Some(first) = failures.first() {
            tracing::error!(
                count = failures.len(),
                "cannot delete old scheduled backups: {}",
                with_sources(first)
            );
        }
        self.state().undeleted = failures.len();
    }

    async fn take_backup(&self, progress: &Progress, due: &Due) -> Result<(), BackupError> {
        let _writing = self.run.begin_writing();
        let begun = Instant::now();
        let name = destination::new_name(SystemTime::UNIX_EPOCH + cluster_time::since_epoch());
        let term_ms = u64::try_from(progress.policy.term().as_millis()).unwrap_or(u64::MAX);
        let scheduled = Scheduled { runs: progress.members.runs.clone(), term_ms };
        let uploaded = upload::upload(&self.backups, &self.destination, &name, scheduled, due).await;
        if uploaded.is_err() {
            self.destination.delete(&name).await.ok(); // or later, as abandoned
        }
        let gaps = uploaded?;
        if !gaps.is_empty() {
            return Err(BackupError::Partial { name, gaps });
        }
        tracing::info!(backup = self.destination.location_of(&name), took = ?begun.elapsed(), "took a backup");
        self.state().has_failed = false;
        Ok(())
    }

    /// The members are asked first: a backup that is no longer being written is then finished in the listing.
    async fn review(&self, progress: &mut Progress) -> Result<Review, BackupError> {
        let history = self.cluster.keyspaces().history()?;
        progress.members = Members { history: history.id.0, ..self.run.members(&self.cluster).await };
        planted!(NoBackupAfterFork => progress.members.history = 0);
        progress.stored = self.destination.list(&progress.stored).await?;
        let listing: Vec<_> = progress.stored.iter().map(|stored| listed(stored, &history)).collect();
        let now = Now { mono: self.now(), wall: cluster_time::now() };
        let review = progress.policy.review(now, &progress.members, &listing);
        let mut state = self.state();
        state.review = review.clone();
        state.reviewed = Instant::now();
        Ok(review)
    }

    /// The members' turns are spread evenly over each period of the wall clock.
    fn until_own_turn(&self) -> Duration {
        let period_max = if self.state().has_failed { RETRY_PERIOD_MAX } else { LISTING_PERIOD_MAX };
        let period = (self.settings.interval / ATTEMPTS_PER_INTERVAL).min(period_max).as_secs_f64();
        let turn = self.rank() as f64 / self.cluster.host().members().len().max(1) as f64;
        Duration::from_secs_f64(period - (timing::unix_now().as_secs_f64() + turn * period) % period)
    }

    fn now(&self) -> Time {
        Time(0) + self.started.elapsed()
    }

    fn rank(&self) -> usize {
        self.cluster.host().members().iter().filter(|member| member.id < self.cluster.me()).count()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

impl Collector for Schedule {
    fn write_metrics(&self, text: &mut Text) {
        if self.is_superseded() {
            return;
        }
        let newest = self.state().review.newest.map_or(0.0, |newest| newest.begun.0 as f64 / 1000.0);
        text.gauge(
            "althing_backup_newest_timestamp_seconds",
            "When the newest complete backup was begun; 0 if there is none.",
            newest,
        );
        text.counter(
            "althing_backup_failures_total",
            "Scheduled backups that failed or were partial.",
            self.failures.get(),
        );
    }

    /// Any user can read a condition, so the errors of the destination stay in the log.
    fn report_health(&self, report: &mut Report) {
        if self.is_superseded() {
            return;
        }
        let State { review, reviewed, has_failed, undeleted } = self.state().clone();
        let advice =
            "look for \"scheduled backup\" in the member's log, and check --backup-to and --allow-outbound";
        let age_seconds = review.newest.map(|newest| (newest.age + reviewed.elapsed()).as_secs());
        report.backups.scheduled_age_seconds = age_seconds;
        let age = Duration::from_secs(age_seconds.unwrap_or(self.started.elapsed().as_secs()));
        if age > (2 * self.settings.interval).max(AGE_MAX_MIN) {
            let cause = format!("there has been no complete backup for {}", humantime::format_duration(age));
            report.add(Condition::critical("backup_too_old", cause, advice));
        } else if has_failed {
            report.add(Condition::warning(
                "backup_failed",
                "the last scheduled backup failed, or is partial",
                advice,
            ));
        }
        if undeleted > 0 {
            report.add(Condition::warning("backup_deletions_fail",
format!("{undeleted} old backups cannot be deleted, so the destination keeps growing"),
"allow the members to delete there, and check the bucket's locks; the member's log has the error"));
        }
        if review.has_live_rival {
            report.add(Condition::warning(
                "backup_shared",
                "another cluster with a copy of this one's disks writes its backups to the same destination",
                "stop the copy, or give it a --backup-to of its own; until then, restore only a backup that you name",
            ));
        }
    }
}

fn listed(stored: &Stored, current: &History) -> Listed {
    let history = stored.manifest.as_ref().and_then(|it| Some(it.history.as_ref()?.id)).unwrap_or_default();
    let contents = match &stored.manifest {
        Some(manifest) => Contents::Finished(Finished {
            is_complete: stored.is_complete(),
            disks: manifest.disks.clone(),
            runs: manifest.schedule.iter().flat_map(|it| it.runs.clone()).collect(),
            term: manifest.schedule.as_ref().map(|it| Duration::from_millis(it.term_ms)),
            history: history.0,
            has_lost_writes: !current
                .relation_of(Position::Moment(history, manifest.moment_ms))
                .is_contained(),
        }),
        None if stored.is_unfinished => Contents::Unfinished,
        None => Contents::Damaged,
    };
    let wall = |time| WallTime((timing::unix_time(time).as_secs_f64() * 1000.0) as i64);
    Listed { name: stored.name.clone(), begun: wall(stored.begun), modified: wall(stored.modified), contents }
}
