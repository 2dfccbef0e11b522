//! Turns entries, cuts and bases into segments and an index.
//!
//! ```text
//!   follow(cut) ──▶ append(entries)* ──▶ add_cut ──▶ … ──▶ seal
//! ```
//!
//! **Invariant** (`CutsAreCovered`): a cut names a slot only if a base and every entry from there to that slot are recorded. Entries may
//! be recorded ahead of the cuts.
//!
//! **Invariant** (`WritersAreChained`): a writer's first cut [follows](Cut::follows) the last cut of the index that it took over, or has
//! the same positions. Otherwise the time between them is a gap, however short: the files with the cuts between may have been lost.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use types::{Time, assert_invariant, planted};

use super::index::{Base, Era, Gap, Index, Mark, Place, Stamp, Stream, TOLERANCE_MS};
use super::{Bugs, Piece, Position, Segment, StoredCut, WriterId, millis};

/// A longer time without a cut is recorded as a gap.
const SILENCE_MAX_MS: i64 = 30_000;
/// So is a time longer than this in which a log has grown, since a restore into it would lack those writes.
const PAUSE_MAX_MS: i64 = 3000;
/// Of such gaps in an index. Past this, the shortest goes.
const PAUSES_MAX: usize = 256;

/// The window's start moves in steps of this fraction of the retention.
const MARKS: i64 = 64;
/// An idle cluster stores its cut again so many times in each retention, so that the window's start can leave old segments behind.
const IDLE_CUTS: i64 = 8;

const NOT_IN_CUT: &str = "a shard had no leader, or its log could not be read";
const NO_BASE: &str = "entries were lost before they were archived, so a new base was needed";
const NO_CUT: &str = "no cut was taken: the cluster was down, had no quorum, or was being restored";
pub(super) const PAUSE: &str = "no cut is stored for these seconds, in which the logs have grown";
const CLOCK_STEP: &str = "the clock was set ahead";

/// One moment of a running cluster.
#[derive(Clone, Debug)]
pub struct Cut {
    /// Rises from one cut to the next, for as long as any member keeps running.
    pub id: i64,
    /// The id of the cut before it, as this member has witnessed it. `None` if the member has started since, or knows that it has missed one.
    pub follows: Option<i64>,
    /// The wall clock at that moment.
    pub wall_ms: i64,
    /// When this leader began to take it. `None` if an earlier leader took it.
    pub began: Option<Time>,
    /// The keyspaces at that moment.
    pub layout: Arc<Layout>,
    /// The last slot of each group that took part.
    pub slots: BTreeMap<u64, u64>,
    /// By keyspace, the user who was last seen to delete it.
    pub deleters: BTreeMap<String, String>,
}

/// The keyspaces of a cluster.
#[derive(Clone, Debug, Default)]
pub struct Layout {
    /// The encoded catalog, which a restore gets back.
    pub catalog: Bytes,
    /// The groups whose logs can be replayed.
    pub logged: BTreeMap<u64, Owner>,
    /// The names of the other keyspaces, by the id of their ring or first group.
    pub copied: BTreeMap<u64, String>,
}

/// The keyspace of a group.
#[derive(Clone, Debug)]
pub struct Owner {
    /// Its name.
    pub keyspace: String,
    /// Its data model.
    pub model: String,
}

#[derive(Debug)]
pub(super) struct Recorder {
    /// What the timeline will hold once the next segment is stored.
    pub(super) index: Index,
    /// The timeline's time of the last cut that was followed.
    pub(super) now_ms: i64,
    /// Whether something is recorded that should not wait for the end of the interval.
    pub(super) is_urgent: bool,
    /// Whether the index names other files than the copy of it in the last segment does.
    pub(super) has_new_files: bool,
    /// `None` makes the next cut be stored even if nothing has changed.
    pub(super) last_cut: Option<StoredCut>,
    /// The id of the last cut of the index that this writer took over, until it has added a cut of its own.
    inherited_id: Option<i64>,
    draft: Segment,
    /// [`Cut::began`] of the last cut.
    last_began: Option<Time>,
    retention_ms: i64,
    bugs: Bugs,
}

impl Recorder {
    pub(super) fn new(index: Index, retention_ms: i64, bugs: Bugs) -> Recorder {
        Recorder {
            now_ms: index.end_ms,
            inherited_id: Some(index.last_cut_id.unwrap_or(index.end_ms)),
            index,
            is_urgent: false,
            has_new_files: false,
            last_cut: None,
            draft: Segment::default(),
            last_began: None,
            retention_ms,
            bugs,
        }
    }

