//! Follows a continuous archive, as if it were the cluster that writes it.

use std::collections::BTreeMap;
use std::hash::Hasher;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use destination::Destination;
use futures_util::stream::{StreamExt, TryStreamExt};
use keyspaces::{Catalog, GroupId, Version};
use recovery_core::archive::index::Place;
use recovery_core::archive::{Holding, Index, Preference, When};
use recovery_core::mirror::Part;
use replica_reader::{Cut, Point};
use report::failure::Failure;
use timeline::{Replayer, Survey, Timeline};
use tokio::time::Instant;
use types::sync::lock;
use types::{Fingerprinter, NodeId, Slot};

use crate::error::Error;
use crate::pages::ArchivedCopy;
use crate::protocol::{Cursor, Fetch, Fetched, Run};
use crate::source::Base;
use crate::{Mirror, Result};

const RUN_BYTES: usize = 4 << 20;
/// When a timeline has had no new cut for so many of its intervals, the destination is searched for one that continues it.
const SILENT_INTERVALS: u32 = 3;

pub(crate) struct Archived {
    destination: Arc<Destination>,
    name: String,
    timeline: Timeline,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// With the index of the last cut.
    replayer: Option<Replayer>,
    catalog: Catalog,
    places: BTreeMap<GroupId, Place>,
    /// For each group, a slot and the first segment that can hold the entries after it.
    segments: BTreeMap<GroupId, (Slot, u64)>,
    newest: Option<Newest>,
}

struct Newest {
    index: Arc<Index>,
    cut: Cut,
    places: Vec<Place>,
    /// When it was read, or when a successor was last looked for.
    checked: Instant,
    /// The location of a timeline that has forked from this one.
    successor: Option<String>,
}

/// Stands for a timeline in a role.
pub(crate) fn timeline_id(location: &str) -> u64 {
    let mut hasher = Fingerprinter::default();
    hasher.write(location.trim_end_matches('/').rsplit('/').next().unwrap_or_default().as_bytes());
    hasher.finish().max(1)
}

fn by_group(places: &[Place]) -> BTreeMap<GroupId, Place> {
    places.iter().map(|place| (GroupId(place.group), *place)).collect()
}

fn failed(failure: impl Into<Failure>) -> Error {
    Error::Archive(failure.into())
}

fn unavailable(why: impl std::fmt::Display) -> Error {
    failed(Failure::new(why))
}

impl Archived {
    /// The timeline that `location` names, or else the other clusters' timeline that a restore from that destination would take.
    pub(crate) async fn open(mirror: &Mirror, location: &str) -> Result<Archived> {
        let (destination, only) = Survey::split(location);
        let destination = Arc::new(
            Destination::open_through(destination, mirror.cluster.host().outbound()).map_err(failed)?,
        );
        let mut survey = Survey::of(&destination, only, mirror.keyspaces().config().encryption.as_ref())
            .await
            .map_err(failed)?;
        // A cluster with its source's flags has begun a timeline of its own there.
        let own = mirror.cluster.disks();
        survey.retain(|it| it.index().is_none_or(|index| index.disks.iter().all(|disk| !own.contains(disk))));
        let holding = survey.choose(&When::Newest, &Preference::Unique).map_err(failed)?.holding;
        if holding.head().is_none() {
            return Err(unavailable(format_args!(
                "{location} holds a backup; a mirror needs a continuous archive"
            )));
        }
        Ok(Archived {
            destination,
            name: holding.name.clone(),
            timeline: survey.timeline(holding),
            state: Mutex::default(),
        })
    }

    pub(crate) fn location(&self) -> String {
        self.timeline.location()
    }

    /// The last fork of the timeline's cluster, as a cluster stores it.
    pub(crate) fn last_fork(&self) -> Result<String> {
        let fork = lock(&self.state).newest.as_ref().map(|newest| newest.index.fork.clone());
        let fork = fork.ok_or_else(|| unavailable("the archive's index has not been read"))?;
        Ok(fork.map(|fork| fork.to_string()).unwrap_or_default())
    }

    fn replayer(&self) -> Result<Replayer> {
        lock(&self.state).replayer.clone().ok_or_else(|| unavailable("the archive's index has not been read"))
    }

    /// Fails if the timeline has ended, and another has forked from it.
    pub(crate) async fn check_goes_on(&self) -> Result<()> {
        let is_due = lock(&self.state).newest.as_ref().is_some_and(|Newest { index, checked, .. }| {
            checked.elapsed() / SILENT_INTERVALS >= Duration::from_millis(index.interval_ms.unsigned_abs())
        });
        if is_due {
            let successor = self.successor().await?;
            if let Some(newest) = &mut lock(&self.state).newest {
                newest.checked = Instant::now();
                newest.successor = successor;
            }
        }
        match lock(&self.state).newest.as_ref().and_then(|newest| newest.successor.as_ref()) {
            Some(successor) => Err(unavailable(format_args!(
                "the timeline has ended, and a restored or repaired cluster has forked from it; to follow that one, \
                 run `althing mirror start --from {successor} --save DIR`"
            ))),
            None => Ok(()),
        }
    }

