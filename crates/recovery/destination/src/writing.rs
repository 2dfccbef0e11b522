//! Writes and removes the files of a destination. All methods fail if the store refuses or does not answer.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, StreamExt};
use object_store::buffered::BufWriter;
use object_store::{ObjectStoreExt, PutOptions};
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc;

use crate::{Destination, DestinationError, Result, local_file};

/// Of an upload. S3 takes 10,000 parts for one file.
const PART_BYTES: usize = 8 << 20;
const PARTS_IN_FLIGHT: usize = 2;

type Parts<'a> = BoxStream<'a, io::Result<Bytes>>;

/// Hears how many bytes of an upload have been sent. The count starts again if the request is repeated. A directory takes all at once.
#[derive(Clone)]
pub struct Progress(pub Arc<dyn Fn(u64) + Send + Sync>);

impl Progress {
    pub(crate) fn report(&self, bytes: u64) {
        self.0(bytes);
    }
}

impl Destination {
    /// Writes a small file durably, and creates its directory.
    ///
    /// Dropping the future never leaves a part of the file. The whole file may still appear afterwards, even after a later `put` of the
    /// same name.
    pub fn put<'a>(
        &'a self,
        directory: &'a str,
        file: &'a str,
        contents: Bytes,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(self.put_with(directory, file, contents, PutOptions::default()))
    }

    /// The same, but fails with `Missing` if the parent of `directory` does not exist. S3 has no directories, so it passes there.
    pub fn put_existing<'a>(
        &'a self,
        directory: &'a str,
        file: &'a str,
        contents: Bytes,
        progress: Option<Progress>,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            if self.directory.is_none() {
                let mut options = PutOptions::default();
                if let Some(progress) = progress {
                    options.extensions.insert(progress);
                }
                return self.put_with(directory, file, contents, options).await;
            }
            if let Some(progress) = progress {
                progress.report(contents.len() as u64);
            }
            let file = file.to_owned();
            let write =
                move |path: PathBuf| unless_missing(local_file::replace(&path, &file, [Ok(contents)]));
            let parent = directory.rsplit_once('/').map_or("", |(parent, _)| parent);
            self.check_found(parent, self.in_directory(directory, write).await?)
        })
    }

    /// Writes a small file at the top of the destination, but fails with `Missing` unless the directory `sibling` is there.
    pub fn put_beside<'a>(
        &'a self,
        sibling: &'a str,
        file: &'a str,
        contents: Bytes,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let Some(top) = self.directory.clone() else { return self.put("", file, contents).await };
            let file = file.to_owned();
            let write = move |path: PathBuf| {
                unless_missing(local_file::replace_through(&path, &top, &file, [Ok(contents)]))
            };
            self.check_found(sibling, self.in_directory(sibling, write).await?)
        })
    }

    /// Writes a large file, which appears only if `parts` ends without an error. Never creates the parent of `directory`.
    pub fn put_parts<'a>(
        &'a self,
        directory: &'a str,
        file: &'a str,
        parts: Parts<'a>,
    ) -> BoxFuture<'a, io::Result<()>> {
        match &self.directory {
            Some(top) => Box::pin(write_parts(top.join(directory), file.to_owned(), parts)),
            None => Box::pin(upload_parts(self.writer(directory, file), parts)),
        }
    }

    async fn put_with(
        &self,
        directory: &str,
        file: &str,
        contents: Bytes,
        options: PutOptions,
    ) -> Result<()> {
        self.create_directory(directory).await?;
        let (store, path) = (self.store.clone(), self.path(directory).join(file));
        let written =
            self.in_time(async move { store.put_opts(&path, contents.into(), options).await }).await;
        written.map(drop).map_err(|error| self.failure(error))
    }

    /// Creates the directory `name` unless it exists. The empty name is the destination itself. S3 gets no request.
    pub fn create_directory<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let create = |path: PathBuf| DirBuilder::new().recursive(true).mode(0o700).create(path);
            self.in_directory(name, create).await.map(drop)
        })
    }

    /// Fails with `Missing` if `name` does not exist, as when a volume is not mounted. S3 has no directories, so it passes there.
    pub fn require_directory<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(
            async move { self.check_found(name, self.in_directory(name, |path| path.try_exists()).await?) },
        )
    }

    fn check_found(&self, name: &str, is_found: Option<bool>) -> Result<()> {
        match is_found {
            Some(false) => Err(DestinationError::Missing { place: self.location_of(name) }),
            Some(true) | None => Ok(()),
        }
    }

    /// Writes a large file, which appears when the writer is shut down. Only for S3: in a directory it would block the runtime.
    fn writer(&self, directory: &str, file: &str) -> BufWriter {
        BufWriter::with_capacity(self.store.clone(), self.path(directory).join(file), PART_BYTES)
            .with_max_concurrency(PARTS_IN_FLIGHT)
    }

    /// Removes one file, if it is there.
    pub fn remove<'a>(&'a self, directory: &'a str, file: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let (store, path) = (self.store.clone(), self.path(directory).join(file));
            match self.in_time(async move { store.delete(&path).await }).await {
                Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
                Err(error) => Err(self.failure(error)),
            }
        })
    }

    /// `None` in S3. A network file system may hang, so `work` gets a thread of its own.
    pub(crate) async fn in_directory<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce(PathBuf) -> io::Result<T> + Send + 'static,
    ) -> Result<Option<T>> {
        let Some(path) = self.directory.as_ref().map(|directory| directory.join(name)) else {
            return Ok(None);
        };
        let done = async move {
            let done = supervisor::spawn_blocking(move || work(path)).await?;
            done.map_err(|error| object_store::Error::Generic { store: "directory", source: error.into() })
        };
        self.in_time(done).await.map(Some).map_err(|error| self.failure(error))
    }
}

/// Returns whether the write has found its directory.
fn unless_missing(written: io::Result<()>) -> io::Result<bool> {
    match written {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        written => written.map(|()| true),
    }
}

async fn write_parts(directory: PathBuf, file: String, mut parts: Parts<'_>) -> io::Result<()> {
    // The end is sent too, so that the thread can tell it from a caller that has given up.
    let (sender, mut receiver) = mpsc::channel::<Option<io::Result<Bytes>>>(1);
    let writing = supervisor::spawn_blocking(move || {
        let abandoned = || Some(Err(io::Error::other("the write was abandoned")));
        local_file::replace(
            &directory,
            &file,
            std::iter::from_fn(|| receiver.blocking_recv().unwrap_or_else(abandoned)),
        )
    });
    loop {
        let part = parts.next().await;
        let is_last = !matches!(part, Some(Ok(_)));
        if sender.send(part).await.is_err() || is_last {
            return writing.await?;
        }
    }
}

async fn upload_parts(mut object: BufWriter, mut parts: Parts<'_>) -> io::Result<()> {
    let sent = async {
        while let Some(part) = parts.next().await {
            object.put(part?).await?;
        }
        io::Result::Ok(())
    };
    match sent.await {
        Ok(()) => object.shutdown().await,
        Err(error) => {
            object.abort().await.ok(); // the first error says more
            Err(error)
        }
    }
}