    pub(super) fn draft_bytes(&self) -> usize {
        self.draft.bytes()
    }

    /// Begins and ends streams for the keyspaces of the next cut, and returns its stamp.
    pub(super) fn follow(&mut self, cut: &Cut) -> Stamp {
        let stamp = self.index.stamp(cut.wall_ms);
        planted!(KeepsFutureTimes in self.bugs => let stamp = Stamp { offset_ms: 0, ..stamp });
        self.now_ms = stamp.time_ms;
        let gone = self.end_streams(&cut.layout);
        let index = &mut self.index;
        for (group, Owner { keyspace, model }) in &cut.layout.logged {
            // A new group's log still begins at slot 1, so it needs no checkpoint.
            let empty = Base { segment: index.next_segment, taken_ms: stamp.time_ms, ..Base::default() };
            let stream = index
                .streams
                .entry(*group)
                .or_insert_with(|| Stream { bases: vec![empty], ..Stream::default() });
            stream.keyspace.clone_from(keyspace);
            stream.model.clone_from(model);
            stream.ended_ms = None;
            // Until the first cut is added, the timeline's time goes back with the clock. A base from the future would not age.
            stream.bases.iter_mut().for_each(|base| base.taken_ms = base.taken_ms.min(stamp.time_ms));
        }
        for (id, keyspace) in &cut.layout.copied {
            let copied = index.copied.entry(*id).or_default();
            copied.keyspace.clone_from(keyspace);
            copied.ended_ms = None;
            copied.checked_ms = copied.checked_ms.min(Some(stamp.time_ms));
        }
        for (keyspace, keys) in gone {
            let user = cut.deleters.get(&keyspace).cloned();
            self.add_deletion(cut.wall_ms, keyspace, keys, user);
        }
        stamp
    }

    /// Returns the keyspaces that are gone, each with its number of keys.
    fn end_streams(&mut self, Layout { logged, copied, .. }: &Layout) -> BTreeMap<String, u64> {
        let (mut gone, index) = (BTreeMap::<String, u64>::new(), &mut self.index);
        let ended: Vec<_> = index
            .live_streams()
            .map(|(group, _)| group)
            .filter(|group| !logged.contains_key(group))
            .collect();
        for group in ended {
            let Stream { keyspace, keys, .. } = &index.streams[&group];
            let has_other_shards = index
                .live_streams()
                .any(|(other, it)| logged.contains_key(&other) && it.keyspace == *keyspace);
            if !has_other_shards {
                *gone.entry(keyspace.clone()).or_default() += keys;
            }
            index.streams.entry(group).and_modify(|stream| stream.ended_ms = Some(self.now_ms));
        }
        for (_, it) in
            index.copied.iter_mut().filter(|(id, it)| it.ended_ms.is_none() && !copied.contains_key(id))
        {
            it.ended_ms = Some(self.now_ms);
            gone.insert(it.keyspace.clone(), 0);
        }
        gone
    }

    /// Adds the records that follow a stream's last slot. `fingerprint` is that of the last.
    pub(super) fn append(&mut self, group: u64, records: Vec<Bytes>, fingerprint: u64) {
        let Some(stream) = self.index.streams.get_mut(&group).filter(|_| !records.is_empty()) else { return };
        assert_invariant!(
            stream.broken.is_none(),
            CutsAreCovered,
            "entries follow lost ones in group {group}"
        );
        let first = Place { group, lineage: stream.lineage, slot: stream.slot + 1 };
        stream.slot += records.len() as u64;
        stream.has_uncounted_entries = true;
        stream.entry_bytes += records.iter().map(|record| record.len() as u64).sum::<u64>();
        stream.fingerprint = Some(fingerprint);
        self.draft.append(first, records);
    }

    /// Records that the entries after a stream's last slot cannot be had. Its cuts stay where they are until it has a new base.
    pub(super) fn break_stream(&mut self, group: u64, reason: &str) {
        let Some(stream) = self.index.streams.get_mut(&group).filter(|stream| stream.broken.is_none()) else {
            return;
        };
        stream.bases.retain(|base| base.ready_ms.is_some());
        stream.lineage += 1;
        stream.broken = Some(reason.to_owned());
        self.has_new_files = true;
    }

    pub(super) fn drop_bases_ahead(&mut self, group: u64) {
        self.has_new_files |= self.index.streams.get_mut(&group).is_some_and(Stream::drop_bases_ahead);
    }

