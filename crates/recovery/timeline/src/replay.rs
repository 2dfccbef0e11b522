//! Rebuilds one shard from a base and the entries after it.
//!
//! The machine runs on a thread that may block, and a task fetches a few blocks ahead of it. Memory holds those and the machine.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use indicatif::ProgressBar;
use keyspaces::Model;
use keyspaces::history::Replay;
use node::Summary;
use report::failure::{Failure, chain};
use report::output;
use state_machine::Content;
use tempfile::TempDir;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use types::{Batch, Epoch, Slot, Wire};

use crate::files::{LOG, Timeline};
use crate::index::{Base, Index, Place, Stream};
use crate::moment::When;
use crate::segment::Block;

const HEADERS_IN_FLIGHT: usize = 16;
const BLOCKS_IN_FLIGHT: usize = 4;

/// Entries are applied in batches of so many.
const BATCH_ENTRIES: usize = 128;

type Entries = [(Epoch, Content)];

/// Replays the groups of one timeline. Cheap to clone.
#[derive(Clone)]
pub struct Replayer {
    pub(crate) timeline: Timeline,
    pub(crate) index: Arc<Index>,
    pub(crate) models: Arc<[Arc<dyn Model>]>,
    /// Where machines keep their files.
    scratch: PathBuf,
    shows_progress: bool,
    /// The blocks of the segments whose headers were read.
    blocks: Arc<Mutex<BTreeMap<u64, Arc<[StoredBlock]>>>>,
}

#[derive(Clone, Copy)]
pub(crate) struct StoredBlock {
    pub(crate) block: Block,
    pub(crate) segment: u64,
    frame: u64,
    offset: u64,
}

/// A shard that is being replayed.
pub(crate) struct Shard {
    pub(crate) replay: Box<dyn Replay>,
    keyspace: String,
    group: u64,
    base: Base,
    /// Dropped after the machine.
    _directory: TempDir,
}

impl Replayer {
    /// `scratch` is a directory with room for the largest shard that is stored on disk.
    pub fn new(timeline: Timeline, index: Index, models: &[Arc<dyn Model>], scratch: PathBuf) -> Replayer {
        Replayer {
            timeline,
            index: Arc::new(index),
            models: models.into(),
            scratch,
            shows_progress: false,
            blocks: Arc::default(),
        }
    }

    /// The same, with progress bars on a terminal.
    #[must_use]
    pub fn showing_progress(self) -> Replayer {
        Replayer { shows_progress: true, ..self }
    }

    /// Every change of `key` in a keyspace after the moment `since_ms`, in order. It replays all of the keyspace's shards from there.
    ///
    /// # Errors
    /// A file is missing or damaged, or the keyspace has no log.
    pub async fn changes_of(
        &self,
        keyspace: &str,
        key: &[u8],
        since_ms: Option<i64>,
    ) -> Result<Vec<Summary>, Failure> {
        let start_ms = self.index.start_ms.unwrap_or_default();
        let since = self
            .moment(&When::At(since_ms.map_or(start_ms, |since_ms| since_ms.max(start_ms))), None)
            .await?;
        let groups: Vec<_> = self
            .index
            .streams
            .iter()
            .filter(|(_, it)| it.keyspace == keyspace)
            .map(|(group, _)| *group)
            .collect();
        if groups.is_empty() {
            return Err(Failure::new(format_args!(
                "{} has no log of a keyspace {keyspace:?}",
                self.timeline.location()
            )));
        }
        let key = key.to_vec();
        self.blocking(move |replayer| {
            let mut changes = Vec::new();
            for group in groups {
                let (stream, from) =
                    (replayer.stream(group)?, since.positions.get(&group).map(|position| position.place));
                if from.is_some() || stream.ended_ms.is_none_or(|ended_ms| ended_ms > since.time_ms) {
                    replayer.trace(group, from, &key, &mut changes)?;
                }
            }
            changes.sort_by_key(|change| change.time);
            Ok(changes)
        })
        .await
    }

