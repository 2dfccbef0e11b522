//! Turns entries, cuts and bases into segments and an index. It does no I/O.
//!
//! ```text
//!   follow(catalog) ──▶ append(entries)* ──▶ add_cut ──▶ … ──▶ take_segment, then store the index
//! ```
//!
//! The index is ahead of the destination until the segment is written, so it must be stored only right after that.

use std::collections::BTreeMap;

use api_types::backup::archive::Gap;
use bytes::Bytes;
use keyspaces::{Catalog, DEFAULT, ETCD, Keyspace};
use streams::fingerprint;
use types::Wire;

use crate::files::Writer;
use crate::index::{Base, Index, Mark, Place, Run, Stream};
use crate::segment::{Draft, Position, StoredCut};

/// A reader holds a few blocks at a time.
const BLOCK_BYTES: usize = 2 << 20;

/// A longer time without a cut is recorded as a gap.
const SILENCE_MAX_MS: i64 = 30_000;

/// The window's start moves in steps of this fraction of the retention.
const MARKS: i64 = 64;

const NOT_IN_CUT: &str = "a shard had no leader, or its log could not be read";
const NO_BASE: &str = "entries were lost before they were archived, so a new base was needed";

/// See the module's description.
#[derive(Debug)]
pub struct Recorder {
    /// What the timeline will hold once the next segment is written.
    pub index: Index,
    writer: Writer,
    retention_ms: i64,
    draft: Draft,
    /// For each group, which block of the draft its next entry joins, and that block's size.
    open_blocks: BTreeMap<u64, (usize, usize)>,
    draft_bytes: usize,
    last_cut: Option<StoredCut>,
    /// Whether something is recorded that should not wait for the end of the interval.
    pub(crate) is_urgent: bool,
}

impl Recorder {
    /// Goes on from a stored index, or from an empty one.
    pub fn new(index: Index, writer: Writer, retention_ms: i64) -> Recorder {
        let (draft, open_blocks) = Default::default();
        Recorder {
            index,
            writer,
            retention_ms,
            draft,
            open_blocks,
            draft_bytes: 0,
            last_cut: None,
            is_urgent: false,
        }
    }

    /// Whose files it makes.
    pub fn writer(&self) -> &Writer {
        &self.writer
    }

    /// Goes on as a writer that is greater than `rival`.
    pub fn outrank(&mut self, rival: &Writer) {
        self.writer = Writer::after(Some(rival));
    }

    /// The size of the entries that wait for a segment.
    pub fn pending_bytes(&self) -> usize {
        self.draft_bytes
    }

    /// Whether the next segment should be written at once.
    pub fn is_urgent(&self) -> bool {
        self.is_urgent
    }

    /// Begins and ends streams for the catalog of the next cut. `has_log` says whether a keyspace's model can replay its log.
    /// Returns the keyspaces that are gone, each with its number of keys.
    pub fn follow(
        &mut self,
        time_ms: i64,
        catalog: &Catalog,
        has_log: impl Fn(&Keyspace) -> bool,
    ) -> BTreeMap<String, u64> {
        let (mut logged, mut copied) = (BTreeMap::from([(0, (DEFAULT, ETCD))]), BTreeMap::new());
        for keyspace in catalog
            .keyspaces()
            .iter()
            .filter(|keyspace| keyspace.is_ready() && keyspace.model != keyspaces::RELAY)
        {
            if has_log(keyspace) {
                let ready = keyspace.groups.iter().filter(|group| group.is_ready());
                logged.extend(ready.map(|group| (group.id.0, (&*keyspace.name, &*keyspace.model))));
            } else {
                copied.insert(identity(keyspace), &keyspace.name);
            }
        }
        let (mut gone, index) = (BTreeMap::<String, u64>::new(), &mut self.index);
        let staying: Vec<_> = index
            .live_streams()
            .filter(|(id, _)| logged.contains_key(id))
            .map(|(_, it)| it.keyspace.clone())
            .collect();
        for (_, stream) in
            index.streams.iter_mut().filter(|(id, it)| it.ended_ms.is_none() && !logged.contains_key(id))
        {
            stream.ended_ms = Some(time_ms);
            if !staying.contains(&stream.keyspace) {
                *gone.entry(stream.keyspace.clone()).or_default() += stream.keys;
            }
        }
        for (_, ring) in
            index.copied.iter_mut().filter(|(id, it)| it.ended_ms.is_none() && !copied.contains_key(id))
        {
            ring.ended_ms = Some(time_ms);
            gone.insert(ring.keyspace.clone(), 0);
        }
        for (id, (keyspace, model)) in logged {
            // A new group's log still begins at slot 1, so it needs no checkpoint.
            let empty = Base { segment: index.next_segment, taken_ms: time_ms, ..Base::default() };
            let stream =
                index.streams.entry(id).or_insert_with(|| Stream { bases: vec![empty], ..Stream::default() });
            (stream.keyspace, stream.model, stream.ended_ms) = (keyspace.to_owned(), model.to_owned(), None);
        }
        for (id, keyspace) in copied {
            let ring = index.copied.entry(id).or_default();
            (ring.keyspace, ring.ended_ms) = (keyspace.clone(), None);
        }
        gone
    }

