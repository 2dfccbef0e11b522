//! Finds the cut for a time or an event.

use std::collections::BTreeMap;

use bytes::Bytes;
use types::{assert_invariant, planted};

use super::{Files, Reader, Refusal};
use crate::archive::events::{DELETION, REPLACEMENT};
use crate::archive::index::{Gap, Located, Place, Reading};
use crate::archive::{Label, Piece, Position, StoredCut};

/// Which moment is wanted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum When {
    /// The latest.
    Newest,
    /// The last one at or before this time.
    At(Label),
    /// The last one before the event with this id.
    Before(String),
}

/// What to replay.
#[derive(Clone, Debug)]
pub struct Moment {
    /// The timeline's time of its cut.
    pub time_ms: i64,
    /// What people are told: the wall clock at the cut, or at the event that it stops before.
    pub wall_ms: i64,
    /// Copies of keyspaces without a log may be this late.
    pub latest_ms: i64,
    /// The encoded catalog.
    pub catalog: Bytes,
    /// By group.
    pub positions: BTreeMap<u64, Position>,
    /// No later segment is needed.
    pub last_segment: u64,
    /// The gap in all keyspaces that the wanted time is in. The moment is the last before it.
    pub gap: Option<Gap>,
}

type Found<E> = Result<Result<Moment, Refusal>, E>;

impl Reader {
    /// The moment for the whole cluster, or for one keyspace.
    ///
    /// # Errors
    /// Those of `files`.
    pub fn moment<F: Files>(
        &mut self,
        files: &mut F,
        when: &When,
        keyspace: Option<&str>,
    ) -> Found<F::Error> {
        if self.index.start_ms.is_none() {
            return Ok(Err(Refusal::NoMoment));
        }
        match when {
            When::Newest => self.newest(files, keyspace),
            When::Before(id) => self.before(files, id, keyspace),
            When::At(label) => match self.reading_of(*label) {
                Ok(Reading { time_ms, gap }) => {
                    Ok(self.moment_at(files, time_ms)?.map(|it| Moment { gap, ..it }))
                }
                Err(refusal) => Ok(Err(refusal)),
            },
        }
    }

    fn reading_of(&self, Label { wall_ms, occurrence }: Label) -> Result<Reading, Refusal> {
        let mut readings = self.index.readings(wall_ms);
        readings.retain(|reading| reading.time_ms <= self.until_ms);
        let position = match occurrence {
            None if readings.len() > 1 => return Err(Refusal::Repeated(readings.len())),
            _ => occurrence.unwrap_or(1).saturating_sub(1),
        };
        readings.into_iter().nth(position).ok_or(Refusal::OutsideWindow)
    }

    /// For a keyspace that was deleted, it is that one's last moment.
    fn newest<F: Files>(&mut self, files: &mut F, keyspace: Option<&str>) -> Found<F::Error> {
        let index = self.index.clone();
        let is_deletion = |Located { event, .. }: &&Located| {
            Some(&*event.keyspace) == keyspace && [DELETION, REPLACEMENT].contains(&&*event.action)
        };
        if let Some(deletion @ Located { event, before_ms, .. }) = index.events.iter().rfind(is_deletion) {
            match self.namesake_is_empty(deletion) {
                None => return self.moment_at(files, *before_ms),
                Some(true) => return Ok(Err(Refusal::Namesake(event.clone()))),
                Some(false) => {}
            }
        }
        Ok(self.moment_at(files, index.end_ms)?.map(|moment| Moment { latest_ms: i64::MAX, ..moment }))
    }

    /// Whether the keyspace that has the name of a deleted one lacks the data that that one had. `None` if no keyspace has the name.
    fn namesake_is_empty(&self, Located { event, .. }: &Located) -> Option<bool> {
        let shards = self.index.live_streams().filter(|(_, stream)| stream.keyspace == event.keyspace);
        if let Some(keys) = shards.map(|(_, stream)| stream.keys).reduce(u64::saturating_add) {
            return Some(keys == 0);
        }
        // Keys of a keyspace without a log are not counted, so the sizes of its copies must do.
        let last_bytes = |is_live: bool| {
            let mut all = self.index.copied.values();
            let copied = all.rfind(|it| it.keyspace == event.keyspace && it.ended_ms.is_none() == is_live)?;
            Some(copied.copies.last().map_or(0, |copy| copy.file.bytes))
        };
        Some(last_bytes(true)? < last_bytes(false).unwrap_or(0))
    }

