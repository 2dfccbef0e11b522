//! Reads each group's entries up to the newest cut that waits, and records the cuts as soon as their entries are there.
//!
//! A log may have been replaced before this writer began, or while its group was absent from the cuts. Its stream then goes on only if the log
//! has the last archived entry. If that entry cannot be compared, the stream needs a new base.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use types::{ColdSort, Time, assert_invariant, planted};

use super::{Output, Read, Stop, Wanted, Writer};
use crate::archive::index::Stamp;
use crate::archive::{Cut, Index};

/// A segment is sealed once it has this much, and reading pauses until it is.
pub(super) const SEGMENT_BYTES: usize = 8 << 20;
const READS_IN_FLIGHT: usize = 16;
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// While the destination is away, every second cut is dropped whenever there are this many.
const CUTS_MAX: usize = 512;

const COMPACTED: &str = "the log was compacted before it was archived";
const UNCOMPARABLE: &str = "the last archived entry could not be compared with the log";
const REPLACED: &str = "a repair has replaced entries that were archived";

#[derive(Debug)]
pub(super) struct Shipping {
    stage: Stage,
    /// A cut that was begun from here on is later than all that the timeline had.
    opened: Time,
    /// Of any other cut, the id must be above this.
    known_id: i64,
    /// Oldest first.
    waiting: VecDeque<Cut>,
    /// The stamp of the first, once the recorder has followed it.
    followed: Option<Stamp>,
    feeds: BTreeMap<u64, Feed>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// No cut has shown yet that the logs are as long as the timeline.
    AwaitingCut,
    /// The last entry of each group is being compared with its log.
    Comparing,
    Confirmed,
}

/// The reading of one group's log.
#[derive(Clone, Copy, Debug, Default)]
struct Feed {
    /// Its slot in the newest cut that has it.
    target: u64,
    /// The slot that the timeline had when it was opened.
    inherited: u64,
    /// Whether the timeline's last entry must be compared with the log, which a repair may have changed.
    is_suspect: bool,
    /// Whether the stream ends with a new base, whose last entry is still to be read for its fingerprint.
    wants_fingerprint: bool,
    /// Whether the newest cut lacks the group.
    is_absent: bool,
    is_reading: bool,
    failure: Option<Failure>,
}

#[derive(Clone, Copy, Debug)]
struct Failure {
    since: Time,
    /// `None` once the next attempt is due.
    retry_at: Option<Time>,
}

impl Shipping {
    pub(super) fn new(opened: Time, index: &Index) -> Shipping {
        let feeds =
            index.live_streams().filter(|(_, stream)| stream.broken.is_none()).map(|(group, stream)| {
                let target = stream
                    .restorable
                    .filter(|(lineage, _)| *lineage == stream.lineage)
                    .map_or(0, |(_, slot)| slot);
                (group, Feed { target, inherited: stream.slot, is_suspect: true, ..Feed::default() })
            });
        // A new timeline takes no earlier cut: if it follows a repair, that cut's entries may be gone.
        let known_id =
            if index.streams.is_empty() { i64::MAX } else { index.last_cut_id.unwrap_or(index.end_ms) };
        Shipping {
            stage: Stage::AwaitingCut,
            opened,
            known_id,
            waiting: [].into(),
            followed: None,
            feeds: feeds.collect(),
        }
    }

    pub(super) fn next_retry(&self) -> Option<Time> {
        self.feeds.values().filter_map(|feed| feed.failure?.retry_at).min()
    }

    pub(super) fn is_confirmed(&self) -> bool {
        self.stage == Stage::Confirmed
    }

    /// Whether the last cut that has `group` is the newest.
    pub(super) fn has_leader(&self, group: u64) -> bool {
        self.feeds.get(&group).is_some_and(|feed| !feed.is_absent)
    }

    /// The broken stream of `group` will go on from a checkpoint of the log as it is now.
    pub(super) fn restart(&mut self, group: u64) {
        let feed = self.feeds.entry(group).or_default();
        (feed.is_suspect, feed.wants_fingerprint) = (false, true);
    }

    pub(super) fn target(&self, group: u64) -> u64 {
        self.feeds.get(&group).map_or(0, |feed| feed.target)
    }
}

