//! Reads and renews the claims in each database, by which [`transaction_recovery::Watch`] tells a copy of a cluster from its original.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use service_kit::ApiError;
use sim_hooks::{planted, reached};
use tokio::time::{sleep, timeout};
use transaction_contract::marker_table::{MarkerTable, Selection};
use transaction_contract::operation::Target;
use transaction_contract::participant::{BranchError, ErrorKind, within_timeout};
use transaction_contract::xid::Attempt;
use transaction_recovery::{Claim, Step, TICK, Verdict};

use crate::recovery;
use crate::term::Term;

/// A process that is younger looks at the claims before it takes over. An older one has not just started from a copy.
const JUST_STARTED: Duration = Duration::from_secs(30);
/// A database that does not answer holds up work that would like to have looked at it for this long.
const LOOK_WAIT: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(20);

/// What the looks at one resource have shown.
#[derive(Clone, Debug, Default)]
pub struct Watch {
    core: transaction_recovery::Watch,
    /// Whether the markers of earlier epochs have been compared with the records. Only then does a look count.
    has_checked_markers: bool,
    /// Why the last look failed.
    error: Option<BranchError>,
}

/// Fails if a database shows at once that this is a copy, which has then called nobody.
pub async fn check_before_taking_over(term: &Term) -> Result<(), ApiError> {
    if term.clocks().uptime < JUST_STARTED {
        let targets = term.participants.targets()?;
        let looks = targets.iter().filter(|target| is_watched(term, target)).map(|target| {
            within_timeout(async move {
                let mut table = connect(term, target).await?;
                look(term, target, &mut *table).await.map(|_| table.release())
            })
        });
        // The watch reports a database that does not answer, and LookFirst protects it.
        timeout(LOOK_WAIT, join_all(looks.collect::<Vec<_>>())).await.ok();
    }
    term.progress().map(drop)
}

/// Reads and renews the claims in a resource, until it is removed.
pub async fn watch(term: Arc<Term>, target: Target) {
    while term.scans().contains_key(&target) {
        if let Ok(progress) = term.progress()
            && is_watched(&term, &target)
        {
            let has_undecided = term.oldest_undecided_in(&target).is_some();
            let on_tick =
                |watch: &mut Watch| watch.core.on_tick(term.clocks(), progress.writes, has_undecided);
            let step = update(&term, &target, on_tick).unwrap_or(Step::Rest);
            if step == Step::WriteAndLook {
                // A deposed leader never returns from this.
                term.writer.advance().await;
            }
            if step != Step::Rest {
                let error = within_timeout(look_and_claim(&term, &target)).await.err();
                update(&term, &target, |watch| watch.error = error);
            }
        }
        sleep(TICK).await;
    }
}

/// A branch begins.
pub fn note_use(term: &Term, target: &Target) {
    update(term, target, |watch| watch.core.note_use());
}

/// LookFirst. It does not concern a lost history's attempts, which are an operator's.
pub fn is_cleared(term: &Term, target: &Target, Attempt { origin, epoch, sequence }: Attempt) -> bool {
    let is_cleared = |watch: &mut Watch| {
        watch.core.is_cleared(term.clocks().uptime, epoch, sequence) && watch.has_checked_markers
    };
    origin != term.origin()
        || epoch == term.epoch()
        || !is_watched(term, target)
        || update(term, target, is_cleared) == Some(true)
}

/// Waits for [`is_cleared`]. Fails while the claims cannot be read.
pub async fn cleared(term: &Term, target: &Target, attempt: Attempt) -> Result<(), BranchError> {
    reached!("a new leader waits to see whether the last one lives on in a twin", if !is_cleared(term, target, attempt));
    wait_until(term, target, &|| is_cleared(term, target, attempt)).await
}

/// Whether a look in this epoch has shown no original. The forks that have used the resource are then known, and so are its commits
/// that have no record.
pub fn has_looked(term: &Term, target: &Target) -> bool {
    !is_watched(term, target) || update(term, target, |watch| watch.has_checked_markers) == Some(true)
}

/// Waits for [`has_looked`]. Fails while the claims cannot be read.
pub async fn looked(term: &Term, target: &Target) -> Result<(), BranchError> {
    wait_until(term, target, &|| has_looked(term, target)).await
}

/// Waits a little for the first look at every database. [`has_looked`] tells which have answered.
pub async fn await_first_looks(term: &Term) -> Result<(), ApiError> {
    let targets = term.participants.targets()?;
    timeout(LOOK_WAIT, join_all(targets.iter().map(|target| looked(term, target)))).await.ok();
    Ok(())
}