    /// For the event's own keyspace, each shard that has its entry stops right before that, and the others at the first cut after it.
    /// So no earlier write is lost. For anything else it is the last cut before the event.
    fn before<F: Files>(&mut self, files: &mut F, id: &str, keyspace: Option<&str>) -> Found<F::Error> {
        let index = self.index.clone();
        let found = index.events.iter().find(|it| it.event.id == id && it.before_ms <= self.until_ms);
        let Some(Located { event, before_ms, after_ms, entries }) = found else {
            return Ok(Err(Refusal::NoSuchEvent));
        };
        let is_exact = keyspace == Some(&event.keyspace) && !entries.is_empty();
        if let Some(after_ms) = after_ms.filter(|after_ms| is_exact && *after_ms <= self.until_ms) {
            let mut moment = match self.moment_at(files, after_ms)? {
                Ok(moment) => Moment { wall_ms: event.time_ms, ..moment },
                refused => return Ok(refused),
            };
            if entries.iter().all(|entry| moment.positions.contains_key(&entry.group)) {
                for entry in entries {
                    let place = Place { slot: entry.slot.saturating_sub(1), ..*entry };
                    moment.positions.insert(entry.group, Position { place, is_stale: false });
                }
                return Ok(Ok(moment));
            }
        }
        self.moment_at(files, *before_ms)
    }

    /// The last cut at or before a time of the timeline.
    ///
    /// # Errors
    /// Those of `files`.
    pub fn moment_at<F: Files>(&mut self, files: &mut F, time_ms: i64) -> Found<F::Error> {
        let pieces = self.index.pieces(0..u64::MAX);
        let Some(end) = self.first_piece_after(files, &pieces, time_ms)? else {
            return Ok(Err(Refusal::Damaged(time_ms)));
        };
        // The latest time that a lost piece may hold a cut of, once the search has passed one.
        let (mut bound_ms, mut lost_ms) = (time_ms, None);
        for piece in pieces[..pieces.len().min(end + 1)].iter().rev() {
            let Some(header) = self.header(files, piece)? else {
                lost_ms.get_or_insert(bound_ms);
                continue;
            };
            bound_ms = bound_ms.min(header.time_ms);
            let Some(cut) = header.cuts.iter().rfind(|cut| cut.time_ms <= time_ms) else { continue };
            if lost_ms.is_some_and(|lost_ms| lost_ms > cut.time_ms) {
                break;
            }
            assert_invariant!(cut.time_ms <= time_ms, NoGuessedMoment, "{} for {time_ms}", cut.time_ms);
            return Ok(Ok(Moment { latest_ms: time_ms, ..self.moment_of(cut, piece) }));
        }
        Ok(Err(Refusal::Damaged(time_ms)))
    }

    pub(super) fn moment_of(&self, cut: &StoredCut, piece: &Piece) -> Moment {
        Moment {
            time_ms: cut.time_ms,
            wall_ms: self.index.wall_ms(cut.time_ms),
            latest_ms: cut.time_ms,
            catalog: cut.catalog.clone(),
            positions: cut.positions.iter().map(|position| (position.place.group, *position)).collect(),
            last_segment: piece.last,
            gap: None,
        }
    }

    /// A binary search for the first readable piece that reaches past `time_ms`; the number of pieces if there is none.
    pub(super) fn first_piece_after<F: Files>(
        &mut self,
        files: &mut F,
        pieces: &[Piece],
        time_ms: i64,
    ) -> Result<Option<usize>, F::Error> {
        let mut candidates = Vec::from_iter(0..pieces.len());
        let (mut low, mut high) = (if time_ms < self.index.end_ms { 0 } else { pieces.len() }, pieces.len());
        while low < high {
            let middle = low.midpoint(high);
            match self.header(files, &pieces[candidates[middle]])? {
                Some(header) if header.time_ms > time_ms => high = middle,
                Some(_) => low = middle + 1,
                None => {
                    planted!(SearchNeedsEverySegment in self.bugs => return Ok(None));
                    candidates.remove(middle);
                    high -= 1;
                }
            }
        }
        Ok(Some(candidates.get(high).copied().unwrap_or(pieces.len())))
    }
}
