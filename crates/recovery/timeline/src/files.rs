//! Reads and writes the files of one timeline.
//!
//! ```text
//!   timeline-20270131T120000Z-1a2b/   index/WRITER     log/NUMBER-WRITER     base/NAME-WRITER
//! ```
//!
//! Every member that takes the archive over is a new writer, and no two writers share a file. So one that has been replaced and does
//! not know it yet can do no harm: readers follow the greatest index.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::{Bytes, BytesMut};
use destination::{Destination, DestinationError};
use encryption::Keyring;
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use keyspaces::export::Chunks;
use report::failure::Failure;
use tokio::io::AsyncWriteExt;

use crate::frame::Frames;
use crate::index::{Index, StoredFile};
use crate::segment::{Draft, Header};

/// Starts the name of every timeline.
pub(crate) const PREFIX: &str = "timeline-";

const INDEX: &str = "index";
pub(crate) const LOG: &str = "log";
const BASE: &str = "base";

/// Nearly every header fits.
const HEADER_BYTES: u64 = 32 << 10;
const INDEX_BYTES_MAX: u64 = 64 << 20;
const DELETIONS_IN_FLIGHT: usize = 8;

/// A writer replaces its index while others read it.
const INDEX_ATTEMPTS: usize = 3;

/// One cluster's history in a destination. Cheap to clone.
#[derive(Clone)]
pub struct Timeline {
    destination: Arc<Destination>,
    name: String,
    keys: Option<Keyring>,
}

/// One member's time as the writer of a timeline. Later writers compare greater.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Writer(pub(crate) String);

impl Writer {
    /// The writer that takes over from `previous`.
    pub fn after(previous: Option<&Writer>) -> Writer {
        let generation = previous.and_then(Writer::generation).unwrap_or(0).saturating_add(1);
        Writer(format!("{generation:010}.{:08x}", encryption::random_id() as u32))
    }

    fn generation(&self) -> Option<u32> {
        self.0
            .split_once('.')
            .filter(|(number, random)| (number.len(), random.len()) == (10, 8))?
            .0
            .parse()
            .ok()
    }

    /// Whether this writer may delete a file that it does not need: its own, or an earlier writer's.
    fn may_delete(&self, file: &str) -> bool {
        let other = Writer(file.rsplit('-').next().unwrap_or_default().to_owned());
        other == *self || other.generation().is_some_and(|generation| Some(generation) < self.generation())
    }
}

impl Timeline {
    /// The timeline `name`. It makes no request.
    pub fn new(destination: Arc<Destination>, name: String, keys: Option<Keyring>) -> Timeline {
        Timeline { destination, name, keys }
    }

    /// A timeline that begins now.
    pub fn begin(destination: Arc<Destination>, keys: Option<Keyring>) -> Timeline {
        Timeline::new(destination, format!("{PREFIX}{}", destination::new_name(SystemTime::now())), keys)
    }

    /// All timelines of a destination, oldest first.
    ///
    /// # Errors
    /// The destination refuses or does not answer; likewise below.
    pub async fn all(
        destination: &Arc<Destination>,
        keys: Option<&Keyring>,
    ) -> Result<Vec<Timeline>, Failure> {
        let names = destination.directories().await?.into_iter().filter(|name| name.starts_with(PREFIX));
        Ok(names.map(|name| Timeline::new(destination.clone(), name, keys.cloned())).collect())
    }

    /// What the commands take for it.
    pub fn location(&self) -> String {
        self.destination.location_of(&self.name)
    }

    /// The keys that it is read and written with.
    pub fn keys(&self) -> Option<&Keyring> {
        self.keys.as_ref()
    }

    /// The greatest writer that has an index.
    pub async fn last_writer(&self) -> Result<Option<Writer>, Failure> {
        let files = self.destination.file_names(&self.directory(INDEX)).await?;
        Ok(files.into_iter().map(Writer).filter(|writer| writer.generation().is_some()).max())
    }

