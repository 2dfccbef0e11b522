//! Reads a timeline as a mirror follows it: its newest cut, the bases, and the entries as they are stored.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, TryStreamExt};
use keyspaces::Catalog;
use recovery_core::archive::When;
use recovery_core::archive::index::{Base, Copy, Place};
use sim_hooks::knob;

use crate::{Error, Replayer};

knob! {
    /// The headers of so many segments are read for one answer, unless none of them has an entry.
    const SEGMENTS_AT_ONCE: u64 = 64, simulated: 1..=4;
}

type Chunks = BoxStream<'static, Result<Bytes, Error>>;

/// A cut's wall-clock time, its catalog and each group's place.
type StoredCut = (i64, Catalog, Vec<Place>);

/// Records, and the segment in which to go on.
type RecordPage = (Vec<Bytes>, u64);

impl Replayer {
    /// The last cut. `Err` has a keyspace in which that cut has a gap.
    ///
    /// # Errors
    /// There is none, or it cannot be read.
    pub fn newest_cut(&self) -> BoxFuture<'_, Result<Result<StoredCut, String>, Error>> {
        Box::pin(async move {
            let (moment, catalog) = self.moment(&When::Newest, None).await?;
            if let Some(stale) = moment.positions.values().find(|position| position.is_stale) {
                return Ok(Err(self.stream(stale.place.group)?.keyspace.clone()));
            }
            // A cut that equals the one before it is not stored, so the last one holds until the end, unless a gap lasts.
            let time_ms =
                if self.index.lacking().next().is_none() { self.index.end_ms } else { moment.time_ms };
            Ok(Ok((
                self.index.wall_ms(time_ms),
                catalog,
                moment.positions.values().map(|it| it.place).collect(),
            )))
        })
    }

    /// The slot and the chunks of the newest base up to `place`. The empty state has no chunks.
    ///
    /// # Errors
    /// There is none.
    pub fn base_of(&self, place: Place) -> Result<(u64, Option<Chunks>), Error> {
        let base = self.stream(place.group)?.base_for(place.lineage, place.slot);
        let base = base.ok_or_else(|| self.unreachable(self.index.end_ms))?;
        Ok((base.slot, base.file.as_ref().map(|file| self.timeline.read_base(file))))
    }

    /// About `bytes_max` of the records after `after`, up to slot `last`, and the segment in which to go on. `segment` is what an earlier
    /// call has returned. `None` if retention has given them up, or if they are lost and a later base makes up for them.
    ///
    /// # Errors
    /// A file is missing or damaged.
    pub fn records_after(
        &self,
        after: Place,
        last: u64,
        segment: Option<u64>,
        bytes_max: usize,
    ) -> BoxFuture<'_, Result<Option<RecordPage>, Error>> {
        Box::pin(async move {
            let stream = self.stream(after.group)?;
            let Some(base) = stream.base_for(after.lineage, after.slot) else { return Ok(None) };
            let start = Base {
                slot: after.slot,
                segment: base.segment.max(segment.unwrap_or_default()),
                ..base.clone()
            };
            let route = self.with_reader(move |reader, files| {
                let near = reader.route_from(
                    files,
                    after.group,
                    &start,
                    last,
                    start.segment + SEGMENTS_AT_ONCE.get(),
                )?;
                if near.blocks.is_empty() {
                    reader.route_from(files, after.group, &start, last, u64::MAX)
                } else {
                    Ok(near)
                }
            });
            let mut route = route.await?;
            // Blocks are read ahead, so those beyond this answer would be fetched twice.
            let mut room = bytes_max as u64;
            route.blocks.retain(|at| {
                let fits = room > 0;
                room = room.saturating_sub(at.block.bytes);
                fits
            });
            let (mut blocks, mut records, mut reached) = (self.records(&route), Vec::new(), None);
            let mut bytes = 0;
            for at in &route.blocks {
                let Some(block) = self.unless_damaged(&at.piece.file(), blocks.try_next().await)?.flatten()
                else {
                    break;
                };
                bytes += block.iter().map(Bytes::len).sum::<usize>();
                records.extend(block);
                reached = Some(at.piece.first);
                if bytes >= bytes_max {
                    break;
                }
            }
            let has_later_base =
                stream.base_for(after.lineage, last).is_some_and(|later| later.slot > after.slot);
            match reached {
                None if !has_later_base => Err(self.unreachable(self.index.end_ms)),
                reached => Ok(reached.map(|segment| (records, segment))),
            }
        })
    }

    /// The last copy of the keyspace without a log that has this id, and its file. Its time is the timeline's, which never goes back.
    pub fn newest_copy(&self, id: u64) -> Option<(Copy, Chunks)> {
        let copy = self.index.copied.get(&id)?.copies.last()?;
        Some((copy.clone(), self.timeline.read_base(&copy.file)))
    }
}
