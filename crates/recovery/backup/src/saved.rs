//! Remembers when `althing snapshot save` last stored a complete backup, for `doctor`.
//!
//! The time is in a file of the member that was told, and not in the log: it changes no data, and a restore must not bring it back.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use api_types::backup::status::SAVED_PATH;
use etcd_machine::Need;
use http::Request;
use member::{Context, Setup};
use service_kit::{ApiError, Identity, Route, json};
use serving::health::Report;
use serving::http::Body;
use serving::prometheus::{Collector, Text};
use serving::routes::{Access, Operation, Outcome, handler};
use types::sync::lock;

/// In the data directory. It has the seconds since 1970, in decimal.
const FILE: &str = "backup-saved";

struct LastSaved {
    file: PathBuf,
    unix_seconds: Mutex<Option<u64>>,
}

pub(crate) fn start(context: &Context, setup: &mut Setup) {
    let saved = Arc::new(LastSaved::read(context.config.data_dir.join(FILE)));
    let describe =
        Operation::new("backup", "reportSavedBackup", "Say that a complete backup has just been saved")
            .description("Needs the role althing:backup or root. The doctor then shows its age.")
            .status(200, "Noted.");
    let route = Route::post(SAVED_PATH, Access::LocalUser, Some(describe), handler(&saved, note));
    setup.add(vec![route], saved);
}

async fn note(saved: Arc<LastSaved>, caller: Identity, _: Request<Body>) -> Outcome {
    caller.require(&[Need::BuiltIn(etcd_machine::BACKUP_ROLE)])?;
    let written = serving::spawn_blocking(move || saved.write(timing::unix_now().as_secs())).await;
    written.map_err(ApiError::internal)?.map_err(ApiError::internal)?;
    caller.audit(format_args!("reported a saved backup"));
    Ok(json::ok(&serde_json::json!({})))
}

impl LastSaved {
    /// The member serves without the file. At worst, `doctor` then asks for a backup too early.
    fn read(file: PathBuf) -> LastSaved {
        let text = std::fs::read_to_string(&file);
        let unix_seconds = match text.and_then(|text| text.trim().parse().map_err(io::Error::other)) {
            Ok(seconds) => Some(seconds),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => {
                tracing::warn!(path = %file.display(), "cannot read the time of the last saved backup: {error}");
                None
            }
        };
        LastSaved { file, unix_seconds: Mutex::new(unix_seconds) }
    }

    /// The file is not synced, since a start does without it.
    fn write(&self, unix_seconds: u64) -> io::Result<()> {
        *lock(&self.unix_seconds) = Some(unix_seconds);
        std::fs::write(&self.file, format!("{unix_seconds}\n"))
    }
}

impl Collector for LastSaved {
    fn write_metrics(&self, _: &mut Text) {}

    fn report_health(&self, report: &mut Report) {
        let now = timing::unix_now().as_secs();
        report.backups.saved_age_seconds = lock(&self.unix_seconds).map(|saved| now.saturating_sub(saved));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_outlasts_a_restart_and_a_torn_file_stops_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join(FILE);
        let after_restart = || *lock(&LastSaved::read(file.clone()).unix_seconds);
        assert_eq!(after_restart(), None);

        LastSaved::read(file.clone()).write(1_800_000_000).unwrap();
        assert_eq!(after_restart(), Some(1_800_000_000));

        std::fs::write(&file, "").unwrap();
        assert_eq!(after_restart(), None);
    }
}
