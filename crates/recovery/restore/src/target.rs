//! Asks the cluster that is restored into which history is its own, and whether it holds data.
//!
//! A cluster that cannot be asked is never taken for one without a timeline, or for an empty one.

use std::time::Duration;

use api_types::backup::archive::{self, ArchiveStatus};
use api_types::backup::manifest::{EXPORT_PATH, Entry, Manifest};
use client::api::ApiFailure;
use client::{Cause, Client};
use futures_util::future::LocalBoxFuture;
use http::StatusCode;
use keyspaces::{DEFAULT, SYSTEM};
use recovery_core::archive::{Choice, Own, Preference, Target, When, WriterId};
use report::failure::Failure;
use serde::de::DeserializeOwned;
use timeline::Survey;

use crate::Session;

/// Covers an election, and the first upload of a new leader, which cannot name its timeline before that.
const ASKING_TIME_MAX: Duration = Duration::from_secs(20);
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// Covers a member's waits for the quorums of group 0 and of the shards.
const TIMEOUT: Duration = Duration::from_secs(60);

/// What the history is wanted for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// A restore of all keyspaces, which refuses to write to one that is not empty.
    WholeCluster,
    /// A copy of one keyspace under a new name.
    Copy,
    /// Anything else, such as a restore over a keyspace.
    Part,
}

/// Asks the cluster, unless the location of `survey` names one timeline or backup.
///
/// # Errors
/// The cluster does not answer, or refuses.
pub fn preference_of<'a>(
    client: &'a Client,
    survey: &'a Survey,
    scope: Scope,
) -> LocalBoxFuture<'a, Result<Preference, Failure>> {
    Box::pin(async move {
        let is_named = Survey::split(&survey.location).1.is_some();
        if is_named || survey.holdings.all().is_empty() {
            return Ok(Preference::Unique);
        }
        let cluster = client.in_keyspace(DEFAULT);
        let has_timelines = survey.holdings.all().iter().any(|holding| holding.head().is_some());
        let own = if has_timelines { own_timeline(&cluster, survey).await? } else { None };
        let listed: Option<Manifest> =
            ask(&cluster.with_timeout(TIMEOUT), &format!("{EXPORT_PATH}?count=true"), survey).await?;
        let may_hold_data = listed.as_ref().is_none_or(|listed| may_hold_data(listed, scope));
        // The data may be that of an earlier attempt, which only the same backup can resume.
        let resumes = may_hold_data
            && scope == Scope::WholeCluster
            && !Session::find(&cluster).await?.found.records.is_empty();
        let disks = listed.map(|listed| listed.disks).unwrap_or_default();
        Ok(Preference::Target(Target { own, disks, may_hold_data: may_hold_data && !resumes }))
    })
}

/// The history that the cluster may be given for `when`.
pub(crate) async fn choose_for<'a>(
    client: &Client,
    survey: &'a Survey,
    when: &When,
    scope: Scope,
) -> Result<Choice<'a>, Failure> {
    let preference = preference_of(client, survey, scope).await?;
    let has_no_timeline = matches!(preference, Preference::Target(Target { own: None, .. }));
    Ok(match survey.choose(when, &preference) {
        // A cluster without any history here is used to look at another's. A copy takes the place of no keyspace.
        Err(timeline::Error::NotOwn(_)) if scope == Scope::Copy && has_no_timeline => {
            survey.choose(when, &Preference::Unique)?
        }
        chosen => chosen?,
    })
}

async fn own_timeline(cluster: &Client, survey: &Survey) -> Result<Option<Own>, Failure> {
    let Some(status) = ask::<ArchiveStatus>(cluster, archive::PATH, survey).await? else { return Ok(None) };
    let Some(timeline) = Survey::split(&status.location).1.map(str::to_owned) else { return Ok(None) };
    let writers = status.writers.iter().filter_map(|writer| WriterId::parse(writer)).collect();
    let is_here = status.destination.is_some() && status.destination == survey.destination_id().await?;
    Ok(Some(Own { timeline, writers, is_here }))
}

/// `None` if the members are of a release without that route.
async fn ask<T: DeserializeOwned>(
    cluster: &Client,
    path: &str,
    survey: &Survey,
) -> Result<Option<T>, Failure> {
    let may_pass = |failure: &ApiFailure| matches!(failure, ApiFailure::Unserved(error) if error.cause == Cause::Unavailable);
    match timing::retry_until(ASKING_TIME_MAX, RETRY_DELAY, || cluster.api_get(path), may_pass).await {
        Ok(answer) => Ok(Some(answer)),
        Err(ApiFailure::Refused { status: StatusCode::NOT_FOUND, .. }) => Ok(None),
        Err(failure) => {
            let cause = Failure::from(failure);
            Err(Failure::new(format_args!(
                "cannot ask the cluster which history is its own: {}",
                cause.what()
            ))
            .next(format_args!(
                "try again, or name a timeline or backup that `althing snapshot list {}` shows",
                survey.location
            )))
        }
    }
}

/// Eventual and memory-only keyspaces are not counted, and neither is a shard without a quorum.
fn may_hold_data(listed: &Manifest, scope: Scope) -> bool {
    let is_used = |entry: &Entry| match entry.keys {
        // The coordinator stores its epoch as soon as it starts.
        Some(keys) => keys > u64::from(entry.name == SYSTEM),
        None => scope != Scope::WholeCluster,
    };
    listed.keyspaces.iter().any(is_used)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_keyspace_that_is_not_counted_may_hold_data_unless_the_restore_checks_it() {
        for (name, keys, expected) in [
            (DEFAULT, Some(0), [false, false]),
            (DEFAULT, Some(1), [true, true]),
            (SYSTEM, Some(1), [false, false]),
            (SYSTEM, Some(2), [true, true]),
            ("cache", None, [true, false]),
        ] {
            let entry = Entry { name: name.to_owned(), keys, ..Entry::default() };
            let listed = Manifest { keyspaces: vec![entry], ..Manifest::default() };
            let found = [Scope::Part, Scope::WholeCluster].map(|scope| may_hold_data(&listed, scope));
            assert_eq!(found, expected, "{name} with {keys:?}");
        }
    }
}
