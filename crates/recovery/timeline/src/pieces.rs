//! The file of a segment, or of several that were merged.
//!
//! ```text
//!   piece := frame(header)  frame(records)*  frame(index)?        a merged file has no index, nor has a segment of 0.4.0
//! ```

use std::ops::Range;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use recovery_core::archive::index::Merge;
use recovery_core::archive::{Block, Header, Piece, Segment};
use types::Wire;

use crate::files::INDEX_BYTES_MAX;
use crate::threads::blocking;
use crate::{Error, Timeline};

/// The first request of a piece. Nearly every header fits, and all of a small piece.
const START_BYTES: u64 = 256 << 10;
const SOURCES_IN_FLIGHT: usize = 4;

/// Where the blocks of a piece are.
#[derive(Clone)]
pub(crate) struct Contents {
    pub(crate) blocks: Vec<Block>,
    /// Of each block's frame, and then of whatever follows them.
    offsets: Vec<u64>,
    /// The first bytes of the file, as far as they are kept.
    pub(crate) start: Bytes,
}

impl Timeline {
    pub(crate) fn encode_piece(&self, piece: &Piece, segment: &Segment, index: Option<&[u8]>) -> Bytes {
        let frames = self.frames(&piece.file());
        let blocks = segment
            .blocks
            .iter()
            .zip(1..)
            .map(|((_, records), number)| frames.seal(number, &records.to_bytes()));
        let mut sealed: Vec<_> = blocks.collect();
        let header = segment.header(sealed.iter().map(|frame| frame.len() as u64));
        sealed.insert(0, frames.seal(0, &header.to_payload()));
        sealed.extend(index.map(|index| frames.seal(segment.blocks.len() as u64 + 1, index)));
        sealed.concat().into()
    }

    pub(crate) async fn open_piece(&self, piece: &Piece) -> Result<(Header, Contents), Error> {
        let (file, frames) = (piece.file(), self.frames(&piece.file()));
        let mut start = self.read(&file, 0..START_BYTES).await?;
        let size = frames.size(&start)?.ok_or_else(|| frames.truncated())?;
        if size > start.len() && start.len() as u64 == START_BYTES {
            start = self.read(&file, 0..size as u64).await?;
        }
        let payload = frames.open(0, &start[..size.min(start.len())])?;
        let header =
            Header::from_payload(payload).ok_or_else(|| frames.damaged("its header cannot be decoded"))?;
        let mut offsets = vec![size as u64];
        for block in &header.blocks {
            offsets.push(offsets[offsets.len() - 1].saturating_add(block.bytes));
        }
        let blocks = header.blocks.clone();
        Ok((header, Contents { blocks, offsets, start }))
    }

    /// The records of the block with this position in the header.
    pub(crate) async fn records(
        &self,
        piece: &Piece,
        contents: &Contents,
        number: usize,
    ) -> Result<Vec<Bytes>, Error> {
        let frames = self.frames(&piece.file());
        let frame =
            self.part(piece, contents, contents.offsets[number]..contents.offsets[number + 1]).await?;
        let records = Vec::<Bytes>::from_bytes(frames.open(number as u64 + 1, &frame)?).ok();
        let records = records.filter(|records| records.len() as u64 == contents.blocks[number].count);
        records.ok_or_else(|| frames.damaged("an entry cannot be decoded"))
    }

    /// The payload of the frame after the blocks, if a file of this size has one.
    pub(crate) async fn trailer(&self, piece: &Piece, size: u64) -> Result<Option<Bytes>, Error> {
        let (frames, (_, contents)) = (self.frames(&piece.file()), self.open_piece(piece).await?);
        let (count, end) = (contents.blocks.len(), contents.offsets[contents.blocks.len()]);
        match size.checked_sub(end) {
            Some(0) => Ok(None),
            Some(1..=INDEX_BYTES_MAX) => {
                frames.open(count as u64 + 1, &self.part(piece, &contents, end..size).await?).map(Some)
            }
            _ => Err(frames.truncated()),
        }
    }

    /// Stores the contents of a merge's sources in one file. The sources stay.
    ///
    /// # Errors
    /// A source is damaged, or the store fails.
    pub fn merge<'a>(&'a self, Merge { sources, into }: &'a Merge) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let timeline = self.clone();
            let read = move |piece: Piece| timeline.clone().read_segment(piece);
            let mut segments = stream::iter(sources.clone()).map(read).buffered(SOURCES_IN_FLIGHT);
            let mut merged = Segment::default();
            while let Some(segment) = segments.try_next().await? {
                merged.merge(segment);
            }
            let (timeline, piece) = (self.clone(), into.piece.clone());
            let bytes = blocking(move || Ok(timeline.encode_piece(&piece, &merged, None))).await?;
            self.put(&into.piece.file(), bytes, None).await
        })
    }

    async fn read_segment(self, piece: Piece) -> Result<Segment, Error> {
        let (header, mut contents) = self.open_piece(&piece).await?;
        contents.start = self.part(&piece, &contents, 0..contents.offsets[contents.blocks.len()]).await?;
        let mut segment = Segment::default();
        segment.time_ms = header.time_ms;
        header.cuts.into_iter().for_each(|cut| segment.add_cut(cut));
        for (number, block) in header.blocks.iter().enumerate() {
            segment.append(block.first, self.records(&piece, &contents, number).await?);
        }
        Ok(segment)
    }

    async fn part(&self, piece: &Piece, contents: &Contents, range: Range<u64>) -> Result<Bytes, Error> {
        let kept = contents.start.len() as u64;
        let known = contents.start.slice(range.start.min(kept) as usize..range.end.min(kept) as usize);
        if range.end <= kept {
            return Ok(known);
        }
        let rest = self.read(&piece.file(), range.start.max(kept)..range.end).await?;
        Ok(if known.is_empty() { rest } else { [known, rest].concat().into() })
    }
}
