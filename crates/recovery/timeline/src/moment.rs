//! Finds the cut for a time or an event.

use std::collections::BTreeMap;

use keyspaces::{Catalog, DEFAULT};
use report::failure::Failure;

use crate::events::DELETION;
use crate::index::{Located, Place};
use crate::recorder::catalog_of;
use crate::replay::Replayer;
use crate::segment::{Header, Position};
use crate::time;

/// Which moment is wanted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum When {
    /// The latest.
    Newest,
    /// The last one at or before this time.
    At(i64),
    /// The last one before the event with this id.
    Before(String),
}

/// What to replay.
pub(crate) struct Moment {
    pub(crate) time_ms: i64,
    /// Copies of keyspaces without a log may be this late.
    pub(crate) latest_ms: i64,
    pub(crate) catalog: Catalog,
    pub(crate) positions: BTreeMap<u64, Position>,
    /// No later segment is needed.
    pub(crate) segment: u64,
}

impl Replayer {
    /// The moment for the whole cluster, or for one keyspace.
    pub(crate) async fn moment(&self, when: &When, keyspace: Option<&str>) -> Result<Moment, Failure> {
        let has_keyspace = |moment: &Moment| {
            keyspace.is_none_or(|name| name == DEFAULT || moment.catalog.keyspace(name).is_some())
        };
        let mut moment = match when {
            When::Newest => Moment { latest_ms: i64::MAX, ..self.moment_at(self.index.end_ms).await? },
            When::At(time_ms) => self.moment_at(*time_ms).await?,
            When::Before(id) => self.moment_before(id, keyspace).await?,
        };
        let is_deletion = |located: &&Located| {
            Some(&*located.event.keyspace) == keyspace && located.event.action == DELETION
        };
        if *when == When::Newest
            && !has_keyspace(&moment)
            && let Some(deletion) = self.index.events.iter().rfind(is_deletion)
        {
            moment = self.moment_at(deletion.before_ms).await?;
        }
        if has_keyspace(&moment) {
            return Ok(moment);
        }
        let (name, at) = (keyspace.unwrap_or_default(), time::format(moment.time_ms));
        Err(Failure::new(format_args!("there was no keyspace {name:?} at {at}"))
            .next(format_args!("althing snapshot events {}", self.timeline.location())))
    }

    /// For the event's own keyspace, each shard that has its entry stops right before that, and the others at the first cut after it.
    /// So no earlier write is lost. For anything else it is the last cut before the event.
    async fn moment_before(&self, id: &str, keyspace: Option<&str>) -> Result<Moment, Failure> {
        let Some(Located { event, before_ms, after_ms, entries }) =
            self.index.events.iter().find(|it| it.event.id == id)
        else {
            return Err(Failure::new(format_args!(
                "there is no event {id:?} in {}",
                self.timeline.location()
            ))
            .next(format_args!("althing snapshot events {}", self.timeline.location())));
        };
        let Some(after_ms) = after_ms.filter(|_| keyspace == Some(&event.keyspace) && !entries.is_empty())
        else {
            return self.moment_at(*before_ms).await;
        };
        let mut moment = Moment { time_ms: event.time_ms, ..self.moment_at(after_ms).await? };
        for entry in entries {
            let Some(position) = moment.positions.get_mut(&entry.group) else {
                return self.moment_at(*before_ms).await;
            };
            *position =
                Position { place: Place { slot: entry.slot.saturating_sub(1), ..*entry }, is_stale: false };
        }
        Ok(moment)
    }

    pub(crate) async fn moment_at(&self, time_ms: i64) -> Result<Moment, Failure> {
        let (index, location) = (&self.index, self.timeline.location());
        let Some(start_ms) = index.start_ms else {
            return Err(Failure::new(format_args!(
                "{location} has no moment yet: its first bases are not written"
            )));
        };
        if !(start_ms..=index.end_ms).contains(&time_ms) {
            let [asked, start, end] = [time_ms, start_ms, index.end_ms].map(time::format);
            return Err(Failure::new(format_args!(
                "{asked} is outside the window of {location}, which is from {start} to {end}"
            ))
            .next("choose a time in the window, or omit --at for its end"));
        }
        // The cut is in the first segment that reaches past the time, or else in the last one before that with a cut.
        let (mut low, mut high) =
            (index.marks.first().map_or(0, |mark| mark.segment), index.next_segment.saturating_sub(1));
        while low < high {
            let middle = low.midpoint(high);
            if self.header(middle).await?.time_ms > time_ms { high = middle } else { low = middle + 1 }
        }
        for segment in (index.first_segment..=high).rev() {
            if let Some(cut) =
                self.header(segment).await?.cuts.into_iter().rfind(|cut| cut.time_ms <= time_ms)
            {
                let newer =
                    || Failure::new(format_args!("{location} has a catalog that this program cannot read"));
                let positions =
                    cut.positions.iter().map(|position| (position.place.group, *position)).collect();
                let catalog = catalog_of(&cut).ok_or_else(newer)?;
                return Ok(Moment { time_ms: cut.time_ms, latest_ms: time_ms, catalog, positions, segment });
            }
        }
        Err(Failure::new(format_args!("{location} is damaged: it has no cut for {}", time::format(time_ms))))
    }

    async fn header(&self, segment: u64) -> Result<Header, Failure> {
        Ok(self.timeline.header(&self.segment_name(segment)?).await?.0)
    }
}