async fn wait_until(
    term: &Term,
    target: &Target,
    is_ready: &(dyn Fn() -> bool + Sync),
) -> Result<(), BranchError> {
    while !is_ready() {
        match update(term, target, |watch| watch.error.clone()).flatten() {
            Some(error) => return Err(error),
            None => sleep(POLL).await,
        }
    }
    Ok(())
}

async fn look_and_claim(term: &Arc<Term>, target: &Target) -> Result<(), BranchError> {
    let mut table = connect(term, target).await?;
    let (verdict, found) = look(term, target, &mut *table).await?;
    if !has_looked(term, target) {
        recovery::adopt_unrecorded_commits(term, target, &mut *table).await?;
    }
    update(term, target, |watch| (watch.has_checked_markers, watch.error) = (true, None));
    if verdict == Verdict::Answer {
        term.writer.advance().await;
        reached!("a coordinator answers the claim of its copy");
        tracing::warn!("a cluster on a copy of this one's disks has reached {target}");
    }
    if verdict != Verdict::Rest {
        let new = own_claim(term)?;
        let old: Vec<String> = found.iter().filter(|old| new.replaces(old)).map(Claim::to_string).collect();
        if let Err(error) = table.replace(&[new.to_string()], &old).await {
            // Recovery must go on in a database that takes no claim. The sweep reports such a table.
            tracing::debug!("cannot write the claim in {target}: {error}");
            return Ok(());
        }
        update(term, target, |watch| watch.core.on_claimed());
    }
    table.release();
    Ok(())
}

/// Fails if this cluster has had to give way.
async fn look(
    term: &Term,
    target: &Target,
    table: &mut dyn MarkerTable,
) -> Result<(Verdict, Vec<Claim>), BranchError> {
    let began = term.clocks();
    let rows = select_own(table, Claim::prefix(term.ancestry.family())).await?;
    let found: Vec<Claim> = rows.iter().filter_map(|row| Claim::parse(row)).collect();
    // After the read, so that it covers what another resource for the same database has claimed.
    let own = own_claim(term)?;
    let judge = |watch: &mut Watch| {
        watch.core.on_look(began, &found, &own, term.earlier_epochs(), &mut term.ancestry.relatives())
    };
    // Before the leader has taken over, no resource has a watch.
    let verdict = update(term, target, judge).unwrap_or_else(|| judge(&mut Watch::default()));
    if verdict == Verdict::GiveWay {
        give_way(term, target).await.map_err(BranchError::unavailable)?;
        return Err(BranchError::unavailable("this cluster runs on a copy of another's disks"));
    }
    Ok((verdict, found))
}

/// The rows with this prefix that a leader of this cluster may have written. A twin has the same user, so it has written none to a
/// table that is missing or closed to that user.
pub async fn select_own(table: &mut dyn MarkerTable, prefix: String) -> Result<Vec<String>, BranchError> {
    // The SQL standard's class of access rule violations.
    let is_denial =
        |error: &BranchError| error.sqlstate.as_ref().is_some_and(|state| state.starts_with("42"));
    match table.select(&Selection::of(prefix)).await {
        Err(error) if error.kind == ErrorKind::Rejected && is_denial(&error) => Ok(Vec::new()),
        rows => Ok(rows?.unwrap_or_default()),
    }
}

/// The claim that was found is no successor's if this member still leads.
async fn give_way(term: &Term, target: &Target) -> Result<(), ApiError> {
    term.confirm_leading().await?;
    reached!("a coordinator finds its twin in a database");
    tracing::error!(
        "{target} is used by a cluster that has this one's identity, and writes that this one lacks"
    );
    term.host.record_twin(term.ancestry.history()).await
}

fn own_claim(term: &Term) -> Result<Claim, BranchError> {
    let progress = term.progress().map_err(BranchError::unavailable)?;
    Ok(Claim {
        family: term.ancestry.family(),
        history: term.ancestry.history().0,
        origin: term.origin(),
        progress,
    })
}

async fn connect(term: &Term, target: &Target) -> Result<Box<dyn MarkerTable>, BranchError> {
    let participant = term.participants.find(target)?;
    participant.marker_table().ok_or_else(|| BranchError::unavailable("it has been replaced"))?.await
}

fn is_watched(term: &Term, target: &Target) -> bool {
    planted!(TwinIsIgnored => return false);
    matches!(target, Target::Resource(_))
        && term.participants.find(target).is_ok_and(|it| it.marker_table().is_some())
}

/// `None` if the resource is not being scanned.
fn update<T>(term: &Term, target: &Target, change: impl FnOnce(&mut Watch) -> T) -> Option<T> {
    term.scans().get_mut(target).map(|scan| change(&mut scan.watch))
}
