//! The index of a timeline: what it holds, and where. It is stored as JSON, so fields may be added but not renamed.
//!
//! Its times are *timeline times*, in milliseconds, which only rise. They equal the wall clock unless that has been set back (`clock`).
//!
//! **Invariant** (`IndexIsWhole`, asserted by [`Index::check`]): it names a file for every segment that it keeps, no base needs an
//! earlier segment, and the last cut of each group has a base.

mod clock;
mod pieces;
mod retention;
mod thinning;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use types::assert_invariant;

pub(super) use self::clock::TOLERANCE_MS;
pub use self::clock::{Era, Label, Reading, Stamp};
pub use self::pieces::{Merge, Merged, Run};
use super::{FileName, Origin, WriterId};

/// What a timeline holds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Index {
    /// The random ids of the members' disks, by which a cluster recognises its timeline.
    pub disks: Vec<String>,
    /// The consensus protocol of `default`.
    pub consensus: String,
    /// How far behind the cluster the timeline is meant to be at most.
    pub interval_ms: i64,
    /// The time of the first cut that can be restored; `None` until the first bases are written.
    pub start_ms: Option<i64>,
    /// The last time at which the last cut was the cluster's state.
    pub end_ms: i64,
    /// The oldest segment that is kept.
    pub first_segment: u64,
    /// The number that the next segment gets.
    pub next_segment: u64,
    /// Who wrote the segments, ascending.
    pub runs: Vec<Run>,
    /// The cuts at which the window can be made to start, ascending.
    pub marks: Vec<Mark>,
    /// The size of all segments that were ever written.
    pub log_bytes: u64,
    /// By the id of the group.
    pub streams: BTreeMap<u64, Stream>,
    /// The keyspaces that have no log to replay, by the id of their ring or first group.
    pub copied: BTreeMap<u64, Copied>,
    /// Ascending.
    pub gaps: Vec<Gap>,
    /// Ascending.
    pub events: Vec<Located>,
    /// The cluster's own last verification.
    pub verification: Verification,
    /// Where the timeline comes from. `None` if it was begun before cluster version 4.
    #[serde(default)]
    pub origin: Option<Origin>,
    /// The cluster's last fork, in the form of the API. Only drivers read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fork: Option<serde_json::Value>,
    /// The cluster's id, in the form of a backup's manifest. Only drivers read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// The last changes of writer that led to this index, ascending.
    #[serde(default)]
    pub handovers: Vec<Handover>,
    /// Where the wall clock's offset from the timeline's time has changed, ascending.
    #[serde(default)]
    pub eras: Vec<Era>,
    /// The greatest [`Cut::id`](super::Cut::id) that it holds. `None` stands for `end_ms`.
    #[serde(default)]
    pub last_cut_id: Option<i64>,
    /// The segments below this number were stored when this index was made. The others may still have been on their way.
    #[serde(default)]
    pub stored_segments: u64,
    /// The files that have taken the place of segments, ascending.
    #[serde(default)]
    pub merged: Vec<Merged>,
    /// The uncompressed sizes of the last segments, which may still be merged.
    #[serde(default)]
    pub unmerged: Vec<u64>,
}

/// The start of one writer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Handover {
    /// The new writer.
    pub writer: WriterId,
    /// The end of the index that it took over.
    pub from_ms: i64,
    /// The wall clock when it began. No earlier writer of its cluster takes a cut after that.
    pub wall_ms: i64,
}

/// One cut, and its place.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Mark {
    /// Its time.
    pub time_ms: i64,
    /// The segment that holds it.
    pub segment: u64,
    /// [`Index::log_bytes`] before that segment.
    pub log_bytes: u64,
}