impl Writer {
    /// Takes a cut. Give it those of earlier leaders first, in their order.
    pub fn handle_cut(&mut self, cut: Cut) {
        let is_fresh = cut.began >= Some(self.shipping.opened);
        let is_behind = |group: &&u64| {
            let least = |feed: &Feed| if is_fresh { feed.target.max(feed.inherited) } else { feed.target };
            self.shipping.feeds.get(group).is_some_and(|feed| cut.slots[group] < least(feed))
        };
        let behind: Vec<_> = cut.slots.keys().filter(is_behind).copied().collect();
        if !is_fresh && (cut.id <= self.shipping.known_id || !behind.is_empty()) {
            return;
        }
        behind.into_iter().for_each(|group| self.diverge(group));
        let Shipping { stage, waiting, feeds, .. } = &mut self.shipping;
        for (group, feed) in feeds.iter_mut() {
            feed.is_absent = !cut.slots.contains_key(group);
            feed.is_suspect |= feed.is_absent;
            if feed.is_absent {
                // If it is being repaired, the slots that are not read yet may get other entries than the earlier cuts had.
                let read = self.recorder.index.streams.get(group).map_or(0, |stream| stream.slot);
                for earlier in waiting.iter_mut().filter(|earlier| earlier.slots.get(group) > Some(&read)) {
                    earlier.slots.remove(group);
                }
                self.jobs.drop_base_after(*group, read);
                self.recorder.drop_bases_ahead(*group);
            }
        }
        for (group, slot) in &cut.slots {
            feeds.entry(*group).or_default().target = *slot;
        }
        if is_fresh && *stage == Stage::AwaitingCut {
            *stage = Stage::Comparing;
        }
        if waiting.len() >= CUTS_MAX {
            *waiting = waiting.drain(..).step_by(2).collect();
        }
        waiting.push_back(cut);
    }

    /// Takes the answer to an [`Output::Read`].
    pub fn handle_read(&mut self, now: Time, wanted: Wanted, read: Read) {
        let Wanted { group, after, last, .. } = wanted;
        let Some(feed) = self.shipping.feeds.get_mut(&group) else { return };
        feed.is_reading = false;
        let Some(stream) = self.recorder.index.streams.get_mut(&group) else { return };
        if stream.broken.is_some() || (stream.slot, stream.fingerprint) != (after, wanted.fingerprint) {
            return;
        }
        if matches!(read, Read::Unavailable) {
            let since = feed.failure.map_or(now, |failure| failure.since);
            feed.failure = Some(Failure { since, retry_at: Some(now + RETRY_DELAY) });
            return;
        }
        feed.failure = None;
        feed.wants_fingerprint = false;
        let was_suspect = std::mem::replace(&mut feed.is_suspect, feed.is_absent) && after > 0;
        match read {
            Read::Entries { .. } if was_suspect && wanted.fingerprint.is_none() => {
                self.recorder.break_stream(group, UNCOMPARABLE)
            }
            Read::Entries { fingerprint, .. } if last == after => stream.fingerprint = Some(fingerprint),
            Read::Entries { records, fingerprint, changes } => {
                assert_invariant!(
                    after + records.len() as u64 <= last,
                    CutsAreCovered,
                    "more entries than {wanted:?}"
                );
                self.recorder.append(group, records, fingerprint);
                changes.into_iter().for_each(|change| self.recorder.add_change(group, change));
            }
            Read::Compacted if last > after || was_suspect => self.recorder.break_stream(group, COMPACTED),
            Read::Replaced => self.diverge(group),
            Read::Compacted | Read::Unavailable => {}
        }
    }

    /// The log of `group` does not continue the timeline.
    fn diverge(&mut self, group: u64) {
        let can_fork = true;
        planted!(OutranksRivals in self.settings.bugs => let can_fork = false);
        if can_fork {
            return self.stop(Stop::Diverged);
        }
        self.recorder.break_stream(group, REPLACED);
        self.shipping.feeds.entry(group).and_modify(|feed| feed.inherited = 0);
        self.shipping.waiting.iter_mut().for_each(|cut| _ = cut.slots.remove(&group));
    }

    /// Whether the logs are known to continue the timeline (`ConfirmedFirst`). A shard that does not answer is compared later.
    pub(super) fn confirm(&mut self, now: Time) -> bool {
        let is_open = |(group, feed): (&u64, &Feed)| {
            self.must_compare(*group, feed) && (*group == 0 || !self.has_given_up(now, feed))
        };
        if self.shipping.stage == Stage::Comparing && !self.shipping.feeds.iter().any(is_open) {
            self.shipping.stage = Stage::Confirmed;
        }
        self.shipping.is_confirmed()
    }