    /// A checkpoint at `slot` is about to be stored. A broken stream goes on from there. Returns the base, without its file.
    pub(super) fn begin_base(&mut self, group: u64, slot: u64) -> Base {
        let stream = self.index.streams.entry(group).or_default();
        if stream.broken.take().is_some() {
            stream.slot = slot;
            stream.has_uncounted_entries = true;
            stream.fingerprint = None;
        }
        stream.entry_bytes = 0;
        let segment = self.index.next_segment;
        Base { lineage: stream.lineage, slot, segment, taken_ms: self.now_ms, ..Base::default() }
    }

    /// Adds a base whose file is stored, unless its stream has broken since it was begun.
    pub(super) fn add_base(&mut self, group: u64, base: Base) {
        let Some(stream) = self.index.streams.get_mut(&group).filter(|it| it.lineage == base.lineage) else {
            return;
        };
        let has_cut = stream.restorable >= Some((base.lineage, base.slot));
        let follows_damage = self.index.verification.has_failed;
        stream.bases.push(Base { ready_ms: has_cut.then_some(self.index.end_ms), follows_damage, ..base });
        self.is_urgent = true;
        self.has_new_files = true;
    }

    /// Adds the cut that was followed last. Nothing is added until every group of it has a base.
    pub(super) fn add_cut(&mut self, stamp: Stamp, cut: &Cut) {
        let awaits_base = |(group, stream): (u64, &Stream)| {
            cut.slots.get(&group).is_some_and(|slot| !covers(stream, *slot))
        };
        let lacks_group_0 = !cut.slots.contains_key(&0);
        if self.index.start_ms.is_none() && (lacks_group_0 || self.index.live_streams().any(awaits_base)) {
            return;
        }
        let Stamp { time_ms, .. } = stamp;
        assert_invariant!(
            time_ms > self.index.end_ms,
            TimeOnlyRises,
            "{time_ms} after {}",
            self.index.end_ms
        );
        let has_grown = self.index.live_streams().any(|(group, stream)| {
            cut.slots.get(&group).is_some_and(|slot| stream.restorable != Some((stream.lineage, *slot)))
        });
        let (positions, lacking) = self.move_streams(time_ms, &cut.slots);
        self.track_clock(stamp, cut, has_grown);
        self.track_gaps(time_ms, lacking);
        self.place_events(time_ms, &positions);
        let index = &mut self.index;
        self.is_urgent |= index.start_ms.is_none();
        index.last_cut_id = Some(cut.id.max(index.last_cut_id.unwrap_or(index.end_ms)));
        index.start_ms.get_or_insert(time_ms);
        index.end_ms = time_ms;
        let catalog = &cut.layout.catalog;
        let is_outdated = |last: &StoredCut| {
            last.catalog != *catalog
                || last.positions != positions
                || time_ms - last.time_ms >= self.retention_ms / IDLE_CUTS
        };
        if self.last_cut.as_ref().is_none_or(is_outdated) {
            self.record(StoredCut { time_ms, catalog: catalog.clone(), positions });
        }
    }

    /// Returns the cut's positions, and the keyspaces that it has only an earlier state of, each with the reason.
    fn move_streams(
        &mut self,
        time_ms: i64,
        slots: &BTreeMap<u64, u64>,
    ) -> (Vec<Position>, BTreeMap<String, String>) {
        let (mut positions, mut lacking) = (Vec::new(), BTreeMap::new());
        for (&group, stream) in self.index.streams.iter_mut().filter(|(_, it)| it.ended_ms.is_none()) {
            let current = slots.get(&group).copied().filter(|slot| covers(stream, *slot));
            if let Some(slot) = current {
                move_stream(stream, slot, time_ms);
            } else {
                let has_base = stream.base().is_some_and(|base| base.ready_ms.is_some());
                let reason = stream.broken.as_deref().unwrap_or(if has_base { NOT_IN_CUT } else { NO_BASE });
                lacking.insert(stream.keyspace.clone(), reason.to_owned());
            }
            positions.extend(stream.restorable.map(|(lineage, slot)| Position {
                place: Place { group, lineage, slot },
                is_stale: current.is_none(),
            }));
        }
        (positions, lacking)
    }

