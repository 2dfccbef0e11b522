//! What the leader has found out about its timeline and its destination, and the health conditions that follow from it.
//!
//! Any user can read a condition, so only `root` is shown locations and the errors of the destination.

use std::sync::Arc;
use std::time::Duration;

use api_types::backup::archive::ArchiveStatus;
use recovery_core::archive::{Cause, Home, Index, millis};
use serving::health::{Condition, Report};
use timeline::{marker, time};
use tokio::time::Instant;
use types::sync::lock;
use types::with_sources;

use crate::opening::reason;
use crate::{Archive, Error};

/// An unplanned fork is reported for the retention, and no longer than this.
const FORK_NOTICE_MAX: Duration = Duration::from_secs(24 * 3600);
/// The destination is surveyed after so many intervals, or after so many times as long as the last survey took.
const SURVEY_INTERVALS: u32 = 3;
const SURVEY_REST_FACTOR: u32 = 100;
const SURVEY_REST_MAX: Duration = Duration::from_secs(3600);

#[derive(Default)]
pub(crate) struct Findings {
    /// The files that the index names and the destination lacks.
    pub(crate) missing_files: usize,
    /// The files that are no longer needed, and that could not be deleted.
    pub(crate) undeleted_files: usize,
    /// The last error since an index was stored.
    pub(crate) last_failure: Option<String>,
    obstacle: Option<Obstacle>,
    home: Option<Home>,
    stored: Option<Stored>,
    /// The names of the other clusters' histories that compete with this one's.
    rivals: Vec<String>,
}

/// What keeps the timeline from being opened, until an operator acts.
enum Obstacle {
    /// With the id that its marker should hold.
    WrongDestination(String),
    Key,
}

struct Stored {
    location: String,
    home: Home,
    index: Arc<Index>,
}

impl Findings {
    pub(crate) fn note_obstacle(&mut self, error: &Error) {
        self.obstacle = match error {
            Error::WrongDestination { id, .. } => Some(Obstacle::WrongDestination(id.clone())),
            Error::Timeline(timeline::Error::Key(_)) => Some(Obstacle::Key),
            _ => None,
        };
    }

    pub(crate) fn note_opened(&mut self, home: &Home) {
        let (stored, last_failure) = (self.stored.take(), self.last_failure.take());
        *self = Findings { home: Some(home.clone()), stored, last_failure, ..Findings::default() };
    }

    pub(crate) fn note_stored(&mut self, location: String, home: &Home, index: Arc<Index>) {
        self.stored = Some(Stored { location, home: home.clone(), index });
        self.last_failure = None;
    }

    /// `None` until this leader has stored an index.
    pub(crate) fn status(&self) -> Option<ArchiveStatus> {
        let Stored { location, home, index } = self.stored.as_ref()?;
        let writers = home.writers.iter().map(ToString::to_string).collect();
        Some(ArchiveStatus {
            writers,
            destination: home.destination.clone(),
            ..timeline::status_of(index, location.clone())
        })
    }

    pub(crate) fn report(&self, report: &mut Report, retention: Duration) {
        match &self.obstacle {
            Some(Obstacle::WrongDestination(id)) => report.add(Condition::critical(
                "archive_missing",
                "the leader's --backup-to is not the destination that holds this cluster's archive, so nothing is archived",
                format!("mount its file system, or check the expiry rules of its bucket; if the archive is lost for good, write {id} into the file {} there", marker::FILE),
            )),
            Some(Obstacle::Key) => report.add(Condition::critical(
                "archive_key_missing",
                "the leader lacks the key that the archive is encrypted with, so nothing is archived",
                "give every member's --encryption-key-file all keys that any member uses",
            )),
            None => {}
        }
        if self.missing_files > 0 {
            report.add(Condition::warning(
                "archive_damaged",
                format!(
                    "{} files of the archive are missing, so some of its moments cannot be restored",
                    self.missing_files
                ),
                "later moments get new bases; find out what deletes files in the destination, such as a rule that expires them before twice the retention",
            ));
        }
        if self.undeleted_files > 0 {
            report.add(Condition::warning(
                "archive_deletions_fail",
                format!("{} old files of the archive cannot be deleted, so the destination keeps growing", self.undeleted_files),
                "allow the members to delete there, and check the bucket's locks; the leader's log has the error",
            ));
        }
        let origin = self.home.as_ref().and_then(|home| home.origin.as_ref());
        if let Some(origin) =
            origin.filter(|it| matches!(it.cause, Cause::Foreign | Cause::Diverged | Cause::Lost))
            && (time::now_ms() - origin.wall_ms).abs() < millis(retention.min(FORK_NOTICE_MAX))
        {
            report.add(Condition::warning(
                "archive_forked",
                format!(
                    "the archive began a new timeline at {}: {}",
                    time::format(origin.wall_ms),
                    reason(origin.cause)
                ),
                "`althing snapshot list` shows the timelines, and an earlier one may have the only copy of some writes; this notice ends after a day",
            ));
        }
        if !self.rivals.is_empty() {
            report.add(Condition::warning(
                "archive_shared",
                format!(
                    "another cluster has archived to the same destination ({}), so a lost cluster is restored only if its timeline is named",
                    self.rivals.join(", ")
                ),
                "run `althing fork promote` at a restored cluster that has taken production's place; give a drill or a copy another --backup-to, and move its timeline out of this one",
            ));
        }
    }
}

impl Archive {
    /// Looks for other clusters in the destination, for as long as it is polled.
    pub(crate) async fn watch_for_rivals(&self) {
        let mut rest = self.configured.interval;
        loop {
            tokio::time::sleep(rest).await;
            let (begun, own) =
                (Instant::now(), lock(&self.findings).home.as_ref().map(|home| home.timeline.clone()));
            if let Some(own) = own {
                match self.rivals_of(&own).await {
                    Ok(rivals) => lock(&self.findings).rivals = rivals,
                    Err(error) => tracing::debug!("cannot survey the destination: {}", with_sources(&error)),
                }
            }
            rest = (SURVEY_INTERVALS * self.configured.interval)
                .max(SURVEY_REST_FACTOR * begun.elapsed())
                .min(SURVEY_REST_MAX);
        }
    }

    async fn rivals_of(&self, own: &str) -> Result<Vec<String>, Error> {
        if self.destination.directories().await?.len() < 2 {
            return Ok(Vec::new());
        }
        Ok(self.survey().await?.holdings.rivals_of(own).iter().map(|rival| rival.address()).collect())
    }
}
