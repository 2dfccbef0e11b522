//! Replays history to several watchers from one read.

use std::collections::BTreeSet;

use etcd_machine::Revision;

use crate::watch_hub::frame::Frame;
use crate::watch_hub::index::{Index, Member, Target};
use crate::watch_hub::page_cache::{HistoryEvent, Page};
use crate::watch_hub::watcher::WatchFilter;

sim_hooks::knob! {
    /// A response is closed at the end of a revision once its events take so many bytes.
    const RESPONSE_BYTES: usize = 1 << 20, simulated: 64..=1024;
}

/// Several watchers that read the same page.
pub(super) struct Replay<'a> {
    watchers: Vec<Cursor<'a>>,
    index: Index<Position<'a>>,
    fragment_bytes: usize,
    done: Vec<Frame>,
}

/// Where in `watchers` one stands.
struct Position<'a> {
    at: usize,
    filter: &'a WatchFilter,
}

impl Member for Position<'_> {
    fn target(&self) -> &Target {
        &self.filter.target
    }
    fn is(&self, other: &Self) -> bool {
        self.at == other.at
    }
}

struct Cursor<'a> {
    filter: &'a WatchFilter,
    /// Where it goes on.
    next: Revision,
    /// The response being filled.
    open: Frame,
    open_bytes: usize,
}

impl<'a> Replay<'a> {
    /// `watchers` are ids, the revisions from which they read, and their wishes.
    pub(super) fn new(
        watchers: impl Iterator<Item = (i64, Revision, &'a WatchFilter)>,
        fragment_bytes: usize,
    ) -> Replay<'a> {
        let mut replay =
            Replay { watchers: Vec::new(), index: Index::default(), fragment_bytes, done: Vec::new() };
        for (watch_id, next, filter) in watchers {
            replay.index.insert(Position { at: replay.watchers.len(), filter });
            let open = Frame { watch_id, ..Frame::default() };
            replay.watchers.push(Cursor { filter, next, open, open_bytes: 0 });
        }
        replay
    }

    /// The responses with the page's events: whole revisions, several to a response (`WholeRevisions`). `revision` is the
    /// store's at the time of reading.
    pub(super) fn run(mut self, page: &Page, revision: Revision) -> Vec<Frame> {
        for of_revision in page.events.chunk_by(|a, b| a.revision == b.revision) {
            self.replay(of_revision);
        }
        for at in 0..self.watchers.len() {
            self.close(at);
        }
        for frame in &mut self.done {
            frame.revision = revision;
        }
        self.done
    }

    fn replay(&mut self, of_revision: &[HistoryEvent]) {
        let mut touched = BTreeSet::new();
        for event in of_revision {
            let Replay { index, watchers, .. } = self;
            index.wanting(&event.key, |Position { at, .. }| {
                let Some(watcher) = watchers.get_mut(*at) else { return };
                if event.revision >= watcher.next && watcher.filter.accepts(event.kind) {
                    let encoded = event.encoded(watcher.filter.prev_kv);
                    watcher.open_bytes += encoded.len();
                    watcher.open.events.push(encoded);
                    touched.insert(*at);
                }
            });
        }
        for at in touched {
            if self.watchers[at].open_bytes >= RESPONSE_BYTES.get() {
                self.close(at);
            }
        }
    }

    fn close(&mut self, at: usize) {
        let watcher = &mut self.watchers[at];
        let empty = Frame { watch_id: watcher.open.watch_id, ..Frame::default() };
        let frame = std::mem::replace(&mut watcher.open, empty);
        watcher.open_bytes = 0;
        if frame.events.is_empty() {
            return;
        }
        if watcher.filter.fragment {
            self.done.extend(frame.fragments(self.fragment_bytes));
        } else {
            self.done.push(frame);
        }
    }
}
