//! What operators see of the archive: its window, metrics, and health conditions.

use std::sync::Arc;
use std::time::Duration;

use api_types::backup::archive::{ArchiveStatus, PATH};
use http::Request;
use kv::Need;
use rpc::{Codec, Method};
use service_kit::{ApiError, Identity, Route, json};
use serving::health::{Condition, Report};
use serving::http::Body;
use serving::prometheus::{Collector, Text};
use serving::routes::{Access, Operation, Outcome, Schema, handler};
use timeline::time;

use crate::Archive;

/// The answer is an [`ArchiveStatus`] in JSON.
const STATUS: Method<bool, String> = Method::new("archive.status", Codec::WIRE, Codec::WIRE);
const TIMEOUT: Duration = Duration::from_secs(5);

/// The archive is behind after this many intervals, and never sooner than the minimum.
const INTERVALS_BEHIND: u32 = 6;
const BEHIND_MIN: Duration = Duration::from_secs(60);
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
    caller.require(&[Need::BuiltIn(kv::BACKUP_ROLE)])?;
    let Some(archive) = archive else { return Ok(json::ok(&ArchiveStatus::default())) };
    let status = async {
        let leader = archive.cluster.keyspaces().default_store().leader()?;
        serde_json::from_str::<ArchiveStatus>(
            &archive.cluster.call(leader, &STATUS, &true, TIMEOUT).await.ok()?,
        )
        .ok()
    };
    Ok(json::ok(
        &status
            .await
            .ok_or_else(|| ApiError::unavailable("the leader has not written to the archive yet"))?,
    ))
}

impl Archive {
    pub(crate) fn serve_status(self: &Arc<Self>) {
        let archive = self.clone();
        self.cluster.serve(&STATUS, move |_, _| {
            std::future::ready(archive.board.status().and_then(|it| serde_json::to_string(&it).ok()))
        });
    }

    /// A member that has just started has heard nothing yet, so it counts from its start.
    fn age(&self, time_ms: Option<i64>) -> Duration {
        Duration::from_secs((time::now_ms() - time_ms.unwrap_or(self.started_ms)).max(0) as u64 / 1000)
    }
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

    /// Any user can read a condition, so the errors of the destination stay in the log.
    fn report_health(&self, report: &mut Report) {
        if self.cluster.keyspaces().is_read_only() {
            return; // a mirror archives nothing
        }
        if !self.cluster.can_cut() {
            if self.age(None) > BEHIND_MIN {
                let cause = "--backup-continuous has no effect yet, so only scheduled backups are taken";
                report.add(Condition::warning(
                    "archive_unavailable",
                    cause,
                    "run `althing upgrade finalize`; PBFT has no archive",
                ));
            }
            return;
        }
        let progress = self.board.progress().unwrap_or_default();
        let behind = self.age(progress.start_ms.map(|_| progress.end_ms));
        if behind > BEHIND_MIN.max(INTERVALS_BEHIND * self.settings.interval) {
            let cause = format!("the archive lacks the last {}", humantime::format_duration(behind));
            report.add(Condition::critical("archive_behind", cause, READ_THE_LOG));
        }
        if !progress.lacking.is_empty() {
            let cause = format!("the archive has a gap in {}", progress.lacking.join(", "));
            report.add(Condition::warning(
                "archive_gap",
                cause,
                "it ends once each shard has a leader and a new base is stored",
            ));
        }
        let unproved = self.age(progress.proved_ms.or(progress.start_ms));
        if progress.is_disproved {
            report.add(Condition::critical(
                "archive_unverified",
                "the last verification of the archive has failed",
                READ_THE_LOG,
            ));
        } else if unproved > UNPROVED_MIN.max(INTERVALS_UNPROVED * self.settings.verify_interval) {
            let cause = format!(
                "no moment of the last {} is proved to be restorable",
                humantime::format_duration(unproved)
            );
            report.add(Condition::warning("archive_unproved", cause, READ_THE_LOG));
        }
    }
}
