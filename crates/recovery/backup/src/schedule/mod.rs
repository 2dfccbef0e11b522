//! Takes backups at an interval, deletes old ones, and reports their age.
//!
//! Members agree through the destination alone, so the schedule needs no quorum: each lists it in turn, and takes a backup if none is
//! recent or under way. A race costs one backup too many.

mod policy;
mod upload;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use config::backup::BackupSettings;
use destination::{Destination, Stored};
use metrics::Counter;
use report::failure::Failure;
use serving::health::{Condition, Report};
use serving::prometheus::{Collector, Text};
use streams::Cluster;

use crate::backups::Backups;
use policy::Holdings;

/// Between two listings by one member, at most.
const LISTING_PERIOD_MAX: Duration = Duration::from_secs(60);
/// How often in an interval a member lists the destination at least, and tries a backup at most.
const ATTEMPTS_PER_INTERVAL: u32 = 4;
/// The newest backup is too old after two intervals, and never sooner than this.
const AGE_MAX_MIN: Duration = Duration::from_secs(60);
/// A new cluster raises its version within this time, and only then can the archive take the place of the schedule.
const VERSION_DELAY: Duration = Duration::from_secs(10);

pub(crate) struct Schedule {
    cluster: Arc<Cluster>,
    backups: Arc<Backups>,
    destination: Destination,
    settings: BackupSettings,
    started: SystemTime,
    failures: Counter,
    state: Mutex<State>,
}

#[derive(Clone, Default)]
struct State {
    /// When the newest complete backup was begun.
    newest: Option<SystemTime>,
    /// Whether this member's last attempt failed, and no member has succeeded since.
    has_failed: bool,
    /// When that attempt ended.
    attempted: Option<Instant>,
}

pub(crate) fn start(backups: Arc<Backups>, settings: &BackupSettings) -> Result<Arc<Schedule>, Failure> {
    let cluster = backups.cluster.clone();
    let host = cluster.host().clone();
    let destination = Destination::open_through(&settings.destination, host.outbound())?;
    let (settings, started) = (settings.clone(), SystemTime::now());
    let schedule = Arc::new(Schedule {
        cluster,
        backups,
        destination,
        settings,
        started,
        failures: Counter::default(),
        state: Mutex::default(),
    });
    host.spawn(serving::supervise("backup schedule", schedule.clone(), Schedule::run));
    Ok(schedule)
}

impl Schedule {
    async fn run(self: Arc<Self>) {
        let (keyspaces, mut stored) = (self.cluster.keyspaces(), Vec::new());
        keyspaces.changes().next().await;
        if self.settings.archive.is_some() {
            tokio::time::sleep(VERSION_DELAY).await;
        }
        loop {
            tokio::time::sleep(self.until_own_turn()).await;
            if !keyspaces.is_restoring()
                && !self.is_superseded()
                && let Err(failure) = self.step(&mut stored).await
            {
                tracing::error!("a scheduled backup has failed: {failure}");
                self.failures.add(1);
                self.state().has_failed = true;
            }
        }
    }

    /// Whether the continuous archive does the work.
    fn is_superseded(&self) -> bool {
        self.settings.archive.is_some() && self.cluster.can_cut()
    }

    async fn step(&self, stored: &mut Vec<Stored>) -> Result<(), Failure> {
        let BackupSettings { interval, keep, .. } = self.settings;
        let holdings = self.look(stored).await?;
        if !holdings.is_due(interval) {
            self.state().has_failed = holdings.is_degraded();
            return Ok(());
        }
        if self
            .state()
            .attempted
            .is_some_and(|attempted| attempted.elapsed() < interval / ATTEMPTS_PER_INTERVAL)
        {
            return Ok(());
        }
        let (name, begun) = (destination::new_name(SystemTime::now()), Instant::now());
        let uploaded = upload::upload(&self.backups, &self.destination, &name).await;
        self.state().attempted = Some(Instant::now());
        if uploaded.is_err() {
            self.destination.delete(&name).await.ok(); // or later, as abandoned
        }
        let gaps = uploaded?;
        for expired in self.look(stored).await?.expired(keep) {
            self.destination.delete(&expired.name).await?;
        }
        if !gaps.is_empty() {
            return Err(Failure::new(format_args!("{name} is partial: {}", gaps.join("; "))));
        }
        tracing::info!(backup = self.destination.location_of(&name), took = ?begun.elapsed(), "took a backup");
        self.state().has_failed = false;
        Ok(())
    }

    async fn look<'a>(&self, stored: &'a mut Vec<Stored>) -> Result<Holdings<'a>, Failure> {
        *stored = self.destination.list(stored).await?;
        let holdings = Holdings::new(stored, self.cluster.disks(), SystemTime::now());
        self.state().newest = holdings.newest();
        Ok(holdings)
    }

    /// The members' turns are spread evenly over each period of the wall clock.
    fn until_own_turn(&self) -> Duration {
        let (members, me) = (self.cluster.host().members(), self.cluster.me());
        let period = (self.settings.interval / ATTEMPTS_PER_INTERVAL).min(LISTING_PERIOD_MAX).as_secs_f64();
        let turn =
            members.iter().filter(|member| member.id < me).count() as f64 / members.len().max(1) as f64;
        Duration::from_secs_f64(period - (unix_seconds(SystemTime::now()) + turn * period) % period)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Collector for Schedule {
    fn write_metrics(&self, text: &mut Text) {
        if self.is_superseded() {
            return;
        }
        let newest = self.state().newest.map_or(0.0, unix_seconds);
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
        let State { newest, has_failed, .. } = self.state().clone();
        let advice =
            "look for \"scheduled backup\" in the member's log, and check --backup-to and --allow-outbound";
        let age = Duration::from_secs(newest.unwrap_or(self.started).elapsed().unwrap_or_default().as_secs());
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
    }
}

fn unix_seconds(time: SystemTime) -> f64 {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}
