//! What the streams and the journal's thread share.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::sync::Arc;
use std::thread::ThreadId;
use std::time::Instant;

use storage::JournalEntry;
use types::Slot;

use crate::Event;

/// Passes an event to a stream's owner. It is called without any lock.
pub(crate) type Listener = Arc<dyn Fn(Event) + Send + Sync>;

pub(crate) struct State {
    /// Whether the logs that an earlier run may have marked are in `unsettled`.
    pub is_listed: bool,
    /// The names of the replicas' directories whose logs may have a mark without a pin.
    pub unsettled: BTreeSet<OsString>,
    pub unsettled_changed: Instant,
    /// A name for each [`Stream`](crate::Stream).
    pub claimed: Vec<OsString>,
    /// The log that the journal's thread has open.
    pub replaying: Option<OsString>,
    /// Streams of running replicas. The thread ends with the last.
    pub listeners: usize,
    pub thread: Option<ThreadId>,
    pub is_sleeping: bool,
    /// A stream has found no journal while syncs should be shared.
    pub is_wanted: bool,
    /// The id and the next round of the journal that is being written.
    pub active: Option<(u64, Slot)>,
    /// By the first round that is needed, and the stream.
    pub pins: BTreeMap<(Slot, u64), Pin>,
    pub queue: Vec<Submission>,
    /// Counts the bytes that were submitted, with the overhead of their rounds.
    pub position: u64,
    /// About where the oldest round that is kept begins.
    pub kept_position: u64,
}

/// A log whose last batch has a mark, or is about to.
pub(crate) struct Pin {
    pub listener: Listener,
    pub since: Instant,
    pub position: u64,
    /// Whether it was told to flush.
    pub is_asked: bool,
}

pub(crate) struct Submission {
    pub entry: JournalEntry,
    pub write: u64,
    pub listener: Listener,
}

impl State {
    pub fn new() -> State {
        State {
            is_listed: false,
            unsettled: BTreeSet::new(),
            unsettled_changed: Instant::now(),
            claimed: Vec::new(),
            replaying: None,
            listeners: 0,
            thread: None,
            is_sleeping: false,
            is_wanted: false,
            active: None,
            pins: BTreeMap::new(),
            queue: Vec::new(),
            position: 0,
            kept_position: 0,
        }
    }

    /// Whether no log needs the journal's files, or can come to need them.
    pub fn is_unused(&self) -> bool {
        self.active.is_none() && self.pins.is_empty() && self.unsettled.is_empty()
    }
}