/// The log of one group.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Stream {
    /// The last name of its keyspace.
    pub keyspace: String,
    /// That keyspace's model.
    pub model: String,
    /// Counts the times that entries were lost, or that a repair replaced them. Entries follow only a base of their own lineage.
    pub lineage: u32,
    /// The last slot that is archived.
    pub slot: u64,
    /// Of the entry in that slot, if it has been read.
    pub fingerprint: Option<u64>,
    /// Why no entries can be added until a new base is begun.
    pub broken: Option<String>,
    /// The lineage and slot that the last cut names.
    pub restorable: Option<(u32, u64)>,
    /// Oldest first.
    pub bases: Vec<Base>,
    /// Of the entries since the last base was begun.
    pub entry_bytes: u64,
    /// As last counted.
    pub keys: u64,
    /// Whether it has entries that came after that count. An index of release 0.8.0 or an earlier one does not say.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_uncounted_entries: bool,
    /// The size of its data, as last measured.
    pub size_bytes: u64,
    /// As last measured, if its model has one.
    pub revision: Option<Revision>,
    /// The time of the first cut without the group.
    pub ended_ms: Option<i64>,
}

/// The revision or zxid that a group has reached. A restore goes on above it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Revision {
    /// The number.
    pub value: i64,
    /// It includes the entries up to this slot.
    pub slot: u64,
    /// The last moment at which the log ended there.
    pub time_ms: i64,
}

/// A checkpoint that entries are replayed on.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Base {
    /// As [`Stream::lineage`].
    pub lineage: u32,
    /// The last slot that it holds.
    pub slot: u64,
    /// `None` for the empty state before slot 1.
    pub file: Option<StoredFile>,
    /// No segment before this one has an entry that follows it.
    pub segment: u64,
    /// When it was begun.
    pub taken_ms: i64,
    /// The time of the first cut that can be restored from it.
    pub ready_ms: Option<i64>,
    /// The last digest that the cluster computed while this was the newest base.
    pub digest: Option<StateDigest>,
    /// Whether it was stored after a verification had failed, so that no earlier base may lead to its moments.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follows_damage: bool,
}

/// The digest of a running replica.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StateDigest {
    /// The last slot that it had applied.
    pub slot: u64,
    /// In hexadecimal.
    pub value: String,
    /// A moment up to which it had applied everything.
    pub moment_ms: i64,
}

/// A file in `base/`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct StoredFile {
    /// Its name.
    pub name: String,
    /// Its size.
    pub bytes: u64,
    /// The id of its key, if it is encrypted.
    pub key: Option<String>,
}

/// A keyspace that is archived as whole backup files.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Copied {
    /// Its name.
    pub keyspace: String,
    /// Oldest first.
    pub copies: Vec<Copy>,
    /// When it was last compared with its newest copy.
    pub checked_ms: Option<i64>,
    /// The time of the first cut without it.
    pub ended_ms: Option<i64>,
}

/// One backup file of a keyspace.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Copy {
    /// Where it is.
    pub file: StoredFile,
    /// When it was complete. It holds no write that began later.
    pub time_ms: i64,
    /// The SHA-256 digest of its contents, in hexadecimal.
    pub checksum: String,
    /// What it may lack.
    pub gaps: Vec<String>,
}

/// A time within which the timeline has only an earlier state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// The keyspace that it concerns; `None` for the whole cluster.
    pub keyspace: Option<String>,
    /// The last moment before it.
    pub from_ms: i64,
    /// The first moment after it; `None` while it lasts.
    pub to_ms: Option<i64>,
    /// Its cause, for people.
    pub reason: String,
}

/// A flush, a deletion of a range or a keyspace, or another mass change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// What [`When::Before`](super::When::Before) takes.
    pub id: String,
    /// When it happened, by the wall clock.
    pub time_ms: i64,
    /// Where it happened.
    pub keyspace: String,
    /// What happened, for people.
    pub action: String,
    /// How many keys it changed.
    pub keys: u64,
    /// Who did it, if that is known.
    pub user: Option<String>,
}

/// An event, and where it is in the logs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Located {
    /// What people are shown.
    pub event: Event,
    /// A moment before it.
    pub before_ms: i64,
    /// The first moment after it, once there is one.
    pub after_ms: Option<i64>,
    /// Its entries, if they are known: one for each shard.
    pub entries: Vec<Place>,
}

/// One slot of one log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Place {
    /// The id of the group.
    pub group: u64,
    /// As [`Stream::lineage`].
    pub lineage: u32,
    /// The slot.
    pub slot: u64,
}

types::wire_fields! { Place { group, lineage, slot } }

