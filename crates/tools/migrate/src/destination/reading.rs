//! Lists and reads the files of a destination. All methods fail if the store refuses or does not answer.

use std::fs::File;
use std::io::Write;
use std::ops::Range;
use std::path::{Path, PathBuf};

use api_types::backup::manifest::Manifest;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use object_store::ObjectStoreExt;
use report::failure::Failure;
use tempfile::TempDir;

use super::Destination;
use crate::directory::file_name;
use crate::file::{bytes_bar, private_directory, unwritable};

/// A member's outbound client takes no larger response. Timeouts and retries are for a whole request, too.
const READ_BYTES: u64 = 1 << 20;
const READS_IN_FLIGHT: usize = 8;

impl Destination {
    /// The names of its directories, ascending.
    pub fn directories(&self) -> BoxFuture<'_, Result<Vec<String>, Failure>> {
        Box::pin(async move {
            let listing = self
                .store
                .list_with_delimiter(Some(&self.prefix))
                .await
                .map_err(|error| self.failure(&error))?;
            let mut names: Vec<_> =
                listing.common_prefixes.iter().filter_map(|path| Some(path.filename()?.to_owned())).collect();
            names.sort();
            Ok(names)
        })
    }

    /// The names of the files in a directory.
    pub fn file_names<'a>(&'a self, directory: &'a str) -> BoxFuture<'a, Result<Vec<String>, Failure>> {
        Box::pin(async move {
            Ok(self
                .files(directory)
                .await?
                .iter()
                .filter_map(|file| Some(file.location.filename()?.to_owned()))
                .collect())
        })
    }

    /// The size of a file; 0 if it is missing.
    pub fn size<'a>(&'a self, directory: &'a str, file: &'a str) -> BoxFuture<'a, Result<u64, Failure>> {
        Box::pin(async move {
            match self.store.head(&self.path(directory).join(file)).await {
                Ok(found) => Ok(found.size),
                Err(object_store::Error::NotFound { .. }) => Ok(0),
                Err(error) => Err(self.failure(&error)),
            }
        })
    }

    /// A range of a file. Its end may be a little past the file's.
    pub fn read(
        &self,
        directory: &str,
        file: &str,
        range: Range<u64>,
    ) -> BoxFuture<'static, Result<Bytes, Failure>> {
        let parts = self.parts(directory, file, range);
        Box::pin(async move { Ok(parts.try_collect::<Vec<_>>().await?.concat().into()) })
    }

    /// The same, piece by piece.
    pub fn parts(
        &self,
        directory: &str,
        file: &str,
        range: Range<u64>,
    ) -> BoxStream<'static, Result<Bytes, Failure>> {
        let (destination, path, end) = (self.clone(), self.path(directory).join(file), range.end);
        let place = self.location_of(&format!("{directory}/{file}"));
        let read = move |start: u64| {
            let (destination, path, place) = (destination.clone(), path.clone(), place.clone());
            async move {
                match destination.store.get_range(&path, start..end.min(start + READ_BYTES)).await {
                    Ok(part) => Ok(part),
                    Err(object_store::Error::NotFound { .. }) => {
                        Err(Failure::new(format_args!("{place} is missing")))
                    }
                    // Each kind of store has its own words for a range past the end.
                    Err(_) if destination.store.head(&path).await.is_ok_and(|found| found.size <= start) => {
                        Err(Failure::new(format_args!("{place} is damaged: it is cut short")))
                    }
                    Err(error) => Err(destination.failure(&error)),
                }
            }
        };
        stream::iter(range.step_by(READ_BYTES as usize)).map(read).buffered(READS_IN_FLIGHT).boxed()
    }

    /// A local directory with the backup `name`, or `only` one keyspace of it. From S3 that is a copy in `into`.
    pub fn fetch<'a>(
        &'a self,
        name: &'a str,
        only: Option<&'a str>,
        into: &'a Path,
    ) -> BoxFuture<'a, Result<PathBuf, Failure>> {
        Box::pin(async move {
            if let Some(directory) = &self.directory {
                return Ok(directory.join(name));
            }
            let Some(manifest) = self.manifest(&self.path(name)).await? else {
                return Err(Failure::new(format_args!(
                    "{} has no readable {}",
                    self.location,
                    Manifest::FILE
                ))
                .next("althing snapshot list s3://BUCKET/PREFIX"));
            };
            let saved = manifest
                .keyspaces
                .iter()
                .filter(|entry| !entry.missing && only.is_none_or(|only| only == entry.name));
            let mut files = saved.map(file_name).collect::<Result<Vec<_>, _>>()?;
            files.push(Manifest::FILE.to_owned());
            let bar = bytes_bar();
            for file in files {
                let path = into.join(&file);
                let cannot =
                    |error| unwritable(&path, &error).next("TMPDIR sets the directory for temporary files");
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
    pub fn download(location: &str) -> BoxFuture<'_, Result<TempDir, Failure>> {
        Box::pin(async move {
            let directory = private_directory(&std::env::temp_dir())?;
            Destination::open(location)?.fetch("", None, directory.path()).await?;
            Ok(directory)
        })
    }
}