    pub(super) fn record_cuts(&mut self, now: Time) {
        while self.recorder.draft_bytes() < SEGMENT_BYTES
            && let Some(cut) = self.shipping.waiting.front()
        {
            planted!(OneCutForEachUpload in self.settings.bugs => if self.uploads.has_new_cut { return });
            let stamp = *self.shipping.followed.get_or_insert_with(|| self.recorder.follow(cut));
            if cut.slots.iter().any(|(group, slot)| self.awaits(now, *group, *slot)) {
                return;
            }
            let Some(mut cut) = self.shipping.waiting.pop_front() else { return };
            self.shipping.followed = None;
            cut.slots.retain(|group, _| {
                self.shipping.feeds.get(group).is_none_or(|it| !self.must_compare(*group, it))
            });
            self.recorder.add_cut(stamp, &cut);
            self.uploads.has_new_cut = true;
            self.note_cut_for_drains(&cut);
            let is_needed = |group: &u64| cut.layout.logged.contains_key(group);
            self.shipping.feeds.retain(|group, feed| is_needed(group) || !feed.is_absent);
        }
    }

    /// Groups that the oldest cut waits for come first.
    pub(super) fn start_reads(&mut self, now: Time) {
        for failure in self.shipping.feeds.values_mut().filter_map(|feed| feed.failure.as_mut()) {
            failure.retry_at.take_if(|retry_at| *retry_at <= now);
        }
        let Shipping { stage, waiting, feeds, .. } = &self.shipping;
        if *stage == Stage::AwaitingCut || self.recorder.draft_bytes() >= SEGMENT_BYTES {
            return;
        }
        let is_idle = |feed: &Feed| !feed.is_reading && feed.failure.is_none_or(|it| it.retry_at.is_none());
        let mut due: Vec<_> = feeds
            .iter()
            .filter(|(_, feed)| is_idle(feed))
            .filter_map(|(group, feed)| self.wanted(*group, feed))
            .collect();
        let is_awaited = |wanted: &Wanted| {
            waiting.front().is_some_and(|cut| cut.slots.get(&wanted.group) > Some(&wanted.after))
        };
        due.cold_sort_by_key(|wanted| (feeds[&wanted.group].failure.is_some(), !is_awaited(wanted)));
        due.truncate(READS_IN_FLIGHT.saturating_sub(feeds.values().filter(|feed| feed.is_reading).count()));
        for wanted in due {
            self.shipping.feeds.entry(wanted.group).and_modify(|feed| feed.is_reading = true);
            self.outputs.push_back(Output::Read(wanted));
        }
    }

    fn wanted(&self, group: u64, feed: &Feed) -> Option<Wanted> {
        let stream = self
            .recorder
            .index
            .streams
            .get(&group)
            .filter(|it| it.broken.is_none() && it.ended_ms.is_none())?;
        let is_trusted = self.shipping.is_confirmed() && (!feed.is_suspect || stream.slot == 0);
        let last = if is_trusted { feed.target.max(stream.slot) } else { stream.slot };
        let wanted = Wanted { group, after: stream.slot, fingerprint: stream.fingerprint, last };
        let lacks_fingerprint = is_trusted && feed.wants_fingerprint && stream.slot > 0;
        (last > stream.slot || lacks_fingerprint || self.must_compare(group, feed)).then_some(wanted)
    }

    fn must_compare(&self, group: u64, feed: &Feed) -> bool {
        let stream = self.recorder.index.streams.get(&group);
        feed.is_suspect
            && !feed.is_absent
            && stream.is_some_and(|it| it.broken.is_none() && it.ended_ms.is_none() && it.slot > 0)
    }

    /// Whether a cut with this slot should wait for a read. It does not wait long for a group that no replica answers for.
    fn awaits(&self, now: Time, group: u64, slot: u64) -> bool {
        let (Some(stream), Some(feed)) =
            (self.recorder.index.streams.get(&group), self.shipping.feeds.get(&group))
        else {
            return false;
        };
        let is_behind = stream.broken.is_none() && stream.ended_ms.is_none() && stream.slot < slot;
        (is_behind || self.must_compare(group, feed)) && !self.has_given_up(now, feed)
    }

    fn has_given_up(&self, now: Time, feed: &Feed) -> bool {
        feed.failure.is_some_and(|failure| now.since(failure.since) >= self.settings.patience())
    }
}
