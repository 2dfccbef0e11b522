//! What operators see of a mirror: its status, metrics, and health conditions. Every member answers from its own replicas.

use std::time::Duration;

use recovery_core::mirror::BEHIND_MS;
use serving::health::{Condition, Report};
use serving::prometheus::{Collector, Text, quoted};
use timeline::time::{self, now_ms};

use crate::Mirror;
use crate::api::{MirrorStatus, Phase};

/// As [`BEHIND_MS`], for a mirror of an archive, which adds its own interval.
const BEHIND_ARCHIVE_MS: u64 = 120_000;
/// A switchover normally freezes the source for about a second.
const FROZEN_MAX_MS: i64 = 10_000;

const SEE_STATUS: &str = "`althing mirror status` at the mirror says why";

impl Mirror {
    pub(crate) fn status(&self) -> MirrorStatus {
        let role = self.role();
        let relay = self.relay().ok();
        let report = relay.as_ref().map(crate::relay::Relay::report).unwrap_or_default();
        let is_forced = role.forced_at_ms.is_some() && role.phase != Phase::Superseded;
        let mut status = MirrorStatus {
            role: role.phase,
            generation: role.generation,
            peer: role.peer.clone(),
            delay_ms: role.delay_ms,
            complete_ms: role.forced_at_ms,
            is_forced,
            is_diverged: role.is_diverged,
            is_predecessor_unfenced: self.must_fence(&role),
            abort_reason: role.abort_reason.clone(),
            error: report.error.filter(|_| report.generation == role.generation),
            mirrors: self.describe_followers(&role),
            ..MirrorStatus::default()
        };
        if role.is_diverged {
            status.error = Some(
                "the source may have lost writes that this mirror has, so it has stopped following"
                    .to_owned(),
            );
        }
        if let Some(relay) = relay.filter(|_| role.follows())
            && let (Ok(progress), Ok(head)) = (relay.progress(), relay.head())
            && head.relay == role.relay
        {
            let moment = progress.value.moment();
            status.complete_ms = moment.map(|it| it.source_ms);
            status.received_ms = head.moment.map(|it| it.source_ms);
            status.lag_ms = moment.map(|it| (now_ms() - it.own_ms).max(0).cast_unsigned());
            status.lag_bytes = head.bytes.saturating_sub(progress.value.bytes());
            status.received_bytes = head.bytes;
            status.digests = report.digests;
        }
        status
    }
}

fn seconds(ms: u64) -> f64 {
    ms as f64 / 1000.0
}

fn rounded(ms: u64) -> humantime::FormattedDuration {
    humantime::format_duration(Duration::from_secs(ms / 1000))
}

impl Collector for Mirror {
    fn write_metrics(&self, text: &mut Text) {
        if self.role().generation == 0 {
            return;
        }
        let status = self.status();
        text.family("althing_mirror_role", "gauge", "1 for the cluster's role towards another cluster.");
        text.sample("althing_mirror_role", &format!("role={}", quoted(&status.role.to_string())), 1);
        if let Some(lag_ms) = status.lag_ms {
            text.gauge(
                "althing_mirror_lag_seconds",
                "The age of the data that this mirror serves, with its delay.",
                seconds(lag_ms),
            );
            text.gauge(
                "althing_mirror_delay_seconds",
                "How far this mirror stays behind on purpose.",
                seconds(status.delay_ms),
            );
        }
        if self.role().follows() {
            text.gauge(
                "althing_mirror_lag_bytes",
                "What this mirror has received and not yet applied.",
                status.lag_bytes,
            );
            text.counter(
                "althing_mirror_received_bytes_total",
                "What this mirror has received.",
                status.received_bytes,
            );
        }
        if let Some(digests) = &status.digests {
            text.gauge(
                "althing_mirror_differing_shards",
                "Shards whose digest differed from the source's.",
                digests.differing.len(),
            );
            text.gauge(
                "althing_mirror_compared_timestamp_seconds",
                "When the digests were last compared.",
                digests.time_ms / 1000,
            );
        }
        if !status.mirrors.is_empty() {
            let label = |id: &str| format!("mirror={}", quoted(id));
            text.family(
                "althing_mirror_follower_lag_seconds",
                "gauge",
                "The age of the last cut that a mirror of this cluster has received.",
            );
            for (id, lag_ms) in status.mirrors.iter().filter_map(|mirror| Some((&mirror.id, mirror.lag_ms?)))
            {
                text.sample("althing_mirror_follower_lag_seconds", &label(id), seconds(lag_ms));
            }
            text.family(
                "althing_mirror_follower_lag_bytes",
                "gauge",
                "What this member has logged since a mirror last called.",
            );
            status.mirrors.iter().for_each(|mirror| {
                text.sample("althing_mirror_follower_lag_bytes", &label(&mirror.id), mirror.lag_bytes)
            });
        }
    }