    /// Whether it has no file at all, as when its first writer could only create the directory.
    pub(crate) async fn is_blank(&self) -> Result<bool, Failure> {
        for kind in [INDEX, BASE, LOG] {
            let directory = self.directory(kind);
            if !self.destination.file_names(&directory).await?.is_empty() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The index of its last writer. The inner error says why that is unusable, and is not mended by another attempt.
    pub async fn index(&self) -> Result<Result<(Writer, Index), Failure>, Failure> {
        let mut attempts = 1..INDEX_ATTEMPTS;
        loop {
            match self.read_index().await {
                Ok(Ok(found)) => return Ok(Ok(found)),
                failed if attempts.next().is_none() => return failed,
                _ => {}
            }
        }
    }

    async fn read_index(&self) -> Result<Result<(Writer, Index), Failure>, Failure> {
        let Some(writer) = self.last_writer().await? else {
            return Ok(Err(Failure::new(format_args!("{} has no index", self.location()))));
        };
        let (frames, directory) = (self.frames(INDEX, &writer.0), self.directory(INDEX));
        let frame = match self.destination.size(&directory, &writer.0).await {
            Ok(size @ 1..=INDEX_BYTES_MAX) => self.destination.read(&directory, &writer.0, 0..size).await?,
            Ok(_) | Err(DestinationError::Missing { .. }) => Bytes::new(),
            Err(error) => return Err(error.into()),
        };
        let decode = |payload: Bytes| serde_json::from_slice(&payload).map_err(|error| frames.damaged(error));
        Ok(frames.open(0, &frame).and_then(decode).map(|index| (writer, index)))
    }

    /// Replaces the index of `writer`. Every file that it refers to must have been written.
    pub async fn write_index(&self, writer: &Writer, index: &Index) -> Result<(), Failure> {
        let frame = self.frames(INDEX, &writer.0).seal(0, &serde_json::to_vec(index).map_err(Failure::new)?);
        Ok(self.destination.put(&self.directory(INDEX), &writer.0, frame.into()).await?)
    }

    /// Writes a segment, and returns its size. It may be repeated.
    pub async fn write_segment(&self, draft: &Arc<Draft>) -> Result<u64, Failure> {
        let (frames, encoded) = (self.frames(LOG, &draft.name), draft.clone());
        let bytes =
            tokio::task::spawn_blocking(move || encoded.encode(&frames)).await.map_err(Failure::new)?;
        let size = bytes.len() as u64;
        self.destination.put(&self.directory(LOG), &draft.name, bytes).await?;
        Ok(size)
    }

    /// The header of the segment with this name, and the size of its frame.
    pub(crate) async fn header(&self, name: &str) -> Result<(Header, u64), Failure> {
        let (frames, mut start) = (self.frames(LOG, name), self.read_segment(name, 0..HEADER_BYTES).await?);
        let size = frames.size(&start)?.ok_or_else(|| frames.truncated())?;
        if size > start.len() && start.len() as u64 == HEADER_BYTES {
            start = self.read_segment(name, 0..size as u64).await?;
        }
        let payload = frames.open(0, &start[..size.min(start.len())])?;
        Ok((
            Header::read(payload).ok_or_else(|| frames.damaged("its header cannot be decoded"))?,
            size as u64,
        ))
    }

    pub(crate) async fn read_segment(&self, name: &str, range: Range<u64>) -> Result<Bytes, Failure> {
        Ok(self.destination.read(&self.directory(LOG), name, range).await?)
    }

    /// Stores each of `chunks` as a frame of a new file in `base/`. An empty frame ends it.
    pub async fn write_file(
        &self,
        writer: &Writer,
        group: u64,
        chunks: Chunks,
    ) -> Result<StoredFile, Failure> {
        let name = format!("{group}.{}-{}", crate::time::now_ms(), writer.0);
        let (frames, mut object) =
            (self.frames(BASE, &name), self.destination.writer(&self.directory(BASE), &name));
        let written = async {
            let filled = chunks.try_filter(|chunk| std::future::ready(!chunk.is_empty()));
            let (mut payloads, mut bytes) = (filled.chain(stream::iter([Ok(Bytes::new())])), 0);
            for number in 0.. {
                let Some(payload) = payloads.try_next().await? else { break };
                let frames = frames.clone();
                let frame = tokio::task::spawn_blocking(move || frames.seal(number, &payload)).await?;
                bytes += frame.len() as u64;
                object.put(frame.into()).await?;
            }
            io::Result::Ok(bytes)
        };
        let written = match written.await {
            Ok(bytes) => object.shutdown().await.map(|()| bytes),
            Err(error) => {
                object.abort().await.ok(); // the first error says more
                Err(error)
            }
        };
        let bytes = written
            .map_err(|error| Failure::new(format_args!("cannot write {}: {error}", frames.location)))?;
        Ok(StoredFile { name, bytes, key: self.keys.as_ref().map(|keys| keys.current().id().to_string()) })
    }

    /// The chunks of a file in `base/`. The stream ends with an error unless the file is whole.
    pub(crate) fn read_file(&self, file: &StoredFile) -> BoxStream<'static, Result<Bytes, Failure>> {
        let parts = self.destination.parts(&self.directory(BASE), &file.name, 0..file.bytes);
        let start = (self.frames(BASE, &file.name), parts, BytesMut::new(), 0);
        let next = |(frames, mut parts, mut pending, number): (
            Frames,
            BoxStream<'static, _>,
            BytesMut,
            u64,
        )| async move {
            loop {
                if let Some(size) = frames.size(&pending)?.filter(|size| *size <= pending.len()) {
                    let payload = frames.open(number, &pending.split_to(size))?;
                    return Ok(
                        (!payload.is_empty()).then_some((payload, (frames, parts, pending, number + 1)))
                    );
                }
                let part: Option<Result<Bytes, DestinationError>> = parts.next().await;
                pending.extend_from_slice(&part.ok_or_else(|| frames.truncated())??);
            }
        };
        stream::try_unfold(start, next).boxed()
    }

    /// Deletes the files that `index`, which is the stored one of `writer`, does not need. No base may be on its way.
    pub async fn sweep(&self, writer: &Writer, index: &Index) -> Result<(), Failure> {
        let bases: BTreeSet<_> = index.files().map(|file| &file.name).collect();
        for kind in [INDEX, BASE, LOG] {
            let is_needed = |name: &String| match kind {
                INDEX => *name == writer.0,
                BASE => bases.contains(name),
                _ => name.split('-').next().and_then(|number| number.parse().ok()).is_none_or(|number| {
                    number >= index.next_segment || index.segment_name(number).as_ref() == Some(name)
                }),
            };
            let directory = self.directory(kind);
            let mut names = self.destination.file_names(&directory).await?;
            names.retain(|name| writer.may_delete(name) && !is_needed(name));
            for some in names.chunks(DELETIONS_IN_FLIGHT) {
                let deletions: Vec<_> =
                    some.iter().map(|name| self.destination.remove(&directory, name)).collect();
                futures_util::future::try_join_all(deletions).await?;
            }
        }
        Ok(())
    }

    pub(crate) fn frames(&self, kind: &str, file: &str) -> Frames {
        let place = format!("{}/{file}", self.directory(kind));
        Frames { location: self.destination.location_of(&place), place, keys: self.keys.clone() }
    }

    fn directory(&self, kind: &str) -> String {
        format!("{}/{kind}", self.name)
    }
}
