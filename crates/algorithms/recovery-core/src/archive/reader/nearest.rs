//! Finds the moments that can still be restored on either side of one that cannot.

use std::collections::BTreeMap;

use super::{Files, Moment, Reader};
use crate::archive::index::Place;
use crate::archive::{Label, Piece};

/// The nearest moments whose files have all been read and found sound.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Nearest {
    /// The last one before the wanted time.
    pub before: Option<Label>,
    /// The first one after it.
    pub after: Option<Label>,
}

/// For a group and a base, the last slot that can be reached. It spares the search a walk over the headers for each cut.
type Reach = BTreeMap<Place, u64>;

impl Reader {
    /// The nearest moments around a time of the timeline that have all of `keyspace`, or of the cluster.
    ///
    /// # Errors
    /// Those of `files`.
    pub fn nearest<F: Files>(
        &mut self,
        files: &mut F,
        time_ms: i64,
        keyspace: Option<&str>,
    ) -> Result<Nearest, F::Error> {
        let pieces = self.index.pieces(0..u64::MAX);
        let middle = self.first_piece_after(files, &pieces, time_ms)?.unwrap_or(0);
        let start_ms = self.index.start_ms.unwrap_or(i64::MAX);
        let mut reach = Reach::new();
        let mut nearest = Nearest::default();
        for piece in pieces[..pieces.len().min(middle + 1)].iter().rev() {
            let moments = self.moments_in(files, piece)?.into_iter().rev();
            let earlier = moments.filter(|moment| (start_ms..=time_ms).contains(&moment.time_ms));
            nearest.before = self.first_sound(files, earlier, keyspace, &mut reach)?;
            if nearest.before.is_some() {
                break;
            }
        }
        for piece in &pieces[middle..] {
            let later = self.moments_in(files, piece)?.into_iter().filter(|moment| moment.time_ms > time_ms);
            nearest.after = self.first_sound(files, later, keyspace, &mut reach)?;
            if nearest.after.is_some() {
                break;
            }
        }
        Ok(nearest)
    }

    fn moments_in<F: Files>(&mut self, files: &mut F, piece: &Piece) -> Result<Vec<Moment>, F::Error> {
        let header = self.header(files, piece)?;
        let cuts = header.iter().flat_map(|header| &header.cuts).filter(|cut| cut.time_ms <= self.until_ms);
        Ok(cuts.map(|cut| self.moment_of(cut, piece)).collect())
    }

    fn first_sound<F: Files>(
        &mut self,
        files: &mut F,
        moments: impl Iterator<Item = Moment>,
        keyspace: Option<&str>,
        reach: &mut Reach,
    ) -> Result<Option<Label>, F::Error> {
        for moment in moments {
            if self.is_sound(files, &moment, keyspace, reach)? {
                return Ok(Some(self.label(moment.time_ms)));
            }
        }
        Ok(None)
    }

    fn is_sound<F: Files>(
        &mut self,
        files: &mut F,
        moment: &Moment,
        keyspace: Option<&str>,
        reach: &mut Reach,
    ) -> Result<bool, F::Error> {
        let is_wanted = |group: u64| {
            keyspace.is_none_or(|name| self.index.streams.get(&group).is_some_and(|it| it.keyspace == name))
        };
        let positions: Vec<_> = moment.positions.values().filter(|it| is_wanted(it.place.group)).collect();
        if positions.is_empty() || positions.iter().any(|position| position.is_stale) {
            return Ok(false);
        }
        for position in &positions {
            if !self.seems_reachable(files, position.place, reach)? {
                return Ok(false);
            }
        }
        for position in positions {
            if self.rebuild(files, position.place, moment.last_segment, F::check)?.is_none() {
                reach.clear();
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn seems_reachable<F: Files>(
        &mut self,
        files: &mut F,
        place: Place,
        reach: &mut Reach,
    ) -> Result<bool, F::Error> {
        let Some(base) = self.usable_base(place).cloned() else { return Ok(false) };
        let start = Place { slot: base.slot, ..place };
        let reached = match reach.get(&start) {
            Some(slot) => *slot,
            None => self.route_from(files, place.group, &base, u64::MAX, u64::MAX)?.place.slot,
        };
        reach.insert(start, reached);
        Ok(place.slot <= reached)
    }
}
