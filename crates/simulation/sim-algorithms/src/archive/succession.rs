//! The one history that a new, empty cluster may get from a destination, by the rules of `docs/reference/backups.md`.
//!
//! A restore is not told which cluster is production, so this model is not told either. It decides from the stored files, from who
//! wrote them, and from the simulator's clock. It does not read `Origin::seen`, by which the product decides.

use std::collections::{BTreeMap, BTreeSet};

use recovery_core::archive::{Bugs, Cause, FileName, Head, Index, WriterId};
use types::Time;

use super::cluster::Cluster;
use super::store::{Store, Timeline};

#[derive(Default)]
pub(super) struct Succession {
    writers: BTreeMap<WriterId, Writer>,
    /// When the last cut of each index was taken, by the writer that added the cut and by its time in the timeline.
    cuts: BTreeMap<(WriterId, i64), Time>,
    /// When the destination got the first file of each timeline.
    begun: BTreeMap<String, Time>,
}

struct Writer {
    cluster: u64,
    disk: String,
    /// Its own clock when it began.
    wall_ms: i64,
}

/// What one writer has left in one timeline.
struct History<'a> {
    timeline: &'a str,
    head: Head,
    writer: &'a Writer,
    begun: Time,
    /// `None` if it has no moment.
    last_cut: Option<Time>,
}

impl Succession {
    pub fn note_writer(&mut self, id: &WriterId, cluster: &Cluster, wall_ms: i64) {
        self.writers.insert(id.clone(), Writer { cluster: cluster.id, disk: cluster.disk.clone(), wall_ms });
    }

    pub fn note_index(&mut self, index: &Index, cluster: &Cluster) {
        let taken = cluster.history.iter().rfind(|taken| Some(taken.id) == index.last_cut_id);
        if let Some((writer, taken)) = writer_at(index, index.end_ms).zip(taken) {
            self.cuts.entry((writer.clone(), index.end_ms)).or_insert(taken.at);
        }
    }

    pub fn note_timelines(&mut self, store: &Store, now: Time) {
        for name in store.share.timelines.keys() {
            if !self.begun.contains_key(name) {
                self.begun.insert(name.clone(), now);
            }
        }
    }

    pub fn cluster_of(&self, writer: &WriterId) -> Option<u64> {
        self.writers.get(writer).map(|writer| writer.cluster)
    }

    pub fn has_only(&self, cluster: u64) -> bool {
        self.writers.values().all(|writer| writer.cluster == cluster)
    }

    /// The timeline and the writer of each history that nothing has superseded. A restore must refuse unless there is exactly one.
    pub fn current<'a>(&'a self, store: &'a Store) -> Vec<(&'a str, WriterId)> {
        let all = store.share.timelines.iter().flat_map(|(name, timeline)| self.histories(name, timeline));
        let (restorable, without_moment): (Vec<_>, Vec<_>) = all.partition(|it| it.last_cut.is_some());
        let current: Vec<_> =
            restorable.iter().filter(|it| !restorable.iter().any(|later| it.ended_before(later))).collect();
        let rivals = without_moment.iter().filter(|fork| current.iter().any(|it| fork.contests(it)));
        current.iter().copied().chain(rivals).map(|it| (it.timeline, it.head.writer.clone())).collect()
    }

    /// The history of the greatest writer, and of each writer of another cluster that went on beside the greater ones.
    fn histories<'a>(&'a self, name: &'a str, timeline: &Timeline) -> Vec<History<'a>> {
        let ids: BTreeSet<_> = timeline.files.keys().filter_map(FileName::writer).collect();
        let mut histories: Vec<History<'a>> = Vec::new();
        for id in ids.iter().rev() {
            let writer = &self.writers[id];
            if histories.iter().any(|it| it.writer.cluster == writer.cluster) {
                continue;
            }
            let mut found =
                timeline.inspect_only(&|file| file.writer().as_ref() == Some(id), Bugs::default());
            let Some(head) = found.heads.pop() else { continue };
            if histories.iter().any(|later| self.was_taken_over(&head, &later.head)) {
                continue;
            }
            let end_ms = head.index.end_ms;
            let last_cut = writer_at(&head.index, end_ms).map(|id| self.cuts[&(id.clone(), end_ms)]);
            histories.push(History { timeline: name, head, writer, begun: self.begun[name], last_cut });
        }
        histories
    }

    /// Whether the next writer in `later` has all cuts of `head`, or began after them. Within a timeline the writers' clocks decide
    /// that, because the files are otherwise those of a deposed leader whose last uploads came late.
    fn was_taken_over(&self, head: &Head, later: &Head) -> bool {
        let end_ms = head.index.end_ms;
        later.index.handovers.iter().find(|it| it.writer > head.writer).is_some_and(|next| {
            end_ms <= next.from_ms || head.index.wall_ms(end_ms) <= self.writers[&next.writer].wall_ms
        })
    }
}

impl History<'_> {
    fn ended_before(&self, later: &History<'_>) -> bool {
        self.begun < later.begun && self.last_cut.is_some_and(|at| at <= later.begun)
    }

    /// Whether this timeline, which has no moment yet, shows that another cluster went on beside `other`.
    fn contests(&self, other: &History<'_>) -> bool {
        let may_continue_it = self.writer.disk == other.writer.disk && other.ended_before(self);
        let is_other_history = match self.head.index.origin.as_ref().map(|origin| origin.cause) {
            Some(Cause::Foreign) => true,
            Some(Cause::Lost | Cause::Diverged) => !may_continue_it,
            _ => false,
        };
        // Names are in the order in which the first files were sent, and a first file may arrive late.
        let is_later = self.timeline > other.timeline && self.begun > other.begun;
        is_other_history && is_later && self.writer.cluster != other.writer.cluster
    }
}

/// The writer that added the cut at `time_ms`; `None` if the index has no moment then.
pub(super) fn writer_at(index: &Index, time_ms: i64) -> Option<&WriterId> {
    let handover = index.handovers.iter().rfind(|handover| handover.from_ms < time_ms)?;
    (index.start_ms?..=index.end_ms).contains(&time_ms).then_some(&handover.writer)
}