    /// Records a gap if time was skipped or stored cuts may have been lost since the last cut, and an era if the clock's offset has changed.
    fn track_clock(&mut self, Stamp { time_ms, offset_ms }: Stamp, cut: &Cut, has_grown: bool) {
        let elapsed = cut.began.zip(std::mem::replace(&mut self.last_began, cut.began));
        let may_lack_cuts = self.inherited_id.take().is_some_and(|id| cut.follows != Some(id));
        planted!(IgnoresLostCuts in self.bugs => let may_lack_cuts = false);
        let index = &mut self.index;
        if index.start_ms.is_none() {
            return;
        }
        let skipped_ms = time_ms + offset_ms - index.wall_ms(index.end_ms);
        // The wall clock is read when a cut has been taken, which may be some seconds after it was begun.
        let is_step =
            elapsed.is_some_and(|(now, last)| skipped_ms > millis(now.since(last)) + 5 * TOLERANCE_MS);
        let is_new_era = offset_ms != index.offset_at(index.end_ms);
        if is_step || skipped_ms > SILENCE_MAX_MS || is_new_era && skipped_ms > 0 {
            let reason = if is_step { CLOCK_STEP } else { NO_CUT }.to_owned();
            index.gaps.push(Gap { keyspace: None, from_ms: index.end_ms, to_ms: Some(time_ms), reason });
        } else if has_grown && (skipped_ms > PAUSE_MAX_MS || may_lack_cuts) {
            add_pause(&mut index.gaps, index.end_ms, time_ms);
        }
        if is_new_era {
            index.eras.push(Era { from_ms: time_ms, offset_ms, previous_end_ms: index.end_ms });
        }
    }

    fn track_gaps(&mut self, time_ms: i64, mut lacking: BTreeMap<String, String>) {
        let from_ms = self.index.start_ms.map_or(time_ms, |_| self.index.end_ms);
        let gaps = &mut self.index.gaps;
        for gap in gaps.iter_mut().filter(|gap| gap.to_ms.is_none()) {
            if gap.keyspace.as_ref().and_then(|keyspace| lacking.remove(keyspace)).is_none() {
                gap.to_ms = Some(time_ms);
            }
        }
        let open = |(keyspace, reason)| Gap { keyspace: Some(keyspace), from_ms, to_ms: None, reason };
        gaps.extend(lacking.into_iter().map(open));
    }

    fn record(&mut self, cut: StoredCut) {
        let Index { marks, next_segment, log_bytes, .. } = &mut self.index;
        let is_due = |mark: &Mark| {
            cut.time_ms - mark.time_ms >= self.retention_ms / MARKS && mark.segment < *next_segment
        };
        if marks.last().is_none_or(is_due) {
            marks.push(Mark { time_ms: cut.time_ms, segment: *next_segment, log_bytes: *log_bytes });
        }
        self.draft.add_cut(cut.clone());
        self.last_cut = Some(cut);
    }

    /// Applies the retention, which keeps the segments from `kept_segment` on, and ends the draft.
    ///
    /// Each segment is stored with a copy of the index. So there is none only if neither the cuts nor the files have changed.
    pub(super) fn seal(&mut self, writer: &WriterId, kept_segment: u64) -> Option<(Piece, Segment)> {
        let index = &mut self.index;
        let horizon_ms = index.horizon_ms(self.retention_ms);
        planted!(RetentionFollowsTheClock in self.bugs => let horizon_ms = index.end_ms - self.retention_ms);
        self.is_urgent = false;
        let has_new_files = index.expire(horizon_ms, kept_segment) | std::mem::take(&mut self.has_new_files);
        if !has_new_files && self.draft.cuts.is_empty() && self.draft.blocks.is_empty() {
            return None;
        }
        let mut segment = std::mem::take(&mut self.draft);
        segment.time_ms = self.last_cut.as_ref().map_or(index.end_ms, |cut| cut.time_ms);
        let piece = index.add_segment(writer, segment.bytes() as u64);
        // A group that has had no entry since its base must not keep old segments alive.
        for stream in index.streams.values_mut() {
            let is_last = |base: &&mut Base| base.lineage == stream.lineage && base.slot >= stream.slot;
            stream.bases.iter_mut().filter(is_last).for_each(|base| base.segment = index.next_segment);
        }
        Some((piece, segment))
    }
}

fn add_pause(gaps: &mut Vec<Gap>, from_ms: i64, to_ms: i64) {
    gaps.push(Gap { keyspace: None, from_ms, to_ms: Some(to_ms), reason: PAUSE.to_owned() });
    let pauses = || gaps.iter().enumerate().filter(|(_, gap)| gap.reason == PAUSE);
    if pauses().count() > PAUSES_MAX
        && let Some((shortest, _)) =
            pauses().min_by_key(|(_, gap)| gap.to_ms.map(|to_ms| to_ms - gap.from_ms))
    {
        gaps.remove(shortest);
    }
}

fn covers(stream: &Stream, slot: u64) -> bool {
    stream.broken.is_none() && slot <= stream.slot && stream.base_for(stream.lineage, slot).is_some()
}

