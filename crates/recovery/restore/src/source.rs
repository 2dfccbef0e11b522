//! Finds and fetches the moment that a restore asks for.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api_types::backup::manifest::Manifest;
use client::Client;
use destination::{Destination, DestinationError, TlsOptions};
use encryption::Keyring;
use futures_util::future::LocalBoxFuture;
use keyspaces::Model;
use recovery_core::archive::{Choice, Holding, Preference, When};
use recovery_core::restore::source::{Pin, is_on_its_way, lacking_timeline, lost_by_repeat, older_backup};
use report::failure::Failure;
use timeline::{Fetched, Survey, time};

use crate::chosen::{Chosen, naming_older};
use crate::target::{Scope, choose_for};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Which history to take if several fit.
pub enum History<'a> {
    /// The one that this preference chooses.
    Preferred(Preference),
    /// The one that this cluster calls its own.
    OfCluster(&'a Client, Scope),
}

/// A location, and how to read it.
pub struct Source<'a> {
    /// A destination, or a timeline or backup in one.
    pub location: &'a str,
    /// The keys that decrypt it.
    pub keys: Option<&'a Keyring>,
    /// A member's certificates for S3; `None` for a command.
    pub tls: Option<&'a TlsOptions>,
}

/// What a restore asks for.
pub struct Wanted<'a> {
    /// The moment.
    pub when: &'a When,
    /// One keyspace, or all.
    pub keyspace: Option<&'a str>,
    /// Which history to take if several fit.
    pub history: History<'a>,
    /// What chooses the moment, if it is a member's setting and may be left over from an earlier restore.
    pub pin: Option<Pin>,
    /// The name or location of the later history that the pin may give up.
    pub discarded: &'a str,
}

/// A moment that has been fetched.
pub struct Moment {
    /// Its backup directory, and where that came from.
    pub fetched: Fetched,
    older: Option<String>,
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
        self.tls
            .map_or_else(|| Destination::open(destination), |tls| Destination::open_with(destination, tls))
    }
}

/// Provides a moment of `source` as a backup directory. `scratch` is an empty directory that must outlive the result.
///
/// # Errors
/// The destination lacks the moment or cannot be read, or it is not clear which moment is meant.
pub fn fetch<'a>(
    source: &'a Source<'_>,
    wanted: &'a Wanted<'_>,
    models: &'a [Arc<dyn Model>],
    scratch: &'a Path,
) -> LocalBoxFuture<'a, Result<Moment, Failure>> {
    Box::pin(async move {
        let begun = Instant::now();
        loop {
            let survey = source.survey().await?;
            check_is_destination(source.location, &survey)?;
            let choice = match &wanted.history {
                History::Preferred(preference) => survey.choose(wanted.when, preference)?,
                History::OfCluster(client, scope) => choose_for(client, &survey, wanted.when, *scope).await?,
            };
            if let When::At(label) = wanted.when {
                check_covered(&survey, choice.holding, label.wall_ms)?;
                if is_on_its_way(choice.holding, label.wall_ms, time::now_ms(), time::millis(begun.elapsed()))
                {
                    tokio::time::sleep(POLL_INTERVAL).await;
                    continue;
                }
            }
            return fetch_choice(source, wanted, (&survey, choice), models, scratch).await;
        }
    })
}

/// A directory of `snapshot save` is a backup, but no destination lists it.
fn check_is_destination(location: &str, survey: &Survey) -> Result<(), Failure> {
    if !survey.holdings.all().is_empty() || !Path::new(location).join(Manifest::FILE).is_file() {
        return Ok(());
    }
    Err(Failure::new(format_args!(
        "{location} is a single backup, not the destination of an archive or of scheduled backups"
    ))
    .next(format_args!("start an empty cluster, and run `althing snapshot restore {location}`")))
}

impl Moment {
    /// Describes it for the restore.
    pub fn chosen(&self) -> Chosen<'_> {
        Chosen {
            directory: &self.fetched.directory,
            origin: &self.fetched.location,
            moment_ms: self.fetched.moment_ms,
            older: self.older.as_deref(),
        }
    }
}

async fn fetch_choice(
    source: &Source<'_>,
    wanted: &Wanted<'_>,
    (survey, choice): (&Survey, Choice<'_>),
    models: &[Arc<dyn Model>],
    scratch: &Path,
) -> Result<Moment, Failure> {
    let destination = Source { location: Survey::split(source.location).0, ..*source };
    let whole = match (destination.survey().await, wanted.pin) {
        (whole, Some(pin)) => Some(check_first_use(whole?, choice.holding, pin, wanted.discarded)?),
        // The listing then only names an older backup.
        (whole, None) => whole.ok(),
    };
    let older =
        whole.as_ref().and_then(|it| Some(it.location_of(older_backup(&it.holdings, choice.holding)?)));
    let mut fetched =
        match timeline::fetch(survey, choice, (wanted.when, wanted.keyspace), models, scratch).await {
            Err(error) if error.is_damage() => return Err(naming_older(error.into(), older.as_deref())),
            fetched => fetched?,
        };
    if *wanted.when == When::Newest {
        fetched.notes.extend(skipped_backups(survey, choice.holding));
    }
    Ok(Moment { fetched, older })
}

fn check_covered(survey: &Survey, chosen: &Holding, wall_ms: i64) -> Result<(), Failure> {
    let Some(timeline) = lacking_timeline(&survey.holdings, chosen, wall_ms) else { return Ok(()) };
    let what =
        format!("the archive has no moment at {}: {}", time::format(wall_ms), survey.describe(timeline));
    Err(Failure::new(what)
        .next(format_args!("to take the last backup before it, name {}", survey.location_of(chosen))))
}

/// Returns the survey, unless `pin` seems to be left over.
fn check_first_use(whole: Survey, chosen: &Holding, pin: Pin, discarded: &str) -> Result<Survey, Failure> {
    let lost = lost_by_repeat(&whole.holdings, chosen, pin);
    let Some(lost) = lost.filter(|lost| Survey::split(discarded).1 != Some(&lost.address())) else {
        return Ok(whole);
    };
    let (setting, remedy) = match pin {
        Pin::Name => ("--restore-from", format!("set --restore-from={}", whole.location)),
        Pin::Time(_) | Pin::Age => ("--restore-at", "remove --restore-at".to_owned()),
    };
    let later = whole.describe(lost);
    let what =
        format!("{setting} may be left over from an earlier restore, and would lose writes of {later}");
    let discard = format!("--restore-discard={}", lost.address());
    Err(Failure::new(what)
        .next(format_args!("for the newest data, {remedy}; to give those writes up, add {discard}")))
}

/// A note for each later backup that was passed over because it is partial, or its manifest is damaged.
fn skipped_backups(survey: &Survey, chosen: &Holding) -> Vec<String> {
    let is_unusable =
        |it: &Holding| survey.backup(it).is_some_and(|it| !it.is_unfinished && !it.is_complete());
    let skipped = survey.holdings.all().iter().filter(|it| it.end_ms() > chosen.end_ms() && is_unusable(it));
    skipped.map(|it| format!("{} is newer, but partial or damaged", survey.location_of(it))).collect()
}
