//! Finds out whether this cluster runs on a copy of another's disks, by a claim that each leader keeps in each database.
//!
//! ```text
//!   original:  write to `system` ─▶ claim that write      while it has undecided branches there, and on seeing a newcomer's claim
//!   copy:      read a claim of a write that it lacks ─▶ confirm that it still leads ─▶ record a fork
//! ```
//!
//! So no delay makes a successor look like a copy. Time only decides how soon a leader may presume that an earlier epoch is dead.
//!
//! **Invariant** `LookFirst`: a branch, session or marker of an earlier epoch is removed only after a look at the claims that came late
//! enough to show a live owner of it.

mod claim;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use service_kit::{ApiError, Feature};
use sim_hooks::{planted, reached};
use tokio::time::{Instant, sleep, timeout};

use self::claim::Author;
pub use self::claim::Claim;
use crate::fence::Progress;
use crate::operation::Target;
use crate::participant::{BranchError, ErrorKind, within_timeout};
use crate::rows;
use crate::sql::{MarkerTable, Selection};
use crate::term::Term;
use crate::xid::{Attempt, QUALIFIER_PREFIX, Xid};

const RENEW_EVERY: Duration = Duration::from_millis(400);
const IDLE_LOOK_EVERY: Duration = Duration::from_secs(1);
/// A live leader has renewed its claim this long after it began a transaction. An election takes most of that.
const RENEWED_WITHIN: Duration = Duration::from_secs(1);
/// A copy is older than its process, so the original has renewed its claim since the copy once the process is this old.
const UPTIME_MIN: Duration = Duration::from_millis(1500);
/// An idle original has answered a newcomer's claim after this long.
const ANSWERED_WITHIN: Duration = Duration::from_secs(3);
/// A process that is younger looks at the claims before it takes over.
const JUST_STARTED: Duration = Duration::from_secs(30);
const FIRST_LOOK_WAIT: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(20);

/// What the looks at one resource have shown.
#[derive(Clone, Debug, Default)]
pub struct Watch {
    last_look: Option<Result<(), BranchError>>,
    /// No twin owns an attempt with a lower sequence number.
    cleared_below: u64,
    /// Whether a twin has had the time to answer this leader's claim.
    is_unanswered: bool,
    /// Whether a branch has begun there since the last renewal.
    was_used: bool,
}

struct Watcher<'t> {
    term: &'t Term,
    target: &'t Target,
    /// The claim that is still to be written.
    unwritten: Option<Progress>,
    first_claimed_at: Option<Instant>,
    /// As of the last look.
    claims: Option<Vec<Claim>>,
}

/// Fails if a database shows at once that this is a copy, which has then called nobody.
pub async fn check_before_taking_over(term: &Term) -> Result<(), ApiError> {
    if is_active(term) && term.uptime() < JUST_STARTED {
        let targets = term.participants.targets()?;
        let looks = targets.iter().map(|target| {
            within_timeout(async move {
                Watcher::new(term, target).look().await?;
                check_markers(term, target).await
            })
        });
        // The watch reports a database that does not answer, and LookFirst protects it.
        timeout(FIRST_LOOK_WAIT, join_all(looks.collect::<Vec<_>>())).await.ok();
    }
    term.progress().map(drop)
}

/// An original that died just after a commit has not claimed it, nor swept its marker. A record is durable before any commit, so a
/// recent marker without a record shows that this cluster lacks writes.
async fn check_markers(term: &Term, target: &Target) -> Result<(), BranchError> {
    let participant = term.participants.find(target)?;
    let Some(table) = participant.marker_table() else { return Ok(()) };
    let mut table = table.await?;
    let markers = table.select(&Selection::of(QUALIFIER_PREFIX)).await?.unwrap_or_default();
    table.release();
    let recent = rows::since_1970().saturating_sub(term.retention / 2).as_micros() as u64;
    let lacks_record = |id| {
        let is_open = term.store.get_local(rows::open(id))?.is_some();
        Ok::<_, ApiError>(!is_open && term.find(id)?.is_none())
    };
    let markers: Vec<Xid> = markers.iter().filter_map(|row| Xid::parse(row)).collect();
    for xid in
        markers.iter().filter(|xid| xid.attempt.origin == term.origin() && xid.attempt.sequence > recent)
    {
        if lacks_record(&xid.transaction).map_err(BranchError::unavailable)? {
            return give_way(term, target).await.map_err(BranchError::unavailable);
        }
    }
    Ok(())
}

