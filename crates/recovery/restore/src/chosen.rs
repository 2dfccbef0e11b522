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
        Chosen::copy_of(path, Path::new(path))
    }

    /// The `directory` into which the backup at `origin` was unpacked or downloaded.
    pub fn copy_of<'a>(origin: &'a str, directory: &'a Path) -> Chosen<'a> {
        let moment_ms = recorded_moment(directory).or_else(|| written(Path::new(origin)));
        Chosen {
            directory,
            origin,
            moment_ms: moment_ms.unwrap_or_else(|| moment_of(directory)),
            older: None,
        }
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
        Ok(Prepared { chosen, options, manifest, files })
    }

    /// Restores them into an empty cluster, with revisions above all that clients can have seen.
    ///
    /// # Errors
    /// The cluster is not empty, or it refuses something; or the backup that was restored is partial.
    pub fn restore(self, client: &'a Client) -> LocalBoxFuture<'a, Outcome> {
        // A second replay gives the same data, but not the same bytes.
        let name = self.chosen.origin.rsplit('/').next().unwrap_or_default();
        let (fingerprint, bumps) =
            (format!("{name}@{}", self.chosen.moment_ms), self.chosen.bumps(self.options));
        Box::pin(self.restore_as(client, fingerprint, bumps))
    }

    async fn restore_as(self, client: &Client, fingerprint: String, bumps: Bumps) -> Outcome {
        let Prepared { chosen, options, manifest, files } = self;
        let unless_emptied = |(entry, file): (Entry, Verified)| -> (Entry, Verified) {
            match options.is_first_start && keyspaces::is_memory_only(&entry.options) {
                true => (entry, Box::new(Unfilled { file, origin: chosen.origin.to_owned() })),
                false => (entry, file),
            }
        };
        let mut files: Files = files.into_iter().map(unless_emptied).collect();
        for (entry, _) in files.iter_mut().filter(|_| options.is_first_start) {
            if catalog::unmet_placement(client, entry).await?.is_some() {
                output::warning(format_args!(
                    "keyspace {} cannot be placed as it was, so every member hosts it",
                    entry.name
                ));
                (entry.replicas, entry.leader_zone) = (None, None);
            }
        }
        restore_files(client, (Some(&manifest), &files), &fingerprint, bumps, options).await?;
        directory::report(client, &manifest, &files, PARTIAL)
    }
}

/// Restores a backup directory that was named into an empty cluster.
///
/// # Errors
/// As for [`Prepared::verify`] and [`Prepared::restore`].
pub fn restore_directory<'a>(
    client: &'a Client,
    chosen: &'a Chosen<'a>,
    options: &'a Options,
) -> LocalBoxFuture<'a, Outcome> {
    Box::pin(async move {
        directory::check_all_keyspaces(client)?;
        let prepared = Prepared::verify(chosen, options)?;
        let fingerprint = directory::fingerprint(chosen.directory, &prepared.files, options.keys.as_ref())?;
        let bumps = options.bump_revision.map_or_else(|| chosen.bumps(options), Bumps::Given);
        prepared.restore_as(client, fingerprint, bumps).await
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
    recorded_moment(path).or_else(|| written(path)).unwrap_or(0)
}

fn recorded_moment(directory: &Path) -> Option<i64> {
    let text = report::input::read_text_file(&directory.join(Manifest::FILE), MANIFEST_BYTES_MAX).ok()?;
    serde_json::from_str::<Manifest>(&text).ok()?.moment_ms
}

fn written(path: &Path) -> Option<i64> {
    path.metadata().and_then(|found| found.modified()).ok().map(millis)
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
