//! Lists, writes and removes the files of one timeline, and reads its indexes and bases.

use std::io;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::{Bytes, BytesMut};
use destination::{Destination, DestinationError, Progress};
use encryption::Keyring;
use futures_util::future::{BoxFuture, join_all, try_join};
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use keyspaces::export::Chunks;
use recovery_core::archive::index::StoredFile;
use recovery_core::archive::writer::Contents;
use recovery_core::archive::{Bugs, FileName, Head, Index, Inspection, Listing, read_heads};

use crate::frame::Frames;
use crate::threads::{blocking, wait_for};
use crate::{Error, marker, time};

/// Starts the name of every timeline.
pub(crate) const PREFIX: &str = "timeline-";

pub(crate) const INDEX_BYTES_MAX: u64 = 64 << 20;
const DELETIONS_IN_FLIGHT: usize = 8;

/// One cluster's history in a destination. Cheap to clone.
///
/// All methods that make a request fail if the store refuses or does not answer.
#[derive(Clone)]
pub struct Timeline {
    pub(crate) destination: Arc<Destination>,
    name: String,
    keys: Option<Keyring>,
}

impl Timeline {
    /// The timeline `name`. It makes no request.
    pub fn new(destination: Arc<Destination>, name: String, keys: Option<Keyring>) -> Timeline {
        Timeline { destination, name, keys }
    }

    /// The name of a timeline that begins now.
    pub fn new_name() -> String {
        format!("{PREFIX}{}", destination::new_name(SystemTime::now()))
    }

    /// What the commands take for it.
    pub fn location(&self) -> String {
        self.destination.location_of(&self.name)
    }

    /// The keys that it is read and written with.
    pub fn keys(&self) -> Option<&Keyring> {
        self.keys.as_ref()
    }

    /// The id of the key that new files are encrypted with.
    pub fn current_key(&self) -> Option<String> {
        self.keys().map(|keys| keys.current().id().to_string())
    }

