//! A log whose newest records are durable only in a [journal](crate::Journal), which several logs share.
//!
//! ```text
//!   log:       │ batch 7, mark │ batch 8, mark │                          │ batch 9: slots 41 to 44 │
//!   journal:                                   │ 9: 41, 42 │ 9: 43 │ 9: 44 │
//! ```
//!
//! Journaled records stay pending in memory, and the next batch writes them. So the log's files never hold unsynced data.
//!
//! Invariants:
//! - `MarkBeforeJournal`: a log journals only while its last batch has a mark. Opening it then replays the journal, or reports the tail as
//!   damaged. A log without a mark is complete by itself.
//! - `JournalOnlyAppends`: only records above the last slot are journaled. So damage to a journal costs the end of a log, and never a vote.
//! - `LostMarkIsNoticed`: the last batch before journaled records only appends, and the batch before it has a mark too. If the disk loses
//!   that last batch, the earlier mark leads to entries of a later batch, and the tail counts as damaged.

use std::fmt;

use bytes::Bytes;
use types::{Rope, Slot, SlotState, assert_invariant};

use super::Log;
use super::api::{LogOp, OpenLogError, Recovery, WriteLogError};
use super::state::after;
use crate::Disk;

/// Says where the records after a batch are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalMark {
    /// The journal's random id.
    pub journal: u64,
    /// Names this log's entries. It is drawn at random whenever the log is opened, so no other log's entries can match.
    pub stream: u64,
    /// No round of the journal below this one has such records.
    pub from: Slot,
}

/// Records of consecutive slots, which one log has appended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalEntry {
    /// As in the log's [`JournalMark`].
    pub stream: u64,
    /// The number of the log's batch that will hold them.
    pub batch: u64,
    /// The slot of the first record.
    pub first: Slot,
    /// As they are stored: sealed, if the log is encrypted.
    pub records: Vec<Bytes>,
}

types::wire_fields! {
    JournalMark { journal, stream, from }
    JournalEntry { stream, batch, first, records }
}

/// What a journal holds for one mark.
#[derive(Clone, Debug, Default)]
pub struct JournalStream {
    /// The readable entries, in order.
    pub entries: Vec<JournalEntry>,
    /// Why acknowledged entries may be missing.
    pub loss: Option<&'static str>,
}

/// The journal, as a log that is being opened sees it.
pub trait JournalSource: fmt::Debug + Send + Sync {
    /// The entries that follow `mark`. They must be durable.
    ///
    /// # Errors
    /// The journal cannot be read now. Damage is no error.
    fn stream(&self, mark: JournalMark) -> Result<JournalStream, OpenLogError>;
}

/// The mark in the last batch of an open log.
#[derive(Clone, Copy, Debug)]
pub(super) struct Continuation {
    pub stream: u64,
    /// Whether `LostMarkIsNoticed` holds.
    pub may_journal: bool,
}

impl JournalEntry {
    /// The size of its records.
    pub fn size_bytes(&self) -> u64 {
        self.records.iter().map(|record| record.len() as u64).sum()
    }
}

impl<D: Disk> Log<D> {
    /// The slot from which new records may be journaled; `None` if the next write must be synced here.
    pub fn journal_slot(&self) -> Option<Slot> {
        let may_journal = self.continuation.is_some_and(|continuation| continuation.may_journal);
        (may_journal && self.is_all_journaled()).then(|| after(self.state.last))
    }

    /// Whether the log works, and all that it has not synced was handed to the journal.
    pub fn is_all_journaled(&self) -> bool {
        !self.failed && !self.pending.rewrites && self.pending.journaled == self.pending.ops.len()
    }

    /// The size of the records that are held in memory until the next sync.
    pub fn pending_bytes(&self) -> u64 {
        self.pending.records_len as u64
    }

    /// Takes the records that were appended since the last sync or the last entry. They are durable once the journal has synced the entry.
    ///
    /// # Panics
    /// Unless they are consecutive records from [`journal_slot`](Log::journal_slot) on (`JournalOnlyAppends`).
    pub fn journal_entry(&mut self) -> JournalEntry {
        let continuation = self.continuation.filter(|continuation| continuation.may_journal);
        let pending = &mut self.pending;
        assert_invariant!(
            continuation.is_some(),
            MarkBeforeJournal,
            "batch {} follows no mark",
            self.chain.next
        );
        assert_invariant!(
            !pending.rewrites && pending.ops.len() == pending.records.len(),
            JournalOnlyAppends,
            "batch {} does more than append",
            self.chain.next
        );
        let records = Vec::from_iter(pending.records[pending.journaled..].iter().map(Rope::joined));
        pending.journaled = pending.records.len();
        JournalEntry {
            stream: continuation.map_or(0, |continuation| continuation.stream),
            batch: self.chain.next,
            first: Slot(after(self.state.last).0 - records.len() as u64),
            records,
        }
    }

    /// Copies the records after `mark` from the journal, and notes a loss, in one batch without a mark.
    pub(super) fn replay(
        &mut self,
        mark: JournalMark,
        journal: Option<&dyn JournalSource>,
        recovery: &mut Recovery,
    ) -> Result<(), OpenLogError> {
        let absent = || OpenLogError::Lost {
            fact: "the newest records are in a journal that was not given".to_owned(),
        };
        let JournalStream { entries, mut loss } = journal.ok_or_else(absent)?.stream(mark)?;
        let (mut puts, mut next) = (Vec::new(), after(self.state.last));
        // The log has written the entries of earlier batches itself.
        for entry in entries.into_iter().filter(|entry| entry.batch >= self.chain.next) {
            if entry.batch > self.chain.next || entry.first != next {
                loss = loss.or(Some("the journal's records do not follow the log's"));
                break;
            }
            for record in entry.records {
                recovery.records.push(SlotState::Ok(record.clone()));
                puts.push(LogOp::Put(next, record.into()));
                next = after(next);
            }
        }
        if let Some(loss) = loss {
            (self.state.tail_damaged, recovery.tail_damaged) = (true, true);
            recovery.damaged += 1;
            recovery.report.push(format!("{loss}; slots from {next} on may be lost"));
        }
        self.continuation = Some(Continuation { stream: mark.stream, may_journal: false });
        self.append(&puts).and_then(|()| self.sync()).map_err(|error| match error {
            WriteLogError::Disk(error) => OpenLogError::Disk(error),
            other => OpenLogError::Lost { fact: format!("the journal cannot be replayed ({other})") },
        })
    }
}