/// The outcome of the verifications so far.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Verification {
    /// When the last one ended.
    pub ended_ms: Option<i64>,
    /// Whether it failed.
    pub has_failed: bool,
    /// The latest moment that any has proved.
    pub proved_ms: Option<i64>,
}

impl Index {
    /// The groups that the last cut has.
    pub fn live_streams(&self) -> impl Iterator<Item = (u64, &Stream)> {
        self.streams
            .iter()
            .filter(|(_, stream)| stream.ended_ms.is_none())
            .map(|(group, stream)| (*group, stream))
    }

    /// The keys that were counted.
    pub fn keys(&self) -> u64 {
        self.live_streams().map(|(_, stream)| stream.keys).sum()
    }

    /// Whether a group may have keys that [`Index::keys`] lacks.
    pub fn has_uncounted_entries(&self) -> bool {
        self.live_streams().any(|(_, stream)| stream.has_uncounted_entries)
    }

    /// Whether the cluster held nothing when counted. One that has lost its keys in the window is not empty: they can be restored.
    pub fn is_empty(&self) -> bool {
        self.keys() == 0
            && self.events.iter().all(|located| located.event.keys == 0)
            && self.copied.values().all(|copied| copied.ended_ms.is_some())
    }

    /// The files in `base/` that it refers to.
    pub fn files(&self) -> impl Iterator<Item = &StoredFile> {
        let bases =
            self.streams.values().flat_map(|stream| &stream.bases).filter_map(|base| base.file.as_ref());
        bases.chain(self.copied.values().flat_map(|copied| &copied.copies).map(|copy| &copy.file))
    }

    /// All files that it refers to.
    pub fn named(&self) -> BTreeSet<FileName> {
        let pieces = self.pieces(self.first_segment..self.next_segment).into_iter().map(FileName::Log);
        pieces.chain(self.files().map(|file| FileName::Base(file.name.clone()))).collect()
    }

    /// About the size of those files.
    pub fn bytes(&self) -> u64 {
        let log_bytes = self.log_bytes.saturating_sub(self.marks.first().map_or(0, |mark| mark.log_bytes));
        log_bytes + self.files().map(|file| file.bytes).sum::<u64>()
    }

    /// The keyspaces with a gap that lasts.
    pub fn lacking(&self) -> impl Iterator<Item = &str> {
        self.gaps.iter().filter(|gap| gap.to_ms.is_none()).filter_map(|gap| gap.keyspace.as_deref())
    }

    /// Asserts `IndexIsWhole`.
    pub fn check(&self) {
        let Index { first_segment, next_segment, .. } = *self;
        let has_names =
            first_segment == next_segment || self.runs.first().is_some_and(|run| run.first <= first_segment);
        assert_invariant!(has_names, IndexIsWhole, "segment {first_segment} has no writer");
        for (group, stream) in &self.streams {
            for Base { segment, slot, .. } in &stream.bases {
                assert_invariant!(
                    (first_segment..=next_segment).contains(segment),
                    IndexIsWhole,
                    "base {slot} of group {group} needs segment {segment}, outside {first_segment}..={next_segment}"
                );
            }
            let has_base =
                stream.restorable.is_none_or(|(lineage, slot)| stream.base_for(lineage, slot).is_some());
            assert_invariant!(
                has_base,
                IndexIsWhole,
                "group {group} has no base for {:?}",
                stream.restorable
            );
        }
    }
}

impl Stream {
    /// The newest base of the current lineage.
    pub fn base(&self) -> Option<&Base> {
        self.bases.last().filter(|base| base.lineage == self.lineage)
    }

    /// Gives up the bases beyond the last archived entry, since comparing that entry says nothing about them. Returns whether there was one.
    pub(in crate::archive) fn drop_bases_ahead(&mut self) -> bool {
        let count = self.bases.len();
        self.bases.retain(|base| base.lineage != self.lineage || base.slot <= self.slot);
        self.bases.len() < count
    }

    /// The newest base from which `slot` of `lineage` can be reached.
    pub fn base_for(&self, lineage: u32, slot: u64) -> Option<&Base> {
        self.bases.iter().rfind(|base| base.lineage == lineage && base.slot <= slot)
    }
}
