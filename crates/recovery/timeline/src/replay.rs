//! Rebuilds one shard from a base and the entries after it, along the route that the core's [`Reader`] has found.
//!
//! The machine runs on a thread that may block, and a task fetches and decodes a few blocks ahead of it. Memory holds those and the machine.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use indicatif::ProgressBar;
use keyspaces::history::Replay;
use keyspaces::{Catalog, Model};
use recovery_core::archive::index::{Base, Place, Stream};
use recovery_core::archive::{
    Block, BlockAt, Bugs, Damaged, FileName, Files, Header, Index, Label, Moment, Piece, Reader, Refusal,
    Route, When,
};
use report::output;
use sim_hooks::knob;
use state_machine::Content;
use tempfile::TempDir;
use types::sync::lock;
use types::{Epoch, Slot, Wire};

use crate::pieces::Contents;
use crate::threads::{blocking, read_ahead, wait_for};
use crate::{Error, Timeline};

const HEADERS_IN_FLIGHT: usize = 16;
const BLOCKS_IN_FLIGHT: usize = 4;
knob! {
    /// Entries are applied in batches of so many.
    const BATCH_ENTRIES: usize = 128, simulated: 1..=8;
    /// So much of small pieces is kept in memory, so that each is fetched once for all its groups.
    const KEPT_BYTES_MAX: usize = 32 << 20, simulated: 0..=16 << 10;
}
/// An error names so many damaged files.
const CAUSES_MAX: usize = 5;

type Entry = (Epoch, Content);

/// A result that may also be a damaged file, which another route may avoid.
pub(crate) type Attempt<T> = Result<Result<T, Damaged>, Error>;

/// Replays the groups of one timeline. Cheap to clone.
#[derive(Clone)]
pub struct Replayer {
    pub(crate) timeline: Timeline,
    pub(crate) index: Arc<Index>,
    pub(crate) models: Arc<[Arc<dyn Model>]>,
    /// Where machines keep their files.
    scratch: PathBuf,
    shows_progress: bool,
    reader: Arc<Mutex<Reader>>,
    seen: Arc<Mutex<Seen>>,
}

/// What has been read so far.
#[derive(Default)]
struct Seen {
    pieces: BTreeMap<Piece, Arc<Contents>>,
    kept_bytes: usize,
    /// What is wrong with each file that could not be read.
    damage: BTreeMap<FileName, String>,
}

/// A shard that is being replayed.
pub(crate) struct Shard {
    pub(crate) replay: Box<dyn Replay>,
    keyspace: String,
    /// Dropped after the machine.
    _directory: TempDir,
}

impl Replayer {
    /// `scratch` is a directory with room for the largest shard that is stored on disk.
    pub fn new(
        timeline: Timeline,
        index: Arc<Index>,
        models: &[Arc<dyn Model>],
        scratch: PathBuf,
    ) -> Replayer {
        let reader = Arc::new(Mutex::new(Reader::new(index.clone(), i64::MAX, Bugs::default())));
        Replayer {
            timeline,
            index,
            models: models.into(),
            scratch,
            shows_progress: false,
            reader,
            seen: Arc::default(),
        }
    }

    /// The same, with progress bars on a terminal.
    #[must_use]
    pub fn showing_progress(self) -> Replayer {
        Replayer { shows_progress: true, ..self }
    }

    /// The same, without the moments after `until_ms`.
    pub(crate) fn until(self, until_ms: i64) -> Replayer {
        *lock(&self.reader) = Reader::new(self.index.clone(), until_ms, Bugs::default());
        self
    }