    fn trace(
        &self,
        group: u64,
        from: Option<Place>,
        key: &[u8],
        changes: &mut Vec<Summary>,
    ) -> Result<(), Failure> {
        let stream = self.stream(group)?;
        for lineage in from.map_or(0, |from| from.lineage)..=stream.lineage {
            let first = stream.bases.iter().find(|base| base.lineage == lineage).map(|base| base.slot);
            let Some(slot) = from.filter(|from| from.lineage == lineage).map(|from| from.slot).or(first)
            else {
                continue;
            };
            let mut shard = self.shard_at(Place { group, lineage, slot }, u64::MAX)?;
            self.feed(&mut shard, None, u64::MAX, &mut |replay, entries| {
                for entry in entries {
                    let found = replay.trace(key, entry).map_err(|error| chain(&error))?;
                    let Content::Commands(payload) = &entry.1 else { continue };
                    let time = || Batch::from_bytes(payload.clone()).unwrap_or_default().wall;
                    let slot = replay.machine().applied();
                    changes.extend(found.into_iter().map(|change| Summary { slot, time: time(), ..change }));
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Runs `work` on a thread that may block.
    pub(crate) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Replayer) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let replayer = self.clone();
        tokio::task::spawn_blocking(move || work(&replayer)).await.map_err(Failure::new)?
    }

    /// The shard as it was at `place`. No segment after `last_segment` is read. Blocks.
    pub(crate) fn shard_at(&self, place: Place, last_segment: u64) -> Result<Shard, Failure> {
        let stream = self.stream(place.group)?;
        let base = stream
            .base_for(place.lineage, place.slot)
            .ok_or_else(|| self.lacks(&stream.keyspace, "a base"))?;
        let mut shard = self.load(place.group, base)?;
        self.advance(&mut shard, Some(place.slot), last_segment).map(|()| shard)
    }

    /// The shard as a base has it. Blocks.
    pub(crate) fn load(&self, group: u64, base: &Base) -> Result<Shard, Failure> {
        let Stream { keyspace, model, .. } = self.stream(group)?;
        let history =
            self.models.iter().find(|known| known.name() == model).and_then(|known| known.history());
        let history = history
            .ok_or_else(|| Failure::new(format_args!("this program cannot replay the model {model}")))?;
        let directory = destination::private_directory(&self.scratch)?;
        let replay = history.replay(&directory.path().join("state"), self.timeline.keys());
        let mut replay = replay.map_err(|error| Failure::new(chain(&error)))?;
        if let Some(file) = &base.file {
            let (mut chunks, mut failure) = (fetched(self.timeline.read_file(file)), None);
            let bar = self.bar(0, format_args!("chunks of the base of {keyspace}"));
            bar.unset_length();
            let mut next = |_: u64| {
                chunks.blocking_recv()?.map_err(|error| failure = Some(error)).ok().inspect(|_| bar.inc(1))
            };
            let restored = replay.machine().restore(&mut next);
            bar.finish_and_clear();
            // The file's last frame follows the last chunk.
            if let Some(failure) = failure.or_else(|| chunks.blocking_recv()?.err()) {
                return Err(failure);
            }
            restored.map_err(|error| {
                Failure::new(format_args!("cannot load the base {}: {}", file.name, chain(&error)))
            })?;
        }
        if replay.machine().applied() != Slot(base.slot) {
            return Err(self.lacks(keyspace, format_args!("the base at slot {}", base.slot)));
        }
        Ok(Shard { replay, keyspace: keyspace.clone(), group, base: base.clone(), _directory: directory })
    }

    /// Applies the entries up to `upto`, or all that there are. Blocks.
    pub(crate) fn advance(
        &self,
        shard: &mut Shard,
        upto: Option<u64>,
        last_segment: u64,
    ) -> Result<(), Failure> {
        self.feed(shard, upto, last_segment, &mut |replay, entries| {
            replay.machine().apply(entries).map_err(|error| chain(&error))
        })
    }

    fn feed(
        &self,
        shard: &mut Shard,
        upto: Option<u64>,
        last_segment: u64,
        apply: &mut dyn FnMut(&mut dyn Replay, &Entries) -> Result<(), String>,
    ) -> Result<(), Failure> {
        let (mut next, last) = (shard.replay.machine().applied().0 + 1, upto.unwrap_or(u64::MAX));
        if next > last {
            return Ok(());
        }
        let segments = shard.base.segment..=last_segment.min(self.index.next_segment.saturating_sub(1));
        let mut blocks = fetched(self.frames(
            Place { group: shard.group, lineage: shard.base.lineage, slot: next },
            last,
            segments,
        ));
        let total = upto.unwrap_or(self.stream(shard.group)?.slot).saturating_sub(next - 1);
        let bar = self.bar(total, format_args!("entries of {}", shard.keyspace));
        while next <= last
            && let Some(block) = blocks.blocking_recv()
        {
            let (stored, frame) = block?;
            let Some(known) = next.checked_sub(stored.block.first.slot) else {
                return Err(self.lacks(&shard.keyspace, format_args!("the entries from slot {next} on")));
            };
            let entries = self.decode(stored, &frame)?;
            let wanted = entries.get(known as usize..).unwrap_or_default();
            for batch in wanted[..(last - next).saturating_add(1).min(wanted.len() as u64) as usize]
                .chunks(BATCH_ENTRIES)
            {
                apply(&mut *shard.replay, batch)
                    .map_err(|why| Failure::new(format_args!("cannot replay {}: {why}", shard.keyspace)))?;
                next += batch.len() as u64;
                bar.inc(batch.len() as u64);
            }
        }
        bar.finish_and_clear();
        match upto {
            Some(last) if next <= last => {
                Err(self.lacks(&shard.keyspace, format_args!("the entries from slot {next} on")))
            }
            _ => Ok(()),
        }
    }

    fn decode(&self, stored: StoredBlock, frame: &[u8]) -> Result<Vec<(Epoch, Content)>, Failure> {
        let frames = self.timeline.frames(LOG, &self.segment_name(stored.segment)?);
        let entries: Option<Vec<_>> =
            self.records(stored, frame)?.into_iter().map(node::decode_entry).collect();
        entries.ok_or_else(|| frames.damaged("an entry cannot be decoded"))
    }

    pub(crate) fn records(&self, stored: StoredBlock, frame: &[u8]) -> Result<Vec<Bytes>, Failure> {
        let frames = self.timeline.frames(LOG, &self.segment_name(stored.segment)?);
        let records = Vec::<Bytes>::from_bytes(frames.open(stored.frame, frame)?).ok();
        records
            .filter(|records| records.len() as u64 == stored.block.count)
            .ok_or_else(|| frames.damaged("an entry cannot be decoded"))
    }

    /// The blocks that have entries from `first` up to slot `last`, in order, each with its frame.
    pub(crate) fn frames(
        &self,
        first: Place,
        last: u64,
        segments: RangeInclusive<u64>,
    ) -> BoxStream<'static, Result<(StoredBlock, Bytes), Failure>> {
        let is_wanted = move |stored: &StoredBlock| {
            let Block { first: start, count, .. } = stored.block;
            (start.group, start.lineage) == (first.group, first.lineage)
                && start.slot <= last
                && start.slot.saturating_add(count) > first.slot
        };
        let (lister, reader) = (self.clone(), self.clone());
        let listed = stream::iter(segments)
            .map(move |segment| lister.clone().blocks_of(segment))
            .buffered(HEADERS_IN_FLIGHT);
        let wanted = listed.map_ok(move |blocks| {
            stream::iter(blocks.iter().copied().filter(is_wanted).map(Ok).collect::<Vec<_>>())
        });
        wanted
            .try_flatten()
            .map_ok(move |stored| reader.clone().frame_of(stored))
            .try_buffered(BLOCKS_IN_FLIGHT)
            .boxed()
    }

    async fn frame_of(self, stored: StoredBlock) -> Result<(StoredBlock, Bytes), Failure> {
        let range = stored.offset..stored.offset.saturating_add(stored.block.bytes);
        Ok((stored, self.timeline.read_segment(&self.segment_name(stored.segment)?, range).await?))
    }

    async fn blocks_of(self, segment: u64) -> Result<Arc<[StoredBlock]>, Failure> {
        let known = || self.blocks.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(blocks) = known().get(&segment) {
            return Ok(blocks.clone());
        }
        let (header, mut end) = self.timeline.header(&self.segment_name(segment)?).await?;
        let locate = |(block, frame): (Block, u64)| {
            let offset = end;
            end = end.saturating_add(block.bytes);
            StoredBlock { block, segment, frame, offset }
        };
        let blocks: Arc<[_]> = header.blocks.into_iter().zip(1..).map(locate).collect();
        known().insert(segment, blocks.clone());
        Ok(blocks)
    }

    /// Checks the header of every segment that is kept.
    pub(crate) async fn read_headers(&self) -> Result<(), Failure> {
        let (replayer, segments) = (self.clone(), self.index.first_segment..self.index.next_segment);
        let headers = stream::iter(segments)
            .map(move |segment| replayer.clone().blocks_of(segment))
            .buffered(HEADERS_IN_FLIGHT);
        headers.map_ok(drop).try_collect().await
    }

    pub(crate) fn segment_name(&self, segment: u64) -> Result<String, Failure> {
        let location = self.timeline.location();
        self.index
            .segment_name(segment)
            .ok_or_else(|| Failure::new(format_args!("{location} lacks segment {segment}")))
    }

    pub(crate) fn stream(&self, group: u64) -> Result<&Stream, Failure> {
        let location = self.timeline.location();
        self.index
            .streams
            .get(&group)
            .ok_or_else(|| Failure::new(format_args!("{location} lacks group {group}")))
    }

    pub(crate) fn lacks(&self, keyspace: &str, what: impl std::fmt::Display) -> Failure {
        Failure::new(format_args!(
            "{} is damaged: keyspace {keyspace} lacks {what}",
            self.timeline.location()
        ))
    }

    fn bar(&self, count: u64, what: impl std::fmt::Display) -> ProgressBar {
        // A name from the destination must not be read as a part of the bar's template.
        let what = what.to_string().replace(['{', '}'], "");
        if self.shows_progress { output::progress_bar(count, &what) } else { ProgressBar::hidden() }
    }
}

/// Runs a stream in a task, a few items ahead of a thread that blocks.
fn fetched<T: Send + 'static>(
    mut items: BoxStream<'static, Result<T, Failure>>,
) -> mpsc::Receiver<Result<T, Failure>> {
    let (sender, receiver) = mpsc::channel(2);
    Handle::current().spawn(async move {
        while let Some(item) = items.next().await
            && sender.send(item).await.is_ok()
        {}
    });
    receiver
}
