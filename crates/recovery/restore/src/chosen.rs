//! The backup directory that is restored. Nothing is written before all its files are verified.

use std::path::Path;
use std::time::SystemTime;

use api_types::backup::manifest::{Entry, Manifest};
use backup_files::directory::{self, Files};
use backup_files::format::Verified;
use client::Client;
use destination::MANIFEST_BYTES_MAX;
use futures_util::future::LocalBoxFuture;
use recovery_core::restore::{Bump, Bumps};
use report::failure::{Failure, Outcome};
use report::output;
use sim_hooks::planted;

use crate::unfilled::Unfilled;
use crate::{Options, catalog, restore_files};

const PARTIAL: &str = "the backup was restored, but is partial";

/// A backup directory that holds a moment which was chosen from a destination.
pub struct Chosen<'a> {
    /// The directory. For one keyspace it may be that keyspace's file instead.
    pub(crate) directory: &'a Path,
    /// The timeline or backup that it came from.
    pub(crate) origin: &'a str,
    /// The moment, in milliseconds since 1970.
    pub(crate) moment_ms: i64,
    /// The location of the backup before it.
    pub(crate) older: Option<&'a str>,
}

/// A chosen moment whose files are sound.
pub struct Prepared<'a> {
    chosen: &'a Chosen<'a>,
    options: &'a Options,
    manifest: Manifest,
    files: Files,
}

impl Chosen<'_> {
    /// A backup directory or file that was named.
    pub fn named(path: &str) -> Chosen<'_> {
        let directory = Path::new(path);
        Chosen { directory, origin: path, moment_ms: moment_of(directory), older: None }
    }

    /// Verifies all keyspaces, or `only` one.
    pub(crate) fn read(&self, only: Option<&str>, options: &Options) -> Result<(Manifest, Files), Failure> {
        directory::read(options.formats, self.directory, options.keys.as_ref(), only)
            .map_err(|failure| naming_older(failure, self.older))
    }

    pub(crate) fn bumps(&self, options: &Options) -> Bumps {
        match options.bump_revision {
            None | Some(0) => Bumps::ByClock { moment_ms: self.moment_ms, now_ms: millis(SystemTime::now()) },
            Some(given) => Bumps::Given(given),
        }
    }
}

impl<'a> Prepared<'a> {
    /// Verifies all keyspaces of a moment.
    ///
    /// # Errors
    /// A file is missing or damaged, or a key is wrong. No repeat mends that.
    pub fn verify(chosen: &'a Chosen<'a>, options: &'a Options) -> Result<Prepared<'a>, Failure> {
        let (manifest, files) = chosen.read(None, options)?;
        let unless_emptied = |(entry, file): (Entry, Verified)| -> (Entry, Verified) {
            match options.is_first_start && keyspaces::is_memory_only(&entry.options) {
                true => (entry, Box::new(Unfilled { file, origin: chosen.origin.to_owned() })),
                false => (entry, file),
            }
        };
        Ok(Prepared { chosen, options, manifest, files: files.into_iter().map(unless_emptied).collect() })
    }

    /// Restores them into an empty cluster, with revisions above all that clients can have seen.
    ///
    /// # Errors
    /// The cluster is not empty, or it refuses something; or the backup that was restored is partial.
    pub fn restore(self, client: &'a Client) -> LocalBoxFuture<'a, Outcome> {
        let Prepared { chosen, options, manifest, mut files } = self;
        Box::pin(async move {
            for (entry, _) in files.iter_mut().filter(|_| options.is_first_start) {
                if catalog::unmet_placement(client, entry).await?.is_some() {
                    output::warning(format_args!(
                        "keyspace {} cannot be placed as it was, so every member hosts it",
                        entry.name
                    ));
                    (entry.replicas, entry.leader_zone) = (None, None);
                }
            }
            // A second replay gives the same data, but not the same bytes.
            let name = chosen.origin.rsplit('/').next().unwrap_or_default();
            restore_files(
                client,
                (Some(&manifest), &files),
                &format!("{name}@{}", chosen.moment_ms),
                chosen.bumps(options),
                options,
            )
            .await?;
            directory::report(client, &manifest, &files, PARTIAL)
        })
    }
}

/// Restores a backup directory into an empty cluster.
///
/// # Errors
/// As for [`Prepared::verify`] and [`Prepared::restore`].
pub fn restore_directory<'a>(
    client: &'a Client,
    path: &'a Path,
    options: &'a Options,
) -> LocalBoxFuture<'a, Outcome> {
    Box::pin(async move {
        directory::check_all_keyspaces(client)?;
        let (manifest, files) = directory::read(options.formats, path, options.keys.as_ref(), None)?;
        let fingerprint = directory::fingerprint(path, &files, options.keys.as_ref())?;
        restore_files(
            client,
            (Some(&manifest), &files),
            &fingerprint,
            bumps_of_backup(path, options),
            options,
        )
        .await?;
        directory::report(client, &manifest, &files, PARTIAL)
    })
}

/// How the backup file or directory at `path` is raised in an empty cluster.
pub fn bumps_of_backup(path: &Path, options: &Options) -> Bumps {
    match options.bump_revision {
        Some(given) => Bumps::Given(given),
        None => Bumps::ByClock { moment_ms: moment_of(path), now_ms: millis(SystemTime::now()) },
    }
}

/// How far `bumps` raises each keyspace.
pub fn bump_of(bumps: Bumps) -> Bump {
    match bumps {
        Bumps::Given(by) => Bump::given(by),
        Bumps::ByClock { moment_ms, now_ms } => {
            let keyspaces::fork::Bump { by, at_least } = keyspaces::fork::bump(moment_ms, now_ms);
            planted!(RestoreIgnoresTheClock => return Bump::given(by));
            Bump { by, floor: at_least }
        }
    }
}

/// The moment in a backup's manifest, or else the time at which the backup was written.
fn moment_of(path: &Path) -> i64 {
    let text = report::input::read_text_file(&path.join(Manifest::FILE), MANIFEST_BYTES_MAX).ok();
    let recorded = text.and_then(|text| serde_json::from_str::<Manifest>(&text).ok()?.moment_ms);
    let written = path.metadata().and_then(|found| found.modified()).map_or(0, millis);
    recorded.unwrap_or(written)
}

/// Adds the backup to try next to the failure of reading one.
pub(crate) fn naming_older(failure: Failure, older: Option<&str>) -> Failure {
    match older {
        Some(older) => {
            failure.next(format_args!("if this backup is damaged, restore the one before it: {older}"))
        }
        None => failure,
    }
}

fn millis(time: SystemTime) -> i64 {
    timing::unix_time(time).as_millis() as i64
}
