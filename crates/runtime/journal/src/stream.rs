//! One replica's use of the journal.

use std::ffi::OsString;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use sim_hooks::{planted, reached};
use storage::{JournalEntry, JournalMark, JournalSource};
use types::Slot;
use types::sync::{IgnorePoison, lock};

use crate::state::{Listener, Pin, State, Submission};
use crate::{GROUPS, Journal};

/// What an entry takes in a round besides its records, about.
const ENTRY_OVERHEAD_BYTES: u64 = 64;

/// What the journal tells the owner of a [`Stream`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The entry with this number is durable, and so are all before it.
    Durable(u64),
    /// The log should [sync](Stream::sync) itself, so that old rounds can be dropped.
    Flush,
    /// A write or sync of the journal has failed. No entry that is not durable yet will be.
    Failed {
        /// What the disk said.
        reason: String,
        /// Whether the disk is full.
        is_full: bool,
    },
}

/// Ties one log to its member's journal, from before the log is opened until after it is closed.
pub struct Stream {
    journal: Arc<Journal>,
    /// Of the replica's directory.
    name: OsString,
    id: u64,
    listener: Option<Listener>,
    /// The first round that the log's mark needs.
    pin: Option<Slot>,
    /// Whether other groups were busy at its last write.
    is_contended: bool,
}

impl Stream {
    /// For the replica in `directory`. `None` unless that is in the `groups` of a data directory: group 0 has no journal.
    ///
    /// # Errors
    /// The data directory cannot be listed.
    pub fn claim(directory: &Path) -> io::Result<Option<Stream>> {
        let groups = directory.parent().filter(|groups| groups.ends_with(GROUPS));
        let (Some(data_dir), Some(name)) = (groups.and_then(Path::parent), directory.file_name()) else {
            return Ok(None);
        };
        let (journal, name) = (Journal::of(&data_dir.join(".")), name.to_owned());
        let mut state = journal.state();
        if !state.is_listed {
            state.unsettled.extend(journal.list_unsettled()?);
            (state.is_listed, state.unsettled_changed) = (true, Instant::now());
        }
        while state.replaying.as_ref() == Some(&name) {
            state = journal.has_finished.wait(state).ignore_poison();
        }
        state.claimed.push(name.clone());
        drop(state);
        Ok(Some(Stream { journal, name, id: rand::random(), listener: None, pin: None, is_contended: false }))
    }

    /// What the log must be opened with.
    pub fn source(&self) -> Arc<dyn JournalSource> {
        self.journal.clone()
    }

    /// The log is open, so it has replayed the journal.
    pub fn opened(&self) {
        let mut state = self.journal.state();
        if state.unsettled.remove(&self.name) {
            state.unsettled_changed = Instant::now();
            self.journal.wake(state);
            self.journal.remove_if_unused();
        }
    }

    /// Lets the log use the journal from now on. `listener` runs on the journal's thread, and holds up all groups meanwhile.
    pub fn listen(&mut self, listener: impl Fn(Event) + Send + Sync + 'static) {
        let mut state = self.journal.state();
        if self.listener.replace(Arc::new(listener)).is_none() {
            state.listeners += 1;
            self.journal.has_finished.notify_all();
        }
        if !state.unsettled.is_empty() {
            self.journal.start_thread(&mut state);
        }
    }

    /// The log is about to be written. This decides whether it shares its syncs.
    pub fn note_write(&mut self) {
        self.is_contended = !self.journal.limits.needs_contention
            || lock(&self.journal.contention).note(self.id, Instant::now);
    }

    /// Whether appends should be [submitted](Stream::submit), if the log allows it.
    pub fn is_sharing(&self) -> bool {
        self.is_contended && self.pin.is_some() && self.journal.is_accepting.load(Ordering::Relaxed)
    }

    /// Whether the log depends on the journal.
    pub fn is_pinned(&self) -> bool {
        self.pin.is_some()
    }

    /// Queues an entry for the next round. Never waits for a disk. [`Event::Durable`] names `write`.
    pub fn submit(&self, entry: JournalEntry, write: u64) {
        let Some(listener) = self.listener.clone() else { return };
        planted!(JournalAcknowledgesEarly => listener(Event::Durable(write)));
        let mut state = self.journal.state();
        if state.active.is_none() {
            return; // the stream is pinned, so it hears of the failure
        }
        state.position += entry.size_bytes() + ENTRY_OVERHEAD_BYTES;
        if state.position - state.kept_position > 2 * self.journal.limits.rollover_bytes {
            reached!("the journal is given up because its logs flush too slowly");
            self.journal.is_accepting.store(false, Ordering::Relaxed);
        }
        state.queue.push(Submission { entry, write, listener });
        if state.is_sleeping {
            drop(state);
            // The caller may be about to run further groups, whose entries should share this sync.
            scheduler::flush_after_round(&self.journal);
        }
    }

    /// Has the log sync itself through `sync`, with a mark if it `may_share` and its syncs should be shared.
    ///
    /// # Errors
    /// That of `sync`. The log may then have either mark, so the pin stays.
    pub fn sync<E>(
        &mut self,
        may_share: bool,
        sync: impl FnOnce(Option<JournalMark>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mark = if may_share && self.is_contended { self.new_mark() } else { None };
        sync(mark)?;
        let Some(from) = self.pin.take() else { return Ok(()) };
        let mut state = self.journal.state();
        let old = state.pins.remove(&(from, self.id));
        if let Some(mark) = mark {
            self.pin = self.insert_pin(&mut state, mark.from);
        }
        if old.is_some_and(|old| old.is_asked) || state.active.is_none() {
            self.journal.wake(state);
        }
        Ok(())
    }

    /// `None` while there is no journal to use. An existing pin covers the new mark too.
    fn new_mark(&mut self) -> Option<JournalMark> {
        self.listener.as_ref()?;
        let mut state = self.journal.state();
        let Some((journal, from)) = state.active else {
            state.is_wanted = true;
            self.journal.start_thread(&mut state);
            return None;
        };
        if !self.journal.is_accepting.load(Ordering::Relaxed) {
            return None;
        }
        self.pin = self.pin.or_else(|| self.insert_pin(&mut state, from));
        Some(JournalMark { journal, stream: self.id, from })
    }

    fn insert_pin(&self, state: &mut State, from: Slot) -> Option<Slot> {
        let (listener, position) = (self.listener.clone()?, state.position);
        state
            .pins
            .insert((from, self.id), Pin { listener, since: Instant::now(), position, is_asked: false });
        Some(from)
    }
}

impl Drop for Stream {
    /// The last running replica waits for the journal's thread, so that a clean stop leaves no journal.
    fn drop(&mut self) {
        let journal = &self.journal;
        let mut state = journal.state();
        if let Some(from) = self.pin {
            state.pins.remove(&(from, self.id));
            state.unsettled.insert(self.name.clone());
            state.unsettled_changed = Instant::now();
        }
        if let Some(at) = state.claimed.iter().position(|name| *name == self.name) {
            state.claimed.swap_remove(at);
        }
        if self.listener.is_none() {
            return;
        }
        state.listeners -= 1;
        journal.has_work.notify_one();
        while state.listeners == 0 && state.thread.is_some_and(|thread| thread != std::thread::current().id())
        {
            state = journal.has_finished.wait(state).ignore_poison();
        }
    }
}