    /// Runs `work` on a thread that may block. All methods below that are not `async` need one.
    pub(crate) async fn with_reader<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Reader, &mut Replayer) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let (reader, mut replayer) = (self.reader.clone(), self.clone());
        blocking(move || work(&mut lock(&reader), &mut replayer)).await
    }

    /// The moment for the whole cluster, or for one keyspace.
    pub(crate) async fn moment(
        &self,
        when: &When,
        keyspace: Option<&str>,
    ) -> Result<(Moment, Catalog), Error> {
        let (wanted, name) = (when.clone(), keyspace.map(str::to_owned));
        let found =
            self.with_reader(move |reader, files| reader.moment(files, &wanted, name.as_deref())).await?;
        let moment = found.map_err(|refusal| self.refused(refusal, when))?;
        let location = self.timeline.location();
        let Ok(catalog) = Catalog::from_bytes(moment.catalog.clone()) else {
            return Err(Error::Unsupported { location, what: "a catalog".to_owned() });
        };
        match keyspace.filter(|name| *name != keyspaces::DEFAULT && catalog.keyspace(name).is_none()) {
            Some(name) => {
                Err(Error::NoSuchKeyspace { location, name: name.to_owned(), wall_ms: moment.wall_ms })
            }
            None => Ok((moment, catalog)),
        }
    }

    fn refused(&self, refusal: Refusal, when: &When) -> Error {
        let (index, location) = (&self.index, self.timeline.location());
        let newest = index.label(index.end_ms);
        let wanted = if let When::At(label) = when { *label } else { newest };
        match (refusal, when) {
            (Refusal::Damaged(time_ms), _) => self.unreachable(time_ms),
            (Refusal::Repeated(count), _) => Error::Repeated { wall_ms: wanted.wall_ms, count },
            (Refusal::Namesake(deletion), _) => Error::Namesake { deletion: deletion.into(), newest },
            (Refusal::NoSuchEvent, When::Before(id)) => Error::NoSuchEvent { location, id: id.clone() },
            (Refusal::NoMoment | Refusal::NoSuchEvent, _) => Error::NoMoment(location),
            (Refusal::OutsideWindow, _) => {
                let start_ms = index.wall_ms(index.start_ms.unwrap_or_default());
                Error::OutsideWindow { location, wanted, start_ms, end_ms: newest.wall_ms }
            }
        }
    }

    /// The error for a moment that damage has made unreachable.
    pub(crate) fn unreachable(&self, time_ms: i64) -> Error {
        let wanted = Label::at(self.index.wall_ms(time_ms));
        let mut causes = self.damage();
        if causes.is_empty() {
            causes.push("it is damaged: entries or a base are not where its index says".to_owned());
        }
        Error::Unreachable { location: self.timeline.location(), wanted, time_ms, causes, nearest: None }
    }

    /// What is wrong with the first few files that could not be read.
    pub(crate) fn damage(&self) -> Vec<String> {
        lock(&self.seen).damage.values().take(CAUSES_MAX).cloned().collect()
    }

    /// The shard as it was at `place` in `moment`.
    pub(crate) fn shard_at(
        &mut self,
        reader: &mut Reader,
        moment: &Moment,
        place: Place,
    ) -> Result<Shard, Error> {
        let replay = |replayer: &mut Replayer, route: &Route| {
            let mut shard = match replayer.load(place.group, &route.base)? {
                Ok(shard) => shard,
                damaged => return Ok(damaged),
            };
            Ok(replayer.apply(&mut shard, route)?.map(|()| shard))
        };
        reader
            .rebuild(self, place, moment.last_segment, replay)?
            .ok_or_else(|| self.unreachable(moment.time_ms))
    }

    /// The route that goes on from `place` up to the slot `last`, or else as far as there are entries.
    pub(crate) fn route_after(
        &mut self,
        reader: &mut Reader,
        place: Place,
        last: Option<u64>,
    ) -> Result<Route, Error> {
        let segment =
            self.stream(place.group)?.base_for(place.lineage, place.slot).map_or(0, |base| base.segment);
        let start = Base { lineage: place.lineage, slot: place.slot, segment, ..Base::default() };
        let route = reader.route_from(self, place.group, &start, last.unwrap_or(u64::MAX), u64::MAX)?;
        if last.is_some_and(|last| route.place.slot < last) {
            Err(self.unreachable(self.index.end_ms))
        } else {
            Ok(route)
        }
    }

    /// The shard as a base has it.
    pub(crate) fn load(&self, group: u64, base: &Base) -> Attempt<Shard> {
        let Stream { keyspace, model, .. } = self.stream(group)?;
        let history =
            self.models.iter().find(|known| known.name() == model).and_then(|known| known.history());
        let unknown =
            || Error::Unsupported { location: self.timeline.location(), what: format!("the model {model}") };
        let directory = destination::private_directory(&self.scratch)?;
        let replay =
            history.ok_or_else(unknown)?.replay(&directory.path().join("state"), self.timeline.keys());
        let mut replay = replay.map_err(|error| failed(keyspace, error))?;
        if let Some(stored) = &base.file {
            let (mut next_chunk, mut read) = (read_ahead(self.timeline.read_base(stored)), Ok(()));
            let bar = self.bar(0, format_args!("chunks of the base of {keyspace}"));
            bar.unset_length();
            let mut next =
                |_: u64| next_chunk().map_err(|error| read = Err(error)).ok()?.inspect(|_| bar.inc(1));
            let restored = replay.machine().restore(&mut next);
            bar.finish_and_clear();
            // The file's last frame follows the last chunk.
            let file = FileName::Base(stored.name.clone());
            if self.unless_damaged(&file, read.and_then(|()| next_chunk()))?.is_none() {
                return Ok(Err(Damaged::File(file)));
            }
            restored.map_err(|error| failed(keyspace, error))?;
        }
        if replay.machine().applied() != Slot(base.slot) {
            let why = format!("a base of keyspace {keyspace} is not at slot {}", base.slot);
            return Err(Error::Damaged { place: self.timeline.location(), why });
        }
        Ok(Ok(Shard { replay, keyspace: keyspace.clone(), _directory: directory }))
    }

    /// Applies the entries of a route whose base is the shard's state.
    pub(crate) fn apply(&self, shard: &mut Shard, route: &Route) -> Attempt<()> {
        let Shard { replay, keyspace, .. } = shard;
        self.feed(route, keyspace, |entries| {
            replay.machine().apply(entries).map_err(|error| failed(keyspace, error))
        })
    }

    /// Hands the entries of a route to `take`, in batches.
    pub(crate) fn feed(
        &self,
        route: &Route,
        keyspace: &str,
        mut take: impl FnMut(&[Entry]) -> Result<(), Error>,
    ) -> Attempt<()> {
        let mut next_block = read_ahead(self.records(route));
        let bar = self.bar(route.place.slot - route.base.slot, format_args!("entries of {keyspace}"));
        for BlockAt { piece, number, .. } in &route.blocks {
            let undecodable = || self.timeline.frames(&piece.file()).damaged("an entry cannot be decoded");
            let decode = |records: Option<Vec<Bytes>>| {
                records
                    .into_iter()
                    .flatten()
                    .map(node::decode_entry)
                    .collect::<Option<Vec<_>>>()
                    .ok_or_else(undecodable)
            };
            let Some(entries) = self.unless_damaged(&piece.file(), next_block().and_then(decode))? else {
                return Ok(Err(Damaged::Block(piece.clone(), *number)));
            };
            for batch in entries.chunks(BATCH_ENTRIES.get()) {
                take(batch)?;
                bar.inc(batch.len() as u64);
            }
        }
        bar.finish_and_clear();
        Ok(Ok(()))
    }

    /// For each block of a route, its records after the base and up to the route's end.
    pub(crate) fn records(&self, route: &Route) -> BoxStream<'static, Result<Vec<Bytes>, Error>> {
        let (replayer, last, mut reached) = (self.clone(), route.place.slot, route.base.slot);
        let read = move |BlockAt { piece, number, block }| {
            let (replayer, wanted) = (replayer.clone(), reached + 1..=last);
            reached = block.first.slot + block.count - 1;
            async move {
                let contents = replayer.contents(&piece).await?;
                let records = replayer.timeline.records(&piece, &contents, number).await?;
                Ok((block.first.slot..)
                    .zip(records)
                    .filter(|(slot, _)| wanted.contains(slot))
                    .map(|(_, it)| it)
                    .collect())
            }
        };
        stream::iter(route.blocks.clone()).map(read).buffered(BLOCKS_IN_FLIGHT).boxed()
    }

    async fn contents(&self, piece: &Piece) -> Result<Arc<Contents>, Error> {
        let known = lock(&self.seen).pieces.get(piece).cloned();
        match known {
            Some(contents) => Ok(contents),
            None => Ok(self.open(piece).await?.1),
        }
    }

    async fn open(&self, piece: &Piece) -> Result<(Header, Arc<Contents>), Error> {
        let (header, mut contents) = self.timeline.open_piece(piece).await?;
        let Seen { pieces, kept_bytes, .. } = &mut *lock(&self.seen);
        let contents = pieces.entry(piece.clone()).or_insert_with(|| {
            if *kept_bytes >= KEPT_BYTES_MAX.get() {
                contents.start = Bytes::new();
            }
            *kept_bytes += contents.start.len();
            contents.into()
        });
        Ok((header, contents.clone()))
    }

    /// `None` in the place of an error that says that `file` is missing or damaged. That is remembered.
    pub(crate) fn unless_damaged<T>(
        &self,
        file: &FileName,
        result: Result<T, Error>,
    ) -> Result<Option<T>, Error> {
        if let Some(error) = result.as_ref().err().filter(|error| error.is_damage()) {
            lock(&self.seen).damage.insert(file.clone(), error.to_string());
        }
        crate::files::unless_damaged(result)
    }

    pub(crate) fn stream(&self, group: u64) -> Result<&Stream, Error> {
        let lacking =
            || Error::Damaged { place: self.timeline.location(), why: format!("it lacks group {group}") };
        self.index.streams.get(&group).ok_or_else(lacking)
    }

    fn bar(&self, count: u64, what: impl std::fmt::Display) -> ProgressBar {
        // A name from the destination must not be read as a part of the bar's template.
        let what = what.to_string().replace(['{', '}'], "");
        if self.shows_progress { output::progress_bar(count, &what) } else { ProgressBar::hidden() }
    }
}

