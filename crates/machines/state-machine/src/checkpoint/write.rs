//! Cutting a snapshot into chunks.

use bytes::Bytes;
use storage::Space;
use types::{Epoch, Slot, Wire};

use super::{FORMAT, MAGIC, Tally};
use crate::machine::{Fatal, Record, Snapshot};

/// A chunk ends with the record that reaches this many bytes; one longer record makes it longer.
const CHUNK_BYTES: usize = 256 * 1024;

/// Cuts a snapshot into chunks.
#[derive(Debug)]
pub struct CheckpointWriter<S> {
    snapshot: S,
    at: (Slot, Epoch),
    membership: Option<Bytes>,
    /// Where each chunk starts, as far as that is known: any of these can be made.
    starts: Vec<Position>,
    chunk_bytes: usize,
}

#[derive(Clone, Debug, Default)]
struct Position {
    after: Option<(Space, Bytes)>,
    tally: Tally,
}

impl<S: Snapshot> CheckpointWriter<S> {
    pub(crate) fn new(snapshot: S, at: (Slot, Epoch), membership: Option<Bytes>) -> CheckpointWriter<S> {
        CheckpointWriter {
            snapshot,
            at,
            membership,
            starts: vec![Position::default()],
            chunk_bytes: CHUNK_BYTES,
        }
    }

    /// The same writer, for code that serves any machine.
    pub fn boxed(self) -> CheckpointWriter<Box<dyn Snapshot>> {
        let CheckpointWriter { snapshot, at, membership, starts, chunk_bytes } = self;
        CheckpointWriter { snapshot: Box::new(snapshot), at, membership, starts, chunk_bytes }
    }

    /// Cuts chunks of another size, for tests. Only before the first chunk is made.
    #[must_use]
    pub fn with_chunk_bytes(self, chunk_bytes: usize) -> CheckpointWriter<S> {
        CheckpointWriter { chunk_bytes, ..self }
    }

    /// Cuts the state where every other replica in this state does: for protocols that compare it chunk by chunk. Only
    /// before the first chunk is made.
    #[must_use]
    pub fn cut_alike(self) -> CheckpointWriter<S> {
        self.with_chunk_bytes(CHUNK_BYTES)
    }

    /// The last slot whose effect the checkpoint holds, and the epoch of that slot's entry.
    pub fn at(&self) -> (Slot, Epoch) {
        self.at
    }

    /// The payload of the latest membership entry up to that slot.
    pub fn membership(&self) -> Option<Bytes> {
        self.membership.clone()
    }

    /// See [`Snapshot::digest`].
    ///
    /// # Errors
    /// [`Fatal`] if the state cannot be read.
    pub fn digest(&self, mut goes_on: impl FnMut(u64) -> bool) -> Result<Option<u128>, Fatal> {
        self.snapshot.digest(&mut goes_on)
    }

    /// The digest that a mirror and its source compare: see [`Snapshot::mirrored_part`].
    ///
    /// # Errors
    /// [`Fatal`] if the state cannot be read.
    pub fn mirrored_digest(&self) -> Result<u128, Fatal> {
        let mut tally = Tally::default();
        for record in self.snapshot.records(None)? {
            self.snapshot.mirrored_part(record?).iter().for_each(|part| tally.add(part));
        }
        Ok(tally.digest())
    }

    /// Returns chunk `index` and whether it is the last. The first time chunks must be asked for in order;
    /// any earlier chunk may be asked for again. `None` if `index` is out of that order.
    ///
    /// # Errors
    /// [`Fatal`] if the state cannot be read.
    pub fn chunk(&mut self, index: u64) -> Result<Option<(Bytes, bool)>, Fatal> {
        let Some(start) = usize::try_from(index).ok().and_then(|index| self.starts.get(index)) else {
            return Ok(None);
        };
        let (chunk, end) = self.cut(index, start.clone())?;
        let last = end.is_none();
        if let Some(end) = end
            && index + 1 == self.starts.len() as u64
        {
            self.starts.push(end);
        }
        Ok(Some((chunk, last)))
    }

    /// Makes the chunk that begins at a position, and finds where the next one begins unless it is the last.
    fn cut(&self, index: u64, from: Position) -> Result<(Bytes, Option<Position>), Fatal> {
        let Position { after, mut tally } = from;
        let mut rows = self.snapshot.records(after.clone())?;
        let (mut records, mut count, mut end) = (Vec::with_capacity(self.chunk_bytes), 0u32, after);
        let last = loop {
            if records.len() >= self.chunk_bytes {
                break rows.next().transpose()?.is_none();
            }
            let Some(row) = rows.next().transpose()? else { break true };
            encode_row(&row, &mut records);
            tally.add(&row);
            count += 1;
            end = Some((row.space, row.key));
        };
        let mut out = Vec::with_capacity(records.len() + 64);
        out.extend_from_slice(&MAGIC);
        out.extend_from_slice(&[FORMAT, u8::from(last)]);
        index.encode(&mut out);
        count.encode(&mut out);
        out.append(&mut records);
        if last {
            tally.records.encode(&mut out);
            tally.digest().encode(&mut out);
        }
        crc32c::crc32c(&out).encode(&mut out);
        Ok((Bytes::from(out), (!last).then_some(Position { after: end, tally })))
    }
}

fn encode_row(Record { space, key, value }: &Record, out: &mut Vec<u8>) {
    out.push(space.0);
    key.encode(out);
    value.encode(out);
}
