//! Collects the effects of one entry as commands, with each step as one transaction.

use std::sync::Arc;

use crate::output::Output;
use crate::state::{Libraries, State};
use crate::store::Name;

const MULTI: &[u8] = b"*1\r\n$5\r\nMULTI\r\n";
const EXEC: &[u8] = b"*1\r\n$4\r\nEXEC\r\n";

/// While it is off, it costs a branch for each write.
#[derive(Debug, Default)]
pub(crate) struct Recorder {
    is_on: bool,
    out: Output,
    /// Beyond this it gives up.
    bytes_max: usize,
    /// The keys that may have changed, and whose changes have not been recorded, each with its database.
    touched: Vec<(u8, Name)>,
    /// The followers' database. Every entry selects its own, so a follower can begin at any.
    selected: Option<u8>,
    /// Where the open step begins in `out`, and how many commands it has.
    step_start: usize,
    step_commands: usize,
    /// The function libraries that followers have.
    libraries: Option<Arc<Libraries>>,
    has_flush: bool,
    is_interrupted: bool,
}

/// What an entry, or its part before or after a mark, adds to the stream.
#[derive(Debug)]
pub(crate) enum Recorded {
    Commands {
        bytes: Vec<u8>,
        /// Whether one of them empties a database.
        has_flush: bool,
    },
    /// The stream cannot express it, so followers need a new snapshot.
    Interruption,
}

impl Recorder {
    pub(crate) fn start(&mut self, state: &State, bytes_max: usize) {
        let libraries = Some(state.libraries().clone());
        *self = Recorder { is_on: true, bytes_max, libraries, ..Recorder::default() };
    }

    /// Turns it off. `None` if it has not been started.
    pub(crate) fn finish(&mut self) -> Option<Recorded> {
        if !self.is_on && !self.is_interrupted {
            return None;
        }
        let Recorder { out, has_flush, is_interrupted, .. } = std::mem::take(self);
        Some(if is_interrupted {
            Recorded::Interruption
        } else {
            Recorded::Commands { bytes: out.bytes, has_flush }
        })
    }

    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.is_on
    }

    /// Whether so many more bytes may be recorded.
    pub(super) fn has_room(&self, bytes: u64) -> bool {
        self.out.bytes.len() as u64 + bytes <= self.bytes_max as u64
    }

    /// Gives up: what happens from here on cannot be sent.
    pub(crate) fn interrupt(&mut self) {
        if self.is_on {
            *self = Recorder { is_interrupted: true, ..Recorder::default() };
        }
    }

    /// Notes that a key may change.
    #[inline]
    pub(crate) fn touch(&mut self, db: u8, key: &[u8]) {
        if self.is_on && self.touched.last().is_none_or(|(last_db, last)| *last_db != db || **last != *key) {
            self.touched.push((db, Name::new(key)));
        }
    }

    /// The touched keys, each once. The caller records what has become of them.
    pub(super) fn take_touched(&mut self) -> Vec<(u8, Name)> {
        let mut touched = std::mem::take(&mut self.touched);
        touched.sort_unstable();
        touched.dedup();
        touched
    }

    /// Returns whether followers have other libraries than these, which they are about to get.
    pub(super) fn replace_libraries(&mut self, libraries: &Arc<Libraries>) -> bool {
        let outdated = self.libraries.as_mut().filter(|known| !Arc::ptr_eq(known, libraries));
        outdated.map(|known| *known = libraries.clone()).is_some()
    }

    /// Records a command on the keys of `db`.
    #[inline]
    pub(crate) fn command(&mut self, db: u8, args: &[&[u8]]) {
        self.command_with(db, args, args[..0].iter());
    }

    /// The same, with further arguments.
    #[inline]
    pub(crate) fn command_with(
        &mut self,
        db: u8,
        head: &[&[u8]],
        tail: impl ExactSizeIterator<Item: AsRef<[u8]>>,
    ) {
        if self.is_on {
            self.select(db);
            self.write(head, tail);
        }
    }

    /// Records a command that needs no database.
    pub(crate) fn global_command(&mut self, args: &[&[u8]]) {
        if self.is_on {
            self.write(args, args[..0].iter());
        }
    }

    /// Records that a database was emptied.
    pub(crate) fn flush(&mut self, db: u8) {
        self.command(db, &[b"FLUSHDB"]);
        self.has_flush |= self.is_on;
    }

    /// Makes the commands since the last call one transaction.
    pub(super) fn end_step(&mut self) {
        if std::mem::take(&mut self.step_commands) > 1 {
            self.out.bytes.splice(self.step_start..self.step_start, MULTI.iter().copied());
            self.out.bytes.extend_from_slice(EXEC);
        }
        self.step_start = self.out.bytes.len();
    }

    /// Withdraws the open step.
    pub(crate) fn undo_step(&mut self) {
        self.out.bytes.truncate(self.step_start);
        self.touched.clear();
        (self.selected, self.step_commands) = (None, 0);
    }

    fn select(&mut self, db: u8) {
        if self.selected.replace(db) != Some(db) {
            self.out.bulks(["SELECT", itoa::Buffer::new().format(db)].into_iter());
        }
    }

    fn write(&mut self, head: &[&[u8]], tail: impl ExactSizeIterator<Item: AsRef<[u8]>>) {
        self.out.array(head.len() + tail.len());
        head.iter().for_each(|arg| self.out.bulk(arg));
        tail.for_each(|arg| self.out.bulk(arg.as_ref()));
        self.step_commands += 1;
        if !self.has_room(0) || self.out.has_overflowed() {
            self.interrupt();
        }
    }
}
