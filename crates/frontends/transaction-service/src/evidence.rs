//! Reads what a lost history has left in the participants: prepared branches, and the markers of committed ones.
//!
//! A marker proves a commit. The lack of one proves nothing: a service keeps none, and markers expire.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use atomic_commit::Outcome;
use futures_util::future::join_all;
use service_kit::ApiError;
use sim_hooks::{planted, reached};
use transaction_contract::marker_table;
use transaction_contract::operation::Target;
use transaction_contract::participant::{BranchError, Trace, within_timeout};
use transaction_contract::xid::{Attempt, TransactionId};

use crate::api::message::unknown_outcome;
use crate::limits::BRANCHES_MAX;
use crate::live::Live;
use crate::record::{BranchState, Record};
use crate::term::Term;
use crate::twins;

const RETRY_DELAY: Duration = Duration::from_secs(2);

/// What is known of one attempt that is in doubt.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    /// The branches that are prepared or committed, by their numbers.
    pub branches: BTreeMap<u8, (Target, BranchState)>,
    pub unread: BTreeMap<Target, BranchError>,
    /// How another orphan of the same attempt was decided.
    sibling_decision: Option<Outcome>,
}

impl Findings {
    pub fn state_of(&self, branch: u8) -> BranchState {
        self.branches.get(&branch).map_or(BranchState::Unknown, |(_, state)| *state)
    }

    pub fn committed_in(&self) -> Option<&Target> {
        planted!(SiblingIsIgnored => return None);
        self.branches.values().find(|(_, state)| *state == BranchState::Committed).map(|(target, _)| target)
    }

    /// The only outcome that keeps the transaction atomic, if one branch has settled that.
    pub fn outcome(&self) -> Option<Outcome> {
        self.committed_in().map(|_| Outcome::Commit).or(self.sibling_decision)
    }
}

/// Reads the participants of a transaction in doubt, and keeps the result in its record.
pub async fn examine(term: &Term, live: &Live) -> Result<Findings, ApiError> {
    let record = live.record().clone();
    let (targets, sibling_decision) = match record.orphan_of {
        Some(_) => (term.participants.targets()?, sibling_decision(term, &record)?),
        None => (record.pending().map(|branch| branch.target.clone()).collect(), None),
    };
    let mut findings = Findings { sibling_decision, ..Findings::default() };
    for (target, traces) in search(term, targets, &record.xid(0).transaction, Some(record.attempt)).await {
        match traces {
            Ok(traces) => {
                for Trace { xid, has_committed } in
                    traces.into_iter().filter(|it| it.xid.attempt == record.attempt)
                {
                    if has_committed {
                        findings.branches.insert(xid.branch, (target.clone(), BranchState::Committed));
                    }
                    findings.branches.entry(xid.branch).or_insert((target.clone(), BranchState::Prepared));
                }
            }
            Err(error) => drop(findings.unread.insert(target, error)),
        }
    }
    let mut record = live.record();
    // A commit stays one, even if its database cannot be read any more.
    let earlier = record.findings.take().into_iter().flat_map(|earlier| earlier.branches);
    findings.branches.extend(earlier.filter(|(_, (_, state))| *state == BranchState::Committed));
    reached!("a committed sibling decides a transaction in doubt", if !record.is_held && findings.committed_in().is_some());
    record.findings = term.is_in_doubt(&record).then(|| findings.clone());
    Ok(findings)
}

/// Examines a transaction in doubt again whenever a participant has not answered the last time.
pub async fn keep_examining(term: &Term, live: &Live) -> Infallible {
    while term.is_in_doubt(&live.record()) {
        let is_complete = live.record().findings.as_ref().is_some_and(|it| it.unread.is_empty());
        if !is_complete && let Err(error) = examine(term, live).await {
            tracing::warn!("cannot examine a transaction in doubt: {error}");
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    std::future::pending().await
}

/// Waits until a participant has shown that this cluster does not run on old disks. Until then, an id without a record may have run.
pub async fn await_look(term: &Term, target: &Target) -> Result<(), BranchError> {
    within_timeout(twins::looked(term, target)).await
}

/// Where a lost history has committed a client's id, or else where it still may. Any other origin counts, since a restored cluster may
/// not know all that have come before it.
pub async fn find_lost_run(
    term: &Term,
    id: &TransactionId,
    targets: Vec<Target>,
) -> Result<Option<(Target, Trace)>, ApiError> {
    planted!(LostIdRunsAgain => return Ok(None));
    let mut found = Vec::new();
    let mut unread = None;
    for (target, traces) in search(term, targets, id, None).await {
        match traces {
            Ok(traces) => found.extend(traces.into_iter().map(|trace| (target.clone(), trace))),
            Err(error) => unread = Some(cannot_tell(&target, &error)),
        }
    }
    reached!("a client repeats an id that ran in a lost history", if !found.is_empty());
    match (found.into_iter().max_by_key(|(_, trace)| trace.has_committed), unread) {
        (None, Some(error)) => Err(error),
        (found, _) => Ok(found),
    }
}

/// The answer while a participant cannot be asked about a client's id.
pub fn cannot_tell(target: &Target, error: &BranchError) -> ApiError {
    unknown_outcome(&format!("{target} cannot tell whether this id has run before ({error})"))
}

/// Repeating the request does not help, until an operator has looked.
pub fn lost_outcome(cause: std::fmt::Arguments<'_>) -> ApiError {
    let message =
        format!("the outcome is unknown: {cause}; look at its participants and at `althing fork list`");
    ApiError::new(http::StatusCode::GATEWAY_TIMEOUT, "unknown_outcome", message)
}

async fn search(
    term: &Term,
    targets: Vec<Target>,
    id: &TransactionId,
    attempt: Option<Attempt>,
) -> Vec<(Target, Result<Vec<Trace>, BranchError>)> {
    let search_in = |target: Target| async move {
        let traces = within_timeout(traces_in(term, &target, id, attempt)).await;
        (target, traces)
    };
    join_all(targets.into_iter().map(search_in)).await
}

/// Packed markers can be found only by their `attempt`. They are read last, since that is where a sweep moves the others.
async fn traces_in(
    term: &Term,
    target: &Target,
    id: &TransactionId,
    attempt: Option<Attempt>,
) -> Result<Vec<Trace>, BranchError> {
    let participant = term.participants.find(target)?;
    let mut traces = participant.traces(id, term.origin()).await?;
    if let Some(attempt) = attempt.filter(|attempt| attempt.origin != term.origin())
        && let Some(table) = participant.marker_table()
    {
        let packed = marker_table::packed(table.await?, id, attempt).await?;
        traces.extend(packed.into_iter().map(|xid| Trace { xid, has_committed: true }));
    }
    Ok(traces)
}

fn sibling_decision(term: &Term, orphan: &Record) -> Result<Option<Outcome>, ApiError> {
    let decision = |sibling: &Record| {
        let is_followed = sibling.branches.iter().all(|branch| branch.state != BranchState::Abandoned);
        sibling.state.outcome().filter(|_| is_followed && sibling.attempt == orphan.attempt)
    };
    for branch in 0..BRANCHES_MAX as u8 {
        let sibling = term.find(&TransactionId::of_orphan(&orphan.xid(branch)))?;
        if let Some(outcome) = sibling.and_then(|sibling| sibling.with(decision)) {
            return Ok(Some(outcome));
        }
    }
    Ok(None)
}
