//! A journal: the appends of many logs, made durable by one write and one sync.
//!
//! It is a [`Log`] itself, so it tells torn writes from damage in the same way. Each slot holds one *round*.
//!
//! ```text
//!   round  := streams of the round before │ entries
//!   meta   := slot of the last round │ its streams
//! ```
//!
//! The streams of a round are thus stored apart from it, and a damaged round affects only the logs that wrote in it.
//!
//! A journal is written only by the process that created it. After a restart it is read, and removed once every log has replayed it.
//!
//! **Invariant** (`JournalLossIsDamage`): if an entry that follows a mark may be missing, its stream names a loss.

#[cfg(test)]
mod sweep;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use bytes::Bytes;
use types::{NodeId, Slot, SlotState, Wire};

use crate::log::remove_all;
use crate::{
    Disk, DiskError, Identity, JournalEntry, JournalMark, JournalSource, JournalStream, Log, LogOp,
    LogOptions, OpenLogError, WriteLogError,
};

/// The protocol number in a journal's headers. No consensus protocol has it.
const PROTOCOL: u8 = 126;

/// A journal that is being written.
#[derive(Debug)]
pub struct Journal<D: Disk> {
    id: u64,
    log: Log<D>,
    last: LastRound,
}

/// What a journal holds, in memory.
#[derive(Debug, Default)]
pub struct JournalContents {
    /// `None` if there is no journal, or nothing of it can be read.
    id: Option<u64>,
    first: Slot,
    next: Slot,
    /// The last round whose streams are unknown. Rounds from `next` on count too.
    unknown: Option<Slot>,
    /// By stream, the last damaged round that it wrote in.
    damaged: BTreeMap<u64, Slot>,
    entries: BTreeMap<u64, Vec<JournalEntry>>,
}

struct Round {
    previous_streams: Vec<u64>,
    entries: Vec<JournalEntry>,
}

#[derive(Debug, Default)]
struct LastRound {
    slot: Slot,
    streams: Vec<u64>,
}

types::wire_fields! {
    Round { previous_streams, entries }
    LastRound { slot, streams }
}

impl<D: Disk> Journal<D> {
    /// Creates a journal in place of whatever `disk` holds. No log may have a mark of an earlier one. `id` must be random.
    ///
    /// # Errors
    /// The disk failed.
    pub fn create(disk: D, id: u64, options: LogOptions) -> Result<Journal<D>, OpenLogError> {
        Journal::remove(&disk)?;
        let (log, _) = Log::open(disk, identity(id), options)?;
        Ok(Journal { id, log, last: LastRound::default() })
    }

    /// Removes the journal in `disk`, which no log may need any more.
    ///
    /// # Errors
    /// The disk failed.
    pub fn remove(disk: &D) -> Result<(), DiskError> {
        remove_all(disk)
    }

    /// The slot of the next round.
    pub fn next(&self) -> Slot {
        self.last.slot.next()
    }

    /// Bytes of its files.
    pub fn size_bytes(&self) -> u64 {
        self.log.size_bytes()
    }

    /// Durably writes one round, and drops the rounds below `keep_from`. No durable mark may begin below that.
    ///
    /// # Errors
    /// As [`Log::sync`]: the journal then refuses everything.
    pub fn write(
        &mut self,
        entries: Vec<JournalEntry>,
        keep_from: Option<Slot>,
    ) -> Result<(), WriteLogError> {
        let last =
            LastRound { slot: self.next(), streams: entries.iter().map(|entry| entry.stream).collect() };
        let round = Round { previous_streams: self.last.streams.clone(), entries };
        let mut ops = vec![LogOp::SetMeta(last.to_bytes()), LogOp::Put(last.slot, round.to_bytes().into())];
        ops.extend(keep_from.map(|slot| LogOp::CompactTo(slot.min(last.slot).prev())));
        self.log.append(&ops)?;
        self.log.sync()?;
        self.last = last;
        Ok(())
    }

