//! Stores the last writes of a keyspace that is about to be deleted, without waiting for the interval.

use std::collections::BTreeMap;

use types::Time;

use super::{Output, Writer};
use crate::archive::{Cut, Index};

/// By keyspace.
#[derive(Debug, Default)]
pub(super) struct Drains(BTreeMap<String, Stage>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// It needs a cut that was begun after `since`.
    Cutting {
        since: Time,
        is_copied: bool,
    },
    /// The keyspace has no log, and needs a copy that is begun from now on.
    AwaitingCopy,
    Copying,
    /// It needs the flush with this number.
    Storing(u64),
}

impl Drains {
    pub(super) fn awaits_copy(&self, keyspace: &str) -> bool {
        self.0.get(keyspace) == Some(&Stage::AwaitingCopy)
    }

    pub(super) fn begin_copy(&mut self, keyspace: &str) {
        if self.awaits_copy(keyspace) {
            self.0.insert(keyspace.to_owned(), Stage::Copying);
        }
    }
}

impl Writer {
    /// Hurries all writes that `keyspace` has had until `now` to the destination. [`Output::Drained`] follows.
    pub fn drain(&mut self, now: Time, keyspace: String) {
        self.drains.0.insert(keyspace, Stage::Cutting { since: now, is_copied: false });
        self.outputs.push_back(Output::WantCut);
    }

    pub(super) fn note_cut_for_drains(&mut self, cut: &Cut) {
        for (keyspace, stage) in &mut self.drains.0 {
            let Stage::Cutting { since, is_copied } = *stage else { continue };
            if cut.began < Some(since) {
                continue;
            }
            if !is_copied && cut.layout.copied.values().any(|copied| copied == keyspace) {
                *stage = Stage::AwaitingCopy;
            } else {
                *stage = Stage::Storing(self.uploads.count + 1);
                self.recorder.is_urgent = true;
            }
        }
    }

    /// A moment has only the copies that were complete by then, so another cut must follow.
    pub(super) fn note_copy_for_drains(&mut self, now: Time, keyspace: &str, has_succeeded: bool) {
        let Some(stage @ Stage::Copying) = self.drains.0.get_mut(keyspace) else { return };
        if has_succeeded {
            *stage = Stage::Cutting { since: now, is_copied: true };
            self.outputs.push_back(Output::WantCut);
        } else {
            self.drains.0.remove(keyspace);
            self.outputs.push_back(Output::Drained { keyspace: keyspace.to_owned(), is_whole: false });
        }
    }

    /// The flush with this number has stored `index`.
    pub(super) fn finish_drains(&mut self, flush: u64, index: &Index) {
        self.drains.0.retain(|keyspace, stage| {
            let is_stored = matches!(*stage, Stage::Storing(number) if number <= flush);
            if is_stored {
                let is_whole = index.start_ms.is_some() && index.lacking().all(|lacking| lacking != keyspace);
                self.outputs.push_back(Output::Drained { keyspace: keyspace.clone(), is_whole });
            }
            !is_stored
        });
    }
}