    /// Any user can read a condition, so the other cluster's addresses and errors stay in the status.
    fn report_health(&self, report: &mut Report) {
        let role = self.role();
        if role.generation == 0 {
            return;
        }
        let status = self.status();
        let behind_ms = if role.has_live_peer() || !role.follows() { BEHIND_MS } else { BEHIND_ARCHIVE_MS };
        match (role.phase, status.lag_ms) {
            _ if role.is_diverged => report.add(Condition::critical(
                "mirror_diverged",
                "the source may have lost writes that this mirror has, so it has stopped following",
                "promote this cluster with --force, or copy again with `althing mirror start --save DIR`",
            )),
            (Phase::Mirror, None) => report.add(Condition::warning("mirror_copying", "the mirror's first copy is not complete", SEE_STATUS)),
            (Phase::Mirror, Some(lag_ms)) if lag_ms > status.delay_ms.saturating_add(behind_ms) => {
                let cause = format!("this mirror is {} behind its source, and has {} bytes to apply", rounded(lag_ms), status.lag_bytes);
                report.add(Condition::critical("mirror_behind", cause, SEE_STATUS));
            }
            (Phase::Frozen, _) if now_ms() - role.frozen_ms > FROZEN_MAX_MS => report.add(Condition::critical(
                "mirror_frozen",
                "this cluster has stopped writing for a switchover, and does not know how that has ended",
                "let it reach its mirror; if that is lost for good, run `althing mirror promote --force` here",
            )),
            (Phase::Superseded, _) => {
                let since = role.forced_at_ms.map(time::format).unwrap_or_default();
                let cause = format!("its mirror was promoted by force, so this cluster takes no writes; only it has those after {since}");
                report.add(Condition::critical("mirror_superseded", cause, "run `althing mirror start --from NEW_PRIMARY --save DIR` here"));
            }
            _ => {}
        }
        if status.is_predecessor_unfenced {
            report.add(Condition::warning(
                "mirror_unfenced",
                "this cluster was promoted by force, and its old source may still take writes",
                "keep that cluster's clients away from it; if it is gone for good, run `althing keyspace delete mirror-relay`",
            ));
        }
        if let Some(digests) = status.digests.filter(|digests| !digests.differing.is_empty()) {
            let cause = format!("the digests of {} differed from the source's", digests.differing.join(", "));
            report.add(Condition::critical(
                "mirror_differs",
                cause,
                "report this, unless the source was started from old disks; `althing mirror start --save DIR` copies again",
            ));
        }
        if let Some((lag_ms, mirror)) = status
            .mirrors
            .iter()
            .filter_map(|it| Some((it.lag_ms?, it)))
            .find(|(lag_ms, _)| *lag_ms > behind_ms)
        {
            let cause =
                format!("a mirror lacks the last {}, about {} bytes", rounded(lag_ms), mirror.lag_bytes);
            let advice = format!("{SEE_STATUS}; if it is gone for good, run `althing mirror forget ID` here");
            report.add(Condition::warning("mirror_behind", cause, advice));
        }
    }
}