    async fn successor(&self) -> Result<Option<String>> {
        let survey = Survey::of(&self.destination, None, self.timeline.keys()).await.map_err(failed)?;
        let is_child = |holding: &&Holding| {
            let parent = holding.index().and_then(|index| index.origin.as_ref()?.parent.as_ref());
            parent.is_some_and(|parent| parent.name == self.name)
        };
        // A drill that ended before this timeline did is no successor.
        let related = survey.holdings.all().iter().filter(|it| is_child(it) || it.name == self.name);
        let last = related.max_by_key(|holding| holding.end_ms()).filter(is_child);
        Ok(last.map(|holding| self.destination.location_of(&holding.name)))
    }

    /// The last cut again, unless `index` is newer than the one that it came from.
    fn known_cut(&self, index: &Index) -> Option<Cut> {
        let State { newest, places, .. } = &mut *lock(&self.state);
        let position = |index: &Index| (index.end_ms, index.next_segment);
        let known = newest.as_ref().filter(|known| position(&known.index) >= position(index))?;
        *places = by_group(&known.places);
        Some(known.cut.clone())
    }

    async fn newest_cut(&self) -> Result<Cut> {
        let index = self.timeline.latest_index().await.map_err(failed)?;
        if let Some(cut) = self.known_cut(&index) {
            return Ok(cut);
        }
        let replayer = Replayer::new(self.timeline.clone(), index.clone(), &[], Default::default());
        let newest = replayer.newest_cut().await.map_err(failed)?;
        let (time_ms, catalog, places) = newest
            .map_err(|keyspace| unavailable(format_args!("the archive has a gap in keyspace {keyspace}")))?;
        let points = places
            .iter()
            .map(|place| Point { group: GroupId(place.group), slot: Slot(place.slot), leader: NodeId(0) })
            .collect();
        let mut state = lock(&self.state);
        state.replayer = Some(replayer);
        state.places = by_group(&places);
        state.catalog = catalog.clone();
        let cut = Cut { time_ms, catalog, points };
        state.newest =
            Some(Newest { index, cut: cut.clone(), places, checked: Instant::now(), successor: None });
        Ok(cut)
    }

    /// A cursor's fingerprint is its lineage. A new lineage follows a gap, and needs a new copy. A fork begins another timeline.
    pub(crate) async fn fetch(&self, Fetch { cursors, cut, .. }: &Fetch) -> Result<Fetched> {
        let cut = match cut {
            Some(cut) => cut.clone(),
            None => self.newest_cut().await?,
        };
        let (replayer, mut runs, mut lost) = (self.replayer()?, Vec::new(), Vec::new());
        for &Cursor { group, slot, fingerprint } in cursors {
            let Some(last) = lock(&self.state).places.get(&group).copied() else { continue };
            if slot.0 > last.slot {
                return Err(unavailable(
                    "the archive lacks entries that this mirror has, so the mirror keeps its data",
                ));
            }
            if fingerprint != Some(last.lineage.into()) {
                lost.push(group);
            } else if slot.0 < last.slot {
                let segment = lock(&self.state)
                    .segments
                    .get(&group)
                    .filter(|(at, _)| *at == slot)
                    .map(|(_, segment)| *segment);
                match replayer
                    .records_after(Place { slot: slot.0, ..last }, last.slot, segment, RUN_BYTES)
                    .await
                    .map_err(failed)?
                {
                    Some((records, segment)) => {
                        lock(&self.state).segments.insert(group, (slot.plus(records.len() as u64), segment));
                        runs.push(Run::of(group, records, fingerprint)?);
                    }
                    None => lost.push(group),
                }
            }
        }
        // An archive does not say which version it has. A group refuses the entry that raises it too far.
        Ok(Fetched { cut, version: Version::BASE, runs, lost })
    }

    pub(crate) fn base(&self, group: GroupId) -> Result<Base> {
        let place = lock(&self.state)
            .places
            .remove(&group)
            .ok_or_else(|| unavailable("the archive lacks a group"))?;
        let (slot, chunks) = self.replayer()?.base_of(place).map_err(failed)?;
        lock(&self.state).segments.remove(&group);
        let cursor = Cursor { group, slot: Slot(slot), fingerprint: Some(place.lineage.into()) };
        Ok(Base { cursor, chunks: chunks.map(|chunks| chunks.map_err(failed).boxed()) })
    }

    /// The timeline's time of the newest copy of a keyspace without a log.
    pub(crate) fn copy_time(&self, ring: &Part) -> Option<i64> {
        self.replayer().ok()?.newest_copy(ring.id).map(|(copy, _)| copy.time_ms)
    }

    /// That copy.
    pub(crate) fn copy(&self, ring: &Part) -> Result<ArchivedCopy> {
        let keyspace = &ring.shard.keyspace;
        let model = lock(&self.state).catalog.keyspace(keyspace).map(|keyspace| keyspace.model.clone());
        let (Some(model), Some((copy, file))) = (model, self.replayer()?.newest_copy(ring.id)) else {
            return Err(unavailable(format_args!("the archive has no copy of keyspace {keyspace} yet")));
        };
        let file = file.map_err(failed).boxed();
        Ok(ArchivedCopy { model, file, time_ms: copy.time_ms, is_complete: copy.gaps.is_empty() })
    }
}
