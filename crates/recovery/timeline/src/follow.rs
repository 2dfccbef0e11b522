//! Reads a timeline as a mirror follows it: its newest cut, the bases, and the entries as they are stored.

use bytes::Bytes;
use futures_util::stream::{BoxStream, TryStreamExt};
use keyspaces::Catalog;
use report::failure::Failure;

use crate::index::{Copy, Place};
use crate::replay::Replayer;

type Chunks = BoxStream<'static, Result<Bytes, Failure>>;

impl Replayer {
    /// The time, the catalog and each group's place of the last cut.
    ///
    /// # Errors
    /// There is none, it cannot be read, or it lacks a group.
    pub async fn newest_cut(&self) -> Result<(i64, Catalog, Vec<Place>), Failure> {
        let moment = self.moment_at(self.index.end_ms).await?;
        if let Some(stale) = moment.positions.values().find(|position| position.is_stale) {
            return Err(Failure::new(format_args!(
                "the archive has a gap in keyspace {}",
                self.stream(stale.place.group)?.keyspace
            )));
        }
        // A cut that equals the one before it is not stored, so the last one holds until the end, unless a gap lasts.
        let time_ms = if self.index.gaps.iter().all(|gap| gap.to_ms.is_some()) {
            self.index.end_ms
        } else {
            moment.time_ms
        };
        Ok((time_ms, moment.catalog, moment.positions.values().map(|position| position.place).collect()))
    }

    /// The slot and the chunks of the newest base up to `place`. The empty state has no chunks.
    ///
    /// # Errors
    /// There is none.
    pub fn base_of(&self, place: Place) -> Result<(u64, Option<Chunks>), Failure> {
        let stream = self.stream(place.group)?;
        let base = stream
            .base_for(place.lineage, place.slot)
            .ok_or_else(|| self.lacks(&stream.keyspace, "a base"))?;
        Ok((base.slot, base.file.as_ref().map(|file| self.timeline.read_file(file))))
    }

    /// About `bytes_max` of the records after `after`, up to slot `last`, and the segment in which to go on. `segment` is what an earlier
    /// call has returned. `None` if retention has given them up.
    ///
    /// # Errors
    /// A file is missing or damaged.
    pub async fn records_after(
        &self,
        after: Place,
        last: u64,
        segment: Option<u64>,
        bytes_max: usize,
    ) -> Result<Option<(Vec<Bytes>, u64)>, Failure> {
        let stream = self.stream(after.group)?;
        let Some(base) = stream.base_for(after.lineage, after.slot) else { return Ok(None) };
        let (mut segment, mut next) = (base.segment.max(segment.unwrap_or_default()), after.slot + 1);
        let mut blocks = self.frames(
            Place { slot: next, ..after },
            last,
            segment..=self.index.next_segment.saturating_sub(1),
        );
        let (mut records, mut bytes) = (Vec::new(), 0);
        while next <= last && bytes < bytes_max {
            let block = blocks.try_next().await?.filter(|(stored, _)| stored.block.first.slot <= next);
            let (stored, frame) = block.ok_or_else(|| {
                self.lacks(&stream.keyspace, format_args!("the entries from slot {next} on"))
            })?;
            for record in self
                .records(stored, &frame)?
                .into_iter()
                .skip((next - stored.block.first.slot) as usize)
                .take((last + 1 - next) as usize)
            {
                (next, bytes) = (next + 1, bytes + record.len());
                records.push(record);
            }
            segment = stored.segment;
        }
        Ok(Some((records, segment)))
    }

    /// The last copy of the keyspace without a log that has this id, and its file.
    pub fn newest_copy(&self, id: u64) -> Option<(Copy, Chunks)> {
        let copy = self.index.copied.get(&id)?.copies.last()?;
        Some((copy.clone(), self.timeline.read_file(&copy.file)))
    }
}
