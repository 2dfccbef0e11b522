//! `--backup-to`, and the flags that go with it.

use std::time::Duration;

use report::failure::Failure;

use super::settings::Settings;

const INTERVAL_MIN: Duration = Duration::from_secs(1);

/// The schedule of backups.
#[derive(Clone, Debug)]
pub struct BackupSettings {
    /// A directory, or `s3://BUCKET/PREFIX`.
    pub destination: String,
    /// From the start of one backup to that of the next.
    pub interval: Duration,
    /// How many complete backups are kept.
    pub keep: usize,
    /// With `--backup-continuous`.
    pub archive: Option<ArchiveSettings>,
}

/// The continuous archive.
#[derive(Clone, Copy, Debug)]
pub struct ArchiveSettings {
    /// How far it may be behind the cluster.
    pub interval: Duration,
    /// The least time between two bases of a shard.
    pub base_interval: Duration,
    /// How far back it reaches.
    pub retention: Duration,
    /// Between two verifications.
    pub verify_interval: Duration,
    /// How much of each log is kept for it past a compaction.
    pub backlog_bytes: u64,
    /// Whether a timeline that is missing is begun anew, even where the destination may only be unmounted.
    pub recreates: bool,
}

impl ArchiveSettings {
    fn from_settings(
        settings: &Settings,
        base_interval: Duration,
    ) -> Result<Option<ArchiveSettings>, Failure> {
        if !settings.is_on("backup-continuous")? {
            let flags = [
                "archive-interval",
                "archive-retention",
                "archive-verify-interval",
                "archive-backlog",
                "archive-recreate",
            ];
            return match flags.into_iter().find(|flag| settings.value(flag).is_some()) {
                Some(flag) => {
                    Err(Failure::new(format_args!("{} needs the continuous archive", settings.cite(flag)))
                        .next("--backup-continuous"))
                }
                None => Ok(None),
            };
        }
        let duration = |flag, example| match settings.duration(flag)? {
            short if short < INTERVAL_MIN => Err(settings.invalid(flag, "less than a second", example)),
            duration => Ok(duration),
        };
        Ok(Some(ArchiveSettings {
            interval: duration("archive-interval", "10s")?,
            base_interval,
            retention: duration("archive-retention", "168h")?,
            verify_interval: duration("archive-verify-interval", "6h")?,
            backlog_bytes: settings.size("archive-backlog", 1 << 10, 1 << 40)?,
            recreates: settings.is_on("archive-recreate")?,
        }))
    }
}

impl BackupSettings {
    /// `None` without `--backup-to`.
    ///
    /// # Errors
    /// A value cannot be read, or there is a schedule and no destination.
    pub fn from_settings(settings: &Settings) -> Result<Option<BackupSettings>, Failure> {
        let (interval, keep) =
            (settings.duration("backup-interval")?, settings.number("backup-keep", 1, 100_000)?);
        if interval < INTERVAL_MIN {
            return Err(settings.invalid("backup-interval", "less than a second", "1h"));
        }
        let destination = settings.text("backup-to").trim().to_owned();
        let archive = ArchiveSettings::from_settings(settings, interval)?;
        if !destination.is_empty() {
            return Ok(Some(BackupSettings { destination, interval, keep, archive }));
        }
        let given =
            ["backup-interval", "backup-keep"].into_iter().find(|flag| settings.value(flag).is_some());
        match given.or(archive.map(|_| "backup-continuous")) {
            Some(flag) => Err(Failure::new(format_args!("{} needs a destination", settings.cite(flag)))
                .next("--backup-to=DIR")),
            None => Ok(None),
        }
    }
}
