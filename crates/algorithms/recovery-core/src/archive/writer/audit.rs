//! Compares the destination with the index: it finds other writers, files that are missing, and files that can be deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use types::{Time, assert_invariant, planted};

use super::{Stop, Writer};
use crate::archive::index::Base;
use crate::archive::{FileName, Index, Inspection, millis};

#[derive(Debug, Default)]
pub(super) struct Audit {
    /// Named by the index, and not in the destination.
    pub(super) missing: BTreeSet<FileName>,
    /// What was stored when the running audit began. Its listing must have all of that.
    pub(super) expected: Option<Arc<Index>>,
    /// How many files the last audit has found due for deletion.
    pub(super) overdue: usize,
    /// A time of the timeline at which the marker needed no renewal.
    marked_ms: Option<i64>,
    /// When each file that nothing names was first seen so.
    unnamed: BTreeMap<FileName, Time>,
}

impl Audit {
    pub(super) fn new(index: &Index) -> Audit {
        Audit { marked_ms: index.start_ms.map(|_| index.end_ms), ..Audit::default() }
    }

    /// Whether a file is missing that the moments after `base` need.
    pub(super) fn affects(&self, base: &Base) -> bool {
        self.missing.iter().any(|file| match file {
            FileName::Base(name) => base.file.as_ref().is_some_and(|own| own.name == *name),
            FileName::Log(piece) => piece.last >= base.segment,
            FileName::Index(_) => false,
        })
    }
}

impl Writer {
    /// `is_home` says whether the destination still has its marker. Returns the files to delete.
    pub(super) fn audit(&mut self, now: Time, found: &Inspection, is_home: bool) -> Vec<FileName> {
        let Some(expected) = self.audit.expected.take() else { return Vec::new() };
        let mut named = self.recorder.index.named();
        let is_missing = |file: &FileName| named.contains(file) && !found.listing.contains_key(file);
        let mut missing: BTreeSet<_> = expected.named().into_iter().filter(is_missing).collect();
        for stored in expected.files() {
            let file = FileName::Base(stored.name.clone());
            missing
                .extend(found.listing.get(&file).is_some_and(|bytes| *bytes != stored.bytes).then_some(file));
        }
        if let Some(stop) = self.reason_to_stop(found, is_home || missing.is_empty()) {
            self.stop(stop);
            return Vec::new();
        }
        if !missing.is_subset(&self.audit.missing) {
            // The newest cut may have been in one of them.
            self.recorder.last_cut = None;
        }
        self.audit.missing = missing;
        // Only now is it known which bases lead on to the next.
        self.recorder.has_new_files |= self
            .recorder
            .index
            .thin_bases(millis(self.settings.retention), &|base| !self.audit.affects(base));
        let Some(visible) = self.uploads.visible() else { return Vec::new() };
        visible.into_iter().for_each(|index| named.extend(index.named()));
        named.insert(FileName::Index(self.id.clone()));
        // A merge that seemed to fail may have stored its file, and the next attempt has the same name.
        let merges = self.jobs.merging.clone().into_iter().chain(self.recorder.index.next_merge(&self.id));
        named.extend(merges.map(|merge| merge.into.piece.file()));
        let unnamed = found
            .listing
            .keys()
            .filter(|file| !named.contains(file) && file.writer().as_ref() <= Some(&self.id));
        let seen = std::mem::take(&mut self.audit.unnamed);
        self.audit.unnamed =
            unnamed.map(|file| (file.clone(), seen.get(file).copied().unwrap_or(now))).collect();
        let is_due = |since: Time| {
            planted!(DeletesAtOnce in self.settings.bugs => return true);
            now.since(since) >= self.settings.deletion_delay
        };
        let due: Vec<_> = self
            .audit
            .unnamed
            .iter()
            .filter(|(_, since)| is_due(**since))
            .map(|(file, _)| file.clone())
            .collect();
        assert_invariant!(!due.iter().any(|file| named.contains(file)), DeletedLongAfter, "{due:?}");
        self.audit.overdue = due.len();
        due
    }

    /// Whether to write the marker after this audit. Renewals fall on fixed times of the timeline, so a new writer keeps the schedule. A
    /// lost marker is replaced only beside all of the timeline's files, which an empty mount point does not have.
    pub(super) fn take_marker_renewal(&mut self, found: &Inspection, is_home: bool) -> bool {
        let Some(stored) = self.uploads.stored.as_ref().filter(|it| it.start_ms.is_some()) else {
            return false;
        };
        let period = |time_ms| time_ms / self.settings.renewal_age_ms();
        let is_old =
            self.audit.marked_ms.replace(stored.end_ms).is_some_and(|ms| period(ms) < period(stored.end_ms));
        let has_segments = found.listing.keys().any(|file| matches!(file, FileName::Log(_)));
        let is_lost = found.destination.is_none() && has_segments;
        self.stop.is_none() && if is_home { is_old } else { is_lost }
    }

    fn reason_to_stop(&self, found: &Inspection, is_in_place: bool) -> Option<Stop> {
        let is_outranked = found.heads.first().is_some_and(|main| main.writer > self.id);
        let is_split = found.heads.len() > 1;
        planted!(OutranksRivals in self.settings.bugs => let is_split = false);
        if is_outranked || is_split {
            return Some(Stop::Rival);
        }
        (found.listing.is_empty() || !is_in_place).then_some(Stop::Vanished)
    }
}