fn move_stream(stream: &mut Stream, slot: u64, time_ms: i64) {
    let place = (stream.lineage, slot);
    assert_invariant!(
        stream.restorable <= Some(place),
        CutsAreCovered,
        "{place:?} after {:?}",
        stream.restorable
    );
    stream.restorable = Some(place);
    if let Some(revision) = stream.revision.as_mut().filter(|revision| revision.slot == slot) {
        revision.time_ms = time_ms;
    }
    for base in stream.bases.iter_mut().filter(|base| base.lineage == stream.lineage && base.slot <= slot) {
        base.ready_ms.get_or_insert(time_ms);
        if let Some(digest) = base.digest.as_mut().filter(|digest| digest.slot >= slot) {
            digest.moment_ms = time_ms;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::testing::Recording;

    #[test]
    fn an_idle_cluster_moves_the_end_and_writes_no_segment() {
        let mut recording = Recording::new();
        recording.cut(1000, 0);
        recording.cut(2000, 0);
        let index = recording.index();
        assert_eq!((index.start_ms, index.end_ms, index.next_segment), (Some(1000), 2000, 1));
    }

    #[test]
    fn some_seconds_without_a_cut_are_a_gap_only_if_a_log_has_grown() {
        let mut recording = Recording::new();
        recording.write_at(1000);
        recording.cut(9000, 1);
        recording.write_at(11_000);
        recording.write_at(19_000);
        let is_in_gap = |wall_ms| recording.index().readings(wall_ms)[0].gap.is_some();
        assert_eq!([5000, 10_000, 15_000, 19_000].map(is_in_gap), [false, false, true, false]);
    }

    #[test]
    fn a_new_writer_names_a_gap_unless_its_cut_follows_the_last_or_has_the_same_positions() {
        for (what, follows, has_grown, is_gap) in [
            ("a change of leader", Some(0), true, false),
            ("the newest segment is lost", Some(7), true, true),
            ("a restart", None, true, true),
            ("a restart without writes", None, false, false),
        ] {
            let mut recording = Recording::new();
            recording.write_at(1000);
            recording.recorder = Recorder::new(recording.index(), i64::MAX / 2, Bugs::default());
            recording.follows = follows;
            _ = if has_grown { recording.write_at(2000) } else { recording.cut(2000, 1) };
            recording.write_at(3000);
            let is_in_gap = |wall_ms| recording.index().readings(wall_ms)[0].gap.is_some();
            assert_eq!([1500, 2500].map(is_in_gap), [is_gap, false], "{what}");
        }
    }

    #[test]
    fn cuts_that_are_always_slow_neither_stop_the_retention_nor_fill_the_index() {
        let mut recording = Recording::with_retention(1_280_000);
        (0..=400).for_each(|cut| _ = recording.write_at(4000 + cut * 4000));
        assert_eq!(recording.index().start_ms, Some(324_000));
        assert_eq!(recording.index().gaps.len(), PAUSES_MAX);
    }

    #[test]
    fn an_idle_cluster_gives_up_its_old_segments() {
        let mut recording = Recording::with_retention(16_000);
        (1..=41).for_each(|second| _ = recording.cut(second * 1000, 0));
        assert_eq!((recording.index().start_ms, recording.index().first_segment), (Some(25_000), 12));
    }

    #[test]
    fn only_a_base_beyond_the_streams_last_slot_is_dropped() {
        for (is_broken, slot, expected) in [(false, 1, Some(1)), (false, 60, Some(0)), (true, 60, Some(60))] {
            let mut recording = Recording::new();
            recording.write_at(1000);
            if is_broken {
                recording.recorder.break_stream(0, "lost");
            }
            let base = recording.recorder.begin_base(0, slot);
            recording.recorder.add_base(0, base);
            recording.recorder.drop_bases_ahead(0);
            assert_eq!(recording.index().streams[&0].base().map(|base| base.slot), expected);
        }
    }

    #[test]
    fn lost_entries_are_a_gap_until_a_new_base_is_stored() {
        let mut recording = Recording::new();
        recording.write_at(1000);
        recording.recorder.break_stream(0, "lost");
        recording.cut(2000, 50);
        let base = recording.recorder.begin_base(0, 60);
        recording.cut(3000, 60);
        assert_eq!(recording.index().streams[&0].restorable, Some((0, 1)));
        recording.recorder.add_base(0, base);
        recording.cut(4000, 60);
        assert_eq!(recording.index().streams[&0].restorable, Some((1, 60)));
        let gap =
            Gap { keyspace: Some("default".into()), from_ms: 1000, to_ms: Some(4000), reason: "lost".into() };
        assert_eq!(recording.index().gaps, [gap]);
    }
}
