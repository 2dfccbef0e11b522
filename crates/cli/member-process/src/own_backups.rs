//! A new cluster whose `--backup-to` holds backups may be one that has lost its disks. So it waits until an operator decides.
//!
//! ```text
//!   first start ──▶ look ─┬─▶ nothing ──▶ serves, unless another member has seen backups
//!                         └─▶ backups, or unreadable ──▶ waits ─┬─▶ `snapshot restore` has finished ─┬─▶ restarts, and serves
//!                                                               ├─▶ `begin-anew`                     │
//!                                                               ├─▶ another member serves            │
//!                                                               └─▶ it is readable, and empty ───────┘
//! ```
//!
//! A cluster serves only once all its initial members have started, so none of them finds the new cluster's own backups.
//!
//! Invariants:
//! - `SightingLasts`: backups that were seen are recorded in the data directory. A later start waits, whatever the destination shows then.
//! - `WholeOrNothing`: the wait never ends while the cluster holds a part of a restore.

use std::path::{Path, PathBuf};
use std::time::Duration;

use config::Config;
use config::undecided::{Sighting, Undecided};
use destination::Destination;
use etcd_machine::{AuthTable, Caller};
use member::{Context, PeerSightings};
use process_kit::notify;
use report::failure::Failure;
use sim_hooks::{planted, reached};
use timeline::Survey;
use tokio::time::{Instant, sleep, timeout};
use types::with_sources;

use super::first_start::{is_founding, mark, unmark};
use super::restore_from::remove_temporary_users;

/// In the data directory of a member for which the decision is open.
const MARKER: &str = "awaiting-decision";
/// In that directory, they record a [`Sighting`].
const BACKUPS: &str = "backups";
const UNREADABLE: &str = "unreadable";

/// The first look delays the start, and a mount may hang. The member looks again while it waits.
const FIRST_LOOK_MAX: Duration = Duration::from_secs(10);
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Far below an election, so that a member has heard the others before it can serve.
const ASK_INTERVAL: Duration = Duration::from_millis(50);
/// The others hear of the decision meanwhile. So all restart together, and none takes clients just before it loses its quorum.
const LINGER: Duration = Duration::from_millis(600);
/// A restore deletes its temporary user last, and would fail if the members restarted before that. It may have been killed, though.
const CLEAN_UP_MAX: Duration = Duration::from_secs(10);
const LOG_INTERVAL: Duration = Duration::from_secs(60);
const TIMEOUT: Duration = Duration::from_secs(5);

/// What a waiting cluster holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Contents {
    Nothing,
    PartOfRestore,
    Data,
}

/// Looks at the destination if this is a new cluster's first start, and otherwise reads what an earlier start has seen.
/// `None` if there is nothing to decide.
pub(super) fn begin(config: &Config, restores: bool) -> Result<Option<Undecided>, Failure> {
    let (marker, is_first) = (marker(config), is_founding(config));
    let destination = config.backup.as_ref().map(|backup| backup.destination.clone());
    // An empty directory keeps the marker if its first start was refused, and may then join a cluster or be restored.
    if restores || !is_first && !node::holds_member(&config.data_dir) {
        return unmark(&marker).map(|()| None);
    }
    planted!(RestartEndsTheWait => if !is_first { return Ok(None) });
    let sighting = match &destination {
        _ if marker.join(BACKUPS).exists() => Sighting::Backups,
        Some(location) if is_first || marker.join(UNREADABLE).exists() => first_look(config, location)?,
        _ if marker.exists() => Sighting::Nothing,
        _ => return Ok(None),
    };
    if sighting == Sighting::Nothing && is_first && config.members.all.len() == 1 {
        return unmark(&marker).map(|()| None);
    }
    store(&marker, &sighting)?;
    Ok(Some(Undecided { destination, sighting }))
}

/// For a member that has seen nothing: its share may not be mounted. Returns whether another member has seen backups. This one must
/// then restart, and wait.
pub(super) async fn is_contradicted(context: &Context) -> Result<bool, Failure> {
    if context.config.undecided.as_ref().is_none_or(Undecided::must_wait) {
        return Ok(false);
    }
    loop {
        // Every member has started by then, so one that is silent in the next round is down, or of an older release.
        let has_started = context.keyspaces.default_store().waiting().is_none();
        let peers = context.peer_sightings().await;
        if peers.has_backups {
            reached!("a member hears of backups that it cannot see");
            return record(context, Sighting::Backups).map(|()| true);
        }
        if peers.is_complete || has_started {
            return decide(context).map(|()| false);
        }
        sleep(ASK_INTERVAL).await;
    }
}

/// Returns once the member may restart, and serve.
pub(super) async fn wait(context: &Context) -> Result<(), Failure> {
    tokio::select! {
        ended = await_end(context) => ended?,
        failure = keep_looking(context) => return Err(failure),
    }
    decide(context)?;
    sleep(LINGER).await;
    Ok(())
}

