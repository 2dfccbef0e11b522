//! Reads what a destination holds, for the core to choose from.

use std::sync::Arc;
use std::time::SystemTime;

use api_types::fork::Fork;
use api_types::history::History;
use destination::{Destination, Stored};
use encryption::Keyring;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt};
use recovery_core::archive::{
    Backup, Bugs, Cause, Choice, ChoiceError, Head, Holding, Holdings, Index, Preference, When, WriterId,
};
use types::with_sources;

use crate::files::PREFIX;
use crate::{Error, Timeline, time};

const TIMELINES_IN_FLIGHT: usize = 4;

/// The contents of a destination.
pub struct Survey {
    /// What was surveyed.
    pub location: String,
    /// Its timelines and backups.
    pub holdings: Holdings,
    /// The timelines that are damaged beyond use or need another key, each with its name.
    pub unreadable: Vec<(String, Error)>,
    destination: Arc<Destination>,
    keys: Option<Keyring>,
    backups: Vec<Stored>,
}

impl Survey {
    /// Splits a location into its destination, and the address of a timeline or scheduled backup if it ends with one.
    pub fn split(location: &str) -> (&str, Option<&str>) {
        let trimmed = location.trim_end_matches('/');
        let (parent, address) = trimmed.rsplit_once('/').unwrap_or((".", trimmed));
        match begun_ms(name_in(address)) {
            Some(_) => (if parent.is_empty() { "/" } else { parent }, Some(address)),
            None => (location, None),
        }
    }

    /// Lists a destination, or `only` what has this address.
    ///
    /// # Errors
    /// It refuses or does not answer.
    pub fn of<'a>(
        destination: &'a Arc<Destination>,
        only: Option<&'a str>,
        keys: Option<&'a Keyring>,
    ) -> BoxFuture<'a, Result<Survey, Error>> {
        Box::pin(async move {
            let is_wanted = |name: &str| only.is_none_or(|only| name_in(only) == name);
            let mut names = destination.directories().await?;
            names.retain(|name| is_wanted(name));
            let has_backups = names.iter().any(|name| destination::time_of(name).is_some());
            let mut backups = if has_backups { destination.list(&[]).await? } else { Vec::new() };
            backups.retain(|stored| is_wanted(&stored.name));
            names.retain(|name| name.starts_with(PREFIX));

            let (mut holdings, mut unreadable) = (Vec::from_iter(backups.iter().map(holding_of)), Vec::new());
            let timelines: Vec<_> = names
                .iter()
                .map(|name| Timeline::new(destination.clone(), name.clone(), keys.cloned()))
                .collect();
            let found: Vec<_> =
                stream::iter(timelines).map(heads_of).buffered(TIMELINES_IN_FLIGHT).boxed().collect().await;
            for (name, heads) in names.into_iter().zip(found) {
                match heads {
                    Ok(heads) => {
                        for mut holding in Holding::of_timeline(&name, begun_ms(&name).unwrap_or(0), heads) {
                            holding.is_drill =
                                holding.index().and_then(history_of).is_some_and(|it| it.is_drill);
                            holdings.push(holding);
                        }
                    }
                    Err(error) if error.is_damage() || matches!(error, Error::Key(_)) => {
                        unreadable.push((name, error))
                    }
                    Err(error) => return Err(error),
                }
            }
            if let Some((_, writer)) = only.and_then(|only| only.split_once('@')) {
                holdings
                    .retain(|holding| holding.head().is_some_and(|head| head.writer.to_string() == writer));
            }
            Ok(Survey {
                location: only
                    .map_or(destination.location().to_owned(), |only| destination.location_of(only)),
                holdings: Holdings::new(holdings),
                unreadable,
                destination: destination.clone(),
                keys: keys.cloned(),
                backups,
            })
        })
    }

    /// The id in the destination's marker, if it has one.
    ///
    /// # Errors
    /// It refuses or does not answer.
    pub async fn destination_id(&self) -> Result<Option<String>, Error> {
        Ok(crate::marker::read(&self.destination).await?)
    }

    /// Forgets the holdings that `is_wanted` rejects.
    pub fn retain(&mut self, is_wanted: impl Fn(&Holding) -> bool) {
        self.holdings =
            Holdings::new(self.holdings.all().iter().filter(|it| is_wanted(it)).cloned().collect());
    }

    /// What the commands take for a holding.
    pub fn location_of(&self, holding: &Holding) -> String {
        self.destination.location_of(&holding.address())
    }

    /// The files of a holding that is a timeline.
    pub fn timeline(&self, holding: &Holding) -> Timeline {
        Timeline::new(self.destination.clone(), holding.name.clone(), self.keys.clone())
    }

    /// The listing of a holding that is a backup.
    pub fn backup(&self, holding: &Holding) -> Option<&Stored> {
        self.backups.iter().find(|stored| stored.name == holding.name)
    }

    pub(crate) fn destination(&self) -> &Destination {
        &self.destination
    }

    /// The timeline or backup that has the wanted moment.
    ///
    /// # Errors
    /// None has, the choice is not safe to make, or a timeline that may be the right one cannot be read.
    pub fn choose(&self, when: &When, preference: &Preference) -> Result<Choice<'_>, Error> {
        let holdings = self.holdings.all();
        let own = match preference {
            Preference::Target(target) => target.own.as_ref(),
            Preference::Unique | Preference::Latest => None,
        };
        let has_own = own
            .is_some_and(|own| holdings.iter().any(|it| it.name == own.timeline && !it.was_empty_successor));
        let is_replaced = |name: &str| {
            let origins = holdings.iter().filter_map(|holding| holding.index()?.origin.as_ref());
            origins
                .filter(|it| it.cause == Cause::Lost)
                .any(|it| it.parent.as_ref().is_some_and(|it| it.name == name))
        };
        if let Some((_, error)) = self.unreadable.iter().rfind(|(name, _)| !has_own && !is_replaced(name)) {
            return Err(Error::Unreadable { location: self.location.clone(), cause: with_sources(error) });
        }
        let choice = self
            .holdings
            .choose(when, preference, Bugs::default())
            .map_err(|error| self.explain(error, when))?;
        let must_be_newest = *when == When::Newest && !matches!(preference, Preference::Latest);
        match self.holdings.rival_by_clock(choice.holding, time::now_ms()).filter(|_| must_be_newest) {
            Some(rival) => Err(self.explain(ChoiceError::Ambiguous(vec![rival, choice.holding]), when)),
            None => Ok(choice),
        }
    }

    fn explain(&self, error: ChoiceError<'_>, when: &When) -> Error {
        let location = self.location.clone();
        let describe =
            |holdings: Vec<&Holding>| holdings.into_iter().map(|holding| self.describe(holding)).collect();
        match (error, when) {
            (ChoiceError::Ambiguous(holdings), _) => Error::Ambiguous(describe(holdings)),
            (ChoiceError::NotOwn(holdings), _) => Error::NotOwn(describe(holdings)),
            (ChoiceError::Shrunk { chosen, predecessor }, _) => Error::Shrunk {
                chosen: self.location_of(chosen),
                keys: chosen.keys().unwrap_or(0),
                predecessor: self.location_of(predecessor),
                keys_before: predecessor.keys().unwrap_or(0),
            },
            (ChoiceError::NoSuchEvent, When::Before(id)) => Error::NoSuchEvent { location, id: id.clone() },
            (ChoiceError::BeforeOldest(oldest), When::At(label)) => {
                let oldest = format!("{} of {}", self.location_of(oldest), time::format(oldest.end_ms()));
                Error::BeforeOldest { wall_ms: label.wall_ms, oldest }
            }
            _ => Error::Nothing(location),
        }
    }

    /// A holding's location, and what helps an operator to recognise it.
    pub fn describe(&self, holding: &Holding) -> String {
        let Some(start_ms) = holding.start_ms() else {
            return format!("{} (no moment yet)", self.location_of(holding));
        };
        let [from, to] = [start_ms, holding.end_ms()].map(time::format);
        let keys = holding.keys().map(|keys| format!(", {keys} keys")).unwrap_or_default();
        let origin = holding.index().and_then(|index| index.origin.as_ref());
        let parent =
            origin.and_then(|origin| Some((origin.cause, origin.parent.as_ref()?))).map(|(cause, parent)| {
                format!(
                    ", {} from {}",
                    if cause == Cause::Restored { "restored" } else { "forked" },
                    parent.name
                )
            });
        let drill = if holding.is_drill { ", a drill" } else { "" };
        format!("{} ({from} to {to}{keys}{drill}{})", self.location_of(holding), parent.unwrap_or_default())
    }
}