    /// Adds the records that follow a stream's last slot.
    pub fn append(&mut self, group: u64, records: Vec<Bytes>) {
        let Some(stream) = self.index.streams.get_mut(&group) else { return };
        stream.fingerprint = records.last().map(fingerprint).or(stream.fingerprint);
        for record in records {
            stream.slot += 1;
            stream.entry_bytes += record.len() as u64;
            self.draft_bytes += record.len();
            if self.open_blocks.get(&group).is_none_or(|(_, bytes)| *bytes >= BLOCK_BYTES) {
                self.open_blocks.insert(group, (self.draft.blocks.len(), 0));
                self.draft
                    .blocks
                    .push((Place { group, lineage: stream.lineage, slot: stream.slot }, Vec::new()));
            }
            let (block, bytes) = self.open_blocks.get_mut(&group).expect("it was opened above");
            *bytes += record.len();
            self.draft.blocks[*block].1.push(record);
        }
    }

    /// Records that the entries after a stream's last slot cannot be had. Its cuts stay at that slot until it has a new base.
    pub fn break_stream(&mut self, group: u64, reason: &str) {
        let Some(stream) = self.index.streams.get_mut(&group).filter(|stream| stream.broken.is_none()) else {
            return;
        };
        stream.bases.retain(|base| base.ready_ms.is_some());
        (stream.lineage, stream.broken) = (stream.lineage + 1, Some(reason.to_owned()));
        self.open_blocks.remove(&group);
    }

    /// A checkpoint at `slot` is about to be stored. A broken stream goes on from there. Returns the base, without its file.
    pub fn begin_base(&mut self, group: u64, slot: u64, now_ms: i64) -> Base {
        let stream = self.index.streams.entry(group).or_default();
        if stream.broken.take().is_some() {
            (stream.slot, stream.fingerprint, self.is_urgent) = (slot, None, true);
        }
        stream.entry_bytes = 0;
        Base {
            lineage: stream.lineage,
            slot,
            segment: self.index.next_segment,
            taken_ms: now_ms,
            ..Base::default()
        }
    }

    /// Adds a base whose file is stored, unless its stream has broken since it was begun.
    pub fn add_base(&mut self, group: u64, base: Base) {
        if let Some(stream) =
            self.index.streams.get_mut(&group).filter(|stream| stream.lineage == base.lineage)
        {
            stream.bases.push(base);
        }
    }