    /// Reads the rounds from `from` on back, for a log that is opened again while the journal goes on.
    pub fn contents(&self, from: Slot) -> JournalContents {
        let first = from.max(self.log.first()).min(self.next());
        let read = |slot| self.log.read(Slot(slot), Slot(slot), 0).ok().and_then(|mut one| one.pop());
        JournalContents::of(self.id, first, (first.0..self.next().0).map(read), &self.last)
    }
}

impl JournalContents {
    /// Reads the journal that an earlier run left in `disk`, and makes what it finds durable. Also returns what was torn or damaged.
    ///
    /// # Errors
    /// The disk failed, or the journal has a newer format. Damage is no error.
    pub fn read<D: Disk>(
        disk: D,
        options: LogOptions,
    ) -> Result<(JournalContents, Vec<String>), OpenLogError> {
        let Some(id) = Log::stored_identity(&disk)?.map(|identity| identity.cluster) else {
            return Ok(Default::default());
        };
        let recovery = match Log::open(disk, identity(id), options) {
            Ok((_, recovery)) => recovery,
            Err(error @ (OpenLogError::Disk(_) | OpenLogError::Format { .. })) => return Err(error),
            Err(OpenLogError::Lost { fact }) => return Ok((JournalContents::default(), vec![fact])),
            Err(_) => {
                return Ok((JournalContents::default(), vec!["it has a file of another log".to_owned()]));
            }
        };
        let last = recovery.meta.ok().and_then(|meta| LastRound::from_bytes(meta).ok()).unwrap_or_default();
        let rounds = recovery.records.into_iter().map(SlotState::ok);
        let mut contents = JournalContents::of(id, recovery.first, rounds, &last);
        if recovery.tail_damaged {
            contents.unknown = Some(Slot(u64::MAX));
        }
        Ok((contents, recovery.report))
    }

    fn of(
        id: u64,
        first: Slot,
        rounds: impl Iterator<Item = Option<Bytes>>,
        last: &LastRound,
    ) -> JournalContents {
        let mut contents = JournalContents { id: Some(id), first, next: first, ..JournalContents::default() };
        // The round before this one, if it is damaged.
        let mut damaged = None;
        for round in rounds {
            let round = round.and_then(|bytes| Round::from_bytes(bytes).ok());
            if let Some(slot) = damaged.take() {
                contents.lose(slot, round.as_ref().map(|round| &round.previous_streams[..]));
            }
            damaged = round.is_none().then_some(contents.next);
            for entry in round.into_iter().flat_map(|round| round.entries) {
                contents.entries.entry(entry.stream).or_default().push(entry);
            }
            contents.next = Slot(contents.next.0.saturating_add(1));
        }
        if let Some(slot) = damaged {
            contents.lose(slot, (last.slot == slot).then_some(&last.streams));
        }
        contents
    }

    fn lose(&mut self, round: Slot, streams: Option<&[u64]>) {
        match streams {
            Some(streams) => self.damaged.extend(streams.iter().map(|stream| (*stream, round))),
            None => self.unknown = Some(round),
        }
    }

    fn loss(&self, mark: JournalMark) -> Option<&'static str> {
        if self.id != Some(mark.journal) {
            Some("the journal is missing or unreadable")
        } else if mark.from < self.first || mark.from > self.next {
            Some("the journal is older or newer than the log")
        } else if self.unknown.max(self.damaged.get(&mark.stream).copied()) >= Some(mark.from) {
            Some("the journal is damaged")
        } else {
            None
        }
    }
}

impl JournalSource for JournalContents {
    fn stream(&self, mark: JournalMark) -> Result<JournalStream, OpenLogError> {
        let entries = self.entries.get(&mark.stream).cloned().unwrap_or_default();
        Ok(JournalStream { entries, loss: self.loss(mark) })
    }
}

fn identity(id: u64) -> Identity {
    Identity { cluster: id, node: NodeId(0), protocol: PROTOCOL }
}