async fn await_end(context: &Context) -> Result<(), Failure> {
    loop {
        let peers = context.peer_sightings().await;
        if peers.has_backups {
            record(context, Sighting::Backups)?;
        }
        if let Some(contents) = contents(context).await {
            let own = context.undecided().borrow().as_ref().map(|it| it.sighting.clone());
            if is_over(own.as_ref(), peers, contents) {
                await_clean_up(context).await;
                return Ok(());
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// `own` is `None` after `begin-anew`.
fn is_over(own: Option<&Sighting>, peers: PeerSightings, contents: Contents) -> bool {
    match (contents, own) {
        (Contents::PartOfRestore, _) => false, // `WholeOrNothing`
        (Contents::Data, _) | (Contents::Nothing, None) => true,
        (Contents::Nothing, Some(Sighting::Nothing)) => peers.is_decided || peers.is_complete,
        (Contents::Nothing, Some(_)) => peers.is_decided,
    }
}

/// `None` without a quorum. Users are no data here, since `--initial-root-hash-file` adds `root` before the wait.
async fn contents(context: &Context) -> Option<Contents> {
    let default = context.keyspaces.default_store();
    default.read_barrier(TIMEOUT).await.ok()?;
    let reader = default.reader().by(Caller::Server);
    let has_keyspaces =
        context.keyspaces.catalog().keyspaces().iter().any(|keyspace| keyspace.name != keyspaces::SYSTEM);
    // The data first: a restore creates its role before it writes any, and deletes the role at its end.
    let has_data = has_keyspaces || reader.revision().ok()? > 1;
    Some(match reader.role(AuthTable::RESTORE_ROLE).ok()? {
        Some(_) => Contents::PartOfRestore,
        None if has_data => Contents::Data,
        None => Contents::Nothing,
    })
}

async fn await_clean_up(context: &Context) {
    let is_clean = || {
        let users = context.keyspaces.default_store().reader().by(Caller::Server).users();
        users.is_ok_and(|users| users.iter().all(|(name, _)| !name.starts_with(restore::USER_PREFIX)))
    };
    let deadline = Instant::now() + CLEAN_UP_MAX;
    while !is_clean() {
        if Instant::now() >= deadline && remove_temporary_users(context).await.is_some() {
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Says why the member waits, and looks again at a destination that was unreadable.
async fn keep_looking(context: &Context) -> Failure {
    let mut logged = None::<(Instant, Sighting)>;
    loop {
        let undecided = context.undecided().borrow().clone();
        if let (Some(Undecided { destination, sighting }), Some(condition)) =
            (undecided, context.awaited_decision())
        {
            let is_known = |(at, last): &(Instant, Sighting)| {
                at.elapsed() < LOG_INTERVAL && (*last == Sighting::Backups) == (sighting == Sighting::Backups)
            };
            if !logged.as_ref().is_some_and(is_known) {
                tracing::error!("{}; {}", condition.cause, condition.advice);
                notify::tell(&format!("STATUS=waiting for a decision; {}", condition.advice));
                logged = Some((Instant::now(), sighting.clone()));
            }
            if let (Sighting::Unreadable(_), Some(location)) = (sighting, destination)
                && let Err(failure) =
                    look(&context.config, &location).await.and_then(|seen| record(context, seen))
            {
                return failure;
            }
        }
        sleep(LOOK_INTERVAL).await;
    }
}

fn first_look(config: &Config, location: &str) -> Result<Sighting, Failure> {
    let runtime = client::runtime()?;
    let seen = runtime.block_on(async { timeout(FIRST_LOOK_MAX, look(config, location)).await });
    // A call on a hung mount never returns.
    runtime.shutdown_background();
    seen.unwrap_or_else(|_| Ok(Sighting::Unreadable(format!("no answer within {FIRST_LOOK_MAX:?}"))))
}

/// Only names count, so that a backup which is damaged or needs another key is seen too.
///
/// # Errors
/// The settings are malformed.
async fn look(config: &Config, location: &str) -> Result<Sighting, Failure> {
    let destination = Destination::open_through(location, &member::outbound(config)?)?;
    Ok(match destination.directories().await {
        Ok(names) if names.iter().any(|name| Survey::split(name).1.is_some()) => Sighting::Backups,
        Ok(_) => Sighting::Nothing,
        Err(error) => Sighting::Unreadable(with_sources(&error)),
    })
}

/// Replaces the sighting, unless backups were seen or the decision is made.
fn record(context: &Context, sighting: Sighting) -> Result<(), Failure> {
    let is_open = |undecided: &Undecided| undecided.sighting != Sighting::Backups;
    if !context.undecided().borrow().as_ref().is_some_and(is_open) {
        return Ok(());
    }
    store(&marker(&context.config), &sighting)?;
    context.undecided().send_modify(|undecided| {
        if let Some(undecided) = undecided {
            undecided.sighting = sighting;
        }
    });
    Ok(())
}

fn decide(context: &Context) -> Result<(), Failure> {
    unmark(&marker(&context.config))?;
    context.undecided().send_replace(None);
    Ok(())
}

fn store(marker: &Path, sighting: &Sighting) -> Result<(), Failure> {
    mark(marker)?;
    match sighting {
        Sighting::Backups => mark(&marker.join(BACKUPS)),
        Sighting::Unreadable(_) => mark(&marker.join(UNREADABLE)),
        Sighting::Nothing => unmark(&marker.join(UNREADABLE)),
    }
}

fn marker(config: &Config) -> PathBuf {
    config.data_dir.join(MARKER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_ends_only_by_a_decision_a_whole_restore_or_an_empty_destination() {
        use Contents::{Data, Nothing, PartOfRestore};
        let silent = PeerSightings::default();
        let waiting = PeerSightings { is_complete: true, ..silent };
        let serving = PeerSightings { is_decided: true, ..silent };
        let unreadable = Sighting::Unreadable(String::new());
        for (own, peers, contents, expected) in [
            (Some(&Sighting::Backups), waiting, Nothing, false),
            (Some(&Sighting::Backups), serving, Nothing, true),
            (Some(&Sighting::Backups), silent, Data, true),
            (Some(&Sighting::Backups), serving, PartOfRestore, false),
            (Some(&unreadable), waiting, Nothing, false),
            (Some(&Sighting::Nothing), silent, Nothing, false),
            (Some(&Sighting::Nothing), waiting, Nothing, true),
            (None, silent, Nothing, true),
            (None, silent, PartOfRestore, false),
        ] {
            assert_eq!(is_over(own, peers, contents), expected, "{own:?} {peers:?} {contents:?}");
        }
    }
}
