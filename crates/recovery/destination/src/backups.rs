//! The scheduled backups of a destination. Each is a directory, named after the time at which it was begun.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use api_types::backup::manifest::Manifest;
use futures_util::TryStreamExt;
use futures_util::future::BoxFuture;
use indicatif::{ProgressBar, ProgressStyle};
use tempfile::TempDir;

use crate::{
    Destination, DestinationError, Listed, MANIFEST_BYTES_MAX, Result, file_name, private_directory,
};

/// One backup in a destination.
#[derive(Clone, Debug)]
pub struct Stored {
    /// The name of its directory.
    pub name: String,
    /// When it was begun.
    pub begun: SystemTime,
    /// When a file of it was last written.
    pub modified: SystemTime,
    /// Of all its files.
    pub size_bytes: u64,
    /// `None` if it is unfinished, or its manifest is damaged.
    pub manifest: Option<Manifest>,
    /// Whether it has no manifest file.
    pub is_unfinished: bool,
}

impl Stored {
    /// Whether it is finished, and has no gaps.
    pub fn is_complete(&self) -> bool {
        self.manifest.as_ref().is_some_and(|manifest| manifest.format == Manifest::COMPLETE)
    }
}

/// The name of a backup that begins now.
pub fn new_name(now: SystemTime) -> String {
    let time = humantime::format_rfc3339_seconds(now).to_string().replace(['-', ':'], "");
    format!("{time}-{:04x}", rand::random::<u16>())
}

/// `None` unless the name is from [`new_name`].
pub fn time_of(name: &str) -> Option<SystemTime> {
    let (time, suffix) = name
        .split_once('-')
        .filter(|(time, suffix)| time.is_ascii() && (time.len(), suffix.len()) == (16, 4))?;
    u16::from_str_radix(suffix, 16).ok()?;
    humantime::parse_rfc3339(&format!(
        "{}-{}-{}:{}:{}",
        &time[..4],
        &time[4..6],
        &time[6..11],
        &time[11..13],
        &time[13..]
    ))
    .ok()
}

impl Destination {
    /// Its backups, oldest first. The manifests in `known`, an earlier listing, are not read again.
    ///
    /// # Errors
    /// The store refuses, or does not answer; likewise below.
    pub fn list<'a>(&'a self, known: &'a [Stored]) -> BoxFuture<'a, Result<Vec<Stored>>> {
        Box::pin(async move {
            let names =
                self.directories().await?.into_iter().filter_map(|name| Some((time_of(&name)?, name)));
            let mut all = Vec::new();
            for (begun, name) in names {
                match known.iter().find(|stored| stored.name == name && stored.manifest.is_some()) {
                    Some(stored) => all.push(stored.clone()),
                    None => all.extend(self.describe(&name, begun).await?),
                }
            }
            Ok(all)
        })
    }

    /// Removes a backup. The manifest goes first, so that what is left after a crash is not taken for a backup.
    pub fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            self.remove(name, Manifest::FILE).await?;
            for file in self.files(name).await? {
                self.remove(name, &file.name).await?;
            }
            self.in_directory(name, |path| {
                fs::remove_dir_all(&path).or_else(|error| if path.exists() { Err(error) } else { Ok(()) })
            })
            .await
            .map(drop)
        })
    }

    /// A local directory with the backup `name`, or `only` one keyspace of it. From S3 that is a copy in `into`.
    pub fn fetch<'a>(
        &'a self,
        name: &'a str,
        only: Option<&'a str>,
        into: &'a Path,
    ) -> BoxFuture<'a, Result<PathBuf>> {
        Box::pin(async move {
            if let Some(directory) = &self.directory {
                return Ok(directory.join(name));
            }
            let place = self.location_of(name).trim_end_matches('/').to_owned();
            let manifest = self.manifest(name).await?.ok_or(DestinationError::NoManifest { place })?;
            let saved = manifest
                .keyspaces
                .iter()
                .filter(|entry| !entry.missing && only.is_none_or(|only| only == entry.name));
            let mut files = saved.map(file_name).collect::<Result<Vec<_>>>()?;
            files.push(Manifest::FILE.to_owned());
            let style = ProgressStyle::with_template("{elapsed:>4} {bytes} fetched, {bytes_per_sec}");
            let bar = ProgressBar::no_length().with_style(style.expect("the template is valid"));
            for file in files {
                let path = into.join(&file);
                let cannot = |source| DestinationError::Scratch { path: path.clone(), source };
                let mut parts = self.parts(name, &file, 0..self.size(name, &file).await?.max(1));
                let mut copy = File::create(&path).map_err(cannot)?;
                while let Some(part) = parts.try_next().await? {
                    bar.wrap_write(&mut copy).write_all(&part).map_err(cannot)?;
                }
            }
            bar.finish_and_clear();
            Ok(into.to_owned())
        })
    }

    /// Copies the backup at `location`, which is in S3, into a temporary directory.
    pub fn download(location: &str) -> BoxFuture<'_, Result<TempDir>> {
        Box::pin(async move {
            let directory = private_directory(&std::env::temp_dir())?;
            Destination::open(location)?.fetch("", None, directory.path()).await?;
            Ok(directory)
        })
    }

    /// `None` if it has no files.
    async fn describe(&self, name: &str, begun: SystemTime) -> Result<Option<Stored>> {
        let files = self.files(name).await?;
        let Some(modified) = files.iter().map(|file| file.modified).max() else { return Ok(None) };
        let has_manifest = |files: &[Listed]| files.iter().any(|file| file.name == Manifest::FILE);
        let manifest = if has_manifest(&files) { self.manifest(name).await? } else { None };
        // A backup that is being deleted may have lost its manifest since it was listed, and that is no damage.
        let is_unfinished =
            manifest.is_none() && !(has_manifest(&files) && has_manifest(&self.files(name).await?));
        let size_bytes = files.iter().map(|file| file.size_bytes).sum();
        Ok(Some(Stored { name: name.to_owned(), begun, modified, size_bytes, manifest, is_unfinished }))
    }

    /// `None` if it is missing or damaged. One that is too large is cut, and so does not parse.
    async fn manifest(&self, name: &str) -> Result<Option<Manifest>> {
        match self.read(name, Manifest::FILE, 0..MANIFEST_BYTES_MAX).await {
            Ok(text) => Ok(serde_json::from_slice(&text).ok()),
            Err(error) if error.is_damage() => Ok(None),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_generated_names_are_backups() {
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(1_800_000_000);
        assert_eq!(time_of(&new_name(time)), Some(time));
        for other in [
            "photos",
            "20270131T120000Z",
            "20270131T120000Z-keep",
            "20271331T120000Z-0000",
            "202é131T120000Z-0000",
        ] {
            assert_eq!(time_of(other), None, "{other}");
        }
    }
}