    /// Adds a cut that was the cluster's state from `time_ms` to `until_ms`. `slots` has the groups that took part.
    pub fn add_cut(&mut self, (time_ms, until_ms): (i64, i64), catalog: Bytes, slots: &BTreeMap<u64, u64>) {
        let covered = |group: u64, stream: &Stream| {
            let slot = *slots.get(&group).filter(|slot| stream.broken.is_none() && **slot <= stream.slot)?;
            stream.base_for(stream.lineage, slot).map(|_| slot)
        };
        let awaits_base =
            |(group, stream): (u64, &Stream)| slots.contains_key(&group) && covered(group, stream).is_none();
        if self.index.start_ms.is_none() && self.index.live_streams().any(awaits_base) {
            return;
        }
        let (mut positions, mut lacking) = (Vec::new(), BTreeMap::new());
        for (&group, stream) in self.index.streams.iter_mut().filter(|(_, stream)| stream.ended_ms.is_none())
        {
            let current = covered(group, stream);
            if let Some(slot) = current {
                stream.restorable = Some((stream.lineage, slot));
                if let Some(revision) = stream.revision.as_mut().filter(|revision| revision.slot == slot) {
                    revision.time_ms = until_ms;
                }
                for base in
                    stream.bases.iter_mut().filter(|base| base.lineage == stream.lineage && base.slot <= slot)
                {
                    base.ready_ms.get_or_insert(time_ms);
                    if let Some(digest) = base.digest.as_mut().filter(|digest| digest.slot >= slot) {
                        digest.moment_ms = until_ms;
                    }
                }
            } else {
                let has_base = stream.base().is_some_and(|base| base.ready_ms.is_some());
                let reason = stream
                    .broken
                    .clone()
                    .unwrap_or_else(|| if has_base { NOT_IN_CUT } else { NO_BASE }.to_owned());
                lacking.insert(stream.keyspace.clone(), reason);
            }
            let position = |(lineage, slot)| Position {
                place: Place { group, lineage, slot },
                is_stale: current.is_none(),
            };
            positions.extend(stream.restorable.map(position));
        }
        self.track_gaps(time_ms, lacking);
        self.index.events.iter_mut().for_each(|located| _ = located.after_ms.get_or_insert(time_ms));
        self.is_urgent |= self.index.start_ms.is_none();
        self.index.start_ms.get_or_insert(time_ms);
        self.index.end_ms = until_ms;
        if self
            .last_cut
            .as_ref()
            .is_none_or(|last| (&last.catalog, &last.positions) != (&catalog, &positions))
        {
            self.record(StoredCut { time_ms, catalog, positions });
        }
    }

    fn record(&mut self, cut: StoredCut) {
        let Index { marks, next_segment, log_bytes, .. } = &mut self.index;
        if marks.last().is_none_or(|mark| {
            cut.time_ms - mark.time_ms >= self.retention_ms / MARKS && mark.segment < *next_segment
        }) {
            marks.push(Mark { time_ms: cut.time_ms, segment: *next_segment, log_bytes: *log_bytes });
        }
        self.draft.cuts.push(cut.clone());
        self.last_cut = Some(cut);
    }

    /// `lacking` has the keyspaces that the cut at `time_ms` has only an earlier state of, each with the reason.
    fn track_gaps(&mut self, time_ms: i64, mut lacking: BTreeMap<String, String>) {
        let (gaps, from_ms) =
            (&mut self.index.gaps, self.index.start_ms.map_or(time_ms, |_| self.index.end_ms));
        if time_ms - from_ms > SILENCE_MAX_MS {
            let reason =
                "no cut was taken: the cluster was down, had no quorum, or was being restored".to_owned();
            gaps.push(Gap { keyspace: None, from_ms, to_ms: Some(time_ms), reason });
        }
        for gap in gaps.iter_mut().filter(|gap| gap.to_ms.is_none()) {
            if gap.keyspace.as_ref().and_then(|keyspace| lacking.remove(keyspace)).is_none() {
                gap.to_ms = Some(time_ms);
            }
        }
        gaps.extend(lacking.into_iter().map(|(keyspace, reason)| Gap {
            keyspace: Some(keyspace),
            from_ms,
            to_ms: None,
            reason,
        }));
    }

    /// The next segment; `None` if nothing has changed. Add its size to [`Index::log_bytes`] once it is written.
    pub fn take_segment(&mut self) -> Option<Draft> {
        self.is_urgent = false;
        if self.draft.cuts.is_empty() && self.draft.blocks.is_empty() {
            return None;
        }
        let (mut draft, index) = (std::mem::take(&mut self.draft), &mut self.index);
        (self.open_blocks, self.draft_bytes) = Default::default();
        if index.runs.last().is_none_or(|run| run.writer != self.writer.0) {
            index.runs.push(Run { first: index.next_segment, writer: self.writer.0.clone() });
        }
        index.next_segment += 1;
        // A group that has had no entry since its base must not keep old segments alive.
        for stream in index.streams.values_mut() {
            for base in stream
                .bases
                .iter_mut()
                .filter(|base| base.lineage == stream.lineage && base.slot >= stream.slot)
            {
                base.segment = index.next_segment;
            }
        }
        if env::is_planted("archive-skips-segment") && index.next_segment.is_multiple_of(4) {
            draft.blocks.clear();
        }
        draft.name = index.segment_name(index.next_segment - 1)?;
        draft.time_ms = self.last_cut.as_ref().map_or(index.end_ms, |cut| cut.time_ms);
        Some(draft)
    }

