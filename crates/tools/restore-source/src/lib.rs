//! Finds and fetches the moment that a restore asks for, for `althing snapshot` and `althing serve --restore-from`.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api_types::backup::archive::{ArchiveStatus, PATH};
use client::Client;
use destination::{Destination, DestinationError, KnownRevision};
use encryption::Keyring;
use futures_util::future::LocalBoxFuture;
use migrate::Chosen;
use recovery_core::archive::{Index, Label, Own, Preference, When, WriterId};
use report::failure::Failure;
use timeline::{Fetched, Survey, time};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Which history to take if several fit.
pub enum History<'a> {
    /// The one that this preference chooses.
    Preferred(Preference),
    /// The one that this cluster calls its own.
    OfCluster(&'a Client),
}

/// A location, and how to read it.
pub struct Source<'a> {
    /// A destination, or a timeline or backup in one.
    pub location: &'a str,
    /// The keys that decrypt it.
    pub keys: Option<&'a Keyring>,
    /// A member's settings for TLS. Without them, S3 is verified with the system's certificates alone.
    pub tls: Option<&'a tls::Options>,
}

impl Source<'_> {
    /// Lists the destination, or the one timeline or backup that the location ends with.
    pub fn survey(&self) -> LocalBoxFuture<'_, Result<Survey, Failure>> {
        Box::pin(async move {
            let (destination, only) = Survey::split(self.location);
            let directory =
                if only.is_some_and(|only| only.contains('@')) { destination } else { self.location };
            if !directory.contains("://") && !Path::new(directory).is_dir() {
                return Err(Failure::new(format_args!("{directory} is not a directory")));
            }
            Ok(Survey::of(&Arc::new(self.open(destination)?), only, self.keys).await?)
        })
    }

    fn open(&self, destination: &str) -> Result<Destination, DestinationError> {
        self.tls.map_or_else(
            || Destination::open(destination),
            |tls| Destination::open_trusting(destination, tls),
        )
    }
}

/// Asks the cluster for its timeline, if `survey` leaves a choice. One that has none, or cannot say, gets the only history that fits.
pub fn preference_of<'a>(
    client: &'a Client,
    survey: &'a Survey,
) -> LocalBoxFuture<'a, Result<Preference, Failure>> {
    Box::pin(async move {
        let is_named = Survey::split(&survey.location).1.is_some();
        if is_named || survey.holdings.all().is_empty() {
            return Ok(Preference::Unique);
        }
        let status = client.api_get::<ArchiveStatus>(PATH).await.unwrap_or_default();
        let Some(timeline) = Survey::split(&status.location).1.map(str::to_owned) else {
            return Ok(Preference::Unique);
        };
        let writers = status.writers.iter().filter_map(|writer| WriterId::parse(writer)).collect();
        let is_here = status.destination.is_some() && status.destination == survey.destination_id().await?;
        Ok(Preference::Own(Own { timeline, writers, is_here }))
    })
}

/// Provides a moment of `source` as a backup directory. `scratch` is an empty directory that must outlive the result.
pub fn fetch<'a>(
    source: &'a Source<'_>,
    wanted: (&'a When, Option<&'a str>),
    history: History<'a>,
    scratch: &'a Path,
) -> LocalBoxFuture<'a, Result<Fetched, Failure>> {
    Box::pin(async move {
        let begun = Instant::now();
        loop {
            let survey = source.survey().await?;
            let preference = match &history {
                History::Preferred(preference) => preference.clone(),
                History::OfCluster(client) => preference_of(client, &survey).await?,
            };
            let choice = survey.choose(wanted.0, &preference)?;
            // A time of the last few seconds may still be on its way to the destination.
            let is_coming = |index: &Index, label: &Label| {
                let (end_ms, patience_ms) = (index.wall_ms(index.end_ms), 2 * index.interval_ms);
                end_ms < label.wall_ms
                    && time::now_ms() - end_ms < patience_ms
                    && time::millis(begun.elapsed()) < patience_ms
            };
            match (wanted.0, choice.holding.index()) {
                (When::At(label), Some(index)) if is_coming(index, label) => {
                    tokio::time::sleep(POLL_INTERVAL).await
                }
                _ => return Ok(timeline::fetch(&survey, choice, wanted, &built_in::models(), scratch).await?),
            }
        }
    })
}

/// What all clusters in the destination of `source` have reached. If that cannot be listed, a restore raises revisions by the clock.
pub fn known_revisions<'a>(source: &'a Source<'_>) -> LocalBoxFuture<'a, Vec<KnownRevision>> {
    Box::pin(async move {
        let destination = Source { location: Survey::split(source.location).0, ..*source };
        destination.survey().await.map(|survey| survey.revisions()).unwrap_or_default()
    })
}

/// Describes a fetched moment for the restore.
pub fn chosen(fetched: &Fetched) -> Chosen<'_> {
    Chosen {
        directory: &fetched.directory,
        origin: &fetched.location,
        moment_ms: fetched.moment_ms,
        adapts_placement: false,
    }
}
