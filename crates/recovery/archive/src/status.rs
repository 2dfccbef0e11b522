//! What operators see of the archive: its window, metrics, and health conditions.

use std::sync::Arc;
use std::time::Duration;

use api_types::backup::archive::{ArchiveStatus, PATH};
use api_types::backup::status::ArchiveWindow;
use etcd_machine::Need;
use http::Request;
use recovery_core::archive::writer::Lag;
use rpc::{Codec, Declined, Method};
use service_kit::{ApiError, Identity, Route, json};
use serving::health::{Condition, Report};
use serving::http::Body;
use serving::prometheus::{Collector, Text};
use serving::routes::{Access, Operation, Outcome, Schema, handler};
use timeline::time;
use types::sync::lock;

use crate::Archive;

/// The answer is an [`ArchiveStatus`] in JSON.
const STATUS: Method<bool, String> = Method::new("archive.status", Codec::WIRE, Codec::WIRE);
const TIMEOUT: Duration = Duration::from_secs(5);

/// The proved moment is too old after this many verifications' intervals, and never sooner than the minimum.
const INTERVALS_UNPROVED: u32 = 3;
const UNPROVED_MIN: Duration = Duration::from_secs(600);

const READ_THE_LOG: &str =
    "look for \"continuous archive\" in the log of the leader, and check --backup-to and --allow-outbound";

pub(crate) fn route(archive: Option<Arc<Archive>>) -> Route {
    let describe =
        Operation::new("backup", "getArchive", "Show the window, gaps and events of the continuous archive")
            .description("Needs the role althing:backup or root.")
            .response(
                200,
                "What can be restored. Without --backup-continuous the location is empty.",
                Schema::of::<ArchiveStatus>(),
            );
    Route::get(PATH, Access::LocalUser, Some(describe), handler(&archive, show))
}

async fn show(archive: Option<Arc<Archive>>, caller: Identity, _: Request<Body>) -> Outcome {
    caller.require(&[Need::BuiltIn(etcd_machine::BACKUP_ROLE)])?;
    let Some(archive) = archive else { return Ok(json::ok(&ArchiveStatus::default())) };
    let unavailable = |why: &dyn std::fmt::Display| {
        ApiError::unavailable(format_args!("the leader has not written to the archive yet: {why}"))
    };
    let leader =
        archive.cluster.keyspaces().default_store().leader().ok_or_else(|| unavailable(&"there is none"))?;
    let status =
        archive.cluster.call(leader, &STATUS, &true, TIMEOUT).await.map_err(|error| unavailable(&error))?;
    Ok(json::ok(&serde_json::from_str::<ArchiveStatus>(&status).map_err(|error| unavailable(&error))?))
}

impl Archive {
    pub(crate) fn serve_status(self: &Arc<Self>) {
        let archive = self.clone();
        self.cluster.serve(&STATUS, move |_, _| {
            let status = lock(&archive.findings).status();
            let status = status.ok_or(Declined::new("it has stored no index since it was elected"));
            std::future::ready(status.and_then(|status| Ok(serde_json::to_string(&status)?)))
        });
    }

    /// A member that has just started has heard nothing yet, so it counts from its start.
    fn report_lag(&self, report: &mut Report) {
        let lag = self.board.stored_at().unwrap_or(self.started).elapsed();
        let cause = match self.board.stored_at() {
            Some(_) => format!("the archive lacks the last {}", in_seconds(lag)),
            None => format!("the archive lacks at least the {} since this member started", in_seconds(lag)),
        };
        let mut condition = match self.settings().judge(lag) {
            Lag::Kept => return,
            Lag::Late => Condition::warning("archive_behind", cause, READ_THE_LOG),
            Lag::FarBehind => Condition::critical("archive_behind", cause, READ_THE_LOG),
        };
        // Only the leader writes, so only it knows why.
        if self.leads() {
            let last_failure = lock(&self.findings).last_failure.clone();
            match last_failure {
                Some(error) => {
                    condition.cause += ", and an attempt has failed";
                    condition = condition.naming(error);
                }
                None => {
                    condition.cause +=
                        ", and no attempt has failed: the destination or a shard is slow, or hangs"
                }
            }
        }
        report.add(condition);
    }
}

fn in_seconds(duration: Duration) -> impl std::fmt::Display {
    humantime::format_duration(Duration::from_secs(duration.as_secs()))
}

impl Collector for Archive {
    fn write_metrics(&self, text: &mut Text) {
        if !self.cluster.can_cut() || self.cluster.keyspaces().is_read_only() {
            return;
        }
        let progress = self.board.progress().unwrap_or_default();
        let seconds = |time_ms: Option<i64>| time_ms.unwrap_or(0) as f64 / 1000.0;
        let newest = progress.start_ms.map(|_| progress.end_ms);
        text.gauge(
            "althing_archive_newest_timestamp_seconds",
            "The latest moment that can be restored; 0 if there is none.",
            seconds(newest),
        );
        text.gauge(
            "althing_archive_oldest_timestamp_seconds",
            "The earliest moment that can be restored.",
            seconds(progress.start_ms),
        );
        text.gauge(
            "althing_archive_proved_timestamp_seconds",
            "The latest moment that a replay has proved.",
            seconds(progress.proved_ms),
        );
        let gap_ms = if progress.lacking.is_empty() { progress.gap_ms } else { newest };
        text.gauge(
            "althing_archive_gap_timestamp_seconds",
            "The latest time at which the archive had a gap.",
            seconds(gap_ms),
        );
        text.counter(
            "althing_archive_failures_total",
            "Failed writes and verifications of the archive.",
            self.failures.get(),
        );
    }

    /// Any user can read a condition, so only `root` is shown the errors of the destination.
    fn report_health(&self, report: &mut Report) {
        if self.cluster.keyspaces().is_read_only() {
            return; // a mirror archives nothing
        }
        if !self.cluster.can_cut() {
            let cause = "--backup-continuous has no effect under PBFT, so only scheduled backups are taken";
            report.add(Condition::warning("archive_unavailable", cause, "leave out --backup-continuous"));
            return;
        }
        let progress = self.board.progress().unwrap_or_default();
        if let (Some(start_ms), Some(stored_at)) = (progress.start_ms, self.board.stored_at()) {
            report.backups.archive = Some(ArchiveWindow {
                window_seconds: (progress.end_ms - start_ms).max(0).cast_unsigned() / 1000,
                age_seconds: stored_at.elapsed().as_secs(),
            });
        }
        self.report_lag(report);
        if self.leads() {
            lock(&self.findings).report(report, self.configured.retention);
        }
        if !progress.lacking.is_empty() {
            let cause = format!("the archive has a gap in {}", progress.lacking.join(", "));
            report.add(Condition::warning(
                "archive_gap",
                cause,
                "it ends once each shard has a leader and a new base is stored",
            ));
        }
        let unproved_ms =
            progress.proved_ms.or(progress.start_ms).map_or(0, |since_ms| time::now_ms() - since_ms);
        let unproved = Duration::from_millis(unproved_ms.max(0).cast_unsigned());
        if progress.is_disproved {
            report.add(Condition::critical(
                "archive_unverified",
                "the last verification of the archive has failed",
                READ_THE_LOG,
            ));
        } else if unproved > UNPROVED_MIN.max(INTERVALS_UNPROVED * self.configured.verify_interval) {
            let cause = format!("no moment of the last {} is proved to be restorable", in_seconds(unproved));
            report.add(Condition::warning("archive_unproved", cause, READ_THE_LOG));
        }
    }
}