/// Reads and renews the claims in a resource, until it is removed.
pub async fn watch(term: Arc<Term>, target: Target) {
    let mut watcher = Watcher::new(&term, &target);
    let began = Instant::now();
    watcher.unwritten = term.progress().ok();
    let mut next_look = began;
    let mut was_busy = false;
    while let Some(was_used) = update(&term, &target, |watch| std::mem::take(&mut watch.was_used)) {
        let has_table = term.participants.find(&target).is_ok_and(|it| it.marker_table().is_some());
        if has_table && is_active(&term) {
            let is_busy = was_used || term.oldest_undecided_in(&target).is_some();
            // One more renewal follows the last decision, since a copy may lack that decision.
            let renews = std::mem::replace(&mut was_busy, is_busy) || is_busy;
            if renews {
                watcher.advance().await;
            }
            if renews || began.elapsed() < ANSWERED_WITHIN || next_look <= Instant::now() {
                let result = within_timeout(watcher.look()).await;
                update(&term, &target, |watch| watch.last_look = Some(result));
                next_look = Instant::now() + IDLE_LOOK_EVERY;
            }
        } else {
            update(&term, &target, |watch| (watch.last_look, watch.cleared_below) = (Some(Ok(())), u64::MAX));
        }
        sleep(RENEW_EVERY).await;
    }
}

/// A branch begins.
pub fn note_use(term: &Term, target: &Target) {
    update(term, target, |watch| watch.was_used = true);
}

/// LookFirst. It does not concern a lost history's attempts, which are an operator's.
pub fn is_cleared(term: &Term, target: &Target, attempt: Attempt) -> bool {
    let is_cleared = |watch: &mut Watch| {
        // The age of an attempt is unknown if its leader's clock was ahead.
        attempt.sequence < watch.cleared_below
            || (watch.is_unanswered && attempt.sequence > rows::since_1970().as_micros() as u64)
    };
    attempt.origin != term.origin()
        || attempt.epoch == term.epoch()
        || !is_watched(term, target)
        || update(term, target, is_cleared) == Some(true)
}

/// Waits for [`is_cleared`]. Fails while the claims cannot be read.
pub async fn cleared(term: &Term, target: &Target, attempt: Attempt) -> Result<(), BranchError> {
    while !is_cleared(term, target, attempt) {
        reached!("a new leader waits to see whether the last one lives on in a twin");
        looked(term, target).await?;
        sleep(POLL).await;
    }
    Ok(())
}

/// Waits until the claims have been read, and so the forks are known that have used the resource.
pub async fn looked(term: &Term, target: &Target) -> Result<(), BranchError> {
    while is_watched(term, target) {
        match update(term, target, |watch| watch.last_look.clone()).flatten() {
            Some(result) => return result,
            None => sleep(POLL).await,
        }
    }
    Ok(())
}