    /// Its files and heads, and the destination's marker.
    pub fn inspect(&self) -> BoxFuture<'_, Result<Inspection, Error>> {
        Box::pin(async move {
            let marker = async { Ok(marker::read(&self.destination).await?) };
            let (destination, listing) = try_join(marker, self.listing()).await?;
            let heads = self.heads(listing.clone()).await?;
            Ok(Inspection { destination, listing, heads })
        })
    }

    /// The index of its last writer, without listing all segments unless the index file is unusable or old, as under a bucket lock.
    pub fn latest_index(&self) -> BoxFuture<'_, Result<Arc<Index>, Error>> {
        Box::pin(async move {
            let mut heads = self.heads(self.list(&format!("{}/index", self.name)).await?).await?;
            let is_old = |index: &Index| time::now_ms() - index.wall_ms(index.end_ms) > 2 * index.interval_ms;
            if heads.first().is_none_or(|head| head.is_rebuilt || is_old(&head.index)) {
                heads = self.heads(self.listing().await?).await?;
            }
            match &heads[..] {
                [] => Err(self.no_index()),
                [only] => Ok(only.index.clone()),
                all => Err(Error::Ambiguous(
                    all.iter().map(|it| format!("{}@{}", self.location(), it.writer)).collect(),
                )),
            }
        })
    }

    pub(crate) fn no_index(&self) -> Error {
        let why = "it has no readable index, and no segment to rebuild one from".to_owned();
        Error::Damaged { place: self.location(), why }
    }

    pub(crate) async fn listing(&self) -> Result<Listing, Error> {
        self.list(&self.name).await
    }

    async fn list(&self, directory: &str) -> Result<Listing, Error> {
        let files = self.destination.files(directory).await?;
        Ok(files
            .into_iter()
            .filter_map(|file| Some((FileName::parse(&file.name)?, file.size_bytes)))
            .collect())
    }

    pub(crate) async fn heads(&self, listing: Listing) -> Result<Vec<Head>, Error> {
        let timeline = self.clone();
        blocking(move || {
            read_heads(&listing, Bugs::default(), |file| {
                let (timeline, size, file) = (timeline.clone(), listing[file], file.clone());
                wait_for(
                    async move { unless_damaged(timeline.index_in(&file, size).await).map(Option::flatten) },
                )
            })
        })
        .await
    }

    /// The index that a file of this size holds; `None` for a segment without one.
    pub(crate) async fn index_in(&self, file: &FileName, size: u64) -> Result<Option<Index>, Error> {
        let payload = match file {
            FileName::Log(piece) => self.trailer(piece, size).await?,
            _ => Some(self.frames(file).open(0, &self.read_index_file(file, size).await?)?),
        };
        let decode =
            |payload: Bytes| serde_json::from_slice(&payload).map_err(|it| self.frames(file).damaged(it));
        payload.map(decode).transpose()
    }

    /// The writer replaces the file while others read it, so it may have another size than it had in the listing.
    async fn read_index_file(&self, file: &FileName, listed: u64) -> Result<Bytes, Error> {
        const ATTEMPTS: usize = 3;
        let (frames, mut size) = (self.frames(file), listed);
        let mut bytes = Bytes::new();
        for _ in 0..ATTEMPTS {
            // One request has all of a small file, whatever its size is now.
            bytes =
                self.read(file, 0..size.clamp(1 << 20, INDEX_BYTES_MAX)).await.or_else(
                    |error| match error.is_damage() {
                        true => Ok(Bytes::new()),
                        false => Err(error),
                    },
                )?;
            if frames.open(0, &bytes).is_ok() {
                break;
            }
            size = self.destination.size(&self.directory(file), &file.name()).await?;
        }
        Ok(bytes)
    }

    /// The bytes of an upload. It takes the CPU for a while.
    pub fn encode(&self, contents: &Contents) -> Bytes {
        let json = |index: &Index| {
            serde_json::to_vec(index).expect("an index has no key that is not a string or number")
        };
        match contents {
            Contents::Segment(piece, segment, index) => self.encode_piece(piece, segment, Some(&json(index))),
            Contents::Index(_, index) => self.frames(&contents.file()).seal(0, &json(index)).into(),
        }
    }

    /// Creates the timeline, with the index of its first writer. Readers of 0.4.0 take a segment without an index for damage.
    pub async fn create(&self, Head { writer, index, .. }: &Head) -> Result<(), Error> {
        let contents = Contents::Index(writer.clone(), index.clone());
        let file = contents.file();
        Ok(self.destination.put(&self.directory(&file), &file.name(), self.encode(&contents)).await?)
    }

    /// Stores a file that [`Timeline::encode`] has made. It may be repeated, and never creates the timeline's directory.
    pub fn put<'a>(
        &'a self,
        file: &'a FileName,
        bytes: Bytes,
        progress: Option<Progress>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let (directory, name) = (self.directory(file), file.name());
            let size = bytes.len() as u64;
            match self.destination.put_existing(&directory, &name, bytes, progress).await {
                // An earlier attempt has stored it, in a bucket that forbids overwriting. A piece's name fixes its contents.
                Err(DestinationError::Refused { .. })
                    if matches!(file, FileName::Log(_))
                        && self
                            .destination
                            .size(&directory, &name)
                            .await
                            .is_ok_and(|found| found == size) =>
                {
                    Ok(())
                }
                outcome => Ok(outcome?),
            }
        })
    }

    /// Writes the destination's marker again, if the timeline's directory is there. A marker that is locked needs no renewal.
    pub fn renew_marker(&self, id: Option<String>) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            match marker::write(&self.destination, &self.name, id).await {
                Err(DestinationError::Refused { .. }) if marker::read(&self.destination).await?.is_some() => {
                    Ok(())
                }
                outcome => Ok(outcome.map(drop)?),
            }
        })
    }

    /// Stores each of `chunks` as a frame of the base `name`. An empty frame ends it.
    pub fn write_base(&self, name: String, chunks: Chunks) -> BoxFuture<'_, Result<StoredFile, Error>> {
        Box::pin(async move {
            self.destination.require_directory(&self.name).await?;
            let file = FileName::Base(name.clone());
            let frames = self.frames(&file);
            let place = frames.location.clone();
            let mut bytes = 0;
            let parts = sealed(frames, chunks).inspect_ok(|frame| bytes += frame.len() as u64).boxed();
            let written = self.destination.put_parts(&self.directory(&file), &name, parts).await;
            written.map_err(|source| Error::Upload { place, source })?;
            Ok(StoredFile { name, bytes, key: self.current_key() })
        })
    }

    /// The chunks of a base. The stream ends with an error unless the file is whole.
    pub(crate) fn read_base(&self, stored: &StoredFile) -> BoxStream<'static, Result<Bytes, Error>> {
        struct Reading {
            frames: Frames,
            parts: BoxStream<'static, Result<Bytes, DestinationError>>,
            pending: BytesMut,
            number: u64,
        }
        let file = FileName::Base(stored.name.clone());
        let parts = self.destination.parts(&self.directory(&file), &stored.name, 0..stored.bytes);
        let start = Reading { frames: self.frames(&file), parts, pending: BytesMut::new(), number: 0 };
        let next = |mut it: Reading| async move {
            loop {
                if let Some(size) = it.frames.size(&it.pending)?.filter(|size| *size <= it.pending.len()) {
                    let payload = it.frames.open(it.number, &it.pending.split_to(size))?;
                    it.number += 1;
                    return Ok((!payload.is_empty()).then_some((payload, it)));
                }
                let part = it.parts.next().await.ok_or_else(|| it.frames.truncated())??;
                it.pending.extend_from_slice(&part);
            }
        };
        stream::try_unfold(start, next).boxed()
    }

    /// Deletes these files, if they are there. One that is locked does not keep the others; the first failure is returned.
    pub fn remove<'a>(&'a self, files: &'a [FileName]) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let mut outcome = Ok(());
            for some in files.chunks(DELETIONS_IN_FLIGHT) {
                let places: Vec<_> = some.iter().map(|file| (self.directory(file), file.name())).collect();
                let removals =
                    places.iter().map(|(directory, name)| self.destination.remove(directory, name));
                let removals: Vec<_> = removals.collect();
                outcome = join_all(removals).await.into_iter().fold(outcome, Result::and);
            }
            Ok(outcome?)
        })
    }

    pub(crate) async fn read(&self, file: &FileName, range: std::ops::Range<u64>) -> Result<Bytes, Error> {
        Ok(self.destination.read(&self.directory(file), &file.name(), range).await?)
    }

    pub(crate) fn frames(&self, file: &FileName) -> Frames {
        let place = format!("{}/{file}", self.name);
        Frames { location: self.destination.location_of(&place), place, keys: self.keys.clone() }
    }

    fn directory(&self, file: &FileName) -> String {
        format!("{}/{}", self.name, file.directory())
    }
}

/// A frame for each chunk that is not empty, and then an empty frame.
fn sealed(frames: Frames, chunks: Chunks) -> BoxStream<'static, io::Result<Bytes>> {
    let filled = chunks.try_filter(|chunk| std::future::ready(!chunk.is_empty()));
    let payloads = filled.chain(stream::iter([Ok(Bytes::new())]));
    let seal = move |(number, payload): (usize, io::Result<Bytes>)| {
        let frames = frames.clone();
        async move {
            let payload = payload?;
            let frame = supervisor::spawn_blocking(move || frames.seal(number as u64, &payload)).await?;
            io::Result::Ok(Bytes::from(frame))
        }
    };
    payloads.enumerate().then(seal).boxed()
}

/// `None` in the place of an error that says that a file is missing or damaged.
pub(crate) fn unless_damaged<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.is_damage() => Ok(None),
        result => result.map(Some),
    }
}
