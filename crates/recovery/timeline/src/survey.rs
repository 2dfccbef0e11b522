//! What a destination holds, which cluster each part is from, and which one a restore should take.
//!
//! A cluster that is started with the flags of a lost one writes to the same destination, and at first it is empty.
//!
//! **Invariant** (`NoEmptySuccessor`): unless it is named, a restore takes nothing from a cluster that is empty while an earlier one is
//! not, or that has less than half of its predecessor's keys.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::SystemTime;

use destination::{Destination, KnownRevision, Stored};
use encryption::Keyring;
use report::failure::Failure;

use crate::files::{PREFIX, Timeline};
use crate::index::Index;
use crate::moment::When;
use crate::time;

/// The characters of a disk's id that name a cluster.
const LABEL_LEN: usize = 8;

/// The contents of a destination.
pub struct Survey {
    /// What was surveyed.
    pub location: String,
    /// Ascending by their latest moment.
    pub holdings: Vec<Holding>,
    /// The timelines whose index cannot be used, each with the reason.
    pub unreadable: Vec<(String, Failure)>,
}

/// A timeline or a backup.
pub struct Holding {
    /// What the commands take for it.
    pub location: String,
    /// Which it is.
    pub kind: Kind,
    /// A short name of its cluster; empty if that is not known.
    pub cluster: String,
    /// Its latest moment.
    pub end_ms: i64,
    /// Its keys then, as far as they were counted.
    pub keys: Option<u64>,
    /// Whether it holds nothing, and an earlier cluster in the destination holds something.
    pub is_empty_successor: bool,
}

/// See [`Holding`].
pub enum Kind {
    /// A continuous archive.
    Timeline(Timeline, Box<Index>),
    /// A scheduled backup, whatever its state.
    Backup(Arc<Destination>, Box<Stored>),
}

impl Survey {
    /// Splits a location into its destination, and the name of a timeline or scheduled backup if it ends with one.
    pub fn split(location: &str) -> (&str, Option<&str>) {
        let trimmed = location.trim_end_matches('/');
        let (parent, name) = trimmed.rsplit_once('/').unwrap_or((".", trimmed));
        match destination::time_of(name.strip_prefix(PREFIX).unwrap_or(name)) {
            Some(_) => (if parent.is_empty() { "/" } else { parent }, Some(name)),
            None => (location, None),
        }
    }

    /// Lists a destination, or `only` one of its timelines or backups.
    ///
    /// # Errors
    /// It refuses or does not answer.
    pub async fn of(
        destination: &Arc<Destination>,
        only: Option<&str>,
        keys: Option<&Keyring>,
    ) -> Result<Survey, Failure> {
        let location = only.map_or(destination.location().to_owned(), |name| destination.location_of(name));
        let is_wanted = |found: &str| only.is_none() || found == location;
        let (mut holdings, mut unreadable) = (Vec::new(), Vec::new());
        for timeline in
            Timeline::all(destination, keys).await?.into_iter().filter(|it| is_wanted(&it.location()))
        {
            match timeline.index().await? {
                Ok((_, index)) => {
                    let (end_ms, keys) = (index.end_ms, Some(index.keys()));
                    holdings.push(Holding::new(
                        timeline.location(),
                        Kind::Timeline(timeline, Box::new(index)),
                        end_ms,
                        keys,
                    ));
                }
                Err(failure) => {
                    if !timeline.is_blank().await? {
                        unreadable.push((timeline.location(), failure));
                    }
                }
            }
        }
        for stored in destination
            .list(&[])
            .await?
            .into_iter()
            .filter(|it| is_wanted(&destination.location_of(&it.name)))
        {
            let (location, manifest) = (destination.location_of(&stored.name), stored.manifest.as_ref());
            let begun_ms =
                time::millis(stored.begun.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default());
            let keys = manifest.and_then(|it| {
                it.keyspaces.iter().filter_map(|entry| entry.keys).reduce(u64::saturating_add)
            });
            let end_ms = manifest.and_then(|manifest| manifest.moment_ms).unwrap_or(begun_ms);
            holdings.push(Holding::new(
                location,
                Kind::Backup(destination.clone(), Box::new(stored)),
                end_ms,
                keys,
            ));
        }
        // A timeline without a moment must not make its cluster count as the first.
        holdings.sort_by_key(|holding| (holding.end_ms == 0, holding.end_ms));
        name_clusters(&mut holdings);
        Ok(Survey { location, holdings, unreadable })
    }

    /// The revisions that the keyspaces of all its clusters have reached. Empty if a timeline cannot be read, and may have higher ones.
    pub fn revisions(&self) -> Vec<KnownRevision> {
        let mut known = Vec::new();
        for holding in self.holdings.iter().filter(|_| self.unreadable.is_empty()) {
            match &holding.kind {
                Kind::Timeline(_, index) => known.extend(index.streams.values().filter_map(|stream| {
                    let (keyspace, found) = (stream.keyspace.clone(), stream.revision?);
                    Some(KnownRevision { keyspace, revision: found.value, time_ms: found.time_ms })
                })),
                Kind::Backup(_, stored) => {
                    known.extend(stored.manifest.iter().flat_map(|it| &it.keyspaces).filter_map(|entry| {
                        let (keyspace, revision) = (entry.name.clone(), entry.revision?);
                        Some(KnownRevision { keyspace, revision, time_ms: holding.end_ms })
                    }));
                }
            }
        }
        known
    }