/// None if it has no file at all, as when its first writer could only create the directory.
async fn heads_of(timeline: Timeline) -> Result<Vec<Head>, Error> {
    let listing = timeline.listing().await?;
    let is_blank = listing.is_empty();
    let heads = timeline.heads(listing).await?;
    if heads.is_empty() && !is_blank { Err(timeline.no_index()) } else { Ok(heads) }
}

fn holding_of(stored: &Stored) -> Holding {
    let begun_ms = since_1970(stored.begun);
    let backup = stored.manifest.as_ref().map(|manifest| Backup {
        moment_ms: manifest.moment_ms.or(Some(begun_ms)),
        is_complete: stored.is_complete(),
        keys: manifest.keyspaces.iter().filter_map(|entry| entry.keys).reduce(u64::saturating_add),
        is_empty: manifest.keys() == Some(0),
        disks: manifest.disks.clone(),
        runs: manifest.schedule.iter().flat_map(|schedule| schedule.runs.iter().cloned()).collect(),
    });
    let mut holding = Holding::of_backup(&stored.name, begun_ms, backup.unwrap_or_default());
    holding.is_drill = stored.manifest.iter().flat_map(|it| &it.history).any(|it| it.is_drill);
    holding
}

/// `None` if the timeline's cluster has not forked.
pub(crate) fn history_of(index: &Index) -> Option<History> {
    serde_json::from_value::<Fork>(index.fork.clone()?).ok()?.history
}

/// An address without its `@WRITER`.
fn name_in(address: &str) -> &str {
    address
        .split_once('@')
        .filter(|(_, writer)| WriterId::parse(writer).is_some())
        .map_or(address, |(name, _)| name)
}

/// `None` unless it is the name of a timeline or a backup.
fn begun_ms(name: &str) -> Option<i64> {
    destination::time_of(name.strip_prefix(PREFIX).unwrap_or(name)).map(since_1970)
}

fn since_1970(time: SystemTime) -> i64 {
    time::millis(timing::unix_time(time))
}