impl Files for Replayer {
    type Error = Error;

    fn header(&mut self, piece: &Piece) -> Result<Option<Arc<Header>>, Error> {
        let (replayer, wanted) = (self.clone(), piece.clone());
        self.unless_damaged(
            &piece.file(),
            wait_for(async move { Ok(replayer.open(&wanted).await?.0.into()) }),
        )
    }

    fn blocks(&mut self, pieces: &[Piece]) -> Result<Vec<Option<Vec<Block>>>, Error> {
        let replayer = self.clone();
        let read = move |piece: Piece| {
            let replayer = replayer.clone();
            async move {
                let blocks = replayer.contents(&piece).await.map(|contents| contents.blocks.clone());
                replayer.unless_damaged(&piece.file(), blocks)
            }
        };
        wait_for(stream::iter(pieces.to_vec()).map(read).buffered(HEADERS_IN_FLIGHT).boxed().try_collect())
    }

    fn check(&mut self, route: &Route) -> Attempt<()> {
        if let Some(stored) = &route.base.file {
            let (file, chunks) = (FileName::Base(stored.name.clone()), self.timeline.read_base(stored));
            if self.unless_damaged(&file, wait_for(chunks.map_ok(drop).try_collect::<()>()))?.is_none() {
                return Ok(Err(Damaged::File(file)));
            }
        }
        self.feed(route, &self.stream(route.place.group)?.keyspace, |_| Ok(()))
    }
}

pub(crate) fn failed(keyspace: &str, error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::Replay { keyspace: keyspace.to_owned(), source: error.into() }
}