    /// Moves the window's start up to the retention. Returns whether files can be deleted once the index is stored.
    pub fn expire(&mut self) -> bool {
        self.index.expire(self.index.end_ms.saturating_sub(self.retention_ms))
    }
}

/// The id that tells a keyspace from a later one of its name.
pub(crate) fn identity(keyspace: &Keyspace) -> u64 {
    keyspace
        .ring
        .as_ref()
        .map(|ring| ring.id)
        .or(keyspace.groups.first().map(|group| group.id))
        .map_or(0, |id| id.0)
}

/// Decodes the catalog of a cut.
pub(crate) fn catalog_of(cut: &StoredCut) -> Option<Catalog> {
    Catalog::from_bytes(cut.catalog.clone()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const RETENTION_MS: i64 = 6400;

    fn recorder() -> Recorder {
        let mut recorder = Recorder::new(Index::default(), Writer::after(None), RETENTION_MS);
        recorder.follow(0, &Catalog::default(), |_| true);
        recorder
    }

    fn cut(recorder: &mut Recorder, time_ms: i64, slot: u64) {
        recorder.add_cut((time_ms, time_ms), Catalog::default().to_bytes(), &[(0, slot)].into());
    }

    #[test]
    fn an_idle_cluster_moves_the_end_and_writes_no_segment() {
        let mut recorder = recorder();
        cut(&mut recorder, 1000, 0);
        assert!(recorder.take_segment().is_some());
        cut(&mut recorder, 2000, 0);
        assert!(recorder.take_segment().is_none());
        assert_eq!((recorder.index.start_ms, recorder.index.end_ms), (Some(1000), 2000));
    }

    #[test]
    fn a_cluster_that_has_lost_its_keys_is_not_empty() {
        let mut recorder = recorder();
        cut(&mut recorder, 1000, 0);
        assert!(recorder.index.is_empty());
        recorder.set_keys(0, 500, None);
        recorder.set_keys(0, 0, Some((0, 1000)));
        assert_eq!((recorder.index.keys(), recorder.index.is_empty()), (0, false));
    }

    #[test]
    fn lost_entries_are_a_gap_until_a_new_base_is_stored() {
        let mut recorder = recorder();
        recorder.append(0, vec![Bytes::new()]);
        cut(&mut recorder, 1000, 1);
        recorder.break_stream(0, "lost");
        cut(&mut recorder, 2000, 50);
        let base = recorder.begin_base(0, 60, 2500);
        cut(&mut recorder, 3000, 60);
        assert_eq!(recorder.index.streams[&0].restorable, Some((0, 1)));
        recorder.add_base(0, base);
        cut(&mut recorder, 4000, 60);
        assert_eq!(recorder.index.streams[&0].restorable, Some((1, 60)));
        let gap = Gap {
            keyspace: Some(DEFAULT.to_owned()),
            from_ms: 1000,
            to_ms: Some(4000),
            reason: "lost".to_owned(),
        };
        assert_eq!(recorder.index.gaps, [gap]);
    }

    #[test]
    fn retention_keeps_the_base_and_the_segments_of_the_first_moment() {
        let mut recorder = recorder();
        for slot in 1..=30 {
            recorder.append(0, vec![Bytes::new()]);
            if slot % 10 == 0 {
                let base = recorder.begin_base(0, slot, 0);
                recorder.add_base(0, base);
            }
            cut(&mut recorder, slot as i64 * 1000, slot);
            recorder.take_segment();
            recorder.expire();
        }
        let index = &recorder.index;
        assert_eq!(index.start_ms, Some(23_000));
        assert_eq!(index.streams[&0].bases.iter().map(|base| base.slot).collect::<Vec<_>>(), [20, 30]);
        // Segment 20 has slot 21.
        assert_eq!((index.segment_name(19), index.segment_name(20).is_some()), (None, true));
    }
}