impl<'t> Watcher<'t> {
    fn new(term: &'t Term, target: &'t Target) -> Watcher<'t> {
        Watcher { term, target, unwritten: None, first_claimed_at: None, claims: None }
    }

    /// Makes a write that no existing copy has. A deposed leader never returns from it.
    async fn advance(&mut self) {
        self.term.writer.advance().await;
        self.unwritten = self.term.progress().ok();
    }

    async fn look(&mut self) -> Result<(), BranchError> {
        let term = self.term;
        let participant = term.participants.find(self.target)?;
        let Some(table) = participant.marker_table() else { return Ok(()) };
        let mut table = table.await?;
        let cleared_below = match term.uptime() >= UPTIME_MIN {
            true => rows::since_1970().saturating_sub(RENEWED_WITHIN).as_micros() as u64,
            false => 0,
        };
        let claims = self.read(&mut *table).await?;
        let current = term.progress().map_err(BranchError::unavailable)?;
        let has_claimed = self.first_claimed_at.is_some();
        let is_by = |author| {
            claims
                .iter()
                .any(|it| Author::of(it.progress, current, term.earlier_epochs(), has_claimed) == author)
        };
        if is_by(Author::Original) {
            give_way(term, self.target).await.map_err(BranchError::unavailable)?;
            return Err(BranchError::unavailable("this cluster runs on a copy of another's disks"));
        }
        let is_unanswered = self.first_claimed_at.is_some_and(|at| at.elapsed() > ANSWERED_WITHIN);
        update(term, self.target, |watch| {
            (watch.last_look, watch.cleared_below, watch.is_unanswered) =
                (Some(Ok(())), cleared_below, is_unanswered);
        });
        if is_by(Author::Newcomer) {
            self.advance().await;
            reached!("a coordinator answers the claim of its copy");
            tracing::warn!("a cluster on a copy of this one's disks has reached {}", self.target);
        }
        match self.write(&mut *table, &claims).await {
            Ok(()) => table.release(),
            // Recovery must go on in a database that takes no claim. The sweep reports such a table.
            Err(error) => tracing::debug!("cannot write the claim in {}: {error}", self.target),
        }
        Ok(())
    }

    /// Returns the claims of this cluster's origin.
    async fn read(&mut self, table: &mut dyn MarkerTable) -> Result<Vec<Claim>, BranchError> {
        let (ancestry, origin) = (&self.term.ancestry, self.term.origin());
        let rows = match table.select(&Selection::of(Claim::prefix(ancestry.family()))).await {
            // A twin has the same user, and so writes no claim either.
            Err(error) if error.kind == ErrorKind::Rejected && is_denial(&error) => None,
            rows => rows?,
        };
        let claims: Vec<Claim> = rows.iter().flatten().filter_map(|row| Claim::parse(row)).collect();
        for claim in claims.iter().filter(|claim| claim.origin != origin) {
            ancestry.note_relative(claim, self.claims.as_ref().is_some_and(|last| !last.contains(claim)));
        }
        Ok(self.claims.insert(claims).iter().filter(|claim| claim.origin == origin).copied().collect())
    }

    async fn write(&mut self, table: &mut dyn MarkerTable, found: &[Claim]) -> Result<(), BranchError> {
        let Some(progress) = self.unwritten else { return Ok(()) };
        let (ancestry, origin) = (&self.term.ancestry, self.term.origin());
        let new = Claim { family: ancestry.family(), history: ancestry.history(), origin, progress };
        // Another resource for the same database may have claimed more.
        let is_outdated =
            |old: &&Claim| old.progress.holder != progress.holder || old.progress.writes < progress.writes;
        let old: Vec<String> = found.iter().filter(is_outdated).map(Claim::to_string).collect();
        table.replace(&[new.to_string()], &old).await?;
        self.unwritten = None;
        self.first_claimed_at.get_or_insert_with(Instant::now);
        Ok(())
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

/// The SQL standard's class of access rule violations.
fn is_denial(error: &BranchError) -> bool {
    error.sqlstate.as_ref().is_some_and(|state| state.starts_with("42"))
}

fn is_active(term: &Term) -> bool {
    planted!(TwinIsIgnored => return false);
    term.host.has(Feature::HistoryIdentity)
}

fn is_watched(term: &Term, target: &Target) -> bool {
    matches!(target, Target::Resource(_)) && is_active(term)
}

/// `None` if the resource is not being scanned.
fn update<T>(term: &Term, target: &Target, change: impl FnOnce(&mut Watch) -> T) -> Option<T> {
    term.scans().get_mut(target).map(|scan| change(&mut scan.watch))
}
