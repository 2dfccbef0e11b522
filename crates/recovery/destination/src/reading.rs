//! Lists and reads the files of a destination. All methods fail if the store refuses or does not answer.

use std::ops::Range;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use object_store::{ObjectMeta, ObjectStoreExt};
use tokio::task::JoinSet;
use tokio::time::Instant;
use types::ColdSort;

use crate::{Destination, DestinationError, Result};

/// A request that breaks off is repeated whole, so a file is read in ranges.
pub(crate) const READ_BYTES: u64 = 1 << 20;
const READS_IN_FLIGHT: usize = 8;
/// The S3 client repeats a request that fails, but not one whose answer is half a listing.
const LISTING_ATTEMPTS: usize = 3;
/// A listing that has failed after this long was repeated already.
const LISTING_RETRY_WINDOW: Duration = Duration::from_secs(2);

/// One file of a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// Without its directory.
    pub name: String,
    /// Its length.
    pub size_bytes: u64,
    /// When it was written, by the store's clock.
    pub modified: SystemTime,
}

impl Destination {
    /// The names of its directories, ascending.
    pub fn directories(&self) -> BoxFuture<'_, Result<Vec<String>>> {
        Box::pin(async move {
            let list = || {
                let (store, prefix) = (self.store.clone(), self.prefix.clone());
                async move { store.list_with_delimiter(Some(&prefix)).await }
            };
            let listing = self.listing(list).await?;
            let mut names: Vec<_> =
                listing.common_prefixes.iter().filter_map(|path| Some(path.filename()?.to_owned())).collect();
            names.cold_sort();
            Ok(names)
        })
    }

    /// The files in a directory and below it, ascending by name. A missing directory has none.
    pub fn files<'a>(&'a self, directory: &'a str) -> BoxFuture<'a, Result<Vec<Listed>>> {
        Box::pin(async move {
            let path = self.path(directory);
            let found: Vec<ObjectMeta> = self.listing(|| self.store.list(Some(&path)).try_collect()).await?;
            let listed = |file: ObjectMeta| {
                let name = file.location.filename()?.to_owned();
                Some(Listed { name, size_bytes: file.size, modified: file.last_modified.into() })
            };
            let mut files: Vec<_> = found.into_iter().filter_map(listed).collect();
            files.cold_sort_by(|a, b| a.name.cmp(&b.name));
            Ok(files)
        })
    }

    /// The names of the same files.
    pub fn file_names<'a>(&'a self, directory: &'a str) -> BoxFuture<'a, Result<Vec<String>>> {
        Box::pin(async move { Ok(self.files(directory).await?.into_iter().map(|file| file.name).collect()) })
    }

    /// The size of a file.
    pub fn size<'a>(&'a self, directory: &'a str, file: &'a str) -> BoxFuture<'a, Result<u64>> {
        Box::pin(async move {
            let (store, path) = (self.store.clone(), self.path(directory).join(file));
            match self.in_time(async move { store.head(&path).await }).await {
                Ok(found) => Ok(found.size),
                Err(object_store::Error::NotFound { .. }) => {
                    Err(DestinationError::Missing { place: self.place(directory, file) })
                }
                Err(error) => Err(self.failure(error)),
            }
        })
    }

    /// A range of a file. Its end may be a little past the file's.
    pub fn read(&self, directory: &str, file: &str, range: Range<u64>) -> BoxFuture<'static, Result<Bytes>> {
        let parts = self.parts(directory, file, range);
        Box::pin(async move { Ok(parts.try_collect::<Vec<_>>().await?.concat().into()) })
    }

    /// The same, piece by piece.
    pub fn parts(&self, directory: &str, file: &str, range: Range<u64>) -> BoxStream<'static, Result<Bytes>> {
        let (destination, directory, file) = (self.clone(), directory.to_owned(), file.to_owned());
        let end = range.end;
        let read = move |start: u64| {
            let (destination, directory, file) = (destination.clone(), directory.clone(), file.clone());
            // In a task of its own, so that a slow consumer does not use up the time of the requests ahead of it. The set ends
            // the task if the consumer leaves.
            let location = destination.location.clone();
            let mut task = JoinSet::new();
            task.spawn(async move {
                destination.part(&directory, &file, start..end.min(start + READ_BYTES)).await
            });
            async move {
                task.join_next()
                    .await
                    .expect("the set has one task")
                    .map_err(|error| DestinationError::Unavailable { location, source: error.into() })?
            }
        };
        stream::iter(range.step_by(READ_BYTES as usize)).map(read).buffered(READS_IN_FLIGHT).boxed()
    }

    async fn part(&self, directory: &str, file: &str, range: Range<u64>) -> Result<Bytes> {
        let (start, place) = (range.start, self.place(directory, file));
        let (store, path) = (self.store.clone(), self.path(directory).join(file));
        match self.in_time(async move { store.get_range(&path, range).await }).await {
            Ok(part) => Ok(part),
            Err(object_store::Error::NotFound { .. }) => Err(DestinationError::Missing { place }),
            // Each kind of store has its own words for a range past the end.
            Err(_) if self.size(directory, file).await.is_ok_and(|size| size <= start) => {
                Err(DestinationError::Truncated { place })
            }
            Err(error) => Err(self.failure(error)),
        }
    }

    async fn listing<T: Send + 'static, F: Future<Output = object_store::Result<T>> + Send + 'static>(
        &self,
        list: impl Fn() -> F,
    ) -> Result<T> {
        let mut attempts = 1..LISTING_ATTEMPTS;
        loop {
            let begun = Instant::now();
            match self.in_time(list()).await.map_err(|error| self.failure(error)) {
                Err(DestinationError::Unavailable { .. })
                    if begun.elapsed() < LISTING_RETRY_WINDOW && attempts.next().is_some() => {}
                listed => return listed,
            }
        }
    }
}