    /// The timeline or backup that has the wanted moment.
    ///
    /// # Errors
    /// None has, the choice is not safe to make, or a timeline cannot be read.
    pub fn choose(&self, when: &When) -> Result<&Holding, Failure> {
        if let Some((_, failure)) = self.unreadable.last() {
            let name_one =
                format!("or name one of the others that `althing snapshot list {}` shows", self.location);
            return Err(Failure::new(failure.what()).next(format_args!("mend that, {name_one}")));
        }
        let mut candidates: Vec<_> =
            self.holdings.iter().filter(|it| it.start_ms().is_some() && !it.is_empty_successor).collect();
        match when {
            When::Newest => {}
            When::At(time_ms) => {
                let covers = |holding: &&Holding| holding.start_ms() <= Some(*time_ms);
                // The earliest one explains what the window is.
                let earliest = candidates.iter().copied().min_by_key(|holding| holding.start_ms());
                candidates.retain(covers);
                if let Some(Holding { kind: Kind::Backup(..), location, end_ms, .. }) =
                    earliest.filter(|_| candidates.is_empty())
                {
                    let [asked, oldest] = [*time_ms, *end_ms].map(time::format);
                    return Err(Failure::new(format_args!(
                        "{asked} is before the oldest backup, {location} of {oldest}"
                    )));
                }
                candidates.extend(earliest.filter(|_| candidates.is_empty()));
            }
            When::Before(id) => {
                let has_event = |holding: &&Holding| {
                    holding.index().is_some_and(|it| it.events.iter().any(|it| it.event.id == *id))
                };
                let none = || {
                    Failure::new(format_args!("there is no event {id:?}"))
                        .next(format_args!("althing snapshot events {}", self.location))
                };
                return self.holdings.iter().rfind(has_event).ok_or_else(none);
            }
        }
        let Some(newest) = candidates.last() else {
            return Err(Failure::new(format_args!("{} holds nothing that can be restored", self.location))
                .next(format_args!("althing snapshot list {}", self.location)));
        };
        let chosen = candidates
            .iter()
            .rfind(|holding| holding.cluster == newest.cluster && holding.is_complete())
            .unwrap_or(newest);
        let predecessor = candidates.iter().rfind(|holding| holding.cluster != newest.cluster);
        match predecessor.and_then(|earlier| Some((earlier, earlier.keys?, chosen.keys?))) {
            Some((earlier, before, now)) if now < before.div_ceil(2) => Err(Failure::new(format_args!(
                "{} has {now} keys, and {} of an earlier cluster has {before}",
                chosen.location, earlier.location
            ))
            .next("name the one that you want, in place of the destination")),
            _ => Ok(chosen),
        }
    }
}

impl Holding {
    fn new(location: String, kind: Kind, end_ms: i64, keys: Option<u64>) -> Holding {
        Holding { location, kind, cluster: String::new(), end_ms, keys, is_empty_successor: false }
    }

    /// The index, if it is a timeline.
    pub fn index(&self) -> Option<&Index> {
        match &self.kind {
            Kind::Timeline(_, index) => Some(index),
            Kind::Backup(..) => None,
        }
    }

    /// Its earliest moment; `None` if it has none.
    pub fn start_ms(&self) -> Option<i64> {
        match &self.kind {
            Kind::Timeline(_, index) => index.start_ms,
            Kind::Backup(_, stored) => stored.manifest.as_ref().map(|_| self.end_ms),
        }
    }

    fn is_complete(&self) -> bool {
        !matches!(&self.kind, Kind::Backup(_, stored) if !stored.is_complete())
    }

    fn is_empty(&self) -> bool {
        match &self.kind {
            Kind::Timeline(_, index) => index.is_empty(),
            Kind::Backup(_, stored) => {
                stored.manifest.as_ref().is_some_and(|manifest| manifest.keys() == Some(0))
            }
        }
    }

    fn disks(&self) -> &[String] {
        match &self.kind {
            Kind::Timeline(_, index) => &index.disks,
            Kind::Backup(_, stored) => stored.manifest.as_ref().map_or(&[], |manifest| &manifest.disks),
        }
    }
}

/// Holdings are from one cluster if they share a disk, directly or through others in between.
fn name_clusters(holdings: &mut [Holding]) {
    // Each cluster's disks, its name, and whether it has had data.
    let mut clusters: Vec<(BTreeSet<String>, String, bool)> = Vec::new();
    for holding in
        holdings.iter_mut().filter(|holding| holding.start_ms().is_some() || !holding.disks().is_empty())
    {
        let own =
            clusters.iter().position(|(disks, ..)| holding.disks().iter().any(|disk| disks.contains(disk)));
        let own = own.unwrap_or_else(|| {
            let label = holding.disks().iter().min().map(|disk| disk.chars().take(LABEL_LEN).collect());
            clusters.push((BTreeSet::new(), label.unwrap_or_default(), false));
            clusters.len() - 1
        });
        holding.is_empty_successor =
            holding.is_empty() && clusters[..own].iter().any(|(.., has_data)| *has_data);
        let (disks, label, has_data) = &mut clusters[own];
        disks.extend(holding.disks().iter().cloned());
        *has_data |= !holding.is_empty();
        holding.cluster.clone_from(label);
    }
}
